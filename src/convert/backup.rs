//! Loads and verifies backups for the command-line tools. A backup is a snapshot in Apache's format, possibly
//! compressed.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Path;

use ringkeeper_state::snapshot::Provenance;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{SessionId, WallMs, Zxid};
use simd_adler32::Adler32;

use super::apache_snapshot::{FIELD_BYTES_MAX, MAGIC, read_from};
use super::{ConvertError, Progress, compression, io_error, tree_rules};

pub struct Backup {
    pub tree: Tree,
    /// The sessions and their timeouts in milliseconds.
    pub sessions: BTreeMap<SessionId, i32>,
    /// [`Zxid::ZERO`] if the file names none.
    pub zxid: Zxid,
    /// The digest that the server's tree had at `zxid`, if the file has one.
    pub digest: Option<i64>,
    /// The identity and name of the ensemble that the backup was taken from.
    pub provenance: Provenance,
}

/// Builds the tree, and checks every checksum. `name` is for errors.
pub fn load(source: impl Read, name: &Path) -> Result<Backup, ConvertError> {
    let source = compression::decompressed(source).map_err(io_error(name))?;
    let read = read_from(source, name, (tree_rules(), FIELD_BYTES_MAX, None), &mut Progress::new(&mut |_| {}))?;
    // Apache writes zeros if it has had no transaction since its start.
    let digest = read.digest.filter(|digest| *digest != (Zxid::ZERO, 0));
    let zxid = read.last_zxid.or(digest.map(|(zxid, _)| zxid)).unwrap_or(Zxid::ZERO);
    Ok(Backup {
        tree: read.tree,
        sessions: read.sessions,
        zxid,
        digest: digest.map(|(_, digest)| digest),
        provenance: read.provenance,
    })
}

/// The fields of a znode that show when it was written, as a snapshot stores them.
#[derive(Clone, Copy, Debug)]
pub struct Stamps {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime: WallMs,
    pub mtime: WallMs,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    /// The servers delete the znode by themselves: it is ephemeral, is a container, or has a TTL.
    pub is_transient: bool,
}

impl Stamps {
    /// Whether two znodes with the same path come from the same creation. Different ensembles use the same zxids, but
    /// not in the same millisecond.
    pub fn is_same_znode(&self, other: &Stamps) -> bool {
        (self.czxid, self.ctime) == (other.czxid, other.ctime)
    }
}

/// Visits every znode, with little memory, and checks every checksum. Returns the backup's zxid and its ensemble.
/// `name` is for errors.
pub fn scan(
    source: impl Read,
    name: &Path,
    visit: &mut dyn FnMut(&str, Stamps),
) -> Result<(Zxid, Provenance), ConvertError> {
    super::apache_snapshot::scan(compression::decompressed(source).map_err(io_error(name))?, name, visit)
}

/// Streams a response of the AdminServer's `snapshot` command and verifies the final checksum, which covers all bytes.
/// Returns the snapshot's last zxid.
pub fn check(source: impl Read) -> io::Result<Zxid> {
    let bad = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what);
    let mut source = compression::decompressed(source)?;
    let mut magic = [0; 4];
    source.read_exact(&mut magic)?;
    if magic != MAGIC.to_be_bytes() {
        return Err(bad("this is not a snapshot"));
    }
    let mut sink = TailChecksum { adler: Adler32::new(), tail: magic.to_vec() };
    io::copy(&mut source, &mut sink)?;
    let (zxid, seal) = sink.tail.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    sink.adler.write(zxid);
    match seal.strip_prefix(&i64::from(sink.adler.finish()).to_be_bytes()) {
        Some(b"\0\0\0\x01/") => Ok(Zxid(i64::from_be_bytes(*zxid))),
        _ => Err(bad("the checksum is wrong")),
    }
}

/// A backup ends with its last zxid (8 bytes) and a seal (13 bytes), which `apache_snapshot.rs` describes.
const TAIL_BYTES: usize = 8 + 13;

/// A sink that holds back the last `TAIL_BYTES` in `tail`, and adds all earlier bytes to the checksum `adler`. The
/// length of the stream is not known in advance.
struct TailChecksum {
    adler: Adler32,
    tail: Vec<u8>,
}

impl Write for TailChecksum {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        self.tail.extend_from_slice(chunk);
        let hashed_bytes = self.tail.len().saturating_sub(TAIL_BYTES);
        self.adler.write(self.tail.drain(..hashed_bytes).as_slice());
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::snapshot::Frozen;
    use ringkeeper_wire::base::{WallMs, Xid};
    use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

    use super::*;

    #[test]
    fn the_size_is_known_before_the_first_byte() {
        let written = |tree: &Tree| {
            let (state, mut file) = (Frozen::new(tree, [(SessionId(3), 4000)].into_iter(), Zxid(9)), Vec::new());
            let expected = crate::backup_bytes(&state, tree);
            crate::write_backup(state, &mut |bytes| file.write_all(bytes).map_err(crate::refused)).unwrap();
            assert_eq!(file.len() as u64, expected);
            file
        };
        let create = |path: &'static str, data: Option<&'static [u8]>, ephemeral| Txn::Create {
            kind: CreateKind::Plain { two: false, ephemeral },
            path: path.into(),
            data: data.map(Into::into),
            acl: vec![].into(),
            parent_cversion: -1,
        };
        let changes = [
            create("/a", None, false),
            create("/a/größe", Some(b"12345"), false),
            create("/b", Some(b""), true),
            Txn::SetData { path: "/".into(), data: Some(b"root"[..].into()), version: 1 },
            Txn::SetData { path: "/a/größe".into(), data: None, version: 1 },
            Txn::Delete { path: "/a/größe".into(), container: false },
            Txn::CloseSession { ephemerals: None },
        ];
        let mut tree = Tree::new(tree_rules());
        for (zxid, txn) in (1..).zip(changes) {
            let header = TxnHeader { session: SessionId(3), cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(0) };
            tree.apply(&header, &txn, &mut Default::default()).unwrap();
            written(&load(&written(&tree)[..], Path::new("-")).unwrap().tree);
        }
    }

    #[test]
    fn the_check_finds_every_truncation_and_flip_that_loses_something() {
        let (tree, mut file) = (Tree::new(tree_rules()), Vec::new());
        let mut take = |bytes: &[u8]| file.write_all(bytes).map_err(crate::refused);
        crate::write_backup(Frozen::new(&tree, [].into_iter(), Zxid(7)), &mut take).unwrap();
        assert_eq!(check(&file[..]).unwrap(), Zxid(7));
        let loaded = load(&file[..], Path::new("-")).unwrap();
        assert_eq!((loaded.zxid, loaded.digest), (Zxid(7), Some(tree.digest())));
        for at in 0..file.len() {
            // The znodes and the digest end with a seal, too.
            let is_at_seal = [21, 54].contains(&(file.len() - at));
            assert!(is_at_seal || check(&file[..at]).is_err(), "truncated at {at}");
            let mut bad = file.clone();
            bad[at] ^= 2;
            assert!(check(&bad[..]).is_err(), "flip at {at}");
        }
    }
}
