//! Hands leadership to the member with the highest `ringkeeper.leaderPriority`, once that member and a quorum have been
//! in sync with the leader for [`STABLE_MS`].

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::timers;

use crate::replica::member::clients::leases::LeaseRequests;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;

/// How long the preferred member must have been in sync. The time doubles with each recent handover, so a member
/// that fails whenever it leads causes few elections.
const STABLE_MS: u64 = 10_000;
const DOUBLINGS_MAX: u32 = 7;
/// After this long without a handover, the doubling is reset.
const BACKOFF_RESET_MS: u64 = 3_600_000;

#[derive(Default)]
pub(crate) struct Priority {
    /// This member's `ringkeeper.leaderPriority`. 0 claims nothing.
    pub configured: u8,
    /// This member gave up the leadership for a reason other than priority, such as an operator's command. It claims no
    /// priority until it leads again, because it would otherwise undo that handover.
    pub is_waived: bool,
    /// When this member next asks the voters, to know how many it reaches.
    next_voter_poll_at: Instant,
    /// The number of recent handovers for priority, each within [`BACKOFF_RESET_MS`] of the previous. At most
    /// `DOUBLINGS_MAX + 1`.
    recent_handover_count: u32,
    /// The time of the last such handover.
    last_handover: Instant,
    /// How often this member was chosen as leader and no quorum connected to it. Reset when it establishes an epoch.
    terms_without_quorum: u32,
    /// After such a failure, the member claims no priority until this time.
    suspended_until: Instant,
}

impl Priority {
    /// Called at each tick of a learner, to put its priority into its lease requests. Also counts the voters that it
    /// reaches, so that the leader can check that a handover would exclude no follower.
    pub(crate) fn claim(&mut self, requests: &mut LeaseRequests, ensemble: &mut Ensemble, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        let is_suspended = || now < self.suspended_until && mark("a priority is suspended");
        let abstains = self.is_waived || is_suspended();
        requests.priority = if abstains { 0 } else { self.configured };
        if requests.priority == 0 || ensemble.settings.observer {
            return;
        }
        if now >= self.next_voter_poll_at {
            self.next_voter_poll_at = now.plus_ms(timers::ASK_AGAIN_MS);
            ensemble.ask_voters_for_leader(cx);
        }
        ensemble.voting.ask_silent_voters(cx);
        let reached = ensemble.other_voters().filter(|voter| ensemble.voting.mesh().absence(*voter, now).is_none());
        requests.reached_voters = reached.count().try_into().unwrap_or(u8::MAX);
    }

    /// Rule P2: if no quorum connected to this member as leader, it claims no priority for a time that doubles with
    /// each failure.
    pub(crate) fn suspend(&mut self, now: Instant) {
        self.suspended_until = now.plus_ms(timers::no_priority_ms(self.terms_without_quorum));
        self.terms_without_quorum = self.terms_without_quorum.saturating_add(1);
    }

    pub(crate) fn on_leading(&mut self) {
        self.terms_without_quorum = 0;
        self.suspended_until = Instant::default();
    }

    /// The member that this leader should hand over to now. `Some` counts as a handover, even if that then fails.
    pub(crate) fn take_due(&mut self, leader: &Leader, now: Instant) -> Option<ServerId> {
        let since_handover_ms = now.millis_since(self.last_handover);
        let doublings =
            if since_handover_ms < BACKOFF_RESET_MS { self.recent_handover_count.min(DOUBLINGS_MAX) } else { 0 };
        let stable_ms = STABLE_MS << doublings;
        let successor = leader.preferred_successor(self.configured, stable_ms)?;
        let is_too_soon = doublings > 0 && since_handover_ms < stable_ms;
        if is_too_soon || !mark("leadership returns by priority") {
            return None;
        }
        self.recent_handover_count = doublings + 1;
        self.last_handover = now;
        Some(successor)
    }
}
