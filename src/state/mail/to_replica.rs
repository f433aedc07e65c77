//! The messages that a shard sends to the replica.

use bytes::Bytes;
use ringkeeper_wire::base::{AuthIds, Instant, Origin, SessionId, ShardId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;

use super::{ShardReport, SlowRequestFacts, SurveyKind, TimedRequest};

/// A request that must be ordered: a write, `sync`, or closeSession. The shard has already checked its encoding.
#[derive(Clone, Debug)]
pub struct Submit {
    /// The shard and connection that get the answer.
    pub origin: Origin,
    pub session: SessionId,
    pub xid: Xid,
    pub op: OpCode,
    /// The request's record, without its header, exactly as the client sent it.
    pub body: Bytes,
    /// The client's identities, for ACL checks.
    pub ids: AuthIds,
}

/// A handshake whose password (for a known session) the shard has checked already.
#[derive(Clone, Debug)]
pub struct Connect {
    pub origin: Origin,
    /// [`SessionId::NONE`] asks for a new session, anything else renews that one.
    pub session: SessionId,
    /// The requested timeout, clamped to this server's limits.
    pub timeout_ms: i32,
    pub last_zxid_seen: Zxid,
}

#[derive(Clone, Debug)]
pub enum ToReplica {
    Connect(Connect),
    Submit(Submit),
    /// Asks for a `Reply` with this xid to `Origin::barrier`, behind all that is committed anywhere by now. Only the
    /// shards of a member need it, for linearizable reads.
    Barrier {
        shard: ShardId,
        xid: Xid,
    },
    /// The connection ended; its session, if any, lives on until it expires. Answers to it may be dropped.
    Gone {
        origin: Origin,
        session: SessionId,
    },
    /// The sessions whose clients were active since this shard's last report, each with the time. The shard has read
    /// every byte that arrived by `through`, so all its other clients were really silent until then.
    Heard {
        shard: ShardId,
        sessions: Vec<(SessionId, Instant)>,
        through: Instant,
    },
    /// The number of clients that were disconnected since the last tick, because this server could not serve them.
    TurnedAway(u64),
    /// The requests that this shard has found slow since its last tick.
    Slow(Vec<SlowRequestFacts>),
    /// Requests a survey for a four-letter word or an admin command. Answered with `ToShard::Report`.
    Survey {
        origin: Origin,
        kind: SurveyKind,
    },
    /// A four-letter word of ClickHouse Keeper that only the replica can answer. The answer is a `Reply` with the text.
    KeeperWord {
        origin: Origin,
        word: [u8; 4],
    },
    /// This shard's part of a survey, in answer to `ToShard::Survey`.
    Surveyed {
        /// Repeats the number in `ToShard::Survey`, which identifies the survey.
        ticket: u64,
        shard: ShardId,
        report: Box<ShardReport>,
    },
    /// The requests that this shard has sampled and timed since its last tick.
    Timed(Vec<TimedRequest>),
}

impl ToReplica {
    /// Whether this is a short request that changes one znode at most.
    pub fn is_small_write(&self) -> bool {
        let ToReplica::Submit(Submit { op, body, .. }) = self else { return false };
        body.len() <= 1024 && matches!(op, OpCode::Create | OpCode::Create2 | OpCode::Delete | OpCode::SetData)
    }
}
