//! Decides which addresses may connect to the quorum and election ports without authenticating.
//!
//! Without TLS, the protocols on these ports trust every connection. A caller must therefore have an allowed address,
//! or authenticate (`unauthenticated.rs`). These addresses are allowed:
//!
//! - Every address in the list of servers.
//! - Every address of a host name in that list. If a lookup fails, the last known addresses still count.
//! - This machine's own addresses, for a joining server on the same host or a sidecar proxy. See `is_own_loopback` for
//!   the one exception.
//! - The networks in `ringkeeper.peerAddresses` (or `any`), for members behind NAT and for unlisted observers.
//!
//! Only the last kind of address is enough by itself. Any other caller gets a lower [`Standing`].
//!
//! DNS records change, so a connection from an unknown address waits while a helper thread looks all names up again.
//! Each name is looked up at most once a second. Outgoing connections use the same cached addresses.
//!
//! A server can also announce signed hosts. There, an entry with `ADDRESS_PREFIX` is the sender's current
//! address and not a host.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};

use ipnet::IpNet;
use ringkeeper_machines::replica::PeerPort;
use ringkeeper_wire::base::{Instant, PeerAddress, ServerId};
use ringkeeper_zab::Member;
use ringkeeper_zab::signed_hosts::ADDRESS_PREFIX;

use super::resolve::{LookupFor, Resolver};
use super::routes;

/// The configured sources of connections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Allowed {
    /// The hosts of the members.
    pub hosts: Vec<String>,
    /// Further networks; `None` allows every address.
    pub networks: Option<Vec<IpNet>>,
}

/// The allowed addresses, and the callers that wait for a lookup of names.
pub(crate) struct Allowlist {
    members: BTreeMap<String, Host>,
    /// `None`: from everywhere.
    networks: Option<Vec<IpNet>>,
    waiting: VecDeque<Incoming>,
    /// The ids of all servers that a list or a `reconfig` has named since the start.
    ids: BTreeSet<ServerId>,
    /// The servers that are named now.
    servers: Vec<Member>,
}

/// What a caller may do without authenticating.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    /// Nothing.
    Unknown,
    /// It may vote, and replicate under the id of a listed server (`learner_ids.rs`).
    ListedServer,
    /// It may also replicate under another id.
    AnyServer,
}

/// A host of the list of servers.
#[derive(Default)]
struct Host {
    addresses: Vec<IpAddr>,
    /// When the name was last looked up. Always `None` for an IP address.
    looked_up_at: Option<Instant>,
    is_resolving: bool,
    /// An address that the member has proved with the membership key. It counts until DNS confirms it or moves the name
    /// elsewhere.
    signed_address: Option<IpAddr>,
}

impl Host {
    fn was_never_looked_up(&self) -> bool {
        self.addresses.is_empty() && self.looked_up_at.is_none()
    }
}

/// A caller that waits until names have been looked up.
pub(crate) struct Incoming {
    pub stream: TcpStream,
    pub from: SocketAddr,
    pub port: PeerPort,
    since: Instant,
}

/// The decision about a caller.
pub(crate) enum Verdict {
    Admitted(Incoming),
    Unknown(Incoming),
}

/// A name is not looked up again sooner.
const LOOKUP_INTERVAL_MS: u64 = 1_000;

/// How many callers may wait, and for how long.
pub(super) const WAITING_MAX: usize = 32;
const WAIT_MS: u64 = 5_000;

fn is_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}

fn is_loopback_or_wildcard(address: &IpAddr) -> bool {
    address.is_loopback() || address.is_unspecified()
}

fn is_localhost(address: IpAddr) -> bool {
    address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST
}

impl Allowlist {
    pub(crate) fn new(allowed: Allowed) -> Allowlist {
        let mut callers = Allowlist {
            members: BTreeMap::new(),
            networks: allowed.networks,
            waiting: VecDeque::new(),
            ids: BTreeSet::new(),
            servers: Vec::new(),
        };
        callers.admit(allowed.hosts);
        callers
    }

    /// These hosts may call from now on. A host that leaves the list stays here until the server restarts: it must be
    /// able to learn that it was removed.
    pub(crate) fn admit(&mut self, hosts: Vec<String>) {
        for host in hosts.into_iter().filter(|host| !host.starts_with(ADDRESS_PREFIX)) {
            let addresses = host.parse().into_iter().collect();
            self.members.entry(host).or_insert(Host { addresses, ..Host::default() });
        }
    }

