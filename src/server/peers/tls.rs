//! The TLS handshake between members, before the replica learns of the connection.
//!
//! [`handshake`] turns a new dialled or accepted socket into a [`Transport`]. Each handshake runs on its own thread,
//! because it needs a millisecond of CPU time and blocks on the peer. The replica's executor only encrypts and
//! decrypts. SASL authentication, if any, then runs over the transport.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use ringkeeper_auth::tls::{HANDSHAKE, Session, Took};
use ringkeeper_machines::replica::{Effects, PeerNews, PeerPort};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{self, LinkId, Now, limits};

use super::allowlist::{Incoming, Standing};
use super::dial::set_socket_options;
use super::host_names::{self, HostNames};
use super::transport::Transport;
use super::{LinkEvent, LinkState, Peers, conn, resolve, warn_throttled};
use crate::clients::keyring::Keyring;
use crate::clients::sockets::reset_on_close;
use crate::executor::engine::Poller;
use crate::executor::helper::Helper;
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;
use crate::peers::PeerReceiver;

/// The TLS settings of the ports for members.
#[derive(Clone)]
pub(crate) struct PeerTlsSettings {
    pub keyring: Arc<Keyring>,
    /// `None`: the settings alone decide whether host names are verified.
    pub host_names: Option<Arc<HostNames>>,
    /// Whether outgoing connections use TLS (`sslQuorum`).
    pub dials_tls: bool,
    /// Whether incoming connections may be plaintext (`portUnification`).
    pub accepts_plain: bool,
    /// How long a caller may take to send its first byte (`ssl.quorum.handshakeDetectionTimeoutMillis`).
    pub detection_ms: u64,
}

/// The threads that run handshakes. Runs on the replication core.
pub(crate) struct TlsHandshaker {
    pub dials_tls: bool,
    verifies_by_default: bool,
    threads: Helper<HandshakeJob, HandshakeDone>,
    /// Callers in a handshake: the address, its standing, and a second handle of the socket for
    /// aborting it.
    incoming_handshakes: BTreeMap<LinkId, (IpAddr, Standing, TcpStream)>,
    /// Links that ended before the other member had sent any data, and when to report that to the replica.
    delayed_refusals: Vec<(LinkId, base::Instant)>,
    /// The buffer for decrypted bytes; kept for its capacity.
    plain: Vec<u8>,
}

/// Delays the report of a refused connection. The replica reconnects immediately, so it would otherwise retry hundreds
/// of times per second.
const REFUSED_PAUSE_MS: u64 = 200;

/// A newly connected socket.
struct HandshakeJob {
    link: LinkId,
    stream: TcpStream,
    at: SocketAddr,
    /// The port that accepted the socket; `None` if it was dialled.
    port: Option<PeerPort>,
    /// The peer's host names in the list of servers.
    hosts: Vec<String>,
    timeout_ms: u64,
}

struct HandshakeDone {
    link: LinkId,
    at: SocketAddr,
    port: Option<PeerPort>,
    result: HandshakeResult,
}

/// The transport, and whether the peer has shown a certificate. `None`: the peer hung up before its first byte. Errors:
/// why the peer is refused.
type HandshakeResult = Result<Option<(Transport, bool)>, String>;

/// The most host names from one certificate that are resolved.
pub(super) const NAMES_MAX: usize = 8;

impl TlsHandshaker {
    /// Starts the task that gives each handshake its thread. An executor cannot, because the threads would inherit its
    /// CPU.
    pub(crate) fn start(settings: PeerTlsSettings, core: Arc<Wake>, housekeeping: &Housekeeping) -> TlsHandshaker {
        let (dials_tls, verifies_by_default) = (settings.dials_tls, settings.host_names.is_some());
        let (threads, mut jobs, results) = Helper::new(core);
        housekeeping.spawn(|_| async move {
            while let Some(job) = jobs.recv().await {
                let HandshakeJob { link, at, port, .. } = job;
                let (settings, sender) = (settings.clone(), results.clone());
                let spawned = thread::Builder::new().name("peer-greeting".to_owned()).spawn(move || {
                    let result = handshake(job, &settings);
                    if result.is_err() {
                        // Have the certificates tested against all members, so that a problem shows in the status.
                        settings.keyring.request_test_handshake();
                    }
                    sender.send([HandshakeDone { link, at, port, result }]);
                });
                if let Err(error) = spawned {
                    let result = Err(format!("cannot start a handshake thread: {error}"));
                    results.send([HandshakeDone { link, at, port, result }]);
                }
            }
        });
        TlsHandshaker {
            dials_tls,
            verifies_by_default,
            threads,
            incoming_handshakes: BTreeMap::new(),
            delayed_refusals: Vec::new(),
            plain: Vec::new(),
        }
    }

