//! Builds a tree from a snapshot in Apache's format (see [`stream`](super::stream)). The bytes may arrive in pieces of
//! any size.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{Acl, Id, OPEN_ACL, SessionId, WallMs, Zxid};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::jute::decode_utf8;
use ringkeeper_wire::codec::partial::{Lack, Partial};

use super::Provenance;
use super::read::{Loaded, SnapshotError};
use super::stream::{DAMAGE_SIGNATURE, END_PATH, OPEN_ACL_ID, SIGNATURE};
use crate::journal::SegmentId;
use crate::tree::{AclId, Meta, PATH_BYTES_MAX, Tree, TreeLoader, TreeRules, Znode};

/// Reads a state in Apache's format. It may be fuzzy (spec: disk formats 4).
///
/// [`StreamReader::push`] takes the bytes and tells when the state is complete; then [`StreamReader::into_loaded`]
/// returns it. After an error the reader is useless.
///
/// Every byte is copied at most twice: only an item that arrives in several pieces is put together first. A length in
/// the stream may be false, so memory is taken only for bytes that have arrived.
pub struct StreamReader {
    stage: StreamPart,
    loader: TreeLoader,
    sessions: Vec<(SessionId, i32)>,
    /// The ids of ACL lists that equal the open ACL. Apache gives that list an ordinary id if a client sent it
    /// explicitly.
    open_acl_ids: BTreeSet<i64>,
    znode_count: u64,
    /// The ensemble that a backup was taken from. A backup stores this as an unused ACL list.
    provenance: Option<Provenance>,
    field_bytes_max: usize,
    /// Whether the stream ends with the signature "BenWasHere", as it does between members.
    expects_signature: bool,
    /// The first bytes of an incomplete item, and how many bytes are needed before reading it can go on.
    pending: Vec<u8>,
    needed_bytes: usize,
    /// How many bytes all complete items have taken.
    offset: u64,
}

/// The part of the stream that comes next. The numbers tell how many items of it are left.
enum StreamPart {
    SessionCount,
    Sessions(i32),
    AclCount,
    Acls(i32),
    AclEntries { acls: i32, id: i64, entries: i32, list: Vec<Acl> },
    Nodes,
    Signature,
    End,
}

impl StreamReader {
    /// A reader for the stream that follows a SNAP packet. It refuses paths, data and names longer than
    /// `field_bytes_max` (jute.maxbuffer plus its extra size).
    pub fn new(rules: TreeRules, field_bytes_max: usize) -> StreamReader {
        StreamReader {
            stage: StreamPart::SessionCount,
            loader: Tree::loader(rules),
            sessions: Vec::new(),
            open_acl_ids: BTreeSet::new(),
            znode_count: 0,
            provenance: None,
            field_bytes_max,
            expects_signature: true,
            pending: Vec::new(),
            needed_bytes: 0,
            offset: 0,
        }
    }

    /// A reader for the body of a snapshot file, from the end of the header to the "/" after the last znode.
    pub fn within_file(rules: TreeRules, field_bytes_max: usize) -> StreamReader {
        StreamReader { expects_signature: false, ..StreamReader::new(rules, field_bytes_max) }
    }

