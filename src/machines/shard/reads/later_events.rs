//! Collects a connection's watch events while one of its reads takes several turns. The events are sent after the
//! reply.
//!
//! Such a read returns the tree as of its start, so its watches must also apply from its start. For example, a
//! multiRead watches `/a` and `/z`, and `/z` changes while the read is still at `/a`. The client gets the old value of
//! `/z`, so it needs an event, although the watch was not set yet.
//!
//! So each change during the read is recorded as a *trigger*. When the read reaches `/z`, it finds the trigger, and
//! inserts the missed event at its proper position among the other events.

use std::collections::BTreeMap;

use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{Zxid, path};
use ringkeeper_wire::codec::reply::{self, EventKind};

/// The estimated memory of an entry in `triggers`, without its path.
const ENTRY_BYTES: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct EventsDuringRead {
    /// The encoded events of watches that were already set when their znode changed.
    pub fired: Vec<u8>,
    /// The length of `fired` after the latest trigger. Never above `fired.len()`.
    offset: usize,
    /// The number of triggers so far.
    trigger_count: u64,
    /// For each path, the first triggers of a data watch and of a child watch.
    triggers: BTreeMap<Box<str>, [Option<Trigger>; 2]>,
    /// The missed events by trigger number, each with the offset in `fired` at which to insert it.
    missed: BTreeMap<u64, (usize, Vec<u8>)>,
    /// The estimated memory of `triggers`.
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Trigger {
    /// Increases in the order of the changes.
    number: u64,
    kind: EventKind,
    zxid: Zxid,
    /// The event's offset in `fired`. `None` if the event is already in `fired`, or the client may not read the znode.
    offset: Option<usize>,
}

impl EventsDuringRead {
    /// Records a change, after its watches have fired. `may_read` is the client's permission for the znode and for its
    /// parent.
    pub(crate) fn on_changed(&mut self, kind: EventKind, path: &str, zxid: Zxid, may_read: [bool; 2]) {
        self.record_trigger(kind, path, zxid, may_read[0]);
        if let Some(parent) = path::parent(path).filter(|_| kind != EventKind::NodeDataChanged) {
            self.record_trigger(EventKind::NodeChildrenChanged, parent, zxid, may_read[1]);
        }
    }

    /// Records one trigger. Watches fire once, so only a path's first trigger of each kind is kept.
    fn record_trigger(&mut self, kind: EventKind, path: &str, zxid: Zxid, may_read: bool) {
        // If an existing watch has just fired this event, it is next in `self.fired`, and must not be inserted again.
        let newly_fired = &self.fired[self.offset..];
        let fired = (!newly_fired.is_empty())
            .then(|| encode_event(kind, path, zxid))
            .filter(|event| newly_fired.starts_with(event));
        let offset = (may_read && fired.is_none()).then_some(self.offset);
        self.offset += fired.map_or(0, |event| event.len());
        self.trigger_count += 1;
        let trigger = Trigger { number: self.trigger_count, kind, zxid, offset };
        let [data, child] = self.triggers.entry(path.into()).or_insert_with(|| {
            self.bytes += ENTRY_BYTES + 2 * path.len();
            [None; 2]
        });
        if kind != EventKind::NodeChildrenChanged {
            data.get_or_insert(trigger);
        }
        if matches!(kind, EventKind::NodeChildrenChanged | EventKind::NodeDeleted) {
            child.get_or_insert(trigger);
        }
    }

    /// Fires a watch of the read if it has been triggered already. Otherwise returns false, and the watch must be set.
    pub(crate) fn fire_if_missed(&mut self, path: &str, mode: Mode) -> bool {
        let trigger = self.triggers.get(path).and_then(|first| first[usize::from(mode == Mode::Child)]);
        if let Some(Trigger { number, kind, zxid, offset: Some(offset) }) = trigger {
            self.missed.insert(number, (offset, encode_event(kind, path, zxid)));
        }
        trigger.is_some()
    }

    pub(crate) fn memory(&self) -> usize {
        self.fired.capacity() + self.bytes
    }

    /// All events, in the order of their changes.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        let (mut merged, mut from) = (Vec::new(), 0);
        for (offset, event) in self.missed.into_values() {
            merged.extend_from_slice(&self.fired[std::mem::replace(&mut from, offset)..offset]);
            merged.extend(event);
        }
        merged.extend_from_slice(&self.fired[from..]);
        merged
    }
}

fn encode_event(kind: EventKind, path: &str, zxid: Zxid) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply::event(&mut bytes, zxid, kind, path);
    bytes
}
