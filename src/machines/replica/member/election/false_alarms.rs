//! How long a leader may be silent (`ringkeeper.leaderTimeoutMs`). When a leader that was left turns out to be alive,
//! the next ones get more time, so hosts that stall cause no series of elections. No lease depends on this time.

use ringkeeper_wire::base::{Instant, ServerId, limits};
use ringkeeper_wire::marks::mark;

const FACTOR_MAX: u64 = 4;
const REMEMBERED_MS: u64 = 600_000;

/// A leader that answers later than this was rightly left.
const RETURN_MS: u64 = 5_000;

pub struct FalseAlarms {
    pub configured_ms: u64,
    /// The last leader that was left for its silence, and when that silence began.
    suspect: Option<(ServerId, Instant)>,
    /// The time that leaders get, and until when.
    raised: Option<(u64, Instant)>,
    /// The last tick, if this server led then.
    led_at: Option<Instant>,
    /// The end of its last pause as the leader.
    woke_at: Instant,
}

impl Default for FalseAlarms {
    fn default() -> FalseAlarms {
        FalseAlarms {
            configured_ms: limits::LEADER_TIMEOUT_MS,
            suspect: None,
            raised: None,
            led_at: None,
            woke_at: Instant::default(),
        }
    }
}

impl FalseAlarms {
    pub fn timeout_ms(&self) -> u64 {
        self.raised.map_or(self.configured_ms, |(ms, _)| ms)
    }

    pub fn on_left(&mut self, leader: ServerId, now: Instant) {
        self.suspect = Some((leader, now.minus_ms(self.timeout_ms())));
    }

    pub fn on_notification(&mut self, from: ServerId, now: Instant) {
        if let Some((_, since)) = self.suspect.take_if(|(leader, _)| *leader == from) {
            self.on_silence(now.millis_since(since), now);
        }
    }

    /// A leader learns from its own pauses.
    pub fn tick(&mut self, leads: bool, now: Instant) {
        self.raised.take_if(|(_, until)| now >= *until);
        if let Some(last) = std::mem::replace(&mut self.led_at, leads.then_some(now))
            && now >= last.plus_ms(self.configured_ms)
        {
            self.woke_at = now;
            self.on_silence(now.millis_since(last), now);
        }
    }

    /// Whether this leader has stood still for so long since `led` that its followers may have left.
    #[inline]
    pub fn has_paused_since(&self, led: Instant, now: Instant) -> bool {
        led < self.woke_at || self.led_at.is_some_and(|tick| now >= tick.max(led).plus_ms(self.configured_ms))
    }

    fn on_silence(&mut self, silent_ms: u64, now: Instant) {
        if (self.configured_ms..self.timeout_ms() + RETURN_MS).contains(&silent_ms)
            && mark("a false alarm is remembered")
        {
            let timeout_ms = (2 * silent_ms).min(FACTOR_MAX * self.configured_ms).max(self.timeout_ms());
            self.raised = Some((timeout_ms, now.plus_ms(REMEMBERED_MS)));
        }
    }
}