    /// Takes the next bytes. `Some(n)`: the state is complete, and ended with the first `n` of them. `None`: more bytes
    /// must follow.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Option<usize>, SnapshotError> {
        let mut at = 0;
        while !self.is_finished() {
            let mut pending = std::mem::take(&mut self.pending);
            // If an earlier call ended inside an item, add just the bytes that the item needs next, and try it again.
            let resumes_item = !pending.is_empty();
            if resumes_item {
                let piece = (self.needed_bytes - pending.len()).min(bytes.len() - at);
                pending.extend_from_slice(&bytes[at..at + piece]);
                at += piece;
                if pending.len() < self.needed_bytes {
                    self.pending = pending;
                    return Ok(None);
                }
            }
            let mut item = Partial::new(if resumes_item { &pending } else { &bytes[at..] }, self.field_bytes_max);
            match self.read_item(&mut item) {
                Ok(()) => {
                    let taken = item.taken();
                    self.offset += taken as u64;
                    if resumes_item {
                        // The item got exactly the bytes that it needed, so nothing is left in `pending`. Its memory is
                        // used again.
                        pending.clear();
                        self.pending = pending;
                    } else {
                        at += taken;
                    }
                }
                Err(Lack::Bytes(need)) => {
                    self.needed_bytes = need;
                    if !resumes_item {
                        pending.extend_from_slice(&bytes[at..]);
                        at = bytes.len();
                    }
                    self.pending = pending;
                    if at == bytes.len() {
                        return Ok(None);
                    }
                }
                Err(Lack::FieldTooLong) => return Err(SnapshotError::FieldTooLong { offset: self.offset }),
                Err(Lack::Malformed(Malformed(what))) => {
                    return Err(SnapshotError::Bad { offset: self.offset, what: what.into() });
                }
            }
        }
        Ok(Some(at))
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.stage, StreamPart::End)
    }

    pub fn znode_count(&self) -> u64 {
        self.znode_count
    }

    pub fn provenance(&self) -> Provenance {
        self.provenance.clone().unwrap_or_default()
    }

    /// The estimated memory of the tree so far, in bytes ([`Tree::weight`]). The replica and the shards share the
    /// znodes, but each has its own index of them. `indexes` is the number of those indexes.
    pub fn weight(&self, indexes: u64) -> u64 {
        self.loader.weight(indexes)
    }

    /// Returns the state. `zxid` is the one in the SNAP packet, `wall` is the time now. The cost grows with the size of
    /// the tree.
    ///
    /// Errors: the stream is incomplete, or the znodes form no tree (see [`TreeLoader::finish`]).
    pub fn into_loaded(self, zxid: Zxid, wall: WallMs) -> Result<Loaded, SnapshotError> {
        let bad = |what: String| SnapshotError::Bad { offset: self.offset, what };
        if !self.is_finished() {
            return Err(bad("the snapshot is incomplete".into()));
        }
        let mut tree = self.loader.finish(0).map_err(bad)?;
        tree.on_loaded(zxid);
        let digest = tree.digest();
        Ok(Loaded {
            tree,
            sessions: self.sessions,
            zxid,
            // Apache's format has no highest session id, and names no journal segment or journal id.
            max_session: SessionId::NONE,
            digest,
            wall,
            floor: SegmentId::default(),
            journal: 0,
        })
    }

    /// Reads one item: an entry of a table, an entry of a list, or a znode. If it is incomplete, it is read again from
    /// its start when more bytes are there. That is cheap, because items have few fields, and the long ones are only
    /// skipped.
    fn read_item(&mut self, item: &mut Partial<'_>) -> Result<(), Lack> {
        match &mut self.stage {
            StreamPart::SessionCount => self.stage = StreamPart::Sessions(count(item)?),
            StreamPart::Sessions(0) => self.stage = StreamPart::AclCount,
            StreamPart::Sessions(left) => {
                let session = (SessionId(item.i64()?), item.i32()?);
                *left -= 1;
                self.sessions.push(session);
            }
            StreamPart::AclCount => self.stage = StreamPart::Acls(count(item)?),
            StreamPart::Acls(0) => self.stage = StreamPart::Nodes,
            StreamPart::Acls(left) => {
                let (acls, id) = (*left - 1, item.i64()?);
                // A null list is read as an empty one.
                let entries = item.i32()?.max(0);
                self.stage = StreamPart::AclEntries { acls, id, entries, list: Vec::new() };
            }
            StreamPart::AclEntries { acls, id, entries: 0, list } => {
                let (acls, id, list) = (*acls, *id, std::mem::take(list));
                self.stage = StreamPart::Acls(acls);
                self.provenance = Provenance::of_list(&list).or(self.provenance.take());
                if *list == OPEN_ACL {
                    self.open_acl_ids.insert(id);
                } else {
                    self.loader.acl(acl_id(id)?, list.into());
                }
            }
            StreamPart::AclEntries { entries, list, .. } => {
                let (perms, scheme, id) = (item.i32()?, item.text()?, item.text()?);
                list.push(Acl { perms, id: Id::new(&decode_utf8(scheme), &decode_utf8(id)) });
                *entries -= 1;
            }
            StreamPart::Nodes => return self.read_node(item),
            StreamPart::Signature => {
                let signature = item.text()?;
                if signature == DAMAGE_SIGNATURE.as_bytes() {
                    return Err(Malformed(DAMAGE_SIGNATURE).into());
                }
                if signature != SIGNATURE.as_bytes() {
                    return Err(Malformed("the snapshot does not end with the signature \"BenWasHere\"").into());
                }
                self.stage = StreamPart::End;
            }
            StreamPart::End => {}
        }
        Ok(())
    }

    fn read_node(&mut self, item: &mut Partial<'_>) -> Result<(), Lack> {
        let path = item.text()?;
        if path == END_PATH.as_bytes() {
            self.stage = if self.expects_signature { StreamPart::Signature } else { StreamPart::End };
            return Ok(());
        }
        if path.len() > PATH_BYTES_MAX / 3 {
            // Decoding can triple the length, because each malformed byte becomes U+FFFD.
            return Err(Malformed("a path is too long").into());
        }
        let data = item.buffer()?;
        let acl = item.i64()?;
        let (czxid, mzxid) = (Zxid(item.i64()?), Zxid(item.i64()?));
        let (ctime, mtime) = (WallMs(item.i64()?), WallMs(item.i64()?));
        let (version, cversion, aversion) = (item.i32()?, item.i32()?, item.i32()?);
        let (owner, pzxid) = (item.i64()?, Zxid(item.i64()?));
        // In a fuzzy snapshot, the ACL id may be missing from the table, because the list was created after the table
        // was written. That is not an error: replaying the later transactions sets this znode's ACL again.
        let is_open = acl == OPEN_ACL_ID || self.open_acl_ids.contains(&acl);
        let acl = if is_open { AclId::OPEN } else { acl_id(acl)? };
        let meta = Meta { czxid, mzxid, ctime, mtime, owner, version, aversion, acl };
        self.loader.node(Znode::new(&meta, &decode_utf8(path), data), pzxid, cversion);
        self.znode_count += 1;
        Ok(())
    }
}

fn count(item: &mut Partial<'_>) -> Result<i32, Lack> {
    match item.i32()? {
        count if count < 0 => Err(Malformed("the number of sessions or ACLs is negative").into()),
        count => Ok(count),
    }
}

fn acl_id(id: i64) -> Result<AclId, Malformed> {
    match u32::try_from(id) {
        Ok(id) if id != 0 => Ok(AclId(id)),
        _ => Err(Malformed("an ACL id is out of range")),
    }
}