    /// Records the servers of a list. Like its hosts, the id of a removed server counts until the restart.
    pub(crate) fn list(&mut self, servers: Vec<Member>) {
        self.ids.extend(servers.iter().map(|it| it.id));
        self.servers = servers;
    }

    pub(super) fn has_listed(&self, id: ServerId) -> bool {
        self.ids.contains(&id)
    }

    /// The listed election ports, at their cached addresses.
    pub(super) fn election_ports(&self) -> impl Iterator<Item = (ServerId, SocketAddr)> {
        let ports = self.servers.iter().flat_map(|server| server.addresses.iter().map(|at| (server.id, at)));
        ports.flat_map(|(id, at)| {
            self.cached_addresses(&at.host).iter().map(move |ip| (id, (*ip, at.election_port).into()))
        })
    }

    /// Whether `ringkeeper.peerAddresses` names any network.
    pub(super) fn has_networks(&self) -> bool {
        self.networks.as_ref().is_none_or(|networks| !networks.is_empty())
    }

    /// Whether `ringkeeper.peerAddresses` covers the address.
    pub(super) fn is_in_networks(&self, address: IpAddr) -> bool {
        self.networks.as_ref().is_none_or(|networks| networks.iter().any(|it| it.contains(&address.to_canonical())))
    }

    /// Allows `address` for the server with these hosts, which has proved it with the membership key. Any other host
    /// that had proved the same address loses it.
    pub(crate) fn admit_signed_address(&mut self, hosts: Vec<String>, address: IpAddr) {
        self.admit(hosts.clone());
        let address = address.to_canonical();
        for (name, host) in &mut self.members {
            host.signed_address =
                if hosts.contains(name) { Some(address) } else { host.signed_address.filter(|it| *it != address) };
        }
    }

    pub(crate) fn proven_address(&self, name: &str) -> Option<IpAddr> {
        self.members.get(name)?.signed_address
    }

    /// Whether [`Allowlist::admit`] would change nothing.
    pub(crate) fn knows_all(&self, hosts: &[String]) -> bool {
        self.networks.is_none()
            || hosts.iter().all(|host| host.starts_with(ADDRESS_PREFIX) || self.members.contains_key(host))
    }

    /// Whether `from` is allowed according to the cached addresses.
    pub(super) fn admits(&self, from: IpAddr) -> bool {
        self.is_in_networks(from) || self.hosts_at(from).next().is_some() || self.is_own_loopback(from.to_canonical())
    }

    /// Whether `from` is a loopback address that stands for this machine. Normally they all do. But an ensemble on one
    /// machine may list only addresses such as 127.0.0.2 and 127.0.0.3, as if they were separate hosts. Then only
    /// 127.0.0.1 and ::1 count.
    fn is_own_loopback(&self, from: IpAddr) -> bool {
        let mut listed = self.members.values().flat_map(|host| &host.addresses);
        from.is_loopback() && (is_localhost(from) || listed.any(|address| !is_loopback_or_wildcard(address)))
    }

    /// The hosts in the list of servers that may call from there.
    fn hosts_at(&self, from: IpAddr) -> impl Iterator<Item = &String> {
        let from = from.to_canonical();
        // A member that is listed at any loopback or wildcard address may connect from 127.0.0.1 or ::1.
        let matches_source =
            move |address: &IpAddr| *address == from || is_localhost(from) && is_loopback_or_wildcard(address);
        self.members
            .iter()
            .filter(move |(_, host)| host.addresses.iter().chain(&host.signed_address).any(matches_source))
            .map(|(name, _)| name)
    }

    /// The host names that a caller's TLS certificate may have:
    ///
    /// - If `from` is the address of listed hosts, their names.
    /// - Otherwise all listed names, because the caller may be any member, for example behind NAT.
    /// - With `ringkeeper.peerAddresses=any`, a caller at an unlisted address gets no names.
    pub(crate) fn names_of(&self, from: IpAddr) -> Vec<String> {
        let names: Vec<String> = self.hosts_at(from).cloned().collect();
        if names.is_empty() && self.networks.is_some() { self.members.keys().cloned().collect() } else { names }
    }

