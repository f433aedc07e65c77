//! Counts a shard's unanswered requests, and compares them with the server's limits, such as `globalOutstandingLimit`.
//!
//! The shards publish their counts in the pool. A shard may borrow the part of a limit that the others do not use.

use ringkeeper_wire::base::limits;

use super::pool::{Pool, ServerLimit, Usage};
use crate::shard::Settings;

#[derive(Debug)]
pub(crate) struct Outstanding {
    /// The number of requests in all connections' queues.
    pub requests: usize,
    /// The total size of those requests. 0 when `requests` is 0.
    pub bytes: usize,
    /// The part of `bytes` that belongs to large requests, which `largeRequestMaxBytes` limits (parity W-07).
    large_bytes: usize,
    /// A request is large if it is longer than this. `None` turns the limit off. Never changes.
    large_request_bytes: Option<usize>,
    /// This shard's limits for `requests` and `bytes` until the next [`Outstanding::rebalance`].
    requests_max: usize,
    bytes_max: usize,
    /// This shard's limit under the request throttle, if that is on. At this count, all new requests wait (parity
    /// RT-50).
    throttle: Option<usize>,
    /// The limits of the whole server.
    limits: Limits,
    /// This field and the next two hold the counts that this shard last published in the pool.
    reported_requests: Usage,
    reported_bytes: Usage,
    reported_large_bytes: Usage,
}

#[derive(Debug)]
struct Limits {
    requests: ServerLimit,
    bytes: ServerLimit,
    large_bytes: ServerLimit,
    throttle: Option<ServerLimit>,
}

impl Limits {
    fn of(settings: &Settings) -> Limits {
        let limit = |total| ServerLimit::new(total, settings.shard_count);
        Limits {
            requests: limit(settings.outstanding_max as usize),
            bytes: limit(limits::OUTSTANDING_BYTES_MAX),
            large_bytes: limit(settings.large_requests_bytes_max),
            throttle: (settings.request_throttle_max > 0).then(|| limit(settings.request_throttle_max as usize)),
        }
    }
}

impl Outstanding {
    pub(crate) fn new(settings: &Settings) -> Outstanding {
        let mut outstanding = Outstanding {
            requests: 0,
            bytes: 0,
            large_bytes: 0,
            large_request_bytes: settings.large_request_bytes,
            requests_max: 0,
            bytes_max: 0,
            throttle: None,
            limits: Limits::of(settings),
            reported_requests: Usage::default(),
            reported_bytes: Usage::default(),
            reported_large_bytes: Usage::default(),
        };
        outstanding.rebalance();
        outstanding
    }

    pub(crate) fn join(&mut self, pool: &Pool) {
        self.reported_requests = Usage::of(&pool.requests);
        self.reported_bytes = Usage::of(&pool.request_bytes);
        self.reported_large_bytes = Usage::of(&pool.large_request_bytes);
        self.rebalance();
    }

    /// Applies new limits. `large_request_bytes` must not change: `remove` has to classify each queued request as `add`
    /// did.
    pub(crate) fn retune(&mut self, settings: &Settings) {
        self.limits = Limits::of(settings);
        self.rebalance();
    }

    /// Publishes this shard's counts, and recomputes its limits from the other shards' usage.
    pub(crate) fn rebalance(&mut self) {
        let others = self.reported_requests.report(self.requests);
        self.requests_max = self.limits.requests.remaining_or_equal_share(others);
        self.throttle = self.limits.throttle.map(|limit| limit.remaining_or_equal_share(others));
        self.bytes_max = self.limits.bytes.remaining_or_equal_share(self.reported_bytes.report(self.bytes));
        self.reported_large_bytes.report(self.large_bytes);
    }

    /// Updates the pool unless all counts were and are 0. So a shard that only reads never touches the pool's cache
    /// lines.
    #[inline]
    pub(crate) fn on_turn_end(&mut self) {
        if self.requests | self.reported_requests.reported() | self.reported_large_bytes.reported() != 0 {
            self.rebalance();
        }
    }

    /// A request joins a connection's queue.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.requests += 1;
        self.bytes += bytes;
        self.large_bytes += self.bytes_if_large(bytes);
    }

    /// A request leaves a connection's queue.
    pub(crate) fn remove(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
        self.large_bytes -= self.bytes_if_large(bytes);
        debug_assert!(self.large_bytes <= self.bytes, "large requests are a part of all requests");
        debug_assert!(self.requests > 0 || self.bytes == 0, "a request is removed with the size that was added");
    }

    /// The bytes of a request that count for `largeRequestMaxBytes`: all or none.
    fn bytes_if_large(&self, bytes: usize) -> usize {
        match self.large_request_bytes {
            Some(threshold) if bytes > threshold => bytes,
            _ => 0,
        }
    }

    /// Whether a limit is exceeded. If so, connections with outstanding requests are not read (parity W-16).
    pub(crate) fn is_full(&self) -> bool {
        self.requests > self.requests_max || self.bytes > self.bytes_max
    }

    /// The length of the longest request that is not large.
    pub(crate) fn small_bytes_max(&self) -> usize {
        self.large_request_bytes.unwrap_or(usize::MAX)
    }

    /// Whether a request of this length must be refused under `largeRequestMaxBytes`. If a large request fits, its
    /// bytes are reserved in the pool.
    #[inline]
    pub(crate) fn refuses_large(&mut self, bytes: usize) -> bool {
        self.bytes_if_large(bytes) > 0
            && !self.reported_large_bytes.reserve(self.limits.large_bytes, self.large_bytes, bytes)
    }

    /// Whether the request throttle holds every request back.
    pub(crate) fn is_throttled(&self) -> bool {
        self.throttle.is_some_and(|max| self.requests >= max)
    }

    /// Whether a waiting request may be accepted. Without the request throttle, the limit is the capacity of the
    /// replica's mailbox.
    pub(crate) fn has_capacity(&self) -> bool {
        self.requests < self.throttle.unwrap_or(limits::MAILBOX_MESSAGES)
    }
}
