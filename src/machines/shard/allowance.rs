//! The limits for clients: their memory in total, and the watches and identities of each connection.
//!
//! Memory is one budget for all clients: a limit for each connection, times the number of connections, would be more
//! than any machine has. When the budget is used up, the connections that take most are closed, and modest clients do
//! not notice.
//!
//! Each shard is guaranteed an even share, and may borrow what the others leave: one client may hold most of the
//! watches.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringkeeper_state::listings::NameExchange;
use ringkeeper_state::mail::metrics::{Limit, Metrics};
use ringkeeper_state::watch::{Mode, WatchTable};
pub use ringkeeper_wire::base::Allowance;
use ringkeeper_wire::base::{ConnId, ErrorCode, Id, Now, limits};

use super::clients::Clients;
use super::conn::{Conn, Phase};
use super::counters::Counters;
use super::handlers::ReadHandler;
use super::long_reply::PIECE_BYTES;
use super::{Effects, Settings, Shard};

/// The memory that the clients of all shards take, as each shard reported it in its last `on_tick`; and their
/// listings.
#[derive(Clone, Debug, Default)]
pub struct Pool(Arc<AtomicUsize>, NameExchange);

/// One shard's part of the [`Allowance`].
#[derive(Debug, Default)]
pub(super) struct AllowanceShare {
    /// The limit until the next `on_tick`, with what is borrowed.
    pub memory_bytes: usize,
    /// This shard's part of what the clients of all shards have left.
    spare_bytes: usize,
    watches: usize,
    client_watches: usize,
    identities: usize,
    /// The pool, and the bytes that this shard last reported to it. Without a pool the shard borrows nothing.
    pool: Option<(Pool, usize)>,
}

impl AllowanceShare {
    pub(super) fn new(settings: &Settings) -> AllowanceShare {
        let Allowance { memory_bytes, watches, client_watches, identities } = settings.allowance;
        let share = |total: usize| total.div_ceil(usize::from(settings.shard_count.max(1)));
        AllowanceShare {
            memory_bytes: share(memory_bytes),
            spare_bytes: share(memory_bytes),
            watches: share(watches),
            client_watches,
            identities,
            pool: None,
        }
    }

    /// Takes new limits. `used`: the memory of this shard's clients.
    pub(super) fn retune(&mut self, settings: &Settings, used: usize) {
        *self = AllowanceShare { pool: self.pool.take(), ..AllowanceShare::new(settings) };
        self.borrow(settings, used);
    }

    /// Reports `used` to the pool. Until the next tick this shard may grow by its part of what is free, so that all can
    /// do so at once.
    pub(super) fn borrow(&mut self, settings: &Settings, used: usize) {
        let Some((Pool(all, _), told)) = &mut self.pool else { return };
        let more = used.wrapping_sub(std::mem::replace(told, used));
        let all = all.fetch_add(more, Relaxed).wrapping_add(more);
        let (total, shards) = (settings.allowance.memory_bytes, usize::from(settings.shard_count.max(1)));
        self.spare_bytes = total.saturating_sub(all) / shards;
        let wanted = (used + self.spare_bytes).saturating_sub(all.saturating_sub(total));
        self.memory_bytes = wanted.max(total.div_ceil(shards));
    }

    /// The names of listed parents get a part of what the clients leave, so they never cost a client its connection.
    pub(super) fn for_listings(&self, used: usize) -> usize {
        self.spare_bytes.min(self.memory_bytes.saturating_sub(used)) / 2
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
    fn permits_watches(&self, table: &WatchTable, conn: ConnId, more: usize) -> bool {
        let has_room = |limit: usize, used: usize| limit == 0 || used + more <= limit;
        has_room(self.client_watches, table.path_count_of(conn.slot)) && has_room(self.watches, table.watch_count())
    }

    /// Sets a watch of this connection. If it is one too many, the whole read fails with QuotaExceeded: after a normal
    /// answer the client would wait for the event for ever.
    pub(super) fn arm(
        &self,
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

impl Shard {
    /// The same shard as one of several that lend each other memory for clients.
    pub fn in_pool(mut self, pool: &Pool) -> Shard {
        self.clients.allowance.pool = Some((pool.clone(), 0));
        if self.settings.shard_count > 1 {
            self.committed.listings.share_through(pool.1.clone());
        }
        self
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
        self.clients.memory() + self.committed.listings.memory() > self.clients.allowance.memory_bytes
    }

    #[cold]
    fn close_largest(&mut self, now: Now, out: &mut Effects) {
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
    }
}
