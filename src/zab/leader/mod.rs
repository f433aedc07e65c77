//! The leader: it agrees on an epoch with a quorum, synchronizes its learners, and then turns proposals into commits.
//!
//! ```text
//!   Gathering --quorum of FOLLOWERINFO--> Promising --own acceptedEpoch durable--> Acking
//!     --quorum of ACKEPOCH--> Adopting --own currentEpoch durable--> Synchronizing
//!     --quorum of NEWLEADER acks--> Established
//! ```
//!
//! Every learner passes through the same steps on its own link, early or late. The caller chooses and sends the DIFF,
//! TRUNC or SNAP ([`MasterEffect::Sync`]); everything from NEWLEADER on is here.
//!
//! Source: Zab (DSN 2011), phases 1 to 3; ZK: Leader, LearnerHandler (spec: quorum 7 to 10).

mod broadcast;
mod discovery;
pub(crate) mod early_commit;
mod lease;
mod oracle;
mod packets;
mod reconfig;
mod succession;
mod syncs;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
pub use discovery::EPOCH_JUMP_MAX;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::codec::Chunks;
use ringkeeper_wire::codec::touches::Touches;
use ringkeeper_wire::marks::mark;

use super::learners::ack_timer::AckTimer;
use super::learners::{LearnerLimits, LearnerLink, Learners, LinkStage, MasterEffect};
use super::sessions::Peers;
use super::view::Views;

/// What the leader asks of its caller.
#[derive(Debug)]
pub enum LeaderEffect {
    /// Something for one learner.
    Learner(MasterEffect),
    /// Make `acceptedEpoch` durable, then [`Leader::on_promised`].
    Promise { epoch: i64 },
    /// Make `currentEpoch` durable, then [`Leader::on_adopted`].
    Adopt { epoch: i64 },
    /// A quorum has our log: serve clients.
    Established { epoch: i64 },
    /// This proposal has a quorum. There is one effect for each, oldest first.
    Commit { zxid: Zxid, record: Bytes },
    /// The next view is committed, and `designated` leads in it. If that is another server, [`LeaderEffect::Abdicate`]
    /// follows. `None`: an election must decide.
    Activated { designated: Option<ServerId> },
    /// The successor in a handover is ready to lead. This answers [`Leader::prepare`].
    Prepared { successor: ServerId },
    /// A voter has compared its tree with the digest in NEWLEADER. The answer's content is up to the caller.
    TreeCompared { voter: ServerId, answer: Bytes },
    /// A quorum still follows this server: the oldest [`Leader::sync_own`] may be answered.
    Confirmed,
    /// Ask the oracle, then [`Leader::on_oracle`].
    AskOracle,
    /// Leadership ends because a voter is LOOKING again. For the metrics; [`LeaderEffect::Abdicate`] follows.
    Disloyal,
    /// Leadership is over.
    Abdicate { why: String },
}

impl From<MasterEffect> for LeaderEffect {
    fn from(effect: MasterEffect) -> LeaderEffect {
        LeaderEffect::Learner(effect)
    }
}

/// Why leadership ends.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Abdication {
    #[error("this server's acceptedEpoch has reached the highest possible epoch")]
    EpochsExhausted,
    /// A stage before [`LeaderStage::Established`] has lasted longer than `initLimit`.
    #[error("no quorum joined this leader within initLimit ({init_ms} ms)")]
    InitTimeout { init_ms: u64 },
    /// Too few voters are connected, and [`Elected::gather_ms_max`] has passed.
    #[error("no quorum connected to this leader within {gather_ms} ms")]
    GatherTimeout { gather_ms: u64 },
    #[error("too many voters now vote for a better leader")]
    BetterLeaderFound,
    #[error("the voters needed for a quorum do not respond, and other voters are in a new election")]
    VotersSilent,
    #[error("server {0}, which had voted for this leader, looks for a leader again")]
    DisloyalVoter(ServerId),
    #[error("the voters needed for a quorum have newer data than this server")]
    VotersAhead,
    #[error("this server's own disk did not complete a write within syncLimit ({sync_ms} ms)")]
    OwnDiskStalled { sync_ms: u64 },
    #[error("fewer than a quorum of voters respond to this leader")]
    QuorumLost,
    #[error("the other voter is gone, and the oracle (oraclePath) does not let this server lead alone")]
    OracleRefused,
    /// The new view designates another leader.
    #[error("after the reconfiguration, this server is not a voter or has a different address")]
    Reconfigured,
}

