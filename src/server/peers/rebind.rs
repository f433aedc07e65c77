//! Moves this member's listeners when its address changes. A reconfiguration may change its `server.N` line, and the
//! host names in that line are resolved again every few seconds. Established connections are kept.
//!
//! Ports that were removed from the line close at once, because another member on this host may need them. After a DNS
//! change, the old listener closes only when the new address is bound. One task handles the ports for members, and
//! another the client ports.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ringkeeper_config::ensemble::out_of_reach;
use ringkeeper_machines::replica::{Lists, PeerPort};
use ringkeeper_wire::base::PeerAddress;
use ringkeeper_zab::{ClientPorts, Member};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::timeout;

use super::listen::{BACKLOG, PeerPorts};
use super::resolve::Lookup;
use super::unauthenticated::MembershipKeys;
use super::{Listener, Peers, TokenOwner};
use crate::clients::accept::TlsMode;
use crate::clients::keyring::Keyring;
use crate::disk::dynamic_config::ZooCfg;
use crate::disk::epochs::Persist;
use crate::executor::engine::Poller;
use crate::executor::queues::News;
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;
use crate::listen::{IpStack, KeepAlive};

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
    pub client_ports: ClientPorts,
    /// The plaintext port and the TLS port at startup: the address, if the port is open, and the protocol.
    pub clients: [(Option<SocketAddr>, TlsMode); 2],
}

/// How the ports for clients are opened.
#[derive(Clone)]
pub(crate) struct ClientOptions {
    pub backlog: i32,
    pub keepalive: KeepAlive,
    /// The shards' keys for TLS, or why they have none.
    pub keyring: Result<Arc<Keyring>, String>,
}

/// Tells the acceptor of clients to replace its listener for a protocol. `None` only closes the old listener.
pub(crate) type Rebound = Arc<News<(Option<TcpListener>, TlsMode)>>;

enum Change {
    Opened(PeerPort, TcpListener),
    Closed(PeerPort, SocketAddr),
    /// The addresses of this member's line.
    Addresses(Vec<IpAddr>),
}

/// The event loop's handle of the two tasks. It sends them each new `server.N` line, and receives the `changes`.
pub(crate) struct Rebinder {
    zoo_cfg: Option<ZooCfg>,
    own: Member,
    /// The addresses of this member's line, as far as they are known.
    pub(super) addresses: Vec<IpAddr>,
    for_members: UnboundedSender<Member>,
    /// `None`: the ports for clients never move.
    for_clients: Option<UnboundedSender<Member>>,
    changes: Arc<News<Change>>,
}

impl Rebinder {
    /// `bound`: the listeners for members now. `client_listeners`: the acceptor's queue.
    ///
    /// Errors: the address of a listener cannot be read.
    pub(crate) fn start(
        setup: RebindSetup,
        bound: &[(PeerPort, TcpListener)],
        stack: IpStack,
        (options, client_listeners): (ClientOptions, Rebound),
        executor: Arc<Wake>,
        lookup: Lookup,
        housekeeping: &Housekeeping,
    ) -> io::Result<Rebinder> {
        let RebindSetup { zoo_cfg: path, had_wildcard, own, hosts, ports, client_ports, clients } = setup;
        let zoo_cfg = (!path.as_os_str().is_empty()).then_some(ZooCfg { path, had_wildcard });
        let bound = bound.iter().map(|(port, it)| Ok((*port, it.local_addr()?))).collect::<io::Result<Vec<_>>>()?;
        // Until the first lookup, assume that a host name has the addresses that are bound now.
        let initial_addresses =
            |host: &str| host.parse().map_or(bound.iter().map(|(_, at)| at.ip()).collect(), |ip| vec![ip]);
        let addresses = own.hosts().flat_map(initial_addresses).collect();
        let changes = Arc::new(News::new(executor));
        let (resolved, sender) = (BTreeMap::new(), changes.clone());
        let mut members =
            MemberPorts { ports, stack, hosts, bound, resolved, lookup, changes: sender, loopback_only_lookups: 0 };
        let for_members = follow_line(housekeeping, own.clone(), move |own, is_reconfigured| {
            members.update_listeners(own, is_reconfigured)
        });
        // A client port can move only by a reconfiguration, or if it is bound to a host name.
        let may_move = zoo_cfg.is_some() || own.client.iter().chain(&own.secure_client).any(has_host_name);
        let [mut plain, mut tls] = clients.map(|(bound, tls_mode)| {
            let (acceptor, options) = (client_listeners.clone(), options.clone());
            ClientPort { bound, is_moving: false, tls_mode, stack, options, lookup, acceptor }
        });
        let (mut wanted, mut line) = (client_ports, own.clone());
        let update_listeners = move |own: &Member, _| {
            let before = wanted.clone();
            if *own != line {
                wanted.follow(&std::mem::replace(&mut line, own.clone()), own);
            }
            plain.is_moving |= wanted.plain != before.plain;
            tls.is_moving |= wanted.tls != before.tls;
            match (&options.keyring, &wanted.tls) {
                (Ok(keyring), at) => keyring.set_in_use(at.is_some() || plain.tls_mode == TlsMode::Either),
                (Err(why), Some(at)) if std::mem::take(&mut tls.is_moving) => tracing::error!(
                    code = "RK3209",
                    "the TLS port {} of this server's line stays closed until a restart, which needs this corrected: {why}",
                    at.port
                ),
                (Err(_), _) => {}
            }
            // Try both, because each port may be waiting for the other's old address.
            plain.update_listener(wanted.plain.as_ref()).and(tls.update_listener(wanted.tls.as_ref()))
        };
        let for_clients = may_move.then(|| follow_line(housekeeping, own.clone(), update_listeners));
        Ok(Rebinder { zoo_cfg, own, addresses, for_members, for_clients, changes })
    }

