//! Leading alone: of two voters one is gone, and an oracle outside the ensemble says which of them may go on without the
//! other (`oraclePath`).
//!
//! Whoever sets it up promises that never more than one of the two is told yes; nothing here could notice otherwise. So
//! every decision that a quorum should take is put to the oracle anew, and its answer is good for what was ready when it was
//! asked. As soon as the other voter is back, the two of them decide again.
//!
//! Source: ZK: QuorumOracleMaj, Leader.lead (spec: quorum 15).

use ringkeeper_wire::base::{Instant, Zxid};

use super::{Leader, LeaderEffect, Stage};
use crate::learners::{Link, LinkStage};

/// What is known of the oracle.
#[derive(Debug)]
pub(super) struct Oracle {
    exists: bool,
    /// It was asked and has not answered.
    asked: Option<Asked>,
    /// It has just said yes to that.
    granted: Option<Asked>,
}

/// What one answer of the oracle decides.
#[derive(Clone, Copy, Debug)]
struct Asked {
    /// Our history so far.
    through: Zxid,
    /// The syncs that were asked for so far: the last round of pings that they wait for.
    rounds: u64,
}

impl Oracle {
    pub fn new(exists: bool) -> Oracle {
        Oracle { exists, asked: None, granted: None }
    }

    /// While an answer is carried out: the zxid up to which this server may commit alone.
    pub fn grants_through(&self) -> Option<Zxid> {
        self.granted.map(|granted| granted.through)
    }

    /// Whether the oracle has just confirmed that this server led during that round of pings.
    pub fn grants(&self, round: u64) -> bool {
        self.granted.is_some_and(|granted| round <= granted.rounds)
    }
}

impl Leader {
    /// Whether there is an oracle, and there are two voters who stay the same.
    pub(super) fn has_oracle(&self) -> bool {
        let active = &self.views.active;
        self.oracle.exists && active.voters().count() == 2 && active.voters().eq(self.views.newest().voters())
    }

    /// Whether the other voter is not connected, so that the oracle decides.
    pub(super) fn is_alone(&self) -> bool {
        self.has_oracle() && !self.learners.iter().any(|(_, link)| link.votes && link.stage >= LinkStage::Syncing)
    }

    /// Asks the oracle: something waits for a quorum, and there can be none.
    pub(super) fn ask_oracle(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.is_alone() {
            self.put_to_oracle(out);
        }
    }

    /// Whether clients are served on the oracle's word. That is also so while the other voter is synchronized.
    pub(super) fn serves_alone(&self) -> bool {
        let follows = |(_, link): (_, &Link)| link.votes && link.stage == LinkStage::Live;
        self.is_established() && self.has_oracle() && !self.learners.iter().any(follows)
    }

    pub(super) fn put_to_oracle(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.oracle.asked.is_none() && self.stage != Stage::Over {
            self.oracle.asked = Some(Asked { through: self.own_durable, rounds: self.learners.next_round() });
            out.push(LeaderEffect::AskOracle);
        }
    }

    /// As [`Leader::ask_oracle`], if anything waits at all.
    pub(super) fn ask_if_waiting(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.stage < Stage::Established || !self.outstanding.is_empty() || self.has_syncs() {
            self.ask_oracle(out);
        }
    }

    /// The oracle's answer.
    pub fn on_oracle(&mut self, yes: bool, now: Instant, out: &mut Vec<LeaderEffect>) {
        let Some(asked) = self.oracle.asked.take() else { return };
        if yes && self.serves_alone() {
            self.oracle.granted = Some(asked);
            self.renew();
            self.oracle.granted = None;
        }
        if !self.is_alone() || self.stage == Stage::Over {
            return; // The other voter came meanwhile.
        }
        if yes {
            self.oracle.granted = Some(asked);
            self.gather(now, out);
            self.count_promises(now, out);
            self.on_new_leader_ack(now, out);
            self.commit(out);
            self.oracle.granted = None;
        } else if self.stage == Stage::Established {
            self.abdicate("the other voter is gone, and the oracle does not let this one lead alone".into(), out);
        }
    }

    /// There is no quorum. Returns whether the oracle may still decide in its place.
    pub(super) fn may_go_on(&mut self, out: &mut Vec<LeaderEffect>) -> bool {
        self.ask_oracle(out);
        self.has_oracle()
    }
}
