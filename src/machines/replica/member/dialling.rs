//! How a learner connects to its leader or observer master: which server it dials, how often, and after which pause.
//!
//! A follower dials the leader. So does an observer, unless the voters serve observers on a port of their own: then it
//! takes one of them after the other, so that the leader has fewer mouths to feed. A leader that was only just elected may
//! not listen yet, so it is dialled a few times; after that the server looks for a leader anew.
//!
//! Until a learner is up to date, its leader may be silent for long: it waits for its disk, or for other learners. So it is asked on its
//! election port whether it still leads.
//!
//! Source: ZK: Learner.connectToLeader, QuorumPeer.findLearnerMaster, Observer.

use ringkeeper_wire::base::{Instant, PeerAddress, ServerId, SplitMix64, Zxid};
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_wire::codec::vote::PeerState;
use ringkeeper_zab::{Learner, Summary};

use super::following::Following;
use super::links::Use;
use super::{Member, Role, Turn};
use crate::replica::{EnsembleSettings, PeerEffect};

/// Attempts before the server looks for a leader anew.
pub const TRIES_MAX: u32 = 5;

/// All attempts at one observer master take no longer: there are others, and a host without power does not even refuse.
/// Long enough for the second SYN.
const MASTER_WAIT_MS: u64 = 1_200;

/// A leader that has been silent for so long is asked. It is left after four questions, and one more for each attempt in vain.
const ASK_EVERY_MS: u64 = 200;
const QUESTIONS: usize = 4;

/// Questions for a leader that has not made this learner up to date yet.
#[derive(Default)]
pub struct Vigil {
    unanswered: usize,
    next: Instant,
}

impl Vigil {
    /// Whether the leader has had time for a question, and has not answered it.
    pub fn is_unanswered(&self) -> bool {
        self.unanswered > 1
    }
}

/// Attempts to connect to one server.
#[derive(Debug)]
pub struct Dialling {
    to: Vec<PeerAddress>,
    tries: u32,
    /// When the next attempt is due; `None` while one is under way.
    next: Option<Instant>,
    /// When the last attempt must be over.
    deadline: Instant,
}

impl Dialling {
    /// The first attempt at `first`; all of them within `budget_ms` from then on (`connectToLearnerMasterLimit`).
    pub fn new(to: Vec<PeerAddress>, first: Instant, budget_ms: u64) -> Dialling {
        Dialling { to, tries: 0, next: Some(first), deadline: first.plus_ms(budget_ms) }
    }

    pub fn addresses(&self) -> &[PeerAddress] {
        &self.to
    }

    /// The server to dial now, and the attempt's timeout in milliseconds.
    pub fn take_due(&mut self, now: Instant) -> Option<(Vec<PeerAddress>, u64)> {
        self.next.take_if(|at| *at <= now)?;
        self.tries += 1;
        // An attempt that this server begins too late still gets a moment.
        Some((self.to.clone(), self.deadline.max(now).millis_since(now).max(1)))
    }

    /// An attempt failed. Returns whether there will be another, `delay_ms` later (`leaderConnectDelayDuringRetryMs`).
    pub fn on_failed(&mut self, now: Instant, delay_ms: u64) -> bool {
        let next = now.plus_ms(delay_ms);
        if self.tries >= TRIES_MAX || next >= self.deadline {
            return false;
        }
        self.next = Some(next);
        true
    }
}

/// The voters that an observer may learn from, one after the other.
#[derive(Debug)]
pub struct Masters {
    /// Shuffled, so that not all observers begin with the same voter.
    voters: Vec<ServerId>,
    next: usize,
    /// The last pick.
    last: Option<ServerId>,
    /// Picks since this server was last up to date.
    pub vain: usize,
}

impl Masters {
    pub fn new(settings: &EnsembleSettings, rng: &mut SplitMix64) -> Masters {
        let mut voters: Vec<ServerId> = settings.view.voters().collect();
        rng.shuffle(&mut voters);
        Masters { voters, next: 0, last: None, vain: 0 }
    }

