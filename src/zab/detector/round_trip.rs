//! Estimates the round-trip time to one peer, from the duration of dials and of answers to requests.

use ringkeeper_wire::marks::mark;

use super::timers::{OWN_PAUSE_MS, PING_MS, SYN_RETRY_MS};

/// A dial takes one round trip for TCP, and one for TLS.
const ROUND_TRIPS_PER_DIAL: u64 = 2;

/// A slower answer moves [`RoundTrip::recent_us`] by this fraction of the difference.
const RISE_DIVISOR: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct RoundTrip {
    /// The shortest sample, which estimates the round trip without queueing. Never increases.
    shortest_us: Option<u64>,
    /// `shortest_us` is the least of two samples or more.
    has_two_samples: bool,
    /// The recent round trip, including queueing. It rises slowly and falls at once, so that a busy moment does not
    /// make the peer look far away.
    recent_us: Option<u64>,
}

impl RoundTrip {
    pub(crate) fn on_dial(&mut self, took_ms: u64) {
        // If the first SYN is lost, the kernel resends it after a second. Such a dial says nothing about the round
        // trip, so ignore it. The retry can appear slightly early on our clock, so `PING_MS` (50 ms) serves as a
        // margin.
        let has_lost_syn =
            took_ms >= SYN_RETRY_MS || took_ms >= SYN_RETRY_MS - PING_MS && mark("an early second SYN is no distance");
        if !has_lost_syn {
            self.add_sample(took_ms * 1000 / ROUND_TRIPS_PER_DIAL);
        }
    }

    pub(crate) fn on_answer(&mut self, took_us: u64) {
        // An answer may have waited in a queue for seconds. So it can lower `shortest_us`, but is never the first
        // sample.
        if self.shortest_us.is_some_and(|shortest_us| took_us < shortest_us) {
            self.add_sample(took_us);
        }
        self.recent_us = Some(match self.recent_us.or(self.shortest_us) {
            Some(recent_us) if recent_us < took_us => recent_us + (took_us - recent_us) / RISE_DIVISOR,
            _ => took_us,
        });
    }

    fn add_sample(&mut self, sample_us: u64) {
        self.has_two_samples = self.shortest_us.is_some();
        self.shortest_us = Some(self.shortest_us.map_or(sample_us, |shortest_us| shortest_us.min(sample_us)));
    }

    /// `None` before the first answer.
    pub(crate) fn recent_us(&self) -> Option<u64> {
        self.recent_us
    }

    /// The extra time that timeouts allow for this peer: enough for one dial in each direction.
    pub(crate) fn distance_ms(&self) -> u64 {
        let dial_ms = self.shortest_us.unwrap_or(0) * ROUND_TRIPS_PER_DIAL / 1000;
        // One slow dial may only mean that a process was paused. So cap the result at 300 ms until there is a second
        // sample. If the peer really is far away, a timeout causes another dial, which provides that sample.
        if dial_ms > OWN_PAUSE_MS && !self.has_two_samples && mark("one slow dial is no distance") {
            return 2 * OWN_PAUSE_MS;
        }
        2 * dial_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_corrects_a_slow_dial_and_a_queue_is_no_distance() {
        let mut round_trip = RoundTrip::default();
        round_trip.on_dial(800);
        assert_eq!(round_trip.distance_ms(), 300);
        round_trip.on_answer(10_000);
        round_trip.on_answer(1_610_000);
        assert_eq!((round_trip.distance_ms(), round_trip.recent_us()), (40, Some(110_000)));
        round_trip.on_answer(12_000);
        assert_eq!((round_trip.distance_ms(), round_trip.recent_us()), (40, Some(12_000)));
    }

    #[test]
    fn a_first_answer_from_a_long_queue_is_damped_too() {
        let mut round_trip = RoundTrip::default();
        round_trip.on_dial(0);
        round_trip.on_answer(2_000_000);
        assert_eq!(round_trip.recent_us(), Some(125_000));
    }

    #[test]
    fn answers_that_have_all_waited_in_a_queue_give_no_distance() {
        let mut round_trip = RoundTrip::default();
        (0..2).for_each(|_| round_trip.on_answer(5_000_000));
        assert_eq!(round_trip.distance_ms(), 0);
    }
}
