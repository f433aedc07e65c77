//! Tests one member's election connections: which side connects, which side closes, and which messages are resent.

use std::net::SocketAddr;
use std::sync::Arc;

use MeshEffect::{Close, Dial, Gone, Send};
use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, PeerAddress, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState, Preamble, PreambleVersion};
use ringkeeper_wire::marks;

use super::{Mesh, MeshEffect, MeshSettings};
use crate::detector::timers::PARALLEL_DIAL_MS;
use crate::view::View;
use crate::view::tests::view_of;

struct Harness {
    mesh: Mesh,
    now: Instant,
    out: Vec<MeshEffect>,
}

/// Server 2 of 1, 2, 3 (and the observer 9), unless a test says otherwise.
fn harness() -> Harness {
    harness_of(2, view_of(&[1, 2, 3], &[9]), PreambleVersion::V1)
}

fn harness_of(me: i64, view: View, version: PreambleVersion) -> Harness {
    let multi_address = version == PreambleVersion::V2;
    let settings =
        MeshSettings { connect_timeout_ms: 5_000, identify_timeout_ms: 10_000, multi_address, dials_unlisted: true };
    let mesh = Mesh::new(ServerId(me), Arc::new(view), settings);
    Harness { mesh, now: Instant(1_000_000), out: Vec::new() }
}

impl Harness {
    fn taken(&mut self) -> Vec<MeshEffect> {
        std::mem::take(&mut self.out)
    }

    fn send(&mut self, to: i64, text: &'static str) -> Vec<MeshEffect> {
        let bytes = Bytes::from_static(text.as_bytes());
        self.mesh.send(ServerId(to), bytes, self.now, &mut self.out);
        self.taken()
    }

    fn accepted(&mut self, link: u64) -> Vec<MeshEffect> {
        let from: SocketAddr = ([127, 0, 0, 1], 40_000).into();
        self.mesh.on_accepted(LinkId(link), from, self.now, &mut self.out);
        self.taken()
    }

    /// A peer connects and sends its preamble.
    fn called(&mut self, link: u64, server: i64, address: Option<(&str, u16)>) -> Vec<MeshEffect> {
        self.accepted(link);
        self.bytes(link, &preamble(server, address))
    }

    fn connected(&mut self, link: u64) -> Vec<MeshEffect> {
        self.mesh.on_connected(LinkId(link), self.now, &mut self.out);
        self.taken()
    }

    fn bytes(&mut self, link: u64, bytes: &[u8]) -> Vec<MeshEffect> {
        self.mesh.on_bytes(LinkId(link), bytes, self.now, &mut self.out);
        self.taken()
    }

    fn closed(&mut self, link: u64) -> Vec<MeshEffect> {
        self.mesh.on_closed(LinkId(link), self.now, &mut self.out);
        self.taken()
    }

    fn wait(&mut self, ms: u64) -> Vec<MeshEffect> {
        self.now = self.now.plus_ms(ms);
        self.mesh.on_tick(self.now, &mut self.out);
        self.taken()
    }

    fn is_connected(&self, to: i64) -> bool {
        self.mesh.connected().any(|id| id == ServerId(to))
    }
}

fn dial(link: u64, peer: i64) -> MeshEffect {
    let address = PeerAddress { host: format!("zk{peer}"), port: 3000 + peer as u16 };
    Dial { link: LinkId(link), to: vec![address], timeout_ms: 5_000 }
}

fn send(link: u64, text: &'static str) -> MeshEffect {
    Send { link: LinkId(link), bytes: Bytes::from_static(text.as_bytes()) }
}

fn close(link: u64) -> MeshEffect {
    Close { link: LinkId(link) }
}

fn gone(ids: &[i64]) -> MeshEffect {
    Gone { voters: ids.iter().map(|id| ServerId(*id)).collect() }
}

fn preamble(server: i64, address: Option<(&str, u16)>) -> Bytes {
    let addresses = address.map(|(host, port)| PeerAddress { host: host.into(), port }).into_iter().collect();
    let version = if address.is_some() { PreambleVersion::V1 } else { PreambleVersion::Legacy };
    Preamble { version, server: ServerId(server), addresses }.encode()
}

fn notification() -> Notification {
    Notification {
        state: PeerState::Looking,
        leader: ServerId(3),
        zxid: Zxid(7),
        election_epoch: 1,
        peer_epoch: 2,
        version: 2,
        config: Some("version=0".into()),
    }
}

