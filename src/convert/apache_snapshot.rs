//! Reads Apache's snapshot files in all their forms, and writes them (spec: disk formats 3).
//!
//! A snapshot has a header, the sessions, ACLs and znodes, and a seal. A seal is the Adler-32 checksum of all earlier
//! bytes, followed by "/". Two optional trailers hold the digest and the last zxid, each with its own seal.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, Read};
use std::path::Path;

use ringkeeper_machines::replica::RestoreLimits;
use ringkeeper_state::snapshot::{Frozen, Provenance, SnapshotError, StreamReader, stream};
use ringkeeper_state::tree::{SnapshotNode, Tree, TreeRules};
use ringkeeper_wire::base::{Acl, Id, SessionId, WallMs, Zxid};
use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::txn::DIGEST_VERSION;
use simd_adler32::Adler32;

use super::backup::Stamps;
use super::{ConvertError, Progress, compression};

pub(super) const MAGIC: i32 = 0x5a4b_534e;
const VERSION: i32 = 2;
const DBID: i64 = -1;
/// Strings and buffers longer than this are damage: no server could have received them.
pub(super) const FIELD_BYTES_MAX: usize = 256 << 20;
const FIELD_BYTES_STEP: usize = 1 << 20;

/// A snapshot file's content. The tree may be fuzzy.
pub(super) struct ApacheSnapshot {
    pub tree: Tree,
    pub sessions: BTreeMap<SessionId, i32>,
    /// The last zxid whose changes the tree may contain, and the digest (version 2) at that zxid.
    pub digest: Option<(Zxid, i64)>,
    /// The zxid at the end of the file, which ZooKeeper writes since 3.9.
    pub last_zxid: Option<Zxid>,
    /// The identity and name of the ensemble, if the file is a ringkeeper backup.
    pub provenance: Provenance,
}

impl ApacheSnapshot {
    pub(crate) fn empty(rules: TreeRules) -> ApacheSnapshot {
        let (sessions, provenance) = Default::default();
        ApacheSnapshot { tree: Tree::new(rules), sessions, digest: None, last_zxid: None, provenance }
    }
}

/// Reads a snapshot file.
pub(super) fn read(path: &Path, rules: TreeRules, progress: &mut Progress) -> Result<ApacheSnapshot, ConvertError> {
    let source = compression::open(path).map_err(super::io_error(path))?;
    read_from(source, path, (rules, FIELD_BYTES_MAX, None), progress)
}

/// Reads an uncompressed snapshot. Returns its tree and its last zxid, which is [`Zxid::ZERO`] if the file records no
/// zxid. Paths and data longer than `field_bytes_max` are refused. `report_progress` gets a line of progress every two
/// seconds.
///
/// Also returns which ensemble the backup came from. If `rules` has a server's limits, reading fails as soon as the
/// tree needs more memory than they allow.
pub fn read_backup(
    source: impl Read,
    rules: Rules,
    report_progress: &mut dyn FnMut(&str),
) -> Result<(Tree, Zxid, Provenance), ConvertError> {
    let read = read_from(source, Path::new("the snapshot"), rules, &mut Progress::new(report_progress))?;
    Ok((read.tree, read.last_zxid.or(read.digest.map(|(zxid, _)| zxid)).unwrap_or(Zxid::ZERO), read.provenance))
}

/// How to read a snapshot:
///
/// - `.0`: the tree's settings, such as whether TTL znodes exist.
/// - `.1`: the longest path or value to accept, in bytes.
/// - `.2`: the limits of the running server that restores the snapshot. `None` in an offline tool.
type Rules = (TreeRules, usize, Option<RestoreLimits>);

pub(super) fn read_from(
    source: impl Read,
    path: &Path,
    rules: Rules,
    progress: &mut Progress,
) -> Result<ApacheSnapshot, ConvertError> {
    read_with(source, path, |input| read_all(input, rules, progress))
}

