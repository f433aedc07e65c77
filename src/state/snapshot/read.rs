//! Reads a snapshot file chunk by chunk. It can build the tree, visit the znodes without a tree, or only verify the
//! file.

use std::collections::BTreeMap;
use std::io::Read;

use ringkeeper_wire::base::{Acl, AclList, Id, SessionId, WallMs, Zxid, open_acl};
use ringkeeper_wire::marks::mark;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::format::{
    AclEntry, AclHeader, CHUNK_BYTES, ChunkHeader, FORMAT, FORMAT_1_HEADER_BYTES, FileHeader, KIND_ACLS, KIND_NODES,
    KIND_SESSIONS, KIND_TRAILER, MAGIC, SessionRecord, Trailer,
};
use super::items::{ItemError, Items};
use super::nodes::{AtOnce, DecodedNode, Decoder, NodeChunk, Nodes};
use super::write::SnapshotHead;
use crate::journal::SegmentId;
use crate::tree::{AclId, SnapshotNode, Tree, TreeLoader, TreeRules};

/// The content of a snapshot.
pub struct Loaded {
    pub tree: Tree,
    /// All sessions with their timeouts in milliseconds, in the order of the file.
    pub sessions: Vec<(SessionId, i32)>,
    pub zxid: Zxid,
    /// The highest session id that the server had issued.
    pub max_session: SessionId,
    /// The tree's digest when the snapshot was begun. The digest of `tree` must be the same.
    pub digest: i64,
    /// When the snapshot was begun.
    pub wall: WallMs,
    /// The first segment that may be replayed on this snapshot. Lower numbers belong to replaced data.
    pub floor: SegmentId,
    /// The id of the journal that continues this snapshot. 0 accepts any journal.
    pub journal: u64,
}

/// Why a snapshot was refused.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("cannot be read: {0}")]
    Io(std::io::Error),
    /// `offset` is the start of the bad part, in bytes from the start of the file.
    #[error("at offset {offset}: {what}")]
    Bad { offset: u64, what: String },
    /// Only a snapshot in Apache's format has a limit for its fields.
    #[error("at offset {offset}: a field is longer than jute.maxbuffer can allow on this link")]
    FieldTooLong { offset: u64 },
}

impl From<std::io::Error> for SnapshotError {
    fn from(error: std::io::Error) -> SnapshotError {
        SnapshotError::Io(error)
    }
}

/// Reads a whole snapshot. `source` needs no buffer, because each chunk is read in one piece. The tree reserves
/// capacity for `additional` further znodes, which the caller expects from replaying the journal.
///
/// Errors: [`SnapshotError`]. No part of a bad snapshot is ever used.
pub fn load(source: impl Read, rules: TreeRules, additional: usize) -> Result<Loaded, SnapshotError> {
    load_with(source, rules, additional, &mut AtOnce)
}

/// As [`load`], but `decoder` decodes the znodes. That is most of the work, and a decoder may use other threads for it.
pub fn load_with(
    source: impl Read,
    rules: TreeRules,
    additional: usize,
    decoder: &mut dyn Decoder,
) -> Result<Loaded, SnapshotError> {
    let mut loader = Tree::loader(rules);
    let Metadata { head, sessions, offset } = SnapshotReader::begin(source)?.end(&mut loader, decoder)?;
    let mut tree = loader.finish(additional).map_err(|what| SnapshotError::Bad { offset, what })?;
    let SnapshotHead { zxid, wall, digest, max_session, floor, journal, .. } = head;
    tree.on_loaded(zxid);
    Ok(Loaded { tree, sessions, zxid, max_session, digest, wall, floor, journal })
}

/// Calls `visit` for each znode and its ACL, in any order, without building a tree. After an error, the caller must
/// discard all results.
pub fn scan(source: impl Read, visit: &mut dyn FnMut(SnapshotNode<'_>, &AclList)) -> Result<(), SnapshotError> {
    // As in a tree, a list that is missing allows nothing.
    let deny_all = [Acl { perms: 0, id: Id::new("world", "anyone") }].into();
    let mut scan = Scan { lists: BTreeMap::from([(AclId::OPEN.0, open_acl())]), deny_all, visit };
    SnapshotReader::begin(source)?.end(&mut scan, &mut AtOnce).map(drop)
}

struct Scan<'a> {
    lists: BTreeMap<u32, AclList>,
    deny_all: AclList,
    visit: &'a mut dyn FnMut(SnapshotNode<'_>, &AclList),
}