    /// All listed hosts, and their cached addresses.
    pub(super) fn all_names(&self) -> Vec<String> {
        let addresses = self.members.values().flat_map(|host| &host.addresses).map(IpAddr::to_string);
        Vec::from_iter(BTreeSet::from_iter(self.members.keys().cloned().chain(addresses)))
    }

    /// The addresses that a listed name had at its last successful lookup.
    pub(crate) fn cached_addresses(&self, name: &str) -> &[IpAddr] {
        self.members.get(name).map_or(&[], |host| &host.addresses)
    }

    /// Checks a new caller. `None`: the verdict must wait for a lookup of names; see [`Allowlist::next_verdict`].
    pub(crate) fn on_incoming(
        &mut self,
        stream: TcpStream,
        from: SocketAddr,
        port: PeerPort,
        now: Instant,
        resolver: &Resolver,
    ) -> Option<Verdict> {
        let incoming = Incoming { stream, from, port, since: now };
        let ip = from.ip().to_canonical();
        // Resolve even if this caller is allowed, so that the addresses are cached before a DNS outage.
        if self.hosts_at(ip).next().is_none() || self.members.values().any(Host::was_never_looked_up) {
            self.look_up(now, resolver);
        }
        if self.admits(ip) || !ip.is_loopback() && routes::is_own(ip) {
            return Some(Verdict::Admitted(incoming));
        }
        if !self.any_resolving() || self.waiting.len() >= WAITING_MAX {
            return Some(Verdict::Unknown(incoming));
        }
        self.waiting.push_back(incoming);
        None
    }

    fn look_up(&mut self, now: Instant, resolver: &Resolver) {
        for (name, host) in &mut self.members {
            let is_fresh =
                host.looked_up_at.is_some_and(|looked_up_at| now.millis_since(looked_up_at) < LOOKUP_INTERVAL_MS);
            if !host.is_resolving && !is_fresh && is_name(name) {
                (host.looked_up_at, host.is_resolving) = (Some(now), true);
                resolver.submit((LookupFor::Incoming, PeerAddress { host: name.clone(), port: 0 }));
            }
        }
    }

    fn any_resolving(&self) -> bool {
        self.members.values().any(|host| host.is_resolving)
    }

    /// A name was looked up, for whatever reason.
    pub(crate) fn on_answer(&mut self, asker: LookupFor, name: &str, found: &Result<Vec<SocketAddr>, String>) {
        let Some(host) = self.members.get_mut(name) else { return };
        // Only the lookups of `look_up` set this flag, so only their answers clear it.
        host.is_resolving &= asker != LookupFor::Incoming;
        let Ok(found) = found else { return };
        let mut new_addresses = Vec::from_iter(found.iter().map(|address| address.ip().to_canonical()));
        let old_addresses = std::mem::replace(&mut host.addresses, new_addresses.clone());
        // Forget the proven address if DNS now confirms it, or if the name has moved to entirely new addresses.
        host.signed_address.take_if(|it| {
            new_addresses.contains(it)
                || !old_addresses.is_empty() && !new_addresses.iter().any(|new| old_addresses.contains(new))
        });
        // Keep only the addresses that the name has moved to. Its first lookup is not a move.
        new_addresses.retain(|address| !old_addresses.is_empty() && !old_addresses.contains(address));
        // If this name has taken over another member's address, remove the address from the other member. That member's
        // name may not resolve at present.
        for (_, other) in self.members.iter_mut().filter(|(other, _)| *other != name && is_name(other)) {
            other.signed_address.take_if(|address| new_addresses.contains(address));
            other.addresses.retain(|address| !new_addresses.contains(address));
        }
    }

