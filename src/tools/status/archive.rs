//! Small files as a `.tar.gz` (POSIX ustar).

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK: usize = 512;
const NAME_BYTES_MAX: usize = 100;

/// `files`: names and contents. `modified`: seconds since 1970.
pub fn pack(files: &[(String, String)], modified: u64) -> io::Result<Vec<u8>> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (name, content) in files {
        archive.write_all(&header(name, content.len(), modified)?)?;
        archive.write_all(content.as_bytes())?;
        archive.write_all(&[0; BLOCK][..content.len().next_multiple_of(BLOCK) - content.len()])?;
    }
    archive.write_all(&[0; 2 * BLOCK])?;
    archive.finish()
}

fn header(name: &str, bytes: usize, modified: u64) -> io::Result<[u8; BLOCK]> {
    if name.len() > NAME_BYTES_MAX {
        return Err(io::Error::other(format!("the name {name} is too long for an archive")));
    }
    let mut header = [0; BLOCK];
    // Mode, owner, group, size, time; blanks while the checksum is made; the type of a regular file.
    let numbers = format!("{:07o}\0{:07o}\0{:07o}\0{bytes:011o}\0{modified:011o}\0{:8}0", 0o644, 0, 0, "");
    for (at, field) in [(0, name), (NAME_BYTES_MAX, &numbers), (257, "ustar\x0000")] {
        header[at..at + field.len()].copy_from_slice(field.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    Ok(header)
}
