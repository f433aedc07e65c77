//! The clock for session expiry. It counts only time in which this server could receive from its clients.
//!
//! A pause of the server, or of one shard, must never expire a session. So deadlines are set and checked on a clock
//! that skips stalls (*expiry time*), and only as far as every shard has confirmed that it has read its sockets.

use ringkeeper_state::session::AwakeClock;
use ringkeeper_wire::base::{Instant, ShardId};

pub(crate) struct ExpiryClock {
    clock: AwakeClock,
    /// For each shard, the expiry time up to which it has read all client input. Never decreases.
    confirmed: Vec<Instant>,
}

impl ExpiryClock {
    /// `step_ms` is the expected interval between calls of [`ExpiryClock::advance`]. A much longer gap is treated as a
    /// stall, and most of it is skipped.
    pub(crate) fn new(step_ms: u64, shard_count: u16, now: Instant) -> ExpiryClock {
        let clock = AwakeClock::new(step_ms, now);
        let confirmed = vec![clock.now(); usize::from(shard_count)];
        ExpiryClock { clock, confirmed }
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        self.clock.advance(now);
    }

    /// The driver's clock at the last [`ExpiryClock::advance`].
    pub(crate) fn last_advanced(&self) -> Instant {
        self.clock.last()
    }

    /// Now, in expiry time: new deadlines count from here.
    pub(crate) fn now(&self) -> Instant {
        self.clock.now()
    }

    /// An instant of the driver's clock, in expiry time.
    pub(crate) fn at(&self, when: Instant) -> Instant {
        self.clock.at(when)
    }

    /// `shard` has read every byte that had arrived by `through` (driver's clock).
    pub(crate) fn confirm(&mut self, shard: ShardId, through: Instant) {
        let through = self.clock.at(through);
        let confirmed = &mut self.confirmed[usize::from(shard.0)];
        *confirmed = through.max(*confirmed);
    }

    /// The expiry time up to which every shard has read all client input. Sessions may be expired up to this time.
    pub(crate) fn confirmed(&self) -> Instant {
        self.confirmed.iter().copied().min().unwrap_or(self.clock.now())
    }
}