    /// The voters have changed.
    pub fn regroup(&mut self, settings: &EnsembleSettings, rng: &mut SplitMix64) {
        *self = Masters { last: self.last, ..Masters::new(settings, rng) };
    }

    /// The next pick is the last one again.
    pub fn stay(&mut self) {
        self.next = self.voters.iter().position(|voter| Some(*voter) == self.last).unwrap_or(0);
    }

    /// The next one that is not the leader, who serves no observers there, and whether all have been tried before;
    /// `None` if there is nobody but the leader.
    fn pick(&mut self, leader: ServerId) -> Option<(ServerId, bool)> {
        let mut is_round = false;
        for _ in 0..=self.voters.len() {
            if self.next >= self.voters.len() {
                (self.next, is_round) = (0, true);
            }
            self.next += 1;
            match self.voters.get(self.next - 1) {
                Some(voter) if *voter == leader => {}
                voter => return voter.map(|voter| (*voter, is_round)),
            }
        }
        None
    }
}

impl Member {
    /// The election is over, and somebody else leads.
    pub fn follow(&mut self, leader: ServerId, is_appointed: bool, turn: &mut Turn<'_>) {
        let (settings, now) = (&self.settings, turn.now.mono);
        let disputed = self.voting.disputes.with(leader);
        let has_history = self.may_vote
            && disputed.is_none()
            && (!self.is_newcomer || self.voting.election.has_vote() && settings.view.is_voter(settings.me));
        let summary = Summary {
            accepted: self.epochs.accepted,
            current: self.epochs.current,
            last: if has_history { turn.core.last_proposed } else { Zxid::NONE },
            cannot_cut: std::mem::take(&mut self.cannot_cut),
            config_version: settings.view.version,
        };
        let observes = settings.observer;
        // A leader that finishes a reconfiguration may need this observer before it has any follower that serves.
        self.masters.vain += 1;
        let may_be_needed = settings.reconfig.is_some() && self.masters.vain > self.masters.voters.len();
        let port = settings.observer_master_port.filter(|_| observes && !may_be_needed);
        let picked = port.and_then(|port| Some((port, self.masters.pick(leader)?)));
        let has_moved =
            std::mem::replace(&mut self.masters.last, picked.map(|(_, (voter, _))| voter)) != self.masters.last;
        let dial_ms = settings.dial_ms();
        let (master, port, waits, budget_ms) = match picked {
            Some((port, (voter, is_round))) => (voter, Some(port), is_round, dial_ms.min(MASTER_WAIT_MS)),
            None => (leader, None, observes, dial_ms),
        };
        let mut to = self
            .voting
            .election
            .candidates()
            .members
            .get(&master)
            .map(|member| member.quorum_addresses())
            .unwrap_or_default();
        to.iter_mut().for_each(|at| at.port = port.unwrap_or(at.port));
        // Observers wait a random time, so that they do not all come at once (`observer.reconnectDelayMs`).
        let delay_ms = if waits { settings.observer_reconnect_delay_ms } else { 0 };
        let first = now.plus_ms(self.rng.below(delay_ms));
        let dialling = Dialling::new(to, first, budget_ms);
        let limits = (settings.init_ms(), settings.sync_ms());
        let mut learner = Learner::new(settings.me, master, observes, summary, limits, settings.field_bytes_max, now);
        learner.stamp = Stamp { identity: self.identity(), disputed };
        self.role = Role::Following(Box::new(Following::new(learner, dialling, is_appointed, now)));
        if has_moved && self.hand_over.is_some() {
            self.hang_up_on_all(turn); // The leader expects these clients' requests through the old master.
        }
        self.dial_when_due(turn);
    }

    pub fn dial_when_due(&mut self, turn: &mut Turn<'_>) {
        let following = self.role.following();
        if let Some((to, timeout_ms)) = following.dialling.take_due(turn.now.mono) {
            let link = self.links.ids.next();
            following.link = link;
            self.links.set(link, Use::Leader);
            turn.out.peer.push(PeerEffect::Dial { link, to, timeout_ms });
        }
    }