    /// Queues a handshake. Its result arrives within the job's timeouts.
    fn handshake(&self, job: HandshakeJob) {
        self.threads.submit(job);
    }

    pub(crate) fn has_news(&self) -> bool {
        self.threads.has_news()
    }
}

/// Detects TLS, runs the handshake, and checks the peer's certificate. Blocks.
fn handshake(job: HandshakeJob, settings: &PeerTlsSettings) -> HandshakeResult {
    let HandshakeJob { stream, at, port, hosts, timeout_ms, .. } = job;
    stream.set_nonblocking(false).map_err(|error| error.to_string())?;
    if port.is_some() {
        let Some(first) = first_byte(&stream, settings.detection_ms)? else { return Ok(None) };
        let plain = if settings.accepts_plain { Plaintext::Accepted } else { Plaintext::Refused };
        if !speaks_tls(first, plain)? {
            return Ok(Some((Transport::plain(stream), false)));
        }
    }
    let context = settings.keyring.context();
    let mut session = match port {
        Some(_) => Session::new(&context),
        None => Session::dial(&context, at.ip()),
    }?;
    let until = Instant::now() + Duration::from_millis(timeout_ms);
    exchange_records(&mut session, DeadlineStream { stream: &stream, until })?;
    let is_enforced = if port.is_some() { HostNames::is_enforced_for_callers } else { HostNames::is_enforced };
    if settings.host_names.as_deref().is_some_and(is_enforced) {
        session.verify_host_name(host_names::SETTING);
    }
    // `other` checks that the peer's certificate names its address or one of `hosts`.
    let mut checked = session.other(at.ip(), &hosts, clock::now().wall);
    if checked.is_err() && port.is_some() {
        // The server may not be listed yet. Accept a name in its certificate that resolves to its address.
        let resolves_to_peer =
            |name: &String| resolve::system(name).is_ok_and(|ips| ips.contains(&at.ip().to_canonical()));
        if let Some(name) =
            session.hosts().into_iter().filter(|name| !name.contains('*')).take(NAMES_MAX).find(resolves_to_peer)
        {
            checked = session.other(at.ip(), &[name], clock::now().wall);
        }
    }
    checked?;
    let has_certificate = session.has_certificate();
    Ok(Some((Transport::secure(stream, session), has_certificate)))
}

/// Peeks at a caller's first byte; `None` if it hangs up instead.
fn first_byte(stream: &TcpStream, timeout_ms: u64) -> Result<Option<u8>, String> {
    let mut first = [0];
    let peeked =
        stream.set_read_timeout(Some(Duration::from_millis(timeout_ms))).and_then(|()| stream.peek(&mut first));
    match peeked {
        Ok(count) => Ok((count > 0).then_some(first[0])),
        Err(error) if [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind()) => {
            Err(format!("it sent nothing for {timeout_ms} ms"))
        }
        Err(_) => Ok(None),
    }
}

/// `portUnification`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plaintext {
    Accepted,
    Refused,
}

/// Whether a connection that begins with this byte is TLS. No plaintext protocol between members begins like a
/// ClientHello.
///
/// Errors: it must speak TLS, and does not.
fn speaks_tls(first: u8, plain: Plaintext) -> Result<bool, String> {
    match first == HANDSHAKE {
        false if plain == Plaintext::Refused => {
            Err("it does not speak TLS, which sslQuorum=true requires (portUnification=true also allows plaintext)"
                .to_owned())
        }
        is_tls => Ok(is_tls),
    }
}

/// A socket with one deadline for all its reads and writes.
pub(super) struct DeadlineStream<'a> {
    pub stream: &'a TcpStream,
    pub until: Instant,
}

impl DeadlineStream<'_> {
    fn time_left(&self) -> io::Result<Option<Duration>> {
        match self.until.saturating_duration_since(Instant::now()) {
            Duration::ZERO => Err(ErrorKind::TimedOut.into()),
            left => Ok(Some(left)),
        }
    }
}

impl Read for DeadlineStream<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.time_left()?)?;
        self.stream.read(bytes)
    }
}

impl Write for DeadlineStream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.time_left()?)?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs the handshake. Errors: why it failed; the other side has been sent an alert, if TLS has one for the cause.
fn exchange_records(session: &mut Session, mut socket: impl Read + Write) -> Result<(), String> {
    let mut records = Vec::new();
    loop {
        session.flush(&mut records);
        socket.write_all(&records).map_err(explain)?;
        records.clear();
        if session.is_open() {
            return Ok(());
        }
        let record = next_record(&mut socket)?;
        // Handshake records carry no application data.
        if let Err(why) = session.take(&record, &mut Vec::new()) {
            session.flush(&mut records);
            let _ = socket.write_all(&records);
            return Err(format!("TLS: {why}"));
        }
    }
}

