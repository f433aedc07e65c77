//! Tests the links between two members on loopback. Each member has its own poller, and the test runs its event loop.

mod allowlist;
mod last_addresses;
mod tls;

use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant as Clock};

use bytes::Bytes;
use ringkeeper_machines::replica::EpochFile;
use ringkeeper_state::journal::DiskNews;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{PeerAddress, limits};

use super::*;
use crate::disk::epochs;
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;
use crate::listen::IpStack;
use crate::peers::PeerReceiver;

/// The timeout of every wait. It is long, so that only a hang fails a test on a busy machine.
pub(super) const TIMEOUT_MS: u64 = 120_000;

/// A lookup of the name "held" blocks while this is locked.
static HOLD: Mutex<()> = Mutex::new(());

/// The news that a machine has got.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Accepted(PeerPort),
    Connected,
    Drained,
    Closed,
    Epoch(EpochFile, i64),
}

/// A fake replica that records all events, and optionally echoes the bytes that it receives.
#[derive(Default)]
pub(super) struct Machine {
    pub events: Vec<(u64, Event)>,
    pub bytes: BTreeMap<u64, Vec<u8>>,
    /// Why dials have failed.
    pub failures: BTreeMap<u64, String>,
    pub echoes: bool,
    /// Closes a link when it brings bytes.
    pub closes: bool,
}

impl PeerReceiver for Machine {
    fn on_disk(&mut self, news: DiskNews, _: Now, _: &mut Effects) {
        panic!("{news:?}");
    }
    fn on_keys(&mut self, _: Option<[u8; 32]>, _: [u8; 32]) {}
    fn on_own_address(&mut self, _: IpAddr) {}
    fn members_key(&self) -> Option<&[u8; 32]> {
        None
    }
    fn session_secret(&self) -> Option<&ringkeeper_state::session::Secret> {
        None
    }
    fn on_dial_failed(&mut self, link: LinkId, why: &str) {
        assert!(!self.events.contains(&(link.0, Event::Closed)), "the reason comes first");
        self.failures.insert(link.0, why.to_owned());
    }
    fn on_peer(&mut self, news: PeerNews<'_>, _: Now, out: &mut Effects) {
        match news {
            PeerNews::Accepted { link, port, .. } => self.events.push((link.0, Event::Accepted(port))),
            PeerNews::Connected { link } => self.events.push((link.0, Event::Connected)),
            PeerNews::Drained { link } => self.events.push((link.0, Event::Drained)),
            PeerNews::Closed { link } => self.events.push((link.0, Event::Closed)),
            PeerNews::EpochWritten { file, epoch } => self.events.push((0, Event::Epoch(file, epoch))),
            PeerNews::OracleSays { .. } | PeerNews::ListsWritten => panic!("nobody has asked for it"),
            PeerNews::Bytes { link, bytes } => {
                assert!(!bytes.is_empty());
                self.bytes.entry(link.0).or_default().extend(bytes);
                if self.echoes {
                    out.peer.push(PeerEffect::Send { link, bytes: Bytes::copy_from_slice(bytes) });
                }
                if self.closes {
                    out.peer.push(PeerEffect::Close { link });
                }
            }
        }
    }
}

pub(super) struct Member {
    pub peers: Peers,
    poller: Poller,
    pub machine: Machine,
    out: Effects,
    pub election: SocketAddr,
    folder: tempfile::TempDir,
}

fn names(host: &str) -> io::Result<Vec<IpAddr>> {
    match host {
        "member" => Ok(vec![Ipv4Addr::LOCALHOST.into()]),
        // Nobody listens on the first.
        "moved" => Ok(vec![Ipv4Addr::new(127, 0, 0, 77).into(), Ipv4Addr::LOCALHOST.into()]),
        "held" => {
            drop(HOLD.lock());
            Ok(vec![Ipv4Addr::LOCALHOST.into()])
        }
        "slow" => {
            std::thread::sleep(Duration::from_millis(600));
            Ok(vec![Ipv4Addr::LOCALHOST.into()])
        }
        "slow-elsewhere" => names("slow").map(|_| vec![Ipv4Addr::new(127, 0, 0, 5).into()]),
        _ => Err(io::Error::new(io::ErrorKind::NotFound, "no such name")),
    }
}