/// Visits the znodes without building a tree, and checks every checksum. Returns the last zxid and the ensemble.
pub(super) fn scan(
    source: impl Read,
    path: &Path,
    visit: &mut dyn FnMut(&str, Stamps),
) -> Result<(Zxid, Provenance), ConvertError> {
    read_with(source, path, |input| {
        read_header(input)?;
        for _ in 0..input.i32()? {
            let _session_and_timeout = (input.i64()?, input.i32()?);
        }
        let (mut provenance, mut value) = (None, Vec::new());
        for _ in 0..input.i32()? {
            let _list_id = input.i64()?;
            for _ in 0..input.i32()? {
                let entry = Acl { perms: input.i32()?, id: Id::new(&input.string()?, &input.string()?) };
                provenance = Provenance::of_list(&[entry]).or(provenance);
            }
        }
        // The root has the empty path, and "/" ends the list.
        while let Some(path) = Some(input.string()?).filter(|path| path != "/") {
            let _value_and_list_id = (input.buffer(&mut value)?, input.i64()?);
            let (czxid, mzxid) = (Zxid(input.i64()?), Zxid(input.i64()?));
            let (ctime, mtime) = (WallMs(input.i64()?), WallMs(input.i64()?));
            let (version, cversion, aversion) = (input.i32()?, input.i32()?, input.i32()?);
            let (owner, pzxid) = (input.i64()?, Zxid(input.i64()?));
            let stamps =
                Stamps { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, is_transient: owner != 0 };
            visit(if path.is_empty() { "/" } else { &path }, stamps);
        }
        input.seal()?;
        let (digest, last_zxid) = read_trailers(input)?;
        Ok((last_zxid.or(digest.map(|(zxid, _)| zxid)).unwrap_or(Zxid::ZERO), provenance.unwrap_or_default()))
    })
}

fn read_with<R: Read, T>(
    source: R,
    path: &Path,
    read: impl FnOnce(&mut ChecksumReader<R>) -> Result<T, ReadError>,
) -> Result<T, ConvertError> {
    let mut input =
        ChecksumReader { source: BufReader::with_capacity(1 << 16, source), adler: Adler32::new(), offset: 0 };
    read(&mut input).map_err(|fault| match fault {
        ReadError::Io(error) if error.kind() == ErrorKind::UnexpectedEof => {
            ConvertError::Bad { path: path.into(), offset: input.offset, what: "the file ends early".into() }
        }
        ReadError::Io(error) => ConvertError::Io { path: path.into(), error },
        ReadError::Bad(what) => ConvertError::Bad { path: path.into(), offset: input.offset, what },
    })
}

enum ReadError {
    Io(std::io::Error),
    Bad(String),
}

impl From<std::io::Error> for ReadError {
    fn from(error: std::io::Error) -> ReadError {
        ReadError::Io(error)
    }
}

fn bad<T>(what: impl Into<String>) -> Result<T, ReadError> {
    Err(ReadError::Bad(what.into()))
}

fn read_header<R: Read>(input: &mut ChecksumReader<R>) -> Result<(), ReadError> {
    if input.i32()? != MAGIC {
        return bad("this is not a snapshot of Apache ZooKeeper");
    }
    let (version, _dbid) = (input.i32()?, input.i64()?);
    if version != VERSION {
        return bad(format!("unsupported snapshot version {version}"));
    }
    Ok(())
}

fn read_all<R: Read>(
    input: &mut ChecksumReader<R>,
    rules: Rules,
    progress: &mut Progress,
) -> Result<ApacheSnapshot, ReadError> {
    read_header(input)?;
    let state = read_state(input, rules, progress)?;
    input.seal()?;
    let (digest, last_zxid) = read_trailers(input)?;
    // The zxid and the time are not used: the importer sets them in the new snapshot.
    let provenance = state.provenance();
    let loaded = state.into_loaded(Zxid::ZERO, WallMs(0)).map_err(to_read_error)?;
    Ok(ApacheSnapshot {
        tree: loaded.tree,
        sessions: loaded.sessions.into_iter().collect(),
        digest,
        last_zxid,
        provenance,
    })
}

/// Reads everything between the header and the first seal.
fn read_state<R: Read>(
    input: &mut ChecksumReader<R>,
    rules: Rules,
    progress: &mut Progress,
) -> Result<StreamReader, ReadError> {
    let (mut state, start) = (StreamReader::within_file(rules.0, rules.1), input.offset);
    loop {
        let bytes = match input.source.fill_buf() {
            Ok([]) => return Err(ReadError::Io(ErrorKind::UnexpectedEof.into())),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            bytes => bytes?,
        };
        // `final_bytes` is `Some(n)` once the znodes are complete. Only the first `n` of these bytes then belong to
        // them.
        let final_bytes = match state.push(bytes) {
            Ok(final_bytes) => final_bytes,
            Err(SnapshotError::Bad { offset, what }) => {
                input.offset = start + offset;
                return bad(what);
            }
            Err(SnapshotError::FieldTooLong { offset }) => {
                input.offset = start + offset;
                // A field above the built-in maximum is damage. A lower limit comes from the operator's settings.
                return match rules.1 {
                    FIELD_BYTES_MAX => bad("the file is damaged: no field can be as long as this one claims"),
                    limit => bad(format!("a field is longer than jute.maxbuffer allows here ({limit} bytes)")),
                };
            }
            Err(error) => return Err(to_read_error(error)),
        };
        // When restoring into a running server, stop as soon as the tree would exceed its memory limit.
        rules.2.map_or(Ok(()), |it| it.check_memory(state.weight(it.indexes))).map_err(ReadError::Bad)?;
        let consumed_bytes = final_bytes.unwrap_or(bytes.len());
        input.adler.write(&bytes[..consumed_bytes]);
        input.source.consume(consumed_bytes);
        input.offset += consumed_bytes as u64;
        if final_bytes.is_some() {
            return Ok(state);
        }
        progress.step(|| format!("read {} znodes", state.znode_count()));
    }
}

