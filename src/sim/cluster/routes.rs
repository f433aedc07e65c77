//! Simulates poor networks between members: high latency, low bandwidth, failing DNS lookups, and firewalls.

use ringkeeper_machines::replica::PeerPort;

use super::machine::Machine;
use super::world::Cluster;
use crate::rng::Rng;

/// The network from one member to another. Each connection gets the full bandwidth.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    /// The one-way latency.
    pub delay_us: u64,
    pub bytes_per_ms: Option<u64>,
    /// If true, connecting takes two more round trips.
    pub has_tls: bool,
    /// How many of 1000 connection attempts fail in the DNS lookup.
    pub failing_lookups: u64,
}

impl Route {
    /// The time from a connection attempt until the other member accepts it.
    pub(super) fn dial_us(&self) -> u64 {
        // One trip for the SYN, and four more for TLS.
        self.delay_us * if self.has_tls { 5 } else { 1 }
    }
}

impl<M: Machine> Cluster<M> {
    /// In every fourth run, the links have round trips of up to 300 ms until `end`.
    pub(super) fn draw_routes(&mut self, end: u64) {
        // A separate random stream leaves the seed's other choices unchanged.
        let mut rng = Rng::new(self.options.seed).fork().fork().fork();
        if self.plan.is_standalone() || !M::IS_REAL_REPLICA || self.options.sabotage.is_some() || !rng.chance(250) {
            return;
        }
        let (count, has_tls, longest_us) = (self.members.len(), rng.chance(500), *rng.pick(&[10_000, 40_000, 150_000]));
        for (a, b) in (0..count).flat_map(|a| (0..a).map(move |b| (a, b))) {
            let route = Route {
                delay_us: if rng.chance(600) { rng.below(longest_us) } else { 0 },
                bytes_per_ms: rng.chance(300).then(|| rng.between(30, 1_000)),
                has_tls,
                failing_lookups: *rng.pick(&[0, 0, 0, 500]),
            };
            self.trace(|| format!("between the members {a} and {b}: {route:?}"));
            self.network.routes.extend([((a, b), route), ((b, a), route)]);
        }
        self.expiry.allow_lost_touches_until(end + 1_000_000);
    }

    /// In every sixth run, firewalls drop the connection attempts from some members to some ports, until `end`.
    pub(super) fn draw_firewalls(&mut self, end: u64) {
        let mut rng = Rng::new(self.options.seed.rotate_left(16)).fork();
        if self.plan.is_standalone() || !M::IS_REAL_REPLICA || self.options.sabotage.is_some() || !rng.chance(167) {
            return;
        }
        let count = self.members.len();
        for port in [PeerPort::Quorum, PeerPort::Election, PeerPort::Observers] {
            // Often, one member's port is blocked for all others.
            let firewalled = rng.chance(600).then(|| rng.index(count));
            for (initiator, acceptor) in
                (0..count).flat_map(|initiator| (0..count).map(move |acceptor| (initiator, acceptor)))
            {
                if initiator != acceptor && (firewalled == Some(acceptor) || rng.chance(100)) {
                    self.trace(|| format!("member {initiator} cannot dial {port:?} of member {acceptor}"));
                    self.network.firewalls.push((initiator, acceptor, port));
                }
            }
        }
        self.expiry.allow_lost_touches_until(end + 1_000_000);
    }
}
