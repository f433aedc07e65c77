//! The parts of the election that detect absent servers.
//!
//! A server reports LEADING or FOLLOWING only while it has that role. To check on a server, another one sends it a
//! question. Every server answers with its current vote, and none counts the question as a vote.

use bytes::Bytes;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::vote::{Ballot, Vote};
use super::{Election, ElectionEffect, Tally};

impl Election {
    /// Stops reporting this server's old role. Called when the role has ended, but the disk must finish writing before
    /// the server can vote. Notifications are ignored until the next election starts or [`Election::appoint`] sets a
    /// leader.
    pub fn resign(&mut self) {
        self.has_resigned = true;
    }

    /// The previous leader, during the election that follows it.
    pub fn former_leader(&self) -> Option<ServerId> {
        Some(self.elected.leader).filter(|_| self.state == PeerState::Looking)
    }

    /// Stops waiting for the previous leader's vote, because its process is exiting. Its port may accept connections
    /// for a moment longer, so it is not reported as unreachable yet.
    pub fn on_leader_lost(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.note_silent_leader();
        // `decide_at` is set if a quorum agrees and only the wait for missing votes remains. That wait may now end.
        if self.decide_at.is_some() {
            self.check_quorum(Tally::Unchanged, now, out);
        }
    }

    /// A notification that asks for the receiver's vote and changes nothing. It has round 0, so every server answers
    /// it. It has no zxid, so no server counts it as a vote.
    pub fn question(&self) -> Bytes {
        self.suspicion_of(self.me)
    }

    /// The server that a question names: a leader that its sender suspects, or else the sender.
    pub fn suspect_in(notification: &Notification) -> Option<ServerId> {
        is_question(notification).then_some(notification.leader)
    }

    /// A question that also says that `leader` is silent.
    pub fn suspicion_of(&self, leader: ServerId) -> Bytes {
        let vote = Vote { leader, zxid: Zxid::NONE, election_epoch: 0, peer_epoch: QUESTION_EPOCH.0 };
        vote.encode(PeerState::Looking, self.config_to_send())
    }

    /// Whether this notification repeats a known vote, or does not count. Only a new vote may postpone our next
    /// broadcast. Otherwise a steady stream of answers to our questions would postpone it for ever.
    pub(super) fn is_repeated(&self, from: ServerId, notification: &Notification) -> bool {
        let is_same = |ballot: &Ballot| (ballot.vote, ballot.state) == (Vote::of(notification), notification.state);
        // A vote does not count if either server has no data.
        let is_ignored = self.lacks_data() || notification.zxid == Zxid::NONE;
        is_ignored || [&self.votes, &self.out_of_election].iter().any(|votes| votes.get(&from).is_some_and(is_same))
    }

    /// Whether this voter reports that it has no data to vote with.
    pub fn is_without_history(&self, voter: ServerId) -> bool {
        let is_prepared = self.prepared.as_ref().is_some_and(|it| it.waits_together_with(voter));
        if voter == self.me { self.lacks_data() } else { self.without_data.contains(&voter) || is_prepared }
    }
}

/// The epoch that marks a question. With 0, a server with an empty disk would conclude that the sender is empty too.
/// With more than 1, Apache ZooKeeper would see a better vote and postpone its decision.
const QUESTION_EPOCH: Epoch = Epoch(1);

pub(super) fn is_question(notification: &Notification) -> bool {
    (notification.state, notification.zxid, notification.election_epoch) == (PeerState::Looking, Zxid::NONE, 0)
        && Epoch(notification.peer_epoch) == QUESTION_EPOCH
}