fn to_read_error(error: SnapshotError) -> ReadError {
    match error {
        SnapshotError::Io(error) => ReadError::Io(error),
        SnapshotError::Bad { what, .. } => ReadError::Bad(what),
        SnapshotError::FieldTooLong { .. } => ReadError::Bad(error.to_string()),
    }
}

/// The digest with its zxid, and the last zxid.
type Trailers = (Option<(Zxid, i64)>, Option<Zxid>);

/// Reads the trailers behind the first seal. Their length tells their form (spec: disk formats 3.6).
fn read_trailers<R: Read>(input: &mut ChecksumReader<R>) -> Result<Trailers, ReadError> {
    // The bytes of a seal: 8 of checksum, 4 of string length, and "/".
    const SEAL_BYTES: usize = 13;
    let mut rest = Vec::new();
    (&mut input.source).take(4096).read_to_end(&mut rest)?;
    let mut tail =
        ChecksumReader { source: BufReader::new(&rest[..]), adler: input.adler.clone(), offset: input.offset };
    let digest = match rest.len() {
        0 => return Ok((None, None)),
        // Only the last zxid follows, without a digest.
        len if len == 8 + SEAL_BYTES => None,
        _ => {
            let (zxid, version) = (Zxid(tail.i64()?), tail.i32()?);
            if version < 2 {
                // Before version 2 the digest was a text from another function, so it cannot be compared.
                tail.buffer(&mut Vec::new())?;
                tail.seal()?;
                None
            } else {
                let digest = tail.i64()?;
                tail.seal()?;
                (version == DIGEST_VERSION).then_some((zxid, digest))
            }
        }
    };
    let mut last_zxid = None;
    if tail.offset - input.offset < rest.len() as u64 {
        last_zxid = Some(Zxid(tail.i64()?));
        tail.seal()?;
    }
    let consumed_bytes = tail.offset - input.offset;
    input.offset = tail.offset;
    if consumed_bytes != rest.len() as u64 {
        return bad(format!(
            "at least {} extra bytes follow the end of the snapshot",
            rest.len() as u64 - consumed_bytes
        ));
    }
    Ok((digest, last_zxid))
}

/// Reads jute values from a stream, and computes the checksum of all bytes read.
struct ChecksumReader<R: Read> {
    source: BufReader<R>,
    adler: Adler32,
    offset: u64,
}

