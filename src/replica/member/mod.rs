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
//! News goes to the machine that it is for (`crate::zab`); what the machine says to that queues, and is carried out first
//! in, first out ([`Steps`]).
//!
//! Source: ZK: QuorumPeer.run.

mod clients;
mod dialling;
mod epochs;
mod following;
mod forwarding;
mod handing_over;
mod leading;
mod links;
mod local_sessions;
mod mastering;
mod membership;
mod read_only;
mod replacing;
mod report;
mod roles;
mod steps;
mod teaching;
mod voting;

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use super::core::Core;
use super::recovery::JudgedEpochs;
use super::{Effects, EnsembleSettings, PeerEffect, PeerNews, PeerPort};
use crate::base::{Dice, Instant, LinkId, Now, ServerId, Zxid};
use crate::journal::BatchId;
use crate::mail::{Service, ToReplica};
use crate::session::LocalSessions;
use crate::zab::{History, Leader, Learner, Learners, MasterEffect};
use dialling::Masters;
use epochs::OwnEpochs;
use following::Following;
use forwarding::Forwarding;
use handing_over::HandOver;
use links::{Links, Use};
use steps::{Step, Steps};
use voting::Voting;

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
    /// The disk was empty when this server started, and no epoch has been adopted since. See [`EmptyDisk::MayBeNew`](crate::replica::EmptyDisk::MayBeNew).
    pub is_newcomer: bool,
    service: Service,
    /// The hand-over to a planned epoch, while clients wait for it.
    hand_over: Option<Box<HandOver>>,
    /// Those that this leader told of its epoch before it began. The next one waits for them: who misses an epoch hangs up on
    /// its clients.
    told: BTreeSet<ServerId>,
    /// Since when the leader's epoch is used up and could end.
    used_up_since: Option<Instant>,
    /// When an epoch was ended for a voter that could not follow.
    outgrown_at: Option<Instant>,
    /// How often this server was elected since it last led or followed with success.
    vain_terms: u32,
    masters: Masters,
    dice: Dice,
    /// When this server last had a role, or began.
    idle_since: Instant,
    /// An observer that lost its leader does not look for another one before this.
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
        let mut dice = Dice(seed.wrapping_add(settings.me.0 as u64)); // Members may begin in the same millisecond.
        Member {
            masters: Masters::new(&settings, &mut dice),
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
            is_newcomer: false,
            service: Service::Nobody,
            hand_over: None,
            told: BTreeSet::new(),
            used_up_since: None,
            outgrown_at: None,
            vain_terms: 0,
            dice,
            idle_since: now.mono,
            rests_until: now.mono,
            settings,
        }
    }

    /// Called once at the start, before shards copy the tree.
    pub fn join(&mut self, core: &mut Core, now: Now) {
        core.proposals.are_wanted = true;
        membership::show(&self.settings, core, now);
    }

    /// News from a shard. Batches are formed in [`Member::on_turn_end`].
    pub fn on_mail(&mut self, mail: ToReplica, turn: &mut Turn<'_>) {
        // A sign of life counts from when it came, not from the tick before it: after a stall those are far apart.
        turn.core.hearing.advance(turn.now.mono);
        self.take_mail(mail, turn);
        self.carry_out(turn);
    }

    /// News of the connections to other members, and of the epoch files.
    pub fn on_peer(&mut self, news: PeerNews<'_>, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        // A sign of life that a learner passes on counts from now, like those from the shards here.
        turn.core.hearing.advance(now);
        match news {
            PeerNews::Accepted { link, port: PeerPort::Election, from } => {
                self.links.set(link, Use::Election);
                self.steps.hear(|out| self.voting.mesh.on_accepted(link, from, now, out));
            }
            PeerNews::Accepted { link, port: PeerPort::Quorum, from } => self.on_learner(link, from.ip(), turn),
            PeerNews::Accepted { link, port: PeerPort::Observers, from } => self.on_observer(link, from.ip(), turn),
            PeerNews::Connected { link } => match self.links.get(link) {
                Some(Use::Election) => self.steps.hear(|out| self.voting.mesh.on_connected(link, now, out)),
                Some(Use::Leader) => {
                    let learner = self.role.learner();
                    self.steps.learner(|out| learner.on_connected(now, out));
                }
                Some(Use::Learner | Use::Early { .. }) | None => {} // This server has closed the link meanwhile.
            },
            PeerNews::Bytes { link, bytes } => self.on_bytes(link, bytes, turn),
            PeerNews::Drained { link } => {
                if let Some(Use::Learner) = self.links.get(link) {
                    let learners = self.role.learners();
                    self.steps.hear::<MasterEffect, _>(|out| learners.on_drained(link, now, out));
                }
            }
            PeerNews::Closed { link } => self.on_closed(link, turn),
            PeerNews::EpochWritten { file, epoch } => {
                self.on_epoch_written(file, epoch, turn);
                self.carry_out(turn);
                self.look_when_at_rest(turn);
            }
            PeerNews::OracleSays { yes } => self.on_oracle(yes, turn),
        }
        self.carry_out(turn);
    }

    fn on_bytes(&mut self, link: LinkId, bytes: &[u8], turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        match self.links.get(link) {
            Some(Use::Election) => {
                self.steps.hear(|out| self.voting.mesh.on_bytes(link, bytes, now, &mut self.links.ids, out));
            }
            Some(Use::Learner) => self.on_learner_bytes(link, bytes, now),
            Some(Use::Leader) => {
                let learner = self.role.learner();
                self.steps.learner(|out| learner.on_bytes(bytes, now, out));
            }
            Some(Use::Early { .. }) => self.on_early_bytes(link, bytes, turn.out),
            None => {} // Closed by this server meanwhile.
        }
    }

    /// A learner takes this server for the leader before the election is over. What it says is kept until then, as far as there
    /// is room.
    fn on_early_bytes(&mut self, link: LinkId, bytes: &[u8], out: &mut Effects) {
        if !self.links.keep_early(link, bytes) {
            self.close_link(link, out);
        }
    }

    /// News for the machine that has the learners: the leader, or the observer master.
    fn on_learner_bytes(&mut self, link: LinkId, bytes: &[u8], now: Instant) {
        match &mut self.role {
            Role::Leading(leader) => {
                self.steps.leader(|out| leader.on_bytes(link, bytes, now, out));
                self.steps.push(Step::Commit);
            }
            role => {
                let master = role.following().master();
                self.steps.hear(|out| master.on_bytes(link, bytes, now, out));
            }
        }
    }

    fn on_closed(&mut self, link: LinkId, turn: &mut Turn<'_>) {
        match self.links.remove(link) {
            Some(Use::Election) => {
                let (mesh, ids) = (&mut self.voting.mesh, &mut self.links.ids);
                self.steps.hear(|out| mesh.on_closed(link, turn.now.mono, ids, out));
            }
            Some(Use::Learner) => {
                self.forget_stretch(link, turn.out);
                self.role.learners().on_gone(link);
            }
            Some(Use::Leader) => self.on_leader_closed(turn),
            Some(Use::Early { .. }) | None => {}
        }
    }

    fn close_link(&mut self, link: LinkId, out: &mut Effects) {
        self.forget_stretch(link, out);
        self.links.remove(link);
        out.peer.push(PeerEffect::Close { link });
    }

    /// A batch is on disk: for a leader that is its own acknowledgement, for a learner what it may acknowledge.
    pub fn on_batch_landed(&mut self, batch: BatchId, turn: &mut Turn<'_>) {
        turn.core.land(batch, turn.now);
        self.on_durable(turn);
        self.carry_out(turn);
        self.look_when_at_rest(turn);
        self.carry_out(turn);
        self.end_epoch_when_done(turn);
        turn.core.close_durable_snapshot(turn.out);
        if let Some(epoch) = turn.core.settle_past(turn.out) {
            self.on_published(epoch, turn);
        }
        self.carry_out(turn);
        turn.core.write_next(turn.now, turn.out);
    }

    /// Time passes.
    pub fn on_tick(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        turn.core.hearing.advance(now);
        self.steps.hear(|out| self.voting.mesh.on_tick(now, &mut self.links.ids, out));
        self.carry_out(turn);
        self.steps.hear(|out| self.voting.election.on_tick(now, out));
        self.carry_out(turn);
        self.tick_role(turn);
        self.carry_out(turn);
        self.tick_hand_over(turn);
        self.carry_out(turn);
        self.serve_read_only_when_due(turn);
        for link in self.links.late(self.settings.init_ms(), now) {
            self.close_link(link, turn.out); // An early learner of a server that was not elected.
        }
        self.look_when_at_rest(turn);
        self.carry_out(turn);
        self.expire_sessions(turn);
        if self.orders() {
            turn.core.reap(turn.now);
        }
        if self.stretches.is_empty() && self.is_in_epoch() {
            turn.core.purge_when_due(turn.core.last_committed, turn.now, turn.out);
        }
        turn.core.seal_when_idle(turn.now, turn.out);
        self.on_turn_end(turn);
    }

    /// The driver has delivered all the news it had: whatever queued becomes the next write.
    pub fn on_turn_end(&mut self, turn: &mut Turn<'_>) {
        self.continue_hand_over(turn);
        self.carry_out(turn);
        self.send_proposals(turn.core); // Followers are told first, so that their disks write while ours does.
        self.carry_out(turn);
        if !self.is_unadopted(turn.core) {
            turn.core.start_due_snapshot(self.vouched_epoch(), turn.now, turn.out);
        }
        turn.core.open_waiting_snapshot(turn.now, turn.out);
        turn.core.write_next(turn.now, turn.out);
        turn.core.release(turn.out);
        self.check(turn.core);
    }

    /// Checks what always holds between two pieces of news; see [`Core::check`].
    fn check(&self, core: &Core) {
        core.check();
        assert!(self.steps.is_empty(), "something was asked for and not carried out");
        assert!(core.proposals.unsent.is_empty(), "something was ordered and not sent");
        let is_alone = self.service == Service::Everybody && !self.is_in_epoch() && self.hand_over.is_none();
        assert!(!is_alone, "clients are served without a leader");
    }

    /// Carries out the queued steps, and those that follow from them, until none is left.
    pub fn carry_out(&mut self, turn: &mut Turn<'_>) {
        while let Some(step) = self.steps.pop(&turn.core.tree) {
            match step {
                Step::Mesh(effect) => self.on_mesh(effect, turn),
                Step::Election(effect) => self.on_election(effect, turn),
                Step::Leader(effect) => self.on_leader(effect, turn),
                Step::Learner(effect) => self.on_learner_effect(effect, turn),
                Step::Master(effect) => self.on_master(effect, turn),
                Step::Commit => {
                    let leader = self.role.leader();
                    self.steps.leader(|out| leader.commit(out));
                }
            }
        }
        turn.core.release(turn.out);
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

    /// Whether this server orders requests itself.
    pub fn orders(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.is_established())
    }

    /// The last epoch whose history this server has.
    pub fn current_epoch(&self) -> i64 {
        self.epochs.current
    }
}
