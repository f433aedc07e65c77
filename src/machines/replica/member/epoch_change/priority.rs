//! Leadership returns to the member with the highest `ringkeeper.leaderPriority` when the ensemble is calm.

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;

/// How long the preferred member must have been in step. The time doubles with each recent hand-over, so a member
/// that fails whenever it leads causes few elections.
const CALM_MS: u64 = 10_000;
const DOUBLINGS_MAX: u32 = 7;
const REMEMBERED_MS: u64 = 3_600_000;

/// Doubles with each term to which no quorum comes.
const STEP_BACK_MS: u64 = 30_000;

#[derive(Default)]
pub struct Priority {
    pub configured: u8,
    /// The operator has moved leadership away from this member, and it has not led since.
    pub is_waived: bool,
    /// When this member next asks the voters, to know how many it reaches.
    pub next_question: Instant,
    hand_overs: u32,
    last_hand_over: Instant,
    /// The terms to which no quorum has come, since this member last led.
    unattended_terms: u32,
    /// After such a term, the member claims no priority before this.
    stepped_back_until: Instant,
}

impl Priority {
    /// As this member tells its leader.
    pub fn claimed(&self, now: Instant) -> u8 {
        if self.is_waived || now < self.stepped_back_until && mark("a priority steps back") {
            0
        } else {
            self.configured
        }
    }

    /// No quorum has come to this member's term.
    pub fn step_back(&mut self, now: Instant) {
        self.stepped_back_until = now.plus_ms(STEP_BACK_MS << self.unattended_terms);
        self.unattended_terms = (self.unattended_terms + 1).min(DOUBLINGS_MAX);
    }

    pub fn on_leading(&mut self) {
        self.unattended_terms = 0;
        self.stepped_back_until = Instant::default();
    }

    /// The member that this leader should hand over to now.
    pub fn take_due(&mut self, leader: &Leader, now: Instant) -> Option<ServerId> {
        let since_ms = now.millis_since(self.last_hand_over);
        let recent = if since_ms < REMEMBERED_MS { self.hand_overs.min(DOUBLINGS_MAX) } else { 0 };
        let successor = leader.preferred_successor(self.configured, CALM_MS << recent)?;
        if recent > 0 && since_ms < CALM_MS << recent || !mark("leadership returns by priority") {
            return None;
        }
        (self.hand_overs, self.last_hand_over) = (recent + 1, now);
        Some(successor)
    }
}
