//! Works out how long a write spent in each of [`STAGES`].
//!
//! Requests carry no timestamp per stage. Zxids pass each stage in order, so it is enough to record each stage's latest
//! zxid once in a turn. A write's times are looked up only after a shard has reported it as slow or as a sample.

use std::collections::VecDeque;

use ringkeeper_state::mail::{RequestKind, STAGES, TimedRequest};
use ringkeeper_wire::base::{Instant, Zxid};

/// A shard reports its samples once per tick. This many exact times are enough to cover one tick.
const EXACT_MAX: usize = 4096;
/// Older times are kept only to the millisecond, so that this many cover a request that takes seconds.
const COARSE_MAX: usize = 8192;

/// The times at which a stage reached each zxid, in zxid order.
struct StageTimes {
    coarse: VecDeque<(Zxid, Instant)>,
    exact: VecDeque<(Zxid, Instant)>,
}

impl Default for StageTimes {
    fn default() -> StageTimes {
        StageTimes { coarse: VecDeque::with_capacity(COARSE_MAX), exact: VecDeque::with_capacity(EXACT_MAX) }
    }
}

impl StageTimes {
    #[inline]
    fn advance_to(&mut self, zxid: Zxid, now: Instant) {
        match self.exact.back_mut() {
            Some((last, at)) if now <= *at && zxid >= *last => *last = zxid,
            _ => self.add(zxid, now),
        }
    }

    #[inline(never)]
    fn add(&mut self, zxid: Zxid, now: Instant) {
        match self.exact.back() {
            Some((last, _)) if *last == zxid => return,
            // The journal was truncated.
            Some((last, _)) if *last > zxid => {
                [&mut self.coarse, &mut self.exact].into_iter().for_each(VecDeque::clear)
            }
            _ if self.exact.len() == EXACT_MAX => self.coarsen_oldest(),
            _ => {}
        }
        self.exact.push_back((zxid, now));
    }

    fn coarsen_oldest(&mut self) {
        let Some((zxid, now)) = self.exact.pop_front() else { return };
        match self.coarse.back_mut() {
            Some((last, at)) if now.micros_since(*at) < 1000 => *last = zxid,
            _ => {
                if self.coarse.len() == COARSE_MAX {
                    self.coarse.pop_front();
                }
                self.coarse.push_back((zxid, now));
            }
        }
    }

    /// When the stage first reached `zxid`. `None` if it has not yet.
    fn reached_at(&self, zxid: Zxid) -> Option<Instant> {
        let is_old = self.coarse.back().is_some_and(|(last, _)| *last >= zxid);
        let times = if is_old { &self.coarse } else { &self.exact };
        times.get(times.partition_point(|(reached, _)| *reached < zxid)).map(|(_, at)| *at)
    }
}

/// The server that validates and orders the writes of this server's clients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OrderedBy {
    ThisServer,
    Leader,
}

/// The progress of each stage.
#[derive(Default)]
pub(crate) struct Stages {
    /// The driver's latest reading of the clock. Events carry only the time at which their turn began, and a shard on
    /// the same thread may have served reads since.
    clock: Instant,
    /// When this server began to order the transaction, or got it from its leader.
    begun: StageTimes,
    validated: StageTimes,
    durable: StageTimes,
    /// When the committed transaction was sent to the shards.
    released: StageTimes,
}

impl Stages {
    pub(crate) fn on_clock(&mut self, now: Instant) {
        self.clock = self.clock.max(now);
    }

    #[inline]
    pub(crate) fn on_begun(&mut self, zxid: Zxid, now: Instant) {
        self.begun.advance_to(zxid, now.max(self.clock));
    }

    pub(crate) fn on_validated(&mut self, zxid: Zxid, now: Instant) {
        self.on_clock(now);
        self.validated.advance_to(zxid, self.clock);
    }

    pub(crate) fn on_durable(&mut self, zxid: Zxid, now: Instant) {
        self.on_clock(now);
        self.durable.advance_to(zxid, self.clock);
    }

    pub(crate) fn on_released(&mut self, zxid: Zxid, last_event: Instant) {
        self.released.advance_to(zxid, last_event.max(self.clock));
    }

