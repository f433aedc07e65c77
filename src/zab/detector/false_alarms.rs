//! Raises a learner's timeout for its leader above `ringkeeper.leaderTimeoutMs` after a *false alarm*: the learner left
//! a silent leader, which then turned out to be alive. This keeps stalling hosts from causing repeated elections.

use ringkeeper_wire::base::{Instant, ServerId};
use ringkeeper_wire::marks::mark;

use super::timers::{FALSE_ALARM_MEMORY_MS, FALSE_ALARM_WITHIN_MS};

/// False alarms raise the configured timeout by at most this factor.
const FACTOR_MAX: u64 = 4;

pub struct FalseAlarms {
    /// `ringkeeper.leaderTimeoutMs`.
    configured_ms: u64,
    /// The last leader that was left for its silence, and when that silence began. Cleared by its next notification.
    abandoned_leader: Option<(ServerId, Instant)>,
    /// The timeout after a recent false alarm. Always between `configured_ms` and `FACTOR_MAX` times that.
    raised: Option<RaisedTimeout>,
    /// The time of the last tick, if this server led then.
    last_tick_as_leader: Option<Instant>,
    /// When this server last came out of a pause as the leader.
    pause_ended_at: Instant,
}

#[derive(Clone, Copy)]
struct RaisedTimeout {
    timeout_ms: u64,
    until: Instant,
}

impl FalseAlarms {
    pub fn new(configured_ms: u64) -> FalseAlarms {
        FalseAlarms {
            configured_ms,
            abandoned_leader: None,
            raised: None,
            last_tick_as_leader: None,
            pause_ended_at: Instant::default(),
        }
    }

    pub fn configured_ms(&self) -> u64 {
        self.configured_ms
    }

    pub fn timeout_ms(&self) -> u64 {
        self.raised.map_or(self.configured_ms, |raised| raised.timeout_ms)
    }

    /// Records that this learner has left a silent leader. The silence began one timeout before the learner suspected
    /// it.
    pub fn on_leader_left(&mut self, leader: ServerId, suspected_since: Instant) {
        self.abandoned_leader = Some((leader, suspected_since.minus_ms(self.timeout_ms())));
    }

    /// Handles an election message. If it comes from the leader that was left, that leader is alive after all.
    pub fn on_notification(&mut self, from: ServerId, now: Instant) {
        if let Some((_, silent_since)) = self.abandoned_leader.take_if(|(leader, _)| *leader == from) {
            self.on_silence_ended(now.millis_since(silent_since), now);
        }
    }

    /// Ends an expired raise, and detects pauses of this server while it `leads`. If two ticks are a whole timeout
    /// apart, the followers have seen a silence of that length. This server then raises its own timeout, as they do.
    pub fn tick(&mut self, leads: bool, now: Instant) {
        self.raised.take_if(|raised| now >= raised.until);
        if let Some(last_tick) = self.last_tick_as_leader
            && now >= last_tick.plus_ms(self.configured_ms)
        {
            self.pause_ended_at = now;
            self.on_silence_ended(now.millis_since(last_tick), now);
        }
        self.last_tick_as_leader = leads.then_some(now);
    }

    /// Whether this leader was paused for a whole timeout after the time `quorum_answered_at`. If so, its followers may
    /// have elected another leader.
    #[inline]
    pub fn has_paused_since(&self, quorum_answered_at: Instant, now: Instant) -> bool {
        // `tick` may not have noticed the pause yet, so also check whether a tick is overdue now.
        let is_tick_overdue = |last_tick: Instant| now >= last_tick.max(quorum_answered_at).plus_ms(self.configured_ms);
        quorum_answered_at < self.pause_ended_at || self.last_tick_as_leader.is_some_and(is_tick_overdue)
    }

    /// Raises the timeout to twice the silence, for ten minutes. For example, a silence of 500 ms raises 350 ms to 1 s.
    /// A silence that exceeded the timeout by 5 s or more was a real failure, and changes nothing.
    fn on_silence_ended(&mut self, silent_ms: u64, now: Instant) {
        let is_false_alarm = (self.configured_ms..self.timeout_ms() + FALSE_ALARM_WITHIN_MS).contains(&silent_ms);
        if is_false_alarm && mark("a false alarm is remembered") {
            let timeout_ms = (2 * silent_ms).min(FACTOR_MAX * self.configured_ms).max(self.timeout_ms());
            self.raised = Some(RaisedTimeout { timeout_ms, until: now.plus_ms(FALSE_ALARM_MEMORY_MS) });
        }
    }
}
