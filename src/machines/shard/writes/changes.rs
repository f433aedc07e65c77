//! Applies committed changes to the shard's tree, and sends their watch events.

use std::collections::BTreeMap;

use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{AclId, Change, Znode, ZnodeKind, acl};
use ringkeeper_state::watch::Watcher;
use ringkeeper_wire::base::Acl;
use ringkeeper_wire::base::{Now, Perms, ShardId, Zxid, limits, path};
use ringkeeper_wire::codec::reply::{self, EventKind};
use ringkeeper_wire::marks::mark;

use crate::shard::clients::conn::Conn;
use crate::shard::clients::liveness::is_ping_overdue;
use crate::shard::handlers::ChangeHandler;
use crate::shard::limits::budget::{self, Cost, EVENT_COST};
use crate::shard::{Effects, schedule_send};

/// Kept between events, so that an event allocates nothing.
#[derive(Default)]
pub(crate) struct EventBuffers {
    watcher_scratch: Vec<Watcher>,
    event_scratch: Vec<u8>,
    pub acl_checks: AclCheckCache,
}

/// Caches whether a long ACL lets a watcher read. A multi may change the same znode thousands of times.
#[derive(Default)]
pub(crate) struct AclCheckCache {
    /// The transaction for which `results` is valid.
    zxid: Zxid,
    results: BTreeMap<(Watcher, AclId), bool>,
}

impl AclCheckCache {
    const ENTRIES_MAX: usize = 1 << 16;

    /// Whether this connection may read a znode with the list `id`, during the transaction `zxid`.
    pub(crate) fn may_read(&mut self, c: &Conn, (id, list): (AclId, &[Acl]), zxid: Zxid, auth: &AuthRules) -> bool {
        let check = || acl::permits(list, &c.ids, Perms::READ, auth);
        if list.len() * c.ids.len() <= acl::UNCACHED_COMPARISONS_MAX {
            return check();
        }
        if std::mem::replace(&mut self.zxid, zxid) != zxid || self.results.len() > AclCheckCache::ENTRIES_MAX {
            self.results.clear();
        }
        *self.results.entry((c.id.slot, id)).or_insert_with(check)
    }
}

