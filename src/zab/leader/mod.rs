//! The leader: an epoch is agreed on, learners are brought up to date, and then proposals become commits.
//!
//! ```text
//!   Gathering --quorum of FOLLOWERINFO--> Promising --own acceptedEpoch durable--> Acking
//!     --quorum of ACKEPOCH--> Adopting --own currentEpoch durable--> Synchronizing --quorum of NEWLEADER acks--> Established
//! ```
//!
//! Every learner passes through the same steps on its own link, early or late. What a learner must be sent to know
//! our history is the owner's affair ([`MasterEffect::Sync`]); everything afterwards is here.
//!
//! Source: Zab (DSN 2011), phases 1 to 3; ZK: Leader, LearnerHandler (spec: quorum 7 to 10).

mod broadcast;
mod discovery;
#[cfg(test)]
mod grid;
mod lease;
mod lone;
mod packets;
mod reconfig;
mod succession;
mod syncs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
pub use discovery::EPOCH_JUMP_MAX;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::Chunks;

use super::learners::{LearnerLimits, Learners, Link, LinkStage, MasterEffect};
use super::views::Views;

/// What the leader asks of its owner.
#[derive(Debug)]
pub enum LeaderEffect {
    /// Something for one learner.
    Learner(MasterEffect),
    /// Make `acceptedEpoch` durable, then [`Leader::on_promised`].
    Promise { epoch: i64 },
    /// Make `currentEpoch` durable, then [`Leader::on_adopted`].
    Adopt { epoch: i64 },
    /// A quorum has our history: serve clients.
    Established { epoch: i64 },
    /// Everything up to here has a quorum; its record, oldest first, one effect each.
    Commit { zxid: Zxid, record: Bytes },
    /// The next list of servers is committed, and `designated` leads in it. If that is another server, [`LeaderEffect::Abdicate`]
    /// follows. `None`: an election must decide.
    Activated { designated: Option<ServerId> },
    /// The answer to [`Leader::prepare`].
    Prepared { successor: ServerId },
    /// A quorum still follows this server: the oldest [`Leader::sync_own`] may be answered.
    Confirmed,
    /// Ask the oracle, then [`Leader::on_oracle`].
    AskOracle,
    /// A voter has changed its mind, and leadership ends for that. The metrics count this.
    Disloyal,
    /// Leadership is over.
    Abdicate { why: String },
}

impl From<MasterEffect> for LeaderEffect {
    fn from(effect: MasterEffect) -> LeaderEffect {
        LeaderEffect::Learner(effect)
    }
}

/// The last epoch: a zxid has 31 bits for it.
const EPOCH_MAX: i64 = i32::MAX as i64;

/// How far an epoch has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    Gathering,
    Promising,
    Acking,
    Adopting,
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
    /// Who voted for it, as far as is known.
    pub by: BTreeSet<ServerId>,
    /// If the server has waited longer than this for its epoch, and one of its voters looks for a leader again, it gives up.
    /// `None`: it waits on (`leader.maxTimeToWaitForEpoch`, ZOOKEEPER-3109).
    pub epoch_wait_ms_max: Option<u64>,
    /// It always gives up when no quorum has come for this long.
    pub gather_ms_max: u64,
    /// `acceptedEpoch` and `currentEpoch` on its disk.
    pub accepted: i64,
    /// The epoch that everybody has been told comes next: this one begins, or none. `None`: the first that the voters can promise.
    pub announced: Option<i64>,
    pub current: i64,
    /// Its history, all of which is on its disk.
    pub last: Durable,
    /// There is an oracle for the case that the other one of two voters is gone (`oraclePath`).
    pub has_oracle: bool,
}

/// How the term began: who voted for this server, and both epochs and the last transaction on its disk.
#[derive(Debug)]
struct Before {
    electors: BTreeSet<ServerId>,
    /// Since when voters look for a leader and have not come here.
    sought: BTreeMap<ServerId, Instant>,
    accepted: i64,
    current: i64,
    last: Zxid,
}