/// The last epoch: a zxid has 31 bits for it.
const EPOCH_MAX: Epoch = Epoch(i32::MAX as i64);

/// How far an epoch has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum LeaderStage {
    /// Waits for FOLLOWERINFO from a quorum (ZK: Leader.getEpochToPropose).
    Gathering,
    /// Waits for our own `acceptedEpoch` to be durable.
    Promising,
    /// Waits for ACKEPOCH from a quorum (ZK: Leader.waitForEpochAck).
    Acking,
    /// Waits for our own `currentEpoch` to be durable.
    Adopting,
    /// Waits for a quorum to acknowledge NEWLEADER (ZK: Leader.waitForNewLeaderAck).
    Synchronizing,
    Established,
    /// Leadership is over; nothing happens any more.
    Over,
}

/// A proposal that no quorum has acknowledged yet.
#[derive(Debug)]
struct Outstanding {
    zxid: Zxid,
    record: Bytes,
}

/// A server that was elected to lead.
#[derive(Debug)]
pub struct Elected {
    pub me: ServerId,
    /// The voters known to have voted for it.
    pub by: BTreeSet<ServerId>,
    /// After waiting this long for its epoch, the leader gives up as soon as a voter in `by` is LOOKING again. `None`:
    /// it keeps waiting (`leader.maxTimeToWaitForEpoch`, ZOOKEEPER-3109).
    pub epoch_wait_ms_max: Option<u64>,
    /// The leader gives up in any case when too few voters have connected after this long.
    pub gather_ms_max: u64,
    /// `acceptedEpoch` on its disk.
    pub accepted: i64,
    /// Set if the previous leader announced the next epoch, as in a handover. The term must use exactly this epoch.
    /// With `None`, it uses the first epoch that the voters can promise.
    pub announced: Option<i64>,
    /// `currentEpoch` on its disk.
    pub current: i64,
    /// The last zxid of its log, all of which is on disk.
    pub last: Durable,
    /// An oracle is configured, for the case that the other of two voters is gone (`oraclePath`).
    pub has_oracle: bool,
}

/// How the term began: the election's result, and both epochs and the last zxid on this server's disk.
#[derive(Debug)]
struct TermStart {
    /// The voters known to have voted for this server.
    electors: BTreeSet<ServerId>,
    /// For each voter that is LOOKING and has not connected: since when.
    looking_since: BTreeMap<ServerId, Instant>,
    /// `acceptedEpoch` at the election. It bounds how far a voter may raise the new epoch.
    accepted: Epoch,
    /// `currentEpoch` at the election.
    current: Epoch,
    /// The last logged zxid at the election. Until the epoch is established, a learner that is ahead of (`current`,
    /// `last`) is refused.
    last: Zxid,
}

