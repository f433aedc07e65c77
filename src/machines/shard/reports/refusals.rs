//! Remembers the last few addresses whose connections were refused, so that `ringkeeper status` can show them.

use std::collections::VecDeque;
use std::net::IpAddr;

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{Instant, Now};

use super::counters::Counters;
use crate::shard::Shard;

const ADDRESSES_MAX: usize = 4;

/// The time, address and reason of each address's last refusal, newest first.
#[derive(Debug, Default)]
pub(crate) struct Refusals(VecDeque<(Instant, IpAddr, String)>);

impl Counters {
    pub(crate) fn count_refusal(&mut self, peer: IpAddr, reason: &str, now: Now) {
        self.metrics.count(Counter::ConnectionRejected);
        let Refusals(last) = &mut self.stats.refusals;
        last.retain(|(_, address, _)| *address != peer);
        last.push_front((now.mono, peer, reason.to_owned()));
        last.truncate(ADDRESSES_MAX);
    }
}

impl Shard {
    /// The driver has refused a connection.
    pub fn on_refused(&mut self, peer: IpAddr, reason: &str, now: Now) {
        self.counters.count_refusal(peer, reason, now);
    }

    /// The last few addresses that were refused in the past `ms` milliseconds, each with the reason.
    pub fn refused_within(&self, ms: u64, now: Now) -> Vec<(IpAddr, String)> {
        let recent = self.counters.stats.refusals.0.iter().filter(|(at, ..)| now.mono.millis_since(*at) <= ms);
        recent.map(|(_, address, reason)| (*address, reason.clone())).collect()
    }
}
