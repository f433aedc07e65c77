//! How long a lone server has heard nothing of a session, to the microsecond: no session ends before its whole timeout has
//! passed in silence, and none lives much longer (invariant 19).
//!
//! Time in which the server itself stands still is no silence. How much of a pause it may count is up to the server, within
//! limits, so there are two clocks: one counts all of a pause as deafness, the other only what must be. In an ensemble word of a
//! session needs its time to the leader; `expiry` judges that, less exactly.

use std::collections::{BTreeMap, VecDeque};

use ringkeeper_state::mail::Connect;
use ringkeeper_wire::base::{Origin, SessionId};

/// What a server may count of a pause as time in which it heard, in microseconds.
const PAUSE_COUNTED_US: u64 = 250_000;

/// Silence beyond the timeout and two ticks that is the world's: lags, ticks and writes on their way.
const MARGIN_US: u64 = 3_000_000;

/// How a session has been heard.
#[derive(Debug)]
struct Heard {
    /// By the slower clock: when the server read something of it.
    least: u64,
    /// By the faster clock: when the last request arrived that keeps it alive.
    most: u64,
    /// While the answer to a handshake is under way, the session may have the old timeout or the new one.
    timeout_least_ms: i32,
    timeout_most_ms: i32,
    /// The connection whose handshake the replica took last: its answer tells the timeout. Answers of different shards may
    /// overtake each other.
    latest: Option<Origin>,
    /// When it was heard after a silence as long as its timeout: its end may have been on its way to the disk already.
    /// Microseconds; 0 if never.
    lapsed_at: u64,
}

#[derive(Default)]
pub struct Silence {
    sessions: BTreeMap<i64, Heard>,
    /// When the replica took the handshakes of sessions whose beginning is not committed yet, by the faster clock, in order.
    opening: VecDeque<u64>,
    /// Microseconds in which some part of the server stood still: all of them, and those that it may not count as heard.
    deaf: u64,
    deaf_most: u64,
    /// When the pause under way ends, and what of it is in `deaf_most`.
    pause_ends: u64,
    pause_deaf_most: u64,
}

impl Silence {
    /// Both clocks, the slower first. Neither ever goes back: of a pause that is under way only what has passed counts as deaf,
    /// and for the faster clock as if the part that may count as heard came first.
    fn clocks(&self, now: u64) -> (u64, u64) {
        let to_come = self.pause_ends.saturating_sub(now);
        (now - (self.deaf - to_come), now - (self.deaf_most - to_come.min(self.pause_deaf_most)))
    }

    /// A part of the server stands still from now on. `stops_clock`: the replica does, by whose clock silence is measured.
    pub fn pause(&mut self, micros: u64, stops_clock: bool, now: u64) {
        self.pause_deaf_most = if stops_clock { micros.saturating_sub(PAUSE_COUNTED_US) } else { 0 };
        self.deaf += micros;
        self.deaf_most += self.pause_deaf_most;
        self.pause_ends = now + micros;
    }

    /// The pause under way ends early.
    fn wake(&mut self, now: u64) {
        let to_come = self.pause_ends.saturating_sub(now);
        self.deaf -= to_come;
        self.deaf_most -= to_come.min(self.pause_deaf_most);
        (self.pause_ends, self.pause_deaf_most) = (now, 0);
    }

    /// A life of the server begins, with these sessions.
    pub fn begin(&mut self, living: impl Iterator<Item = (i64, i32)>, now: u64) {
        self.wake(now);
        self.sessions.clear();
        self.opening.clear();
        self.count(living, now);
        let (_, most) = self.clocks(now);
        self.sessions.values_mut().for_each(|heard| heard.most = most);
    }

    /// These sessions live, as the commit order has it.
    pub fn count(&mut self, living: impl Iterator<Item = (i64, i32)>, now: u64) {
        let living: BTreeMap<i64, i32> = living.collect();
        self.sessions.retain(|session, _| living.contains_key(session));
        let (least, _) = self.clocks(now);
        // In the order of their ids, which is that of their handshakes.
        for (session, timeout_ms) in living {
            let (sessions, opening) = (&mut self.sessions, &mut self.opening);
            sessions.entry(session).or_insert_with(|| Heard {
                least,
                most: opening.pop_front().unwrap_or(0),
                timeout_least_ms: timeout_ms,
                timeout_most_ms: timeout_ms,
                latest: None,
                lapsed_at: 0,
            });
        }
    }

