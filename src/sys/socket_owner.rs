//! Asks the kernel which user owns a TCP socket of this network namespace (`sock_diag(7)`). No question waits. Each is
//! one lookup in a hash table, except where [`arrival`] has to scan all connections.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};

use rustix::net::sockopt::{ip_original_dst, ipv6_original_dst};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u8 = 10;
/// The bits of the states ESTABLISHED, SYN_RECV, FIN_WAIT1, FIN_WAIT2 and CLOSE_WAIT.
const CONNECTED_STATES: u32 = 1 << 1 | 1 << 3 | 1 << 4 | 1 << 5 | 1 << 8;
const LOOPBACK_INTERFACE: u32 = 1;

/// The sizes of `nlmsghdr` and `inet_diag_req_v2`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = 56;

/// The offsets of the fields of `inet_diag_msg` in a reply.
const FAMILY_AT: usize = HEADER_BYTES;
const STATE_AT: usize = HEADER_BYTES + 1;
/// The port and the address of each end.
const LOCAL_AT: (usize, usize) = (HEADER_BYTES + 4, HEADER_BYTES + 8);
const REMOTE_AT: (usize, usize) = (HEADER_BYTES + 6, HEADER_BYTES + 24);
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

/// The address that the caller of this connection has dialled, before any DNAT. `None` if the kernel does not track the
/// connection, and so does not translate it either.
pub fn dialled(stream: &TcpStream) -> Option<SocketAddr> {
    match stream.local_addr().ok()?.ip().to_canonical() {
        IpAddr::V4(_) => ip_original_dst(stream).ok().map(SocketAddr::from),
        IpAddr::V6(_) => ipv6_original_dst(stream).ok().map(SocketAddr::from),
    }
}

/// Where an outgoing connection has arrived, if DNAT has led it to another address of this machine. Only root may ask
/// for a translation, so this searches for the socket at the other end.
pub fn arrival(stream: &TcpStream) -> Option<SocketAddr> {
    let (from, to) = (stream.local_addr().ok()?, dialled(stream)?);
    let from = SocketAddr::new(from.ip().to_canonical(), from.port());
    if of_caller(to, from).is_some() {
        return None;
    }
    // The listener for an IPv4 connection may be an IPv6 socket.
    let nowhere = [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()].map(|ip| SocketAddr::new(ip, 0));
    let sockets = nowhere.into_iter().flat_map(|any| ask(&request(any, from, libc::NLM_F_DUMP, CONNECTED_STATES)));
    let mut ends = sockets.filter(|it| it.remote == from).map(|it| it.local);
    // Connections to different addresses may share the source `from`. An untranslated one has a caller of its own.
    ends.find(|end| *end == to || of_caller(from, *end).is_none()).filter(|end| *end != to)
}

/// The state and the user of a socket.
fn look_up(local: SocketAddr, remote: SocketAddr) -> Option<(u8, u32)> {
    let socket = ask(&request(local, remote, 0, u32::MAX)).pop()?;
    Some((socket.state, socket.user?))
}

struct Socket {
    state: u8,
    local: SocketAddr,
    remote: SocketAddr,
    /// `None` if no program has the socket open.
    user: Option<u32>,
}

impl Socket {
    /// Returns the socket in the first message of `reply`, and the other messages.
    fn parse(reply: &[u8]) -> Option<(Socket, &[u8])> {
        let number = |at: usize| Some(u32::from_ne_bytes(*reply.get(at..)?.first_chunk()?));
        let end = |(port_at, ip_at): (usize, usize)| {
            let octets = reply.get(ip_at..)?;
            let ip = match i32::from(reply[FAMILY_AT]) {
                libc::AF_INET => IpAddr::from(*octets.first_chunk::<4>()?),
                _ => IpAddr::from(*octets.first_chunk::<16>()?).to_canonical(),
            };
            Some(SocketAddr::new(ip, u16::from_be_bytes(*reply[port_at..].first_chunk()?)))
        };
        if reply.get(4..6)? != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
            return None;
        }
        // A closed socket has no inode, and is reported as root's.
        let user = (number(INODE_AT)? != 0).then_some(number(USER_AT)?);
        let socket = Socket { state: reply[STATE_AT], local: end(LOCAL_AT)?, remote: end(REMOTE_AT)?, user };
        Some((socket, reply.get((number(0)? as usize).next_multiple_of(4)..).unwrap_or_default()))
    }
}

/// The sockets in the kernel's first reply, which has room for some dozens. None if the kernel does not answer.
fn ask(request: &[u8]) -> Vec<Socket> {
    let mut reply = [0; 8192];
    let length = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))
        .and_then(|socket| {
            send(&socket, request, SendFlags::DONTWAIT)?;
            recv(&socket, &mut reply[..], RecvFlags::DONTWAIT)
        })
        .map_or(0, |(length, _)| length);
    let messages = std::iter::successors(Socket::parse(&reply[..length]), |(_, rest)| Socket::parse(rest));
    messages.map(|(socket, _)| socket).collect()
}

/// With the flag `NLM_F_DUMP`, only the family of `local`, the `states` and the ports other than 0 select sockets.
fn request(local: SocketAddr, remote: SocketAddr, flags: libc::c_int, states: u32) -> Vec<u8> {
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
    let no_cookie = [0xff; 8];
    [
        &((HEADER_BYTES + REQUEST_BYTES) as u32).to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes(),
        &[0; 8],
        &[family as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &states.to_ne_bytes(),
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
