//! From the replication core to the shards: the committed stream, and answers to what was submitted.

use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{ConnId, ErrorCode, Origin, SessionId, Xid, Zxid};
use smallvec::SmallVec;

use super::{Lease, Report, SurveyKind};
use crate::tree::{Change, Tree, Znode};

/// The changes of one transaction. Two fit in place: most transactions make one or two.
pub type Changes = SmallVec<[Change; 2]>;

/// The znode that a single write has made or changed. Its change is the first; the usage of a quota comes behind it.
#[inline]
pub fn written(changes: &[Change]) -> Option<&Znode> {
    changes.iter().find_map(|change| match change {
        Change::Insert { node, .. } | Change::SetData { node, .. } | Change::SetAcl { node } => Some(node),
        _ => None,
    })
}

/// One step of the committed stream: what changed, and who waits for it. Every shard gets every entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The last committed zxid after this entry. Entries that only carry an answer repeat the one before.
    pub zxid: Zxid,
    pub changes: Changes,
    /// For one connection of one shard: sent after the watch events of `changes`.
    pub answer: Option<Answer>,
}

#[derive(Clone, Debug)]
pub struct Answer {
    pub to: Origin,
    pub kind: AnswerKind,
}

#[derive(Clone, Debug)]
pub enum AnswerKind {
    /// The answer to the oldest unanswered `Submit` of that connection. After closeSession the shard closes.
    Reply { xid: Xid, error: Option<ErrorCode>, body: Body },
    /// The handshake succeeded: the session is this connection's.
    Granted { session: SessionId, timeout_ms: i32 },
    /// No such live session: answer the handshake with zeros and close (parity H-14).
    Refused,
    /// The client has seen a later zxid than this server has committed: close without a reply (H-08).
    Behind,
    /// Close without a reply: the session expired, was renewed elsewhere, or is not this connection's.
    Hangup,
}

/// A write's reply record. The znode's path is the created path. The stat is that of the entry's [`written`] znode: the
/// shard takes it from its own tree.
#[derive(Clone, Debug)]
pub enum Body {
    None,
    Path(Znode),
    PathStat(Znode),
    Stat,
    /// `sync`'s path and the slots of a multi, encoded already.
    Encoded(Bytes),
    /// No record, because the request has failed. These are its own bytes, for the list of slow requests.
    Refused(Bytes),
}

/// Which clients a server serves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Service {
    /// None: this member has no leader to follow and no quorum to lead.
    Nobody,
    /// Only clients that accept a read-only server, and only their reads (`readonlymode.enabled`).
    ReadOnly,
    #[default]
    Everybody,
}

/// The state that a shard goes on from.
pub struct Past {
    pub tree: Tree,
    pub zxid: Zxid,
}

impl std::fmt::Debug for Past {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Past").field("zxid", &self.zxid).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub enum ToShard {
    /// Committed entries, in order.
    Batch(Arc<[Entry]>),
    /// Which clients to serve from now on. All connections of before are closed.
    Serve(Service),
    /// Clients are served on this lease, until the next one or the next `Serve`. Without any, they are served for ever.
    Lease(Lease),
    /// The session that this connection asks for was opened with a shorter timeout.
    Opened { conn: ConnId, timeout_ms: i32 },
    /// The next grant for this connection is early. Its reads wait until the grant is repeated.
    MovePending(ConnId),
    /// Whether every voter could order Keeper's writes, so that they may be announced.
    KeeperWrites(bool),
    /// The lineage has been replaced (TRUNC, SNAP): the shard goes on from this state. No client is served at this
    /// time.
    Reset(Box<Past>),
    /// Asks for the shard's part of a survey (`ToReplica::Surveyed`). `reset` kinds clear the counters they name.
    Survey { ticket: u64, kind: SurveyKind },
    /// The whole server's numbers, for the connection that asked.
    Report { conn: ConnId, kind: SurveyKind, report: Arc<Report> },
}
