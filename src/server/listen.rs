//! Opens every listening socket of the server.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use ringkeeper_config::Config;
use socket2::{Domain, Protocol, Socket, Type};

/// SO_KEEPALIVE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KeepAlive {
    On,
    Off,
}

impl From<bool> for KeepAlive {
    fn from(is_on: bool) -> KeepAlive {
        if is_on { KeepAlive::On } else { KeepAlive::Off }
    }
}

/// What the address `0.0.0.0` stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum IpStack {
    Ipv4,
    /// IPv4 and IPv6, as in Java. A listener then reports an IPv4 caller as `::ffff:a.b.c.d`, so whoever accepts a
    /// connection calls `to_canonical`.
    Dual,
}

impl IpStack {
    pub(crate) fn of(config: &Config) -> IpStack {
        // IPv6 may be turned off on the loopback interface alone.
        let has_ipv6 = || {
            TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
                || std::fs::read("/proc/net/if_inet6").is_ok_and(|addresses| !addresses.is_empty())
                    && Socket::new(Domain::IPV6, Type::STREAM, None).is_ok()
        };
        if !config.client.prefers_ipv4 && has_ipv6() { IpStack::Dual } else { IpStack::Ipv4 }
    }

    /// The address that [`IpStack::listen`] binds for `address`.
    pub(crate) fn widen(self, address: SocketAddr) -> SocketAddr {
        match self == IpStack::Dual && address.ip() == Ipv4Addr::UNSPECIFIED {
            true => (Ipv6Addr::UNSPECIFIED, address.port()).into(),
            false => address,
        }
    }

    /// Binds a port. `backlog` is as in `listen(2)`; the kernel limits it to net.core.somaxconn.
    ///
    /// Accepted connections inherit the options of the listening socket (tcp(7), socket(7)) at the moment of the TCP
    /// handshake. The kernel shakes hands as soon as the socket listens, long before the server has read its data. So
    /// all options are set before that.
    pub(crate) fn listen(self, address: SocketAddr, backlog: i32, keepalive: KeepAlive) -> io::Result<TcpListener> {
        let wide = self.widen(address);
        let socket = bind(wide).map_err(|error| match error.kind() {
            // With IPv4 alone, this server's callers over IPv6 would reach that other program.
            io::ErrorKind::AddrInUse if wide != address && bind(address).is_ok() => io::Error::other(
                "another program has this port on IPv6 (with -Djava.net.preferIPv4Stack=true, only IPv4 is used)",
            ),
            _ => error,
        })?;
        // Each reply is written at once. To wait for more bytes for the same segment would only delay the client.
        socket.set_tcp_nodelay(true)?;
        socket.set_keepalive(keepalive == KeepAlive::On)?;
        socket.listen(backlog)?;
        socket.set_nonblocking(true)?;
        Ok(socket.into())
    }
}

fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        // As with Java's sockets, `::` accepts IPv4 too, whatever net.ipv6.bindv6only says.
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into()).map(|()| socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ipv4_wildcard_is_widened() {
        let widened = |stack: IpStack, address: &str| stack.widen(address.parse().unwrap()).to_string();
        assert_eq!(widened(IpStack::Dual, "0.0.0.0:7"), "[::]:7");
        assert_eq!(widened(IpStack::Ipv4, "0.0.0.0:7"), "0.0.0.0:7");
        for address in ["127.0.0.1:7", "[::1]:7", "[::]:7"] {
            assert_eq!([IpStack::Dual, IpStack::Ipv4].map(|stack| widened(stack, address)), [address; 2]);
        }
    }
}