    /// The next waiting caller that can be decided now.
    pub(crate) fn next_verdict(&mut self, now: Instant) -> Option<Verdict> {
        let any_resolving = self.any_resolving();
        let at = self.waiting.iter().position(|incoming| {
            !any_resolving || now.millis_since(incoming.since) >= WAIT_MS || self.admits(incoming.from.ip())
        })?;
        let incoming = self.waiting.remove(at)?;
        Some(if self.admits(incoming.from.ip()) { Verdict::Admitted(incoming) } else { Verdict::Unknown(incoming) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proven_address_counts_until_dns_has_caught_up() {
        let mut callers = Allowlist::new(Allowed { hosts: vec!["zk".into()], networks: Some(Vec::new()) });
        let answer = |callers: &mut Allowlist, at: &str| {
            callers.on_answer(LookupFor::Incoming, "zk", &Ok(vec![SocketAddr::new(at.parse().unwrap(), 0)]));
            ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|from| admits(callers, from))
        };
        assert_eq!(answer(&mut callers, "10.0.0.1"), [true, false, false]);
        callers.admit_signed_address(vec!["zk".into(), "@10.0.0.2".into()], "10.0.0.2".parse().unwrap());
        assert_eq!(answer(&mut callers, "10.0.0.1"), [true, true, false]);
        assert_eq!(answer(&mut callers, "10.0.0.3"), [false, false, true]);
    }

    fn admits(callers: &Allowlist, from: &str) -> bool {
        callers.admits(from.parse().unwrap())
    }

    fn callers(hosts: &[&str], networks: &[&str]) -> Allowlist {
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        Allowlist::new(Allowed {
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            networks: Some(networks),
        })
    }

    #[test]
    fn addresses_of_the_list_and_of_the_networks_may_call() {
        let some = callers(&["10.0.0.2", "2001:db8::3", "10.0.1.2"], &["192.168.0.0/16", "fd00::/8"]);
        for from in ["10.0.0.2", "::ffff:10.0.0.2", "2001:db8::3", "10.0.1.2", "192.168.7.7", "fd12::1"] {
            assert!(admits(&some, from), "{from}");
        }
        for from in ["10.0.0.3", "2001:db8::4", "::ffff:10.0.0.3"] {
            assert!(!admits(&some, from), "{from}");
        }
        assert!(admits(&Allowlist::new(Allowed { hosts: Vec::new(), networks: None }), "10.0.0.3"));
    }

    #[test]
    fn a_member_on_this_machine_calls_from_wherever_the_kernel_likes() {
        for host in ["127.0.0.2", "::1", "0.0.0.0"] {
            assert!(admits(&callers(&[host], &[]), "127.0.0.1") && admits(&callers(&[host], &[]), "::1"), "{host}");
            assert!(!admits(&callers(&[host], &[]), "10.0.0.2"), "{host}");
            assert!(!admits(&callers(&[host], &[]), "127.66.0.1"), "{host}");
        }
    }

    #[test]
    fn this_machine_may_call_and_so_may_its_sidecar() {
        for from in ["127.0.0.1", "::1", "127.0.0.6", "::ffff:127.0.0.6"] {
            assert!(admits(&callers(&["10.0.0.2"], &[]), from), "{from}");
        }
    }

    #[test]
    fn a_name_keeps_its_addresses_until_it_has_others() {
        let mut names = callers(&["zk2"], &[]);
        assert!(!admits(&names, "10.0.0.2"));
        let found = |ip: &str| Ok(vec![SocketAddr::new(ip.parse().unwrap(), 0)]);
        names.on_answer(LookupFor::Incoming, "zk2", &found("10.0.0.2"));
        names.on_answer(LookupFor::Incoming, "zk2", &Err("no answer".to_owned()));
        names.on_answer(LookupFor::Incoming, "other", &found("10.0.0.4"));
        assert!(admits(&names, "10.0.0.2") && !admits(&names, "10.0.0.4"));
        names.on_answer(LookupFor::Incoming, "zk2", &found("10.0.0.3"));
        assert!(admits(&names, "10.0.0.3") && !admits(&names, "10.0.0.2"));
        assert_eq!(names.names_of("::ffff:10.0.0.3".parse().unwrap()), ["zk2"]);
    }

    #[test]
    fn a_name_loses_the_address_to_which_another_one_moves() {
        let mut names = callers(&["zk1", "zk2", "zk3"], &[]);
        let mut answer = |name, last| {
            names.on_answer(LookupFor::Incoming, name, &Ok(vec![([10, 0, 0, last], 0).into()]));
            ["zk1", "zk2", "zk3"].map(|name| names.cached_addresses(name).len())
        };
        answer("zk1", 1);
        answer("zk2", 2);
        assert_eq!(answer("zk3", 1), [1, 1, 1], "names may share a host");
        assert_eq!(answer("zk3", 2), [1, 0, 1]);
        assert_eq!(answer("zk2", 2), [1, 1, 1]);
    }
}
