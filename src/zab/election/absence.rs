//! A server says that it leads or follows only while it does, and can be asked whether it still does.

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::{Election, ElectionEffect};
use crate::vote::{Ballot, Vote};

impl Election {
    /// The role is over, and the disk is not ready for a vote yet. Nobody is answered until this server looks or is appointed.
    #[doc(hidden)]
    pub fn resign(&mut self) {
        self.is_absent = true;
    }

    /// The last leader, during the election after it.
    #[doc(hidden)]
    pub fn former_leader(&self) -> Option<ServerId> {
        Some(self.elected.leader).filter(|_| self.state == PeerState::Looking)
    }

    /// Its process ends. Its port may take calls for a moment yet, so that it does not count as gone.
    #[doc(hidden)]
    pub fn on_leader_lost(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        self.miss_leader();
        if self.decide_at.is_some() {
            self.weigh(false, now, out);
        }
    }

    /// Asks a server for its vote. Every server answers one that is rounds behind, and none counts a vote without a history.
    #[doc(hidden)]
    pub fn question(&self) -> Bytes {
        Notification {
            state: PeerState::Looking,
            leader: self.me,
            zxid: Zxid::NONE,
            election_epoch: 0,
            peer_epoch: QUESTION_EPOCH,
            version: Notification::VERSION,
            config: Some(self.config_said()),
        }
        .encode()
    }

    /// Whether this server has heard the same before. Answers to questions must not put off its own next word for ever.
    pub(super) fn is_repeated(&self, from: ServerId, said: &Notification) -> bool {
        let is_same = |ballot: &Ballot| (ballot.vote, ballot.state) == (Vote::of(said), said.state);
        let is_unheeded = self.is_data_less() || said.zxid == Zxid::NONE;
        is_unheeded || [&self.votes, &self.established].iter().any(|votes| votes.get(&from).is_some_and(is_same))
    }

    /// Whether this voter says that it has no history to vote with.
    #[doc(hidden)]
    pub fn is_without_history(&self, voter: ServerId) -> bool {
        if voter == self.me { self.is_data_less() } else { self.data_less.contains(&voter) }
    }
}

/// With 0 a newcomer would take this server for an empty one. With more, Apache's members would put off their decision for it.
const QUESTION_EPOCH: i64 = 1;

pub(super) fn is_question(said: &Notification) -> bool {
    (said.state, said.zxid, said.election_epoch, said.peer_epoch) == (PeerState::Looking, Zxid::NONE, 0, QUESTION_EPOCH)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::ElectionSettings;
    use crate::view::tests::view_of;

    #[test]
    fn a_leader_that_is_back_without_its_data_does_not_believe_its_followers() {
        let (me, now, mut out) = (ServerId(3), Instant(0), Vec::new());
        let mut election = Election::new(me, Arc::new(view_of(&[1, 2, 3], &[])), ElectionSettings::default(), now);
        election.look(None, 1, now, &mut out);
        let (state, zxid) = (PeerState::Following, Zxid::ZERO);
        let said = Notification { state, leader: me, zxid, election_epoch: 1, peer_epoch: 1, version: 2, config: None };
        for follower in [1, 2] {
            election.on_notification(ServerId(follower), said.clone(), now, &mut out);
        }
        assert_eq!(election.state(), PeerState::Looking);
    }
}
