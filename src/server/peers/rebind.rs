//! Moves this member's listeners when its address changes. A reconfiguration may change its `server.N` line, and the
//! host names in that line are resolved again every few seconds. Established connections are kept.
//!
//! Ports that were removed from the line close at once, because another member on this host may need them. After a DNS
//! change, the old listener closes only when the new address is bound. One thread handles the ports for members, and
//! another the client port.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use ringkeeper_config::ensemble::out_of_reach;
use ringkeeper_machines::replica::{Lists, PeerPort};
use ringkeeper_zab::Member;

use super::listen::{BACKLOG, PeerPorts};
use super::resolve::Lookup;
use super::unauthenticated::MembershipKeys;
use super::{Listener, Peers, TokenOwner};
use crate::clients::accept::{ClientListener, KeepAlive, TlsMode, ipv6_exists, listen};
use crate::disk::dynamic_config::ZooCfg;
use crate::disk::epochs::Persist;
use crate::executor::engine::Poller;
use crate::executor::helper::News;
use crate::executor::wake::Wake;

/// The pause between two attempts to bind the ports of a new line.
const BIND_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The pause between two lookups of this member's names.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// A failure to bind a new line's ports is first logged at attempt 50 (after 1 s), and then every 500 attempts.
const ATTEMPTS_UNLOGGED: u32 = 50;

/// One of this many lookups with the same failure is logged.
const LOOKUPS_LOGGED_EVERY: u32 = 15;

#[derive(Clone)]
pub(crate) struct RebindSetup {
    /// Empty if the list of servers never changes.
    pub zoo_cfg: PathBuf,
    /// At startup, this member's line had a wildcard address for its host.
    pub(crate) had_wildcard: bool,
    pub own: Member,
    /// The hosts of all members.
    pub hosts: Vec<String>,
    pub ports: PeerPorts,
    /// The current port for clients, and its TLS mode.
    pub client: (Option<SocketAddr>, TlsMode),
    /// `secureClientPort`, which no line moves.
    pub(crate) tls_port: Option<u16>,
}

/// Passes replacement listeners to the acceptor of clients. An empty list only closes the old listener.
pub(crate) type Rebound<T> = Arc<News<Vec<T>>>;

enum Change {
    Opened(PeerPort, TcpListener),
    Closed(PeerPort, SocketAddr),
    /// The addresses of this member's line.
    Addresses(Vec<IpAddr>),
}

/// The event loop's handle of the two threads. It sends them each new `server.N` line, and receives the `changes`.
pub(crate) struct Rebinder {
    zoo_cfg: Option<ZooCfg>,
    own: Member,
    /// The addresses of this member's line, as far as they are known.
    pub(super) addresses: Vec<IpAddr>,
    for_members: Sender<Member>,
    /// `None`: the port for clients never moves.
    for_clients: Option<Sender<Member>>,
    changes: Arc<News<Change>>,
}

