//! The messages that the replica sends to the shards, mainly committed changes and the answers to submitted requests.

use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_wire::base::{ConnId, ErrorCode, Origin, SessionId, Xid, Zxid};
use smallvec::SmallVec;

use super::{Lease, Report, SurveyKind};
use crate::session::Passwords;
use crate::tree::{Change, Tree, Znode};

/// The changes of one transaction. Two are stored inline, because most transactions make one or two.
pub type Changes = SmallVec<[Change; 2]>;

/// The znode that a single write has created or changed. Updates of a quota's usage are ignored.
#[inline]
pub fn written(changes: &[Change]) -> Option<&Znode> {
    changes.iter().find_map(|change| match change {
        Change::Insert { node, .. } | Change::SetData { node, .. } | Change::SetAcl { node } => Some(node),
        _ => None,
    })
}

/// A committed transaction's changes, an answer for a client, or both. Every shard gets every entry.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The last committed zxid after this entry. An entry that only carries an answer repeats the previous zxid.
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
    /// Answers the connection's oldest unanswered `Submit`. After closeSession, the shard closes the connection.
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

/// The body of the reply to a write. `Path` and `PathStat` hold the created znode. For `Stat`, the shard looks up the
/// entry's [`written`] znode in its own tree.
#[derive(Clone, Debug)]
pub enum Body {
    None,
    Path(Znode),
    PathStat(Znode),
    Stat,
    /// An encoded body: the path of a `sync`, or the results of a multi.
    Encoded(Bytes),
    /// The request has failed, so the reply has no body. Holds the request's bytes, for the list of slow requests.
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

/// A replacement for a shard's tree, and the zxid that it reflects.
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
    /// Sets which clients are served from now on. The shard closes all connections that have or await a session.
    Serve(Service),
    /// Limits how long the shard may answer clients, so that it stops before the leader could expire their sessions.
    /// The limit applies until the next `Lease` or `Serve`. A shard that has received no lease has no limit.
    Lease(Lease),
    /// A client has reconnected, which the leader logs as a move of its session. The next `Granted` answers the
    /// handshake before that move is committed. A second `Granted` follows the commit, and reads must wait for it.
    MovePending(ConnId),
    /// Whether every voter supports ClickHouse Keeper's additional writes, so that they may be announced to clients.
    KeeperWrites(bool),
    /// The state of the generated session secret has changed. With `recalls`, the clients whose password changes must
    /// reconnect to get the new one.
    Passwords { passwords: Box<Passwords>, recalls: bool },
    /// The replica's log was truncated or replaced (TRUNC, SNAP), and the shard must use this tree. Clients are still
    /// connected only if the new tree equals the shard's old tree.
    Reset(Box<Past>),
    /// Asks for the shard's statistics, for a four-letter word or an admin command. The shard answers with
    /// `ToReplica::Surveyed`, and repeats `ticket`. The kinds for `crst` and `srst` also clear counters.
    Survey { ticket: u64, kind: SurveyKind },
    /// The whole server's numbers, for the connection that asked.
    Report { conn: ConnId, kind: SurveyKind, report: Arc<Report> },
}
