//! Binding the election port and the quorum port when the server starts.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use ringkeeper_machines::replica::PeerPort;
use ringkeeper_zab::Member;

use super::resolve;
use crate::listen::{IpStack, KeepAlive};

/// One address of this member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerListen {
    pub port: PeerPort,
    /// A name or address; `None` is every interface (`quorumListenOnAllIPs`).
    pub host: Option<String>,
    /// The port number. 0 chooses a free port.
    pub number: u16,
}

/// The settings that, with a member's `server.N` line, determine its listeners.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerPorts {
    /// `quorumListenOnAllIPs`.
    pub everywhere: bool,
    /// `observerMasterPort`, if this member may be a voter.
    pub for_observers: Option<u16>,
}

impl PeerPorts {
    pub(crate) fn of(self, own: &Member) -> Vec<PeerListen> {
        let own_ports = own
            .addresses
            .iter()
            .flat_map(|at| [(at, PeerPort::Election, at.election_port), (at, PeerPort::Quorum, at.quorum_port)]);
        let for_observers = own.addresses.iter().filter_map(|at| Some((at, PeerPort::Observers, self.for_observers?)));
        let mut all = Vec::new();
        for (at, port, number) in own_ports.chain(for_observers) {
            let listener = PeerListen { port, host: (!self.everywhere).then(|| at.host.clone()), number };
            // Several addresses may share their ports, which on all interfaces is one listener.
            if !all.contains(&listener) {
                all.push(listener);
            }
        }
        all
    }
}

/// An address that could not be bound, and why.
#[derive(Debug)]
pub struct Unbound {
    pub listen: PeerListen,
    pub error: io::Error,
}

/// Why binding ended without listeners.
#[derive(Debug)]
pub(crate) enum BindError {
    Failed(Unbound),
    /// The pause between two attempts was interrupted.
    Interrupted,
}

/// The default of Java's sockets; members are few.
pub(super) const BACKLOG: i32 = 50;

/// The pause between two attempts. ZK: QuorumCnxManager.Listener.
pub(crate) const RETRY_PAUSE_MS: i64 = 1_000;

/// One of this many failed attempts is logged.
const LOGGED_EVERY: u32 = 10;

/// Binds all `wanted` addresses, trying each up to `attempts` times (`electionPortBindRetry`; 0 means no limit).
/// `pause` waits [`RETRY_PAUSE_MS`] and returns whether to continue.
pub(crate) fn bind_all(
    wanted: &[PeerListen],
    stack: IpStack,
    attempts: u32,
    mut pause: impl FnMut() -> bool,
) -> Result<Vec<(PeerPort, TcpListener)>, BindError> {
    let mut bound = Vec::new();
    for listen in wanted {
        let mut tried = 0;
        loop {
            match bind(listen, stack) {
                Ok(listeners) => break bound.extend(listeners.into_iter().map(|listener| (listen.port, listener))),
                Err(error) => {
                    tried += 1;
                    if attempts != 0 && tried >= attempts {
                        return Err(BindError::Failed(Unbound { listen: listen.clone(), error }));
                    }
                    let host = listen.host.as_deref().unwrap_or("*");
                    if tried % LOGGED_EVERY == 1 {
                        tracing::warn!(code = "RK1102", %error, "cannot listen on {host}:{} for members yet; trying again", listen.number);
                    }
                }
            }
            if !pause() {
                return Err(BindError::Interrupted);
            }
        }
    }
    Ok(bound)
}

impl PeerListen {
    /// Errors: the name has no address.
    pub(super) fn addresses(&self, lookup: impl Fn(&str) -> io::Result<Vec<IpAddr>>) -> io::Result<Vec<SocketAddr>> {
        let ips = match &self.host {
            Some(host) => lookup(host).map_err(|error| io::Error::new(io::ErrorKind::AddrNotAvailable, error))?,
            None => vec![Ipv4Addr::UNSPECIFIED.into()],
        };
        Ok(ips.into_iter().map(|ip| SocketAddr::new(ip, self.number)).collect())
    }
}

/// Every address of the name that this machine has: members may know us by any of them.
fn bind(wanted: &PeerListen, stack: IpStack) -> io::Result<Vec<TcpListener>> {
    let addresses = wanted.addresses(resolve::system)?;
    let mut bound: Vec<TcpListener> = Vec::new();
    let mut not_local = None;
    for mut address in addresses {
        if wanted.number == 0
            && let Some(first) = bound.first()
        {
            address.set_port(first.local_addr()?.port());
        }
        match stack.listen(address, BACKLOG, KeepAlive::Off) {
            Ok(listener) => bound.push(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => not_local = Some(error),
            Err(error) => return Err(error),
        }
    }
    match not_local {
        Some(error) if bound.is_empty() => Err(error),
        _ => Ok(bound),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(number: u16) -> PeerListen {
        PeerListen { port: PeerPort::Election, host: Some("127.0.0.1".to_owned()), number }
    }

    #[test]
    fn a_taken_port_is_tried_again_until_it_is_free() {
        let holder = TcpListener::bind("127.0.0.1:0").unwrap();
        let number = holder.local_addr().unwrap().port();
        let mut pauses = 0;
        let failed = bind_all(&[at(number)], IpStack::Ipv4, 3, || {
            pauses += 1;
            true
        });
        let Err(BindError::Failed(Unbound { error, listen })) = failed else { panic!("{failed:?}") };
        assert_eq!((error.kind(), listen.number, pauses), (io::ErrorKind::AddrInUse, number, 2));

        let interrupted = bind_all(&[at(number)], IpStack::Ipv4, 0, || false);
        assert!(matches!(interrupted, Err(BindError::Interrupted)), "{interrupted:?}");

        let mut holder = Some(holder);
        let bound = bind_all(&[at(number), at(0)], IpStack::Ipv4, 0, || {
            holder = None;
            true
        })
        .unwrap();
        assert_eq!(bound.len(), 2);
        assert_eq!(bound[0].1.local_addr().unwrap().port(), number);
    }

    #[test]
    fn a_name_is_bound_at_every_address_it_has_here() {
        let everywhere = PeerListen { port: PeerPort::Quorum, host: None, number: 0 };
        let bound = bind_all(&[everywhere], IpStack::Ipv4, 1, || true).unwrap();
        let port = bound[0].1.local_addr().unwrap().port();
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();

        let name = PeerListen { port: PeerPort::Quorum, host: Some("localhost".to_owned()), number: 0 };
        let bound = bind_all(&[name], IpStack::Ipv4, 1, || true).unwrap();
        let port = bound[0].1.local_addr().unwrap().port();
        std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
        assert!(bound.iter().all(|(_, listener)| listener.local_addr().unwrap().port() == port));
    }
}