    /// The microseconds from the request's arrival to the end of each stage. The times are cumulative, so that the
    /// stages' lengths still add up to the total after the caller has rounded these times.
    pub(crate) fn ends(&self, request: &TimedRequest, ordered_by: OrderedBy) -> [u64; STAGES.len()] {
        let &TimedRequest { kind, zxid, arrived, answered, sent, .. } = request;
        let since_arrival = |at: Instant| at.micros_since(arrived);
        // A stage ends no later than the next stage. A quorum may commit a zxid before this server's disk has it.
        let reached =
            |times: &StageTimes, latest: u64| times.reached_at(zxid).map_or(latest, since_arrival).min(latest);
        let answered = since_arrival(answered);
        let sent = since_arrival(sent).max(answered);
        // A `sync` has the zxid of the write before it, and then waits for the other members.
        let released = if kind == RequestKind::Sync { answered } else { reached(&self.released, answered) };
        let durable = reached(&self.durable, released);
        let begun = reached(&self.begun, durable);
        match ordered_by {
            OrderedBy::ThisServer => {
                let validated = self.validated.reached_at(zxid).map(since_arrival);
                let validated = validated.filter(|at| (begun..=durable).contains(at)).unwrap_or(begun);
                [begun, validated, durable, released, answered, sent]
            }
            // A learner cannot see the stages on its leader. All time until the proposal arrives counts as the quorum
            // stage.
            OrderedBy::Leader => [0, 0, durable - begun, released, answered, sent],
        }
    }
}

/// The length of each stage, from the ends of all.
pub(super) fn lengths(ends: [u64; STAGES.len()]) -> [u64; STAGES.len()] {
    let mut start = 0;
    ends.map(|end| end - std::mem::replace(&mut start, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(zxid: i64) -> TimedRequest {
        let [arrived, answered, sent] = [100, 131, 163].map(Instant);
        TimedRequest { kind: RequestKind::Write, weight: 1, zxid: Zxid(zxid), arrived, answered, sent }
    }

    #[test]
    fn each_stage_gets_its_own_time() {
        let mut stages = Stages::default();
        let Stages { begun, validated, durable, released, .. } = &mut stages;
        for (times, at) in [(begun, 101), (validated, 103), (durable, 107), (released, 115)] {
            for (zxid, at) in [(4, 50), (6, at), (6, 120), (9, 500)] {
                times.advance_to(Zxid(zxid), Instant(at));
            }
        }
        assert_eq!(lengths(stages.ends(&write(5), OrderedBy::ThisServer)), [1, 2, 4, 8, 16, 32]);
        assert_eq!(lengths(stages.ends(&write(6), OrderedBy::Leader)), [0, 0, 6, 9, 16, 32]);
        let sync = TimedRequest { kind: RequestKind::Sync, ..write(4) };
        assert_eq!(lengths(stages.ends(&sync, OrderedBy::ThisServer)), [0, 0, 0, 31, 0, 32]);
        stages.on_durable(Zxid(2), Instant(600));
        let lengths = lengths(stages.ends(&write(5), OrderedBy::ThisServer));
        assert_eq!(lengths, [1, 2, 12, 0, 16, 32], "others had it before this disk");
    }

    #[test]
    fn reads_that_are_served_before_the_replica_runs_count_as_queue_and_not_as_validation() {
        let mut stages = Stages::default();
        stages.on_clock(Instant(120));
        stages.on_begun(Zxid(1), Instant(100));
        stages.on_validated(Zxid(1), Instant(122));
        assert_eq!(lengths(stages.ends(&write(1), OrderedBy::ThisServer))[..2], [20, 2]);
    }

    #[test]
    fn old_times_are_kept_to_the_millisecond_in_bounded_memory() {
        let mut times = StageTimes::default();
        (1..=200_000).for_each(|zxid| times.advance_to(Zxid(zxid), Instant(zxid as u64 * 100)));
        assert_eq!((times.exact.len(), times.coarse.len()), (EXACT_MAX, COARSE_MAX));
        assert_eq!(times.reached_at(Zxid(199_003)), Some(Instant(19_900_300)));
        assert_eq!(times.reached_at(Zxid(150_003)), Some(Instant(15_000_100)));
        assert_eq!(times.reached_at(Zxid(200_001)), None);
    }
}
