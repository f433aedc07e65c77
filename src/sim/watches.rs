//! The simulator's reference model of watches. It predicts exactly which events a connection must receive (invariants
//! 9, 10; parity WA-10..WA-61).
//!
//! The watches of a connection are a plain set, which is searched completely for every change.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{Acl, Id, Perms};

use super::access_model::RuleSet;
use super::model::{Model, Trigger};
use super::protocol::{Event, NODE_CHILDREN_CHANGED, NODE_CREATED, NODE_DATA_CHANGED, NODE_DELETED};
use super::write_model::{permits, valid};

/// As in ZooKeeper, watches on a znode and watches on its children are kept separately.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Table {
    Data,
    Child,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mode {
    /// A one-shot watch.
    Standard,
    Persistent,
    Recursive,
}

/// The watches of one connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Watches {
    set: BTreeSet<(String, Table, Mode)>,
}

impl Watches {
    /// Sets a watch. The path "" is the root, as for every read.
    pub(crate) fn arm(&mut self, path: &str, table: Table, mode: Mode) {
        self.set.insert((key(path).to_string(), table, mode));
    }

    /// Sets a watch of addWatch or of the persistent lists of setWatches2.
    pub(crate) fn add(&mut self, path: &str, mode: Mode) {
        if mode == Mode::Recursive {
            self.arm(path, Table::Data, Mode::Recursive);
        } else {
            self.arm(path, Table::Data, Mode::Persistent);
            self.arm(path, Table::Child, Mode::Persistent);
        }
    }

    fn has(&self, path: &str, table: Table, mode: Mode) -> bool {
        self.set.contains(&(path.to_string(), table, mode))
    }

    /// The watches that `kind` selects in checkWatches and removeWatches (parity WA-60, WA-61).
    fn of_kind(&self, path: &str, kind: i32) -> Vec<(String, Table, Mode)> {
        // ZooKeeper's WatcherType: Children, Data, Any, Persistent, PersistentRecursive.
        let means = |table: Table, mode: Mode| match kind {
            1 => (table, mode) == (Table::Child, Mode::Standard),
            2 => (table, mode) == (Table::Data, Mode::Standard),
            3 => true,
            4 => mode == Mode::Persistent,
            5 => (table, mode) == (Table::Data, Mode::Recursive),
            _ => false,
        };
        self.set.iter().filter(|(at, table, mode)| at == key(path) && means(*table, *mode)).cloned().collect()
    }

    pub(crate) fn any_of_kind(&self, path: &str, kind: i32) -> bool {
        !self.of_kind(path, kind).is_empty()
    }

    pub(crate) fn remove(&mut self, path: &str, kind: i32) -> bool {
        let gone = self.of_kind(path, kind);
        gone.iter().for_each(|watch| {
            self.set.remove(watch);
        });
        !gone.is_empty()
    }

    /// The events of the connection for one change. A watch that triggers once is removed even if the client lacks the
    /// READ permission (WA-35).
    pub(crate) fn fire(&mut self, trigger: &Trigger, ids: &[Id], rules: &RuleSet) -> Vec<Event> {
        let mut events = Vec::new();
        let mut emit = |matched: bool, acl: &[Acl], kind: i32, path: &str| {
            if matched && permits(acl, ids, Perms::READ) && rules.grants(ids, Perms::READ, path) {
                events.push(Event { kind, path: path.to_string() });
            }
        };
        match trigger {
            Trigger::Created(path, acl) => emit(self.take(path, Table::Data), acl, NODE_CREATED, path),
            Trigger::DataChanged(path, acl) => emit(self.take(path, Table::Data), acl, NODE_DATA_CHANGED, path),
            Trigger::ChildrenChanged(path, acl) => {
                emit(self.take(path, Table::Child), acl, NODE_CHILDREN_CHANGED, path)
            }
            Trigger::Deleted(path, acl) => {
                // The watches in both tables are removed, but the connection gets one event (WA-22).
                let (data, child) = (self.take(path, Table::Data), self.take(path, Table::Child));
                emit(data || child, acl, NODE_DELETED, path);
            }
        }
        events
    }

    /// Whether any watch matches a change at `path`. Removes the matching one-shot watch.
    fn take(&mut self, path: &str, table: Table) -> bool {
        let standard = self.set.remove(&(path.to_string(), table, Mode::Standard));
        let persistent = self.has(path, table, Mode::Persistent);
        let recursive = table == Table::Data
            && self.set.iter().any(|(at, _, mode)| {
                *mode == Mode::Recursive
                    && (at == path
                        || at == "/"
                        || path.strip_prefix(at.as_str()).is_some_and(|rest| rest.starts_with('/')))
            });
        standard || persistent || recursive
    }

    /// Applies a setWatches at `zxid`. Returns the events for changes after `relative`, in order (parity WA-50..57).
    ///
    /// `relative` is the last zxid that the client has seen. The lists are: data, exist, child, persistent, recursive.
    /// Invalid paths are ignored. Two cases differ from Apache ZooKeeper (WA-36):
    ///
    /// - If the znode's ACL forbids reading, its event is left out.
    /// - If the server's access rules forbid reading the path, there is no event either. The watch is then set even if
    ///   the znode has changed.
    pub(crate) fn set(
        &mut self,
        lists: &[Vec<String>; 5],
        relative: i64,
        model: &Model,
        zxid: i64,
        ids: &[Id],
        rules: &RuleSet,
    ) -> Vec<Event> {
        let mut now = Vec::new();
        let is_hidden = |path: &str| !rules.grants(ids, Perms::READ, path);
        let mut emit = |kind: i32, path: &str| {
            if model.node_at(path, zxid).is_none_or(|node| permits(&node.acl, ids, Perms::READ)) {
                now.push(Event { kind, path: path.to_string() });
            }
        };
        for path in lists[0].iter().filter(|path| valid(path)) {
            match model.node_at(path, zxid) {
                _ if is_hidden(path) => self.arm(path, Table::Data, Mode::Standard),
                None => emit(NODE_DELETED, path),
                Some(node) if node.mzxid > relative => emit(NODE_DATA_CHANGED, path),
                Some(_) => self.arm(path, Table::Data, Mode::Standard),
            }
        }
        for path in lists[1].iter().filter(|path| valid(path)) {
            match model.node_at(path, zxid) {
                _ if is_hidden(path) => self.arm(path, Table::Data, Mode::Standard),
                Some(_) => emit(NODE_CREATED, path),
                None => self.arm(path, Table::Data, Mode::Standard),
            }
        }
        for path in lists[2].iter().filter(|path| valid(path)) {
            match model.node_at(path, zxid) {
                _ if is_hidden(path) => self.arm(path, Table::Child, Mode::Standard),
                None => emit(NODE_DELETED, path),
                Some(node) if node.pzxid > relative => emit(NODE_CHILDREN_CHANGED, path),
                Some(_) => self.arm(path, Table::Child, Mode::Standard),
            }
        }
        lists[3].iter().filter(|path| valid(path)).for_each(|path| self.add(path, Mode::Persistent));
        lists[4].iter().filter(|path| valid(path)).for_each(|path| self.add(path, Mode::Recursive));
        now
    }
}

fn key(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}
