//! Tests the limits on client memory, watches and identities. Only the clients that use the most may be affected.

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::mail::{ReplicaReport, SurveyKind, ToReplica, ToShard};
use ringkeeper_wire::base::{ConnId, limits};

use super::rig::*;

#[test]
fn the_largest_client_is_closed_when_memory_is_used_up() {
    let mut rig = Rig::with(|settings| settings.allowance.memory_bytes = 600_000);
    let modest: Vec<ConnId> = (0..20).map(|_| rig.connect()).collect();
    rig.commit(&create("/data", &[7; 20_000]));
    let half_a_frame = [&1_000_000_u32.to_be_bytes()[..], &[0; 300_000]].concat();
    let greedy: Vec<ConnId> = (0..3).map(|_| rig.connect()).collect();
    for conn in &modest {
        rig.exchange(*conn, &get_data(1, "/data", true));
        rig.shard.on_flushed(*conn, rig.now, &mut rig.out);
    }
    rig.send(greedy[0], &half_a_frame[..250_000]);
    assert!(rig.out.close.is_empty());
    rig.send(greedy[1], &half_a_frame);
    rig.send(greedy[2], &half_a_frame[..200_000]);
    assert_eq!(rig.out.close.iter().map(|close| close.conn).collect::<Vec<_>>(), [greedy[1]]);
    assert_eq!(rig.shard.counters.metrics.met(Limit::ClientMemory), 1);
    assert!(rig.shard.clients.memory() <= 600_000);
    for conn in modest.into_iter().chain([greedy[0], greedy[2]]) {
        rig.shard.on_hangup(conn, &mut rig.out);
    }
    assert_eq!(rig.shard.clients.memory(), 0);
}

#[test]
fn watches_and_identities_count_as_memory() {
    let mut rig = Rig::with(|settings| settings.allowance.memory_bytes = 1_000_000);
    let (modest, watcher) = (rig.connect(), rig.connect());
    rig.send(modest, &exists(1, "/a", true));
    for number in 0..10 {
        rig.exchange(watcher, &exists(number, &format!("/{number}{}", "x".repeat(100_000)), true));
        rig.shard.on_flushed(watcher, rig.now, &mut rig.out);
    }
    assert!(rig.is_closed(watcher) && !rig.is_closed(modest));
    assert!(rig.shard.clients.memory() < 10_000);
}

#[test]
fn one_watch_too_many_fails_with_its_read() {
    let mut rig = Rig::with(|settings| settings.allowance.client_watches = 2);
    let (conn, other) = (rig.connect(), rig.connect());
    let reads = [
        exists(1, "/a", true),
        children(2, "/", true),
        exists(3, "/b", true),
        exists(4, "/a", true),
        exists(5, "/b", false),
    ];
    assert_eq!(heads(&rig.exchange(conn, &reads.concat())), [(1, -101), (2, 0), (3, -125), (4, -101), (5, -101)]);
    assert_eq!(heads(&rig.exchange(other, &exists(1, "/b", true))), [(1, -101)]);
    assert_eq!(rig.shard.counters.metrics.met(Limit::Watches), 1);
    rig.commit(&create("/a", b""));
    rig.output(conn);
    assert_eq!(heads(&rig.exchange(conn, &exists(6, "/b", true))), [(6, -101)], "watches that are used up leave room");
}

#[test]
fn watches_from_elsewhere_are_taken_all_or_none() {
    let mut rig = Rig::with(|settings| settings.allowance.watches = 3);
    let (first, second) = (rig.connect(), rig.connect());
    let paths = |count: usize| (0..count).map(|number| format!("/{number}"));
    assert_eq!(heads(&rig.exchange(first, &set_watches(0, paths(3)))), [(-8, 0)]);
    rig.send(second, &set_watches(0, paths(1)));
    assert!(rig.is_closed(second) && rig.output(second).is_empty());
}

#[test]
fn identities_are_few_and_short() {
    let mut rig = Rig::new();
    let (conn, long) = (rig.connect(), rig.connect());
    for number in 1..limits::IDENTITIES_MAX {
        let proof = format!("user{number}:password");
        rig.send(conn, &[auth("digest", &proof), auth("digest", &proof)].concat());
    }
    assert_eq!(heads(&rig.output(conn)), vec![(-4, 0); 2 * (limits::IDENTITIES_MAX - 1)]);
    assert_eq!(heads(&rig.exchange(conn, &auth("digest", "one:more"))), [(-4, -115)]);
    assert_eq!(heads(&rig.exchange(long, &auth("digest", &"x".repeat(700_000)))), [(-4, -115)]);
    assert!(rig.is_closed(conn) && rig.is_closed(long));
    assert_eq!(rig.shard.counters.metrics.met(Limit::Identities), 2);
}

#[test]
fn a_connection_without_a_session_holds_a_handshake_and_no_more() {
    let mut rig = Rig::new();
    let (fits, long) = (rig.accept(), rig.accept());
    rig.send(fits, &[&4096_u32.to_be_bytes()[..], &[0; 4000]].concat());
    rig.send(long, &4097_u32.to_be_bytes());
    assert!(!rig.is_closed(fits) && rig.is_closed(long));
}

#[test]
fn a_flood_of_words_is_answered_together() {
    let mut rig = Rig::new();
    let at_once: Vec<ConnId> = (0..limits::SURVEYS_PER_SECOND).map(|_| rig.accept_with(b"srvr")).collect();
    assert_eq!(rig.mail().len(), at_once.len());
    let late: Vec<ConnId> =
        (0..100).map(|number| rig.accept_with(if number % 2 == 0 { b"wchc" } else { b"wchp" })).collect();
    assert!(rig.mail().is_empty());
    rig.shard.on_hangup(late[0], &mut rig.out);
    rig.mail();
    rig.tick();
    let mail = rig.mail();
    let surveys: Vec<_> = mail
        .iter()
        .filter_map(|mail| if let ToReplica::Survey { origin, kind } = mail { Some((*origin, *kind)) } else { None })
        .collect();
    let [(origin, kind @ SurveyKind::Watches)] = surveys[..] else { panic!("{surveys:?}") };
    // The report is addressed to the first caller, which may have disconnected by then.
    rig.shard.on_hangup(origin.conn, &mut rig.out);
    let report = ringkeeper_state::mail::Report { shards: Vec::new(), replica: ReplicaReport::default() };
    rig.shard.on_mail(ToShard::Report { conn: origin.conn, kind, report: report.into() }, rig.now, &mut rig.out);
    assert!(late[2..].iter().all(|conn| rig.is_closed(*conn) && rig.output(*conn) == b"\n"));
}

#[test]
fn a_shard_borrows_what_others_leave_and_gives_it_back() {
    let pool = crate::shard::Pool::default();
    let [mut busy, mut other] = [(); 2].map(|()| {
        let mut rig = Rig::with(|settings| (settings.allowance.memory_bytes, settings.shard_count) = (4_000_000, 4));
        rig.shard.join_pool(&pool);
        rig
    });
    let watch = |rig: &mut Rig, rounds: usize| {
        let conn = rig.connect();
        for round in 0..rounds {
            rig.send(conn, &set_watches(0, (0..500).map(|at| format!("/{round:035}{at:036}"))));
            rig.tick();
        }
        conn
    };
    let greedy = watch(&mut busy, 34);
    assert!(busy.shard.clients.memory() > 3_400_000 && !busy.is_closed(greedy));
    let modest = watch(&mut other, 9);
    busy.tick();
    busy.end_turn();
    assert!(busy.is_closed(greedy) && !other.is_closed(modest));
}
