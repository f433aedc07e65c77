//! How long a leader may be silent before a learner suspects it.
//!
//! A ringkeeper leader pings often. It serves clients only under a lease, which runs out soon after a quorum stops
//! answering. So replacing it early is safe, and the default timeout is 350 ms. A leader without leases keeps serving
//! until `syncLimit`, so the learner must wait that long.
//!
//! The limit adapts: on machines so busy that the leader stalls now and then, it grows with the stalls. Only time in
//! which this server was running counts as silence, because after a pause of our own the leader's bytes are waiting to
//! be read.

use std::collections::VecDeque;

use ringkeeper_wire::base::Instant;

use super::timers::{LATE_PINGS_TIMEOUT_MS, OWN_PAUSE_MS};
use crate::sessions::Ability;

/// The limit is the larger of these multiples of the median gap between pings and of the worst recent gap.
const MEDIAN_GAP_FACTOR: u64 = 7;
const WORST_GAP_FACTOR: u64 = 3;

/// Each ping reduces the worst gap by 1/512. With a ping every 50 ms, that halves it within twenty seconds.
const DECAY_DIVISOR: u64 = 512;

/// How many gaps between pings are kept, and how many are needed for a median.
const GAPS_MAX: usize = 9;
const GAPS_MIN: usize = 2; // Of two, the longer counts: after a stall the first pings may come at once.

#[derive(Debug)]
pub(crate) struct LeaderTimeout {
    /// `syncLimit`: the highest limit.
    pub sync_ms: u64,
    /// The latest gaps between pings, at most `GAPS_MAX`. Their median ignores both a stall and the burst of late pings
    /// after it.
    gaps_us: VecDeque<u64>,
    /// The longest recent gap. It decays with each ping.
    worst_gap_us: u64,
    /// When the last ping arrived. `None` until the first ping after synchronization.
    last_ping: Option<Instant>,
    /// The time up to which `silent_ms` is counted.
    last_check: Instant,
    /// The time since the leader's last bytes, without this server's own pauses.
    silent_ms: u64,
}

impl LeaderTimeout {
    pub(crate) fn new(sync_ms: u64, now: Instant) -> LeaderTimeout {
        LeaderTimeout {
            sync_ms,
            gaps_us: VecDeque::new(),
            worst_gap_us: 0,
            last_ping: None,
            last_check: now,
            silent_ms: 0,
        }
    }

    /// Synchronization is over: pings come from now on.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.last_ping = None;
        self.on_received(now);
    }

    pub(crate) fn on_received(&mut self, now: Instant) {
        self.silent_ms = 0;
        self.last_check = now;
    }

    pub(crate) fn on_ping(&mut self, now: Instant) {
        if let Some(last) = self.last_ping.replace(now) {
            let gap = now.micros_since(last);
            if self.gaps_us.len() == GAPS_MAX {
                self.gaps_us.pop_front();
            }
            self.gaps_us.push_back(gap);
            self.worst_gap_us = gap.max(self.worst_gap_us - self.worst_gap_us / DECAY_DIVISOR);
        }
    }

    /// How long the leader has been silent while this server was running. Call it about every 100 ms.
    pub(crate) fn silent_ms(&mut self, now: Instant) -> u64 {
        // If more than `OWN_PAUSE_MS` has passed since the last check, this server was paused. The excess does not
        // count.
        self.silent_ms += now.millis_since(self.last_check).min(OWN_PAUSE_MS);
        // Less than a millisecond was counted as 0, so leave it for the next call.
        if now.millis_since(self.last_check) > 0 {
            self.last_check = now;
        }
        self.silent_ms
    }

    /// The silence at the last check. Zero if it is no longer than an ordinary gap between pings.
    pub(crate) fn unusual_silence_ms(&self, leader: Ability) -> u64 {
        if self.silent_ms > self.limit_ms(LATE_PINGS_TIMEOUT_MS, leader) { self.silent_ms } else { 0 }
    }

    /// How long the leader may be silent. Late pings raise the limit to at most 1 s (`LATE_PINGS_TIMEOUT_MS`). That
    /// value also applies until enough pings have been measured.
    ///
    /// `timeout_min_ms` is the lowest limit: `ringkeeper.leaderTimeoutMs`, or more after a false alarm.
    pub(crate) fn limit_ms(&self, timeout_min_ms: u64, leader: Ability) -> u64 {
        if leader == Ability::PlainZab {
            return self.sync_ms;
        }
        if self.gaps_us.len() < GAPS_MIN {
            return LATE_PINGS_TIMEOUT_MS.max(timeout_min_ms).min(self.sync_ms);
        }
        let mut gaps: Vec<u64> = self.gaps_us.iter().copied().collect();
        gaps.sort_unstable();
        let median_ms = gaps[gaps.len() / 2] / 1000;
        (MEDIAN_GAP_FACTOR * median_ms)
            .max(WORST_GAP_FACTOR * self.worst_gap_us / 1000)
            .min(LATE_PINGS_TIMEOUT_MS)
            .max(timeout_min_ms)
            .min(self.sync_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(ms * 1000)
    }

    fn after_pings(every_ms: u64) -> LeaderTimeout {
        let mut timeout = LeaderTimeout::new(10_000, at(0));
        for n in 1..=20 {
            timeout.on_received(at(n * every_ms));
            timeout.on_ping(at(n * every_ms));
        }
        timeout
    }

    #[test]
    fn a_ringkeeper_leader_times_out_soon_and_a_plain_zab_one_only_at_sync_limit() {
        assert_eq!(after_pings(50).limit_ms(350, Ability::Full), 350);
        assert_eq!([50, 1_000].map(|every_ms| after_pings(every_ms).limit_ms(350, Ability::PlainZab)), [10_000; 2]);
        assert_eq!(LeaderTimeout::new(10_000, at(0)).limit_ms(350, Ability::Full), 1_000);
    }

    #[test]
    fn a_stall_raises_the_limit_for_a_while_and_the_burst_behind_it_does_not() {
        let mut timeout = after_pings(50);
        for late in [200, 201, 202] {
            timeout.on_ping(at(20 * 50 + late));
        }
        assert!((590..=600).contains(&timeout.limit_ms(350, Ability::Full)));
        for n in 1..=600 {
            timeout.on_ping(at(20 * 50 + 202 + n * 50));
        }
        assert_eq!(timeout.limit_ms(350, Ability::Full), 350);
        timeout.on_ping(at(200_000));
        assert_eq!(timeout.limit_ms(350, Ability::Full), 1_000);
    }

    #[test]
    fn our_own_pause_is_not_the_leaders_silence() {
        let mut timeout = after_pings(100);
        assert_eq!(timeout.silent_ms(at(62_000)), OWN_PAUSE_MS);
        for n in 1..=5 {
            assert_eq!(timeout.silent_ms(at(62_000 + n * 100)), OWN_PAUSE_MS + n * 100);
        }
        timeout.on_received(at(62_600));
        assert_eq!(timeout.silent_ms(at(62_700)), 100);
    }
}
