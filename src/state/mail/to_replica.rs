//! From a shard to the replication core.

use bytes::Bytes;
use ringkeeper_wire::base::{AuthIds, Instant, Origin, SessionId, ShardId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;

use super::{ShardReport, SlowRequestFacts, SurveyKind};

/// A request that must be ordered: a write, `sync`, or closeSession. Its record has decoded once already. A `sync`
/// without a session is a shard's read barrier.
#[derive(Clone, Debug)]
pub struct Submit {
    pub origin: Origin,
    pub session: SessionId,
    pub xid: Xid,
    pub op: OpCode,
    /// The request's record, without its header, exactly as the client sent it.
    pub body: Bytes,
    pub ids: AuthIds,
}

/// A handshake whose password (for a known session) the shard has checked already.
#[derive(Clone, Debug)]
pub struct Connect {
    pub origin: Origin,
    /// [`SessionId::NONE`] asks for a new session, anything else renews that one.
    pub session: SessionId,
    /// Negotiated: already clamped to this server's limits.
    pub timeout_ms: i32,
    pub last_zxid_seen: Zxid,
}

#[derive(Clone, Debug)]
pub enum ToReplica {
    Connect(Connect),
    Submit(Submit),
    /// The connection ended; its session, if any, lives on until it expires. Answers to it may be dropped.
    Gone {
        origin: Origin,
        session: SessionId,
    },
    /// The sessions that this shard has touched since its last such report, and when. Every byte that had arrived by
    /// `through` has been read, so a session without a touch was really silent until then.
    Heard {
        shard: ShardId,
        sessions: Vec<(SessionId, Instant)>,
        through: Instant,
    },
    /// The number of clients that were disconnected since the last tick, because this server could not serve them.
    TurnedAway(u64),
    /// The requests that this shard has found slow since its last tick.
    Slow(Vec<SlowRequestFacts>),
    /// A four-letter word (or admin view) needs numbers of the whole server. Answered with `ToShard::Report`.
    Survey {
        origin: Origin,
        kind: SurveyKind,
    },
    /// One of Keeper's four-letter words, for the replica. The answer is a `Reply` with the text.
    KeeperWord {
        origin: Origin,
        word: [u8; 4],
    },
    /// This shard's part of a survey, in answer to `ToShard::Survey`.
    Surveyed {
        ticket: u64,
        shard: ShardId,
        report: Box<ShardReport>,
    },
}

impl ToReplica {
    /// Whether this is a short request that changes one znode at most.
    pub fn is_small_write(&self) -> bool {
        let ToReplica::Submit(Submit { op, body, .. }) = self else { return false };
        body.len() <= 1024 && matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete | OpCode::SetData)
    }
}