    pub(crate) fn has_news(&self) -> bool {
        self.changes.has_pending()
    }
}

/// The listeners for members, as their task knows them.
struct MemberPorts {
    ports: PeerPorts,
    stack: IpStack,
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
        let all_wanted: Vec<_> = wanted
            .iter()
            .flat_map(|(port, ats)| ats.iter().flatten().map(|at| (*port, self.stack.widen(*at))))
            .collect();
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
            let bound = self.stack.widen(*at);
            if !self.bound.contains(&(port, bound)) {
                match self.stack.listen(*at, BACKLOG, KeepAlive::Off) {
                    Ok(listener) => self.changes.send([Change::Opened(port, listener)]),
                    Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => continue,
                    Err(error) => return Err(error),
                }
                tracing::info!("listening for members on {bound} ({port})");
                self.bound.push((port, bound));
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

/// The listener for plaintext clients, or the one for TLS.
struct ClientPort {
    bound: Option<SocketAddr>,
    /// A reconfiguration has changed this port, and the listener does not match yet.
    is_moving: bool,
    tls_mode: TlsMode,
    stack: IpStack,
    options: ClientOptions,
    lookup: Lookup,
    acceptor: Rebound,
}

fn has_host_name(at: &PeerAddress) -> bool {
    at.host.parse::<IpAddr>().is_err()
}

impl ClientPort {
    /// Makes the listener match `wanted`. Unless it `is_moving`, only a DNS change moves it.
    fn update_listener(&mut self, wanted: Option<&PeerAddress>) -> io::Result<()> {
        match wanted {
            None => self.close(),
            Some(at) if self.is_moving => self.listen(&(self.lookup)(&at.host)?, at.port)?,
            Some(at) if has_host_name(at) && self.bound.is_some_and(|bound| bound.port() == at.port) => {
                self.listen(&(self.lookup)(&at.host).unwrap_or_default(), at.port)?;
            }
            Some(_) => {}
        }
        self.is_moving = false;
        Ok(())
    }

    /// Listens at one of a host's `addresses`.
    fn listen(&mut self, addresses: &[IpAddr], port: u16) -> io::Result<()> {
        if self.bound.is_some_and(|at| at.port() == port && addresses.contains(&at.ip())) {
            return Ok(());
        }
        let Some(ip) = addresses.iter().min_by_key(|ip| ip.is_ipv6()) else { return Ok(()) };
        if self.is_moving {
            self.close();
        }
        let at = SocketAddr::new(*ip, port);
        let listener = self.stack.listen(at, self.options.backlog, self.options.keepalive)?;
        self.acceptor.send([(Some(listener), self.tls_mode)]);
        self.bound = Some(at);
        tracing::info!("listening for clients on {}", self.tls_mode.describe(at));
        Ok(())
    }

    fn close(&mut self) {
        if let Some(at) = self.bound.take() {
            self.acceptor.send([(None, self.tls_mode)]);
            tracing::info!("no longer listening for clients on {}", self.tls_mode.describe(at));
        }
    }
}

/// Starts a task that periodically calls `update_listeners` with this member's latest server line. The second
/// argument is true from a change of the line until `update_listeners` succeeds.
fn follow_line(
    housekeeping: &Housekeeping,
    mut own: Member,
    mut update_listeners: impl FnMut(&Member, bool) -> io::Result<()> + Send + 'static,
) -> UnboundedSender<Member> {
    let (lines, mut receiver) = unbounded_channel();
    housekeeping.spawn(|workers| async move {
        let (mut is_reconfigured, mut failures) = (false, 0u32);
        loop {
            let outcome;
            (outcome, update_listeners, own) =
                workers.run(move || (update_listeners(&own, is_reconfigured), update_listeners, own)).await;
            match outcome {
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
            match timeout(if is_reconfigured { BIND_RETRY_PAUSE } else { LOOKUP_INTERVAL }, receiver.recv()).await {
                Ok(Some(newer)) => (own, is_reconfigured, failures) = (newer, true, 0),
                Ok(None) => return,
                Err(_) => {}
            }
        }
    });
    lines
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
        // The tasks live as long as their senders.
        if old_line.addresses != own.addresses {
            let _ = for_members.send(own.clone());
        }
        let has_new_ports = old_line.client != own.client || old_line.secure_client != own.secure_client;
        if let Some(for_clients) = for_clients.as_ref().filter(|_| has_new_ports) {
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
