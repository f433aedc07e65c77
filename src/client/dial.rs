//! Opens a connection to a server: TCP, TLS, the session handshake and the login. Each step blocks, with a timeout.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use ringkeeper_auth::sasl::{Response, Service};
use ringkeeper_auth::tls;
use ringkeeper_sys::random::nonces;
use ringkeeper_wire::base::{PeerAddress, SplitMix64};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Reader, Writer};

use super::session::{ConnectResponse, XID_AUTH, auth_record, request_frame};
use super::{Cause, Error, Login, Options, Outage, Stream, kerberos};

/// The size limit for a reply. The names of several million children fit.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;
/// The longest answer during a handshake or a login.
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;
/// ClickHouse Keeper refuses a session with a connect response that has this protocol version. The other fields look as
/// if the session had been granted.
const CLICKHOUSE_REFUSAL_VERSION: i32 = 42;

/// The order in which the addresses of one name are tried. The default is the resolver's order.
#[derive(Clone, Copy, Default)]
pub struct AddressOrder {
    /// Shuffles the addresses, as Java's client does. A client keeps its seed, so that its retries reach every address.
    pub(crate) seed: Option<u64>,
    /// Counts the passes over the server list. One name may resolve to all members, so each pass starts at another
    /// address.
    pub(crate) round: usize,
}

impl AddressOrder {
    fn apply(self, addresses: &mut [SocketAddr]) {
        if self.round > 0 || self.seed.is_some() {
            // DNS may return the addresses in another order each time. Start from a fixed order, so that the rotation
            // below really reaches every address.
            addresses.sort();
        }
        if let Some(seed) = self.seed {
            SplitMix64(seed).shuffle(addresses);
        }
        addresses.rotate_left(self.round % addresses.len().max(1));
    }
}

/// Connects to the first address of `server` that accepts. `timeout` holds for each later read and write, too.
pub fn open(options: &Options, server: &PeerAddress, order: AddressOrder, timeout: Duration) -> Result<Stream, Outage> {
    let failed = |error: io::Error| Outage::of_io(format_args!("cannot connect to {server}"), &error);
    let mut connected = Err(io::Error::other("the name has no address"));
    let mut addresses: Vec<_> = (&*server.host, server.port).to_socket_addrs().map_err(failed)?.collect();
    order.apply(&mut addresses);
    for address in addresses {
        connected = connected.or_else(|_| Ok((TcpStream::connect_timeout(&address, timeout)?, address)));
    }
    let (socket, address) = connected.map_err(failed)?;
    socket.set_nodelay(true).map_err(failed)?;
    socket.set_read_timeout(Some(timeout)).map_err(failed)?;
    socket.set_write_timeout(Some(timeout)).map_err(failed)?;
    let session = options.tls.as_ref().map(|client| tls::Session::connect(client, address.ip())).transpose();
    let mut stream = Stream::new(socket, session.map_err(|why| Outage::new(Cause::Other, why))?);
    stream.finish_handshake(address, &server.host)?;
    Ok(stream)
}

