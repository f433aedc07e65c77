//! Tests which peers may connect, and which source address a member uses. 127.0.0.1 is on the allowlist and 127.66.0.1
//! is not.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use ringkeeper_auth::tls::{ClientAuth, Settings};
use ringkeeper_wire::base::limits;
use ringkeeper_wire::codec::comments::Key;
use ringkeeper_zab::signed_hosts;

use super::tls::{Stage, member, settings};
use super::*;
use crate::clients::accept::TlsMode;
use crate::disk::dynamic_config::{ZooCfg, write_key};
use crate::executor::queues::News;
use crate::executor::wake::Wake;

const UNKNOWN: &str = "127.66.0.1";
const KEY: Key = [7; 32];

/// The last byte of the address of "wanderer"; 0: it has none.
static WANDERER: AtomicU8 = AtomicU8::new(1);

fn names(host: &str) -> io::Result<Vec<IpAddr>> {
    match (host, WANDERER.load(SeqCst)) {
        ("wanderer", 0) => Err(io::ErrorKind::NotFound.into()),
        ("wanderer", last) => Ok(vec![[127, 0, 0, last].into()]),
        _ => resolve::system(host),
    }
}

/// The member, with `host` in its own line.
fn listed_as(host: &str, zoo_cfg: Option<ZooCfg>, member: Member) -> Member {
    member.with_peers(|peers| {
        let bound: Vec<_> = peers.listeners.iter().map(|it| (it.port, it.listener.try_clone().unwrap())).collect();
        let [election, quorum] = [0, 1].map(|at| bound[at].1.local_addr().unwrap().port());
        let own = ringkeeper_zab::Member::parse(&format!("server.1={host}:{quorum}:{election}")).unwrap();
        let ports = PeerPorts { everywhere: false, for_observers: None };
        let (zoo_cfg, had_wildcard) = zoo_cfg.map(|it| (it.path, it.had_wildcard)).unwrap_or_default();
        let setup = RebindSetup {
            zoo_cfg,
            had_wildcard,
            own,
            hosts: Vec::new(),
            ports,
            client_ports: Default::default(),
            clients: [(None, TlsMode::Plain), (None, TlsMode::Tls)],
        };
        let wake = Wake::new().unwrap();
        let client_listeners = Arc::new(News::new(wake.clone()));
        let options = ClientOptions { backlog: 1, keepalive: KeepAlive::Off, keyring: Err(String::new()) };
        let (clients, housekeeping) = ((options, client_listeners), Housekeeping::for_tests());
        let rebinder = Rebinder::start(setup, &bound, IpStack::Ipv4, clients, wake, names, housekeeping);
        peers.with_rebinder(Some(rebinder.unwrap()))
    })
}

fn plain() -> Member {
    Member::with_tls(callers("127.0.0.1"), None)
}

fn with_key() -> Member {
    let temp = tempfile::tempdir().unwrap();
    let zoo_cfg = ZooCfg { path: temp.path().join("zoo.cfg"), had_wildcard: false };
    write_key(&zoo_cfg, &KEY);
    listed_as("127.0.0.1", Some(zoo_cfg), plain())
}

fn is_accepted(member: &Member) -> bool {
    member.machine.events.iter().any(|(_, events)| matches!(events, Event::Accepted(_)))
}

/// Sends `bytes`, and waits until the member hangs up without an answer.
fn is_turned_away(member: &mut Member, from: &str, bytes: &[u8]) {
    let mut incoming = call_from(from, member.election);
    incoming.write_all(bytes).unwrap();
    incoming.set_nonblocking(true).unwrap();
    until(&mut [member], |_| match incoming.read(&mut [0]) {
        Ok(count) => count == 0 || panic!("it is answered"),
        Err(error) => error.kind() != io::ErrorKind::WouldBlock,
    });
    assert!(member.machine.events.is_empty() && member.machine.bytes.is_empty());
    assert_eq!((member.peers.unauthenticated.len(), member.peers.links.len(), member.peers.accepted_count), (0, 0, 0));
}

