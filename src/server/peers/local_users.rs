//! Decides which users of this machine may act as members. An address says nothing about a local peer, but the kernel
//! knows who owns its socket.
//!
//! Members on one machine may run as different users, as during a migration from Apache. So the first user that is seen
//! listening on a member's election port counts as a member's user. Anybody can bind that port once the member has
//! stopped, so a later user does not count.
//!
//! With DNAT, the two sockets of a connection have different addresses for its called end.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::path::Path;

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_sys::socket::has_ended;
use ringkeeper_sys::socket_owner;
use ringkeeper_wire::base::{ServerId, limits};
use ringkeeper_wire::codec::vote::Preamble;
use socket2::{Domain, Socket, Type};

use super::allowlist::{Allowlist, Incoming, Standing};
use super::routes;

/// Only root can create these accounts. A member may change to one of them at any time, as on the way back to Apache.
const SERVICE_ACCOUNTS: [&str; 3] = ["zookeeper", "ringkeeper", "istio-proxy"];

/// The kernel shows this file only in the host's own network namespace.
const HOST_NETWORK_FILE: &str = "/proc/sys/net/core/netdev_max_backlog";

pub(crate) struct LocalUsers {
    own: u32,
    /// The names and ids in `/etc/passwd`.
    accounts: Vec<(String, u32)>,
    /// This server runs in a container that does not share the host's network.
    is_in_pod: bool,
    /// The first user that was seen listening on the election port of each member on this machine.
    first_listeners: BTreeMap<ServerId, u32>,
    /// A connection within this machine has passed through DNAT.
    has_dnat: bool,
}

/// The reason to trust a user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trust {
    /// The user could read the data directory anyway.
    Own,
    /// The user runs a member, or is root, whose sockets may also be those of a proxy.
    Member,
    /// The user belongs to another container of this pod.
    Sidecar,
}

pub(super) fn is_local(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || routes::is_own(address)
}

impl LocalUsers {
    /// Blocks.
    pub(crate) fn read() -> LocalUsers {
        let exists = |path: &str| Path::new(path).exists();
        let is_in_container = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
            || ["/.dockerenv", "/run/.containerenv"].into_iter().any(exists);
        let passwd = std::fs::read("/etc/passwd").unwrap_or_default();
        let is_in_pod = is_in_container && !exists(HOST_NETWORK_FILE);
        LocalUsers::new(rustix::process::geteuid().as_raw(), &String::from_utf8_lossy(&passwd), is_in_pod)
    }

    fn new(own: u32, passwd: &str, is_in_pod: bool) -> LocalUsers {
        let account = |line: &str| {
            let mut fields = line.split(':');
            Some((fields.next()?.to_owned(), fields.nth(1)?.parse().ok()?))
        };
        let accounts = passwd.lines().filter_map(account).collect();
        LocalUsers { own, accounts, is_in_pod, first_listeners: BTreeMap::new(), has_dnat: false }
    }

    /// The standing of a caller from a local address.
    pub(super) fn standing_of(&mut self, incoming: &Incoming, allowlist: &Allowlist) -> Standing {
        let Ok(to) = incoming.stream.local_addr() else { return Standing::Unknown };
        let dialled = socket_owner::dialled(&incoming.stream).unwrap_or(to);
        self.has_dnat |= (dialled.ip().to_canonical(), dialled.port()) != (to.ip().to_canonical(), to.port());
        self.note_listeners(allowlist);
        match socket_owner::of_caller(incoming.from, dialled).map(|user| self.trust_in(user)) {
            Some(Some(Trust::Own)) => Standing::AnyServer,
            // A sidecar hides the caller's address, which may be in one of these networks.
            Some(Some(Trust::Sidecar)) if allowlist.has_networks() => Standing::AnyServer,
            Some(Some(Trust::Member | Trust::Sidecar)) => Standing::ListedServer,
            // A kernel that does not even report this server's own listener cannot tell.
            None if socket_owner::of_listener(to).is_none() => Standing::ListedServer,
            None if has_left_harmlessly(&incoming.stream, incoming.port) => Standing::ListedServer,
            Some(None) | None => Standing::Unknown,
        }
    }

