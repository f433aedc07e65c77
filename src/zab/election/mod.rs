//! Fast leader election. Each server broadcasts the leader it proposes, adopts any better proposal, and decides when a
//! quorum agrees. The messages are Apache's, so both kinds of server can vote in one election.
//!
//! ```text
//!            look                       quorum for our proposal          no better vote for finalizeWait,
//!   any --------------> LOOKING: proposing -------------------> finalizing -----------------------> decided:
//!   role                     ^   |  a quorum follows a leader         |     or none can still come   LEADING,
//!                            |   |  that reports LEADING              |                              FOLLOWING or
//!                            |   +------------------------------------+----------------------------> OBSERVING
//!                            +-- a better vote, a later round --------+
//! ```
//!
//! Three things differ from Apache:
//!
//! - Apache always waits 200 ms for a better vote. Here a server with a quorum decides at once if no better vote can
//!   come. It does not wait for a voter that has no data or refuses connections, nor for the previous leader if that
//!   has fallen silent. A voter that is merely slow gets the full wait.
//! - A server with an empty disk (a [`Newcomer`]) may have lost writes that it acknowledged. So it votes only if the
//!   whole ensemble is new. A similar rule applies to a server with prepared data (`prepared.rs`).
//! - A leader need only reach a quorum, and its followers need only reach the leader. A server that cannot lead does
//!   not stand (`candidacy.rs`), and the waits back off (`attempts.rs`). `elections.md` shows why an election ends.
//!
//! An [`Election`] exists as long as the server runs. Outside LOOKING it answers the servers that are LOOKING, which is
//! how a late server finds the leader. `reconfig.rs` covers joiners, and elections during a reconfiguration.
//! ZK: FastLeaderElection.

mod absence;
mod attempts;
mod candidacy;
mod newcomer;
mod prepared;
mod reconfig;
#[cfg(test)]
mod tests;
mod vote;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::codec::comments::VoteText;
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;

use self::newcomer::Newcomer;
use self::vote::Ballot;
pub use self::vote::Vote;
use crate::view::View;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElectionSettings {
    /// How long a quorum must stand without a better vote (ZK: FastLeaderElection.finalizeWait).
    pub finalize_wait_ms: u64,
    /// The first pause before the vote is sent again (`fastleader.minNotificationInterval`). It doubles each time.
    pub notification_interval_min_ms: u64,
    /// The longest such pause (`fastleader.maxNotificationInterval`).
    pub notification_interval_max_ms: u64,
    /// An oracle is configured (`oraclePath`). It counts only while there are exactly two voters.
    pub has_oracle: bool,
    /// Always wait for `finalize_wait_ms`. The simulator sets this for members that imitate Apache ZooKeeper.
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

/// Actions that the caller must carry out, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ElectionEffect {
    /// A framed notification. It supersedes any earlier one for `to` that is still waiting.
    Send { to: ServerId, bytes: Bytes },
    /// The election has stalled: connect to every voter that is not connected.
    ConnectAll,
    /// The role is now [`Election::state`]. `epoch` is that of the vote; the new epoch is agreed with the leader later.
    Decided { leader: ServerId, epoch: i64 },
    /// The other of two voters is silent, or leads alone: ask the oracle, then call [`Election::on_oracle`].
    AskOracle,
    /// A voter is LOOKING while this server leads or follows (ZK: Leader.reportLookingSid; the "disloyal voter" of
    /// `leader.maxTimeToWaitForEpoch`). `has_better`: its vote beats our result, or it is the elected leader itself and
    /// has begun a later round.
    VoterLooks { voter: ServerId, has_better: bool },
}