    /// A request that keeps the session alive has arrived, and nothing keeps the server from reading it.
    pub fn on_request(&mut self, session: i64, now: u64) {
        let (_, most) = self.clocks(now);
        let Some(heard) = self.sessions.get_mut(&session) else { return };
        if most.saturating_sub(heard.most) >= heard.timeout_least_ms as u64 * 1000 {
            heard.lapsed_at = now;
        }
        heard.most = heard.most.max(most);
    }

    /// The server reads something of the session, or a handshake that claims it.
    pub fn on_read(&mut self, session: i64, now: u64) {
        let (least, _) = self.clocks(now);
        if let Some(heard) = self.sessions.get_mut(&session) {
            heard.least = heard.least.max(least);
        }
    }

    /// The replica takes a handshake.
    pub fn on_connect(&mut self, connect: &Connect, now: u64) {
        let (_, most) = self.clocks(now);
        if connect.session == SessionId::NONE {
            self.opening.push_back(most);
        } else if let Some(heard) = self.sessions.get_mut(&connect.session.0) {
            heard.timeout_least_ms = heard.timeout_least_ms.min(connect.timeout_ms);
            heard.timeout_most_ms = heard.timeout_most_ms.max(connect.timeout_ms);
            heard.latest = Some(connect.origin);
        }
    }

    /// The session is this connection's, with the timeout it negotiated; unless another was later.
    pub fn on_granted(&mut self, session: i64, origin: Origin, timeout_ms: i32, now: u64) {
        self.on_read(session, now);
        let Some(heard) = self.sessions.get_mut(&session) else { return };
        if heard.latest.is_none_or(|latest| latest == origin) {
            (heard.timeout_least_ms, heard.timeout_most_ms) = (timeout_ms, timeout_ms);
        }
    }

    /// The server ends a session that nobody asked it to end.
    pub fn judge_end(&self, session: i64, now: u64) -> Result<(), String> {
        let Some(heard) = self.sessions.get(&session) else { return Ok(()) };
        let (_, most) = self.clocks(now);
        let silent_us = most.saturating_sub(heard.most);
        let on_its_way = heard.lapsed_at > 0 && now - heard.lapsed_at < MARGIN_US;
        if silent_us < heard.timeout_least_ms as u64 * 1000 && !on_its_way {
            return Err(format!(
                "session {session:#x} expired after {} of {} ms of silence (invariant 19)",
                silent_us / 1000,
                heard.timeout_least_ms
            ));
        }
        Ok(())
    }

    /// The server is awake: whoever has been silent for too long must be gone.
    pub fn judge_living(&self, tick_ms: i32, now: u64) -> Result<(), String> {
        let (least, _) = self.clocks(now);
        let slack_us = 2 * tick_ms as u64 * 1000 + MARGIN_US;
        for (session, heard) in &self.sessions {
            let silent_us = least.saturating_sub(heard.least);
            if silent_us > heard.timeout_most_ms as u64 * 1000 + slack_us {
                return Err(format!(
                    "session {session:#x} lives after {} ms of silence, its timeout is {} ms (invariant 19)",
                    silent_us / 1000,
                    heard.timeout_most_ms
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard_at(now: u64) -> Silence {
        let mut silence = Silence::default();
        silence.begin([(7, 1000)].into_iter(), now);
        silence
    }

    #[test]
    fn a_session_ends_after_its_timeout_and_not_before() {
        let mut silence = heard_at(1_000_000);
        assert!(silence.judge_end(7, 1_999_000).is_err());
        assert!(silence.judge_end(7, 2_000_000).is_ok());
        silence.on_request(7, 1_500_000);
        assert!(silence.judge_end(7, 2_000_000).is_err());
        silence.on_read(7, 1_500_000);
        assert!(silence.judge_living(100, 5_700_000).is_ok());
        assert!(silence.judge_living(100, 5_700_001).is_err());
    }

    #[test]
    fn a_server_that_slept_has_not_heard_anybody_fall_silent() {
        let mut silence = heard_at(1_000_000);
        silence.pause(3_000_000, true, 1_000_000);
        assert!(silence.judge_end(7, 4_000_000).is_err(), "it may count a quarter of a second");
        assert!(silence.judge_end(7, 4_750_000).is_ok());
        let mut silence = heard_at(1_000_000);
        silence.pause(3_000_000, false, 1_000_000);
        assert!(silence.judge_end(7, 2_000_000).is_ok(), "only a shard slept");
        silence.wake(1_500_000);
        assert_eq!(silence.clocks(2_000_000), (1_500_000, 2_000_000));
    }
}
