//! Tests that a client gets the same bytes whether a long reply is copied or lent.

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::{ConnId, SessionId, SplitMix64};

use super::rig::*;

fn with_large_znode(lends: bool) -> (Rig, ConnId) {
    let mut rig = Rig::with(|it| it.allowance.memory_bytes = 2 << 20);
    rig.commit(&create("/a", &Vec::from_iter((0..70_000).map(|at| (at % 251) as u8))));
    (0..200).for_each(|number| rig.commit(&create(&format!("/a/{number:0300}"), b"")));
    rig.commit(&create("/b", b""));
    let conn = rig.connect();
    lends.then(|| rig.shard.allow_lending(conn));
    (rig, conn)
}

/// Simulates one send to a socket that accepts `capacity` bytes, and returns the bytes sent.
fn receive(rig: &mut Rig, conn: ConnId, capacity: usize) -> Vec<u8> {
    let mut bytes = match rig.shard.is_lending(conn) {
        true => Vec::from_iter(rig.shard.lent(conn, 0).iter().map(|slice| &slice[..])).concat(),
        false => rig.shard.output(conn).clone(),
    };
    bytes.truncate(capacity);
    let output = rig.shard.output(conn);
    let own = output.drain(..bytes.len().min(output.len())).len();
    rig.shard.on_lent_sent(conn, bytes.len() - own, rig.now);
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    rig.end_turn();
    bytes
}

fn receive_all(rig: &mut Rig, conn: ConnId, rng: &mut SplitMix64) -> Vec<u8> {
    let pieces = std::iter::repeat_with(|| receive(rig, conn, 1 << rng.below(17)));
    Vec::from_iter(pieces.take_while(|bytes| !bytes.is_empty())).concat()
}

#[test]
fn a_lent_reply_shows_its_moment_and_events_and_later_replies_come_behind_it() {
    for seed in 0..20 {
        let [copied, lent] = [false, true].map(|lends| {
            let ((mut rig, conn), mut rng) = (with_large_znode(lends), SplitMix64(seed));
            rig.send(conn, &[get_data, children][seed as usize % 2](1, "/a", true));
            assert_eq!(rig.shard.output(conn).len() < 100, lends);
            let first = receive(&mut rig, conn, rng.below(60_000) as usize);
            rig.commit(&set_data("/a", &[9; 50_000], 1));
            rig.commit(&delete(&format!("/a/{:0300}", 199)));
            rig.send(conn, &[children(2, "/a", false), ping(), get_data(3, "/a", false)].concat());
            [first, receive_all(&mut rig, conn, &mut rng)].concat()
        });
        assert_eq!(heads(&lent), [(1, 0), (-1, 0), (2, 0), (-2, 0), (3, 0)]);
        assert!(lent == copied, "seed {seed}");
    }
}

#[test]
fn the_answer_to_a_write_comes_behind_a_reply_that_is_half_sent() {
    let [copied, lent] = [false, true].map(|lends| {
        let (mut rig, conn) = with_large_znode(lends);
        rig.send(conn, &[delete_request(1, "/x"), children(2, "/a", false), delete_request(3, "/b")].concat());
        rig.answer(conn, ok(1));
        let first = receive(&mut rig, conn, 12_345);
        assert_eq!(rig.shard.is_lending(conn), lends);
        rig.commit_as(SessionId(1), &delete("/b"), Some((conn, ok(3))));
        [first, receive_all(&mut rig, conn, &mut SplitMix64(1))].concat()
    });
    assert_eq!(heads(&lent), [(1, 0), (2, 0), (3, 0)]);
    assert!(lent == copied);
}

#[test]
fn a_client_that_leaves_a_lent_reply_unread_is_closed() {
    let (mut rig, conn) = with_large_znode(true);
    rig.send(conn, &get_data(1, "/a", false));
    for _ in 0..30 {
        rig.pass_ms(1000);
        rig.tick();
    }
    assert!(rig.is_closed(conn));
}

#[test]
fn a_herd_counts_one_body_and_each_old_version_counts_for_its_reader() {
    let (mut rig, modest) = with_large_znode(true);
    let ask = |rig: &mut Rig, request: &[u8]| {
        let conn = rig.connect();
        rig.shard.allow_lending(conn);
        rig.send(conn, request);
        conn
    };
    let herd = Vec::from_iter((0..200).map(|at| ask(&mut rig, &[get_data, children][at % 2](1, "/a", false))));
    assert!((130_000..400_000).contains(&rig.shard.clients.memory()) && rig.out.close.is_empty());
    for version in 1..50 {
        rig.commit(&set_data("/a", &[0; 100_000], version));
        ask(&mut rig, &get_data(1, "/a", false));
    }
    assert!(rig.out.close.len() > 25 && rig.shard.clients.memory() <= 2 << 20);
    assert!(herd.into_iter().chain([modest]).all(|conn| !rig.is_closed(conn)));
}

#[test]
fn a_lent_reply_that_waits_for_its_client_is_listed_as_slow() {
    let (mut rig, conn) = with_large_znode(true);
    rig.shard.settings.slow_ms = 500;
    for (xid, waits_ms) in [(1, 499), (2, 700)] {
        rig.send(conn, &get_data(xid, "/a", false));
        rig.pass_ms(waits_ms);
        receive(&mut rig, conn, usize::MAX);
    }
    rig.tick();
    let slow = rig.out.mail.iter().flat_map(|mail| if let ToReplica::Slow(slow) = mail { &slow[..] } else { &[] });
    let slow = Vec::from_iter(slow.map(|it| (it.path.as_deref(), it.sent.millis_since(it.answered))));
    assert_eq!(slow, [(Some("/a"), 700)]);
}

#[test]
fn a_client_that_is_closed_gets_the_rest_of_its_lent_reply() {
    let [copied, lent] = [false, true].map(|lends| {
        let (mut rig, conn) = with_large_znode(lends);
        rig.send(conn, &get_data(1, "/a", false));
        let first = receive(&mut rig, conn, 1_000);
        rig.shard.clients.close(conn, &mut rig.out);
        [first, rig.output(conn)].concat()
    });
    assert!(lent.len() > 70_000 && lent == copied);
}

#[test]
fn a_herd_that_is_closed_gets_few_copies() {
    let (mut rig, _) = with_large_znode(true);
    let herd = [(); 20].map(|()| rig.connect());
    for conn in herd {
        rig.shard.allow_lending(conn);
        rig.send(conn, &get_data(1, "/a", false));
        rig.end_turn();
    }
    herd.iter().for_each(|conn| rig.shard.clients.close(*conn, &mut rig.out));
    assert_eq!(herd.iter().filter(|conn| rig.output(**conn).len() > 70_000).count(), 8);
}
