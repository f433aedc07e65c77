//! An election between two voters of which one is gone: an oracle says whether the other may lead alone (`oraclePath`).

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::vote::PeerState;

use super::vote::Ballot;
use super::{Election, ElectionEffect};

impl Election {
    /// With two voters of which one is gone, an oracle says whether the other may lead alone (`oraclePath`).
    pub(super) fn ask_oracle(&self, out: &mut Vec<ElectionEffect>) {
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
}
