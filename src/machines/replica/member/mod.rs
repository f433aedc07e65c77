//! One member among others: which role it has, and how it comes from one role to the next.
//!
//! ```text
//!            +--------------------- link lost, quorum lost, silence ----------------------+
//!            v                                                                            |
//!   Resting (journal at rest, memory equals disk) -> Looking -elected-> Leading, Following
//! ```
//!
//! A role ends by closing every client and every link of it, unless the next epoch is a planned one (`handing_over.rs`).
//! What was logged stays logged: whether it was committed is the next leader's word. Only when nothing is on its way to
//! the disk any more does the server vote, because its vote says what the disk holds (spec: quorum 5, 22;
//! ZOOKEEPER-2845, 4712).
//!
//! Begin to read at `news.rs`: all news comes in there.
//!
//! Source: ZK: QuorumPeer.run.

mod absences;
mod admission;
mod clients;
mod dialling;
mod disputes;
mod doubts;
mod epochs;
mod following;
mod forwarding;
mod handing_over;
mod identity;
mod leading;
mod leases;
mod leaving;
mod links;
mod local_sessions;
mod mastering;
mod membership;
mod news;
mod read_only;
mod replacing;
mod report;
mod restoring;
mod roles;
mod service;
mod space;
mod stalls;
mod steps;
mod succession;
mod teaching;
mod timeline;
mod voting;

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use dialling::Masters;
use epochs::OwnEpochs;
use following::Following;
use forwarding::Forwarding;
use handing_over::{HandOver, Rollover};
use leases::Leases;
use leaving::Leaving;
use links::Links;
use ringkeeper_state::mail::Service;
use ringkeeper_state::session::{Ended, LocalSessions};
use ringkeeper_wire::base::{Instant, LinkId, Now, ServerId, SplitMix64, Zxid};
use ringkeeper_zab::{History, Leader, Learner, Learners};
use stalls::Stalls;
use steps::{Step, Steps};
use voting::Voting;

use super::core::Core;
use super::recovery::JudgedEpochs;
use super::{Effects, EnsembleSettings};

/// What a member needs while it handles one piece of news: the core, the time, and the effects.
pub struct Turn<'a> {
    pub core: &'a mut Core,
    pub now: Now,
    pub out: &'a mut Effects,
}

/// What a member is doing.
pub enum Role {
    /// The last role is over. The server waits until everything it logged is on disk.
    Resting,
    Looking,
    Leading(Box<Leader>),
    Following(Box<Following>),
}

impl Role {
    /// # Panics
    /// If this server does not lead. Nothing that concerns a leader outlives its role.
    fn leader(&mut self) -> &mut Leader {
        match self {
            Role::Leading(leader) => leader,
            _ => panic!("this server does not lead"),
        }
    }

    /// # Panics
    /// If this server does not follow; see [`Role::leader`].
    fn following(&mut self) -> &mut Following {
        match self {
            Role::Following(following) => following,
            _ => panic!("this server does not follow"),
        }
    }

    /// # Panics
    /// As [`Role::following`].
    fn learner(&mut self) -> &mut Learner {
        &mut self.following().learner
    }

    /// The learners of this server.
    ///
    /// # Panics
    /// If this server can have none: links of learners end together with its role.
    fn learners(&mut self) -> &mut Learners {
        match self {
            Role::Leading(leader) => leader.learners_mut(),
            Role::Following(following) => following.master().learners_mut(),
            Role::Resting | Role::Looking => panic!("nobody learns from a server without a leader"),
        }
    }

    /// The last committed zxid that learners of this server may hear of.
    fn last_committed(&mut self) -> Zxid {
        match self {
            Role::Leading(leader) => leader.last_committed(),
            role => role.following().master().last_committed(),
        }
    }
}

