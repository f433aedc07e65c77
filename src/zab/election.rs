//! Fast leader election: everybody says whom they would follow, takes over every better proposal, and is done when a
//! quorum says the same. Message for message as Apache's servers do it, so both may vote in one election.
//!
//! ```text
//!            look                          quorum for my proposal        nothing better for finalizeWait,
//!   any --------------> LOOKING: proposing ----------------------> settling ------------------------> decided:
//!   role                     ^   |  quorum follows a leader           |      or nobody is left to say it    LEADING,
//!                            |   |  who says that it leads            |                                  FOLLOWING or
//!                            |   +------------------------------------+--------------------------------> OBSERVING
//!                            +-- a better vote, a later round --------+
//! ```
//!
//! Two things are ours. The reference always settles for 200 ms; here a server decides at once when no vote can come that would
//! change its mind: every voter has voted in this round, or has no history to vote with, or cannot be reached (its election port
//! refuses), or is the leader that was left because it was silent. A quorum is needed all the same, so this costs no safety; and a
//! voter that is merely slow is waited for as ever. And a server with an empty disk votes in a new ensemble only ([`Newcomer`]).
//!
//! The machine lives as long as the server. While not LOOKING it answers those who are: so a late joiner finds the leader.
//! `lists.rs` tells what happens while the list of servers changes. ZK: FastLeaderElection.

mod absence;
#[cfg(test)]
mod grid;
mod lists;
mod newcomer;
mod oracle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use newcomer::Newcomer;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::view::View;
use super::vote::{Ballot, Vote};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElectionSettings {
    /// How long a quorum must stand without a better vote (ZK: FastLeaderElection.finalizeWait).
    pub finalize_wait_ms: u64,
    /// The first pause before everything is said again (`fastleader.minNotificationInterval`); doubled each time.
    pub notification_interval_min_ms: u64,
    /// The longest (`fastleader.maxNotificationInterval`).
    pub notification_interval_max_ms: u64,
    /// There is an oracle, which counts while there are two voters (`oraclePath`).
    pub has_oracle: bool,
    /// Wait even when no vote can come that would change anything, as the reference does: for foreign members in the simulator.
    pub waits_always: bool,
}

impl Default for ElectionSettings {
    fn default() -> ElectionSettings {
        ElectionSettings {
            finalize_wait_ms: 200,
            notification_interval_min_ms: 200,
            notification_interval_max_ms: 60_000,
            has_oracle: false,
            waits_always: false,
        }
    }
}

/// To be carried out in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ElectionEffect {
    /// A framed notification. It supersedes any earlier one for `to` that is still waiting.
    Send { to: ServerId, bytes: Bytes },
    /// Nothing was heard for a while: whoever is not connected should be tried again.
    ConnectAll,
    /// The role is now [`Election::state`]. `epoch` is the vote's, not yet the one agreed upon with the leader.
    Decided { leader: ServerId, epoch: i64 },
    /// The other one of two voters cannot be heard, or leads alone: ask the oracle, then [`Election::on_oracle`].
    AskOracle,
    /// While this server leads or follows, a voter says that it looks for a leader (ZK: Leader.reportLookingSid; the
    /// "disloyal voter" of `leader.maxTimeToWaitForEpoch`). `has_better`: it votes for one that would have won here, too, or it
    /// is the elected leader itself, in a later round.
    VoterLooks { voter: ServerId, has_better: bool },
}

/// Lives on: the replication core.
#[derive(Debug)]
pub struct Election {
    me: ServerId,
    view: Arc<View>,
    /// `view`, with the joiners as voters.
    candidates: Arc<View>,
    /// The list of servers may change at run time.
    is_dynamic: bool,
    own: lists::OwnHistory,
    settings: ElectionSettings,
    /// What goes with every notification.
    config: String,
    state: PeerState,
    /// ZK: logicalclock. In memory only.
    round: i64,
    /// What this server would vote for if it were alone.
    initial: Vote,
    /// While LOOKING: the best heard so far.
    proposal: Vote,
    /// The result of the last election.
    elected: Vote,
    /// Votes of this round, the own one included.
    votes: BTreeMap<ServerId, Ballot>,
    /// What servers that follow or lead say, whatever their round.
    established: BTreeMap<ServerId, Ballot>,
    /// Voters that have nothing to vote with, as they say.
    data_less: BTreeSet<ServerId>,
    /// This server has no role and does not vote yet.
    is_absent: bool,
    /// Voters whose election port is known to refuse.
    gone: BTreeSet<ServerId>,
    /// The leader before this election, if it fell silent and has said nothing since.
    silent: Option<ServerId>,
    /// This server's disk is empty and may have been full: it has no vote yet.
    newcomer: Option<Newcomer>,
    /// Voters behind: the worse vote each was last told ours for.
    told: BTreeMap<ServerId, Vote>,
    again: Again,
    /// While settling.
    decide_at: Option<Instant>,
    /// A quorum for a leader that is gone was refused once since [`Election::look`].
    refused_the_gone: bool,
    /// The last answer to each server that has no vote. See [`ANSWER_AGAIN_MS`].
    answered: BTreeMap<ServerId, (Instant, Bytes)>,
    /// When a voter's list of servers, which differs from ours, was looked at.
    compared: BTreeMap<ServerId, Instant>,
}