pub(super) fn callers(host: &str) -> Allowlist {
    Allowlist::new(Allowed { hosts: vec![host.to_owned()], networks: Some(Vec::new()) })
}

pub(super) fn call_from(from: &str, to: SocketAddr) -> TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::new(from.parse().unwrap(), 0).into()).unwrap();
    socket.connect(&to.into()).unwrap();
    socket.into()
}

impl Member {
    fn new() -> Member {
        Member::with(callers("member"))
    }

    fn with(callers: Allowlist) -> Member {
        Member::with_tls(callers, None)
    }

    pub(super) fn with_tls(callers: Allowlist, handshaker: Option<TlsHandshaker>) -> Member {
        let listener = |port| PeerListen { port, host: Some("127.0.0.1".to_owned()), number: 0 };
        let listeners =
            bind_all(&[listener(PeerPort::Election), listener(PeerPort::Quorum)], IpStack::Ipv4, 1, || false).unwrap();
        let election = listeners[0].1.local_addr().unwrap();
        let resolver = resolve::start(Wake::new().unwrap(), names, Housekeeping::for_tests());
        let folder = tempfile::tempdir().unwrap();
        let epochs = epochs::start(folder.path().to_owned(), Wake::new().unwrap()).unwrap();
        let mut peers = Peers::new(listeners, resolver, callers, handshaker, epochs, None, KeepAlive::On);
        let poller = Poller::new().unwrap();
        peers.register(&poller).unwrap();
        Member { peers, poller, machine: Machine::default(), out: Effects::default(), election, folder }
    }

    pub(super) fn with_peers(mut self, change: impl FnOnce(Peers) -> Peers) -> Member {
        self.peers = change(self.peers);
        self
    }

    pub(super) fn wants(&mut self, effect: PeerEffect) {
        self.out.peer.push(effect);
    }

    pub(super) fn dial(&mut self, link: u64, to: &[(&str, u16)], timeout_ms: u64) {
        let to = to.iter().map(|(host, port)| PeerAddress { host: (*host).to_owned(), port: *port }).collect();
        self.wants(PeerEffect::Dial { link: LinkId(link), to, timeout_ms });
    }

    pub(super) fn turn(&mut self) {
        let now = clock::now();
        let mut events = Vec::new();
        self.poller.poll(&mut events).unwrap();
        for event in events {
            assert!(is_peer_token(event.token));
            self.peers.on_ready(event);
        }
        self.peers.on_tick(&self.poller, now);
        self.peers.receive(&mut self.machine, &self.poller, now, &mut self.out);
        self.peers.carry_out(&mut self.out.peer, &self.poller, now);
        self.peers.flush();
    }

    pub(super) fn has(&self, link: u64, events: Event) -> bool {
        self.machine.events.contains(&(link, events))
    }

    pub(super) fn received(&self, link: u64) -> usize {
        self.machine.bytes.get(&link).map_or(0, Vec::len)
    }
}

