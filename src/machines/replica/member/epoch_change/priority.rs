//! Leadership returns to the member with the highest `ringkeeper.leaderPriority` when the ensemble is *calm*: that
//! member and a quorum have been *in step*, not lagging behind the leader, for [`CALM_MS`].

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;
use ringkeeper_zab::detector::timers;

use crate::replica::member::clients::leases::LeaseRequests;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;

/// How long the preferred member must have been in step. The time doubles with each recent hand-over, so a member
/// that fails whenever it leads causes few elections.
const CALM_MS: u64 = 10_000;
const DOUBLINGS_MAX: u32 = 7;
/// After so long without a hand-over, the doubling begins anew.
const REMEMBERED_MS: u64 = 3_600_000;

#[derive(Default)]
pub struct Priority {
    /// This member's `ringkeeper.leaderPriority`. 0 claims nothing.
    pub configured: u8,
    /// This member has handed over for another reason than priority, and claims none until it leads again.
    pub is_waived: bool,
    /// When this member next asks the voters, to know how many it reaches.
    next_question: Instant,
    /// How often this member has handed over for a priority, with less than [`REMEMBERED_MS`] between two times.
    hand_overs: u32,
    last_hand_over: Instant,
    /// The terms to which no quorum has come, since this member last led.
    unattended_terms: u32,
    /// After such a term, the member claims no priority before this.
    stepped_back_until: Instant,
}

impl Priority {
    /// At each tick of a learner: puts its priority into its next requests for a lease. A member that wants to lead
    /// must also show that no follower would be left out, so it counts the voters that it hears.
    pub fn claim(&mut self, requests: &mut LeaseRequests, ensemble: &mut Ensemble, cx: &mut Context<'_>) {
        let now = cx.now.mono;
        let has_stepped_back = || now < self.stepped_back_until && mark("a priority steps back");
        let abstains = self.is_waived || has_stepped_back();
        requests.priority = if abstains { 0 } else { self.configured };
        if requests.priority == 0 || ensemble.settings.observer {
            return;
        }
        if now >= self.next_question {
            self.next_question = now.plus_ms(timers::ASK_AGAIN_MS);
            ensemble.ask_voters(cx);
        }
        ensemble.voting.ask_silent_voters(cx);
        let reached = ensemble.other_voters().filter(|voter| ensemble.voting.mesh().absence(*voter, now).is_none());
        requests.reached_voters = reached.count().try_into().unwrap_or(u8::MAX);
    }

    /// No quorum has come to this member's term (rule P4).
    pub fn step_back(&mut self, now: Instant) {
        self.stepped_back_until = now.plus_ms(timers::no_priority_ms(self.unattended_terms));
        self.unattended_terms = self.unattended_terms.saturating_add(1);
    }

    pub fn on_leading(&mut self) {
        self.unattended_terms = 0;
        self.stepped_back_until = Instant::default();
    }

    /// The member that this leader should hand over to now. `Some` counts as a hand-over, even if that then fails.
    pub fn take_due(&mut self, leader: &Leader, now: Instant) -> Option<ServerId> {
        let since_hand_over_ms = now.millis_since(self.last_hand_over);
        let doublings = if since_hand_over_ms < REMEMBERED_MS { self.hand_overs.min(DOUBLINGS_MAX) } else { 0 };
        let calm_ms = CALM_MS << doublings;
        let successor = leader.preferred_successor(self.configured, calm_ms)?;
        let is_too_soon = doublings > 0 && since_hand_over_ms < calm_ms;
        if is_too_soon || !mark("leadership returns by priority") {
            return None;
        }
        self.hand_overs = doublings + 1;
        self.last_hand_over = now;
        Some(successor)
    }
}
