//! The outstanding requests of one shard, and its share of the server's limits for them.

use ringkeeper_wire::base::limits;

use super::Settings;

#[derive(Debug)]
pub struct Outstanding {
    /// Requests in all connections' queues, and their bytes.
    pub requests: usize,
    pub bytes: usize,
    /// The bytes of the large requests among them (parity W-07). A request is large if it is longer than
    /// `large_request_bytes`.
    large_bytes: usize,
    large_request_bytes: Option<usize>,
    /// This shard's share of each limit.
    pub requests_max: usize,
    bytes_max: usize,
    large_bytes_max: usize,
    /// The limit of the request throttle, if it is on: at this number of requests, all others wait (parity RT-50).
    throttle: Option<usize>,
}

impl Outstanding {
    pub fn new(settings: &Settings) -> Outstanding {
        Outstanding {
            requests: 0,
            bytes: 0,
            large_bytes: 0,
            large_request_bytes: settings.large_request_bytes,
            requests_max: settings.share(settings.outstanding_max as usize),
            bytes_max: settings.share(limits::OUTSTANDING_BYTES_MAX),
            large_bytes_max: settings.share(settings.large_requests_bytes_max),
            throttle: (settings.request_throttle_max > 0)
                .then(|| settings.share(settings.request_throttle_max as usize)),
        }
    }

    /// Applies new limits. The threshold for large requests stays, because the outstanding ones were counted by it.
    pub fn retune(&mut self, settings: &Settings) {
        let Outstanding { requests, bytes, large_bytes, large_request_bytes, .. } = *self;
        *self = Outstanding { requests, bytes, large_bytes, large_request_bytes, ..Outstanding::new(settings) };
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
    pub fn refuses_large(&self, bytes: usize) -> bool {
        let counted = self.large(bytes);
        counted > 0 && self.large_bytes + counted > self.large_bytes_max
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
