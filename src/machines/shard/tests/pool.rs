//! Tests that each server-wide limit has the same effect with one shard and with many.

use ringkeeper_wire::base::{ConnId, SessionId, limits};

use super::rig::*;
use crate::shard::{ConnectionThrottle, Pool, Settings};

const SHARD_COUNTS: [u16; 3] = [1, 4, 16];

/// The first `N` shards of a server.
fn shards<const N: usize>(shard_count: u16, change: impl Fn(&mut Settings)) -> [Rig; N] {
    let pool = Pool::default();
    [(); N].map(|()| {
        let mut rig = Rig::with(|settings| {
            settings.shard_count = shard_count;
            change(settings);
        });
        rig.shard.join_pool(&pool);
        rig.tick();
        rig
    })
}

/// Sends writes until the shard reads no more, and returns how many it has passed on.
fn pipeline(rig: &mut Rig, conn: ConnId, bytes: usize) -> usize {
    rig.mail();
    while rig.shard.wants_input(conn) {
        rig.send(conn, &set_data_request(1, "/a", bytes));
    }
    rig.mail().len()
}

#[test]
fn a_lone_client_may_have_as_many_requests_outstanding_as_with_one_shard() {
    // The three cases reach the limit on requests, the limit on a connection's bytes, and the request throttle.
    for (bytes, throttle, expected) in [(10, 0, 1001), (100_000, 0, 42), (10, 100, 100)] {
        for count in SHARD_COUNTS {
            let [mut rig] = shards(count, |settings| settings.request_throttle_max = throttle);
            let conn = rig.connect();
            assert_eq!(pipeline(&mut rig, conn, bytes), expected, "{count} shards");
        }
    }
}

#[test]
fn a_shard_gets_its_share_of_the_requests_beside_a_borrower_and_the_rest_afterwards() {
    let [mut first, mut second] = shards(4, |_| {});
    let (early, late) = (first.connect(), second.connect());
    assert_eq!(pipeline(&mut first, early, 10), 1001);
    assert_eq!(pipeline(&mut second, late, 10), 251);
    first.answer(early, ok(1));
    first.end_turn();
    assert!(!first.shard.wants_input(early), "the borrower gives back");
    first.shard.on_hangup(early, &mut first.out);
    first.end_turn();
    second.end_turn();
    assert_eq!(pipeline(&mut second, late, 10), 750);
}

#[test]
fn large_requests_count_on_all_shards_together() {
    let [mut first, mut second] = shards(4, |settings| {
        (settings.large_request_bytes, settings.large_requests_bytes_max) = (Some(1000), 2500);
    });
    let (early, late, later) = (first.connect(), second.connect(), second.connect());
    first.send(early, &set_data_request(1, "/a", 1500));
    second.send(late, &set_data_request(1, "/a", 1500));
    assert!(!first.is_closed(early) && second.is_closed(late));
    first.answer(early, ok(1));
    first.end_turn();
    second.send(later, &set_data_request(1, "/a", 1500));
    assert!(!second.is_closed(later));
}

#[test]
fn watches_count_on_all_shards_together() {
    let [mut first, mut second] = shards(4, |settings| settings.allowance.watches = 8);
    let (early, late) = (first.connect(), second.connect());
    let is_set = |rig: &mut Rig, conn, number: usize| {
        heads(&rig.exchange(conn, &exists(1, &format!("/{number}"), true))) == [(1, -101)]
    };
    assert_eq!((0..20).filter(|number| is_set(&mut first, early, *number)).count(), 8);
    assert!(!is_set(&mut second, late, 0));
    first.commit(&create("/0", b""));
    first.end_turn();
    assert_eq!((0..20).filter(|number| is_set(&mut second, late, *number)).count(), 1);
}

