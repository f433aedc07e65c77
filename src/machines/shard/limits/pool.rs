//! Usage counters that all shards of a server share, so that a limit means the same with any number of shards.
//!
//! Each shard publishes its usage, and may use the part of a limit that the others do not use. So one busy client is
//! not confined to its shard's equal share while the other shards are idle.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ringkeeper_state::listings::NameExchange;

use super::throttle::SharedBucket;
use crate::shard::Shard;

/// The shared state of one server's shards.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    /// The memory that clients use.
    pub(crate) client_bytes: Total,
    /// The memory of cached child names.
    pub(crate) listing_bytes: Total,
    pub(crate) watches: Total,
    /// The number of unanswered requests. The next two fields have the size of all of them, and of the large ones.
    pub(crate) requests: Total,
    pub(crate) request_bytes: Total,
    pub(crate) large_request_bytes: Total,
    /// The token bucket that limits the rate of handshakes.
    bucket: SharedBucket,
    /// Lets a shard reuse the child names that another shard has sorted.
    names: NameExchange,
}

/// The sum of the last reports of all shards.
pub(crate) type Total = Arc<AtomicUsize>;

/// One shard's part of a [`Total`].
#[derive(Debug, Default)]
pub(crate) struct Usage {
    /// `None`: the shard is in no pool, and so does not know what the others use.
    total: Option<Total>,
    /// This shard's last published usage, which `total` always includes.
    reported: usize,
}

impl Usage {
    pub(crate) fn of(total: &Total) -> Usage {
        Usage { total: Some(total.clone()), reported: 0 }
    }

    #[inline]
    pub(crate) fn reported(&self) -> usize {
        self.reported
    }

    /// Reports what this shard uses, and returns what the other shards use. Returns `None` outside a pool.
    #[inline]
    pub(crate) fn report(&mut self, own_usage: usize) -> Option<usize> {
        let total = self.total.as_ref()?;
        let previous_usage = std::mem::replace(&mut self.reported, own_usage);
        // Only read if nothing has changed. A write would invalidate the cache line for all other shards.
        let sum = if own_usage == previous_usage {
            total.load(Relaxed)
        } else {
            total.fetch_add(own_usage.wrapping_sub(previous_usage), Relaxed)
        };
        // `sum` is the total before the update, so it includes this shard's previous value.
        Some(sum - previous_usage)
    }

    /// Tries to reserve `additional` units on top of `own_usage`. Publishes the sum before checking it, so that two
    /// shards cannot both take the remainder. The shard's next report ends the reservation.
    pub(crate) fn reserve(&mut self, limit: ServerLimit, own_usage: usize, additional: usize) -> bool {
        let fits = own_usage + additional <= limit.remaining(self.report(own_usage + additional));
        if !fits {
            self.report(own_usage);
        }
        fits
    }
}

/// A limit of the whole server, with one shard's even share of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerLimit {
    total: usize,
    share: usize,
}

impl ServerLimit {
    pub(crate) fn new(total: usize, shard_count: u16) -> ServerLimit {
        ServerLimit { total, share: total.div_ceil(usize::from(shard_count.max(1))) }
    }

    /// What is left for this shard while the other shards use `others`; see [`Usage::report`].
    #[inline]
    fn remaining(self, others: Option<usize>) -> usize {
        others.map_or(self.share, |others| self.total.saturating_sub(others))
    }

    /// As [`ServerLimit::remaining`], but at least the even share. This is for limits that make clients wait: a shard
    /// that has borrowed must not keep the clients of another shard waiting.
    #[inline]
    pub(crate) fn remaining_or_equal_share(self, others: Option<usize>) -> usize {
        self.remaining(others).max(self.share)
    }
}

impl Shard {
    /// Connects this shard to the pool, so that it shares the server's limits with the other shards.
    pub(crate) fn join_pool(&mut self, pool: &Pool) {
        self.clients.allowance.join(pool);
        if self.settings.shard_count > 1 {
            self.clients.outstanding.join(pool);
            self.gate.bucket.join(&pool.bucket);
            self.committed.listings.share_through(pool.names.clone());
        }
    }
}