/// One server's side of leader election. It runs on the replication core.
#[derive(Debug)]
pub struct Election {
    me: ServerId,
    /// The active list of servers.
    view: Arc<View>,
    /// The list that a reconfiguration has proposed. An election needs a quorum of both lists.
    next_view: Option<Arc<View>>,
    /// The servers that can be elected: the voters of `view`, and the servers that a reconfiguration is adding.
    candidates: Arc<View>,
    is_reconfig_enabled: bool,
    /// This server's log position and its state in a reconfiguration.
    own: reconfig::OwnState,
    /// Which voters this server has received votes from, and whether it has withdrawn as a candidate.
    candidacy: candidacy::Candidacy,
    attempts: attempts::Attempts,
    /// The extra time that waits allow for the farthest voter. The caller keeps it up to date.
    pub distance_ms: u64,
    settings: ElectionSettings,
    /// The text of the view, which is sent with every notification.
    config: String,
    /// The role that this server reports in its notifications.
    state: PeerState,
    /// The election round (ZK: logicalclock), kept in memory only. It is 0 only before the first election.
    round: i64,
    /// The vote with which this server begins each round. Its zxid is `Zxid::NONE` if the server has no data to vote
    /// with.
    initial_vote: Vote,
    /// While LOOKING: the vote that this server supports. Its `election_epoch` then equals `round`.
    proposal: Vote,
    /// The result of the last election. It is kept while the next election runs.
    elected: Vote,
    /// The latest vote of each voter in this round, including this server (ZK: recvset).
    votes: BTreeMap<ServerId, Ballot>,
    /// The votes of servers that are FOLLOWING or LEADING, of any round (ZK: outofelection).
    out_of_election: BTreeMap<ServerId, Ballot>,
    /// Voters that report having no data, and so cannot vote.
    without_data: BTreeSet<ServerId>,
    /// The voters that report "no data" only because they withhold the vote for their prepared data.
    prepared_voters: BTreeSet<ServerId>,
    /// This server has left its role and is not LOOKING yet. It ignores all notifications.
    has_resigned: bool,
    /// Voters whose election port refuses connections.
    unreachable: BTreeSet<ServerId>,
    /// The previous leader, if it was left for its silence and has sent nothing since.
    silent_leader: Option<ServerId>,
    /// Set while this server withholds its vote because its disk is empty.
    newcomer: Option<Newcomer>,
    /// Set while this server looks with prepared data.
    prepared: Option<prepared::Prepared>,
    /// For each voter with a withdrawn vote, or a worse one than ours: the vote we last answered, so that we answer it once.
    answered_worse: BTreeMap<ServerId, Vote>,
    resend: ResendTimer,
    /// When the wait for a better vote ends. Cleared by a decision, a new proposal, or the loss of the quorum for
    /// `proposal`.
    decide_at: Option<Instant>,
    /// Since [`Election::look`], a round was repeated because it elected an unreachable server.
    has_repeated_round: bool,
    /// The last answer to each server that has no vote, and its time. See [`ANSWER_INTERVAL_MS`]. Has at most
    /// [`LAST_ANSWERS_MAX`] entries.
    last_answers: BTreeMap<ServerId, (Instant, Bytes)>,
    /// For each voter whose view differs from ours: when the two were last compared.
    views_compared_at: BTreeMap<ServerId, Instant>,
}

/// When our vote is broadcast again, with exponential backoff.
#[derive(Debug)]
struct ResendTimer {
    interval_ms: u64,
    at: Instant,
}

/// Whether an event has changed a vote of this round. After a change, other voters may be about to change theirs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Tally {
    Changed,
    Unchanged,
}

/// A server without a vote gets the same answer at most this often. Otherwise two servers that are not in each other's
/// view, or that are both new, would answer each other's answers for ever.
const ANSWER_INTERVAL_MS: u64 = 50;

/// A non-voter is not told when an election ends, so it asks at least this often.
const NON_VOTER_INTERVAL_MAX_MS: u64 = 1_000;

/// How many non-voters have their last answer remembered.
const LAST_ANSWERS_MAX: usize = 256;

impl Election {
    pub fn new(me: ServerId, view: Arc<View>, settings: ElectionSettings, now: Instant) -> Election {
        // Send version 0 until `set_views` enables reconfiguration. An Apache server that saw a higher version with
        // different members would have its elections disturbed again and again.
        let config = View { version: 0, ..(*view).clone() }.to_text();
        let nobody = Vote::nobody(0);
        Election {
            me,
            candidates: view.clone(),
            view,
            next_view: None,
            is_reconfig_enabled: false,
            own: reconfig::OwnState::default(),
            candidacy: candidacy::Candidacy::default(),
            attempts: attempts::Attempts::default(),
            distance_ms: 0,
            settings,
            config,
            state: PeerState::Looking,
            round: 0,
            initial_vote: nobody,
            proposal: nobody,
            elected: nobody,
            votes: BTreeMap::new(),
            out_of_election: BTreeMap::new(),
            without_data: BTreeSet::new(),
            prepared_voters: BTreeSet::new(),
            has_resigned: false,
            unreachable: BTreeSet::new(),
            silent_leader: None,
            newcomer: None,
            prepared: None,
            answered_worse: BTreeMap::new(),
            resend: ResendTimer { interval_ms: settings.notification_interval_min_ms, at: now },
            decide_at: None,
            has_repeated_round: false,
            last_answers: BTreeMap::new(),
            views_compared_at: BTreeMap::new(),
        }
    }

