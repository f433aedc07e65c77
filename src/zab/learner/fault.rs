//! Why a learner leaves its leader. The text goes into the log, with [`LearnerEffect::Leave`](super::LearnerEffect).

use std::fmt;

use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::codec::Malformed;
use ringkeeper_wire::codec::peer::{PROTOCOL_VERSION, PacketKind};

use super::LearnerStage;

/// What the leader, or the observer master, has done wrong.
#[derive(Clone, Copy, Debug)]
pub(super) enum LeaderFault {
    Malformed(Malformed),
    /// NEWLEADER in place of LEADERINFO.
    TooOld,
    /// Another packet in place of LEADERINFO.
    NoLeaderInfo(PacketKind),
    ProtocolVersion(i32),
    EpochTooOld {
        epoch: Epoch,
        least: Epoch,
    },
    /// Another packet in place of DIFF, TRUNC or SNAP.
    NoSyncMode(PacketKind),
    DiffWithoutData,
    /// PROPOSAL or INFORM before the learner has sent ACKEPOCH.
    EarlyRecord(PacketKind),
    OutOfOrder {
        zxid: Zxid,
        last: Zxid,
    },
    EmptyProposal,
    /// Silence before the learner serves.
    InitTimeout {
        silent_ms: u64,
        stage: LearnerStage,
    },
    /// Silence while the learner serves.
    Silent {
        silent_ms: u64,
        limit_ms: u64,
    },
}

impl From<Malformed> for LeaderFault {
    fn from(malformed: Malformed) -> LeaderFault {
        LeaderFault::Malformed(malformed)
    }
}

impl fmt::Display for LeaderFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(malformed) => malformed.fmt(f),
            Self::TooOld => write!(f, "the leader is older than ZooKeeper 3.4"),
            Self::NoLeaderInfo(kind) => write!(f, "the leader greeted with {kind:?}"),
            Self::ProtocolVersion(version) => {
                write!(f, "the leader speaks protocol {version:#x}, this server {PROTOCOL_VERSION:#x}")
            }
            Self::EpochTooOld { epoch, least } => {
                write!(f, "the leader's epoch {epoch} is older than {least}, which this server has promised")
            }
            Self::NoSyncMode(kind) => write!(f, "the leader sent {kind:?} before DIFF, TRUNC or SNAP"),
            Self::DiffWithoutData => write!(f, "the leader sent DIFF, but there is nothing here it could continue"),
            Self::EarlyRecord(kind) => write!(f, "{kind:?} before the leader said how to synchronize"),
            Self::OutOfOrder { zxid, last } => write!(f, "the leader proposed {zxid}, which does not follow {last}"),
            Self::EmptyProposal => write!(f, "a proposal without a transaction"),
            Self::InitTimeout { silent_ms, stage } => {
                write!(f, "the leader said nothing for {silent_ms} ms while {stage:?} (initLimit)")
            }
            Self::Silent { silent_ms, limit_ms } => {
                write!(f, "the leader was silent for {silent_ms} ms (limit {limit_ms} ms)")
            }
        }
    }
}
