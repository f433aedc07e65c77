//! Handles checkWatches, removeWatches and setWatches. A client sends setWatches to restore its watches after a
//! reconnect.

use std::collections::VecDeque;
use std::ops::Range;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::tree::{AclId, PREFETCHED, acl};
use ringkeeper_state::watch::{Mode, WatchTable, Watcher, WatcherKind};
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Perms, Zxid, limits, path};
use ringkeeper_wire::codec::reply::{self, EventKind};
use ringkeeper_wire::codec::request::{SetWatches, WatchList};

use super::serve::RequestMeta;
use crate::shard::handlers::ReadHandler;
use crate::shard::limits::budget::{Cost, WATCH_COST};
use crate::shard::{Effects, schedule_send};

pub(crate) fn check(table: &WatchTable, watcher: Watcher, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let kind = WatcherKind::from_i32(kind).ok_or(ErrorCode::MarshallingError)?;
    if table.is_armed(watcher, path, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
}

pub(crate) fn remove(table: &mut WatchTable, watcher: Watcher, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let kind = WatcherKind::from_i32(kind).ok_or(ErrorCode::MarshallingError)?;
    if table.disarm(watcher, path, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
}

/// The part of a setWatches request that is not yet processed.
#[derive(Debug)]
pub(crate) struct PendingWatches {
    meta: RequestMeta,
    /// The last zxid that the client has seen.
    last_seen_zxid: Zxid,
    /// All paths, concatenated.
    paths: String,
    /// The remaining watches in request order, each with its kind and the range of its path in `paths`.
    watches: VecDeque<(WatchList, Range<u32>)>,
}

impl PendingWatches {
    pub(crate) fn new(meta: RequestMeta, lists: &SetWatches<'_>) -> PendingWatches {
        let (mut paths, mut watches) = (String::new(), VecDeque::with_capacity(lists.path_count));
        lists.for_each(|list, path| {
            let start = paths.len() as u32;
            paths.push_str(path);
            watches.push_back((list, start..paths.len() as u32));
        });
        PendingWatches { meta, last_seen_zxid: lists.relative_zxid, paths, watches }
    }

    /// Its memory, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.paths.capacity() + self.watches.capacity() * size_of::<(WatchList, Range<u32>)>()
    }
}

impl ReadHandler<'_> {
    /// Restores one batch of watches. Each watch is set again, or fires if the client missed its event. The events
    /// precede the reply (parity WA-50..WA-56).
    ///
    /// Returns the watches that remain for a later turn. The effect is the same as if the client had split its request,
    /// as the Java client does.
    pub(crate) fn continue_set_watches(
        &mut self,
        conn: ConnId,
        mut rest: PendingWatches,
        now: Now,
        out: &mut Effects,
    ) -> Option<PendingWatches> {
        if !self.clients.permits_set_watches(self.counters, conn, rest.watches.len()) {
            let reason = "the client tried to restore more watches than ringkeeper.maxWatches or ringkeeper.maxClientWatches allows";
            self.clients.close_for_fault(conn, reason, now, out);
            return None;
        }
        // Use large batches, whatever CPU budget is left. Between two batches, a new event can reach the client before
        // an older, missed event, so a request should be split as rarely as possible.
        let count = rest.watches.len().min(limits::WATCHES_AT_ONCE);
        self.clients.budget.charge(count as Cost * WATCH_COST);
        let verdicts = acl::Verdicts::default();
        let path_at = |at: &Range<u32>| &rest.paths[at.start as usize..at.end as usize];
        for group in rest.watches.make_contiguous()[..count].chunks(PREFETCHED) {
            self.committed.tree.prefetch(group.iter().map(|(_, at)| path_at(at).as_bytes()));
            for (list, at) in group {
                self.restore_watch(conn, *list, path_at(at), rest.last_seen_zxid, &verdicts);
            }
        }
        rest.watches.drain(..count);
        let c = self.clients.conns.get_mut(conn)?;
        if !rest.watches.is_empty() {
            schedule_send(c, out);
            return Some(rest);
        }
        reply::reply(&mut c.output, rest.meta.xid, self.committed.applied, None, |_| {});
        self.replies().charge_and_record(conn, &rest.meta, reply::HEAD_BYTES, None, now, out);
        None
    }

    /// Restores one watch, or sends the event that it missed after zxid `last_seen_zxid`. Skips an invalid path (parity
    /// UB-08). Sends no event for a znode that the client may not read (parity UB-07).
    fn restore_watch(
        &mut self,
        conn: ConnId,
        list: WatchList,
        path: &str,
        last_seen_zxid: Zxid,
        verdicts: &acl::Verdicts,
    ) {
        if !path::is_valid(path) {
            return;
        }
        let node = self.committed.tree.get(path);
        let missed = match (list, &node) {
            (WatchList::Data | WatchList::Child, None) => Some(EventKind::NodeDeleted),
            (WatchList::Data, Some(node)) if node.znode().mzxid() > last_seen_zxid => Some(EventKind::NodeDataChanged),
            (WatchList::Child, Some(node)) if node.pzxid() > last_seen_zxid => Some(EventKind::NodeChildrenChanged),
            (WatchList::Exist, Some(_)) => Some(EventKind::NodeCreated),
            _ => None,
        };
        // If the access rules forbid the event, set the watch instead, because the client may still log in.
        let is_allowed = || self.clients.conns.get(conn).is_some_and(|c| self.clients.access.allows_event(c, path));
        let Some(kind) = missed.filter(|_| is_allowed()) else {
            let mode = match list {
                WatchList::Data | WatchList::Exist => Mode::Data,
                WatchList::Child => Mode::Child,
                WatchList::Persistent => Mode::Persistent,
                WatchList::Recursive => Mode::Recursive,
            };
            return self.clients.watches.arm(conn.slot, path, mode);
        };
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let may_read = node.is_none_or(|node| {
            node.acl_id() == AclId::OPEN
                || verdicts.permits((node.acl_id(), node.acl()), &c.ids, Perms::READ, &self.settings.auth)
        });
        if may_read {
            let start = c.output.len();
            reply::event(&mut c.output, Zxid::NONE, kind, path);
            let bytes = c.output.len() - start - 4; // the length itself is not counted
            self.counters.stats.response_sizes.add(bytes);
            self.counters.metrics.count_by(Counter::WatchBytes, bytes as u64);
            c.stats.sent += 1;
            self.counters.stats.sent += 1;
        }
    }
}