impl Visitor for Scan<'_> {
    fn acl(&mut self, id: AclId, list: AclList) {
        self.lists.entry(id.0).or_insert(list);
    }

    fn node(&mut self, DecodedNode { node, pzxid, cversion, .. }: DecodedNode) {
        let list = self.lists.get(&node.acl_id().0).unwrap_or(&self.deny_all);
        (self.visit)(SnapshotNode { znode: &node, pzxid, cversion }, list);
    }
}

/// Checks a whole snapshot without building a tree: its checksums, its counts, and the digest of its znodes.
///
/// Errors: [`SnapshotError`].
pub fn check(source: impl Read) -> Result<(), SnapshotError> {
    Check::begin(source)?.end().map(drop)
}

/// As [`check`], and also verifies the `zxid` from the file's name. The server would not load an intact snapshot under
/// the wrong name.
pub fn check_named(source: impl Read, zxid: Zxid) -> Result<(), SnapshotError> {
    Check::begin(source)?.end_named(zxid)
}

/// [`check`] in steps, for a caller that has other things to do in between.
pub struct Check<R> {
    reader: SnapshotReader<R>,
    digest: DigestSum,
}

impl<R: Read> Check<R> {
    pub fn begin(source: R) -> Result<Check<R>, SnapshotError> {
        Ok(Check { reader: SnapshotReader::begin(source)?, digest: DigestSum(0) })
    }

    pub fn source(&mut self) -> &mut R {
        &mut self.reader.input.source
    }

    /// Checks one chunk. False after the last.
    pub fn step(&mut self) -> Result<bool, SnapshotError> {
        self.reader.step(&mut self.digest, &mut AtOnce)
    }

    /// Checks the rest, as [`check_named`] does.
    pub fn end_named(self, zxid: Zxid) -> Result<(), SnapshotError> {
        match self.end()?.zxid {
            other if other != zxid && mark("a snapshot has the name of another") => Err(SnapshotError::Bad {
                offset: 0,
                what: format!("the snapshot contains zxid {other}, which does not match its file name"),
            }),
            _ => Ok(()),
        }
    }

    fn end(mut self) -> Result<SnapshotHead, SnapshotError> {
        let Metadata { head, offset, .. } = self.reader.end(&mut self.digest, &mut AtOnce)?;
        match self.digest.0 == head.digest {
            true => Ok(head),
            false => Err(SnapshotError::Bad { offset, what: "the snapshot's digest does not match its znodes".into() }),
        }
    }
}

/// Receives the content of a snapshot while it is read.
trait Visitor {
    fn acl(&mut self, id: AclId, list: AclList);
    fn node(&mut self, node: DecodedNode);
}

impl Visitor for TreeLoader {
    fn acl(&mut self, id: AclId, list: AclList) {
        TreeLoader::acl(self, id, list);
    }

    fn node(&mut self, DecodedNode { node, pzxid, cversion, digest }: DecodedNode) {
        self.node_with_digest(node, pzxid, cversion, digest);
    }
}

/// The digest of all znodes read so far.
struct DigestSum(i64);

impl Visitor for DigestSum {
    fn acl(&mut self, _: AclId, _: AclList) {}

    fn node(&mut self, node: DecodedNode) {
        self.0 = self.0.wrapping_add(i64::from(node.digest));
    }
}

/// The parts of a snapshot that a [`Visitor`] does not receive.
struct Metadata {
    head: SnapshotHead,
    sessions: Vec<(SessionId, i32)>,
    /// The offset of the snapshot's end.
    offset: u64,
}

/// A snapshot that is being read, a chunk at a time.
struct SnapshotReader<R> {
    input: ChunkReader<R>,
    header: FileHeader,
    sessions: Vec<(SessionId, i32)>,
    acl_count: u64,
    nodes: Totals,
    has_trailer: bool,
}