/// One term of leadership. It runs on the replication core.
#[derive(Debug)]
pub struct Leader {
    me: ServerId,
    /// See [`Elected::epoch_wait_ms_max`].
    epoch_wait_ms_max: Option<u64>,
    /// See [`Elected::gather_ms_max`].
    gather_ms_max: u64,
    /// The active view, and the proposed one during a reconfiguration. A commit then needs a quorum in both.
    views: Views,
    /// Set after a reconfiguration commits. Further commits wait until a quorum has answered this round of pings, which
    /// shows that it has the new view.
    activation_round: Option<u64>,
    /// Only moves forward, in the order in which the stages are declared.
    stage: LeaderStage,
    /// When `stage` was entered. Each stage before `Established` may last for `initLimit`.
    stage_since: Instant,
    /// The new epoch: above the `acceptedEpoch` of each voter in `joined`. Fixed from [`LeaderStage::Promising`] on.
    epoch: Epoch,
    /// The epoch was announced in advance, so it is fixed from the start.
    is_announced: bool,
    start: TermStart,
    /// The highest `acceptedEpoch` among the voters that connected after our epoch was fixed.
    highest_late_accepted_epoch: Epoch,
    /// The connections of all followers and observers.
    learners: Learners,
    /// Voters whose FOLLOWERINFO counts for the epoch, this server included.
    joined: BTreeSet<ServerId>,
    /// Voters that have found a better leader since they voted, or have a newer log.
    lost_voters: BTreeSet<ServerId>,
    /// Voters whose ACKEPOCH counts. Includes this server once its own `acceptedEpoch` is durable.
    promised: BTreeSet<ServerId>,
    /// The uncommitted proposals, oldest first: exactly the zxids after `last_committed` up to `last_proposed`.
    outstanding: VecDeque<Outstanding>,
    /// Buffer for packets that go to all learners.
    packets: Chunks,
    /// The zxid of the last proposal. It starts at the end of the log, and jumps to counter 0 of the new epoch when
    /// that is established.
    last_proposed: Zxid,
    /// The zxid of the last commit. It equals `last_proposed` exactly when `outstanding` is empty.
    last_committed: Zxid,
    /// The last zxid on this server's disk, which counts as its own ACK. Never decreases. It can be below
    /// `last_committed`, because followers alone can form a quorum.
    own_durable_zxid: Zxid,
    /// Measures the time from a proposal until this server's disk has it.
    own_disk_timer: AckTimer,
    /// A proposal that our own disk lacked at the last check, and since when.
    awaited_own_ack: Option<(Zxid, Instant)>,
    /// For each `sync` of this server's own clients: the round of pings that it waits for, in ascending order. The
    /// caller ensures that those clients get their commits first.
    own_syncs: VecDeque<u64>,
    /// The last round of pings that a sync needs. At most one above the latest round that has started.
    round_needed_by_syncs: u64,
    /// When the next regular round of pings is due.
    next_ping: Instant,
    /// When a quorum last confirmed this leader. That limits how long the members may serve their clients.
    lease: lease::QuorumLease,
    /// Which of ringkeeper's protocol extensions each member is known to support.
    pub peers: Peers,
    /// The summaries of session activity in the last bytes from a learner. Each [`Leader::on_bytes`] clears them. See
    /// [`Leader::take_summaries`].
    summaries: Vec<(ServerId, Touches)>,
    /// The exchange with the oracle.
    oracle: oracle::Oracle,
    /// The term has ended because no quorum has connected.
    no_quorum_connected: bool,
    /// The followers to which this server cannot connect. They are the last choice for a handover.
    undialable: BTreeSet<ServerId>,
}