#[test]
fn a_signature_lets_in_the_signed_host_and_nothing_else_does() {
    let (mut member, line) = (with_key(), format!("server.4={UNKNOWN}:1:2"));
    let good = signed_hosts::testing::call(&line, Some(&KEY));
    let endless = [&4i64.to_be_bytes()[..], &500_000u32.to_be_bytes(), &[0; signed_hosts::CALLER_BYTES_MAX]].concat();
    for bytes in [
        signed_hosts::testing::call(&line, None),
        signed_hosts::testing::call(&line, Some(&[8; 32])),
        endless,
        good[..30].to_vec(),
    ] {
        is_turned_away(&mut member, UNKNOWN, &bytes);
    }
    // A signature that is replayed from another address does not admit that address.
    (0..2).for_each(|_| is_turned_away(&mut member, "127.66.0.2", &good));
    let _caller = call_from(UNKNOWN, member.election);
    until(&mut [&mut member], |it| is_accepted(it[0]));
}

#[test]
fn few_callers_are_unauthenticated_at_once() {
    let mut member = with_key();
    let mut flood = Vec::new();
    for _ in 0..3 * limits::UNIDENTIFIED_LINKS_MAX {
        flood.push(call_from(UNKNOWN, member.election));
        member.turn();
        assert!(member.peers.links.len() <= limits::UNIDENTIFIED_LINKS_MAX);
    }
    assert!(member.machine.events.is_empty());
}

#[test]
fn a_certificate_lets_in_from_anywhere_and_tls_without_one_does_not() {
    for client_auth in [ClientAuth::Need, ClientAuth::None] {
        let mut called = member(&Settings { client_auth, ..settings("server.p12") }, Stage::DialsTls);
        is_turned_away(&mut called, UNKNOWN, b"plain");
        let mut incoming = listed_as(UNKNOWN, None, member(&settings("server.p12"), Stage::TlsOnly));
        incoming.dial(2, &[("127.0.0.1", called.election.port())], TIMEOUT_MS);
        incoming.wants(PeerEffect::Send { link: LinkId(2), bytes: Bytes::from_static(b"hello") });
        until(&mut [&mut incoming, &mut called], |both| both[0].has(2, Event::Closed) || is_accepted(both[1]));
        assert_eq!(is_accepted(&called), client_auth == ClientAuth::Need);
    }
}

#[test]
fn a_member_dials_from_its_listed_address() {
    let goal = TcpListener::bind("127.0.0.1:0").unwrap();
    for (listed, from) in [("127.0.0.9", "127.0.0.9"), ("0.0.0.0", "127.0.0.1")] {
        let mut member = listed_as(listed, None, plain());
        member.dial(2, &[("127.0.0.1", goal.local_addr().unwrap().port())], TIMEOUT_MS);
        until(&mut [&mut member], |it| it[0].has(2, Event::Connected));
        assert_eq!(goal.accept().unwrap().1.ip().to_string(), from);
    }
}

#[test]
#[ignore = "long"]
fn the_listeners_follow_the_own_name() {
    let mut member = listed_as("wanderer", None, plain());
    let (old, new) = (member.election, SocketAddr::from(([127, 0, 0, 8], member.election.port())));
    let is_at = |member: &Member, ip| {
        member.peers.listeners.iter().map(|it| it.listener.local_addr().unwrap().ip()).eq([ip, ip])
    };
    WANDERER.store(0, SeqCst);
    for_a_while(&mut [&mut member]);
    assert!(is_at(&member, old.ip()));
    WANDERER.store(8, SeqCst);
    until(&mut [&mut member], |it| is_at(it[0], new.ip()));
    let _caller = TcpStream::connect(new).unwrap();
    until(&mut [&mut member], |it| is_accepted(it[0]));
}