/// Reads exactly one record. The bytes after the handshake must stay in the socket for the event loop.
pub(super) fn next_record(socket: &mut impl Read) -> Result<Vec<u8>, String> {
    const HEAD_BYTES: usize = 5;
    let mut record = vec![0; HEAD_BYTES];
    socket.read_exact(&mut record).map_err(explain)?;
    // Check for a valid TLS record type and the major version 3.
    if !(0x14..=0x18).contains(&record[0]) || record[1] != 3 {
        return Err("it does not speak TLS".to_owned());
    }
    let length = u16::from_be_bytes([record[3], record[4]]);
    record.resize(HEAD_BYTES + usize::from(length), 0);
    socket.read_exact(&mut record[HEAD_BYTES..]).map_err(explain)?;
    Ok(record)
}

fn explain(error: io::Error) -> String {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "its TLS handshake takes too long".to_owned(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
            "it hung up in the middle of the TLS handshake".to_owned()
        }
        _ => error.to_string(),
    }
}

/// The most descriptors that incoming handshakes use. Each handshake needs two. Allowed and unknown addresses may each
/// have `UNIDENTIFIED_LINKS_MAX` handshakes, so that a flood cannot lock members out.
pub(super) const DESCRIPTORS_MAX: usize = 4 * limits::UNIDENTIFIED_LINKS_MAX;