impl ChangeHandler<'_> {
    /// Sends an event to all watchers of this change of `path`. It is encoded once, and copied for each watcher. A
    /// watcher needs the READ permission of the znode's ACL, so this is called before a deletion is applied (parity
    /// WA-34).
    pub(crate) fn fire(&mut self, kind: EventKind, path: &str, zxid: Zxid, now: Now, out: &mut Effects) {
        let mut watchers = std::mem::take(&mut self.events.watcher_scratch);
        watchers.clear();
        let (data_matches, child_matches) = self.clients.watches.fire(kind, path, &mut watchers);
        let metric = match kind {
            EventKind::NodeCreated => Basic::NodeCreatedWatchCount,
            EventKind::NodeDeleted => Basic::NodeDeletedWatchCount,
            EventKind::NodeDataChanged => Basic::NodeChangedWatchCount,
            EventKind::NodeChildrenChanged => Basic::NodeChildrenWatchCount,
        };
        for matches in [data_matches, child_matches] {
            if matches > 0 {
                self.counters.metrics.add(metric, matches as u64);
            }
        }
        if !watchers.is_empty() {
            if self.clients.access.enforcer.is_some() && mark("the access rules judge an event") {
                self.retain_allowed_watchers(&mut watchers, path);
            }
            self.send_event(&watchers, kind, path, zxid, now, out);
        }
        self.events.watcher_scratch = watchers;
    }

    /// Removes the watchers that the access rules (`ringkeeper.accessFile`) do not allow to read `path`.
    #[inline(never)]
    fn retain_allowed_watchers(&mut self, watchers: &mut Vec<Watcher>, path: &str) {
        let (conns, access) = (&self.clients.conns, &self.clients.access);
        self.clients.budget.charge(watchers.len() as Cost * EVENT_COST);
        watchers.retain(|watcher| conns.by_slot(*watcher).is_some_and(|c| access.allows_event(c, path)));
    }

    /// Gives the event to each watcher in `watchers` that the znode's ACL permits.
    ///
    /// The event is normally copied to the watcher's output. In two cases it is deferred (`deferred_events.rs`):
    ///
    /// - The CPU budget is used up, and the connection has no pending request whose reply could overtake the event.
    /// - The watcher already has deferred events, which must come first.
    fn send_event(
        &mut self,
        watchers: &[Watcher],
        kind: EventKind,
        path: &str,
        zxid: Zxid,
        now: Now,
        out: &mut Effects,
    ) {
        self.events.event_scratch.clear();
        reply::event(&mut self.events.event_scratch, zxid, kind, path);
        let acl_entries = self
            .committed
            .tree
            .get(path)
            .filter(|node| node.acl_id() != AclId::OPEN)
            .map(|node| (node.acl_id(), self.committed.tree.acl_list(node.acl_id()).clone()));
        let cost = EVENT_COST.max(budget::cost_of_bytes(self.events.event_scratch.len()));
        let must_defer = self.clients.budget.add_event_cost(watchers.len() as Cost * cost);
        let (mut stored, mut count) = (None, 0);
        for &watcher in watchers {
            if let Some((id, acl_entries)) = &acl_entries {
                let Some(c) = self.clients.conns.by_slot(watcher) else { continue };
                if !self.events.acl_checks.may_read(c, (*id, acl_entries), zxid, &self.settings.auth) {
                    continue;
                }
            }
            let deferred = &mut self.clients.deferred_events;
            if !deferred.has(watcher) {
                let Some(c) = self.clients.conns.by_slot_mut(watcher) else { continue };
                // An event would make a quiet client believe that its session is alive, although it may soon expire.
                if is_ping_overdue(c, now.mono) {
                    self.liveness.withhold_event(c);
                }
                if !(must_defer && c.is_idle()) {
                    // If a long reply is in progress, the event must follow it.
                    let output = c.output_behind_reply();
                    let capacity = output.capacity();
                    output.extend_from_slice(&self.events.event_scratch);
                    let has_grown = output.capacity() > capacity || output.len() > limits::CONN_OUTPUT_MAX_BYTES;
                    c.stats.sent += 1;
                    count += 1;
                    schedule_send(c, out);
                    self.clients.budget.charge(cost);
                    if has_grown {
                        self.enforce_output_limits(watcher, now, out);
                    }
                    continue;
                }
            }
            let stored = stored.get_or_insert_with(|| deferred.store(&self.events.event_scratch));
            deferred.add(watcher, stored.clone());
            count += 1;
        }
        if count > 0 {
            let bytes = self.events.event_scratch.len() - 4; // the length itself is not counted
            self.counters.stats.sent += count;
            self.counters.stats.response_sizes.add(bytes);
            self.counters.metrics.count_by(Counter::WatchBytes, count * bytes as u64);
        }
        // If the deferred events take too much memory, copy them now, whatever the budget.
        while stored.is_some() && self.clients.deferred_events.is_full(self.clients.allowance.memory_bytes) {
            self.send_deferred_events(now, out);
        }
    }

    /// Enforces the memory limits after a watcher has received events. One transaction can cause gigabytes of events.
    fn enforce_output_limits(&mut self, watcher: Watcher, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.by_slot_mut(watcher) else { return };
        let conn = c.id;
        if c.output_behind_reply().len() > limits::CONN_OUTPUT_MAX_BYTES {
            return self.clients.abort_for_fault(conn, "client does not read its events", now, out);
        }
        self.clients.conns.recount_memory(conn);
        self.reads().enforce_memory_limit(now, out);
    }

    /// Copies deferred events to their watchers' output, as far as this turn's budget allows.
    #[cold]
    pub(crate) fn send_deferred_events(&mut self, now: Now, out: &mut Effects) {
        let mut budget_left = self.clients.budget.background_budget();
        // If a backlog is left from earlier, also allow for this turn's events, so that the backlog cannot keep
        // growing.
        if std::mem::replace(&mut self.clients.deferred_events.is_behind, true) {
            budget_left += self.clients.budget.new_events_cost();
        }
        while let Some(watcher) = self.clients.deferred_events.oldest()
            && budget_left > 0
        {
            if let Some(c) = self.clients.conns.by_slot_mut(watcher).filter(|c| is_ping_overdue(c, now.mono)) {
                self.liveness.withhold_event(c);
            }
            let cost = self.send_deferred_events_to(watcher, now, out);
            self.clients.budget.charge(cost);
            budget_left = budget_left.saturating_sub(cost);
        }
    }

    #[cold]
    pub(crate) fn send_deferred_events_to(&mut self, watcher: Watcher, now: Now, out: &mut Effects) -> Cost {
        let bytes = self.clients.copy_deferred_events(watcher, out);
        self.enforce_output_limits(watcher, now, out);
        budget::REQUEST_COST + budget::cost_of_bytes(bytes)
    }

    /// Applies one change to the tree (`absorb`) and to the cache of child names, and fires its watches. The flag of
    /// `on_changed` is true for a new child.
    #[inline(always)]
    pub(crate) fn apply_change(&mut self, change: &Change, zxid: Zxid, now: Now, out: &mut Effects) {
        match change {
            Change::Insert { node, parent_pzxid, .. } => {
                self.committed.tree.absorb(change);
                self.count_write(change, node, node.data_len());
                self.count_ttl(node, Counter::TtlNodeCreatedCount);
                self.committed.listings.on_changed(node.path_bytes(), true, zxid, *parent_pzxid);
                if !self.clients.watches.is_empty() {
                    self.reborrow().fire(EventKind::NodeCreated, node.path(), zxid, now, out);
                    self.reborrow().fire_parent(node.path(), zxid, now, out);
                }
            }
            Change::Remove { node, parent_pzxid } => {
                if !self.clients.watches.is_empty() {
                    self.reborrow().fire(EventKind::NodeDeleted, node.path(), zxid, now, out);
                    self.reborrow().fire_parent(node.path(), zxid, now, out);
                }
                self.committed.tree.absorb(change);
                self.count_write(change, node, 0);
                self.count_ttl(node, Counter::TtlNodeDeletedCount);
                self.committed.listings.on_changed(node.path_bytes(), false, zxid, *parent_pzxid);
            }
            Change::SetData { node, .. } => {
                self.committed.tree.absorb(change);
                self.count_write(change, node, node.data_len());
                if !self.clients.watches.is_empty() {
                    self.reborrow().fire(EventKind::NodeDataChanged, node.path(), zxid, now, out);
                }
            }
            Change::SetAcl { .. }
            | Change::Usage { .. }
            | Change::DefineAcl { .. }
            | Change::ForgetAcl { .. }
            | Change::Share(_)
            | Change::SessionOpened { .. }
            | Change::SessionClosed { .. } => self.committed.tree.absorb(change),
        }
    }

    fn fire_parent(&mut self, path: &str, zxid: Zxid, now: Now, out: &mut Effects) {
        if let Some(parent) = path::parent(path) {
            self.fire(EventKind::NodeChildrenChanged, parent, zxid, now, out);
        }
    }

    /// Every shard applies every write, so only the first shard counts them.
    #[inline(always)]
    fn count_write(&mut self, change: &Change, node: &Znode, data_bytes: usize) {
        if self.settings.shard == ShardId(0) {
            let path = node.path_bytes();
            // `add` returns true if the web console wants a sample.
            if self.counters.metrics.write_per_namespace.add(path, (path.len() + data_bytes) as u64) {
                self.reborrow().sample_change(change);
            }
        }
    }

    #[inline(always)]
    fn count_ttl(&mut self, node: &Znode, counter: Counter) {
        if self.settings.shard == ShardId(0) && matches!(node.kind(self.committed.tree.rules()), ZnodeKind::Ttl(_)) {
            self.counters.metrics.count(counter);
        }
    }
}
