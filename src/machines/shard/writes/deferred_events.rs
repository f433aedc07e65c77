//! Stores watch events until a later turn has time to copy them to their connections. One commit can cause a million
//! copies: one per change and watcher.
//!
//! Each event is encoded once into a shared buffer, and each watcher keeps the byte ranges of its events. Events are
//! deferred only for an idle connection, and are copied before its next request is taken. So no reply overtakes an
//! event (invariant 9).

use std::collections::VecDeque;
use std::ops::Range;

use ringkeeper_state::watch::Watcher;

use crate::shard::clients::Clients;
use crate::shard::{Effects, schedule_send};

#[derive(Debug, Default)]
pub(crate) struct DeferredEvents {
    /// The encoded events, in the order in which they fired.
    buffer: Vec<u8>,
    /// The number of bytes removed from the front of `buffer`. All stored offsets include these bytes.
    dropped_bytes: usize,
    /// The events of each watcher, indexed by its connection's slot.
    by_watcher: Vec<EventRanges>,
    /// Every watcher with deferred events, and the offset of its first event, oldest first. An entry is stale if the
    /// watcher has received those events since.
    queue: VecDeque<(Watcher, usize)>,
    /// The total number of ranges in all [`EventRanges::earlier`].
    range_count: usize,
    /// The total length of all watchers' ranges. 0 when `queue` is empty.
    output_bytes: usize,
    /// Whether an earlier attempt to copy the events ran out of budget.
    pub is_behind: bool,
}

/// One watcher's events, as ranges of the shared buffer. Adjacent events share a range.
#[derive(Debug, Default)]
struct EventRanges {
    /// The ranges before `last`, in ascending order.
    earlier: Vec<Range<usize>>,
    /// The newest range. Empty if `count` is 0.
    last: Range<usize>,
    /// The number of events in all ranges.
    count: u64,
}

impl DeferredEvents {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    #[inline]
    pub(crate) fn has(&self, watcher: Watcher) -> bool {
        self.by_watcher.get(watcher as usize).is_some_and(|ranges| ranges.count > 0)
    }

    /// Whether the events must be copied now. Deferred events do not count towards the client memory limit
    /// `memory_bytes`, so they have their own bounds. Their future copies may take up to half of that limit, and this
    /// structure up to a sixteenth.
    pub(crate) fn is_full(&self, memory_bytes: usize) -> bool {
        let overhead_bytes = self.buffer.len() + (self.range_count + self.queue.len()) * size_of::<Range<usize>>();
        self.output_bytes > memory_bytes / 2 || overhead_bytes > memory_bytes / 16
    }

    /// Appends an event to the buffer, and returns its range for [`DeferredEvents::add`].
    pub(crate) fn store(&mut self, event: &[u8]) -> Range<usize> {
        let start = self.dropped_bytes + self.buffer.len();
        self.buffer.extend_from_slice(event);
        start..start + event.len()
    }

    #[inline]
    pub(crate) fn add(&mut self, watcher: Watcher, event: Range<usize>) {
        if self.by_watcher.len() <= watcher as usize {
            self.by_watcher.resize_with(watcher as usize + 1, EventRanges::default);
        }
        let ranges = &mut self.by_watcher[watcher as usize];
        self.output_bytes += event.len();
        if ranges.count == 0 {
            self.queue.push_back((watcher, event.start));
            ranges.last = event;
        } else if ranges.last.end == event.start {
            ranges.last.end = event.end;
        } else {
            ranges.earlier.push(std::mem::replace(&mut ranges.last, event));
            self.range_count += 1;
        }
        ranges.count += 1;
    }

    /// Gives the watcher's events to `sink`, and returns their number.
    pub(crate) fn take(&mut self, watcher: Watcher, mut sink: impl FnMut(&[u8])) -> u64 {
        if !self.has(watcher) {
            return 0;
        }
        let EventRanges { earlier, last, count } = std::mem::take(&mut self.by_watcher[watcher as usize]);
        self.range_count -= earlier.len();
        for range in earlier.into_iter().chain([last]) {
            self.output_bytes -= range.len();
            sink(&self.buffer[range.start - self.dropped_bytes..range.end - self.dropped_bytes]);
        }
        count
    }

    /// The watcher that has waited longest. Frees the events before its first one.
    pub(crate) fn oldest(&mut self) -> Option<Watcher> {
        while let Some(&(watcher, start)) = self.queue.front() {
            let ranges = &self.by_watcher[watcher as usize];
            if ranges.count > 0 && ranges.earlier.first().unwrap_or(&ranges.last).start == start {
                // Compact only when over half of the buffer is obsolete, so that few bytes are moved.
                if start - self.dropped_bytes > self.buffer.len() / 2 {
                    self.buffer.drain(..start - self.dropped_bytes);
                    self.dropped_bytes = start;
                }
                return Some(watcher);
            }
            self.queue.pop_front();
        }
        debug_assert_eq!((self.output_bytes, self.range_count), (0, 0), "every watcher with events is in the queue");
        *self = DeferredEvents { by_watcher: std::mem::take(&mut self.by_watcher), ..DeferredEvents::default() };
        None
    }
}

impl Clients {
    /// Moves a watcher's deferred events to its output. Returns the number of bytes.
    pub(crate) fn copy_deferred_events(&mut self, watcher: Watcher, out: &mut Effects) -> usize {
        let c = self.conns.by_slot_mut(watcher).expect("a closed connection has no deferred events");
        let old_len = c.output.len();
        c.stats.sent += self.deferred_events.take(watcher, |events| c.output.extend_from_slice(events));
        schedule_send(c, out);
        c.output.len() - old_len
    }
}
