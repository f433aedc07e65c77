//! Builds a `.tar.gz` in memory, for the support bundle of `ringkeeper status --bundle`.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;

/// `files`: names and contents. `modified`: seconds since 1970.
pub(super) fn pack(files: &[(String, String)], modified: u64) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        header.set_mtime(modified);
        archive.append_data(&mut header, name, content.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
