//! Asks the kernel which user owns a TCP socket of this network namespace (`sock_diag(7)`). Each question is one lookup
//! in a hash table and never waits. `/proc/net/tcp` would cost a scan of all connections.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u8 = 10;
const LOOPBACK_INTERFACE: u32 = 1;

/// The sizes of `nlmsghdr` and `inet_diag_req_v2`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;

/// The offsets of `idiag_state`, `idiag_uid` and `idiag_inode` in a reply.
const STATE_AT: usize = HEADER_BYTES + 1;
const USER_AT: usize = HEADER_BYTES + 64;
const INODE_AT: usize = HEADER_BYTES + 68;

/// The user whose listener gets the connections to `at`, which must be an address of this machine. `None` if nobody
/// listens, or if the kernel does not answer such questions.
pub fn of_listener(at: SocketAddr) -> Option<u32> {
    let nowhere: IpAddr =
        if at.ip().to_canonical().is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    look_up(at, SocketAddr::new(nowhere, 0)).map(|(_, user)| user)
}

/// The user whose socket at `from` is connected to `to`. `None` also if the program has closed that socket.
pub fn of_caller(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    // Without such a connection, the kernel reports a listener at `from`.
    look_up(from, to).filter(|(state, _)| *state != TCP_LISTEN).map(|(_, user)| user)
}

/// The state and the user of a socket.
fn look_up(local: SocketAddr, remote: SocketAddr) -> Option<(u8, u32)> {
    let socket =
        socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG)).ok()?;
    send(&socket, &request(local, remote), SendFlags::DONTWAIT).ok()?;
    let mut reply = [0; 256];
    let (length, _) = recv(&socket, &mut reply[..], RecvFlags::DONTWAIT).ok()?;
    let reply = &reply[..length];
    let number = |at: usize| Some(u32::from_ne_bytes(*reply.get(at..)?.first_chunk()?));
    // A closed socket has no inode, and is reported as root's.
    let is_open = reply.get(4..6)? == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && number(INODE_AT)? != 0;
    is_open.then_some((reply[STATE_AT], number(USER_AT)?))
}

fn request(local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let octets = |at: SocketAddr| match at.ip().to_canonical() {
        IpAddr::V4(ip) => [&ip.octets()[..], &[0; 12]].concat(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let ip = local.ip().to_canonical();
    let family = if ip.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    // A socket that is bound to an interface is found only under that interface.
    let interface = match local {
        _ if ip.is_loopback() => LOOPBACK_INTERFACE,
        SocketAddr::V6(at) => at.scope_id(),
        SocketAddr::V4(_) => 0,
    };
    let (any_state, no_cookie) = ([0xff; 4], [0xff; 8]);
    [
        &((HEADER_BYTES + REQUEST_BYTES) as u32).to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8],
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &octets(local),
        &octets(remote),
        &interface.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn an_open_socket_has_an_owner_and_a_closed_one_has_none() {
        let me = Some(rustix::process::geteuid().as_raw());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let caller = TcpStream::connect(to).unwrap();
        let (_accepted, from) = listener.accept().unwrap();
        assert_eq!([of_listener(to), of_caller(from, to)], [me, me]);
        assert_eq!([of_listener(from), of_caller(to, to)], [None, None]);
        drop(caller);
        assert_eq!(of_caller(from, to), None);
    }
}