impl Peers {
    /// A dial has connected. The replica learns of it after the handshake.
    pub(super) fn handshake_dialled(
        &mut self,
        id: LinkId,
        serial: u32,
        stream: TcpStream,
        hosts: Vec<String>,
        timeout_ms: u64,
    ) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.state = LinkState::Handshaking { serial };
        match (&self.handshaker, stream.peer_addr()) {
            (Some(handshaker), Ok(at)) => {
                handshaker.handshake(HandshakeJob { link: id, stream, at, port: None, hosts, timeout_ms })
            }
            // The socket is closed already.
            _ => self.fail_link(id),
        }
    }

    /// Starts a caller's handshake, after which the replica learns of it.
    pub(super) fn handshake_accepted(&mut self, incoming: Incoming, standing: Standing, now: Now) {
        let Incoming { stream, from, port, .. } = incoming;
        set_socket_options(&stream, self.keepalive);
        let link = self.next_link();
        let Some(handshaker) = &mut self.handshaker else { return };
        // Test handshakes do not show from which address a member calls. So the default accepts the name of any member.
        let hosts = if handshaker.verifies_by_default {
            self.allowlist.all_names()
        } else {
            self.allowlist.names_of(from.ip())
        };
        let handle = match stream.try_clone() {
            Ok(handle) => handle,
            Err(error) => {
                return warn_throttled(&mut self.warning_throttle, now, "RK3003", || {
                    format!("cannot start the TLS handshake with a member at {from}: {error}")
                });
            }
        };
        // At the limit, abort another handshake of the same class (allowed or unknown address).
        let is_same_class = |other| (other == Standing::Unknown) == (standing == Standing::Unknown);
        let others =
            handshaker.incoming_handshakes.iter().filter(|(_, it)| is_same_class(it.1)).map(|(link, it)| (*link, it.0));
        if let Some((.., stream)) = ringkeeper_zab::link_to_evict(others, from.ip())
            .and_then(|evicted| handshaker.incoming_handshakes.remove(&evicted))
        {
            reset_on_close(&stream);
            let _ = stream.shutdown(Shutdown::Both);
        }
        handshaker.incoming_handshakes.insert(link, (from.ip(), standing, handle));
        let timeout_ms = limits::PEER_HANDSHAKE_MS;
        handshaker.handshake(HandshakeJob { link, stream, at: from, port: Some(port), hosts, timeout_ms });
    }

    /// Handles finished handshakes. Returns whether there were any.
    pub(super) fn take_handshakes(
        &mut self,
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let finished = self.handshaker.as_ref().map(|handshaker| handshaker.threads.take_news()).unwrap_or_default();
        let is_busy = !finished.is_empty();
        for HandshakeDone { link, at, port, result } in finished {
            let Some(port) = port else {
                self.on_dial_handshake(link, at, result, now);
                continue;
            };
            // A caller that is missing here was evicted to make room for another.
            if let Some((_, standing, _)) =
                self.handshaker.as_mut().and_then(|handshaker| handshaker.incoming_handshakes.remove(&link))
            {
                match result {
                    Ok(Some((transport, has_certificate))) => {
                        let standing = if has_certificate { Standing::AnyServer } else { standing };
                        if self.accept_link(link, transport, (at, port), standing, poller, now) {
                            self.report(replica, PeerNews::Accepted { link, port, from: at }, poller, now, out);
                        }
                    }
                    Ok(None) => {}
                    Err(why) => warn_throttled(&mut self.refusal_throttle, now, "RK3003", || {
                        format!("refused a connection from {} to the port for {port}: {why}", at.ip().to_canonical())
                    }),
                }
            }
        }
        is_busy
    }

    fn on_dial_handshake(&mut self, id: LinkId, at: SocketAddr, result: HandshakeResult, now: Now) {
        // The replica may have closed the link in the meantime.
        let Some(LinkState::Handshaking { serial }) = self.links.get(&id).map(|link| &link.state) else { return };
        let serial = *serial;
        match result {
            Ok(Some((transport, _))) => self.establish(id, serial, transport),
            Ok(None) => self.fail_link(id),
            Err(why) => {
                warn_throttled(&mut self.refusal_throttle, now, "RK3003", || {
                    format!(
                        "no TLS with the member at {at}: {why}. That member needs sslQuorum=true or portUnification=true, and must \
                         trust this server's certificate"
                    )
                });
                self.note_failure(id, format!("no TLS: {why}"));
                self.fail_link(id);
            }
        }
    }

    /// Decrypts a link's records, and reports the plaintext.
    pub(super) fn on_records(
        &mut self,
        id: LinkId,
        records: &[u8],
        replica: &mut impl PeerReceiver,
        poller: &Poller,
        now: Now,
        out: &mut Effects,
    ) {
        let (Some(conn), Some(handshaker)) = (conn(&mut self.links, id), &mut self.handshaker) else { return };
        let mut plain = std::mem::take(&mut handshaker.plain);
        plain.clear();
        let decrypted = conn.transport.decrypt(records, &mut plain);
        let at = decrypted.as_ref().err().and_then(|_| conn.transport.stream.peer_addr().ok());
        if conn.transport.has_records() {
            self.mark_dirty(id);
        }
        if !plain.is_empty() {
            self.report(replica, PeerNews::Bytes { link: id, bytes: &plain }, poller, now, out);
        }
        if let Some(handshaker) = &mut self.handshaker {
            handshaker.plain = plain;
        }
        match decrypted {
            Ok(Took::More) => {}
            Ok(Took::End) => self.fail_tls_link(id, now),
            Err(why) => {
                warn_throttled(&mut self.refusal_throttle, now, "RK3003", || {
                    let at = at.map_or("an unknown address".to_owned(), |at| at.to_string());
                    format!("the TLS connection with the member at {at} has failed: {why}")
                });
                self.fail_tls_link(id, now);
            }
        }
    }

    /// A TLS connection has ended. If this member dialled and received no data, the replica learns of it after a pause.
    pub(super) fn fail_tls_link(&mut self, id: LinkId, now: Now) {
        // Dialled links have even ids. In TLS 1.3, a rejection of our certificate arrives only after the handshake.
        let is_refused =
            id.0.is_multiple_of(2) && conn(&mut self.links, id).is_some_and(|it| it.transport.may_be_refused());
        match &mut self.handshaker {
            Some(handshaker) if is_refused => {
                handshaker.delayed_refusals.push((id, now.mono.plus_ms(REFUSED_PAUSE_MS)));
                self.note_failure(id, "it hangs up after the TLS handshake; it may not trust this server".to_owned());
                self.drop_socket(id);
            }
            _ => self.fail_link(id),
        }
    }

    pub(super) fn report_refused(&mut self, now: base::Instant) {
        let Some(handshaker) = &mut self.handshaker else { return };
        for (id, _) in handshaker.delayed_refusals.extract_if(.., |(_, at)| *at <= now) {
            self.events.push((id, LinkEvent::Closed));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_byte_tells_who_speaks_tls() {
        // An election's preamble, a legacy one, a follower's first packet.
        for first in [0xff, 0x00] {
            assert_eq!(speaks_tls(first, Plaintext::Accepted), Ok(false));
            assert!(speaks_tls(first, Plaintext::Refused).unwrap_err().contains("portUnification"));
        }
        assert_eq!((speaks_tls(0x16, Plaintext::Accepted), speaks_tls(0x16, Plaintext::Refused)), (Ok(true), Ok(true)));
    }

    #[test]
    fn a_record_is_read_and_nothing_behind_it() {
        let mut bytes = &b"\x16\x03\x01\x00\x02abnext"[..];
        assert_eq!(next_record(&mut bytes).unwrap(), b"\x16\x03\x01\x00\x02ab");
        assert_eq!(bytes, b"next");
        for (bytes, expected) in [
            (&b"\xff\xff\xff\xff\xff"[..], "does not speak TLS"),
            (b"\x16\x03\x01\x00\x02a", "hung up"),
            (b"\x16\x03", "hung up"),
        ] {
            let why = next_record(&mut &*bytes).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