#[test]
fn shards_that_ask_at_the_same_time_do_not_both_get_what_is_left() {
    let mut rigs: [Rig; 2] = shards(4, |settings| {
        settings.allowance.watches = 1;
        (settings.large_request_bytes, settings.large_requests_bytes_max) = (Some(1000), 2500);
    });
    let conns = rigs.each_mut().map(Rig::connect);
    for ((rig, conn), is_first) in rigs.iter_mut().zip(conns).zip([true, false]) {
        // No turn ends between the two shards.
        rig.shard.on_bytes(conn, &exists(1, "/a", true), rig.now, &mut rig.out);
        assert_eq!(heads(&rig.output(conn)), [(1, if is_first { -101 } else { -125 })]);
        rig.shard.on_bytes(conn, &set_data_request(1, "/a", 1500), rig.now, &mut rig.out);
        assert_eq!(rig.is_closed(conn), !is_first);
    }
}

#[test]
fn all_shards_take_their_tokens_from_one_bucket() {
    let throttle = ConnectionThrottle { tokens: 8, fill_time_ms: 1000, ..Default::default() };
    let [mut first, mut second] = shards(4, |settings| settings.connection_throttle = throttle);
    let is_admitted = |rig: &mut Rig| {
        let conn = rig.accept_with(&handshake(SessionId::NONE, &[0; 16], 10_000));
        !rig.is_closed(conn)
    };
    assert_eq!((0..20).filter(|_| is_admitted(&mut first)).count(), 8);
    assert!(!is_admitted(&mut second));
    for rig in [&mut first, &mut second] {
        let connection_throttle = ConnectionThrottle { tokens: 3, ..throttle };
        rig.shard.retune(Settings { connection_throttle, ..rig.shard.settings.clone() }, rig.now.mono);
        assert!(is_admitted(rig));
    }
    assert_eq!((0..20).filter(|_| is_admitted(&mut second)).count(), 1);
}

#[test]
fn a_client_may_take_the_free_memory_between_two_ticks() {
    for count in SHARD_COUNTS {
        let [mut rig] = shards(count, |settings| settings.allowance.memory_bytes = 4_000_000);
        let conn = rig.connect();
        let mut sent = 0;
        while !rig.is_closed(conn) {
            rig.send(conn, &set_data_request(1, "/a", 10_000));
            sent += 10_000;
        }
        assert!((3_900_000..=4_000_000).contains(&sent), "{count} shards: {sent}");
    }
}

#[test]
fn an_idle_shard_leaves_its_memory_to_listings_lists_and_reading_ahead() {
    const USED: usize = 1 << 20;
    for count in SHARD_COUNTS {
        let [mut rig] = shards(count, |_| {});
        let (allowance, free) = (&mut rig.shard.clients.allowance, limits::CLIENT_MEMORY_BYTES - USED);
        allowance.rebalance(&rig.shard.settings, USED);
        assert!(allowance.listing_bytes_limit(USED).abs_diff(free / 2) <= 1, "{count} shards");
        assert_eq!(allowance.watch_list_bytes_limit(USED), free);
        let half = limits::CLIENT_MEMORY_BYTES / 2;
        assert!(allowance.is_below_half(half - 1) && !allowance.is_below_half(half));
    }
}

#[test]
fn the_listings_of_one_shard_leave_another_its_share() {
    let [mut first, mut second] = shards(4, |settings| settings.allowance.memory_bytes = 8_000);
    first.shard.clients.allowance.rebalance_listings(4_000);
    second.tick();
    assert_eq!(second.shard.clients.allowance.listing_bytes_limit(0), 1_000);
}

#[test]
fn shards_that_read_ahead_between_two_ticks_cost_no_connection() {
    const TOTAL: usize = 16 << 20;
    let mut rigs: [Rig; 4] = shards(4, |settings| settings.allowance.memory_bytes = TOTAL);
    let pings = ping().repeat(4_000);
    for rig in &mut rigs {
        let conn = rig.connect();
        rig.shard.output(conn).resize(limits::CONN_OUTPUT_PAUSE_BYTES, 0);
        while rig.shard.wants_input(conn) {
            rig.send(conn, &pings);
        }
    }
    rigs.iter_mut().for_each(Rig::tick);
    assert!(rigs.iter().all(|rig| rig.out.close.is_empty()));
    let used: usize = rigs.iter().map(|rig| rig.shard.clients.memory()).sum();
    assert!((TOTAL / 4..TOTAL * 5 / 8).contains(&used), "{used} bytes");
}
