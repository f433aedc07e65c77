//! Who may call: the ports for members take connections from members' addresses only.
//!
//! Without TLS whoever speaks on these ports is believed, and with it a certificate says little about who may be a member. So a
//! caller's address has to be one of a member's, as the list of servers has it. What is behind a name changes: when somebody unknown calls, the
//! names are looked up anew, away from the executor, and the caller waits for that. A stranger costs an accept, at most one
//! question a second for each name, a close, and now and then a line in the log.
//!
//! | the list of servers says | who may call |
//! |---|---|
//! | an address | that address |
//! | a name | every address it has; if it cannot be looked up, those it had |
//! | several addresses (`\|`) | each of them |
//! | an address of this machine alone (`localhost`, `127.0.0.2`, `0.0.0.0`) | `127.0.0.1` and `::1`: from there the kernel calls, whichever of them is dialled |
//! | this member itself | nobody: it does not call itself |
//!
//! `ringkeeper.peerAddresses` names networks besides, for members whose addresses are translated on the way and observers
//! that are in no list; or `any`.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};

use ipnet::IpNet;

use super::resolve::{Asker, Resolver};
use crate::base::{Instant, PeerAddress};
use crate::replica::PeerPort;

/// From where connections are taken, as the configuration has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Allowed {
    /// Of the other members.
    pub hosts: Vec<String>,
    /// Besides them; `None` = from everywhere.
    pub networks: Option<Vec<IpNet>>,
}

/// Which callers are let in, and those that wait until their names are looked up.
pub struct Callers {
    /// `None`: from everywhere.
    members: Option<BTreeMap<String, Host>>,
    networks: Vec<IpNet>,
    waiting: VecDeque<Caller>,
}

/// A host of the list of servers.
#[derive(Default)]
struct Host {
    addresses: Vec<IpAddr>,
    /// When its name was looked up last; `None` also if it is no name.
    asked: Option<Instant>,
    is_being_asked: bool,
}

/// A caller that waits until names have been looked up.
pub struct Caller {
    pub stream: TcpStream,
    pub from: SocketAddr,
    pub port: PeerPort,
    since: Instant,
}

/// The decision about a caller.
pub enum Verdict {
    Admitted(Caller),
    Refused(Caller),
}

/// A name is not looked up again sooner.
const ASK_AGAIN_MS: u64 = 1_000;

/// How many callers may wait, and for how long.
pub const WAITING_MAX: usize = 32;
const WAIT_MS: u64 = 5_000;

impl Callers {
    pub fn new(allowed: Allowed) -> Callers {
        let members = allowed.networks.is_some().then(BTreeMap::new);
        let mut callers = Callers { members, networks: allowed.networks.unwrap_or_default(), waiting: VecDeque::new() };
        callers.admit(allowed.hosts);
        callers
    }

    /// These hosts may call from now on. A host that leaves the list stays here until the server restarts: it must be able to
    /// hear that it was removed.
    pub fn admit(&mut self, hosts: Vec<String>) {
        let Some(members) = &mut self.members else { return };
        for host in hosts {
            let addresses = host.parse().into_iter().collect();
            members.entry(host).or_insert(Host { addresses, ..Host::default() });
        }
    }

    /// Whether a connection from there is taken, as far as is known.
    fn admits(&self, from: IpAddr) -> bool {
        self.members.is_none()
            || self.hosts_at(from).next().is_some()
            || self.networks.iter().any(|network| network.contains(&from.to_canonical()))
    }