impl Rebinder {
    /// `bound`: the listeners for members now. `client_listeners`: the acceptor's queue. `options`: backlog and
    /// keepalive, as in [`listen`].
    ///
    /// Errors: a thread cannot be started.
    pub(crate) fn start(
        setup: RebindSetup,
        bound: &[(PeerPort, TcpListener)],
        options: (i32, KeepAlive),
        client_listeners: Rebound<ClientListener>,
        executor: Arc<Wake>,
        lookup: Lookup,
    ) -> io::Result<Rebinder> {
        let RebindSetup { zoo_cfg: path, had_wildcard, own, hosts, ports, client: (client, tls_mode), tls_port } =
            setup;
        let zoo_cfg = (!path.as_os_str().is_empty()).then_some(ZooCfg { path, had_wildcard });
        let bound = bound.iter().map(|(port, it)| Ok((*port, it.local_addr()?))).collect::<io::Result<Vec<_>>>()?;
        // Until the first lookup, assume that a host name has the addresses that are bound now.
        let initial_addresses =
            |host: &str| host.parse().map_or(bound.iter().map(|(_, at)| at.ip()).collect(), |ip| vec![ip]);
        let addresses = own.hosts().flat_map(initial_addresses).collect();
        let changes = Arc::new(News::new(executor));
        let (resolved, sender) = (BTreeMap::new(), changes.clone());
        let mut members =
            MemberPorts { ports, hosts, bound, resolved, lookup, changes: sender, loopback_only_lookups: 0 };
        let mut clients = ClientPort { bound: client, tls_port, tls_mode, options, lookup, client_listeners };
        let for_members = spawn_rebind_thread(own.clone(), move |own, is_reconfigured| {
            members.update_listeners(own, is_reconfigured)
        })?;
        // The client port can move only by a reconfiguration, or if it is bound to a host name.
        let may_move =
            zoo_cfg.is_some() || own.client_socket().is_some_and(|(host, _)| host.parse::<IpAddr>().is_err());
        let update_listeners = move |own: &Member, is_reconfigured| clients.update_listeners(own, is_reconfigured);
        let for_clients = may_move.then(|| spawn_rebind_thread(own.clone(), update_listeners)).transpose()?;
        Ok(Rebinder { zoo_cfg, own, addresses, for_members, for_clients, changes })
    }

    pub(crate) fn has_news(&self) -> bool {
        self.changes.has_pending()
    }
}

/// The listeners for members, as their thread knows them.
struct MemberPorts {
    ports: PeerPorts,
    hosts: Vec<String>,
    bound: Vec<(PeerPort, SocketAddr)>,
    /// The last addresses of each own host.
    resolved: BTreeMap<String, Vec<IpAddr>>,
    lookup: Lookup,
    changes: Arc<News<Change>>,
    /// How many lookups in a row have found this member on loopback only, while other members are remote.
    loopback_only_lookups: u32,
}

impl MemberPorts {
    /// Makes the listeners match this member's line `own`.
    fn update_listeners(&mut self, own: &Member, is_reconfigured: bool) -> io::Result<()> {
        self.look_up(own);
        let known = |host: &str| self.resolved.get(host).cloned().ok_or(io::Error::other("the name has no address"));
        let wanted: Vec<_> = self.ports.of(own).iter().map(|it| (it.port, it.addresses(known))).collect();
        let all_wanted: Vec<_> =
            wanted.iter().flat_map(|(port, ats)| ats.iter().flatten().map(|at| (*port, *at))).collect();
        if is_reconfigured {
            self.close_all_but(&all_wanted);
        }
        // Try every port, even if one fails. Close the remaining old listeners only if all succeed.
        let opened: Vec<_> = wanted.into_iter().map(|(port, addresses)| self.open(port, &addresses?)).collect();
        opened.into_iter().collect::<io::Result<()>>().map(|()| self.close_all_but(&all_wanted))
    }

    /// Resolves this member's hosts. Warns if they are all loopback addresses, which remote members cannot reach.
    fn look_up(&mut self, own: &Member) {
        let last = |host: &str| (self.lookup)(host).ok().or_else(|| self.resolved.get(host).cloned());
        let resolved: BTreeMap<_, _> = own.hosts().filter_map(|host| Some((host.to_owned(), last(host)?))).collect();
        if resolved != self.resolved {
            self.changes.send([Change::Addresses(resolved.values().flatten().copied().collect())]);
            self.resolved = resolved;
        }
        if self.ports.everywhere {
            return;
        }
        // A host's address, preferring one that is not loopback.
        let reachable_address = |host: &str| {
            let addresses = self.resolved.get(host).cloned().or_else(|| (self.lookup)(host).ok())?;
            addresses.into_iter().min_by_key(IpAddr::is_loopback)
        };
        let own: Vec<&str> = own.hosts().filter(|host| self.resolved.contains_key(*host)).collect();
        let warning = out_of_reach(&own, &self.hosts.iter().map(String::as_str).collect::<Vec<_>>(), reachable_address);
        self.loopback_only_lookups = if warning.is_some() { self.loopback_only_lookups.wrapping_add(1) } else { 0 };
        if let Some(warning) = warning.filter(|_| self.loopback_only_lookups % LOOKUPS_LOGGED_EVERY == 1) {
            tracing::warn!(code = "RK3008", "{warning}");
        }
    }

