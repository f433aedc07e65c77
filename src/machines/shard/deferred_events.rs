//! Watch events that a turn had no time to copy. One commit can have a million: each change, for each watcher.
//!
//! A deferred event is stored once, and each of its watchers notes the place. Only an idle connection's events are
//! deferred, and they are copied before its next request is taken. So no reply overtakes an event (invariant 9).

use std::collections::VecDeque;
use std::ops::Range;

use ringkeeper_state::watch::Watcher;

use super::clients::Clients;
use super::{Effects, mark_dirty};

#[derive(Debug, Default)]
pub(super) struct DeferredEvents {
    /// Encoded events. The first byte has the offset `dropped`.
    log: Vec<u8>,
    dropped: usize,
    by_watcher: Vec<Places>,
    /// The watchers with the offsets of their first events, oldest first. Some have got their events since.
    queue: VecDeque<(Watcher, usize)>,
    /// The lengths of all [`Places::earlier`].
    range_count: usize,
    /// What all events will take in their connections' outputs.
    output_bytes: usize,
    /// An earlier slice has left events.
    pub is_behind: bool,
}

/// One watcher's events in the log. Adjacent events share a range.
#[derive(Debug, Default)]
struct Places {
    earlier: Vec<Range<usize>>,
    last: Range<usize>,
    count: u64,
}

impl DeferredEvents {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    #[inline]
    pub fn has(&self, watcher: Watcher) -> bool {
        self.by_watcher.get(watcher as usize).is_some_and(|places| places.count > 0)
    }

    /// Whether the events must be copied now, so that they count as their clients' memory, which has this limit.
    pub fn is_full(&self, memory_bytes: usize) -> bool {
        let own_bytes = self.log.len() + (self.range_count + self.queue.len()) * size_of::<Range<usize>>();
        self.output_bytes > memory_bytes / 2 || own_bytes > memory_bytes / 16
    }

    /// Returns the event's place, for [`DeferredEvents::add`].
    pub fn store(&mut self, event: &[u8]) -> Range<usize> {
        let start = self.dropped + self.log.len();
        self.log.extend_from_slice(event);
        start..start + event.len()
    }

    #[inline]
    pub fn add(&mut self, watcher: Watcher, event: Range<usize>) {
        if self.by_watcher.len() <= watcher as usize {
            self.by_watcher.resize_with(watcher as usize + 1, Places::default);
        }
        let places = &mut self.by_watcher[watcher as usize];
        self.output_bytes += event.len();
        if places.count == 0 {
            self.queue.push_back((watcher, event.start));
            places.last = event;
        } else if places.last.end == event.start {
            places.last.end = event.end;
        } else {
            places.earlier.push(std::mem::replace(&mut places.last, event));
            self.range_count += 1;
        }
        places.count += 1;
    }

    /// Gives the watcher's events to `sink`, and returns their number.
    pub fn take(&mut self, watcher: Watcher, mut sink: impl FnMut(&[u8])) -> u64 {
        if !self.has(watcher) {
            return 0;
        }
        let Places { earlier, last, count } = std::mem::take(&mut self.by_watcher[watcher as usize]);
        self.range_count -= earlier.len();
        for range in earlier.into_iter().chain([last]) {
            self.output_bytes -= range.len();
            sink(&self.log[range.start - self.dropped..range.end - self.dropped]);
        }
        count
    }

    /// The watcher that has waited longest. Frees the events before its first one.
    pub fn oldest(&mut self) -> Option<Watcher> {
        while let Some(&(watcher, start)) = self.queue.front() {
            let places = &self.by_watcher[watcher as usize];
            if places.count > 0 && places.earlier.first().unwrap_or(&places.last).start == start {
                if start - self.dropped > self.log.len() / 2 {
                    self.log.drain(..start - self.dropped);
                    self.dropped = start;
                }
                return Some(watcher);
            }
            self.queue.pop_front();
        }
        *self = DeferredEvents { by_watcher: std::mem::take(&mut self.by_watcher), ..DeferredEvents::default() };
        None
    }
}

impl Clients {
    /// Moves a watcher's deferred events to its output. Returns the number of bytes.
    pub(super) fn copy_deferred_events(&mut self, watcher: Watcher, out: &mut Effects) -> usize {
        let c = self.conns.in_slot(watcher).expect("a closed connection has no deferred events");
        let before = c.output.len();
        c.stats.sent += self.deferred_events.take(watcher, |events| c.output.extend_from_slice(events));
        mark_dirty(c, out);
        c.output.len() - before
    }
}
