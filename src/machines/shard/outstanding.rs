//! The outstanding requests of one shard, and the server's limits for them.

use ringkeeper_wire::base::limits;

use super::Settings;
use super::pool::{Pool, ServerLimit, Usage};

#[derive(Debug)]
pub struct Outstanding {
    /// Requests in all connections' queues, and their bytes.
    pub requests: usize,
    pub bytes: usize,
    /// The bytes of the large requests among them (parity W-07). A request is large if it is longer than
    /// `large_request_bytes`.
    large_bytes: usize,
    large_request_bytes: Option<usize>,
    /// What this shard may have until the next [`Outstanding::borrow`].
    requests_max: usize,
    bytes_max: usize,
    /// The same for the request throttle, if it is on: at this number of requests, all others wait (parity RT-50).
    throttle: Option<usize>,
    limits: Limits,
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
    pub fn new(settings: &Settings) -> Outstanding {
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
        outstanding.borrow();
        outstanding
    }

    pub(super) fn join(&mut self, pool: &Pool) {
        self.reported_requests = Usage::of(&pool.requests);
        self.reported_bytes = Usage::of(&pool.request_bytes);
        self.reported_large_bytes = Usage::of(&pool.large_request_bytes);
        self.borrow();
    }

    /// Applies new limits. The threshold for large requests stays, because the outstanding ones were counted by it.
    pub fn retune(&mut self, settings: &Settings) {
        self.limits = Limits::of(settings);
        self.borrow();
    }

    /// Reports this shard's requests to the pool, and takes as its limits what the other shards leave.
    pub fn borrow(&mut self) {
        let others = self.reported_requests.report(self.requests);
        self.requests_max = self.limits.requests.left_or_share(others);
        self.throttle = self.limits.throttle.map(|limit| limit.left_or_share(others));
        self.bytes_max = self.limits.bytes.left_or_share(self.reported_bytes.report(self.bytes));
        self.reported_large_bytes.report(self.large_bytes);
    }

    /// A shard that only reads has nothing to report, and leaves the pool's cache lines alone.
    #[inline]
    pub fn on_turn_end(&mut self) {
        if self.requests | self.reported_requests.reported() | self.reported_large_bytes.reported() != 0 {
            self.borrow();
        }
    }

    /// A request joins a connection's queue.
    pub fn add(&mut self, bytes: usize) {
        self.requests += 1;
        self.bytes += bytes;
        self.large_bytes += self.large(bytes);
    }

    /// A request leaves a connection's queue.
    pub fn remove(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
        self.large_bytes -= self.large(bytes);
    }

    /// The bytes of a request that count for `largeRequestMaxBytes`: all or none.
    fn large(&self, bytes: usize) -> usize {
        match self.large_request_bytes {
            Some(threshold) if bytes > threshold => bytes,
            _ => 0,
        }
    }

    /// Whether there are too many waiting requests. Then connections that have some of them are not read (parity W-16).
    pub fn is_full(&self) -> bool {
        self.requests > self.requests_max || self.bytes > self.bytes_max
    }

    /// The length of the longest request that is not large.
    pub fn small_bytes_max(&self) -> usize {
        self.large_request_bytes.unwrap_or(usize::MAX)
    }

    /// Whether a request of this length exceeds the limit for large requests.
    #[inline]
    pub fn refuses_large(&mut self, bytes: usize) -> bool {
        self.large(bytes) > 0 && !self.reported_large_bytes.reserve(self.limits.large_bytes, self.large_bytes, bytes)
    }

    /// Whether the request throttle holds every request back.
    pub fn is_throttled(&self) -> bool {
        self.throttle.is_some_and(|max| self.requests >= max)
    }

    /// Whether a request that was held back may go on.
    pub fn has_room(&self) -> bool {
        self.requests < self.throttle.unwrap_or(limits::MAILBOX_MESSAGES)
    }
}
