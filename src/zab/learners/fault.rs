//! Why a leader or an observer master drops a learner. The text goes into the log (RK3102).

use std::fmt;

use ringkeeper_wire::codec::Malformed;

/// What a learner has done wrong, or which limit it has met. It costs that learner's link and nothing else.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LearnerFault {
    Malformed(Malformed),
    OutOfTurn,

    // Identification.
    NoLearnerInfo,
    NoServerId,
    ProtocolTooOld,
    ViewNewerThanLeader,
    ViewNewerThanMaster,
    NotAnObserver,
    ForeignEnsemble,
    DisputedTree,
    IdInUse,
    Reconnected,

    // Discovery and synchronization.
    EpochTooFarAhead,
    LineageAhead,
    EarlyNewLeaderAck,

    // Broadcast.
    AckAhead,
    ObserverAck,
    EmptyRequest,

    // Timeouts.
    Silent,
    SilentWithOracle,
    AckTimeout,

    // Limits.
    TooManyUnidentified,
    TooManyUnlisted,
    TooManySynchronizing,
    BacklogFull,
    TooManyOldTrees,
    SyncQueueFull,
}

impl From<Malformed> for LearnerFault {
    fn from(malformed: Malformed) -> LearnerFault {
        LearnerFault::Malformed(malformed)
    }
}

impl fmt::Display for LearnerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed(malformed) => malformed.0,
            Self::OutOfTurn => "it spoke before its turn",
            Self::NoLearnerInfo => "its first packet is no FOLLOWERINFO or OBSERVERINFO",
            Self::NoServerId => "it does not say who it is",
            Self::ProtocolTooOld => "it speaks a protocol older than ZooKeeper 3.4",
            Self::ViewNewerThanLeader => "it has a newer list of servers than this leader",
            Self::ViewNewerThanMaster => "it has a newer list of servers than this server",
            Self::NotAnObserver => "only observers are served here",
            Self::ForeignEnsemble => "it has the data of another ensemble",
            Self::DisputedTree => "its tree differs from this server's, and no quorum has sided with this one yet",
            Self::IdInUse => "the member that it says it is answers on another link",
            Self::Reconnected => "it connected anew",
            Self::EpochTooFarAhead => {
                "its acceptedEpoch is far beyond this server's, which no number of elections explains; if it is a \
                 member of this ensemble, stop it, empty its data directory and start it again"
            }
            Self::LineageAhead => "its data is newer than this leader's",
            Self::EarlyNewLeaderAck => "it acknowledges NEWLEADER, which it has not been sent",
            Self::AckAhead => "it acknowledges what was never proposed",
            Self::ObserverAck => "an observer acknowledges a proposal",
            Self::EmptyRequest => "a request without data",
            Self::Silent => "nothing was heard of it for syncLimit",
            Self::SilentWithOracle => "it is silent: the oracle decides",
            Self::AckTimeout => "it acknowledged nothing for syncLimit",
            Self::TooManyUnidentified => "too many connect and do not say who they are",
            Self::TooManyUnlisted => "too many learners that are not in the list of servers",
            Self::TooManySynchronizing => "too many learners are being synchronized",
            Self::BacklogFull => "more was written than may wait for its link in this server's memory",
            Self::TooManyOldTrees => "this server lacks the memory for one more slow snapshot transfer",
            Self::SyncQueueFull => "more waits behind its clients' syncs than may",
        })
    }
}
