//! Finds out whether an address belongs to this machine, and which source address to use for a connection. Connecting a
//! UDP socket queries the kernel's routes without sending a packet.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// The source address of a packet to `to` from a socket bound to `from`.
fn source_when_bound(from: IpAddr, to: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((from, 0)).ok()?;
    socket.connect(to).and_then(|()| socket.local_addr()).ok().map(|at| at.ip())
}

fn default_source(to: SocketAddr) -> Option<IpAddr> {
    source_when_bound(if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }, to)
}

/// Whether this machine has the address. A successful bind does not prove that if `ip_nonlocal_bind` is set.
pub(super) fn is_own(address: IpAddr) -> bool {
    let to = SocketAddr::new(address, 1);
    // The kernel normally sends to a local address from that same address. With IPv4 it takes the interface's first
    // address instead. So there the socket is bound to `address`, and `connect` fails if that is not local.
    (if address.is_ipv4() { source_when_bound(address, to) } else { default_source(to) }) == Some(address)
}

/// Chooses the source address for a connection to `to` among this member's `listed` addresses. `None` if the kernel
/// would choose a listed address anyway, or if none fits.
pub(super) fn source(listed: &[IpAddr], to: SocketAddr) -> Option<IpAddr> {
    nearest(listed, to.ip()).filter(|_| default_source(to).is_none_or(|usual| !listed.contains(&usual)))
}

/// The listed address with the longest prefix in common with `to`, which is the smallest XOR.
fn nearest(listed: &[IpAddr], to: IpAddr) -> Option<IpAddr> {
    let distance = |from: IpAddr| match (from, to) {
        _ if from.is_unspecified() || to.is_unspecified() || from.is_loopback() != to.is_loopback() => None,
        (IpAddr::V4(from), IpAddr::V4(to)) => Some(u128::from(from.to_bits() ^ to.to_bits())),
        (IpAddr::V6(from), IpAddr::V6(to)) => Some(from.to_bits() ^ to.to_bits()),
        _ => None,
    };
    listed.iter().filter_map(|from| Some((distance(*from)?, *from))).min().map(|(_, from)| from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_of_the_goals_family_and_network() {
        let listed = ["0.0.0.0", "127.0.1.1", "10.1.0.1", "10.2.0.1", "fd00::1"].map(|it| it.parse().unwrap());
        let nearest = |listed, to: &str| nearest(listed, to.parse().unwrap()).map(|it| it.to_string());
        for (to, from) in [("10.2.0.7", "10.2.0.1"), ("10.1.0.7", "10.1.0.1"), ("fd00::2", "fd00::1")] {
            assert_eq!(nearest(&listed, to).as_deref(), Some(from));
        }
        assert_eq!(nearest(&listed[..2], "10.1.0.7"), None);
        assert_eq!(nearest(&listed[2..], "127.0.0.1"), None);
        assert_eq!(nearest(&listed[..4], "fd00::2"), None);
    }
}
