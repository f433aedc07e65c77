//! A new list of servers gives this member other ports. The old ones close at once, because another member on this host may want
//! them. The new ones are bound by a thread, which tries until they are free. Connections that stand are kept.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use super::super::accept::{Door, Speech, ipv6_exists, listen};
use super::super::engine::Poller;
use super::super::epochs::Kept;
use super::super::news::News;
use super::super::wake::Wake;
use super::listen::{PeerPorts, bind};
use super::{Listener, Owner, Peers, resolve};
use crate::replica::{Lists, PeerPort};
use crate::zab::Member;

/// The pause between two attempts to bind.
const RETRY: Duration = Duration::from_millis(20);

/// Of so many failed attempts one is logged.
const LOGGED_EVERY: u32 = 500;

/// For a member whose list of servers may change.
#[derive(Clone)]
pub struct MovingSetup {
    pub zoo_cfg: PathBuf,
    pub own: Member,
    pub ports: PeerPorts,
    /// The port for clients now, and what is spoken there.
    pub client: (Option<SocketAddr>, Speech),
}

/// Listeners in place of the old ones; none while the new ones are being bound.
pub type Moved<T> = Arc<News<Vec<T>>>;

pub struct Moving {
    zoo_cfg: PathBuf,
    own: Member,
    for_members: Sender<Member>,
    for_clients: Sender<Member>,
    moved: Moved<(PeerPort, TcpListener)>,
}

impl Moving {
    /// `doors`: the way to the acceptor. `backlog` and `keepalive`: as in [`listen`]. Errors: a thread cannot be started.
    pub fn start(
        setup: MovingSetup,
        (backlog, keepalive): (i32, bool),
        doors: Moved<Door>,
        executor: Arc<Wake>,
    ) -> io::Result<Moving> {
        let MovingSetup { zoo_cfg, own, ports, client: (mut bound, speech) } = setup;
        let moved = Arc::new(News::new(executor));
        let listeners = moved.clone();
        let for_members = keep_trying(move |own| {
            listeners.tell([Vec::new()]);
            let mut all = Vec::new();
            for wanted in ports.of(own) {
                all.extend(bind(&wanted)?.into_iter().map(|listener| (wanted.port, listener)));
            }
            listeners.tell([all]);
            Ok(())
        })?;
        let for_clients = keep_trying(move |own| {
            let Some((host, port)) = own.client_socket() else { return Ok(()) };
            let addresses = resolve::system(host)?;
            if bound.is_some_and(|at| at.port() == port && addresses.contains(&at.ip())) {
                return Ok(());
            }
            let ip = addresses.into_iter().min_by_key(|ip| ip.is_ipv6()).ok_or(io::ErrorKind::AddrNotAvailable)?;
            bound = None;
            doors.tell([Vec::new()]);
            let wide = if ip.is_unspecified() && ipv6_exists() { Ipv6Addr::UNSPECIFIED.into() } else { ip };
            doors.tell([vec![(listen(SocketAddr::new(wide, port), backlog, keepalive)?, speech)]]);
            bound = Some(SocketAddr::new(ip, port));
            Ok(())
        })?;
        Ok(Moving { zoo_cfg, own, for_members, for_clients, moved })
    }

    pub fn has_news(&self) -> bool {
        self.moved.are_there()
    }
}

/// A thread that calls `bind` for each line, until that succeeds or the next line comes.
fn keep_trying(mut bind: impl FnMut(&Member) -> io::Result<()> + Send + 'static) -> io::Result<Sender<Member>> {
    let (lines, hear) = mpsc::channel::<Member>();
    std::thread::Builder::new().name("ports".to_owned()).spawn(move || {
        while let Ok(mut own) = hear.recv() {
            let mut failures = 0u32;
            while let Err(error) = bind(&own) {
                failures = failures.wrapping_add(1);
                if failures % LOGGED_EVERY == LOGGED_EVERY / 10 {
                    tracing::error!(code = "RK7001", %error, line = own.to_text(), "cannot listen where the new list of servers says; trying on");
                }
                match hear.recv_timeout(RETRY) {
                    Ok(newer) => own = newer,
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
            tracing::info!(line = own.to_text(), "listening where the new list of servers says");
        }
    })?;
    Ok(lines)
}

impl Peers {
    pub fn moved_by(self, moving: Option<Moving>) -> Peers {
        Peers { moving, ..self }
    }

    pub(super) fn write_lists(&mut self, lists: Box<Lists>) {
        let moving = self.moving.as_mut().expect("lists are written only where they may change");
        let (before, own) = (std::mem::replace(&mut moving.own, lists.own.clone()), &lists.own);
        // The threads live as long as their senders.
        if before.addresses != own.addresses {
            let _ = moving.for_members.send(own.clone());
        }
        if before.client != own.client {
            let _ = moving.for_clients.send(own.clone());
        }
        self.epochs.submit(Kept::Lists(moving.zoo_cfg.clone(), lists));
    }

    /// Takes the listeners that were bound meanwhile.
    pub(super) fn take_moved(&mut self, poller: &Poller) {
        let mut moved = Vec::new();
        self.moving.iter().for_each(|moving| moving.moved.take(&mut moved));
        let Some(listeners) = moved.pop() else { return };
        self.owners.retain(|_, owner| !matches!(owner, Owner::Listener(_)));
        self.listeners = listeners.into_iter().map(Listener::new).collect();
        if let Err(error) = self.watch(poller) {
            tracing::error!(code = "RK7001", %error, "cannot watch the new ports for members; restart this server");
        }
    }
}
