//! The reasons why a learner leaves its leader. They are logged through [`LearnerEffect::Leave`](super::LearnerEffect).

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::peer::{PROTOCOL_VERSION, PacketKind};

use super::LearnerStage;

/// What the leader, or the observer master, has done wrong.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum LeaderFault {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// NEWLEADER in place of LEADERINFO.
    #[error("the leader is older than ZooKeeper 3.4")]
    TooOld,
    /// Another packet in place of LEADERINFO.
    #[error("the leader's first packet was {0:?} instead of LEADERINFO")]
    NoLeaderInfo(PacketKind),
    #[error("the leader uses protocol version {0:#x}, but this server uses {PROTOCOL_VERSION:#x}")]
    ProtocolVersion(i32),
    #[error("the leader's epoch {epoch} is older than {oldest_allowed}, which this server has already accepted")]
    EpochTooOld { epoch: Epoch, oldest_allowed: Epoch },
    /// Another packet in place of DIFF, TRUNC or SNAP.
    #[error("the leader sent {0:?} before DIFF, TRUNC or SNAP")]
    NoSyncMode(PacketKind),
    #[error("the leader sent DIFF, but this server has no usable data and needs a snapshot")]
    DiffWithoutData,
    /// PROPOSAL or INFORM before the learner has sent ACKEPOCH.
    #[error("the leader sent {0:?} before synchronization began")]
    EarlyRecord(PacketKind),
    #[error("the leader proposed {zxid}, which does not follow {last}")]
    OutOfOrder { zxid: Zxid, last: Zxid },
    #[error("the leader sent a proposal without a transaction")]
    EmptyProposal,
    /// Silence before the learner serves.
    #[error("the leader sent nothing for {silent_ms} ms (initLimit) while this server was joining, in stage {stage:?}")]
    InitTimeout { silent_ms: u64, stage: LearnerStage },
    /// Silence while the learner serves.
    #[error("the leader was silent for {silent_ms} ms (limit {limit_ms} ms)")]
    Silent { silent_ms: u64, limit_ms: u64 },
}