/// Runs turns on all members until the condition holds.
pub(super) fn until(members: &mut [&mut Member], mut condition: impl FnMut(&[&mut Member]) -> bool) {
    let deadline = Clock::now() + Duration::from_millis(TIMEOUT_MS);
    loop {
        members.iter_mut().for_each(|member| member.turn());
        if condition(members) {
            return;
        }
        assert!(
            Clock::now() < deadline,
            "{:?}",
            members.iter().map(|member| &member.machine.events).collect::<Vec<_>>()
        );
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Runs for at least 120 ms and 100 turns. On a busy machine, the time alone could pass without a turn.
pub(super) fn for_a_while(members: &mut [&mut Member]) {
    let (end, mut turns) = (Clock::now() + Duration::from_millis(120), 0);
    until(members, |_| {
        turns += 1;
        turns > 100 && Clock::now() > end
    });
}

fn connected() -> (Member, Member) {
    let (mut a, mut b) = (Member::new(), Member::new());
    a.dial(2, &[("127.0.0.1", b.election.port())], TIMEOUT_MS);
    until(&mut [&mut a, &mut b], |both| {
        both[0].has(2, Event::Connected) && both[1].has(1, Event::Accepted(PeerPort::Election))
    });
    (a, b)
}

pub(super) fn pattern(len: usize) -> Vec<u8> {
    (0..len).map(|i| (i * 31 % 251) as u8).collect()
}

#[test]
fn bytes_arrive_whole_and_in_order_however_they_are_split() {
    let (mut a, mut b) = connected();
    b.machine.echoes = true;
    let text = pattern(3_000_000);
    // Many small pieces, then large ones: more than one call can take.
    let mut rest = &text[..];
    for size in [1usize, 7, 20, 300].iter().cycle().take(1_000) {
        let (piece, left) = rest.split_at(*size);
        a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::copy_from_slice(piece) });
        rest = left;
    }
    for piece in rest.chunks(700_000) {
        a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::copy_from_slice(piece) });
    }
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::new() });
    until(&mut [&mut a, &mut b], |both| both[0].received(2) >= text.len());
    assert_eq!(a.machine.bytes[&2], text);
    assert_eq!(a.machine.events, [(2, Event::Connected)]);

    a.wants(PeerEffect::Close { link: LinkId(2) });
    until(&mut [&mut a, &mut b], |both| both[1].has(1, Event::Closed));
    for_a_while(&mut [&mut a, &mut b]);
    assert_eq!(a.machine.events, [(2, Event::Connected)], "no news follows a close");
    assert_eq!(b.machine.events, [(1, Event::Accepted(PeerPort::Election)), (1, Event::Closed)]);
    for member in [&a, &b] {
        assert_eq!((member.peers.links.len(), member.peers.lingering.len(), member.peers.accepted_count), (0, 0, 0));
        assert_eq!(member.peers.token_owners.len(), 2, "only the listeners are watched");
    }
}

#[test]
fn what_was_queued_before_a_close_is_delivered() {
    let (mut a, mut b) = connected();
    let text = pattern(24 << 20);
    // `b` keeps sending. If `a` left these bytes unread, its close would become a reset.
    b.wants(PeerEffect::Send { link: LinkId(1), bytes: Bytes::from(pattern(1 << 20)) });
    b.turn();
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from(text.clone()) });
    a.wants(PeerEffect::Close { link: LinkId(2) });
    a.turn();
    assert_eq!(a.peers.lingering.len(), 1, "so much does not fit a socket");
    until(&mut [&mut a, &mut b], |both| both[1].has(1, Event::Closed));
    assert!(b.machine.bytes[&1] == text);
    for_a_while(&mut [&mut a, &mut b]);
    assert_eq!(a.machine.events, [(2, Event::Connected)]);
    assert!(a.peers.lingering.is_empty() && a.peers.links.is_empty());
}

#[test]
fn a_peer_that_takes_nothing_does_not_keep_a_closed_link_for_ever() {
    let (mut a, b) = connected();
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from(pattern(24 << 20)) });
    a.wants(PeerEffect::Close { link: LinkId(2) });
    a.turn();
    assert_eq!(a.peers.lingering.len(), 1);
    let later = Now { mono: clock::now().mono.plus_ms(LINGER_MS), ..clock::now() };
    a.peers.on_tick(&a.poller, later);
    assert!(a.peers.lingering.is_empty() && a.peers.token_owners.len() == 2);
    drop(b);
}

#[test]
fn no_news_of_a_link_follows_its_close() {
    let (mut a, mut b) = connected();
    b.machine.closes = true;
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from(pattern(2_000_000)) });
    until(&mut [&mut a, &mut b], |both| both[0].has(2, Event::Closed));
    for_a_while(&mut [&mut a, &mut b]);
    assert!(b.received(1) <= READ_BYTES, "one chunk, and then the close");
    assert_eq!(b.machine.events, [(1, Event::Accepted(PeerPort::Election))]);
}

#[test]
fn a_dial_that_is_refused_is_closed_once() {
    let mut a = Member::new();
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    a.dial(2, &[("127.0.0.1", free)], TIMEOUT_MS);
    // The link's queued bytes are dropped with it.
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"lost") });
    a.dial(4, &[], TIMEOUT_MS);
    until(&mut [&mut a], |one| one[0].machine.events.len() == 2);
    for_a_while(&mut [&mut a]);
    a.machine.events.sort_by_key(|(link, _)| *link);
    assert_eq!(a.machine.events, [(2, Event::Closed), (4, Event::Closed)]);
    assert_eq!((a.peers.links.len(), a.peers.token_owners.len()), (0, 2));
}