impl<R: Read> ChecksumReader<R> {
    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), ReadError> {
        self.source.read_exact(buffer)?;
        self.adler.write(buffer);
        self.offset += buffer.len() as u64;
        Ok(())
    }

    fn i32(&mut self) -> Result<i32, ReadError> {
        let mut bytes = [0; 4];
        self.fill(&mut bytes)?;
        Ok(i32::from_be_bytes(bytes))
    }

    fn i64(&mut self) -> Result<i64, ReadError> {
        let mut bytes = [0; 8];
        self.fill(&mut bytes)?;
        Ok(i64::from_be_bytes(bytes))
    }

    /// Reads a buffer or string; false if it is null.
    fn buffer(&mut self, into: &mut Vec<u8>) -> Result<bool, ReadError> {
        into.clear();
        let length = match self.i32()? {
            -1 => return Ok(false),
            length => usize::try_from(length).unwrap_or(usize::MAX),
        };
        if length > FIELD_BYTES_MAX {
            return bad(format!("a field of {length} bytes is too long"));
        }
        // A damaged length may be too large, so memory is taken in steps, as the bytes are read.
        while into.len() < length {
            let start = into.len();
            into.resize(length.min(start + FIELD_BYTES_STEP), 0);
            self.fill(&mut into[start..])?;
        }
        Ok(true)
    }

    fn string(&mut self) -> Result<String, ReadError> {
        let mut bytes = Vec::new();
        self.buffer(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Reads a seal: the checksum of all bytes before it, and "/".
    fn seal(&mut self) -> Result<(), ReadError> {
        let computed = i64::from(self.adler.finish());
        let stored = self.i64()?;
        if stored != computed {
            return bad(format!("the checksum is {computed:x}, the file says {stored:x}"));
        }
        match self.string()?.as_str() {
            "/" => Ok(()),
            _ => bad("the file is damaged: a checksum is not followed by \"/\""),
        }
    }
}

/// Writes a whole snapshot, passing it to `write` in chunks. The trailers are omitted. Apache never needs them, and
/// with `digest.enabled=false` it mistakes the digest for the last zxid and rejects the file.
pub(super) fn write(
    tree: &Tree,
    sessions: &BTreeMap<SessionId, i32>,
    progress: &mut Progress,
    write: &mut dyn FnMut(&[u8]) -> Result<(), ConvertError>,
) -> Result<(), ConvertError> {
    let mut out = ChecksumWriter::begin(write);
    stream::put_sessions(&mut out.buffer, sessions.iter().map(|(id, timeout_ms)| (*id, *timeout_ms)));
    stream::put_acls(&mut out.buffer, tree.acls());
    // A parent comes before its children. The stack contains paths, because the tree gives only the names of children.
    let mut stack = vec![String::from("/")];
    let mut count = 0u64;
    while let Some(path) = stack.pop() {
        let node = tree.get(&path).expect("the tree just named it");
        let (znode, pzxid, cversion) = (node.znode(), node.pzxid(), node.stored_cversion());
        stream::put_node(&mut out.buffer, SnapshotNode { znode, pzxid, cversion });
        out.flush_if_full()?;
        let prefix = if path == "/" { "" } else { &path[..] };
        let start = stack.len();
        stack.extend(tree.children(&node).map(|name| format!("{prefix}/{name}")));
        // Sorted by name, so that equal trees give equal files. The order is reversed, because the last path is taken
        // first.
        stack[start..].sort_unstable_by(|one, other| other.cmp(one));
        count += 1;
        progress.step(|| format!("wrote {count} znodes"));
    }
    out.end()?;
    out.flush()
}

/// Writes the snapshot of a running server, with the znodes in the order of its tree. Errors: those of `write`.
pub fn write_backup(
    mut state: Frozen,
    write: &mut dyn FnMut(&[u8]) -> Result<(), ConvertError>,
) -> Result<(), ConvertError> {
    let mut out = ChecksumWriter::begin(write);
    out.buffer.append(&mut state.tables);
    while let Some(node) = state.znodes.next_znode() {
        stream::put_node(&mut out.buffer, node);
        out.flush_if_full()?;
    }
    out.end()?;
    out.trailers(state.zxid, state.digest)
}

/// How many bytes [`write_backup`] writes for `state`, which has just been taken from `tree`. No znode is read.
pub fn backup_bytes(state: &Frozen, tree: &Tree) -> u64 {
    const HEADER_BYTES: u64 = 16;
    /// The end sentinel (5 bytes), the digest with its zxid and version (20), and the last zxid (8). A seal of 13 bytes
    /// follows each of the three.
    const END_BYTES: u64 = 5 + 20 + 8 + 3 * 13;
    HEADER_BYTES + state.tables.len() as u64 + stream::znode_bytes(tree) + END_BYTES
}

/// A server pauses between the chunks of a backup, so a request on the same CPU waits for at most one chunk.
const CHUNK_BYTES: usize = 1 << 16;

struct ChecksumWriter<'a> {
    buffer: Vec<u8>,
    adler: Adler32,
    write: &'a mut dyn FnMut(&[u8]) -> Result<(), ConvertError>,
}