/// One term of leadership. Lives on: the replication core.
#[derive(Debug)]
pub struct Leader {
    me: ServerId,
    epoch_wait_ms_max: Option<u64>,
    gather_ms_max: u64,
    views: Views,
    /// After a new list has become active, nothing is committed until a quorum has answered this round of pings.
    activation_round: Option<u64>,
    stage: Stage,
    stage_since: Instant,
    /// The new epoch: above everything that its voters have promised so far; fixed from [`Stage::Promising`] on.
    epoch: i64,
    /// It has been announced, so it is fixed from the beginning.
    is_announced: bool,
    before: Before,
    /// The highest epoch promised by a voter that came when ours was fixed.
    promised_elsewhere: i64,
    learners: Learners,
    /// Voters that want to join the epoch, this server included.
    joined: BTreeSet<ServerId>,
    /// Voters that have found a better leader since they voted, or have a newer history.
    lost: BTreeSet<ServerId>,
    /// Voters that have promised the epoch, this server included.
    promised: BTreeSet<ServerId>,
    outstanding: VecDeque<Outstanding>,
    /// Buffer for packets that go to all learners.
    packets: Chunks,
    last_proposed: Zxid,
    last_committed: Zxid,
    own_durable: Zxid,
    /// A proposal that our own disk did not have at the last check, and since when it is missing.
    own_debt: Option<(Zxid, Instant)>,
    own_syncs: syncs::Own,
    next_ping: Instant,
    tenure: lease::Tenure,
    oracle: lone::Oracle,
}

impl Leader {
    /// A term that begins: elected, but nobody follows yet.
    pub fn new(
        elected: Elected,
        views: Views,
        limits: LearnerLimits,
        now: Instant,
        out: &mut Vec<LeaderEffect>,
    ) -> Leader {
        let Elected { me, accepted, announced, current, .. } = elected;
        let last = elected.last.through();
        let mut leader = Leader {
            me,
            epoch_wait_ms_max: elected.epoch_wait_ms_max,
            gather_ms_max: elected.gather_ms_max,
            views,
            activation_round: None,
            stage: Stage::Gathering,
            stage_since: now,
            epoch: announced.unwrap_or(accepted + 1),
            is_announced: announced.is_some(),
            before: Before { electors: elected.by, sought: BTreeMap::new(), accepted, current, last },
            promised_elsewhere: 0,
            learners: Learners::new(limits, now),
            joined: BTreeSet::from([me]),
            lost: BTreeSet::new(),
            promised: BTreeSet::new(),
            outstanding: VecDeque::new(),
            packets: Chunks::default(),
            last_proposed: last,
            last_committed: last,
            own_durable: last,
            own_debt: None,
            own_syncs: syncs::Own::new(),
            next_ping: now,
            tenure: lease::Tenure::default(),
            oracle: lone::Oracle::new(elected.has_oracle),
        };
        if accepted >= EPOCH_MAX {
            leader.abdicate("its acceptedEpoch is the last there can be".into(), out);
        }
        leader.gather(now, out); // Alone it may be a quorum.
        leader
    }

    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// A voter cannot follow, because it has promised a later epoch to somebody who never came to lead it.
    pub fn is_outgrown(&self) -> bool {
        self.promised_elsewhere > self.epoch
    }

    /// One that every voter can promise, as far as is known.
    pub fn next_epoch(&self) -> i64 {
        self.epoch.max(self.promised_elsewhere) + 1
    }

