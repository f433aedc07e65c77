//! Why a leader or an observer master drops a learner. The text goes into the log (RK3102).

use ringkeeper_wire::codec::Malformed;

/// A learner's protocol error, or a limit that it has reached. Only that learner's link is closed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum LearnerFault {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("the learner sent a packet that is not allowed at this stage")]
    UnexpectedPacket,

    // Identification.
    #[error("the learner's first packet is not FOLLOWERINFO or OBSERVERINFO")]
    NoLearnerInfo,
    #[error("the learner sent no server id")]
    NoServerId,
    #[error("the learner uses a protocol older than ZooKeeper 3.4")]
    ProtocolTooOld,
    #[error("the learner has a newer list of servers than this leader")]
    ViewNewerThanLeader,
    #[error("the learner has a newer list of servers than this server")]
    ViewNewerThanMaster,
    #[error("a follower connected to observerMasterPort, which serves only observers")]
    NotAnObserver,
    #[error("the learner has the data of another ensemble")]
    ForeignEnsemble,
    #[error("the learner's data digest differs from this server's, and no quorum has confirmed this server's data yet")]
    DigestMismatch,
    #[error("another active connection has the same server id; check that each myid is unique")]
    IdInUse,
    #[error("the learner has opened a new connection, which replaces this one")]
    Reconnected,

    // Discovery and synchronization.
    #[error(
        "the learner's acceptedEpoch is implausibly far beyond this server's; if it is a member of \
         this ensemble, stop it, empty its data directory and start it again"
    )]
    EpochTooFarAhead,
    #[error("the learner's data is newer than this leader's")]
    LogAheadOfLeader,
    #[error("the learner acknowledged NEWLEADER before it was sent")]
    EarlyNewLeaderAck,

    // Broadcast.
    #[error("the learner acknowledged a zxid that was never proposed")]
    AckAhead,
    #[error("an observer acknowledged a proposal, which only followers may do")]
    ObserverAck,
    #[error("the learner forwarded a request without data")]
    EmptyRequest,

    // Timeouts.
    #[error("the learner sent nothing for longer than syncLimit")]
    Silent,
    #[error("the other voter does not respond, so the oracle (oraclePath) decides whether this server leads alone")]
    SilentWithOracle,
    #[error("the learner did not acknowledge a proposal within syncLimit; check its disk and network")]
    AckTimeout,

    // Limits.
    #[error("too many connections have not sent a server id yet")]
    TooManyUnidentified,
    #[error("too many learners that are not in the list of servers")]
    TooManyUnlisted,
    #[error("too many learners are being synchronized")]
    TooManySynchronizing,
    #[error("the learner cannot keep up with the writes: its send queue exceeds the memory limit")]
    BacklogFull,
    #[error("this server lacks the memory for one more slow snapshot transfer")]
    TooManySlowSnapshots,
    #[error("the packets queued behind the learner's sync requests exceed the memory limit")]
    SyncQueueFull,
}