impl<R: Read> SnapshotReader<R> {
    fn begin(source: R) -> Result<SnapshotReader<R>, SnapshotError> {
        let mut input = ChunkReader { source, offset: 0, chunk: Vec::new(), file_crc: 0, chunk_number: 0 };
        let header = input.file_header()?;
        Ok(SnapshotReader {
            input,
            header,
            sessions: Vec::new(),
            acl_count: 0,
            nodes: Totals::default(),
            has_trailer: false,
        })
    }

    /// Reads the next chunk. False if it was the trailer.
    fn step(&mut self, visitor: &mut impl Visitor, decoder: &mut dyn Decoder) -> Result<bool, SnapshotError> {
        let SnapshotReader { input, header, sessions, acl_count, nodes, has_trailer } = self;
        let start = input.offset;
        let kind = input.next_chunk()?;
        let bad = |what: &str| SnapshotError::Bad { offset: start, what: what.into() };
        let bad_item = |error: ItemError| bad(&error.to_string());
        let items = Items { rest: &input.chunk };
        match kind {
            KIND_ACLS => *acl_count += read_acls(items, visitor).map_err(bad_item)?,
            KIND_SESSIONS => read_sessions(items, sessions).map_err(bad_item)?,
            KIND_NODES => {
                // The decoder may work in the background, and return the znodes of an earlier chunk.
                if let Some(decoded) = decoder.exchange(NodeChunk::new(std::mem::take(&mut input.chunk), start)) {
                    nodes.visit(decoded?, visitor);
                }
            }
            KIND_TRAILER => {
                while let Some(decoded) = decoder.take() {
                    nodes.visit(decoded?, visitor);
                }
                let trailer =
                    Trailer::read_from_bytes(&input.chunk).map_err(|_| bad("the trailer has a wrong length"))?;
                let is_intact = trailer.node_count.get() == nodes.count
                    && trailer.data_bytes.get() == nodes.data_bytes
                    && trailer.file_bytes.get() == start
                    && header.acl_count.get() == *acl_count
                    && header.session_count.get() == sessions.len() as u64;
                if !is_intact {
                    return Err(bad("the snapshot's content does not match the counts in its header and trailer"));
                }
                *has_trailer = true;
            }
            other => return Err(bad(&format!("a chunk of unknown kind {other}"))),
        }
        Ok(!*has_trailer)
    }

    /// Reads all chunks that are left.
    fn end(mut self, visitor: &mut impl Visitor, decoder: &mut dyn Decoder) -> Result<Metadata, SnapshotError> {
        while !self.has_trailer {
            self.step(visitor, decoder)?;
        }
        self.input.expect_end()?;
        Ok(Metadata { head: self.header.head(), sessions: self.sessions, offset: self.input.offset })
    }
}

impl FileHeader {
    fn head(&self) -> SnapshotHead {
        SnapshotHead {
            zxid: Zxid(self.zxid.get()),
            wall: WallMs(self.wall_ms.get()),
            digest: self.digest.get(),
            max_session: SessionId(self.max_session.get()),
            floor: SegmentId(self.floor.get()),
            journal: self.journal.get(),
            epoch: i64::from(self.epoch.get()),
        }
    }
}

/// Reads only the header of a snapshot, which identifies its zxid and the journal that continues it.
///
/// Errors: [`SnapshotError`]. The rest of the file is not checked.
pub fn read_head(source: impl Read) -> Result<SnapshotHead, SnapshotError> {
    let mut input = ChunkReader { source, offset: 0, chunk: Vec::new(), file_crc: 0, chunk_number: 0 };
    Ok(input.file_header()?.head())
}

struct ChunkReader<R> {
    source: R,
    offset: u64,
    /// The payload of the last chunk.
    chunk: Vec<u8>,
    /// The checksum of the file header. It seeds the checksum of each chunk header, which ties the chunk to this file.
    file_crc: u32,
    /// The number that the next chunk must have.
    chunk_number: u32,
}

impl<R: Read> ChunkReader<R> {
    fn bad<T>(&self, what: impl Into<String>) -> Result<T, SnapshotError> {
        Err(SnapshotError::Bad { offset: self.offset, what: what.into() })
    }

