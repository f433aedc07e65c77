//! Counts the SASL logins that have failed since the last successful login, for metrics and warnings. All shards of a
//! server share one record.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use ringkeeper_wire::base::Instant;

/// An address is forgotten this long after its last failure.
const RETENTION_MS: u64 = 5 * 60_000;
const ADDRESSES_MAX: usize = 100;

/// One entry per address, ordered by the last failure, oldest first.
#[derive(Clone, Debug, Default)]
pub struct FailedLogins(Arc<Mutex<VecDeque<Failures>>>);

#[derive(Debug)]
struct Failures {
    from: IpAddr,
    count: u64,
    last_failed_at: Instant,
}

impl FailedLogins {
    fn lock_and_prune(&self, now: Instant) -> MutexGuard<'_, VecDeque<Failures>> {
        let mut failures = self.0.lock().expect("no holder panics");
        // Another shard may have read its clock later.
        failures.retain(|it| now.max(it.last_failed_at).millis_since(it.last_failed_at) < RETENTION_MS);
        failures
    }

    pub(crate) fn on_success(&self, now: Instant) {
        self.lock_and_prune(now).clear();
    }

    pub(crate) fn on_failure(&self, from: IpAddr, now: Instant) {
        let (from, mut failures) = (from.to_canonical(), self.lock_and_prune(now));
        let previous = failures.iter().position(|it| it.from == from).and_then(|at| failures.remove(at));
        if failures.len() == ADDRESSES_MAX {
            failures.pop_front();
        }
        failures.push_back(Failures { from, count: previous.map_or(0, |it| it.count) + 1, last_failed_at: now });
    }

    pub fn count(&self, now: Instant) -> u64 {
        self.lock_and_prune(now).iter().map(|it| it.count).sum()
    }

    /// The number of addresses with failures. One host may have both an IPv4 and an IPv6 address, so only the more
    /// frequent address family counts.
    pub fn address_count(&self, now: Instant) -> usize {
        let failures = self.lock_and_prune(now);
        let ipv4 = failures.iter().filter(|it| it.from.is_ipv4()).count();
        ipv4.max(failures.len() - ipv4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_count_until_a_success_or_for_five_minutes() {
        let (failed, minute) = (FailedLogins::default(), |count: u64| Instant(count * 60_000_000));
        let seen = |at| (failed.count(minute(at)), failed.address_count(minute(at)));
        for address in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            failed.on_failure(address.parse().unwrap(), minute(0));
        }
        assert_eq!(seen(0), (3, 1));
        failed.on_failure([127, 0, 0, 2].into(), minute(3));
        assert_eq!([seen(4), seen(5)], [(4, 2), (1, 1)]);
        (0..=255).for_each(|host| failed.on_failure([127, 0, 1, host].into(), minute(5)));
        assert_eq!(seen(5), (100, 100));
        failed.on_success(minute(5));
        assert_eq!(seen(5), (0, 0));
    }
}
