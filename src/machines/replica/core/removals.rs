//! Bounds the work of recursive removals. Every other write costs in proportion to its length. But 60 bytes can ask for
//! a large subtree again and again, if the removal fails in the end, and a leader that is busy with that falls silent.
//!
//! A *round* lasts from a removal until its commit, so a quorum has answered between two rounds.

use std::collections::BTreeMap;

use ringkeeper_state::mail::Submit;
use ringkeeper_wire::base::{SessionId, Zxid};

/// So many bytes of a request pay for a znode, about as in a multi of deletions.
const BYTES_PER_ZNODE: usize = 8;

#[derive(Default)]
pub struct Removals {
    /// The first removal of this round.
    first: Zxid,
    visited: usize,
    by_session: BTreeMap<SessionId, usize>,
}

impl Removals {
    /// How many znodes the removals of this request may visit. `largest`: those of the largest removal. A round has
    /// three times as many, and the last third is only for each session's first request.
    pub fn allowance(&mut self, submit: &Submit, largest: usize, committed: Zxid) -> usize {
        if self.first <= committed {
            *self = Removals::default();
        }
        let left_of = |times: usize| largest.saturating_mul(times).saturating_sub(self.visited);
        let own = self.by_session.get(&submit.session);
        own.map_or(left_of(3), |own| largest.saturating_sub(*own).min(left_of(2)))
            .max(submit.body.len() / BYTES_PER_ZNODE)
    }

    /// The request has got `zxid`, whether it has failed or not.
    pub fn charge(&mut self, submit: &Submit, visited: usize, zxid: Zxid) {
        if visited > submit.body.len() / BYTES_PER_ZNODE {
            if self.visited == 0 {
                self.first = zxid;
            }
            self.visited += visited;
            *self.by_session.entry(submit.session).or_default() += visited;
        }
    }
}
