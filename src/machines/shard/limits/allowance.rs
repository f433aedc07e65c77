//! Enforces the limits on clients: their total memory, their watches, and the identities of each connection.
//!
//! All clients share one memory limit (`ringkeeper.clientMemoryMb`). A limit per connection would not protect the
//! server, because its sum over all connections would exceed any machine's memory. At the limit, the shard closes the
//! connections that use the most memory.
//!
//! Each shard is guaranteed an equal share. It may also borrow memory that the other shards do not use, because one
//! client may hold most of the watches. For this purpose the shards publish their usage in the pool.
//!
//! Memory that clients do not use is available for the cache of child names (`state::listings`).

use ringkeeper_state::mail::metrics::{Limit, Metrics};
use ringkeeper_state::watch::{Mode, WatchTable};
use ringkeeper_wire::base::{Allowance, ConnId, ErrorCode, Id, Now, limits};

use super::pool::{Pool, ServerLimit, Usage};
use crate::shard::clients::Clients;
use crate::shard::clients::conn::{Conn, Phase};
use crate::shard::handlers::ReadHandler;
use crate::shard::reads::long_reply::PIECE_BYTES;
use crate::shard::reports::counters::Counters;
use crate::shard::{Effects, Settings};

/// One shard's part of the [`Allowance`].
#[derive(Debug, Default)]
pub(crate) struct AllowanceShare {
    /// This shard's memory limit until the next [`AllowanceShare::rebalance`]. Never less than its equal share.
    pub memory_bytes: usize,
    /// The unused client memory of the whole server, as of the last `rebalance`.
    server_free_bytes: usize,
    /// This shard's equal part of the unused client memory.
    free_share_bytes: usize,
    /// The client memory limit of the whole server. If this shard has joined no pool, only its equal share.
    server_limit_bytes: usize,
    other_shards_bytes: usize,
    /// The extra memory that this shard's listings may use, because the other shards cache few listings.
    borrowed_listing_bytes: usize,
    /// The limit on the watches of the whole server. `None` means unlimited.
    watches: Option<ServerLimit>,
    /// The limit on the paths that one connection watches. 0 means unlimited.
    client_watches: usize,
    /// The limit on the identities of one connection.
    identities: usize,
    /// This field and the next two hold the usage that this shard last published in the pool.
    reported_bytes: Usage,
    reported_listing_bytes: Usage,
    reported_watches: Usage,
}

impl AllowanceShare {
    pub(crate) fn new(settings: &Settings) -> AllowanceShare {
        let mut share = AllowanceShare::default();
        share.retune(settings, 0);
        share
    }

    pub(crate) fn join(&mut self, pool: &Pool) {
        self.reported_bytes = Usage::of(&pool.client_bytes);
        self.reported_listing_bytes = Usage::of(&pool.listing_bytes);
        self.reported_watches = Usage::of(&pool.watches);
    }

    /// Applies new limits. `used_bytes` is the memory of this shard's clients.
    pub(crate) fn retune(&mut self, settings: &Settings, used_bytes: usize) {
        let Allowance { memory_bytes, watches, client_watches, identities, .. } = settings.allowance;
        let share = memory_bytes.div_ceil(usize::from(settings.shard_count.max(1)));
        (self.memory_bytes, self.free_share_bytes, self.server_limit_bytes) = (share, share, share);
        self.watches = (watches > 0).then(|| ServerLimit::new(watches, settings.shard_count));
        (self.client_watches, self.identities) = (client_watches, identities);
        self.rebalance(settings, used_bytes);
    }

    /// Publishes `used_bytes` in the pool, and recomputes this shard's limit: its usage plus an equal part of the free
    /// memory. For example, with four shards and 40 MB free, each may grow by 10 MB before it must borrow again. So all
    /// shards can grow at once, as they do when one commit fires many watches.
    pub(crate) fn rebalance(&mut self, settings: &Settings, used_bytes: usize) {
        let Some(others) = self.reported_bytes.report(used_bytes) else { return };
        let (total, shards) = (settings.allowance.memory_bytes, usize::from(settings.shard_count.max(1)));
        (self.server_limit_bytes, self.other_shards_bytes, self.server_free_bytes) =
            (total, others, total.saturating_sub(others + used_bytes));
        self.free_share_bytes = self.server_free_bytes / shards;
        // If the server is over its limit, give back the excess.
        let new_limit_bytes =
            (used_bytes + self.free_share_bytes).saturating_sub((others + used_bytes).saturating_sub(total));
        self.memory_bytes = new_limit_bytes.max(total.div_ceil(shards));
        self.rebalance_listings(self.reported_listing_bytes.reported());
    }

    /// Publishes the memory of this shard's listings in the pool, and recomputes how much more they may use.
    pub(crate) fn rebalance_listings(&mut self, cached_bytes: usize) {
        let Some(others) = self.reported_listing_bytes.report(cached_bytes) else { return };
        // Listings may use half of the free memory. This shard borrows the part of that half that belongs to the other
        // shards, as far as their own listings do not use it.
        self.borrowed_listing_bytes =
            ((self.server_free_bytes - self.free_share_bytes.min(self.server_free_bytes)) / 2).saturating_sub(others);
    }

    /// The memory limit for listings. They get half of the unused memory, so they never cause a client to be
    /// disconnected.
    pub(crate) fn listing_bytes_limit(&self, used_bytes: usize) -> usize {
        self.free_share_bytes.min(self.memory_bytes.saturating_sub(used_bytes)) / 2 + self.borrowed_listing_bytes
    }

