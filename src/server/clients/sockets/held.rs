//! Briefly holds replies back, so that they can be sent together with later replies to the same client.
//!
//! Suppose that a client sends a read and a write together. The read is answered at once, and the write after its
//! commit. That takes two sends, and a send costs as much as twenty reads. So if one turn has many such clients, the
//! read's reply waits up to 2 ms for the write's. Watch events in the same output wait with it. This gains nothing if a
//! commit takes longer than the wait.

use std::io;
use std::time::Duration;

use ringkeeper_machines::shard::Shard;
use ringkeeper_wire::base::{ConnId, Instant, limits};

use super::{ClientSockets, Conn, SMALL_BYTES, get};
use crate::executor::engine::Timer;

pub(super) struct DelayedReplies {
    /// Each connection with the end of its wait, the earliest first. Some may have been sent since.
    conns: Vec<(ConnId, Instant)>,
    /// Wakes the executor, if the commit does not.
    timer: Timer,
    is_timer_set: bool,
}

impl DelayedReplies {
    pub(super) fn new() -> io::Result<DelayedReplies> {
        Ok(DelayedReplies { conns: Vec::new(), timer: Timer::new()?, is_timer_set: false })
    }
}

impl ClientSockets {
    /// Removes from `dirty` (the connections with new output) those whose replies should wait. A delayed connection
    /// that gets more output is sent at once.
    pub(super) fn delay_replies(&mut self, dirty: &mut Vec<ConnId>, shard: &mut Shard, now: Instant) {
        let has_enough_clients = dirty.len() >= limits::HELD_CLIENTS_MIN
            && dirty.iter().filter(|id| shard.is_half_answered(**id)).count() >= limits::HELD_CLIENTS_MIN;
        if !has_enough_clients {
            return;
        }
        dirty.retain(|&id| {
            let Some(conn) = get(&mut self.conns, id).filter(|conn| !conn.is_delayed) else { return true };
            // Large replies, including lent ones, are never held.
            conn.is_delayed =
                shard.is_half_answered(id) && !shard.is_lending(id) && shard.output(id).len() <= SMALL_BYTES;
            self.delayed.conns.extend(conn.is_delayed.then(|| (id, now.plus_ms(limits::HELD_MS_MAX))));
            !conn.is_delayed
        });
    }

    /// Adds the connections that have waited long enough to `dirty`.
    pub(super) fn release_delayed(&mut self, dirty: &mut Vec<ConnId>, now: Instant) {
        self.delayed.conns.retain(|&(id, until)| {
            let is_delayed = is_delayed(&mut self.conns, id);
            dirty.extend((is_delayed && until <= now).then_some(id));
            is_delayed && until > now
        });
    }

    /// Becomes readable when a wait is over. Then call [`ClientSockets::on_delay_timer`].
    pub(crate) fn delay_timer(&self) -> &Timer {
        &self.delayed.timer
    }

    pub(crate) fn on_delay_timer(&mut self) {
        self.delayed.timer.clear();
        self.delayed.is_timer_set = false;
    }

    /// Sets the timer for the first delayed reply, before the thread sleeps. `clock` is read only if there is one.
    pub(crate) fn set_delay_timer(&mut self, clock: impl FnOnce() -> Instant) {
        let DelayedReplies { conns, timer, is_timer_set } = &mut self.delayed;
        if !*is_timer_set && let Some((_, until)) = conns.iter().find(|(id, _)| is_delayed(&mut self.conns, *id)) {
            *is_timer_set = true;
            timer.fire_after(Duration::from_micros(until.micros_since(clock()).max(1)));
        }
    }
}

fn is_delayed(conns: &mut [Option<Conn>], id: ConnId) -> bool {
    get(conns, id).is_some_and(|conn| conn.is_delayed)
}