/// Lives on: the replication core of a member of an ensemble.
pub struct Member {
    pub settings: EnsembleSettings,
    pub role: Role,
    steps: Steps,
    voting: Voting,
    links: Links,
    pub epochs: OwnEpochs,
    /// The latest committed transactions, for learners that lack them.
    pub history: History,
    /// Logged, but not known to be committed.
    uncommitted: VecDeque<(Zxid, Bytes)>,
    /// Learners for whom a stretch of the journal is read; its files are kept meanwhile.
    stretches: BTreeSet<LinkId>,
    /// Sessions that only this member knows.
    pub local: LocalSessions,
    forwarding: Forwarding,
    /// What is on the disk may be voted with: it is not damaged, nor cut or lost in a way that only a leader can mend.
    pub may_vote: bool,
    /// The last TRUNC failed. The next link to the leader asks for a snapshot.
    cannot_cut: bool,
    /// The disk was empty when this server started, and no epoch has been adopted since. See [`EmptyDisk::MayBeNew`](crate::replica::EmptyDisk::MayBeNew).
    pub is_newcomer: bool,
    service: Service,
    /// The hand-over to a planned epoch, while clients wait for it.
    hand_over: Option<Box<HandOver>>,
    rollover: Rollover,
    leases: Leases,
    stalls: Stalls,
    /// How often this server was elected since it last led or followed with success.
    vain_terms: u32,
    /// The server is about to stop.
    leaving: Option<Leaving>,
    masters: Masters,
    rng: SplitMix64,
    /// When this server last had a role, or began.
    idle_since: Instant,
    /// This server does not look for a leader before this.
    rests_until: Instant,
}

impl Member {
    /// A member that has read its disk. `recent`: the last logged transactions.
    pub fn new(
        settings: EnsembleSettings,
        epochs: &JudgedEpochs,
        last: Zxid,
        recent: Vec<(Zxid, Bytes)>,
        may_vote: bool,
        seed: u64,
        now: Now,
    ) -> Member {
        let first = recent.first().map_or(last, |(zxid, _)| Zxid(zxid.0 - 1));
        let mut history = History::new(first, settings.catch_up.commit_log_count);
        for (zxid, record) in recent {
            history.push(zxid, record);
        }
        history.restart_if_not_at(last);
        let mut rng = SplitMix64(seed.wrapping_add(settings.me.0 as u64)); // Members may begin in the same millisecond.
        Member {
            masters: Masters::new(&settings, &mut rng),
            voting: Voting::new(&settings, now.mono),
            role: Role::Resting,
            steps: Steps::default(),
            links: Links::default(),
            epochs: OwnEpochs::new(epochs),
            history,
            uncommitted: VecDeque::new(),
            stretches: BTreeSet::new(),
            local: LocalSessions::new(settings.tick_ms),
            forwarding: Forwarding::default(),
            may_vote,
            cannot_cut: false,
            is_newcomer: false,
            service: Service::Nobody,
            hand_over: None,
            rollover: Rollover::default(),
            leases: Leases::default(),
            stalls: Stalls::default(),
            vain_terms: 0,
            leaving: None,
            rng,
            idle_since: now.mono,
            rests_until: now.mono,
            settings,
        }
    }

    /// Called once at the start, before shards copy the tree.
    pub fn join(&mut self, turn: &mut Turn<'_>) {
        let core = &mut turn.core;
        core.proposals.are_wanted = true;
        self.leases = Leases::new(core.settings.shard_count, turn.now.mono);
        if self.settings.local_sessions {
            core.ended = Some(Ended::default());
        }
        self.note_disowned_list(turn.core);
        self.read_view(turn);
    }

    /// Whether this server leads, or is about to. Then the followers' acknowledgements may commit a transaction before its own
    /// disk has it.
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leading(_))
    }

    /// Whether this server leads or follows in an epoch that has begun: all of its history up to there is committed.
    pub fn is_in_epoch(&self) -> bool {
        match &self.role {
            Role::Leading(leader) => leader.is_established(),
            Role::Following(following) => following.is_live(),
            Role::Resting | Role::Looking => false,
        }
    }

    /// Who leads the epoch that this server is in.
    pub fn leader(&self) -> Option<ServerId> {
        self.is_in_epoch().then(|| self.voting.election.vote().leader)
    }

    pub fn is_observer_master(&self) -> bool {
        matches!(&self.role, Role::Following(following) if following.master.is_some())
    }

    /// Whether this server orders requests itself.
    pub fn orders(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.is_established())
    }

    /// The last epoch whose history this server has.
    pub fn current_epoch(&self) -> i64 {
        self.epochs.current
    }
}