impl Leader {
    /// Begins a term: this server is elected, but has no learner yet.
    pub fn new(
        elected: Elected,
        views: Views,
        limits: LearnerLimits,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Leader {
        let Elected { me, announced, .. } = elected;
        let (accepted, current) = (Epoch(elected.accepted), Epoch(elected.current));
        let last = elected.last.through();
        let mut leader = Leader {
            me,
            epoch_wait_ms_max: elected.epoch_wait_ms_max,
            gather_ms_max: elected.gather_ms_max,
            views,
            activation_round: None,
            stage: LeaderStage::Gathering,
            stage_since: now,
            epoch: announced.map_or(accepted.next(), Epoch),
            is_announced: announced.is_some(),
            start: TermStart { electors: elected.by, looking_since: BTreeMap::new(), accepted, current, last },
            highest_late_accepted_epoch: Epoch::ZERO,
            learners: Learners::new(limits, now),
            joined: BTreeSet::from([me]),
            lost_voters: BTreeSet::new(),
            promised: BTreeSet::new(),
            outstanding: VecDeque::new(),
            packets: Chunks::default(),
            last_proposed: last,
            last_committed: last,
            own_durable_zxid: last,
            own_disk_timer: AckTimer::default(),
            awaited_own_ack: None,
            own_syncs: VecDeque::new(),
            round_needed_by_syncs: 0,
            next_ping: now,
            lease: lease::QuorumLease::default(),
            peers: Peers::default(),
            summaries: Vec::new(),
            oracle: oracle::Oracle::new(elected.has_oracle),
            no_quorum_connected: false,
            undialable: BTreeSet::new(),
        };
        if accepted >= EPOCH_MAX {
            leader.abdicate(Abdication::EpochsExhausted, out);
        }
        leader.maybe_fix_epoch(now, out); // This server alone may be a quorum.
        leader
    }

    pub fn epoch(&self) -> i64 {
        self.epoch.0
    }

    /// Whether a voter is locked out of this epoch. That happens if the voter promised a higher epoch to another
    /// leader, which then failed. Only a new epoch ([`Leader::next_epoch`]) lets it join.
    pub fn is_outgrown(&self) -> bool {
        self.highest_late_accepted_epoch > self.epoch
    }

    /// The first later epoch that every known voter can promise.
    pub fn next_epoch(&self) -> i64 {
        self.epoch.max(self.highest_late_accepted_epoch).next().0
    }

    pub fn is_established(&self) -> bool {
        self.stage == LeaderStage::Established
    }

    /// After [`LeaderEffect::Abdicate`]: whether the term has ended because no quorum has connected.
    pub fn was_unattended(&self) -> bool {
        self.no_quorum_connected
    }

    pub fn learners(&self) -> &Learners {
        &self.learners
    }

    pub fn learners_mut(&mut self) -> &mut Learners {
        &mut self.learners
    }

    pub fn last_committed(&self) -> Zxid {
        self.last_committed
    }

    /// The proposals that were never committed, oldest first.
    pub fn into_outstanding(self) -> VecDeque<(Zxid, Bytes)> {
        self.outstanding.into_iter().map(|proposal| (proposal.zxid, proposal.record)).collect()
    }

    /// How long the epoch has been established; 0 before that.
    pub fn established_ms(&self, now: Instant) -> u64 {
        if self.is_established() { now.millis_since(self.stage_since) } else { 0 }
    }

    /// Whether a learner is being synchronized.
    pub fn is_synchronizing(&self) -> bool {
        self.learners.iter().any(|(_, link)| (LinkStage::Waiting..LinkStage::Live).contains(&link.stage))
    }

    /// Whether each of these servers is a synchronized learner.
    pub fn are_all_synced(&self, servers: &BTreeSet<ServerId>) -> bool {
        servers.iter().all(|server| self.learners.has_live(*server))
    }

    /// Whether every proposal is committed and every sync answered. With `by_all`, every voting follower must also have
    /// acknowledged every proposal.
    pub fn is_done(&self, by_all: bool) -> bool {
        let has_acked_all = |link: &LearnerLink| {
            link.stage != LinkStage::Live
                || !link.role.votes()
                || link.role.observes()
                || link.acked >= self.last_proposed
        };
        self.outstanding.is_empty()
            && !self.has_syncs()
            && (!by_all || self.learners.iter().all(|(_, link)| has_acked_all(link)))
    }

    pub fn outstanding_count(&self) -> usize {
        self.outstanding.len()
    }

    fn enter(&mut self, stage: LeaderStage, now: Instant) {
        debug_assert!(stage > self.stage, "{stage:?} after {:?}", self.stage);
        self.stage = stage;
        self.stage_since = now;
    }

    fn abdicate(&mut self, reason: Abdication, out: &mut Vec<LeaderEffect>) {
        if self.stage != LeaderStage::Over {
            // If the voters did not connect although they know no better leader, our quorum port may be unreachable.
            self.no_quorum_connected =
                self.stage == LeaderStage::Gathering && !matches!(reason, Abdication::BetterLeaderFound);
            self.stage = LeaderStage::Over;
            out.push(LeaderEffect::Abdicate { why: reason.to_string() });
        }
    }

    /// Sends pings, drops silent and lagging learners, and checks that a quorum still follows.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == LeaderStage::Over {
            return;
        }
        let timing = self.learners.timing();
        if self.stage < LeaderStage::Established && now.millis_since(self.stage_since) > timing.init_ms {
            return self.abdicate(Abdication::InitTimeout { init_ms: timing.init_ms }, out);
        }
        if self.lacks_voters() && now.millis_since(self.stage_since) > self.gather_ms_max {
            return self.abdicate(Abdication::GatherTimeout { gather_ms: self.gather_ms_max }, out);
        }
        self.learners.drop_silent(now, out);
        self.drop_lagging_followers(out);
        self.retry_waiting_learners(now, out);
        if self.is_own_disk_stalled() {
            return self.abdicate(Abdication::OwnDiskStalled { sync_ms: timing.sync_ms }, out);
        }
        if now >= self.next_ping {
            // Counted from the time at which this round was due, so that late ticks do not add up.
            self.next_ping = self.next_ping.plus_ms(timing.ping_ms).max(now);
            self.start_ping_round(now, out);
        }
        if self.is_established() {
            self.note_lagging_learners();
            self.check_quorum(now, out);
        }
    }

    /// Whether these voters are a quorum, or the oracle has just allowed this server to decide alone.
    fn has_quorum(&self, servers: &BTreeSet<ServerId>) -> bool {
        self.views.has_quorum_of(|id| servers.contains(&id)) || self.oracle.permitted_zxid().is_some()
    }

    /// Whether too few voters are connected to establish the epoch. This also applies after `Gathering`, because a
    /// voter that disconnects returns to the election, and cannot be expected to come back. Nor can a voter help whose
    /// answer to LEADERINFO did not count as a promise.
    fn lacks_voters(&self) -> bool {
        match self.stage {
            LeaderStage::Gathering => true,
            LeaderStage::Established | LeaderStage::Over => false,
            // If the other of two voters is absent, the oracle decides in its place.
            _ if self.oracle_decides_commits() => false,
            LeaderStage::Promising | LeaderStage::Acking => !self.has_quorum_with(|link| {
                let is_spent = link.stage == LinkStage::Promised && !self.promised.contains(&link.server);
                !(is_spent && mark("a voter without a promise is not waited for"))
            }),
            LeaderStage::Adopting | LeaderStage::Synchronizing => !self.has_quorum_with(|_| true),
        }
    }

    /// Whether a quorum, this server included, is connected and has acknowledged NEWLEADER.
    fn has_synced_quorum(&self) -> bool {
        // In an established epoch, count only learners that were sent UPTODATE (`Live`). Before that, an Apache learner
        // acknowledges no proposal, so it cannot help to commit.
        let required_stage = if self.is_established() { LinkStage::Live } else { LinkStage::Acked };
        self.has_quorum_with(|link| link.stage >= required_stage)
    }

    /// Whether the epoch is established, and a quorum has answered within the last tick, or the oracle decides.
    pub fn is_answered(&self) -> bool {
        self.is_established()
            && (self.oracle_decides_commits() || self.has_quorum_with(|link| self.learners.is_responsive(link)))
    }

    /// Whether this server and the selected voters are a quorum.
    fn has_quorum_with(&self, is_selected: impl Fn(&LearnerLink) -> bool) -> bool {
        let voters = self.learners.iter().filter(|(_, link)| link.role.votes() && is_selected(link));
        self.has_quorum(&voters.map(|(_, link)| link.server).chain([self.me]).collect())
    }
}
