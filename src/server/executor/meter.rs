//! Measures the load of an executor, for the metrics and the console.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringkeeper_machines::admin::{ExecutorLoad, Work};
use ringkeeper_wire::base::Instant;

use super::placement::Place;

const PERIOD_MS: u64 = 1_000;

pub(crate) struct Meter {
    /// The published figures, which other threads read.
    published: Arc<Mutex<ExecutorLoad>>,
    /// The work done since `period_start`.
    work: Work,
    period_start: Option<Instant>,
}

impl Meter {
    pub(crate) fn new(place: &Place) -> Meter {
        let load = ExecutorLoad { name: place.machines(), ..ExecutorLoad::default() };
        Meter { published: Arc::new(Mutex::new(load)), work: Work::default(), period_start: None }
    }

    pub(crate) fn published(&self) -> Arc<Mutex<ExecutorLoad>> {
        self.published.clone()
    }

    /// Adds one turn to the busy time, and to the histogram of turn durations.
    pub(crate) fn on_busy(&mut self, from: Instant, to: Instant) {
        let micros = to.micros_since(from);
        self.work.busy += Duration::from_micros(micros);
        self.work.turns[Work::TURN_MICROS.iter().take_while(|bound| micros > **bound).count()] += 1;
    }

    /// Adds batches of messages from other executors, and the total time that they waited.
    pub(crate) fn on_mail(&mut self, (batches, waited): (u64, Duration)) {
        self.work.mail_batches += batches;
        self.work.mail_wait += waited;
    }

    pub(crate) fn is_due(&mut self, now: Instant) -> bool {
        now.millis_since(*self.period_start.get_or_insert(now)) >= PERIOD_MS
    }

    /// Publishes the current period. If a reader holds the lock, the period continues, because an executor must not
    /// block.
    pub(crate) fn publish(&mut self, connections: usize, now: Instant) {
        let Ok(mut published) = self.published.try_lock() else { return };
        let time = Duration::from_micros(now.micros_since(self.period_start.replace(now).unwrap_or(now)));
        published.connections = connections;
        published.thread_id.get_or_insert_with(|| rustix::thread::gettid().as_raw_nonzero().get());
        published.add(Work { time, ..std::mem::take(&mut self.work) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_that_meets_a_reader_gets_longer_and_loses_nothing() {
        let mut meter = Meter::new(&Place { cpu: Some(3), replica: true, shard: Some(0) });
        let (published, at) = (meter.published(), |ms| Instant(0).plus_ms(ms));
        assert_eq!([5_000, 5_999, 6_000].map(|ms| meter.is_due(at(ms))), [false, false, true]);
        for (end_ms, has_reader) in [(6_000, false), (7_000, true), (8_000, false)] {
            let _reader = has_reader.then(|| published.lock());
            meter.on_busy(at(end_ms - 250), at(end_ms));
            meter.on_mail((4, Duration::from_micros(100)));
            meter.publish(7, at(end_ms));
        }
        let load = published.lock().unwrap();
        assert_eq!((&*load.name, load.connections, load.total.busy.as_millis()), ("replica+shard0", 7, 750));
        assert_eq!((load.recent.time.as_secs(), load.recent.busy.as_millis(), load.recent.mail_batches), (2, 500, 8));
        assert_eq!(load.total.turns, [0, 0, 0, 0, 0, 0, 0, 3, 0]);
    }
}