    fn fill(&mut self, buffer: &mut [u8], what: &str) -> Result<(), SnapshotError> {
        match self.source.read_exact(buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                self.bad(format!("the file ends {what}"))
            }
            result => Ok(result?),
        }
    }

    fn file_header(&mut self) -> Result<FileHeader, SnapshotError> {
        // Format 1 has the shorter header. Read that much first, and the rest once the format is known.
        let mut front = [0; FORMAT_1_HEADER_BYTES];
        self.fill(&mut front, "in its header")?;
        let (mut header, mut is_intact) = FileHeader::from_format_1(&front);
        if header.magic != MAGIC {
            return self.bad("this is not a snapshot in ringkeeper's format");
        }
        let mut length = front.len();
        match header.format.get() {
            1 => {}
            FORMAT => {
                let all = header.as_mut_bytes();
                all[..front.len()].copy_from_slice(&front);
                self.fill(&mut all[front.len()..], "in its header")?;
                length = all.len();
                is_intact = header.crc.get() == header.compute_crc();
            }
            other => {
                return self.bad(format!("unknown snapshot format {other}: the file was written by another version"));
            }
        }
        if !is_intact {
            return self.bad("the file header fails its checksum");
        }
        self.file_crc = header.crc.get();
        self.offset += length as u64;
        Ok(header)
    }

    /// Reads the payload of the next chunk, and returns its kind.
    fn next_chunk(&mut self) -> Result<u32, SnapshotError> {
        let mut header = ChunkHeader::new_zeroed();
        self.fill(header.as_mut_bytes(), "before its trailer")?;
        if header.crc.get() != header.compute_crc(self.file_crc) {
            return self.bad("a chunk header fails its checksum");
        }
        if header.number.get() != self.chunk_number {
            return self.bad(format!("found chunk {} where chunk {} was expected", header.number, self.chunk_number));
        }
        // The length may be false even if the checksum is right: anybody can compute one. So the buffer grows with the
        // bytes that are read.
        let length = header.payload_bytes.get() as usize;
        let mut chunk = std::mem::take(&mut self.chunk);
        chunk.clear();
        chunk.reserve(length.min(2 * CHUNK_BYTES));
        (&mut self.source).take(length as u64).read_to_end(&mut chunk)?;
        if chunk.len() < length {
            return self.bad("the file ends inside a chunk");
        }
        if crc32c::crc32c(&chunk) != header.payload_crc.get() {
            return self.bad("a chunk fails its checksum");
        }
        self.chunk = chunk;
        self.chunk_number += 1;
        self.offset += (size_of::<ChunkHeader>() + self.chunk.len()) as u64;
        Ok(header.kind.get())
    }

    fn expect_end(&mut self) -> Result<(), SnapshotError> {
        match self.source.read(&mut [0])? {
            0 => Ok(()),
            _ => self.bad("the file has extra bytes after the end of the snapshot"),
        }
    }
}

#[derive(Default)]
struct Totals {
    count: u64,
    data_bytes: u64,
}

impl Totals {
    fn visit(&mut self, nodes: Nodes, visitor: &mut impl Visitor) {
        self.count += nodes.nodes.len() as u64;
        self.data_bytes += nodes.data_bytes;
        nodes.nodes.into_iter().for_each(|node| visitor.node(node));
    }
}

fn read_acls(mut items: Items<'_>, visitor: &mut impl Visitor) -> Result<u64, ItemError> {
    let mut count = 0;
    while !items.rest.is_empty() {
        let head: AclHeader = items.item()?;
        let mut list = Vec::new();
        for _ in 0..head.entry_count.get() {
            let entry: AclEntry = items.item()?;
            let scheme = items.text(entry.scheme_bytes.get())?;
            let id = items.text(entry.id_bytes.get())?;
            list.push(Acl { perms: entry.perms.get(), id: Id::new(scheme, id) });
        }
        visitor.acl(AclId(head.id.get()), list.into());
        count += 1;
    }
    Ok(count)
}

fn read_sessions(mut items: Items<'_>, sessions: &mut Vec<(SessionId, i32)>) -> Result<(), ItemError> {
    while !items.rest.is_empty() {
        let record: SessionRecord = items.item()?;
        sessions.push((SessionId(record.id.get()), record.timeout_ms.get()));
    }
    Ok(())
}