#[test]
fn a_dial_that_fails_says_why() {
    let mut a = Member::new();
    let taken = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    taken.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
    let port = taken.local_addr().unwrap().as_socket().unwrap().port();
    a.dial(2, &[("127.0.0.1", port)], TIMEOUT_MS);
    a.dial(4, &[("nowhere", port)], TIMEOUT_MS);
    until(&mut [&mut a], |it| it[0].has(2, Event::Closed) && it[0].has(4, Event::Closed));
    assert_eq!(a.machine.failures[&2], "connection refused");
    assert_eq!(a.machine.failures[&4], "the name cannot be looked up: no such name");
}

#[test]
fn the_first_address_that_answers_wins() {
    let (mut a, mut b) = (Member::new(), Member::new());
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let good = b.election.port();
    a.dial(2, &[("127.0.0.1", free), ("nobody", 1), ("127.0.0.1", good)], TIMEOUT_MS);
    // Bytes that are sent before the link is established wait for it.
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"hello") });
    until(&mut [&mut a, &mut b], |both| both[1].received(1) == 5);
    // A name whose first address is dead.
    a.dial(4, &[("moved", good)], TIMEOUT_MS);
    until(&mut [&mut a, &mut b], |both| both[0].has(4, Event::Connected));
    // Both of these connect; one is kept.
    a.dial(6, &[("member", good), ("127.0.0.1", good)], TIMEOUT_MS);
    until(&mut [&mut a, &mut b], |both| both[0].has(6, Event::Connected));
    for_a_while(&mut [&mut a, &mut b]);
    assert_eq!(a.machine.events, [(2, Event::Connected), (4, Event::Connected), (6, Event::Connected)]);
    assert_eq!(a.peers.token_owners.len(), 2 + 3);
}

#[test]
fn a_name_without_an_address_closes_the_link_and_names_are_asked_anew() {
    let mut a = Member::new();
    for link in [2, 4] {
        a.dial(link, &[("nobody", 1), ("noone", 2)], TIMEOUT_MS);
        until(&mut [&mut a], |one| one[0].has(link, Event::Closed));
    }
    assert_eq!(a.machine.events, [(2, Event::Closed), (4, Event::Closed)]);
    let later = clock::now().mono.plus_ms(2 * WARNING_INTERVAL_MS);
    assert_eq!(a.peers.warning_throttle.allow(later), Some(3), "said once");
}

#[test]
fn a_dial_ends_at_its_timeout_and_a_slow_name_holds_up_no_other() {
    let (mut a, mut b) = (Member::new(), Member::new());
    let port = b.election.port();
    let hold = HOLD.lock().unwrap();
    a.dial(2, &[("held", port)], 100);
    a.dial(4, &[("held", port)], TIMEOUT_MS);
    a.dial(6, &[("member", port)], TIMEOUT_MS);
    until(&mut [&mut a, &mut b], |both| both[0].has(6, Event::Connected) && both[0].has(2, Event::Closed));
    assert!(!a.has(4, Event::Connected));
    drop(hold);
    until(&mut [&mut a, &mut b], |both| both[0].has(4, Event::Connected));
    // This dial is closed before its lookup has answered.
    let hold = HOLD.lock().unwrap();
    a.dial(8, &[("held", port)], TIMEOUT_MS);
    a.turn();
    a.wants(PeerEffect::Close { link: LinkId(8) });
    a.turn();
    drop(hold);
    for_a_while(&mut [&mut a, &mut b]);
    assert_eq!(a.machine.events.len(), 3);
    assert_eq!(a.peers.links.len(), 2);
}

