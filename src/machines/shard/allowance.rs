//! The limits for clients: their memory in total, and the watches and identities of each connection.
//!
//! Memory is one budget for all clients: a limit for each connection, times the number of connections, would be more
//! than any machine has. When the budget is used up, the connections that take most are closed, and modest clients do
//! not notice.
//!
//! Each shard is guaranteed an even share, and may borrow what the others leave: one client may hold most of the
//! watches.

use ringkeeper_state::mail::metrics::{Limit, Metrics};
use ringkeeper_state::watch::{Mode, WatchTable};
pub use ringkeeper_wire::base::Allowance;
use ringkeeper_wire::base::{ConnId, ErrorCode, Id, Now, limits};

use super::clients::Clients;
use super::conn::{Conn, Phase};
use super::counters::Counters;
use super::handlers::ReadHandler;
use super::long_reply::PIECE_BYTES;
use super::pool::{Pool, ServerLimit, Usage};
use super::{Effects, Settings};

/// One shard's part of the [`Allowance`].
#[derive(Debug, Default)]
pub(super) struct AllowanceShare {
    /// The limit until the next [`AllowanceShare::borrow`], with what is borrowed.
    pub memory_bytes: usize,
    /// What the clients of all shards have left, and this shard's even part of that.
    free_bytes: usize,
    spare_bytes: usize,
    /// The limit for this shard and the others in its pool.
    pooled_bytes: usize,
    /// The memory of the other shards' clients.
    others_bytes: usize,
    /// What the names of listed parents may take beyond this shard's part, because other shards keep few names.
    borrowed_listing_bytes: usize,
    /// `None`: unlimited.
    watches: Option<ServerLimit>,
    client_watches: usize,
    identities: usize,
    reported_bytes: Usage,
    reported_listing_bytes: Usage,
    reported_watches: Usage,
}

impl AllowanceShare {
    pub(super) fn new(settings: &Settings) -> AllowanceShare {
        let mut share = AllowanceShare::default();
        share.retune(settings, 0);
        share
    }

    pub(super) fn join(&mut self, pool: &Pool) {
        self.reported_bytes = Usage::of(&pool.client_bytes);
        self.reported_listing_bytes = Usage::of(&pool.listing_bytes);
        self.reported_watches = Usage::of(&pool.watches);
    }

    /// Takes new limits. `used`: the memory of this shard's clients.
    pub(super) fn retune(&mut self, settings: &Settings, used: usize) {
        let Allowance { memory_bytes, watches, client_watches, identities } = settings.allowance;
        let share = memory_bytes.div_ceil(usize::from(settings.shard_count.max(1)));
        (self.memory_bytes, self.spare_bytes, self.pooled_bytes) = (share, share, share);
        self.watches = (watches > 0).then(|| ServerLimit::new(watches, settings.shard_count));
        (self.client_watches, self.identities) = (client_watches, identities);
        self.borrow(settings, used);
    }

    /// Reports `used` to the pool. This shard may then grow by its even part of what is free before it must borrow
    /// again. So all shards can grow at once, as they do for the events of one commit.
    pub(super) fn borrow(&mut self, settings: &Settings, used: usize) {
        let Some(others) = self.reported_bytes.report(used) else { return };
        let (total, shards) = (settings.allowance.memory_bytes, usize::from(settings.shard_count.max(1)));
        (self.pooled_bytes, self.others_bytes, self.free_bytes) = (total, others, total.saturating_sub(others + used));
        self.spare_bytes = self.free_bytes / shards;
        let wanted = (used + self.spare_bytes).saturating_sub((others + used).saturating_sub(total));
        self.memory_bytes = wanted.max(total.div_ceil(shards));
        self.borrow_for_listings(self.reported_listing_bytes.reported());
    }

    /// Reports the memory of this shard's listed names to the pool.
    pub(super) fn borrow_for_listings(&mut self, listed: usize) {
        let Some(others) = self.reported_listing_bytes.report(listed) else { return };
        self.borrowed_listing_bytes =
            ((self.free_bytes - self.spare_bytes.min(self.free_bytes)) / 2).saturating_sub(others);
    }

    /// The names of listed parents get half of what the clients leave, so they never cost a client its connection.
    pub(super) fn for_listings(&self, used: usize) -> usize {
        self.spare_bytes.min(self.memory_bytes.saturating_sub(used)) / 2 + self.borrowed_listing_bytes
    }

    /// The memory for this shard's part of a list of watches. The shards divide what is free as they divide what is
    /// used, because one shard may have most of the watches.
    pub(super) fn for_watch_list(&self, used: usize) -> usize {
        let by_use = self.free_bytes as u128 * used as u128 / (used + self.others_bytes).max(1) as u128;
        self.memory_bytes.saturating_sub(used).max(by_use as usize)
    }

    /// Whether `used` bytes, with those of the other shards, leave half of the server's memory free.
    pub(super) fn is_below_half(&self, used: usize) -> bool {
        self.others_bytes + used < self.pooled_bytes / 2
    }

