//! Why a leader or an observer master drops a learner. The text goes into the log (RK3102).

use ringkeeper_wire::codec::Malformed;

/// What a learner has done wrong, or which limit it has met. It costs that learner's link and nothing else.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum LearnerFault {
    #[error("{0}")]
    Malformed(Malformed),
    #[error("it spoke before its turn")]
    OutOfTurn,

    // Identification.
    #[error("its first packet is no FOLLOWERINFO or OBSERVERINFO")]
    NoLearnerInfo,
    #[error("it does not say who it is")]
    NoServerId,
    #[error("it speaks a protocol older than ZooKeeper 3.4")]
    ProtocolTooOld,
    #[error("it has a newer list of servers than this leader")]
    ViewNewerThanLeader,
    #[error("it has a newer list of servers than this server")]
    ViewNewerThanMaster,
    #[error("only observers are served here")]
    NotAnObserver,
    #[error("it has the data of another ensemble")]
    ForeignEnsemble,
    #[error("its tree differs from this server's, and no quorum has sided with this one yet")]
    DisputedTree,
    #[error("the member that it says it is answers on another link")]
    IdInUse,
    #[error("it connected anew")]
    Reconnected,

    // Discovery and synchronization.
    #[error(
        "its acceptedEpoch is far beyond this server's, which no number of elections explains; if it is a member of \
         this ensemble, stop it, empty its data directory and start it again"
    )]
    EpochTooFarAhead,
    #[error("its data is newer than this leader's")]
    LineageAhead,
    #[error("it acknowledges NEWLEADER, which it has not been sent")]
    EarlyNewLeaderAck,

    // Broadcast.
    #[error("it acknowledges what was never proposed")]
    AckAhead,
    #[error("an observer acknowledges a proposal")]
    ObserverAck,
    #[error("a request without data")]
    EmptyRequest,

    // Timeouts.
    #[error("nothing was heard of it for syncLimit")]
    Silent,
    #[error("it is silent: the oracle decides")]
    SilentWithOracle,
    #[error("it acknowledged nothing for syncLimit")]
    AckTimeout,

    // Limits.
    #[error("too many connect and do not say who they are")]
    TooManyUnidentified,
    #[error("too many learners that are not in the list of servers")]
    TooManyUnlisted,
    #[error("too many learners are being synchronized")]
    TooManySynchronizing,
    #[error("more was written than may wait for its link in this server's memory")]
    BacklogFull,
    #[error("this server lacks the memory for one more slow snapshot transfer")]
    TooManyOldTrees,
    #[error("more waits behind its clients' syncs than may")]
    SyncQueueFull,
}

impl From<Malformed> for LearnerFault {
    fn from(malformed: Malformed) -> LearnerFault {
        LearnerFault::Malformed(malformed)
    }
}
