//! Limits the rate of session handshakes with a token bucket, like ZooKeeper's BlueThrottle (parity RT-40..RT-44).
//!
//! All shards of a server share one bucket, because new connections may be spread unevenly over the shards.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ringkeeper_wire::base::{Instant, SplitMix64};

/// The settings of the whole server; [`TokenBucket::new`] divides them.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ConnectionThrottle {
    /// The size of the bucket; 0 turns the throttle off. If `weighted` is set, the caller has already scaled this
    /// number by the weight.
    pub tokens: u32,
    pub fill_time_ms: u64,
    /// How many tokens are added in each `fill_time_ms`, in the same unit as `tokens`.
    pub fill_count: u32,
    /// The time between two updates of the drop probability; `None` turns random dropping off.
    pub freeze_time_ms: Option<u64>,
    /// Added to the drop probability at each update that finds the bucket empty.
    pub drop_increase: f64,
    /// Subtracted at each update that finds at most `decrease_ratio` of the tokens used.
    pub drop_decrease: f64,
    pub decrease_ratio: f64,
    /// Whether new and renewed sessions take different numbers of tokens.
    pub weighted: bool,
    pub new_session_weight: u32,
    pub renew_session_weight: u32,
}

impl Default for ConnectionThrottle {
    fn default() -> ConnectionThrottle {
        ConnectionThrottle {
            tokens: 0,
            fill_time_ms: 1,
            fill_count: 1,
            freeze_time_ms: None,
            drop_increase: 0.02,
            drop_decrease: 0.002,
            decrease_ratio: 0.0,
            weighted: false,
            new_session_weight: 3,
            renew_session_weight: 2,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct TokenBucket {
    rules: ConnectionThrottle,
    size: f64,
    fill_count: f64,
    /// The available tokens, from 0 to `size`.
    tokens: f64,
    refilled_at: Instant,
    drop_probability: f64,
    probability_updated_at: Instant,
    rng: SplitMix64,
}

impl TokenBucket {
    /// Creates a full bucket with `1 / shard_count` of the configured size and rate. The shared bucket uses a count of
    /// 1.
    pub(crate) fn new(rules: ConnectionThrottle, shard_count: u16, now: Instant) -> TokenBucket {
        let weight = match rules.weighted {
            true => f64::from(rules.new_session_weight.max(rules.renew_session_weight)),
            false => 1.0,
        };
        let share = 1.0 / f64::from(shard_count.max(1));
        // The bucket must hold enough tokens for the most expensive handshake, or that could never pass.
        let cost_max = weight.max(1.0);
        let size = if rules.tokens == 0 { 0.0 } else { (f64::from(rules.tokens) * share).max(cost_max) };
        TokenBucket {
            rules,
            size,
            fill_count: f64::from(rules.fill_count) * share,
            tokens: size,
            refilled_at: now,
            drop_probability: 0.0,
            probability_updated_at: now,
            rng: SplitMix64(0),
        }
    }

    /// Tries to take the tokens for one handshake. Returns whether
    /// the handshake may proceed, and how many tokens the bucket is short of full.
    pub(crate) fn admit(&mut self, is_reconnect: bool, now: Instant) -> (bool, u64) {
        if self.rules.tokens == 0 {
            return (true, 0);
        }
        let cost = match (self.rules.weighted, is_reconnect) {
            (false, _) => 1.0,
            (true, false) => f64::from(self.rules.new_session_weight),
            (true, true) => f64::from(self.rules.renew_session_weight),
        };
        let elapsed_ms = now.millis_since(self.refilled_at);
        if elapsed_ms > self.rules.fill_time_ms {
            let refill = elapsed_ms as f64 * self.fill_count / self.rules.fill_time_ms.max(1) as f64;
            self.tokens = (self.tokens + refill).min(self.size);
            self.refilled_at = now;
        }
        self.update_drop_probability(now);
        let is_dropped = self.drop_probability > 0.0 && self.random_fraction() < self.drop_probability;
        let is_admitted = !is_dropped && self.tokens >= cost;
        if is_admitted {
            self.tokens -= cost;
        }
        (is_admitted, (self.size - self.tokens) as u64)
    }

    /// The gauge connection_drop_probability.
    pub(crate) fn drop_probability(&self) -> f64 {
        self.drop_probability
    }

    fn update_drop_probability(&mut self, now: Instant) {
        let Some(freeze_ms) = self.rules.freeze_time_ms else { return };
        if now.millis_since(self.probability_updated_at) <= freeze_ms {
            return;
        }
        self.probability_updated_at = now;
        let used = self.size - self.tokens;
        if self.tokens < 1.0 {
            self.drop_probability = (self.drop_probability + self.rules.drop_increase).min(1.0);
        } else if used <= self.size * self.rules.decrease_ratio {
            self.drop_probability = (self.drop_probability - self.rules.drop_decrease).max(0.0);
        }
    }

    /// A random number in 0..1, evenly distributed.
    fn random_fraction(&mut self) -> f64 {
        // An f64 has 53 bits of precision.
        (self.rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// The bucket of a [`Pool`](crate::shard::Pool). The first shard that joins makes it.
pub(crate) type SharedBucket = Arc<OnceLock<Arc<Mutex<TokenBucket>>>>;

/// A shard's handle to its own bucket, or to the shared bucket.
pub(crate) struct Bucket {
    tokens: Arc<Mutex<TokenBucket>>,
    /// The settings are divided by this number. It is 1 if the bucket serves all shards.
    divisor: u16,
}

impl Bucket {
    pub(crate) fn new(rules: ConnectionThrottle, shard_count: u16, now: Instant) -> Bucket {
        Bucket { tokens: Arc::new(Mutex::new(TokenBucket::new(rules, shard_count, now))), divisor: shard_count }
    }

    pub(crate) fn join(&mut self, shared: &SharedBucket) {
        let TokenBucket { rules, refilled_at, .. } = *self.lock();
        *self = Bucket { tokens: shared.get_or_init(|| Bucket::new(rules, 1, refilled_at).tokens).clone(), divisor: 1 };
    }

    /// Begins with a full bucket if the rules are new.
    pub(crate) fn retune(&self, rules: ConnectionThrottle, now: Instant) {
        let mut tokens = self.lock();
        if tokens.rules != rules {
            *tokens = TokenBucket::new(rules, self.divisor, now);
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, TokenBucket> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_bucket_refuses_until_it_fills() {
        let rules = ConnectionThrottle { tokens: 2, fill_time_ms: 100, fill_count: 1, ..Default::default() };
        let mut bucket = TokenBucket::new(rules, 1, Instant(0));
        assert_eq!(bucket.admit(false, Instant(0)), (true, 1));
        assert_eq!(bucket.admit(false, Instant(0)), (true, 2));
        assert!(!bucket.admit(false, Instant(0).plus_ms(50)).0);
        assert!(bucket.admit(false, Instant(0).plus_ms(151)).0);
        assert!(!bucket.admit(false, Instant(0).plus_ms(152)).0);
    }

    #[test]
    fn weights_make_renewals_cheaper_than_new_sessions() {
        let rules = ConnectionThrottle { tokens: 6, fill_time_ms: 1000, weighted: true, ..Default::default() };
        let mut bucket = TokenBucket::new(rules, 1, Instant(0));
        assert_eq!(bucket.admit(false, Instant(0)), (true, 3));
        assert_eq!(bucket.admit(true, Instant(0)), (true, 5));
        assert!(!bucket.admit(true, Instant(0)).0);
    }

    #[test]
    fn the_drop_probability_rises_while_the_bucket_is_empty() {
        let rules = ConnectionThrottle {
            tokens: 1,
            fill_time_ms: 100_000,
            freeze_time_ms: Some(10),
            drop_increase: 0.5,
            ..Default::default()
        };
        let mut bucket = TokenBucket::new(rules, 1, Instant(0));
        assert!(bucket.admit(false, Instant(0)).0);
        for step in 1..4 {
            assert!(!bucket.admit(false, Instant(0).plus_ms(20 * step)).0);
        }
        assert_eq!(bucket.drop_probability(), 1.0);
        let mut off = TokenBucket::new(ConnectionThrottle::default(), 4, Instant(0));
        assert!((0..1000).all(|_| off.admit(false, Instant(0)).0));
    }
}