    /// Listens at each of the addresses that this machine has. Errors: it has none of them, or a port is taken.
    fn open(&mut self, port: PeerPort, addresses: &[SocketAddr]) -> io::Result<()> {
        let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
        for at in addresses {
            if !self.bound.contains(&(port, *at)) {
                match listen(*at, BACKLOG, KeepAlive::Off) {
                    Ok(listener) => self.changes.send([Change::Opened(port, listener)]),
                    Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => continue,
                    Err(error) => return Err(error),
                }
                tracing::info!("listening for members on {at} ({port})");
                self.bound.push((port, *at));
            }
            outcome = Ok(());
        }
        outcome
    }

    fn close_all_but(&mut self, wanted: &[(PeerPort, SocketAddr)]) {
        // If the line has port 0, the kernel has chosen the port. Any port at that address then matches.
        let is_wanted = |(port, at): (PeerPort, SocketAddr)| {
            wanted.contains(&(port, at)) || wanted.contains(&(port, SocketAddr::new(at.ip(), 0)))
        };
        for (port, at) in self.bound.extract_if(.., |it| !is_wanted(*it)) {
            self.changes.send([Change::Closed(port, at)]);
        }
    }
}

/// The client listener that this member's `server.N` line names.
struct ClientPort {
    bound: Option<SocketAddr>,
    tls_port: Option<u16>,
    tls_mode: TlsMode,
    options: (i32, KeepAlive),
    lookup: Lookup,
    client_listeners: Rebound<ClientListener>,
}

impl ClientPort {
    /// Makes the client listener match this member's line `own`. Unless the line `is_reconfigured`, only a DNS change
    /// moves it.
    fn update_listeners(&mut self, own: &Member, is_reconfigured: bool) -> io::Result<()> {
        let Some((host, port)) = own.client_socket().filter(|(_, port)| Some(*port) != self.tls_port) else {
            // The line no longer has a plaintext port. Close that port only if there is a TLS port, as ZooKeeper does.
            if let Some(at) = self.bound.take_if(|_| is_reconfigured && self.tls_port.is_some()) {
                self.client_listeners.send([Vec::new()]);
                tracing::info!("no longer listening for clients on {at}");
            }
            return Ok(());
        };
        let may_move = host.parse::<IpAddr>().is_err() && self.bound.is_some_and(|at| at.port() == port);
        let addresses = match is_reconfigured {
            true => (self.lookup)(host)?,
            false if may_move => (self.lookup)(host).unwrap_or_default(),
            false => return Ok(()),
        };
        if self.bound.is_some_and(|at| at.port() == port && addresses.contains(&at.ip())) {
            return Ok(());
        }
        let Some(ip) = addresses.into_iter().min_by_key(|ip| ip.is_ipv6()) else { return Ok(()) };
        if is_reconfigured {
            self.bound = None;
            self.client_listeners.send([Vec::new()]);
        }
        let bind_ip = if ip.is_unspecified() && ipv6_exists() { Ipv6Addr::UNSPECIFIED.into() } else { ip };
        let listener = listen(SocketAddr::new(bind_ip, port), self.options.0, self.options.1)?;
        self.client_listeners.send([vec![(listener, self.tls_mode)]]);
        self.bound = Some(SocketAddr::new(ip, port));
        tracing::info!("listening for clients on {}", SocketAddr::new(ip, port));
        Ok(())
    }
}