    /// Whether `more` bytes fit beside the `used` ones. Borrows them at once if need be: a long read grows faster than
    /// ticks come.
    pub(super) fn has_room(&mut self, settings: &Settings, used: usize, more: usize) -> bool {
        if used + more > self.memory_bytes {
            self.borrow(settings, used + more);
        }
        let fits = used + more <= self.memory_bytes;
        if !fits {
            self.borrow(settings, used);
        }
        fits
    }

    /// Whether this connection may watch `more` paths.
    #[inline]
    fn permits_watches(&mut self, table: &WatchTable, conn: ConnId, more: usize) -> bool {
        (self.client_watches == 0 || table.path_count_of(conn.slot) + more <= self.client_watches)
            && self.watches.is_none_or(|limit| self.reported_watches.reserve(limit, table.watch_count(), more))
    }

    /// Tells the other shards of the watches that were set or have ended, if their number is limited.
    #[inline]
    pub(super) fn report_watches(&mut self, table: &WatchTable) {
        if self.watches.is_some() {
            self.reported_watches.report(table.watch_count());
        }
    }

    /// Sets a watch of this connection. If it is one too many, the whole read fails with QuotaExceeded: after a normal
    /// answer the client would wait for the event for ever.
    pub(super) fn arm(
        &mut self,
        table: &mut WatchTable,
        metrics: &mut Metrics,
        conn: ConnId,
        path: &str,
        mode: Mode,
    ) -> Result<(), ErrorCode> {
        if !self.permits_watches(table, conn, 1) && !table.is_watching(conn.slot, path) {
            metrics.meet(Limit::Watches);
            return Err(ErrorCode::QuotaExceeded);
        }
        table.arm(conn.slot, path, mode);
        Ok(())
    }

    /// Whether this connection may have these identities beside its own.
    pub(super) fn permits_identities(&self, c: &Conn, more: &[Id]) -> bool {
        let more = || more.iter().filter(|id| !c.ids.contains(id));
        let bytes: usize = c.ids.iter().chain(more()).map(|id| id.scheme.len() + id.id.len()).sum();
        more().next().is_none()
            || c.ids.len() + more().count() <= self.identities && bytes <= limits::IDENTITY_BYTES_MAX
    }
}

impl Clients {
    /// Whether the watches that a client brings from another server fit in here. All or none: a client would not know
    /// which of them are lost.
    pub(super) fn permits_set_watches(&mut self, counters: &mut Counters, conn: ConnId, count: usize) -> bool {
        let permits = self.allowance.permits_watches(&self.watches, conn, count);
        if !permits {
            counters.metrics.meet(Limit::Watches);
        }
        permits
    }
}

impl ReadHandler<'_> {
    /// While all clients together take too much memory, drops the names of listed parents, then closes the callers of
    /// four-letter words, then refuses pending reads, then closes the largest connections.
    #[inline(always)]
    pub(super) fn enforce_memory_limit(&mut self, now: Now, out: &mut Effects) {
        if self.exceeds_memory_limit() {
            self.reborrow().close_largest(now, out);
        }
    }

    #[inline(always)]
    pub(super) fn exceeds_memory_limit(&self) -> bool {
        let AllowanceShare { memory_bytes, borrowed_listing_bytes, .. } = self.clients.allowance;
        self.clients.memory() + self.committed.listings.memory().saturating_sub(borrowed_listing_bytes) > memory_bytes
    }

    #[cold]
    fn close_largest(&mut self, now: Now, out: &mut Effects) {
        // A client can grow faster than ticks come, and the other shards may have room.
        self.clients.allowance.borrow(self.settings, self.clients.memory());
        self.committed.listings.trim(self.clients.allowance.for_listings(self.clients.memory()), now.mono);
        if self.clients.memory() <= self.clients.allowance.memory_bytes {
            return;
        }
        self.clients.conns.trim();
        while self.clients.memory() > self.clients.allowance.memory_bytes
            && self.words().drop_longest_word_reply(now, out)
        {}
        while self.clients.memory() > self.clients.allowance.memory_bytes
            && self.drop_largest_read(PIECE_BYTES, now, out)
        {}
        let taken = |c: &Conn| {
            (c.memory() + c.shared_memory() + c.queue.bytes() + self.clients.watches.bytes_of(c.id.slot), c.id)
        };
        let mut by_size: Vec<_> = self.clients.conns.iter().filter(|c| c.phase != Phase::Closing).map(taken).collect();
        by_size.sort_unstable_by_key(|(bytes, _)| *bytes);
        while self.clients.memory() > self.clients.allowance.memory_bytes
            && let Some((_, conn)) = by_size.pop()
        {
            self.counters.metrics.meet(Limit::ClientMemory);
            self.clients.abort_for_fault(
                conn,
                "the memory for clients is used up, and it takes the most (ringkeeper.clientMemoryMb)",
                now,
                out,
            );
        }
        // Otherwise the other shards would close connections for memory that is free again.
        self.clients.allowance.borrow(self.settings, self.clients.memory());
    }
}
