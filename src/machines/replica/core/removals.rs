//! Limits the work of *recursive removals*, ClickHouse Keeper's operation that deletes a whole subtree.
//!
//! Other writes cost time in proportion to their length. But a removal of 60 bytes can walk a large subtree, and can be
//! repeated if it then fails. A leader that is busy with such requests would stop pinging its followers.
//!
//! So removals share a budget of znodes per wave. A wave ends only with a commit, which ensures that the leader
//! exchanges packets with a quorum between rounds.

use std::collections::BTreeMap;

use ringkeeper_state::mail::Submit;
use ringkeeper_wire::base::{SessionId, Zxid};

/// A request may always visit one znode per this many bytes of its length, much like a multi of deletions.
const BYTES_PER_ZNODE: usize = 8;

#[derive(Default)]
pub(super) struct Removals {
    /// The zxid of this wave's first removal. The wave ends when that zxid is committed.
    wave_start_zxid: Zxid,
    /// The number of znodes visited in this wave. Equals the sum of `by_session`.
    visited: usize,
    by_session: BTreeMap<SessionId, usize>,
}

impl Removals {
    /// Returns how many znodes this request may visit.
    ///
    /// With `removal_znodes_max` = 1000, a wave's budget is 3000 znodes. A session's first request may use whatever is
    /// left of that. Its further requests stop when the session has used 1000, or the wave has used 2000. So sessions
    /// that repeat requests always leave a third of the budget to the others.
    pub(super) fn allowance(&mut self, submit: &Submit, removal_znodes_max: usize, committed: Zxid) -> usize {
        debug_assert_eq!(self.visited == 0, self.by_session.is_empty(), "each visit is charged to a session");
        if self.wave_start_zxid <= committed {
            *self = Removals::default();
        }
        let remaining_budget =
            |removal_count: usize| removal_znodes_max.saturating_mul(removal_count).saturating_sub(self.visited);
        let visited_by_session = self.by_session.get(&submit.session);
        visited_by_session
            .map_or(remaining_budget(3), |visited_by_session| {
                removal_znodes_max.saturating_sub(*visited_by_session).min(remaining_budget(2))
            })
            .max(submit.body.len() / BYTES_PER_ZNODE)
    }

    /// Charges the visited znodes to the wave, even if the request has failed. `zxid` is the request's zxid.
    pub(super) fn charge(&mut self, submit: &Submit, visited: usize, zxid: Zxid) {
        // A request that stayed within the allowance for its own length is free.
        if visited > submit.body.len() / BYTES_PER_ZNODE {
            if self.visited == 0 {
                self.wave_start_zxid = zxid;
            }
            self.visited += visited;
            *self.by_session.entry(submit.session).or_default() += visited;
        }
    }
}