/// Sends `request` on a new connection, and reads until the server closes it.
pub(crate) fn exchange(options: &Options, server: &PeerAddress, request: &str) -> Result<String, Error> {
    let failed = |error| Error::Unreachable(Outage::of_io(format_args!("{server} does not answer"), &error));
    let deadline = Instant::now() + options.connect_timeout;
    let mut stream =
        open(options, server, AddressOrder::default(), options.connect_timeout).map_err(Error::Unreachable)?;
    stream.write_all(request.as_bytes()).map_err(failed)?;
    let (mut answer, mut piece) = (Vec::new(), [0; 16 << 10]);
    loop {
        match stream.read(&mut piece) {
            Ok(0) => break,
            Ok(count) => answer.extend_from_slice(&piece[..count]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset && !answer.is_empty() => break,
            Err(error) => return Err(failed(error)),
        }
        if answer.len() > ANSWER_BYTES_MAX || Instant::now() > deadline {
            return Err(failed(io::Error::other("the answer is too long, or takes too long")));
        }
    }
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// A connection that does not carry requests yet.
pub struct Handshake<'a> {
    pub stream: Stream,
    pub server: &'a PeerAddress,
}

impl Handshake<'_> {
    pub(crate) fn request_session(&mut self, request: &[u8]) -> Result<ConnectResponse, Error> {
        let reply = self.exchange(request)?;
        if reply.starts_with(&CLICKHOUSE_REFUSAL_VERSION.to_be_bytes()) {
            return Err(Error::unreachable(format!("{} gives no session: it has no leader", self.server)));
        }
        Ok(ConnectResponse::decode(&reply)?)
    }

    pub fn log_in(&mut self, login: &Login) -> Result<(), Error> {
        match login {
            Login::Digest(user) => {
                let (name, password) = user.pair();
                self.call(XID_AUTH, OpCode::Auth, &auth_record("digest", format!("{name}:{password}").as_bytes()))
                    .map(drop)
            }
            Login::Sasl(user) => {
                // DIGEST-MD5: an empty token fetches the challenge. The server's reply to our response must then prove
                // that the server knows the password too.
                let response = Response::new(Service::CLIENTS, user.pair(), &nonces().of(0), &self.sasl(b"")?)
                    .map_err(|why| Error::Login(why.to_owned()))?;
                let is_proven = response.is_answered_by(&self.sasl(&response.token)?);
                is_proven
                    .then_some(())
                    .ok_or_else(|| Error::Login(format!("{} could not prove that it knows the password", self.server)))
            }
            Login::Kerberos { keytab, service } => {
                let (call, ticket) =
                    kerberos::begin(keytab.as_ref(), service, &self.server.host, self.stream.peer_ip())?;
                let acceptance = call.answer(&self.sasl(&ticket)?).map_err(Error::Login)?;
                self.sasl(&acceptance).map(drop)
            }
        }
    }

    fn sasl(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let mut record = Vec::new();
        Writer(&mut record).buffer(Some(token));
        let reply = self.call(0, OpCode::Sasl, &record).map_err(|error| match error {
            Error::Unreachable(why) => Error::unreachable(format!("{why}; SASL may not be configured on that server")),
            other => other,
        })?;
        Ok(Reader::new(&reply).buffer()?.unwrap_or_default().to_vec())
    }

    /// One step of a login. Returns the record of the reply.
    fn call(&mut self, xid: i32, op: OpCode, record: &[u8]) -> Result<Vec<u8>, Error> {
        let mut request = Vec::new();
        request_frame(&mut request, xid, op.code(), record);
        let reply = self.exchange(&request)?;
        let mut reader = Reader::new(&reply);
        // The reply header: xid, zxid and error code.
        match (reader.i32()?, reader.zxid()?, reader.i32()?) {
            (_, _, 0) => Ok(reader.rest().to_vec()),
            _ => Err(Error::Login(format!("{} refuses the credentials", self.server))),
        }
    }

    fn exchange(&mut self, request: &[u8]) -> Result<Vec<u8>, Error> {
        let failed =
            |error| Error::Unreachable(Outage::of_io(format_args!("{} gives no session", self.server), &error));
        let mut length = [0; 4];
        self.stream.write_all(request).and_then(|()| self.stream.read_exact(&mut length)).map_err(failed)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > HANDSHAKE_BYTES_MAX {
            let message = format!("{} does not answer like a client port", self.server);
            return Err(Error::Unreachable(Outage::new(Cause::OtherProtocol, message)));
        }
        let mut reply = vec![0; length];
        self.stream.read_exact(&mut reply).map_err(failed)?;
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn clients_spread_over_the_addresses_of_a_name_and_each_one_reaches_all() {
        let first = |seed, round| {
            let mut addresses = [3, 1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
            addresses.rotate_right(round); // As a rotating resolver does.
            AddressOrder { seed, round }.apply(&mut addresses);
            addresses[0].port()
        };
        assert_eq!(first(None, 0), 3);
        assert_eq!(BTreeSet::from_iter((0..30).map(|seed| first(Some(seed), 0))).len(), 3);
        for seed in 0..30 {
            assert_eq!(BTreeSet::from_iter((0..3).map(|round| first(Some(seed), round))).len(), 3);
        }
    }
}
