//! Checks session expiry on a standalone server, to the microsecond: no session ends before its whole timeout has
//! passed in silence, and none lives much longer (invariant 19).
//!
//! Time in which the server is paused must not count as silence of the client. But the server may count a limited part
//! of a pause, so the checker has two clocks:
//!
//! - The slower clock skips the whole pause. It is used to detect late expiry.
//! - The faster clock skips only the part that the server must skip. It is used to detect early expiry.
//!
//! For example, in a 3 s pause of the replica, the slower clock stands still and the faster clock advances 0.25 s.
//!
//! For ensembles, see the less exact `expiry.rs`.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_state::mail::Connect;
use ringkeeper_wire::base::{Origin, SessionId};
use ringkeeper_wire::marks::mark;

use crate::failure::{Failure, violation};

/// How much of a pause a server may count as awake time, in microseconds.
const PAUSE_COUNTED_US: u64 = 250_000;

/// How much later than its timeout plus two ticks a session may expire, to allow for delays and pending writes.
const MARGIN_US: u64 = 3_000_000;

/// The last touch of a session, by both clocks.
#[derive(Debug)]
struct LastTouch {
    /// By the slower clock: when the server last read any bytes of the session.
    slow_clock_us: u64,
    /// By the faster clock: when the last request arrived that keeps it alive.
    fast_clock_us: u64,
    /// While the answer to a handshake is under way, the session may have the old timeout or the new one.
    timeout_min_ms: i32,
    timeout_max_ms: i32,
    /// The connection whose handshake the replica processed last. Its reply has the valid timeout, even if the reply of
    /// another shard arrives later.
    latest: Option<Origin>,
    /// When the session was last touched after being silent for its whole timeout, or 0 if never. At that time, the
    /// server may already have been writing the expiry.
    lapsed_at: u64,
}

/// The part of a server that is paused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Paused {
    Shard,
    /// The replica, whose clock measures the silence, with or without the shards.
    Replica,
}

#[derive(Default)]
pub(super) struct StandaloneExpiryChecker {
    sessions: BTreeMap<i64, LastTouch>,
    /// The handshake times of new sessions that are not committed yet, by the faster clock, oldest first.
    opening: VecDeque<u64>,
    /// The total length of all pauses, in microseconds.
    paused_us: u64,
    /// The part of `paused_us` that the server must not count as silence.
    uncounted_us: u64,
    /// When the current pause ends.
    pause_ends: u64,
    /// The current pause's share of `uncounted_us`.
    current_uncounted_us: u64,
    /// Until this time, an expiry may be delayed because the disk is full.
    disk_full_until: u64,
}

impl StandaloneExpiryChecker {
    /// Returns (slower clock, faster clock).
    ///
    /// `pause` adds a whole pause to the totals when it starts. The part that is still to come is taken out again here,
    /// so that neither clock jumps back. The faster clock runs during the beginning of a pause, and then stops.
    fn clocks(&self, now: u64) -> (u64, u64) {
        let remaining_us = self.pause_ends.saturating_sub(now);
        (now - (self.paused_us - remaining_us), now - (self.uncounted_us - remaining_us.min(self.current_uncounted_us)))
    }

    /// Records a pause of `micros` that starts now.
    pub(super) fn pause(&mut self, micros: u64, paused: Paused, now: u64) {
        self.current_uncounted_us = if paused == Paused::Replica { micros.saturating_sub(PAUSE_COUNTED_US) } else { 0 };
        self.paused_us += micros;
        self.uncounted_us += self.current_uncounted_us;
        self.pause_ends = now + micros;
    }

    /// A fault keeps the journal from getting a segment until this time.
    pub(super) fn on_disk_full(&mut self, until: u64) {
        self.disk_full_until = self.disk_full_until.max(until + MARGIN_US);
    }

    /// The pause under way ends early.
    fn wake(&mut self, now: u64) {
        let remaining_us = self.pause_ends.saturating_sub(now);
        self.paused_us -= remaining_us;
        self.uncounted_us -= remaining_us.min(self.current_uncounted_us);
        (self.pause_ends, self.current_uncounted_us) = (now, 0);
    }

    /// The server starts, with these sessions.
    pub(super) fn begin(&mut self, live_sessions: impl Iterator<Item = (i64, i32)>, now: u64) {
        self.wake(now);
        self.sessions.clear();
        self.opening.clear();
        self.count(live_sessions, now);
        let (_, fast_clock_us) = self.clocks(now);
        self.sessions.values_mut().for_each(|touch| touch.fast_clock_us = fast_clock_us);
    }

    /// Updates the tracked sessions to `live_sessions`, the (id, timeout in milliseconds) of all committed sessions.
    pub(super) fn count(&mut self, live_sessions: impl Iterator<Item = (i64, i32)>, now: u64) {
        let live_sessions: BTreeMap<i64, i32> = live_sessions.collect();
        self.sessions.retain(|session, _| live_sessions.contains_key(session));
        let (slow_clock_us, _) = self.clocks(now);
        // Session ids are issued in the order of the handshakes. So each new session takes the oldest time in
        // `opening`.
        for (session, timeout_ms) in live_sessions {
            let (sessions, opening) = (&mut self.sessions, &mut self.opening);
            sessions.entry(session).or_insert_with(|| LastTouch {
                slow_clock_us,
                fast_clock_us: opening.pop_front().unwrap_or(0),
                timeout_min_ms: timeout_ms,
                timeout_max_ms: timeout_ms,
                latest: None,
                lapsed_at: 0,
            });
        }
    }