    pub fn is_established(&self) -> bool {
        self.stage == Stage::Established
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

    /// How long a quorum has had our history; 0 before it has.
    pub fn established_ms(&self, now: Instant) -> u64 {
        if self.is_established() { now.millis_since(self.stage_since) } else { 0 }
    }

    /// Whether a learner is being synchronized.
    pub fn is_synchronizing(&self) -> bool {
        self.learners.iter().any(|(_, link)| (LinkStage::Waiting..LinkStage::Live).contains(&link.stage))
    }

    /// Whether each of these servers follows, synchronized.
    pub fn has_back(&self, servers: &BTreeSet<ServerId>) -> bool {
        let is_live =
            |server| self.learners.iter().any(|(_, link)| link.server == server && link.stage == LinkStage::Live);
        servers.iter().all(|server| is_live(*server))
    }

    /// Whether everything proposed is committed and every sync answered; `by_all`: and every follower has it.
    pub fn is_done(&self, by_all: bool) -> bool {
        let has_all = |link: &Link| {
            link.stage != LinkStage::Live || !link.votes || link.observes || link.acked >= self.last_proposed
        };
        self.outstanding.is_empty()
            && !self.has_syncs()
            && (!by_all || self.learners.iter().all(|(_, link)| has_all(link)))
    }

    pub fn outstanding_count(&self) -> usize {
        self.outstanding.len()
    }

    fn enter(&mut self, stage: Stage, now: Instant) {
        self.stage = stage;
        self.stage_since = now;
    }

    fn abdicate(&mut self, why: String, out: &mut Vec<LeaderEffect>) {
        if self.stage != Stage::Over {
            self.stage = Stage::Over;
            out.push(LeaderEffect::Abdicate { why });
        }
    }

    /// Time passes: pings, silent learners, and whether a quorum still listens.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<LeaderEffect>) {
        if self.stage == Stage::Over {
            return;
        }
        let timing = self.learners.timing();
        if self.stage < Stage::Established && now.millis_since(self.stage_since) > timing.init_ms {
            let why = format!("no quorum came together within initLimit ({} ms)", timing.init_ms);
            return self.abdicate(why, out);
        }
        if self.lacks_voters() && now.millis_since(self.stage_since) > self.gather_ms_max {
            return self.abdicate(format!("no quorum came within {} ms", self.gather_ms_max), out);
        }
        self.learners.drop_silent(now, out);
        self.drop_debtors(out);
        self.hear_claims(now, out);
        if self.is_in_debt() {
            let why = format!("this server's own disk took nothing for syncLimit ({} ms)", timing.sync_ms);
            return self.abdicate(why, out);
        }
        if now >= self.next_ping {
            // Counted from the time at which this round was due, so that late ticks do not add up.
            self.next_ping = self.next_ping.plus_ms(timing.ping_ms).max(now);
            self.ask_who_follows(now, out);
        }
        if self.is_established() {
            self.judge_quorum(now, out);
        }
    }

    /// Whether these voters are a quorum, or the oracle has just allowed this server to decide alone.
    fn has_quorum(&self, servers: &BTreeSet<ServerId>) -> bool {
        self.views.has_quorum_of(|id| servers.contains(&id)) || self.oracle.grants_through().is_some()
    }

    /// Whether the epoch cannot begin with the voters that are connected. A voter that came and left does not come back by
    /// itself: it follows only a leader that has a quorum.
    fn lacks_voters(&self) -> bool {
        match self.stage {
            Stage::Gathering => true,
            Stage::Established | Stage::Over => false,
            _ => !self.is_alone() && !self.has_quorum_with(|_| true),
        }
    }

    /// Whether a quorum of voters, ourselves included, is connected and past its handshake.
    fn hears_quorum(&self) -> bool {
        // A learner of the reference acknowledges nothing while it waits for UPTODATE.
        let least = if self.is_established() { LinkStage::Live } else { LinkStage::Acked };
        self.has_quorum_with(|link| link.stage >= least)
    }

    /// Whether the epoch is established, and a quorum has answered within the last tick, or the oracle decides.
    pub fn is_answered(&self) -> bool {
        self.is_established() && (self.is_alone() || self.has_quorum_with(|link| self.learners.answers(link)))
    }

    /// Whether this server and the voters with such a link are a quorum.
    fn has_quorum_with(&self, counts: impl Fn(&Link) -> bool) -> bool {
        let voters = self.learners.iter().filter(|(_, link)| link.votes && counts(link));
        self.has_quorum(&voters.map(|(_, link)| link.server).chain([self.me]).collect())
    }
}