#[test]
fn a_peer_that_does_not_read_is_disconnected_at_the_bound() {
    let (mut a, mut b) = connected();
    let megabyte = Bytes::from(vec![7; 1 << 20]);
    let all = limits::PEER_OUTPUT_MAX_BYTES >> 20;
    for _ in 0..all - 1 {
        a.wants(PeerEffect::Send { link: LinkId(2), bytes: megabyte.clone() });
    }
    for _ in 0..20 {
        a.turn();
    }
    assert_eq!(a.machine.events, [(2, Event::Connected)], "under the bound nothing happens");
    // Send well over the limit, because the sockets' buffers take some of the bytes.
    for _ in 0..40 {
        a.wants(PeerEffect::Send { link: LinkId(2), bytes: megabyte.clone() });
    }
    until(&mut [&mut a], |one| one[0].has(2, Event::Closed));
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: megabyte });
    for_a_while(&mut [&mut a]);
    assert_eq!(a.machine.events, [(2, Event::Connected), (2, Event::Closed)]);
    until(&mut [&mut b], |one| one[0].has(1, Event::Closed));
}

#[test]
fn drained_is_reported_once_and_only_on_request() {
    let (mut a, mut b) = connected();
    let drained = |events: &[(u64, Event)]| events.iter().filter(|it| **it == (2, Event::Drained)).count();
    a.wants(PeerEffect::TellDrained { link: LinkId(2) });
    until(&mut [&mut a], |one| one[0].has(2, Event::Drained));
    // This is more than the sockets can buffer, so `Drained` comes only after `b` has read most of it.
    let bytes = Bytes::from(vec![7; 64 << 20]);
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: bytes.clone() });
    a.wants(PeerEffect::TellDrained { link: LinkId(2) });
    for_a_while(&mut [&mut a]);
    assert_eq!(drained(&a.machine.events), 1);
    until(&mut [&mut a, &mut b], |both| drained(&both[0].machine.events) == 2);
    assert_eq!(a.peers.links[&LinkId(2)].output.queued_bytes(), 0);
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"x") });
    until(&mut [&mut a, &mut b], |both| both[1].machine.bytes[&1].len() > bytes.len());
    assert_eq!(drained(&a.machine.events), 2, "nobody asked");
}

#[test]
fn what_is_sent_behind_the_request_does_not_delay_drained() {
    let (mut a, _reads_nothing) = connected();
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"data") });
    a.wants(PeerEffect::TellDrained { link: LinkId(2) });
    a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from(vec![7; 64 << 20]) });
    until(&mut [&mut a], |one| one[0].has(2, Event::Drained));
    assert!(a.peers.links[&LinkId(2)].output.queued_bytes() > 0);
}

#[test]
fn small_and_large_pieces_leave_in_the_order_in_which_they_came() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let here = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (mut there, _) = listener.accept().unwrap();
    let mut output = Output::default();
    let mut expected = Vec::new();
    for (at, length) in [1, 0, 300, 5_000, 2, 4_096, 4_096, 4_095, 7].into_iter().enumerate() {
        let piece = vec![at as u8; length];
        expected.extend_from_slice(&piece);
        output.push(piece.into());
    }
    assert_eq!(output.queued_bytes(), expected.len());
    assert!(matches!(output.send(&here), Sent::All), "with one call");
    assert_eq!(output.queued_bytes(), 0);
    let mut received = vec![0; expected.len()];
    there.read_exact(&mut received).unwrap();
    assert_eq!(received, expected);
    output.push(Bytes::from_static(b"small"));
    output.clear();
    assert_eq!(output.queued_bytes(), 0);
    assert!(matches!(output.send(&here), Sent::All));
}

#[test]
fn a_peers_last_bytes_arrive_although_nothing_can_be_sent_to_it() {
    let (mut a, mut b) = connected();
    b.wants(PeerEffect::Send { link: LinkId(1), bytes: Bytes::from_static(b"last words") });
    b.wants(PeerEffect::Close { link: LinkId(1) });
    b.turn();
    // The other side closes both ways and resets what still comes.
    b.peers.close_all();
    drop(b);
    for _ in 0..20 {
        a.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"too late") });
        a.peers.carry_out(&mut a.out.peer, &a.poller, clock::now());
        a.peers.flush();
        std::thread::sleep(Duration::from_millis(1));
    }
    until(&mut [&mut a], |one| one[0].has(2, Event::Closed));
    assert_eq!(a.machine.events, [(2, Event::Connected), (2, Event::Closed)]);
    assert_eq!(a.machine.bytes[&2], b"last words");
}

