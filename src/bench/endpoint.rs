//! Resolves the servers of `--server`, and opens TCP or TLS connections to them.

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use ringkeeper_auth::tls::{Client, Session};
use ringkeeper_client::{Cause, Login, Options, Stream};
use ringkeeper_wire::base::PeerAddress;
use socket2::{Domain, Socket, Type};

use super::Run;
use super::abandoned::Servers;

/// The maximum number of connections from one loopback address. An address has about 28,000 ephemeral ports.
const CONNECTIONS_PER_SOURCE: usize = 20_000;

/// One server of `--server`.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub address: SocketAddr,
    /// The host as the user wrote it.
    pub host: String,
    pub tls: Option<Client>,
    pub login: Option<Login>,
}

pub(crate) fn resolve(args: &Run) -> Result<Servers, String> {
    let Options { servers, tls, login, .. } = args.client_options()?;
    resolve_all(&servers, tls.as_ref(), login.as_ref()).map_err(|why| format!("--server {why}"))
}

pub(crate) fn resolve_all(
    servers: &[PeerAddress],
    tls: Option<&Client>,
    login: Option<&Login>,
) -> Result<Servers, String> {
    let one = |server: &PeerAddress| {
        let mut found = (&*server.host, server.port).to_socket_addrs().map_err(|e| format!("`{server}`: {e}"))?;
        let address = found.next().ok_or(format!("`{server}`: no address"))?;
        Ok(Endpoint { address, host: server.host.clone(), tls: tls.cloned(), login: login.cloned() })
    };
    servers.iter().map(one).collect::<Result<_, _>>().map(Servers::new)
}

impl Endpoint {
    /// Connects and writes the `first` bytes. [`Endpoint::finish_tls`] must follow. `number` is the index of this
    /// connection in the benchmark run. `timeout` applies to connecting and to every later read.
    pub(crate) fn connect_and_send(&self, number: usize, timeout: Duration, first: &[u8]) -> Result<Stream, String> {
        let socket = connect(self.address, number, timeout).map_err(|e| self.connect_error(&e))?;
        socket.set_nodelay(true).map_err(|e| e.to_string())?;
        socket.set_read_timeout(Some(timeout)).map_err(|e| e.to_string())?;
        let session = self.tls.as_ref().map(|client| Session::connect(client, self.address.ip())).transpose()?;
        let mut stream = Stream::new(socket, session);
        stream.write_all(first).map_err(|e| self.handshake_error(&e))?;
        Ok(stream)
    }

    /// Completes the TLS handshake, if there is one.
    pub(crate) fn finish_tls(&self, stream: &mut Stream) -> Result<(), String> {
        stream.finish_handshake(self.address, &self.host).map_err(|outage| match outage.cause {
            Cause::TlsUnanswered => self.closed_in_handshake(),
            _ => outage.to_string(),
        })
    }

    /// A server at its limit accepts a connection and closes it at once. If that happens before `connect` returns,
    /// Linux reports a reset or a broken pipe.
    pub(crate) fn connect_error(&self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => self.handshake_error(error),
            _ => format!("cannot connect to {self}: {error}"),
        }
    }

    pub(crate) fn handshake_error(&self, error: &io::Error) -> String {
        match Cause::of(error) {
            Cause::Closed => self.closed_in_handshake(),
            _ => format!("handshake with {self}: {error}"),
        }
    }

    /// A server does not say why it closes a connection.
    fn closed_in_handshake(&self) -> String {
        let tls = if self.tls.is_some() { "with" } else { "without" };
        format!(
            "{self} closed the connection in the handshake. If that port serves clients {tls} TLS, the server takes no \
             more connections: raise its maxClientCnxns, or give fewer --connections"
        )
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.address)
    }
}

/// Connects. For a local server, later connections come from 127.0.0.2 and up, so that ports do not run out.
fn connect(server: SocketAddr, number: usize, timeout: Duration) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(server), Type::STREAM, None)?;
    let source = number / CONNECTIONS_PER_SOURCE;
    if source > 0 && server.is_ipv4() && server.ip().is_loopback() {
        // A benchmark run has at most a million connections, so the last byte cannot overflow.
        socket.bind(&SocketAddr::from(([127, 0, 0, 1 + source as u8], 0)).into())?;
    }
    socket.connect_timeout(&server.into(), timeout)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_connections_than_one_address_has_ports_come_from_the_next() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        for (number, expected) in
            [(0, "127.0.0.1"), (19_999, "127.0.0.1"), (20_000, "127.0.0.2"), (99_999, "127.0.0.5")]
        {
            let stream = connect(server, number, Duration::from_secs(60)).unwrap();
            assert_eq!(stream.local_addr().unwrap().ip().to_string(), expected, "connection {number}");
        }
    }
}
