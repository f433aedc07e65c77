//! Tests a shard's flow control, throttles and timeouts.

use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{SessionId, limits};
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;
use crate::shard::ConnectionThrottle;

#[test]
fn a_client_that_does_not_read_its_replies_gets_no_more() {
    let (mut rig, conn) = Rig::connected();
    rig.commit(&create("/big", &vec![b'x'; 400_000]));
    let reads: Vec<u8> = (1..=10).flat_map(|xid| get_data(xid, "/big", false)).collect();
    let first = rig.exchange(conn, &reads);
    assert_eq!(frames(&first).len(), 3, "serving stops at the first reply beyond the mark");
    rig.out.resume.clear();
    let mut seen = 3;
    while seen < 10 {
        rig.shard.on_flushed(conn, rig.now, &mut rig.out);
        rig.end_turn();
        let more = frames(&rig.output(conn)).len();
        assert!(more > 0);
        seen += more;
    }
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    assert!(rig.shard.wants_input(conn) && rig.out.resume.contains(&conn));
}

#[test]
fn an_idle_connection_gives_its_buffers_back_and_loses_no_request() {
    let (mut rig, conn) = Rig::connected();
    rig.commit(&create("/big", &[b'x'; 50_000]));
    rig.send(conn, &[get_data(1, "/big", false), delete_request(2, "/a"), exists(3, "/big", false)].concat());
    rig.shard.output(conn).clear();
    rig.tick();
    assert!(rig.shard.clients.memory() > 50_000);
    rig.pass_ms(1000);
    rig.tick();
    assert!(rig.shard.clients.memory() < 1000);
    rig.answer(conn, ok(2));
    assert_eq!(heads(&rig.output(conn)), [(2, 0), (3, 0)]);
}

#[test]
fn events_nobody_reads_end_the_connection() {
    let (mut rig, conn) = Rig::connected();
    rig.send(conn, &add_watch(1, "/", 1));
    let path = format!("/{}", "p".repeat(1 << 19));
    for _ in 0..limits::CONN_OUTPUT_MAX_BYTES / (1 << 20) {
        rig.commit(&create(&path, b""));
        rig.commit(&delete(&path));
    }
    assert!(rig.out.close.iter().any(|close| close.conn == conn && close.abort));
    assert!(rig.output(conn).is_empty());
}

#[test]
fn too_many_writes_under_way_pause_those_who_have_some() {
    let mut rig = Rig::with(|settings| settings.outstanding_max = 3);
    let (busy, other) = (rig.connect(), rig.connect());
    let writes: Vec<u8> = (1..=10).flat_map(|xid| delete_request(xid, "/a")).collect();
    rig.send(busy, &writes);
    assert_eq!(rig.mail().len(), 10, "what was read at once is taken at once");
    assert!(!rig.shard.wants_input(busy));
    assert!(rig.shard.wants_input(other), "who has nothing outstanding may always be read");
    rig.send(other, &delete_request(1, "/a"));
    assert_eq!(rig.mail().len(), 1);
    assert!(!rig.shard.wants_input(other));
    for xid in 1..=7 {
        assert!(!rig.shard.wants_input(busy));
        rig.answer(busy, ok(xid));
    }
    assert!(!rig.shard.wants_input(busy));
    rig.answer(busy, ok(8));
    assert!(rig.shard.wants_input(busy), "two of its own and one of the other's are as many as there may be");
    rig.answer(other, ok(1));
    assert!(rig.shard.wants_input(other));
}

#[test]
fn the_queue_behind_a_write_is_bounded() {
    let mut rig = Rig::with(|it| (it.visit_nanos, it.outstanding_max) = (4 * it.turn_nanos, u32::MAX));
    let conn = rig.connect();
    let reads: Vec<u8> = (2..6000).flat_map(|xid| get_data(xid, "/", false)).collect();
    rig.send(conn, &[delete_request(1, "/a"), reads].concat());
    assert_eq!(rig.shard.clients.conns.get(conn).unwrap().queue.len(), limits::CONN_PENDING_MAX);
    assert!(!rig.shard.wants_input(conn));
    rig.answer(conn, ok(1));
    let output = rig.output(conn);
    let xids: Vec<i32> = frames(&output).iter().map(|frame| frame.xid).collect();
    assert_eq!(xids, (1..6000).collect::<Vec<_>>());
    assert!(rig.shard.wants_input(conn));
}

#[test]
fn a_paused_connection_touches_its_session() {
    let (mut rig, conn) = Rig::connected_with(|settings| settings.outstanding_max = 1);
    let session = rig.shard.clients.conns.get(conn).unwrap().session;
    let writes: Vec<u8> = (1..=5).flat_map(|xid| delete_request(xid, "/a")).collect();
    rig.send(conn, &writes);
    rig.tick();
    rig.mail();
    for _ in 0..2000 {
        rig.pass_ms(50);
        rig.tick();
        let mail = rig.mail();
        assert!(matches!(&mail[..], [ToReplica::Heard { sessions, .. }] if sessions[..] == [(session, rig.now.mono)]));
    }
    assert!(rig.out.close.is_empty());
}

#[test]
fn silence_ends_connections() {
    let mut rig = Rig::new();
    let (silent, talking, nobody) = (rig.connect(), rig.connect(), rig.accept());
    for _ in 0..600 {
        rig.pass_ms(50);
        rig.exchange(talking, &ping());
        rig.tick();
    }
    assert!(rig.is_closed(silent) && rig.is_closed(nobody) && !rig.is_closed(talking));
    assert_eq!(rig.shard.counters.metrics.counter(Counter::SessionlessConnectionsExpired), 1);
}