#[test]
fn accepted_links_do_not_get_every_descriptor() {
    let mut a = Member::new();
    a.peers.accepted_count = traffic::ACCEPTED_MAX - 1;
    let first = std::net::TcpStream::connect(a.election).unwrap();
    let second = std::net::TcpStream::connect(a.election).unwrap();
    until(&mut [&mut a], |one| !one[0].machine.events.is_empty());
    for_a_while(&mut [&mut a]);
    assert_eq!(a.machine.events, [(1, Event::Accepted(PeerPort::Election))]);
    second.set_read_timeout(Some(Duration::from_millis(TIMEOUT_MS))).unwrap();
    let end = std::io::Read::read(&mut &second, &mut [0; 8]);
    assert!(!matches!(&end, Ok(1..)) && end.as_ref().err().map(io::Error::kind) != Some(io::ErrorKind::WouldBlock));
    drop(first);
    until(&mut [&mut a], |one| one[0].has(1, Event::Closed));
    assert_eq!(a.peers.accepted_count, traffic::ACCEPTED_MAX - 1);
}

#[test]
fn tokens_meet_neither_clients_nor_the_drivers_own() {
    assert!(is_peer_token(token(0)) && is_peer_token(token(SERIALS - 1)));
    for other in [u64::MAX, u64::MAX - 1, u64::MAX - 2, u64::MAX - 3, 0, u64::from(u32::MAX - 1) << 32 | 5] {
        assert!(!is_peer_token(other), "{other:x}");
    }
}

#[test]
fn the_system_is_asked_for_names() {
    let wake: Arc<Wake> = Wake::new().unwrap();
    let resolver = resolve::start(wake, resolve::system, Housekeeping::for_tests());
    let ask = |host: &str| {
        resolver.submit((resolve::LookupFor::Dial(LinkId(2)), PeerAddress { host: host.to_owned(), port: 99 }));
        while !resolver.has_news() {
            std::thread::sleep(Duration::from_millis(1));
        }
        resolver.take_news().remove(0)
    };
    let found = ask("localhost").found.unwrap();
    assert!(found.iter().all(|address| address.ip().is_loopback() && address.port() == 99), "{found:?}");
    assert!(ask("no-such-name.invalid").found.is_err());
}

/// A call from an unknown address causes a lookup of names, and waits for it.
#[test]
fn only_members_may_call() {
    let [mut a, mut b] = [Member::with(callers("slow-elsewhere")), Member::with(callers("nowhere"))];
    let (mut known, mut unknown) = (call_from("127.0.0.5", a.election), call_from("127.0.0.5", b.election));
    unknown.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let begun = Clock::now();
    while !a.has(1, Event::Accepted(PeerPort::Election)) {
        assert!(begun.elapsed() < Duration::from_millis(TIMEOUT_MS));
        a.turn();
        b.turn();
        std::thread::yield_now();
    }
    std::io::Write::write_all(&mut known, b"hello").unwrap();
    while a.machine.bytes.get(&1).map(|bytes| &bytes[..]) != Some(b"hello") {
        a.turn();
    }
    assert!(b.machine.events.is_empty());
    assert!(matches!(unknown.read(&mut [0; 9]), Ok(0) | Err(_)), "it is hung up on");
}

#[test]
fn epoch_files_are_written_and_reported_in_order() {
    let mut member = Member::new();
    let writes = Vec::from_iter((1..=40).flat_map(|epoch| [(EpochFile::Accepted, epoch), (EpochFile::Current, epoch)]));
    writes.iter().for_each(|&(file, epoch)| member.wants(PeerEffect::WriteEpoch { file, epoch }));
    until(&mut [&mut member], |it| it[0].machine.events.len() >= writes.len());
    assert_eq!(
        member.machine.events,
        Vec::from_iter(writes.iter().map(|&(file, epoch)| (0, Event::Epoch(file, epoch))))
    );
    let on_disk = epochs::read(member.folder.path()).unwrap();
    assert_eq!((on_disk.accepted, on_disk.current, on_disk.current_tmp), (Some(40), Some(40), None));
}
