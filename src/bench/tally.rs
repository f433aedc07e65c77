//! Collects the latencies, counts and errors of a load. Latencies and counts cover only the period.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

use super::plan::Kind;

/// Latencies are kept in nanoseconds between these bounds, with three digits.
const LATENCY_MIN_NS: u64 = 100;
const LATENCY_MAX_NS: u64 = 300_000_000_000;

/// An empty latency histogram. All histograms have the same bounds, so that they can be merged.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(LATENCY_MIN_NS, LATENCY_MAX_NS, 3).expect("bounds in order")
}

/// Which requests belong to the period.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Counted {
    /// Requests answered in the period (closed loop).
    ByAnswer,
    /// Requests due in the period, however late their replies (open loop). This includes slow requests near its end.
    ByDue,
}

/// The results of one load thread. They are merged after the benchmark run. The arrays are indexed by `Kind`: read,
/// write.
pub(crate) struct Tally {
    /// The start and end of the period, in nanoseconds since the start of the benchmark run.
    period_start_ns: u64,
    period_end_ns: u64,
    by: Counted,
    pub latency: [Histogram<u64>; 2],
    /// The answered requests that belong to the period.
    pub count: [u64; 2],
    /// All answered requests, including the warm-up. Used for the progress line.
    pub total: u64,
    /// Answers that carried an error, by code, at any time.
    pub errors: BTreeMap<i32, u64>,
    /// Open loop: requests that were due in the period but could not even be sent in it.
    pub unsent: u64,
    /// Open loop: the time by which the generator itself has delayed each request of the period.
    pub send_delay: Histogram<u64>,
    /// The number and the total latency of all answered requests, also outside the period.
    answered_ever: [(u64, u64); 2],
    /// The replies that are not in the histogram yet, as (start time, count). Requests that are sent together and
    /// answered together have the same latency. They are counted here and recorded with one call, which saves CPU.
    unrecorded: [(u64, u64); 2],
}

impl Tally {
    pub(crate) fn new(period_start_ns: u64, period_end_ns: u64, by: Counted) -> Self {
        Tally {
            period_start_ns,
            period_end_ns,
            by,
            latency: [histogram(), histogram()],
            count: [0; 2],
            total: 0,
            errors: BTreeMap::new(),
            unsent: 0,
            send_delay: histogram(),
            answered_ever: [(0, 0); 2],
            unrecorded: [(0, 0); 2],
        }
    }

    /// A request of `kind` whose latency counts from `start` was answered at `now`.
    #[inline]
    pub(crate) fn answered(&mut self, kind: Kind, start: u64, now: u64) {
        self.total += 1;
        let unrecorded = &mut self.unrecorded[kind as usize];
        if unrecorded.0 == start {
            unrecorded.1 += 1;
            return;
        }
        let before = std::mem::replace(unrecorded, (start, 1));
        self.record(kind, before, now);
    }

    /// Records the replies that are still in `unrecorded`. Call it after each batch of `answered` calls, with the same
    /// `now`.
    #[inline]
    pub(crate) fn flush(&mut self, now: u64) {
        for kind in [Kind::Read, Kind::Write] {
            let unrecorded = std::mem::take(&mut self.unrecorded[kind as usize]);
            self.record(kind, unrecorded, now);
        }
    }

    #[inline]
    fn record(&mut self, kind: Kind, (start, replies): (u64, u64), now: u64) {
        let (count, total_ns) = &mut self.answered_ever[kind as usize];
        (*count, *total_ns) = (*count + replies, total_ns.saturating_add(replies * now.saturating_sub(start)));
        let moment = if self.by == Counted::ByAnswer { now } else { start };
        if replies == 0 || moment < self.period_start_ns || moment >= self.period_end_ns {
            return;
        }
        self.count[kind as usize] += replies;
        self.latency[kind as usize].saturating_record_n(now.saturating_sub(start), replies);
    }

    /// Records a request that was due at `start` and never sent. Its latency is counted up to the end of the period.
    pub(crate) fn never_sent(&mut self, kind: Kind, start: u64) {
        self.unsent += 1;
        self.latency[kind as usize].saturating_record(self.period_end_ns.saturating_sub(start));
    }

    /// Records that the generator has delayed a request that was due at `due`.
    #[inline]
    pub(crate) fn delayed(&mut self, due: u64, delay_ns: u64) {
        if due >= self.period_start_ns {
            self.send_delay.saturating_record(delay_ns);
        }
    }

    #[cold]
    pub(crate) fn error(&mut self, code: i32) {
        *self.errors.entry(code).or_default() += 1;
    }

    pub(crate) fn merge(&mut self, other: &Tally) {
        for kind in 0..2 {
            self.latency[kind].add(&other.latency[kind]).expect("the same bounds");
            self.count[kind] += other.count[kind];
            self.answered_ever[kind].0 += other.answered_ever[kind].0;
            self.answered_ever[kind].1 += other.answered_ever[kind].1;
        }
        self.total += other.total;
        self.unsent += other.unsent;
        self.send_delay.add(&other.send_delay).expect("the same bounds");
        self.period_end_ns = self.period_end_ns.min(other.period_end_ns);
        for (code, count) in &other.errors {
            *self.errors.entry(*code).or_default() += count;
        }
    }

    /// Ends the period at `now`, if it would last longer.
    pub(crate) fn end_early(&mut self, now: u64) {
        self.period_end_ns = self.period_end_ns.min(now);
    }

    pub(crate) fn period_seconds(&self) -> f64 {
        self.period_end_ns.saturating_sub(self.period_start_ns) as f64 / 1e9
    }

    /// Whether both kinds of request were answered at any time.
    pub(crate) fn is_mixed(&self) -> bool {
        self.answered_ever.iter().all(|(count, _)| *count > 0)
    }

    /// The higher one of the mean latencies of reads and of writes.
    pub(crate) fn slowest_kind_ns(&self) -> u64 {
        self.answered_ever.iter().filter_map(|(count, total_ns)| total_ns.checked_div(*count)).max().unwrap_or(0)
    }

    pub(crate) fn error_count(&self) -> u64 {
        self.errors.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_period_counts_and_runs_are_complete() {
        let mut tally = Tally::new(1_000, 2_000, Counted::ByAnswer);
        tally.answered(Kind::Read, 100, 500);
        tally.flush(500);
        for _ in 0..5 {
            tally.answered(Kind::Read, 1_000, 1_500);
            tally.answered(Kind::Write, 1_100, 1_500);
        }
        tally.answered(Kind::Read, 1_200, 1_500);
        tally.flush(1_500);
        tally.answered(Kind::Write, 1_900, 2_000);
        tally.flush(2_000);
        assert_eq!(tally.count, [6, 5]);
        assert_eq!(tally.latency[0].len(), 6);
        assert!(tally.latency[0].max().abs_diff(500) < 64, "within the histogram's resolution");
        assert_eq!(tally.latency[1].len(), 5);
        assert_eq!(tally.total, 13);
    }

    #[test]
    fn an_open_loop_counts_what_was_due_in_the_period_however_late() {
        let mut tally = Tally::new(1_000, 2_000, Counted::ByDue);
        tally.answered(Kind::Read, 900, 1_500);
        tally.answered(Kind::Read, 1_999, 900_000);
        tally.answered(Kind::Read, 2_000, 900_000);
        tally.flush(900_000);
        assert_eq!(tally.count, [1, 0]);
        assert!(tally.latency[0].max().abs_diff(898_001) < 1_000);
    }
}