#[test]
fn a_smaller_peer_is_dialled_told_who_we_are_and_kept() {
    let mut member = harness();
    assert_eq!(member.send(1, "a"), [dial(2, 1)]);
    assert_eq!(member.send(1, "b"), [], "one dial at a time");
    let said = preamble(2, Some(("zk2", 3002)));
    assert_eq!(member.connected(2), [Send { link: LinkId(2), bytes: said }, send(2, "b")], "only the newest is sent");
    assert!(member.is_connected(1));
    assert_eq!(member.send(1, "c"), [send(2, "c")], "a connected peer is not dialled");
}

#[test]
fn a_larger_peer_is_told_who_we_are_and_dials_back() {
    let mut member = harness();
    assert_eq!(member.send(3, "a"), [dial(2, 3)]);
    let said = preamble(2, Some(("zk2", 3002)));
    assert_eq!(member.connected(2), [Send { link: LinkId(2), bytes: said }, close(2)]);
    assert_eq!(member.send(3, "b"), [], "it knows; no second dial meanwhile");
    assert_eq!(member.accepted(1), []);
    assert_eq!(member.bytes(1, &preamble(3, Some(("zk3", 3003)))), [send(1, "b")]);
    assert!(member.is_connected(3));
}

#[test]
fn a_larger_peer_that_never_dials_back_is_asked_again() {
    let mut member = harness();
    member.mesh.set_looking(true);
    member.send(3, "a");
    member.connected(2);
    assert_eq!(member.mesh.next_deadline(), Some(member.now.plus_ms(1_000)));
    assert_eq!(member.wait(999), []);
    assert_eq!(member.wait(1), [dial(4, 3)]);
}

/// The host in a preamble is not trusted, because any peer can claim a member's id.
#[test]
fn a_smaller_peer_that_dials_is_dialled_back_where_the_configuration_says() {
    for said in [Some(("10.1.1.1", 77)), Some(("0.0.0.0", 3001)), None, Some(("h", 0))] {
        let mut member = harness();
        assert_eq!(member.called(1, 1, said), [close(1), dial(2, 1)]);
    }
}

#[test]
fn a_smaller_peer_that_lost_its_link_gets_a_new_one() {
    let mut member = harness();
    member.send(1, "a");
    member.connected(2);
    member.wait(250);
    assert_eq!(member.called(1, 1, Some(("zk1", 3001))), [close(1), close(2), dial(4, 1)]);
    let effects = member.connected(4);
    assert_eq!(effects.last(), Some(&send(4, "a")), "the last message is said again");
}

/// A voter with a new disk could mistake an old election's vote for a current one.
#[test]
fn what_was_said_in_an_election_is_not_said_after_it() {
    let mut member = harness();
    member.mesh.set_looking(true);
    member.send(1, "a");
    member.send(3, "a");
    member.connected(2);
    member.mesh.set_looking(false);
    assert_eq!(member.called(1, 3, None), [], "it waited for the connection");
    member.wait(250);
    member.called(3, 1, None);
    assert_eq!(member.connected(6).len(), 1, "only who calls");
}

#[test]
fn a_dial_that_crossed_ours_does_not_break_the_young_link() {
    let mut member = harness();
    member.send(1, "a");
    member.connected(2);
    assert_eq!(member.called(1, 1, Some(("zk1", 3001))), [close(1)]);
    assert!(member.is_connected(1));
}

#[test]
fn a_larger_peer_replaces_its_link() {
    let mut member = harness();
    member.called(1, 3, None);
    member.send(3, "a");
    assert_eq!(member.called(3, 3, None), [send(3, "a"), close(1)]);
    assert_eq!(member.closed(1), [], "news of the old one changes nothing");
    assert!(member.is_connected(3));
}

#[test]
fn a_dial_that_comes_through_to_a_connected_peer_is_closed_without_a_preamble() {
    let mut member = harness();
    member.send(3, "a");
    member.called(1, 3, None);
    assert_eq!(member.connected(2), [close(2)], "a preamble would make it drop the healthy link");
}

