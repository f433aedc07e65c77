//! How long a leader may be silent before it is left.
//!
//! A leader of ours speaks often, and its clients are served on a lease, so it is left after a third of a second. One that knows no
//! leases serves on until `syncLimit`, and is waited for as long. The limit follows the stalls, too: where the machines are so busy that a leader is silent for a moment now and then,
//! followers have the patience for it. Only time in which we could hear counts: after a pause of our own the bytes are
//! waiting to be read.

use std::collections::VecDeque;

use ringkeeper_wire::base::Instant;

/// A silence this many times as long as usual is no accident, unless there were long silences of late.
const TIMES: u64 = 7;
const TIMES_WORST: u64 = 3;

/// With each ping this part of the worst silence is forgotten: half of it within twenty seconds.
const FORGOTTEN_PART: u64 = 512;

/// How many distances between pings are remembered, and how many are needed to know the cadence.
const GAPS_MAX: usize = 9;
const GAPS_MIN: usize = 2; // The longer of the two counts: after a stall the first pings may come at once.

/// Never hasty: on a quiet machine this is long, and stalls make it longer, up to a second.
const LIMIT_MIN_MS: u64 = 350;
const LIMIT_OF_STALLS_MS: u64 = 1_000;

/// A step of the clock counts for no more than this: longer ones are our own pauses.
const STEP_MAX_MS: u64 = 150;

#[derive(Debug)]
pub struct Cadence {
    sync_ms: u64,
    /// The latest distances of pings, in microseconds. Their median is the cadence: a stall, and the burst of late
    /// pings behind it, are neither.
    gaps_us: VecDeque<u64>,
    /// The longest distance of late, in microseconds; it fades.
    worst_us: u64,
    last_ping: Option<Instant>,
    last_look: Instant,
    silent_ms: u64,
}

impl Cadence {
    pub fn new(sync_ms: u64, now: Instant) -> Cadence {
        Cadence { sync_ms, gaps_us: VecDeque::new(), worst_us: 0, last_ping: None, last_look: now, silent_ms: 0 }
    }

    /// Synchronized: pings come from now on.
    pub fn begin(&mut self, now: Instant) {
        self.last_ping = None;
        self.heard(now);
    }

    /// Bytes of the leader came.
    pub fn heard(&mut self, now: Instant) {
        self.silent_ms = 0;
        self.last_look = now;
    }

    /// A ping came.
    pub fn spoke(&mut self, now: Instant) {
        if let Some(last) = self.last_ping.replace(now) {
            let gap = now.micros_since(last);
            if self.gaps_us.len() == GAPS_MAX {
                self.gaps_us.pop_front();
            }
            self.gaps_us.push_back(gap);
            self.worst_us = gap.max(self.worst_us - self.worst_us / FORGOTTEN_PART);
        }
    }

    /// Milliseconds of silence, as far as we were awake for it. Call it every 100 ms or so.
    pub fn silent_ms(&mut self, now: Instant) -> u64 {
        self.silent_ms += now.millis_since(self.last_look).min(STEP_MAX_MS);
        if now.millis_since(self.last_look) > 0 {
            self.last_look = now;
        }
        self.silent_ms
    }

    /// `is_foreign`: the leader has shown that it knows no leases.
    pub fn limit_ms(&self, is_foreign: bool) -> u64 {
        if is_foreign {
            return self.sync_ms;
        }
        if self.gaps_us.len() < GAPS_MIN {
            return LIMIT_OF_STALLS_MS.min(self.sync_ms);
        }
        let mut gaps: Vec<u64> = self.gaps_us.iter().copied().collect();
        gaps.sort_unstable();
        let usual_ms = gaps[gaps.len() / 2] / 1000;
        (TIMES * usual_ms)
            .max(TIMES_WORST * self.worst_us / 1000)
            .clamp(LIMIT_MIN_MS, LIMIT_OF_STALLS_MS)
            .min(self.sync_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant(ms * 1000)
    }

    fn after_pings(every_ms: u64) -> Cadence {
        let mut cadence = Cadence::new(10_000, at(0));
        for n in 1..=20 {
            cadence.heard(at(n * every_ms));
            cadence.spoke(at(n * every_ms));
        }
        cadence
    }

    #[test]
    fn a_talkative_leader_is_missed_soon_and_one_of_the_reference_only_at_its_limit() {
        assert_eq!(after_pings(50).limit_ms(false), 350);
        assert_eq!([50, 1_000].map(|every_ms| after_pings(every_ms).limit_ms(true)), [10_000; 2]);
        assert_eq!(Cadence::new(10_000, at(0)).limit_ms(false), 1_000);
    }

    #[test]
    fn a_stall_gives_patience_for_a_while_and_the_burst_behind_it_none() {
        let mut cadence = after_pings(50);
        for late in [200, 201, 202] {
            cadence.spoke(at(20 * 50 + late));
        }
        assert!((590..=600).contains(&cadence.limit_ms(false)));
        for n in 1..=600 {
            cadence.spoke(at(20 * 50 + 202 + n * 50));
        }
        assert_eq!(cadence.limit_ms(false), 350);
        cadence.spoke(at(200_000));
        assert_eq!(cadence.limit_ms(false), 1_000);
    }

    #[test]
    fn our_own_pause_is_not_the_leaders_silence() {
        let mut cadence = after_pings(100);
        assert_eq!(cadence.silent_ms(at(62_000)), STEP_MAX_MS);
        for n in 1..=5 {
            assert_eq!(cadence.silent_ms(at(62_000 + n * 100)), STEP_MAX_MS + n * 100);
        }
        cadence.heard(at(62_600));
        assert_eq!(cadence.silent_ms(at(62_700)), 100);
    }
}