/// When everything is said again.
#[derive(Debug)]
struct Again {
    interval_ms: u64,
    at: Instant,
}

/// The same answer to the same server is not repeated sooner, if that has no vote: two servers that are not in each other's
/// view, or both new, would answer each other's answers for ever.
const ANSWER_AGAIN_MS: u64 = 50;

/// Nobody tells a server without a vote that an election is over. So it asks at least so often.
const ASK_AGAIN_MS: u64 = 1_000;

/// Non-voters whose last answer is remembered.
const ANSWERED_MAX: usize = 256;

impl Election {
    pub fn new(me: ServerId, view: Arc<View>, settings: ElectionSettings, now: Instant) -> Election {
        // A higher version with other members would keep disturbing Apache's elections where reconfiguration is off.
        let config = View { version: 0, ..(*view).clone() }.to_text();
        let nobody = Vote::nobody(0);
        Election {
            me,
            candidates: view.clone(),
            view,
            is_dynamic: false,
            own: lists::OwnHistory::default(),
            settings,
            config,
            state: PeerState::Looking,
            round: 0,
            initial: nobody,
            proposal: nobody,
            elected: nobody,
            votes: BTreeMap::new(),
            established: BTreeMap::new(),
            data_less: BTreeSet::new(),
            is_absent: false,
            gone: BTreeSet::new(),
            silent: None,
            newcomer: None,
            told: BTreeMap::new(),
            again: Again { interval_ms: settings.notification_interval_min_ms, at: now },
            decide_at: None,
            refused_the_gone: false,
            answered: BTreeMap::new(),
            compared: BTreeMap::new(),
        }
    }

    /// The current vote: the proposal while LOOKING, else the result.
    pub fn vote(&self) -> Vote {
        if self.state == PeerState::Looking { self.proposal } else { self.elected }
    }

    pub fn state(&self) -> PeerState {
        self.state
    }

    /// The voters that agreed to the last result, as far as they said so in its round.
    pub fn electors(&self) -> BTreeSet<ServerId> {
        let result = Ballot { vote: self.elected, state: PeerState::Looking, version: 0 };
        self.votes.iter().filter(|(_, ballot)| ballot.agrees_with(&result)).map(|(voter, _)| *voter).collect()
    }

    /// ZK: logicalclock.
    pub fn round(&self) -> i64 {
        self.round
    }

    /// When [`Election::on_tick`] has something to do; `None` while not LOOKING.
    pub fn next_deadline(&self) -> Option<Instant> {
        (self.state == PeerState::Looking && self.round > 0).then(|| self.decide_at.unwrap_or(self.again.at))
    }

    /// Enters LOOKING with what the disk holds. `None`: without data. Such a server never counts and never elects by
    /// itself; it finds a leader that others elected (ZOOKEEPER-261, 2325).
    pub fn look(&mut self, last: Option<&Durable>, current_epoch: i64, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.enter(last.map_or(Zxid::NONE, Durable::through), current_epoch, None, now, out);
    }

    fn enter(
        &mut self,
        last_zxid: Zxid,
        current_epoch: i64,
        newcomer: Option<Newcomer>,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        (self.newcomer, self.is_absent) = (newcomer, false);
        self.refused_the_gone = false;
        // Who was gone in the last election may be back; the connections say anew who is.
        self.gone.clear();
        self.again.interval_ms = self.settings.notification_interval_min_ms;
        self.own.last = (current_epoch, last_zxid);
        self.initial = if self.stands() {
            Vote { leader: self.me, zxid: last_zxid, election_epoch: 0, peer_epoch: current_epoch }
        } else {
            Vote::nobody(0)
        };
        self.begin_round(now, out);
    }

    /// The leader of the last election was left because it was silent: its vote is not waited for until it speaks. To be
    /// called before [`Election::look`].
    pub fn miss_leader(&mut self) {
        self.silent = Some(self.elected.leader);
    }