    /// The local user whom this outgoing connection has reached, if that user may not act as a member.
    pub(super) fn stranger_behind(&mut self, stream: &TcpStream, allowlist: &Allowlist) -> Option<u32> {
        let is_exempt = |at: &SocketAddr| allowlist.is_in_networks(at.ip());
        let dialled = stream.peer_addr().ok().filter(|at| !is_exempt(at))?;
        // The search takes milliseconds, which a failover between hosts must not wait for.
        let arrival = (self.has_dnat || is_local(dialled.ip())).then(|| socket_owner::arrival(stream)).flatten();
        self.has_dnat |= arrival.is_some();
        let at = Some(arrival.unwrap_or(dialled)).filter(|at| is_local(at.ip()) && !is_exempt(at))?;
        self.note_listeners(allowlist);
        socket_owner::of_listener(at).filter(|user| self.trust_in(*user).is_none())
    }

    /// With DNAT, only a connection shows where a listed address leads.
    fn note_listeners(&mut self, allowlist: &Allowlist) {
        for (id, mut at) in allowlist.election_ports() {
            // A connection to the wildcard address goes to the loopback address.
            if at.ip().is_unspecified() {
                at.set_ip(if at.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
            }
            if self.first_listeners.contains_key(&id) {
                continue;
            }
            let at = self.has_dnat.then(|| follow_dnat(at)).flatten().unwrap_or(at);
            if is_local(at.ip()) {
                self.first_listeners.extend(socket_owner::of_listener(at).map(|user| (id, user)));
            }
        }
    }

    fn trust_in(&self, user: u32) -> Option<Trust> {
        let mut names = self.accounts.iter().filter(|(_, id)| *id == user).map(|(name, _)| name.as_str());
        if user == self.own {
            Some(Trust::Own)
        } else if self.is_in_pod && (user == 0 || names.clone().next().is_none()) {
            Some(Trust::Sidecar)
        } else {
            let is_service = user == 0 || names.any(|name| SERVICE_ACCOUNTS.contains(&name));
            (is_service || self.first_listeners.values().any(|it| *it == user)).then_some(Trust::Member)
        }
    }
}

/// The local address to which DNAT leads `at`. Does not wait: within a machine, `connect` completes the handshake.
fn follow_dnat(at: SocketAddr) -> Option<SocketAddr> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, None).ok()?;
    socket.set_nonblocking(true).ok()?;
    let _ = socket.connect(&at.into());
    socket.peer_addr().ok()?;
    socket_owner::arrival(&socket.into())
}

/// Whether a caller has hung up without a vote or a request. Its socket has no owner any more, but members do this too:
/// a port check sends nothing, and Apache sends only a preamble to be dialled back.
fn has_left_harmlessly(stream: &TcpStream, port: PeerPort) -> bool {
    if !has_ended(stream) {
        return false;
    }
    // The stream has ended, so this does not wait, and no more bytes can follow.
    let mut buffer = vec![0; limits::VIEW_BYTES_MAX];
    let length = stream.peek(&mut buffer).unwrap_or(0);
    let has_more_than_preamble = matches!(Preamble::cut(&buffer[..length]), Ok(Some((_, end))) if end < length);
    length == 0 || port == PeerPort::Election && length < buffer.len() && !has_more_than_preamble
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;

    use ringkeeper_zab::signed_hosts::testing::call;

    use super::*;

    #[test]
    fn a_user_needs_a_reason_to_be_trusted() {
        let passwd = "root:x:0:0::/:\nzookeeper:x:1001:7::/:\nann:x:1002:7::/:\nbob:x:1003:7::/:\n";
        let trust = |is_in_pod| {
            let mut users = LocalUsers::new(999, passwd, is_in_pod);
            users.first_listeners.insert(ServerId(2), 1002);
            [999, 0, 1001, 1002, 1003, 1337].map(|user| users.trust_in(user))
        };
        let [own, member, sidecar] = [Trust::Own, Trust::Member, Trust::Sidecar].map(Some);
        assert_eq!(trust(false), [own, member, member, member, None, None]);
        assert_eq!(trust(true), [own, sidecar, member, member, None, sidecar]);
    }

    #[test]
    fn a_caller_that_has_left_may_only_have_asked_to_be_dialled_back() {
        let vote = call("server.4=d:1:2", None);
        let preamble = &vote[..Preamble::cut(&vote).unwrap().unwrap().1];
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        for (sent, expected) in [(&[][..], [true, true]), (preamble, [true, false]), (&vote, [false, false])] {
            let mut caller = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (stream, _) = listener.accept().unwrap();
            caller.write_all(sent).unwrap();
            assert!(!has_left_harmlessly(&stream, PeerPort::Election));
            drop(caller);
            while !has_ended(&stream) {
                std::thread::yield_now();
            }
            assert_eq!([PeerPort::Election, PeerPort::Quorum].map(|port| has_left_harmlessly(&stream, port)), expected);
        }
    }
}
