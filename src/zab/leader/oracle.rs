//! Lets one of two voters lead alone when the other is gone. An oracle outside the ensemble (`oraclePath`) decides
//! which one may.
//!
//! The operator guarantees that the oracle never says yes to both; nothing here could detect that. So the oracle is
//! asked again for every decision that needs a quorum, and an answer covers only what was ready when it was asked. As
//! soon as the other voter is back, the two decide together again.
//!
//! Source: ZK: QuorumOracleMaj, Leader.lead (spec: quorum 15).

use ringkeeper_wire::base::{Instant, Zxid};

use super::{Abdication, Leader, LeaderEffect, LeaderStage};
use crate::learners::{LearnerLink, LinkStage};

/// The leader's exchange with the oracle.
#[derive(Debug)]
pub(super) struct Oracle {
    /// `oraclePath` is configured.
    is_configured: bool,
    /// The unanswered question. There is at most one at a time.
    pending_question: Option<OracleQuestion>,
    /// The question that got a yes. Set only while [`Leader::on_oracle`] acts on it.
    granted: Option<OracleQuestion>,
}

/// What one answer of the oracle decides.
#[derive(Clone, Copy, Debug)]
struct OracleQuestion {
    /// This server's last durable zxid when the oracle was asked. A yes commits nothing beyond it.
    durable_zxid: Zxid,
    /// The leader normally proves that it still leads by numbered rounds of pings. Each question takes a round number
    /// too, and a yes counts as a quorum's answer to all rounds up to it.
    ping_round: u64,
}

impl Oracle {
    pub(super) fn new(is_configured: bool) -> Oracle {
        Oracle { is_configured, pending_question: None, granted: None }
    }

    /// The zxid up to which this server may commit alone. `Some` only while [`Leader::on_oracle`] acts on a yes.
    pub(super) fn permitted_zxid(&self) -> Option<Zxid> {
        self.granted.map(|granted| granted.durable_zxid)
    }

    /// Whether the oracle has just confirmed that this server led during that round of pings.
    pub(super) fn confirms_round(&self, round: u64) -> bool {
        self.granted.is_some_and(|granted| round <= granted.ping_round)
    }
}

impl Leader {
    /// Whether the oracle applies: it is configured, there are exactly two voters, and no pending reconfiguration
    /// changes them.
    pub(super) fn has_oracle(&self) -> bool {
        let active = &self.views.active;
        self.oracle.is_configured && active.voters().count() == 2 && active.voters().eq(self.views.newest().voters())
    }

    /// Whether the other voter is not connected, so that the oracle decides.
    pub(super) fn oracle_decides_commits(&self) -> bool {
        self.has_oracle()
            && !self.learners.iter().any(|(_, link)| link.role.votes() && link.stage >= LinkStage::Syncing)
    }

    /// Asks the oracle if there can be no quorum.
    pub(super) fn ask_oracle_if_alone(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.oracle_decides_commits() {
            self.ask_oracle(out);
        }
    }

    /// Whether serving clients depends on the oracle. Unlike `oracle_decides_commits`, this stays true while the other
    /// voter synchronizes, because that voter answers no pings yet.
    pub(super) fn oracle_decides_lease(&self) -> bool {
        let follows = |(_, link): (_, &LearnerLink)| link.role.votes() && link.stage == LinkStage::Live;
        self.is_established() && self.has_oracle() && !self.learners.iter().any(follows)
    }

    pub(super) fn ask_oracle(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.oracle.pending_question.is_none() && self.stage != LeaderStage::Over {
            self.oracle.pending_question =
                Some(OracleQuestion { durable_zxid: self.own_durable_zxid, ping_round: self.learners.next_round() });
            out.push(LeaderEffect::AskOracle);
        }
    }

    /// As [`Leader::ask_oracle_if_alone`], but only if the epoch, a proposal or a sync waits for a quorum.
    pub(super) fn ask_oracle_if_waiting(&mut self, out: &mut Vec<LeaderEffect>) {
        if self.stage < LeaderStage::Established || !self.outstanding.is_empty() || self.has_syncs() {
            self.ask_oracle_if_alone(out);
        }
    }

    /// The oracle's answer.
    pub fn on_oracle(&mut self, yes: bool, now: Instant, out: &mut Vec<LeaderEffect>) {
        debug_assert!(self.oracle.granted.is_none(), "an earlier answer of the oracle is still in force");
        let Some(pending_question) = self.oracle.pending_question.take() else { return };
        if yes && self.oracle_decides_lease() {
            // The yes counts as a quorum's answer to a ping, which extends the time for which clients may be served.
            self.oracle.granted = Some(pending_question);
            self.renew_lease();
            self.oracle.granted = None;
        }
        if !self.oracle_decides_commits() || self.stage == LeaderStage::Over {
            return; // The other voter came meanwhile.
        }
        if yes {
            self.oracle.granted = Some(pending_question);
            // Retry every step that may be waiting for a quorum. While `granted` is set, this server alone counts as a
            // quorum.
            self.maybe_fix_epoch(now, out);
            self.count_promises(now, out);
            self.on_new_leader_ack(now, out);
            self.commit(out);
            self.oracle.granted = None;
        } else if self.stage == LeaderStage::Established {
            self.abdicate(Abdication::OracleRefused, out);
        }
    }

    /// There is no quorum. Returns whether the oracle may still decide in its place.
    pub(super) fn defer_to_oracle(&mut self, out: &mut Vec<LeaderEffect>) -> bool {
        self.ask_oracle_if_alone(out);
        self.has_oracle()
    }
}