    /// As [`Election::look`], for a server whose disk is empty and may have been full.
    pub fn look_as_newcomer(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.initial.zxid == Zxid::ZERO {
            // It has found the ensemble new before, and has forgotten nothing since. Without a round in its votes, those who had
            // elected it would wait for it until initLimit.
            return self.enter(Zxid::ZERO, 0, None, now, out);
        }
        let best = Vote { leader: self.me, zxid: Zxid::ZERO, election_epoch: 0, peer_epoch: 0 };
        self.enter(Zxid::NONE, 0, Some(Newcomer { empty: BTreeSet::new(), best }), now, out);
        self.vote_if_new(now, out);
    }

    /// Whether this server votes in this election, or has nothing to vote with.
    pub fn has_vote(&self) -> bool {
        !self.is_data_less()
    }

    /// In a new ensemble this server votes like all others.
    fn vote_if_new(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if let Some(newcomer) = self.newcomer.take_if(|newcomer| newcomer.may_vote(self.me, &self.view)) {
            self.initial = newcomer.best;
            self.begin_round(now, out);
        }
    }

    fn begin_round(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.state = PeerState::Looking;
        // A round at the end of the numbers can only be a lie of the network; it must not end the server.
        self.round = self.round.saturating_add(1);
        self.votes.clear();
        self.established.clear();
        self.data_less.clear();
        self.propose(self.initial, now, out);
        self.weigh(true, now, out);
    }

    fn is_data_less(&self) -> bool {
        self.initial.zxid == Zxid::NONE
    }

    /// Takes over a proposal and says so to every voter.
    fn propose(&mut self, vote: Vote, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.proposal = Vote { election_epoch: self.round, ..vote };
        self.decide_at = None;
        self.again.at = now.plus_ms(self.again.interval_ms);
        self.told.clear();
        if self.candidates.is_voter(self.me) && !self.is_data_less() {
            self.votes.insert(self.me, Ballot { vote: self.proposal, state: PeerState::Looking, version: 0 });
        }
        self.broadcast(out);
    }

    fn broadcast(&self, out: &mut Vec<ElectionEffect>) {
        let bytes = self.notification(self.proposal);
        let voters = self.candidates.voters().filter(|voter| *voter != self.me);
        out.extend(voters.map(|to| ElectionEffect::Send { to, bytes: bytes.clone() }));
    }

    fn notification(&self, vote: Vote) -> Bytes {
        Notification {
            state: self.state,
            leader: vote.leader,
            zxid: vote.zxid,
            // Whoever looks for a leader answers a server that is behind, and a newcomer has to hear everybody.
            election_epoch: if self.newcomer.is_some() { 0 } else { vote.election_epoch },
            peer_epoch: vote.peer_epoch,
            version: Notification::VERSION,
            config: Some(self.config_said()),
        }
        .encode()
    }

