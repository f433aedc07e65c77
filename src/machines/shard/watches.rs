//! The watches of connections: setting them again after a reconnect, checking and removing them, and sending events.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::tree::{AclId, acl};
use ringkeeper_state::watch::{Mode, WatchTable, Watcher, WatcherKind};
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Perms, Zxid, limits, path};
use ringkeeper_wire::codec::reply::{self, EventKind};
use ringkeeper_wire::codec::request::{SetWatches, WatchList};

use super::budget::{Cost, WATCH};
use super::serve::RequestMeta;
use super::{Effects, Shard, mark_dirty};

pub(super) fn check(table: &WatchTable, watcher: Watcher, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let kind = WatcherKind::from_i32(kind).ok_or(ErrorCode::MarshallingError)?;
    if table.is_armed(watcher, path, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
}

pub(super) fn remove(table: &mut WatchTable, watcher: Watcher, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let kind = WatcherKind::from_i32(kind).ok_or(ErrorCode::MarshallingError)?;
    if table.disarm(watcher, path, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
}

/// An ACL that takes more comparisons with a watcher's identities is checked once for each transaction.
const COMPARISONS_MAX: usize = 16;

/// Which watchers long ACLs let read, during one transaction. A multi may change the same znode thousands of times.
#[derive(Default)]
pub(super) struct Verdicts {
    zxid: Zxid,
    known: BTreeMap<(Watcher, AclId), bool>,
}

impl Verdicts {
    const KNOWN_MAX: usize = 1 << 16;

    fn of(&mut self, key: (Watcher, AclId), zxid: Zxid, judge: impl FnOnce() -> bool) -> bool {
        if std::mem::replace(&mut self.zxid, zxid) != zxid || self.known.len() > Verdicts::KNOWN_MAX {
            self.known.clear();
        }
        *self.known.entry(key).or_insert_with(judge)
    }
}

/// The watches that a client has brought from its last connection, and that are not set yet.
#[derive(Debug)]
pub(super) struct PendingWatches {
    meta: RequestMeta,
    /// The last zxid that the client has seen.
    since: Zxid,
    /// All paths, one behind the other.
    paths: String,
    watches: VecDeque<(WatchList, Range<u32>)>,
}

impl PendingWatches {
    pub fn new(meta: RequestMeta, lists: &SetWatches<'_>) -> PendingWatches {
        let (mut paths, mut watches) = (String::new(), VecDeque::with_capacity(lists.path_count));
        lists.for_each(|list, path| {
            let start = paths.len() as u32;
            paths.push_str(path);
            watches.push_back((list, start..paths.len() as u32));
        });
        PendingWatches { meta, since: lists.relative_zxid, paths, watches }
    }

    /// Its memory, in bytes.
    pub fn memory(&self) -> usize {
        self.paths.capacity() + self.watches.capacity() * size_of::<(WatchList, Range<u32>)>()
    }
}

impl Shard {
    /// A client has reconnected and brings its watches. It gets the events that it missed, and its other watches are
    /// set again (parity WA-50..WA-56). The events come before the reply. Returns the watches that are left for the
    /// next slice: to the client that is as if it had sent several requests, as ZooKeeper's Java client does.
    pub(super) fn watch_slice(
        &mut self,
        conn: ConnId,
        mut rest: PendingWatches,
        now: Now,
        out: &mut Effects,
    ) -> Option<PendingWatches> {
        if !self.permits_set_watches(conn, rest.watches.len()) {
            let reason = "it brings more watches than ringkeeper.maxWatches or ringkeeper.maxClientWatches allows";
            self.close_for_fault(conn, reason, now, out);
            return None;
        }
        let count = rest.watches.len().min(limits::WATCHES_AT_ONCE);
        self.budget.charge(count as Cost * WATCH);
        for (list, at) in rest.watches.drain(..count) {
            self.watch_since(conn, list, &rest.paths[at.start as usize..at.end as usize], rest.since);
        }
        let c = self.conns.get_mut(conn)?;
        if !rest.watches.is_empty() {
            mark_dirty(c, out);
            return Some(rest);
        }
        reply::reply(&mut c.output, rest.meta.xid, self.applied, None, |_| {});
        self.finish_request(conn, &rest.meta, reply::HEAD_BYTES, None, now, out);
        None
    }

    /// Sets a watch that a client has had since that zxid, or sends the event that it missed. A path that can never
    /// exist is passed over (UB-08), and news of a znode that the client may not read is kept from it (UB-07).
    fn watch_since(&mut self, conn: ConnId, list: WatchList, path: &str, since: Zxid) {
        if !path::is_valid(path) {
            return;
        }
        let node = self.tree.get(path);
        let missed = match (list, &node) {
            (WatchList::Data | WatchList::Child, None) => Some(EventKind::NodeDeleted),
            (WatchList::Data, Some(node)) if node.znode().mzxid() > since => Some(EventKind::NodeDataChanged),
            (WatchList::Child, Some(node)) if node.pzxid() > since => Some(EventKind::NodeChildrenChanged),
            (WatchList::Exist, Some(_)) => Some(EventKind::NodeCreated),
            _ => None,
        };
        let Some(kind) = missed else {
            let mode = match list {
                WatchList::Data | WatchList::Exist => Mode::Data,
                WatchList::Child => Mode::Child,
                WatchList::Persistent => Mode::Persistent,
                WatchList::Recursive => Mode::Recursive,
            };
            return self.watches.arm(conn.slot, path, mode);
        };
        let Some(c) = self.conns.get_mut(conn) else { return };
        let may_read = node.is_none_or(|node| {
            node.acl_id() == AclId::OPEN || acl::permits(node.acl(), &c.ids, Perms::READ, &self.settings.auth)
        });
        if may_read {
            let start = c.output.len();
            reply::event(&mut c.output, Zxid::NONE, kind, path);
            let bytes = c.output.len() - start - 4; // the length itself is not counted
            self.stats.response_sizes.add(bytes);
            self.metrics.count_by(Counter::WatchBytes, bytes as u64);
            c.stats.sent += 1;
            self.stats.sent += 1;
        }
    }

    /// Sends an event to all watchers of this change of `path`. It is encoded once, and copied for each watcher. A
    /// watcher needs the READ permission of the znode's ACL, so this is called before a deletion is applied (parity
    /// WA-34).
    pub(super) fn fire(&mut self, kind: EventKind, path: &str, zxid: Zxid, now: Now, out: &mut Effects) {
        let mut hit = std::mem::take(&mut self.watcher_scratch);
        hit.clear();
        let (data_matches, child_matches) = self.watches.fire(kind, path, &mut hit);
        let counted = match kind {
            EventKind::NodeCreated => Basic::NodeCreatedWatchCount,
            EventKind::NodeDeleted => Basic::NodeDeletedWatchCount,
            EventKind::NodeDataChanged => Basic::NodeChangedWatchCount,
            EventKind::NodeChildrenChanged => Basic::NodeChildrenWatchCount,
        };
        for matches in [data_matches, child_matches] {
            if matches > 0 {
                self.metrics.add(counted, matches as u64);
            }
        }
        if !hit.is_empty() {
            self.send_event(&hit, kind, path, zxid, now, out);
        }
        self.watcher_scratch = hit;
    }

    fn send_event(&mut self, hit: &[Watcher], kind: EventKind, path: &str, zxid: Zxid, now: Now, out: &mut Effects) {
        self.event_scratch.clear();
        reply::event(&mut self.event_scratch, zxid, kind, path);
        let list = self
            .tree
            .get(path)
            .filter(|node| node.acl_id() != AclId::OPEN)
            .map(|node| (node.acl_id(), self.tree.acl_list(node.acl_id()).clone()));
        let mut full = Vec::new();
        for watcher in hit {
            let Some(c) = self.conns.in_slot(*watcher) else { continue };
            let permits = |list| acl::permits(list, &c.ids, Perms::READ, &self.settings.auth);
            let may_read = match &list {
                None => true,
                Some((_, list)) if list.len() * c.ids.len() <= COMPARISONS_MAX => permits(list),
                Some((id, list)) => self.verdicts.of((*watcher, *id), zxid, || permits(list)),
            };
            if !may_read {
                continue;
            }
            // Events of changes after the list began come behind the list.
            let output = c.output_behind_reply();
            let room = output.capacity();
            output.extend_from_slice(&self.event_scratch);
            let (has_grown, is_full) = (output.capacity() > room, output.len() > limits::CONN_OUTPUT_MAX_BYTES);
            c.stats.sent += 1;
            self.stats.sent += 1;
            let bytes = self.event_scratch.len() - 4; // the length itself is not counted
            self.stats.response_sizes.add(bytes);
            self.metrics.count_by(Counter::WatchBytes, bytes as u64);
            mark_dirty(c, out);
            let conn = c.id;
            if is_full {
                full.push(conn);
            }
            if has_grown {
                self.conns.recount(conn);
                // One transaction can have gigabytes of events.
                self.enforce_memory_limit(now, out);
            }
        }
        for conn in full {
            self.abort_for_fault(conn, "client does not read its events", now, out);
        }
    }
}