    /// A request that keeps the session alive has arrived, and nothing keeps the server from reading it.
    pub(super) fn on_request(&mut self, session: i64, now: u64) {
        let (_, fast_clock_us) = self.clocks(now);
        let Some(touch) = self.sessions.get_mut(&session) else { return };
        if fast_clock_us.saturating_sub(touch.fast_clock_us) >= touch.timeout_min_ms as u64 * 1000 {
            touch.lapsed_at = now;
        }
        touch.fast_clock_us = touch.fast_clock_us.max(fast_clock_us);
    }

    /// The server reads any bytes of the session, or a handshake for it.
    pub(super) fn on_read(&mut self, session: i64, now: u64) {
        let (slow_clock_us, _) = self.clocks(now);
        if let Some(touch) = self.sessions.get_mut(&session) {
            touch.slow_clock_us = touch.slow_clock_us.max(slow_clock_us);
        }
    }

    /// The replica takes a handshake.
    pub(super) fn on_connect(&mut self, connect: &Connect, now: u64) {
        let (_, fast_clock_us) = self.clocks(now);
        if connect.session == SessionId::NONE {
            self.opening.push_back(fast_clock_us);
        } else if let Some(touch) = self.sessions.get_mut(&connect.session.0) {
            touch.timeout_min_ms = touch.timeout_min_ms.min(connect.timeout_ms);
            touch.timeout_max_ms = touch.timeout_max_ms.max(connect.timeout_ms);
            touch.latest = Some(connect.origin);
        }
    }

    /// Records the negotiated timeout, unless the replica has processed a later handshake for the session.
    pub(super) fn on_granted(&mut self, session: i64, origin: Origin, timeout_ms: i32, now: u64) {
        self.on_read(session, now);
        let Some(touch) = self.sessions.get_mut(&session) else { return };
        if touch.latest.is_none_or(|latest| latest == origin) {
            (touch.timeout_min_ms, touch.timeout_max_ms) = (timeout_ms, timeout_ms);
        }
    }

    /// Checks a session that the server expires.
    pub(super) fn check_expiry(&self, session: i64, now: u64) -> Result<(), Failure> {
        let Some(touch) = self.sessions.get(&session) else { return Ok(()) };
        let (_, fast_clock_us) = self.clocks(now);
        let silent_us = fast_clock_us.saturating_sub(touch.fast_clock_us);
        // The last touch came too late to stop an expiry that was already being written.
        let was_already_expiring = touch.lapsed_at > 0 && now - touch.lapsed_at < MARGIN_US;
        if silent_us < touch.timeout_min_ms as u64 * 1000 && !was_already_expiring {
            return Err(violation!(
                [19],
                "session {session:#x} expired after {} of {} ms of silence",
                silent_us / 1000,
                touch.timeout_min_ms
            ));
        }
        Ok(())
    }

    /// Checks, while the server runs, that no session has been silent for too long.
    pub(super) fn check_overdue(&self, tick_ms: i32, now: u64) -> Result<(), Failure> {
        let (slow_clock_us, _) = self.clocks(now);
        let slack_us = 2 * tick_ms as u64 * 1000 + MARGIN_US;
        for (session, touch) in &self.sessions {
            let silent_us = slow_clock_us.saturating_sub(touch.slow_clock_us);
            if silent_us > touch.timeout_max_ms as u64 * 1000 + slack_us
                && !(now < self.disk_full_until && mark("an expiry waits for room in the journal"))
            {
                return Err(violation!(
                    [19],
                    "session {session:#x} lives after {} ms of silence, its timeout is {} ms",
                    silent_us / 1000,
                    touch.timeout_max_ms
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn touched_at(now: u64) -> StandaloneExpiryChecker {
        let mut checker = StandaloneExpiryChecker::default();
        checker.begin([(7, 1000)].into_iter(), now);
        checker
    }

    #[test]
    fn a_session_ends_after_its_timeout_and_not_before() {
        let mut checker = touched_at(1_000_000);
        assert!(checker.check_expiry(7, 1_999_000).is_err());
        assert!(checker.check_expiry(7, 2_000_000).is_ok());
        checker.on_request(7, 1_500_000);
        assert!(checker.check_expiry(7, 2_000_000).is_err());
        checker.on_read(7, 1_500_000);
        assert!(checker.check_overdue(100, 5_700_000).is_ok());
        assert!(checker.check_overdue(100, 5_700_001).is_err());
    }

    #[test]
    fn a_pause_of_the_server_is_no_silence() {
        let mut checker = touched_at(1_000_000);
        checker.pause(3_000_000, Paused::Replica, 1_000_000);
        assert!(checker.check_expiry(7, 4_000_000).is_err(), "it may count a quarter of a second");
        assert!(checker.check_expiry(7, 4_750_000).is_ok());
        let mut checker = touched_at(1_000_000);
        checker.pause(3_000_000, Paused::Shard, 1_000_000);
        assert!(checker.check_expiry(7, 2_000_000).is_ok(), "only a shard slept");
        checker.wake(1_500_000);
        assert_eq!(checker.clocks(2_000_000), (1_500_000, 2_000_000));
    }
}
