//! The events of a connection whose read takes several turns. They are sent behind the reply.
//!
//! The read shows the tree of its beginning, and its watches count from then. So a watch that it sets late may have been
//! triggered already. That event is put where it would have been.

use std::collections::BTreeMap;

use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{Zxid, path};
use ringkeeper_wire::codec::reply::{self, EventKind};

/// The memory of a path's triggers, beside the path.
const ENTRY_BYTES: usize = 256;

#[derive(Debug, Default)]
pub struct LaterEvents {
    /// The events of the watches that are set.
    pub fired: Vec<u8>,
    /// The length of `fired` behind the last trigger.
    offset: usize,
    count: u64,
    /// For each path, the first triggers of a data watch and of a child watch.
    triggers: BTreeMap<Box<str>, [Option<Trigger>; 2]>,
    /// Events that belong into `fired`, by their triggers' numbers.
    missed: BTreeMap<u64, (usize, Vec<u8>)>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
struct Trigger {
    number: u64,
    kind: EventKind,
    zxid: Zxid,
    /// The event's place in `fired`. `None`: the client has it already, or may not have it.
    offset: Option<usize>,
}

impl LaterEvents {
    /// A znode has changed, and its watches have fired. `may_read`: the znode, and its parent.
    pub fn on_changed(&mut self, kind: EventKind, path: &str, zxid: Zxid, may_read: [bool; 2]) {
        self.note(kind, path, zxid, may_read[0]);
        if let Some(parent) = path::parent(path).filter(|_| kind != EventKind::NodeDataChanged) {
            self.note(EventKind::NodeChildrenChanged, parent, zxid, may_read[1]);
        }
    }

    fn note(&mut self, kind: EventKind, path: &str, zxid: Zxid, may_read: bool) {
        let new = &self.fired[self.offset..];
        let fired = (!new.is_empty()).then(|| event(kind, path, zxid)).filter(|event| new.starts_with(event));
        let offset = (may_read && fired.is_none()).then_some(self.offset);
        self.offset += fired.map_or(0, |event| event.len());
        self.count += 1;
        let trigger = Trigger { number: self.count, kind, zxid, offset };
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
    pub fn fire_late(&mut self, path: &str, mode: Mode) -> bool {
        let trigger = self.triggers.get(path).and_then(|first| first[usize::from(mode == Mode::Child)]);
        if let Some(Trigger { number, kind, zxid, offset: Some(offset) }) = trigger {
            self.missed.insert(number, (offset, event(kind, path, zxid)));
        }
        trigger.is_some()
    }

    pub fn memory(&self) -> usize {
        self.fired.capacity() + self.bytes
    }

    /// All events, in the order of their changes.
    pub fn into_bytes(self) -> Vec<u8> {
        let (mut all, mut from) = (Vec::new(), 0);
        for (offset, event) in self.missed.into_values() {
            all.extend_from_slice(&self.fired[std::mem::replace(&mut from, offset)..offset]);
            all.extend(event);
        }
        all.extend_from_slice(&self.fired[from..]);
        all
    }
}

fn event(kind: EventKind, path: &str, zxid: Zxid) -> Vec<u8> {
    let mut bytes = Vec::new();
    reply::event(&mut bytes, zxid, kind, path);
    bytes
}