/// Starts a thread that periodically calls `update_listeners` with this member's latest server line. The second
/// argument is true from a change of the line until `update_listeners` succeeds.
fn spawn_rebind_thread(
    mut own: Member,
    mut update_listeners: impl FnMut(&Member, bool) -> io::Result<()> + Send + 'static,
) -> io::Result<Sender<Member>> {
    let (lines, receiver) = mpsc::channel::<Member>();
    std::thread::Builder::new().name("ports".to_owned()).spawn(move || {
        let (mut is_reconfigured, mut failures) = (false, 0u32);
        loop {
            match update_listeners(&own, is_reconfigured) {
                Ok(()) => {
                    if std::mem::take(&mut is_reconfigured) {
                        tracing::info!(line = own.to_text(), "listening on the address in the new member list");
                    }
                    failures = 0;
                }
                Err(error) => {
                    failures = failures.wrapping_add(1);
                    if is_reconfigured && failures % (10 * ATTEMPTS_UNLOGGED) == ATTEMPTS_UNLOGGED {
                        tracing::error!(
                            code = "RK7001",
                            %error,
                            line = own.to_text(),
                            "cannot bind the new address; retrying"
                        );
                    } else if !is_reconfigured && failures % LOOKUPS_LOGGED_EVERY == 2 {
                        // The first failure may be transient, so logging starts with the second.
                        tracing::warn!(
                            code = "RK3010",
                            %error,
                            line = own.to_text(),
                            "cannot listen on the new address of this member's host name; keeping the old address"
                        );
                    }
                }
            }
            match receiver.recv_timeout(if is_reconfigured { BIND_RETRY_PAUSE } else { LOOKUP_INTERVAL }) {
                Ok(newer) => (own, is_reconfigured, failures) = (newer, true, 0),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok(lines)
}

impl Peers {
    /// Also reads the membership key from disk, so an executor must not call this.
    pub(crate) fn with_rebinder(self, rebinder: Option<Rebinder>) -> Peers {
        let keys = rebinder.as_ref().and_then(|rebinder| rebinder.zoo_cfg.clone()).map(MembershipKeys::read);
        Peers { rebinder, keys, ..self }
    }

    /// Saves the lists of servers after a reconfiguration, and moves the listeners if this member's line has changed.
    pub(super) fn write_lists(&mut self, lists: Box<Lists>) {
        let Some(Rebinder { zoo_cfg: Some(zoo_cfg), own, for_members, for_clients, .. }) = &mut self.rebinder else {
            panic!("lists are written only where they may change")
        };
        let old_line = std::mem::replace(own, lists.own.clone());
        // The threads live as long as their senders.
        if old_line.addresses != own.addresses {
            let _ = for_members.send(own.clone());
        }
        if let Some(for_clients) = for_clients.as_ref().filter(|_| old_line.client != own.client) {
            let _ = for_clients.send(own.clone());
        }
        self.epochs.submit(Persist::Lists(zoo_cfg.clone(), lists));
    }

    /// Takes the listeners that were bound meanwhile.
    pub(super) fn take_new_listeners(&mut self, poller: &Poller) {
        let Some(rebinder) = self.rebinder.as_mut().filter(|rebinder| rebinder.has_news()) else { return };
        let mut changes = Vec::new();
        rebinder.changes.take(&mut changes);
        for change in changes {
            match change {
                Change::Addresses(addresses) => rebinder.addresses = addresses,
                Change::Opened(port, listener) => self.listeners.push(Listener::new((port, listener))),
                Change::Closed(port, at) => {
                    self.listeners.retain(|it| it.port != port || it.listener.local_addr().is_ok_and(|own| own != at));
                }
            }
        }
        // Removals have shifted the indexes, so map the poller's serial numbers to the listeners again.
        self.token_owners.retain(|_, owner| !matches!(owner, TokenOwner::Listener(_)));
        for (index, listener) in self.listeners.iter().enumerate() {
            self.token_owners.extend(listener.serial.map(|serial| (serial, TokenOwner::Listener(index))));
        }
        if let Err(error) = self.register(poller) {
            tracing::error!(
                code = "RK7001",
                %error,
                "cannot poll the new quorum and election ports; restart this server"
            );
        }
    }
}