    /// A notification came from `from`, who said its id when it connected. Source: spec quorum 3, receipt order; 4.2.
    pub fn on_notification(
        &mut self,
        from: ServerId,
        notification: Notification,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        if from == self.me || self.round == 0 || self.is_absent {
            return;
        }
        self.hear_joiner(from, &notification);
        if !self.candidates.is_voter(from) || absence::is_question(&notification) {
            self.answer_once(from, now, out);
            return;
        }
        self.silent = self.silent.filter(|leader| *leader != from);
        self.compare_config(from, &notification, now);
        let they_look = notification.state == PeerState::Looking;
        if self.state != PeerState::Looking {
            if they_look {
                out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.elected) });
            }
            if they_look {
                let vote = Vote::of(&notification);
                let has_better = vote.election_epoch >= self.round && vote.beats(&self.elected, &self.candidates);
                // It has given up, and would wait for our vote while we wait for it to lead.
                let looks_again =
                    from == self.elected.leader && vote.election_epoch > self.elected.election_epoch.max(self.round);
                out.push(ElectionEffect::VoterLooks { voter: from, has_better: has_better || looks_again });
            }
            return;
        }
        if they_look && notification.election_epoch < self.round {
            if notification.zxid == Zxid::NONE {
                self.answer_once(from, now, out);
            } else {
                out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.proposal) });
            }
        }
        // Those with a leader must be asked together: answers that come one by one may each name another epoch.
        if they_look && !self.is_repeated(from, &notification) {
            self.again.at = now.plus_ms(self.again.interval_ms);
        }
        if !self.candidates.is_voter(notification.leader) {
            return;
        }
        match notification.state {
            PeerState::Looking => {
                if let Some(newcomer) = &mut self.newcomer {
                    newcomer.hear(from, Vote::of(&notification), &self.view);
                    self.vote_if_new(now, out);
                }
                self.on_looking(from, &notification, now, out);
            }
            PeerState::Following | PeerState::Leading => self.on_established_vote(from, &notification, now, out),
            PeerState::Observing => {}
        }
    }

    /// Who has no vote is told what this server votes for: observers, strangers, and voters without a history.
    fn answer_once(&mut self, to: ServerId, now: Instant, out: &mut Vec<ElectionEffect>) {
        let bytes = self.notification(Vote { election_epoch: self.round, ..self.vote() });
        let same = |(at, last): &(Instant, Bytes)| now < at.plus_ms(ANSWER_AGAIN_MS) && *last == bytes;
        if self.answered.get(&to).is_some_and(same) {
            return;
        }
        if self.answered.len() >= ANSWERED_MAX && !self.answered.contains_key(&to) {
            self.answered.clear();
        }
        self.answered.insert(to, (now, bytes.clone()));
        out.push(ElectionEffect::Send { to, bytes });
    }

    fn on_looking(&mut self, from: ServerId, said: &Notification, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.is_data_less() {
            return;
        }
        if said.zxid == Zxid::NONE {
            self.data_less.insert(from);
            self.weigh(false, now, out);
            return;
        }
        let vote = Vote::of(said);
        if vote.election_epoch < self.round {
            return;
        }
        if vote.election_epoch > self.round {
            self.round = vote.election_epoch;
            self.votes.clear();
            let better = if vote.beats(&self.initial, &self.candidates) { vote } else { self.initial };
            self.propose(better, now, out);
        } else if vote.beats(&self.proposal, &self.candidates) {
            self.propose(vote, now, out);
        } else if self.proposal.beats(&vote, &self.candidates) && self.told.insert(from, vote) != Some(vote) {
            // It may have been no part of the election yet when we spoke. The reference lets it wait until it says
            // everything again; a failover is quicker if it hears it now.
            out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.proposal) });
        }
        self.data_less.remove(&from);
        let ballot = Ballot { vote, state: PeerState::Looking, version: 0 };
        let news = self.votes.insert(from, ballot) != Some(ballot);
        self.weigh(news, now, out);
    }

    /// Is there a quorum for my proposal, and is anybody left whose vote could change it? `news`: a vote has changed,
    /// so others may be about to.
    fn weigh(&mut self, news: bool, now: Instant, out: &mut Vec<ElectionEffect>) {
        let mine = Ballot { vote: self.proposal, state: PeerState::Looking, version: 0 };
        if !self.agrees_a_quorum(&self.votes, &mine) {
            self.decide_at = None;
        } else if !self.settings.waits_always && self.candidates.voters().all(|voter| self.has_said_all(voter)) {
            self.conclude(now, out);
        } else if news || self.decide_at.is_none() {
            self.decide_at = Some(now.plus_ms(self.settings.finalize_wait_ms));
        }
    }

    /// Whether nothing can come from this voter that would beat the proposal. Whatever it voted in this round was not
    /// better, and it was the best it had heard.
    fn has_said_all(&self, voter: ServerId) -> bool {
        match self.votes.get(&voter) {
            Some(ballot) => ballot.state == PeerState::Looking || ballot.vote.leader == self.proposal.leader,
            // A leader that cannot be reached is not waited for, but not elected in haste either.
            None => {
                let is_away = self.gone.contains(&voter) || self.silent == Some(voter);
                self.data_less.contains(&voter) || is_away && voter != self.proposal.leader
            }
        }
    }

    fn agrees_a_quorum(&self, votes: &BTreeMap<ServerId, Ballot>, with: &Ballot) -> bool {
        self.view.has_quorum_of(|voter| votes.get(&voter).is_some_and(|ballot| ballot.agrees_with(with)))
    }

    /// The quorum has stood. If it is for a server that meanwhile refuses connections, it died during the election
    /// and its vote is all that is left: one more round, in which it cannot propose itself, is faster than waiting for
    /// a dead leader. Only once, because it may be just us who cannot reach it.
    fn conclude(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        let leader = self.proposal.leader;
        if leader != self.me && self.gone.contains(&leader) && !self.refused_the_gone && self.view.is_voter(self.me) {
            self.refused_the_gone = true;
            tracing::info!(leader = leader.0, round = self.round, "the elected server is gone: another round");
            self.begin_round(now, out);
        } else {
            self.decide(self.proposal, out);
        }
    }

    /// A server that follows or leads: the way into an ensemble that has its leader.
    fn on_established_vote(
        &mut self,
        from: ServerId,
        said: &Notification,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        let vote = Vote::of(said);
        let ballot = Ballot { vote, state: said.state, version: said.version };
        self.data_less.remove(&from);
        if vote.election_epoch == self.round {
            // Kept without its version, as the reference does: within one round the leader is enough.
            self.votes.insert(from, Ballot { version: 0, ..ballot });
            if self.agrees_a_quorum(&self.votes, &ballot) && self.is_leader_of(&self.votes, &vote) {
                self.decide(vote, out);
                return;
            }
        }
        self.established.insert(from, ballot);
        if self.agrees_a_quorum(&self.established, &ballot) && self.is_leader_of(&self.established, &vote) {
            self.join(vote, out);
        } else {
            if self.decide_at.is_some() {
                // A vote of this round may have been the last one waited for, or have left the quorum.
                self.weigh(false, now, out);
            }
            if said.state == PeerState::Leading {
                self.ask_oracle(out);
            }
        }
    }

    /// Nobody is followed who does not say that it leads: its followers may not have noticed yet that it is dead.
    /// Source: FastLeaderElection.checkLeader.
    fn is_leader_of(&self, votes: &BTreeMap<ServerId, Ballot>, vote: &Vote) -> bool {
        if vote.leader == self.me {
            // They may follow this server's last life, whose disk was whole.
            vote.election_epoch == self.round && !self.is_data_less()
        } else {
            votes.get(&vote.leader).is_some_and(|ballot| ballot.state == PeerState::Leading)
        }
    }

    /// Follows a leader that others have. After a reconfiguration the reference says round 0 or -1, but here 0 means "not begun".
    fn join(&mut self, vote: Vote, out: &mut Vec<ElectionEffect>) {
        self.round = vote.election_epoch.max(1);
        self.decide(vote, out);
    }

    fn decide(&mut self, vote: Vote, out: &mut Vec<ElectionEffect>) {
        self.state = self.state_under(vote.leader);
        self.own.has_outrun |= self.own.last > (vote.peer_epoch, vote.zxid);
        self.elected = vote;
        self.newcomer = None;
        self.silent = None;
        self.decide_at = None;
        out.push(ElectionEffect::Decided { leader: vote.leader, epoch: vote.peer_epoch });
    }

    /// Somebody was elected, however that came.
    #[cfg(any(test, feature = "testing"))]
    pub fn elect(&mut self, leader: ServerId, out: &mut Vec<ElectionEffect>) {
        self.decide(Vote { leader, ..self.proposal }, out);
    }

    /// Which voters are known to refuse connections now; a voter that is connected is never among them.
    pub fn on_reach(&mut self, gone: BTreeSet<ServerId>, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.gone = gone;
        if self.state == PeerState::Looking && self.decide_at.is_some() {
            self.weigh(false, now, out);
        }
    }

    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        if self.decide_at.is_some() {
            self.conclude(now, out);
            return;
        }
        self.again.interval_ms = (self.again.interval_ms * 2).min(self.settings.notification_interval_max_ms);
        if !self.view.is_voter(self.me) {
            self.again.interval_ms =
                self.again.interval_ms.min(ASK_AGAIN_MS.max(self.settings.notification_interval_min_ms));
        }
        self.again.at = now.plus_ms(self.again.interval_ms);
        self.broadcast(out);
        out.push(ElectionEffect::ConnectAll);
        self.ask_oracle(out);
    }

    /// Leader and followers are in step: from now on the vote tells the epoch they are in, so that a joiner sees the
    /// same of all of them (ZK: QuorumPeer.updateElectionVote).
    pub fn on_established(&mut self, epoch: i64) {
        self.elected.peer_epoch = epoch;
        self.own.has_outrun = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::tests::view_of;

    #[test]
    fn an_observer_asks_each_second_however_long_nobody_leads() {
        let view = Arc::new(view_of(&[1, 2, 3], &[7]));
        let mut election = Election::new(ServerId(7), view, ElectionSettings::default(), Instant(0));
        election.look(None, 0, Instant(0), &mut Vec::new());
        for second in 1..=12 {
            let mut out = Vec::new();
            election.on_tick(Instant(0).plus_ms(second * 1000), &mut out);
            assert!(out.contains(&ElectionEffect::ConnectAll), "after {second} s");
            // News of one voter, which is no quorum, does not put the next question off.
            let (state, leader, zxid, peer_epoch) = (PeerState::Leading, ServerId(3), Zxid::ZERO, second as i64);
            let said = Notification { state, leader, zxid, election_epoch: 1, peer_epoch, version: 2, config: None };
            election.on_notification(leader, said, Instant(0).plus_ms(second * 1000 + 900), &mut out);
        }
    }
}