    /// The current vote: the proposal while LOOKING, else the result.
    pub fn vote(&self) -> Vote {
        if self.state == PeerState::Looking { self.proposal } else { self.elected }
    }

    pub fn state(&self) -> PeerState {
        self.state
    }

    /// The voters whose vote in the deciding round was for the last result.
    pub fn electors(&self) -> BTreeSet<ServerId> {
        let result = Ballot { vote: self.elected, state: PeerState::Looking, version: 0 };
        self.votes.iter().filter(|(_, ballot)| ballot.agrees_with(&result)).map(|(voter, _)| *voter).collect()
    }

    /// ZK: logicalclock.
    pub fn round(&self) -> i64 {
        self.round
    }

    /// When [`Election::on_tick`] has something to do; `None` while not LOOKING.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        (self.state == PeerState::Looking && self.round > 0).then(|| self.decide_at.unwrap_or(self.resend.at))
    }

    /// Enters LOOKING with the last zxid and the `currentEpoch` on disk. `last` is `None` for a server without data: it
    /// neither votes nor counts, and can only join a leader that others have elected (ZOOKEEPER-261, 2325).
    pub fn look(&mut self, last: Option<&Durable>, current_epoch: i64, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.prepared = None;
        self.start_election(last.map_or(Zxid::NONE, Durable::through), Epoch(current_epoch), None, now, out);
    }

    /// Starts a new election with this log position. `Zxid::NONE` means that this server does not vote.
    fn start_election(
        &mut self,
        last_zxid: Zxid,
        current_epoch: Epoch,
        newcomer: Option<Newcomer>,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        (self.newcomer, self.has_resigned) = (newcomer, false);
        self.has_repeated_round = false;
        self.count_failed_attempt(now);
        self.candidacy.begin(now);
        // A voter that was unreachable in the last election may be back. The mesh reports again.
        self.unreachable.clear();
        self.resend.interval_ms = self.settings.notification_interval_min_ms;
        self.own.log_position = (current_epoch, last_zxid);
        self.initial_vote = if self.is_candidate() {
            Vote { leader: self.me, zxid: last_zxid, election_epoch: 0, peer_epoch: current_epoch.0 }
        } else {
            Vote::nobody(0)
        };
        self.begin_round(now, out);
    }

    /// Notes that the last leader was left for its silence: the next election does not wait for its vote until it sends
    /// one. Call this before [`Election::look`].
    pub fn note_silent_leader(&mut self) {
        self.silent_leader = Some(self.elected.leader);
    }

    /// As [`Election::look`], for a server whose disk is empty but may once have held data.
    pub fn look_as_newcomer(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.initial_vote.zxid == Zxid::ZERO {
            // This process has already voted with zxid 0, so it has found that the ensemble is new. It must vote
            // normally again. A newcomer sends round 0, so the voters that had elected it would not notice its new
            // election, and would wait for it until initLimit.
            return self.start_election(Zxid::ZERO, Epoch::ZERO, None, now, out);
        }
        let best_vote = Vote { leader: self.me, zxid: Zxid::ZERO, election_epoch: 0, peer_epoch: 0 };
        self.start_election(
            Zxid::NONE,
            Epoch::ZERO,
            Some(Newcomer { empty_voters: BTreeSet::new(), best_vote }),
            now,
            out,
        );
        self.vote_if_ensemble_is_empty(now, out);
    }

    /// Whether this server has data to vote with in this election.
    pub fn has_vote(&self) -> bool {
        !self.lacks_data()
    }

    /// Lets a newcomer vote once all other voters have shown that they are empty too.
    fn vote_if_ensemble_is_empty(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        if let Some(newcomer) = self.newcomer.take_if(|newcomer| newcomer.may_vote(self.me, &self.view)) {
            self.initial_vote = newcomer.best_vote;
            self.begin_round(now, out);
        }
    }

    fn begin_round(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.state = PeerState::Looking;
        // Only a hostile peer can drive the round to the maximum, and that must not crash the server.
        self.round = self.round.saturating_add(1);
        self.votes.clear();
        self.out_of_election.clear();
        self.without_data.clear();
        self.propose(self.initial_vote, now, out);
        self.check_quorum(Tally::Changed, now, out);
    }

    /// Whether this server is a voter in an election.
    fn is_voting(&self) -> bool {
        self.state == PeerState::Looking && !self.has_resigned && self.view.is_voter(self.me)
    }

    fn lacks_data(&self) -> bool {
        self.initial_vote.zxid == Zxid::NONE
    }

    /// Adopts `vote` as our proposal and broadcasts it.
    fn propose(&mut self, vote: Vote, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.proposal = Vote { election_epoch: self.round, ..vote };
        self.decide_at = None;
        self.resend.at = now.plus_ms(self.resend.interval_ms);
        self.answered_worse.clear();
        if self.candidates.is_voter(self.me) && !self.lacks_data() {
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
        let is_withdrawn = self.state == PeerState::Looking && self.candidacy.has_withdrawn && vote.leader == self.me;
        let is_prepared = self.is_voting() && self.prepared.is_some();
        // A newcomer must learn every voter's vote. A LOOKING server always answers a sender from an earlier round, so
        // the newcomer claims to be in round 0.
        let vote = if self.newcomer.is_some() { Vote { election_epoch: 0, ..vote } } else { vote };
        vote.encode(self.state, VoteText { is_withdrawn, is_prepared, ..self.config_to_send() })
    }

    /// Handles a notification, in Apache's order of checks (quorum 3 and 4.2). `from` is the id in the connection's
    /// preamble.
    pub fn on_notification(
        &mut self,
        from: ServerId,
        notification: Notification,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        if from == self.me || self.round == 0 || self.has_resigned {
            return;
        }
        self.admit_announced_joiner(from, &notification);
        if !self.candidates.is_voter(from) || absence::is_question(&notification) {
            self.answer_rate_limited(from, now, out);
            return;
        }
        self.silent_leader = self.silent_leader.filter(|leader| *leader != from);
        self.compare_views(from, &notification, now);
        self.note_if_awaited(&notification);
        let is_sender_looking = notification.state == PeerState::Looking;
        if self.state != PeerState::Looking {
            if is_sender_looking {
                out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.elected) });
                let vote = Vote::of(&notification);
                let has_better = vote.election_epoch >= self.round
                    && vote.beats(&self.elected, &self.candidates)
                    && !candidacy::is_withdrawn(&notification);
                // An elected leader in a later round has given up. It would wait for our vote while we wait for it to
                // lead.
                let has_leader_given_up =
                    from == self.elected.leader && vote.election_epoch > self.elected.election_epoch.max(self.round);
                out.push(ElectionEffect::VoterLooks { voter: from, has_better: has_better || has_leader_given_up });
            }
            return;
        }
        // A sender in an earlier round needs our vote to catch up.
        if is_sender_looking && notification.election_epoch < self.round {
            if notification.zxid == Zxid::NONE {
                self.answer_rate_limited(from, now, out);
            } else {
                out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.proposal) });
            }
        }
        // A broadcast makes all voters answer at about the same time. We need that to join a running ensemble, because
        // answers from different times may name different epochs. So only a new LOOKING vote postpones our next broadcast.
        if is_sender_looking && !self.is_repeated(from, &notification) {
            self.resend.at = now.plus_ms(self.resend.interval_ms);
        }
        if let Some(prepared) = &mut self.prepared {
            prepared.on_notification(from, &notification);
            self.vote_if_restored_ensemble(now, out);
        }
        // A joiner that has found no candidate yet votes for nobody, but it can back this server.
        self.candidacy.record_vote(from, &notification, now);
        // With this voter, a withdrawn server may reach a quorum, and can then be a candidate again.
        if self.candidacy.has_withdrawn && notification.zxid != Zxid::NONE {
            self.review_candidacy(now, out);
        }
        match notification.state {
            // The calls above may have ended the election.
            _ if self.state != PeerState::Looking || !self.candidates.is_voter(notification.leader) => {}
            PeerState::Looking => {
                if let Some(newcomer) = &mut self.newcomer {
                    newcomer.on_vote(from, Vote::of(&notification), &self.view);
                    self.vote_if_ensemble_is_empty(now, out);
                }
                self.on_looking(from, &notification, now, out);
            }
            // An observer counts only if the next view makes it a voter.
            PeerState::Observing if self.view.is_voter(from) => {}
            PeerState::Following | PeerState::Leading | PeerState::Observing => {
                self.on_non_looking_vote(from, &notification, now, out);
            }
        }
    }

    /// Sends our vote to a server that has none: an observer, an unknown peer, or a voter without data.
    fn answer_rate_limited(&mut self, to: ServerId, now: Instant, out: &mut Vec<ElectionEffect>) {
        let bytes = self.notification(Vote { election_epoch: self.round, ..self.vote() });
        let is_recent_duplicate =
            |(at, last): &(Instant, Bytes)| now < at.plus_ms(ANSWER_INTERVAL_MS) && *last == bytes;
        if self.last_answers.get(&to).is_some_and(is_recent_duplicate) {
            return;
        }
        if self.last_answers.len() >= LAST_ANSWERS_MAX && !self.last_answers.contains_key(&to) {
            self.last_answers.clear();
        }
        self.last_answers.insert(to, (now, bytes.clone()));
        out.push(ElectionEffect::Send { to, bytes });
    }

    /// Counts the vote of a LOOKING server, and adopts it if it is better than our proposal.
    fn on_looking(&mut self, from: ServerId, notification: &Notification, now: Instant, out: &mut Vec<ElectionEffect>) {
        if self.lacks_data() {
            return;
        }
        if notification.zxid == Zxid::NONE {
            self.without_data.insert(from);
            match prepared::is_from_prepared(notification) {
                true => self.prepared_voters.insert(from),
                false => self.prepared_voters.remove(&from),
            };
            self.check_quorum(Tally::Unchanged, now, out);
            return;
        }
        let vote = Vote::of(notification);
        if vote.election_epoch < self.round {
            return;
        }
        let is_candidate = !candidacy::is_withdrawn(notification);
        if vote.election_epoch > self.round {
            self.round = vote.election_epoch;
            self.votes.clear();
            let better = if is_candidate && self.prefers(&vote, &self.initial_vote) { vote } else { self.initial_vote };
            self.propose(better, now, out);
        } else if is_candidate && self.prefers(&vote, &self.proposal) {
            self.propose(vote, now, out);
        } else if (!is_candidate || self.proposal.beats(&vote, &self.candidates))
            && self.answered_worse.insert(from, vote) != Some(vote)
        {
            // The sender may have missed our broadcast because it was not LOOKING yet. Apache lets it wait for the next
            // one; answering now makes a failover quicker.
            out.push(ElectionEffect::Send { to: from, bytes: self.notification(self.proposal) });
        }
        self.without_data.remove(&from);
        let ballot = Ballot { vote, state: PeerState::Looking, version: 0 };
        let tally = if self.votes.insert(from, ballot) == Some(ballot) { Tally::Unchanged } else { Tally::Changed };
        self.check_quorum(tally, now, out);
    }

    /// With a quorum for our proposal, decides at once if no voter can still change the result, and otherwise starts
    /// the finalize wait. A changed vote restarts that wait.
    fn check_quorum(&mut self, tally: Tally, now: Instant, out: &mut Vec<ElectionEffect>) {
        let own_ballot = Ballot { vote: self.proposal, state: PeerState::Looking, version: 0 };
        // Even with a quorum, an empty server must not win while a voter with prepared data may still vote.
        if !self.has_quorum_for(&self.votes, &own_ballot) || self.awaits_prepared_vote() {
            self.decide_at = None;
        } else if !self.settings.waits_always && self.candidates.voters().all(|voter| self.is_vote_final(voter)) {
            self.decide_or_repeat_round(now, out);
        } else if tally == Tally::Changed || self.decide_at.is_none() {
            self.decide_at = Some(now.plus_ms(self.finalize_wait_ms()));
        }
    }

    /// Whether this voter can no longer beat our proposal. If it has voted in this round, that vote was the best it
    /// knew, and was not better than ours.
    fn is_vote_final(&self, voter: ServerId) -> bool {
        match self.votes.get(&voter) {
            // A voter that follows a different leader may still join this election with a better vote.
            Some(ballot) => ballot.state == PeerState::Looking || ballot.vote.leader == self.proposal.leader,
            // An absent voter is not waited for, unless it is the proposed leader.
            None => {
                let is_absent = self.unreachable.contains(&voter) || self.silent_leader == Some(voter);
                self.without_data.contains(&voter) || is_absent && voter != self.proposal.leader
            }
        }
    }

    /// Whether enough of these votes agree `with` this one. Joining another server that has been elected already needs
    /// only the active view, because this server's next view may have been dropped since.
    fn has_quorum_for(&self, votes: &BTreeMap<ServerId, Ballot>, with: &Ballot) -> bool {
        let agrees = |voter| votes.get(&voter).is_some_and(|ballot| ballot.agrees_with(with));
        let joins = with.state != PeerState::Looking && with.vote.leader != self.me;
        if joins { self.view.has_quorum_of(agrees) } else { self.has_leading_quorum(agrees) }
    }

    /// Rule V1: whether these voters are the quorums that a leader needs for its epoch.
    fn has_leading_quorum(&self, counts: impl Fn(ServerId) -> bool) -> bool {
        let lacks_next = self.next_view.as_ref().is_some_and(|next| !next.has_quorum_of(&counts));
        self.view.has_quorum_of(&counts) && !(lacks_next && mark("an election needs both views"))
    }

    /// Ends the round with our proposal. If the proposed leader refuses connections by now, it has died during the
    /// election and only its vote lives on. One more round, in which it cannot propose itself, is faster than waiting
    /// for a dead leader. That is tried only once, because we may be the only ones who cannot reach it.
    fn decide_or_repeat_round(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        let leader = self.proposal.leader;
        if leader != self.me
            && self.unreachable.contains(&leader)
            && !self.has_repeated_round
            && self.view.is_voter(self.me)
        {
            self.has_repeated_round = true;
            tracing::info!(leader = leader.0, round = self.round, "the elected leader is unreachable: voting again");
            self.begin_round(now, out);
        } else {
            self.decide(self.proposal, out);
            // The election took long, so our voters may be unable to reach each other and see the quorum. Tell them
            // that this server now leads.
            if leader == self.me && self.has_waited_finalize_time(now) {
                self.broadcast(out);
            }
        }
    }

    /// Handles a vote from a FOLLOWING or LEADING server. This is how a server joins an ensemble that has a leader.
    fn on_non_looking_vote(
        &mut self,
        from: ServerId,
        notification: &Notification,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        let vote = Vote::of(notification);
        let ballot = Ballot { vote, state: notification.state, version: notification.version };
        self.without_data.remove(&from);
        if vote.election_epoch == self.round {
            // Stored without its version, as Apache does: within one round, agreeing on the leader is enough.
            self.votes.insert(from, Ballot { version: 0, ..ballot });
            if self.has_quorum_for(&self.votes, &ballot) && self.is_leader_confirmed(&self.votes, &vote) {
                self.decide(vote, out);
                return;
            }
        }
        self.out_of_election.insert(from, ballot);
        // Join a leader that a quorum follows. If no quorum answers in time, the leader's own report can be enough.
        if self.has_quorum_for(&self.out_of_election, &ballot) && self.is_leader_confirmed(&self.out_of_election, &vote)
            || notification.state == PeerState::Leading && self.follows_unconfirmed_leader(from, &vote, now)
        {
            self.join(vote, out);
        } else {
            if self.decide_at.is_some() {
                // This vote may have been the last one missing, or may have broken the quorum.
                self.check_quorum(Tally::Unchanged, now, out);
            }
            if notification.state == PeerState::Leading {
                self.ask_oracle(out);
            }
        }
    }

    /// Whether the leader in `vote` itself reports LEADING. Its followers' votes are not enough: they may not have
    /// noticed yet that it is dead. Source: FastLeaderElection.checkLeader.
    fn is_leader_confirmed(&self, votes: &BTreeMap<ServerId, Ballot>, vote: &Vote) -> bool {
        if vote.leader == self.me {
            // Others report that they follow us, but they may mean our process before a restart. Believe them only if
            // the vote is from this round and we still have our data.
            vote.election_epoch == self.round && !self.lacks_data()
        } else {
            votes.get(&vote.leader).is_some_and(|ballot| ballot.state == PeerState::Leading)
        }
    }

    /// Follows a leader that others have elected, and adopts its round. After a reconfiguration, Apache reports round 0
    /// or -1. The round is then raised to 1, because 0 here means that no election has started.
    fn join(&mut self, vote: Vote, out: &mut Vec<ElectionEffect>) {
        self.round = vote.election_epoch.max(1);
        self.decide(vote, out);
    }

    fn decide(&mut self, vote: Vote, out: &mut Vec<ElectionEffect>) {
        self.state = self.role_under_leader(vote.leader);
        // A joiner whose log is longer than the winner's becomes a candidate in the next election.
        self.own.is_ahead_of_elected |= self.own.log_position > (Epoch(vote.peer_epoch), vote.zxid);
        self.elected = vote;
        self.attempts.is_under_way = true;
        self.newcomer = None;
        self.silent_leader = None;
        self.decide_at = None;
        out.push(ElectionEffect::Decided { leader: vote.leader, epoch: vote.peer_epoch });
    }

    /// Ends the election with `leader`, whatever the votes say.
    #[cfg(any(test, feature = "testing"))]
    pub fn elect(&mut self, leader: ServerId, out: &mut Vec<ElectionEffect>) {
        self.decide(Vote { leader, ..self.proposal }, out);
    }

    /// Sets the voters that refuse connections now. A connected voter is never among them.
    pub fn on_unreachable(&mut self, unreachable: BTreeSet<ServerId>, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.unreachable = unreachable;
        if self.state == PeerState::Looking && self.decide_at.is_some() {
            self.check_quorum(Tally::Unchanged, now, out);
        }
    }

    /// Ends the finalize wait, or broadcasts our vote again with backoff.
    pub fn on_tick(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        debug_assert!(self.state != PeerState::Looking || self.proposal.election_epoch == self.round);
        self.vote_if_restored_ensemble(now, out);
        self.review_candidacy(now, out);
        if self.next_deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        if self.decide_at.is_some() {
            self.decide_or_repeat_round(now, out);
            return;
        }
        self.resend.interval_ms = (self.resend.interval_ms * 2).min(self.settings.notification_interval_max_ms);
        if !self.view.is_voter(self.me) {
            self.resend.interval_ms =
                self.resend.interval_ms.min(NON_VOTER_INTERVAL_MAX_MS.max(self.settings.notification_interval_min_ms));
        }
        self.resend.at = now.plus_ms(self.resend.interval_ms);
        self.broadcast(out);
        out.push(ElectionEffect::ConnectAll);
        self.ask_oracle(out);
    }

    /// With two voters of which one is gone, an oracle says whether the other may lead alone (`oraclePath`).
    fn ask_oracle(&self, out: &mut Vec<ElectionEffect>) {
        if self.settings.has_oracle && self.view.is_voter(self.me) && self.view.voters().count() == 2 {
            out.push(ElectionEffect::AskOracle);
        }
    }

    /// The oracle's answer while there is no quorum. On yes, this one of the two voters leads alone. On no, it follows
    /// the other, if that one reports LEADING. ZK: FastLeaderElection.receivedLeadingNotification, QuorumOracleMaj.
    pub fn on_oracle(&mut self, yes: bool, out: &mut Vec<ElectionEffect>) {
        if self.state != PeerState::Looking || self.round == 0 {
            return;
        }
        if yes {
            if self.proposal.leader == self.me && !self.lacks_data() {
                self.decide(self.proposal, out);
            }
            return;
        }
        let leads = |(voter, ballot): (&ServerId, &Ballot)| {
            (ballot.state == PeerState::Leading && ballot.vote.leader == *voter).then_some(ballot.vote)
        };
        if let Some(vote) = self.out_of_election.iter().find_map(leads) {
            self.join(vote, out);
        }
    }

    /// Synchronization is complete. From now on our vote carries the new epoch, so that a joining server gets the same
    /// vote from the leader and all followers (ZK: QuorumPeer.updateElectionVote).
    pub fn on_established(&mut self, epoch: i64) {
        self.elected.peer_epoch = epoch;
        self.candidacy.on_epoch_begun();
        self.attempts = attempts::Attempts::default();
        (self.own.is_ahead_of_elected, self.own.is_awaited) = (false, false);
    }
}
