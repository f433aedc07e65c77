//! Tests TLS between members on loopback, with the keys in `tests/certificates`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringkeeper_auth::tls::{PeerKind, Secret, Settings, StoreFile};
use ringkeeper_wire::base::limits;

use super::*;
use crate::clients::keyring::Keyring;
use crate::executor::wake::Wake;

pub(super) fn settings(key: &str) -> Settings {
    let file = |name: &str| StoreFile {
        location: Some(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/certificates").join(name)),
        password: Secret("secret".to_owned()),
        ..StoreFile::default()
    };
    Settings { others: PeerKind::Members, key_store: file(key), trust_store: file("trust.p12"), ..Settings::default() }
}

/// The steps of a rolling change from plaintext to TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    AcceptsTls,
    DialsTls,
    TlsOnly,
}

pub(super) fn member(settings: &Settings, stage: Stage) -> Member {
    detecting(settings, stage, TIMEOUT_MS)
}

/// A member that hangs up on a caller that is silent for `detection_ms`.
fn detecting(settings: &Settings, stage: Stage, detection_ms: u64) -> Member {
    let keyring = Arc::new(Keyring::open(settings).unwrap_or_else(|why| panic!("{why}")));
    let (dials_tls, accepts_plain) = (stage != Stage::AcceptsTls, stage != Stage::TlsOnly);
    let tls_settings = PeerTlsSettings { keyring, host_names: None, dials_tls, accepts_plain, detection_ms };
    Member::with_tls(
        callers("127.0.0.1"),
        Some(TlsHandshaker::start(tls_settings, Wake::new().unwrap(), Housekeeping::for_tests())),
    )
}

fn secure(key: &str) -> Member {
    member(&settings(key), Stage::TlsOnly)
}

const ACCEPTED: Event = Event::Accepted(PeerPort::Election);

fn dial(a: &mut Member, b: &Member) {
    a.dial(2, &[("127.0.0.1", b.election.port())], TIMEOUT_MS);
}

#[test]
fn bytes_sent_by_tls_arrive_whole_and_so_does_the_end() {
    let (mut a, mut b) = (secure("server.jks"), secure("server.p12"));
    b.machine.echoes = true;
    dial(&mut a, &b);
    // Some of it before there is a connection, some in small pieces.
    let text = pattern(5_000_000);
    let (small, large) = text.split_at(10_000);
    small.chunks(100).for_each(|piece| a.wants(send(piece)));
    large.chunks(1_700_000).for_each(|piece| a.wants(send(piece)));
    until(&mut [&mut a, &mut b], |both| both[0].received(2) >= text.len());
    assert!(a.machine.bytes[&2] == text);

    b.machine.echoes = false;
    a.wants(send(&text));
    a.wants(PeerEffect::Close { link: LinkId(2) });
    until(&mut [&mut a, &mut b], |both| both[1].has(1, Event::Closed));
    assert!(b.machine.bytes[&1][text.len()..] == text);
    for_a_while(&mut [&mut a, &mut b]);
    assert_eq!(a.machine.events, [(2, Event::Connected)]);
    assert_eq!(b.machine.events, [(1, ACCEPTED), (1, Event::Closed)]);
    for member in [&a, &b] {
        assert_eq!(
            (member.peers.links.len(), member.peers.lingering.len(), member.peers.token_owners.len()),
            (0, 0, 2)
        );
    }
}

fn send(bytes: &[u8]) -> PeerEffect {
    PeerEffect::Send { link: LinkId(2), bytes: Bytes::copy_from_slice(bytes) }
}

/// In Apache's rolling upgrade from plaintext to TLS, two members are at most one step apart.
#[test]
fn members_talk_at_every_step_from_plain_to_tls() {
    let settings = settings("server.p12");
    let steps: [&dyn Fn() -> Member; 4] = [
        &|| Member::with_tls(callers("127.0.0.1"), None),
        &|| member(&settings, Stage::AcceptsTls),
        &|| member(&settings, Stage::DialsTls),
        &|| member(&settings, Stage::TlsOnly),
    ];
    for (incoming, called, can_talk) in [
        (0, 0, true),
        (0, 1, true),
        (1, 0, true),
        (1, 1, true),
        (1, 2, true),
        (2, 1, true),
        (2, 2, true),
        (2, 3, true),
        (3, 2, true),
        (3, 3, true),
        (0, 3, false),
        (1, 3, false),
    ] {
        let (mut a, mut b) = (steps[incoming](), steps[called]());
        dial(&mut a, &b);
        a.wants(send(b"hello"));
        if can_talk {
            until(&mut [&mut a, &mut b], |both| both[1].received(1) == 5);
        } else {
            until(&mut [&mut a, &mut b], |both| both[0].has(2, Event::Closed));
            assert!(b.machine.events.is_empty(), "{incoming} to {called}");
        }
    }
}

#[test]
fn a_peer_without_a_good_certificate_is_refused() {
    let named = Settings { dialled_are_named: true, callers_are_named: true, ..settings("server.p12") };
    for (settings, is_trusted) in [
        (settings("stranger.pem"), false),
        (settings("expired.pem"), false),
        // This certificate names no host, which is accepted while host name verification is off.
        (settings("rsa.pem"), true),
        (named.clone(), true),
    ] {
        let (mut a, mut b) = (member(&settings, Stage::TlsOnly), secure("server.p12"));
        dial(&mut a, &b);
        a.wants(send(b"hello"));
        if is_trusted {
            until(&mut [&mut a, &mut b], |both| both[1].received(1) == 5);
        } else {
            until(&mut [&mut a, &mut b], |both| both[0].has(2, Event::Closed));
            assert!(b.machine.events.is_empty());
        }
    }
    let (mut a, mut b) = (secure("rsa.pem"), member(&named, Stage::TlsOnly));
    dial(&mut a, &b);
    until(&mut [&mut a, &mut b], |both| both[0].has(2, Event::Closed));
    assert!(b.machine.events.is_empty());
}

/// Peers that stay silent, stop in the handshake or send garbage must not keep a member from connecting.
#[test]
#[ignore = "long"]
fn peers_that_never_end_their_handshake_keep_nobody_out() {
    let (mut a, mut b) = (secure("server.p12"), detecting(&settings("server.p12"), Stage::TlsOnly, 3_000));
    let mut hostiles = Vec::new();
    for number in 0..3 * limits::UNIDENTIFIED_LINKS_MAX {
        let mut hostile = TcpStream::connect(b.election).unwrap();
        let bytes: &[u8] = [&b""[..], b"\x16\x03\x01\x00\x50half", b"\xff\xff\xff\xff\xff\xff\x00\x00"][number % 3];
        hostile.write_all(bytes).unwrap();
        hostile.set_read_timeout(Some(Duration::from_millis(TIMEOUT_MS))).unwrap();
        hostiles.push(hostile);
        b.turn();
    }
    dial(&mut a, &b);
    until(&mut [&mut a, &mut b], |both| both[0].has(2, Event::Connected) && both[1].machine.events.len() == 1);
    // The member closes the connections of the silent peers, which are every third.
    for hostile in hostiles.iter_mut().step_by(3) {
        until(&mut [&mut a, &mut b], |_| {
            hostile.set_nonblocking(true).unwrap();
            let end = hostile.read(&mut [0; 9]);
            !matches!(end, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
        });
    }
    assert_eq!(b.machine.events.len(), 1);
}
