//! Writes the state in Apache's snapshot format. A leader sends these bytes after a SNAP packet (spec: quorum 6). They
//! are also the body of Apache's snapshot files (spec: disk formats 3.2-3.4).
//!
//! ```text
//!   sessions | ACL lists | znodes, a parent before its children | "/" | on a link: "BenWasHere"
//! ```
//!
//! A znode's fields, including cversion and the owner, are written as the tree stores them. The exception is the id of
//! the open ACL, which is 0 in the tree and -1 in this format.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use ringkeeper_wire::base::{AclList, SessionId, Zxid};
use ringkeeper_wire::codec::Writer;

use super::format::CHUNK_BYTES;
use crate::tree::{AclId, SnapshotNode, Tree, TreeImage, digest_of};

/// `OPEN_UNSAFE_ACL_ID`: everybody has all permissions. The ACL table never contains this list.
pub(super) const OPEN_ACL_ID: i64 = -1;
/// The end sentinel, which follows the last znode in the position of a path.
pub(super) const END_PATH: &str = "/";
/// Follows the state on a link, so that a learner knows that the state is complete (ZK: LearnerHandler.run).
pub(super) const SIGNATURE: &str = "BenWasHere";
/// Replaces the signature if the znodes do not match the sender's digest. Every learner refuses such a state, because
/// Apache and all releases check the signature.
pub(super) const DAMAGE_SIGNATURE: &str = "the sender's tree is damaged";

/// Appends the session table, with timeouts in milliseconds.
pub fn put_sessions(out: &mut Vec<u8>, sessions: impl Iterator<Item = (SessionId, i32)>) {
    let count_at = out.len();
    let w = &mut Writer(out);
    w.i32(0);
    let mut count = 0_i32;
    for (id, timeout_ms) in sessions {
        w.i64(id.0);
        w.i32(timeout_ms);
        count += 1;
    }
    out[count_at..][..4].copy_from_slice(&count.to_be_bytes());
}

/// Appends the ACL table.
pub fn put_acls<'a>(out: &mut Vec<u8>, acls: impl Iterator<Item = (AclId, &'a AclList)>) {
    let count_at = out.len();
    let w = &mut Writer(out);
    w.i32(0);
    let mut count = 0_i32;
    for (id, list) in acls {
        w.i64(i64::from(id.0));
        w.i32(list.len() as i32);
        for acl in list.iter() {
            w.i32(acl.perms);
            w.text(&acl.id.scheme);
            w.text(&acl.id.id);
        }
        count += 1;
    }
    out[count_at..][..4].copy_from_slice(&count.to_be_bytes());
}

/// Appends one znode. Its parent must come before it.
pub fn put_node(out: &mut Vec<u8>, node: SnapshotNode<'_>) {
    let (meta, path) = (node.znode.meta(), node.znode.path());
    let w = &mut Writer(out);
    w.text(if path == "/" { "" } else { path });
    w.buffer(node.znode.data());
    w.i64(if meta.acl == AclId::OPEN { OPEN_ACL_ID } else { i64::from(meta.acl.0) });
    w.i64(meta.czxid.0);
    w.i64(meta.mzxid.0);
    w.i64(meta.ctime.0);
    w.i64(meta.mtime.0);
    w.i32(meta.version);
    w.i32(node.cversion);
    w.i32(meta.aversion);
    w.i64(meta.owner);
    w.i64(node.pzxid.0);
}

/// Appends the end sentinel after the last znode.
pub fn put_end(out: &mut Vec<u8>) {
    Writer(out).text(END_PATH);
}

/// The size of a session, and of a znode without its path and data.
const SESSION_BYTES: u64 = 12;
const ZNODE_BYTES: u64 = 76;

/// The size of the stream for this tree, without its ACL lists.
pub fn bytes(tree: &Tree, session_count: usize) -> u64 {
    tree.approximate_data_size() + ZNODE_BYTES * tree.znode_count() as u64 + SESSION_BYTES * session_count as u64
}

/// The exact number of bytes that [`put_node`] appends for all znodes of this tree.
pub fn znode_bytes(tree: &Tree) -> u64 {
    // As in ZooKeeper, `znode_count` counts the root twice. The root's path is written as "", one byte shorter than
    // "/".
    bytes(tree, 0) - ZNODE_BYTES - 1
}

/// The state at one zxid, to be encoded later and on any thread.
#[derive(Clone)]
pub struct Frozen {
    pub zxid: Zxid,
    pub digest: i64,
    /// Sessions and ACL lists, encoded.
    pub tables: Vec<u8>,
    /// A copy-on-write snapshot of the znodes.
    pub znodes: TreeImage,
}

impl Frozen {
    /// Captures the current state, which is at `zxid`. `sessions` have their timeouts in milliseconds.
    pub fn new(tree: &Tree, sessions: impl Iterator<Item = (SessionId, i32)>, zxid: Zxid) -> Frozen {
        let StreamChunks { out: tables, znodes, .. } = StreamChunks::new(tree, sessions);
        Frozen { zxid, digest: tree.digest(), tables, znodes }
    }
}

/// The bytes that follow a SNAP packet, in pieces of about 256 KiB. A large znode may make a piece much longer. Each
/// piece is encoded only when the learner can accept it.
pub struct StreamChunks {
    out: Vec<u8>,
    znodes: TreeImage,
    is_ended: bool,
    check: Option<DigestCheck>,
}

struct DigestCheck {
    /// The tree's digest, minus the CRC of each znode that has been encoded. It must end at 0.
    rest: i64,
    is_damaged: Arc<AtomicBool>,
}

impl StreamChunks {
    /// The state as it is now. `sessions` have their timeouts in milliseconds.
    pub fn new(tree: &Tree, sessions: impl Iterator<Item = (SessionId, i32)>) -> StreamChunks {
        let mut out = Vec::new();
        put_sessions(&mut out, sessions);
        put_acls(&mut out, tree.acls());
        StreamChunks { out, znodes: tree.image(), is_ended: false, check: None }
    }

    /// Recomputes the digest from the znodes as they are encoded. The tree computed `digest` when each znode was
    /// written, so a difference means that a znode has changed in memory since. The stream then ends with
    /// `DAMAGE_SIGNATURE`, and `is_damaged` is set.
    #[must_use]
    pub fn checked_against(self, digest: i64, is_damaged: Arc<AtomicBool>) -> StreamChunks {
        StreamChunks { check: Some(DigestCheck { rest: digest, is_damaged }), ..self }
    }
}

impl Iterator for StreamChunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        while !self.is_ended && self.out.len() < CHUNK_BYTES {
            match self.znodes.next_znode() {
                Some(node) => {
                    put_node(&mut self.out, node);
                    if let Some(check) = &mut self.check {
                        check.rest = check.rest.wrapping_sub(digest_of(node.znode, node.pzxid, node.cversion).into());
                    }
                }
                None => {
                    put_end(&mut self.out);
                    let failed_check = self.check.take().filter(|check| check.rest != 0);
                    Writer(&mut self.out).text(if failed_check.is_some() { DAMAGE_SIGNATURE } else { SIGNATURE });
                    failed_check.inspect(|check| check.is_damaged.store(true, Ordering::Relaxed));
                    self.is_ended = true;
                }
            }
        }
        let next = if self.is_ended { Vec::new() } else { Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8) };
        let chunk = std::mem::replace(&mut self.out, next);
        (!chunk.is_empty()).then(|| chunk.into())
    }
}