impl ChecksumWriter<'_> {
    fn begin(write: &mut dyn FnMut(&[u8]) -> Result<(), ConvertError>) -> ChecksumWriter<'_> {
        let mut out = ChecksumWriter { buffer: Vec::new(), adler: Adler32::new(), write };
        let w = &mut Writer(&mut out.buffer);
        w.i32(MAGIC);
        w.i32(VERSION);
        w.i64(DBID);
        out
    }

    /// Writes the end sentinel and the seal that follow the last znode.
    fn end(&mut self) -> Result<(), ConvertError> {
        stream::put_end(&mut self.buffer);
        self.seal()
    }

    fn trailers(mut self, zxid: Zxid, digest: i64) -> Result<(), ConvertError> {
        let w = &mut Writer(&mut self.buffer);
        w.i64(zxid.0);
        w.i32(DIGEST_VERSION);
        w.i64(digest);
        self.seal()?;
        Writer(&mut self.buffer).i64(zxid.0);
        self.seal()?;
        self.flush()
    }

    fn flush_if_full(&mut self) -> Result<(), ConvertError> {
        if self.buffer.len() >= CHUNK_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), ConvertError> {
        self.adler.write(&self.buffer);
        (self.write)(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }

    fn seal(&mut self) -> Result<(), ConvertError> {
        self.flush()?;
        let w = &mut Writer(&mut self.buffer);
        w.i64(i64::from(self.adler.finish()));
        w.string("/");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn snapshot_of(tree: &Tree, sessions: &BTreeMap<SessionId, i32>) -> Vec<u8> {
        let mut file = Vec::new();
        let mut silent = |_: &str| {};
        let mut take = |bytes: &[u8]| {
            file.extend_from_slice(bytes);
            Ok(())
        };
        let mut adler = Adler32::new();
        write(tree, sessions, &mut Progress::new(&mut silent), &mut |bytes| {
            adler.write(bytes);
            take(bytes)
        })
        .unwrap();
        ChecksumWriter { buffer: Vec::new(), adler, write: &mut take }.trailers(Zxid::ZERO, tree.digest()).unwrap();
        file
    }

    fn read_bytes(bytes: &[u8]) -> Result<ApacheSnapshot, ReadError> {
        let mut input = ChecksumReader { source: BufReader::new(bytes), adler: Adler32::new(), offset: 0 };
        read_all(&mut input, (TreeRules::default(), FIELD_BYTES_MAX, None), &mut Progress::new(&mut |_| {}))
    }

    /// The checksum of a file that Apache 3.8.0 has accepted (spec: disk formats 9).
    #[test]
    fn the_fresh_tree_is_apaches_to_the_byte() {
        let file = snapshot_of(&Tree::new(TreeRules::default()), &BTreeMap::new());
        assert_eq!(file.len(), 411 + 13 + 20 + 13 + 8 + 13);
        assert_eq!(file[411..419], 0xb8a2_3b49_i64.to_be_bytes());
    }

    /// Bytes of 0xff make the largest sums, and a sum that overflows would end the server.
    #[test]
    fn a_seal_agrees_with_another_adler_wherever_the_pieces_end() {
        for length in (0..70).chain(5500..5600).chain([CHUNK_BYTES, (1 << 20) + 31]) {
            let mut file = Vec::new();
            let mut take = |bytes: &[u8]| file.write_all(bytes).map_err(crate::refused);
            let mut out = ChecksumWriter::begin(&mut take);
            for _ in 0..3 {
                out.buffer.extend(vec![0xff; length]);
                out.flush().unwrap();
            }
            out.seal().and_then(|()| out.flush()).unwrap();
            let (sealed, seal) = file.split_at(file.len() - 13);
            assert_eq!(seal[..8], i64::from(adler2::adler32_slice(sealed)).to_be_bytes(), "pieces of {length}");
        }
    }

    #[test]
    fn all_four_forms_of_the_end_are_read_and_every_truncation_and_flip_refused() {
        let sessions = BTreeMap::from([(SessionId(9), 4000)]);
        let file = snapshot_of(&Tree::new(TreeRules::default()), &sessions);
        let seal_1 = file.len() - 54;
        assert!(matches!(read_bytes(&file), Ok(ApacheSnapshot { digest: Some((Zxid::ZERO, 1_371_985_504)), .. })));
        assert!(read_bytes(&file[..file.len() - 21]).is_ok_and(|read| read.digest.is_some()));
        assert!(read_bytes(&file[..seal_1]).is_ok_and(|read| read.digest.is_none() && read.sessions == sessions));
        let mut last_zxid_only = file[..seal_1].to_vec();
        last_zxid_only.write_all(&5_i64.to_be_bytes()).unwrap();
        let seal = i64::from(adler2::adler32_slice(&last_zxid_only));
        last_zxid_only.write_all(&seal.to_be_bytes()).unwrap();
        last_zxid_only.write_all(&[0, 0, 0, 1, b'/']).unwrap();
        assert!(read_bytes(&last_zxid_only).is_ok_and(|read| read.digest.is_none()));
        for at in 0..file.len() {
            let is_form = at == seal_1 || at == file.len() - 21;
            assert!(is_form || read_bytes(&file[..at]).is_err(), "truncated at {at}");
            let mut bad = file.clone();
            bad[at] ^= 2;
            // The dbid may have any value, but the checksums cover it.
            assert!(read_bytes(&bad).is_err(), "flip at {at}");
        }
    }
}