#[test]
fn a_larger_peer_that_closed_is_probed_and_given_time_to_come_back() {
    let mut member = harness();
    member.mesh.set_looking(true);
    member.called(1, 3, None);
    assert_eq!(member.closed(1), [dial(2, 3)]);
    assert_eq!(member.connected(2), [close(2)], "somebody is there; it may be dialling us already");
    assert_eq!(member.wait(249), []);
    assert_eq!(member.wait(1), [dial(4, 3)]);
    assert_eq!(member.connected(4).len(), 2, "now it is told who we are");

    let mut member = self::harness();
    member.mesh.set_looking(true);
    member.called(1, 3, None);
    member.closed(1);
    assert_eq!(member.closed(2), [gone(&[3])], "nobody is there");
}

#[test]
fn while_looking_a_refusing_voter_is_tried_again_at_growing_intervals() {
    let mut member = harness();
    member.mesh.set_looking(true);
    assert_eq!(member.send(1, "a"), [dial(2, 1)]);
    assert_eq!(member.closed(2), [gone(&[1])]);
    for (attempt, pause) in [50, 100, 200, 400, 800, 1_000, 1_000].into_iter().enumerate() {
        assert_eq!(member.mesh.next_deadline(), Some(member.now.plus_ms(pause)));
        assert_eq!(member.wait(pause - 1), []);
        let link = 4 + 2 * attempt as u64;
        assert_eq!(member.wait(1), [dial(link, 1)]);
        assert_eq!(member.closed(link), [], "nothing new");
    }
    member.mesh.connect_all(member.now, &mut member.out);
    let dials = member.taken();
    assert_eq!(dials, [dial(18, 1), dial(20, 3)], "all voters, whatever their pause");
    assert_eq!(member.connected(18)[0], Send { link: LinkId(18), bytes: preamble(2, Some(("zk2", 3002))) });
}

#[test]
fn a_voter_that_is_back_is_no_longer_unreachable() {
    let mut member = harness();
    member.mesh.set_looking(true);
    member.send(1, "a");
    member.send(3, "a");
    assert_eq!(member.closed(2), [gone(&[1])]);
    assert_eq!(member.closed(4), [gone(&[1, 3])]);
    assert_eq!(member.called(1, 3, None), [send(1, "a"), gone(&[1])]);
    member.wait(50);
    assert_eq!(member.connected(6).last(), Some(&gone(&[])));
}

#[test]
fn outside_an_election_nobody_is_dialled_without_need() {
    let mut member = harness();
    member.called(1, 3, None);
    assert_eq!(member.closed(1), []);
    assert_eq!(member.send(1, "a"), [dial(2, 1)]);
    assert_eq!(member.closed(2), []);
    assert_eq!(member.wait(100_000), []);
    assert_eq!(member.mesh.next_deadline(), None);
}

#[test]
fn an_unfinished_message_waits_for_its_rest_and_many_come_at_once() {
    let mut member = harness();
    member.accepted(1);
    let delivered =
        MeshEffect::Notification { from: ServerId(3), notification: notification().into(), has_trailer: false };
    let mut all = preamble(3, Some(("zk3", 3003))).to_vec();
    all.extend_from_slice(&notification().encode());
    all.extend_from_slice(&notification().encode());
    let mut effects = Vec::new();
    for byte in &all {
        effects.extend(member.bytes(1, &[*byte]));
    }
    assert_eq!(effects, [delivered.clone(), delivered.clone()]);
    member.accepted(3);
    let effects = member.bytes(3, &all);
    assert_eq!(effects, [close(1), delivered.clone(), delivered]);
}

#[test]
fn nonsense_closes_its_own_link_and_no_other() {
    let mut member = harness();
    member.called(1, 3, None);
    member.accepted(3);
    assert_eq!(member.bytes(3, b"GET / HTTP/1.1\r\n\r\n"), [close(3)], "an id, it seems, but then no message");
    member.accepted(5);
    assert_eq!(member.bytes(5, &[0xff; 16]), [close(5)]);
    assert!(member.is_connected(3));
    // An undecodable message is dropped. An invalid length closes the link.
    assert_eq!(member.bytes(1, &[0, 0, 0, 3, 1, 2, 3]), []);
    assert_eq!(member.bytes(1, &[0x7f, 0, 0, 0]), [close(1)]);
    assert!(!member.is_connected(3));
    assert_eq!(member.bytes(1, &notification().encode()), [], "bytes of a closed link are ignored");
}

#[test]
fn our_own_id_from_outside_is_refused() {
    let mut member = harness();
    assert_eq!(member.called(1, 2, Some(("zk2", 3002))), [close(1)]);
}