    /// The hosts in the list of servers that may call from there.
    fn hosts_at(&self, from: IpAddr) -> impl Iterator<Item = &String> {
        let from = from.to_canonical();
        let is_here = |address: &IpAddr| address.is_loopback() || address.is_unspecified();
        let calls_itself = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].contains(&from);
        let is_its = move |address: &IpAddr| *address == from || calls_itself && is_here(address);
        let members = self.members.iter().flatten();
        members.filter(move |(_, host)| host.addresses.iter().any(is_its)).map(|(name, _)| name)
    }

    /// What the list of servers calls whoever calls from there.
    pub fn names_of(&self, from: IpAddr) -> Vec<String> {
        self.hosts_at(from).cloned().collect()
    }

    /// Somebody calls. `None`: it is known only when names have been looked up; see [`Callers::judge`].
    pub fn on_call(
        &mut self,
        stream: TcpStream,
        from: SocketAddr,
        port: PeerPort,
        now: Instant,
        names: &Resolver,
    ) -> Option<Verdict> {
        let caller = Caller { stream, from, port, since: now };
        if self.admits(from.ip()) {
            return Some(Verdict::Admitted(caller));
        }
        self.look_up(now, names);
        if !self.is_asking() || self.waiting.len() >= WAITING_MAX {
            return Some(Verdict::Refused(caller));
        }
        self.waiting.push_back(caller);
        None
    }

    fn look_up(&mut self, now: Instant, names: &Resolver) {
        for (name, host) in self.members.iter_mut().flatten() {
            let is_fresh = host.asked.is_some_and(|asked| now.millis_since(asked) < ASK_AGAIN_MS);
            if !host.is_being_asked && !is_fresh && name.parse::<IpAddr>().is_err() {
                (host.asked, host.is_being_asked) = (Some(now), true);
                names.submit((Asker::Caller, PeerAddress { host: name.clone(), port: 0 }));
            }
        }
    }

    fn is_asking(&self) -> bool {
        self.members.iter().flatten().any(|(_, host)| host.is_being_asked)
    }

    /// A name was looked up, for whatever reason.
    pub fn on_answer(&mut self, asker: Asker, name: &str, found: &Result<Vec<SocketAddr>, String>) {
        let Some(host) = self.members.as_mut().and_then(|members| members.get_mut(name)) else { return };
        host.is_being_asked &= asker != Asker::Caller;
        if let Ok(found) = found {
            host.addresses = found.iter().map(|address| address.ip().to_canonical()).collect();
        }
    }

    /// The next caller of whom it is known by now whether it may be let in.
    pub fn judge(&mut self, now: Instant) -> Option<Verdict> {
        let is_asking = self.is_asking();
        let at = self.waiting.iter().position(|caller| {
            !is_asking || now.millis_since(caller.since) >= WAIT_MS || self.admits(caller.from.ip())
        })?;
        let caller = self.waiting.remove(at)?;
        Some(if self.admits(caller.from.ip()) { Verdict::Admitted(caller) } else { Verdict::Refused(caller) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(callers: &Callers, from: &str) -> bool {
        callers.admits(from.parse().unwrap())
    }

    fn callers(hosts: &[&str], networks: &[&str]) -> Callers {
        let networks = networks.iter().map(|network| network.parse().unwrap()).collect();
        Callers::new(Allowed { hosts: hosts.iter().map(|host| (*host).to_owned()).collect(), networks: Some(networks) })
    }

    #[test]
    fn addresses_of_the_list_and_of_the_networks_may_call() {
        let some = callers(&["10.0.0.2", "2001:db8::3", "10.0.1.2"], &["192.168.0.0/16", "fd00::/8"]);
        for from in ["10.0.0.2", "::ffff:10.0.0.2", "2001:db8::3", "10.0.1.2", "192.168.7.7", "fd12::1"] {
            assert!(admits(&some, from), "{from}");
        }
        for from in ["10.0.0.3", "127.0.0.1", "::1", "2001:db8::4", "::ffff:10.0.0.3"] {
            assert!(!admits(&some, from), "{from}");
        }
        assert!(admits(&Callers::new(Allowed { hosts: Vec::new(), networks: None }), "10.0.0.3"));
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
    fn a_name_keeps_its_addresses_until_it_has_others() {
        let mut names = callers(&["zk2"], &[]);
        assert!(!admits(&names, "10.0.0.2"));
        let found = |ip: &str| Ok(vec![SocketAddr::new(ip.parse().unwrap(), 0)]);
        names.on_answer(Asker::Caller, "zk2", &found("10.0.0.2"));
        names.on_answer(Asker::Caller, "zk2", &Err("no answer".to_owned()));
        names.on_answer(Asker::Caller, "other", &found("10.0.0.4"));
        assert!(admits(&names, "10.0.0.2") && !admits(&names, "10.0.0.4"));
        names.on_answer(Asker::Caller, "zk2", &found("10.0.0.3"));
        assert!(admits(&names, "10.0.0.3") && !admits(&names, "10.0.0.2"));
        assert_eq!(names.names_of("::ffff:10.0.0.3".parse().unwrap()), ["zk2"]);
    }
}