    /// The memory limit for this shard's part of `wchs`, `wchc` or `wchp`. The free memory is divided in proportion to
    /// each shard's usage, because one shard may have most of the watches.
    pub(crate) fn watch_list_bytes_limit(&self, used_bytes: usize) -> usize {
        let proportional_bytes =
            self.server_free_bytes as u128 * used_bytes as u128 / (used_bytes + self.other_shards_bytes).max(1) as u128;
        self.memory_bytes.saturating_sub(used_bytes).max(proportional_bytes as usize)
    }

    /// Whether `used_bytes`, with those of the other shards, leave half of the server's memory free.
    pub(crate) fn is_below_half(&self, used_bytes: usize) -> bool {
        self.other_shards_bytes + used_bytes < self.server_limit_bytes / 2
    }

    /// Whether `additional` bytes fit on top of `used_bytes`. Borrows immediately if necessary, because a large read
    /// cannot wait for the next tick.
    pub(crate) fn has_capacity(&mut self, settings: &Settings, used_bytes: usize, additional: usize) -> bool {
        if used_bytes + additional > self.memory_bytes {
            self.rebalance(settings, used_bytes + additional);
        }
        let fits = used_bytes + additional <= self.memory_bytes;
        if !fits {
            // Withdraw the usage that was just published.
            self.rebalance(settings, used_bytes);
        }
        fits
    }

    /// Whether this connection may watch `additional` further paths.
    #[inline]
    fn permits_watches(&mut self, table: &WatchTable, conn: ConnId, additional: usize) -> bool {
        (self.client_watches == 0 || table.path_count_of(conn.slot) + additional <= self.client_watches)
            && self.watches.is_none_or(|limit| self.reported_watches.reserve(limit, table.watch_count(), additional))
    }

    /// Publishes this shard's number of watches in the pool, if watches are limited.
    #[inline]
    pub(crate) fn report_watches(&mut self, table: &WatchTable) {
        if self.watches.is_some() {
            self.reported_watches.report(table.watch_count());
        }
    }

    /// Sets a watch for this connection. If that exceeds a limit, the whole read fails with QuotaExceeded. After a
    /// normal reply the client would wait forever for the event.
    pub(crate) fn set_watch(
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

    /// Whether this connection may add these identities to those that it has.
    pub(crate) fn permits_identities(&self, c: &Conn, additional: &[Id]) -> bool {
        let additional = || additional.iter().filter(|id| !c.ids.contains(id));
        let bytes: usize = c.ids.iter().chain(additional()).map(|id| id.scheme.len() + id.id.len()).sum();
        additional().next().is_none()
            || c.ids.len() + additional().count() <= self.identities && bytes <= limits::IDENTITY_BYTES_MAX
    }
}

impl Clients {
    /// Whether a reconnecting client may restore `count` watches. It gets all or none, because it could not find out
    /// which watches were lost.
    pub(crate) fn permits_set_watches(&mut self, counters: &mut Counters, conn: ConnId, count: usize) -> bool {
        let permits = self.allowance.permits_watches(&self.watches, conn, count);
        if !permits {
            counters.metrics.meet(Limit::Watches);
        }
        permits
    }
}

impl ReadHandler<'_> {
    /// Frees memory until the clients are within their limit, in this order:
    ///
    /// 1. Drops cached listings.
    /// 2. Closes connections with unsent replies to four-letter words.
    /// 3. Refuses large reads that are in progress.
    /// 4. Closes the connections that use the most memory.
    #[inline(always)]
    pub(crate) fn enforce_memory_limit(&mut self, now: Now, out: &mut Effects) {
        if self.exceeds_memory_limit() {
            self.reborrow().free_client_memory(now, out);
        }
    }

    #[inline(always)]
    pub(crate) fn exceeds_memory_limit(&self) -> bool {
        let AllowanceShare { memory_bytes, borrowed_listing_bytes, .. } = self.clients.allowance;
        self.clients.memory() + self.committed.listings.memory().saturating_sub(borrowed_listing_bytes) > memory_bytes
    }

    #[cold]
    fn free_client_memory(&mut self, now: Now, out: &mut Effects) {
        // The limit may date from the last tick, so first try to borrow more from the other shards.
        self.clients.allowance.rebalance(self.settings, self.clients.memory());
        self.committed.listings.trim(self.clients.allowance.listing_bytes_limit(self.clients.memory()), now.mono);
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
        let memory_and_id = |c: &Conn| {
            (c.memory() + c.shared_memory() + c.queue.bytes() + self.clients.watches.bytes_of(c.id.slot), c.id)
        };
        let mut by_size: Vec<_> =
            self.clients.conns.iter().filter(|c| c.phase != Phase::Closing).map(memory_and_id).collect();
        by_size.sort_unstable_by_key(|(bytes, _)| *bytes);
        while self.clients.memory() > self.clients.allowance.memory_bytes
            && let Some((_, conn)) = by_size.pop()
        {
            self.counters.metrics.meet(Limit::ClientMemory);
            self.clients.abort_for_fault(
                conn,
                "the memory for clients is used up, and this client uses the most (ringkeeper.clientMemoryMb)",
                now,
                out,
            );
        }
        // Publish the lower usage now, or the other shards would close connections needlessly.
        self.clients.allowance.rebalance(self.settings, self.clients.memory());
    }
}