    pub fn keep_vigil(&mut self, turn: &mut Turn<'_>) {
        let (now, following) = (turn.now.mono, self.role.following());
        // Apache's leaders may stand still for a collection of garbage, and would wait for this server until initLimit. Their
        // kernel takes a call all the same.
        let is_mixed = self.leases.has_met_foreigner && !following.learner.is_dialling();
        let patience_ms = if is_mixed { self.settings.sync_ms() } else { ASK_EVERY_MS };
        // A leader that hears nothing still pings those who wait for UPTODATE.
        let is_pinged = !is_mixed && following.learner.awaits_up_to_date();
        if following.is_live() || following.learner.silent_ms(now) < patience_ms && !is_pinged {
            following.vigil.unanswered = 0;
        } else if now < following.vigil.next {
        } else if following.vigil.unanswered + 1 >= QUESTIONS + self.masters.vain {
            if following.leader() == self.voting.election.vote().leader {
                self.miss_leader(now);
            }
            self.leave_role("the leader does not answer", turn);
        } else {
            following.vigil = Vigil { unanswered: following.vigil.unanswered + 1, next: now.plus_ms(ASK_EVERY_MS) };
            let (to, question) = (following.leader(), self.voting.election.question());
            self.notify(to, question, now);
        }
    }

    /// The leader is left because it is silent. It has the best vote, and would be elected again if it can send and not hear.
    pub fn miss_leader(&mut self, now: Instant) {
        let (leader, mesh) = (self.voting.election.vote().leader, &mut self.voting.mesh);
        self.steps.hear(|out| mesh.dial_anew(leader, now, &mut self.links.ids, out));
        self.voting.election.miss_leader();
    }

    /// A server says on its election port which role it has.
    pub fn on_role_told(&mut self, from: ServerId, state: PeerState) {
        let due = if from == self.voting.election.vote().leader { PeerState::Leading } else { PeerState::Following };
        if let Role::Following(following) = &mut self.role
            && (following.leader(), state) == (from, due)
        {
            following.vigil.unanswered = 0;
        }
    }

    /// The leader's process ended, or never listened: noticed at once, not by silence.
    pub fn on_leader_closed(&mut self, turn: &mut Turn<'_>) {
        let following = self.role.following();
        // A server closes without a word while it has not taken its own new role.
        let was_early = following.is_return && following.epoch() < 0;
        if !following.learner.is_dialling() && !was_early {
            self.leave_role("the connection to the leader is gone", turn);
        } else if !following.dialling.on_failed(turn.now.mono, self.settings.timeouts.leader_connect_delay_ms) {
            self.leave_role("the leader cannot be connected to", turn);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(ms * 1000)
    }

    fn leader() -> Vec<PeerAddress> {
        vec![PeerAddress { host: "a".into(), port: 1 }]
    }

    #[test]
    fn a_leader_is_dialled_five_times_with_pauses() {
        let mut dialling = Dialling::new(leader(), at(0), 10_000);
        for attempt in 0..5 {
            let (to, timeout_ms) = dialling.take_due(at(attempt * 100)).unwrap();
            assert_eq!((to, timeout_ms), (leader(), 10_000 - attempt * 100));
            assert!(dialling.take_due(at(attempt * 100)).is_none(), "one at a time");
            assert_eq!(dialling.on_failed(at(attempt * 100), 100), attempt < 4);
            assert!(dialling.take_due(at(attempt * 100 + 99)).is_none());
        }
    }

    #[test]
    fn the_budget_ends_them_too() {
        let mut dialling = Dialling::new(leader(), at(500), 1_000);
        assert!(dialling.take_due(at(499)).is_none());
        assert_eq!(dialling.take_due(at(500)).unwrap().1, 1_000);
        assert!(dialling.on_failed(at(1_200), 100));
        assert_eq!(dialling.take_due(at(1_300)).unwrap().1, 200);
        assert!(!dialling.on_failed(at(1_400), 100), "nothing is left for another");
    }
}