#[test]
fn an_unknown_peer_with_a_negative_id_gets_another_and_is_dialled_back_at_its_own_address() {
    let mut member = harness();
    for (accepted, dialled, id) in [(1, 2, -1), (3, 4, -2)] {
        member.accepted(accepted);
        let back = Dial {
            link: LinkId(dialled),
            to: vec![PeerAddress { host: "127.0.0.1".into(), port: 5 }],
            timeout_ms: 5_000,
        };
        assert_eq!(member.bytes(accepted, &preamble(-7, Some(("h", 5)))), [close(accepted), back]);
        member.connected(dialled);
        let delivered =
            MeshEffect::Notification { from: ServerId(id), notification: notification().into(), has_trailer: false };
        assert_eq!(member.bytes(dialled, &notification().encode()), [delivered]);
        assert_eq!(member.send(id, "a"), [send(dialled, "a")]);
    }
    member.closed(2);
    assert_eq!(member.send(-1, "b"), [], "it is forgotten with its link");
}

#[test]
fn a_caller_without_an_id_keeps_its_link_and_gets_no_members_number() {
    let view = View::parse("server.-1=a:1:2\nserver.-2=b:1:2\nserver.3=c:1:2\nversion=0").unwrap();
    let mut member = harness_of(-2, view, PreambleVersion::V1);
    for (link, said, known_as) in [(1, i64::MAX, -3), (3, i64::MAX, -4), (5, -1, -1)] {
        assert_eq!(member.called(link, said, Some(("h", 5))), []);
        assert_eq!(member.send(known_as, "a"), [send(link, "a")]);
    }
}

#[test]
fn silent_and_superfluous_links_are_closed() {
    let mut member = harness();
    for link in 0..32 {
        assert_eq!(member.accepted(2 * link + 1), []);
    }
    assert_eq!(member.accepted(65), [close(1)], "the oldest makes room");
    assert_eq!(member.mesh.next_deadline(), Some(member.now.plus_ms(10_000)));
    assert_eq!(member.wait(10_000).len(), 32);
    assert_eq!(member.mesh.next_deadline(), None);
}

#[test]
fn only_a_limited_number_of_unknown_peers_is_answered() {
    let mut member = harness_of(2, view_of(&[1, 2, 3], &[]), PreambleVersion::V1);
    for unknown in 0..64 {
        let link = 2 * unknown as u64 + 1;
        member.called(link, 100 + unknown, None);
        assert!(member.is_connected(100 + unknown));
    }
    assert_eq!(member.called(1_001, 500, None), [close(1_001)]);
    member.closed(1);
    member.called(1_003, 501, None);
    assert!(member.is_connected(501) && !member.is_connected(100));
    member.called(1_005, 3, None);
    assert!(member.is_connected(3), "a member always has its place");
}

#[test]
fn several_addresses_are_said_only_where_that_is_configured() {
    let mut view = view_of(&[1, 2], &[]);
    let mut second = view.members[&ServerId(2)].addresses[0].clone();
    second.host = "other".into();
    view.members.get_mut(&ServerId(2)).unwrap().addresses.push(second);
    for (version, count) in [(PreambleVersion::V1, 1), (PreambleVersion::V2, 2)] {
        let mut member = harness_of(2, view.clone(), version);
        member.send(1, "a");
        let Send { bytes, .. } = &member.connected(2)[0] else { panic!("no preamble") };
        let (said, _) = Preamble::cut(bytes).unwrap().unwrap();
        assert_eq!((said.version, said.addresses.len()), (version, count));
    }
}

/// The network drops the first connection attempt, and then recovers.
#[test]
fn a_hanging_dial_does_not_delay_the_connection_until_its_timeout() {
    let connects = || {
        let mut member = harness();
        assert_eq!(member.send(1, "a"), [dial(2, 1)]);
        for ms in [PARALLEL_DIAL_MS - 1, 1] {
            assert_eq!(member.wait(ms), [], "no second attempt starts early");
            member.mesh.redial_hanging(member.now, &mut member.out);
        }
        for effect in member.taken() {
            assert_eq!(effect, dial(4, 1));
            assert!(member.connected(4).contains(&send(4, "a")));
        }
        member.is_connected(1)
    };
    assert!(connects());
    assert!(!marks::record(Some("a hanging dial is replaced"), connects).0);
}