#[test]
fn waiting_for_the_server_is_not_silence() {
    let mut rig = Rig::new();
    let conn = rig.accept();
    for is_waiting in [true, false] {
        for _ in 0..600 {
            rig.pass_ms(50);
            if is_waiting {
                rig.shard.on_kept_waiting(conn, rig.now);
            }
            rig.tick();
        }
        assert_eq!(rig.is_closed(conn), !is_waiting);
    }
}

#[test]
fn large_requests_are_gated_by_their_length_word() {
    let mut rig = Rig::with(|settings| {
        settings.large_request_bytes = Some(1000);
        settings.large_requests_bytes_max = 2500;
    });
    let big = set_data_request(1, "/a", 1500);
    let (first, second) = (rig.connect(), rig.connect());
    rig.send(first, &big);
    assert_eq!(rig.mail().len(), 1);
    rig.send(second, &big[..4]);
    assert!(rig.is_closed(second));
    rig.answer(first, ok(1));
    let third = rig.connect();
    rig.mail();
    rig.send(third, &big);
    assert_eq!(rig.mail().len(), 1);
    assert_eq!(rig.shard.counters.metrics.counter(Counter::LargeRequestsRejected), 1);
}

#[test]
fn a_throttled_request_waits_and_may_come_too_late() {
    let mut rig = Rig::with(|settings| {
        settings.request_throttle_max = 1;
        settings.throttled_op_wait_ms = 100;
    });
    let (first, second, third) = (rig.connect(), rig.connect(), rig.connect());
    rig.send(first, &delete_request(1, "/a"));
    rig.send(second, &[get_data(1, "/", false), ping()].concat());
    assert!(rig.output(second).is_empty() && !rig.shard.wants_input(second));
    rig.pass_ms(101);
    rig.send(third, &get_data(1, "/", false));
    rig.answer(first, ok(1));
    assert_eq!(heads(&rig.output(second)), [(1, -127), (-2, 0)]);
    assert_eq!(heads(&rig.output(third)), [(1, 0)]);
    assert!(rig.shard.wants_input(second));
}

#[test]
fn the_connection_throttle_refuses_handshakes() {
    let mut rig = Rig::with(|settings| {
        settings.connection_throttle = ConnectionThrottle { tokens: 1, fill_time_ms: 1000, ..Default::default() };
    });
    rig.connect();
    let conn = rig.accept_with(&handshake(SessionId::NONE, &[0; 16], 10_000));
    assert!(rig.is_closed(conn) && rig.mail().is_empty());
    assert_eq!(rig.shard.counters.metrics.counter(Counter::ConnectionRejected), 1);
}

#[test]
fn a_blocked_queue_waits_for_its_client_but_never_sees_a_later_write() {
    let mut rig = Rig::with(|settings| (settings.visit_nanos, settings.turn_nanos) = (1 << 40, 1 << 40));
    let conn = rig.connect();
    rig.commit(&create("/big", &vec![b'x'; 1_000_000]));
    let reads: Vec<u8> = (2..=50).flat_map(|xid| get_data(xid, "/big", false)).collect();
    rig.send(
        conn,
        &[delete_request(1, "/none"), reads, delete_request(51, "/big"), get_data(52, "/big", false)].concat(),
    );
    rig.answer(conn, ok(1));
    let served = frames(&rig.output(conn)).len();
    assert_eq!(served, 3, "the write, and reads until more than a mebibyte waits for the client");
    rig.send(conn, &ping());
    rig.commit_as(SessionId(9), &delete("/big"), Some((conn, ok(51))));
    let mut output = rig.output(conn);
    assert_eq!(heads(&output).last(), Some(&(51, 0)), "what is behind the write waits for the client again");
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    output.extend(rig.output(conn));
    let rest = frames(&output);
    assert_eq!(rest.len() + served, 53);
    let xids: Vec<i32> = rest.iter().map(|frame| frame.xid).collect();
    assert_eq!(xids, (served as i32 + 1..=52).chain([-2]).collect::<Vec<_>>());
    assert!(rest[..rest.len() - 3].iter().all(|frame| frame.body.len() > 1_000_000), "all see the znode");
    assert_eq!(rest[rest.len() - 2].error, -101, "but the read behind the deletion");
}

#[test]
fn a_set_acl_counts_with_the_value_that_it_copies() {
    let (mut rig, conn) = Rig::connected();
    rig.commit(&create("/a", &vec![0; 1 << 20]));
    let set_acl = request(1, OpCode::SetAcl, |w| {
        w.string("/a");
        w.acl(&ringkeeper_wire::base::open_acl());
        w.i32(-1);
    });
    rig.send(conn, &set_acl.repeat(500));
    assert_eq!(rig.mail().len(), 4);
}

#[test]
fn the_events_of_one_change_stay_within_the_memory_for_clients() {
    let mut rig = Rig::with(|it| it.allowance.memory_bytes = 1 << 20);
    for _ in 0..100 {
        let conn = rig.connect();
        rig.send(conn, &add_watch(1, "/", 1));
    }
    let entry = rig.entry(Default::default(), &create(&format!("/{}", "x".repeat(100_000)), b""), None);
    rig.shard.changes().apply_change(&entry.changes[0], entry.zxid, rig.now, &mut rig.out);
    assert!((1 << 19..=1 << 20).contains(&rig.shard.clients.memory()));
}
