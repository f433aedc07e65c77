//! Tests how a shard behaves when its lease is renewed, late or expired. Every session has a timeout of ten seconds.

use ringkeeper_state::mail::{Lease, Service, ToReplica, ToShard};
use ringkeeper_wire::base::{ConnId, Instant, SessionId};

use super::rig::*;

fn send_lease(rig: &mut Rig, reported: Instant) {
    let lease = Lease { reported, led: rig.now.mono };
    rig.shard.on_mail(ToShard::Lease(lease), rig.now, &mut rig.out);
}

fn renew(rig: &mut Rig) {
    let now = rig.now.mono;
    send_lease(rig, now);
}

fn member() -> Rig {
    let mut rig = Rig::new();
    renew(&mut rig);
    rig
}

/// Lets time pass without a pause of the shard.
fn tick_for_ms(rig: &mut Rig, ms: u64) {
    for _ in 0..ms / 50 {
        rig.pass_ms(50);
        rig.tick();
    }
}

fn is_answered(rig: &mut Rig, conn: ConnId) -> bool {
    !rig.exchange(conn, &ping()).is_empty()
}

#[test]
fn without_news_of_a_quorum_a_third_of_the_timeout_is_served() {
    let mut rig = member();
    let (busy, idle) = (rig.connect(), rig.connect());
    rig.pass_ms(3_200);
    rig.tick();
    assert!(is_answered(&mut rig, busy) && !rig.is_closed(idle));
    rig.pass_ms(100);
    assert!(!is_answered(&mut rig, busy), "before any tick");
    tick_for_ms(&mut rig, 3_100);
    assert!(rig.out.close.is_empty());
    rig.pass_ms(100);
    assert!(!is_answered(&mut rig, busy));
    assert_eq!(rig.out.close, [crate::shard::Close { conn: busy, abort: true }], "a third of the timeout is left");
    rig.tick();
    assert!(rig.is_closed(idle), "an idle client is closed too");
}

#[test]
fn a_client_is_served_only_on_signs_of_life_that_the_leader_has() {
    for are_reported in [true, false] {
        let mut rig = member();
        let (conn, began) = (rig.connect(), rig.now.mono);
        let answered = (1..=30).take_while(|_| {
            rig.pass_ms(1_000);
            let reported = if are_reported { rig.now.mono } else { began };
            send_lease(&mut rig, reported);
            rig.tick();
            is_answered(&mut rig, conn)
        });
        assert_eq!(answered.count(), if are_reported { 30 } else { 9 });
    }
}

#[test]
fn a_silent_client_keeps_its_connection_until_it_speaks_too_late() {
    let mut rig = member();
    let conn = rig.connect();
    rig.pass_ms(9_900);
    renew(&mut rig);
    rig.tick();
    assert!(!rig.is_closed(conn));
    assert!(!is_answered(&mut rig, conn) && rig.is_closed(conn));
}

#[test]
fn nobody_is_granted_a_session_on_an_old_lease_or_left_waiting() {
    let mut rig = member();
    rig.pass_ms(5_000);
    let [granted, waiting] = [(); 2].map(|()| rig.accept());
    for conn in [granted, waiting] {
        rig.send(conn, &handshake(SessionId::NONE, &[0; 16], 10_000));
    }
    rig.grant(granted);
    assert!(rig.is_closed(granted) && rig.output(granted).is_empty() && !rig.is_closed(waiting));
    rig.pass_ms(1_500);
    rig.tick();
    assert!(rig.is_closed(waiting));
}

#[test]
fn clients_that_are_turned_away_are_counted_for_one_line() {
    let mut rig = member();
    rig.serve(Service::Nobody);
    for _ in 0..7 {
        rig.accept_with(&handshake(SessionId::NONE, &[0; 16], 10_000));
    }
    rig.tick();
    rig.tick();
    let counts =
        rig.mail().into_iter().filter_map(|mail| if let ToReplica::TurnedAway(n) = mail { Some(n) } else { None });
    assert_eq!(counts.collect::<Vec<_>>(), [7]);
}

#[test]
fn a_login_that_is_answered_is_a_sign_of_life() {
    let mut rig = member();
    let conn = rig.connect();
    for _ in 0..5 {
        rig.pass_ms(3_000);
        renew(&mut rig);
        assert!(!rig.exchange(conn, &auth("digest", "user:pass")).is_empty());
        rig.tick();
        let has_touch = |mail: &ToReplica| matches!(mail, ToReplica::Heard { sessions, .. } if sessions.len() == 1);
        assert!(rig.mail().iter().any(has_touch));
    }
}

#[test]
fn an_expired_lease_resets_a_client_that_has_read_half_of_a_lent_reply() {
    let mut rig = member();
    rig.commit(&create("/a", &[0; 70_000]));
    let conn = rig.connect();
    rig.shard.allow_lending(conn);
    rig.send(conn, &get_data(1, "/a", false));
    rig.shard.output(conn).clear();
    rig.shard.on_lent_sent(conn, 35_000, rig.now);
    rig.pass_ms(3_300);
    rig.tick();
    assert_eq!(rig.out.close, [crate::shard::Close { conn, abort: true }]);
}

#[test]
fn replies_and_events_wait_for_a_new_lease() {
    let mut rig = member();
    rig.commit(&create("/a", b""));
    rig.commit(&create("/long", &[0; 70_000]));
    let [watcher, reader] = [(); 2].map(|()| rig.connect());
    rig.shard.allow_lending(reader);
    rig.exchange(watcher, &get_data(1, "/a", true));
    rig.out.dirty.clear();
    rig.pass_ms(5_000);
    rig.commit(&set_data("/a", b"new", 1));
    rig.send(reader, &get_data(1, "/long", false));
    assert!(rig.output(watcher).is_empty() && rig.output(reader).is_empty() && !rig.shard.is_lending(reader));
    assert!(rig.out.dirty.is_empty());
    renew(&mut rig);
    assert_eq!(rig.out.dirty, [watcher, reader]);
    assert!(!rig.output(watcher).is_empty() && rig.shard.is_lending(reader) && rig.out.close.is_empty());
}

#[test]
fn withheld_output_does_not_leave_with_a_closed_connection() {
    let mut rig = member();
    let conn = rig.connect();
    rig.pass_ms(4_000);
    rig.send(conn, &ping());
    rig.serve(Service::Nobody);
    assert_eq!(rig.out.close, [crate::shard::Close { conn, abort: true }]);
}

#[test]
fn a_stalled_shard_closes_nothing_before_it_has_read_its_newest_lease() {
    let mut rig = member();
    let conn = rig.connect();
    rig.pass_ms(7_000);
    rig.commit(&create("/a", b""));
    renew(&mut rig);
    rig.tick();
    assert!(is_answered(&mut rig, conn));
}

#[test]
fn a_short_session_waits_two_thirds_of_its_timeout_for_a_lease() {
    let mut rig = member();
    let conn = rig.connect();
    rig.shard.clients.conns.get_mut(conn).unwrap().timeout_ms = 4_000;
    rig.pass_ms(3_300);
    renew(&mut rig);
    assert!(is_answered(&mut rig, conn));
    tick_for_ms(&mut rig, 2_550);
    assert!(!rig.is_closed(conn));
    tick_for_ms(&mut rig, 50);
    assert!(rig.is_closed(conn));
}

#[test]
fn an_event_waits_for_an_overdue_ping() {
    for (is_member, silent_ms) in [(true, 3_300), (true, 3_400), (false, 3_300), (false, 3_400)] {
        let mut rig = if is_member { member() } else { Rig::new() };
        let conn = rig.connect();
        rig.exchange(conn, &exists(1, "/a", true));
        rig.shard.on_flushed(conn, rig.now, &mut rig.out);
        rig.pass_ms(silent_ms);
        for path in ["/a", "/b"] {
            is_member.then(|| renew(&mut rig));
            rig.commit(&create(path, b""));
        }
        let mut received = heads(&rig.output(conn));
        assert_eq!(received.len(), usize::from(silent_ms < 3_333));
        rig.send(conn, &ping());
        received.extend(heads(&rig.output(conn)));
        assert_eq!(received, [(-1, 0), (-2, 0)]);
    }
}

#[test]
fn no_event_waits_for_a_library_that_pings_after_two_thirds() {
    let (mut rig, conn) = Rig::connected();
    rig.pass_ms(6_666);
    rig.shard.on_tick(rig.now, &mut rig.out);
    rig.exchange(conn, &exists(1, "/a", true));
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    rig.pass_ms(5_000);
    rig.commit(&create("/a", b""));
    assert_eq!(heads(&rig.output(conn)), [(-1, 0)]);
}

/// Returns a connection with a watch event that is in its output but not yet sent.
fn with_queued_event(rig: &mut Rig) -> ConnId {
    let conn = rig.connect();
    rig.exchange(conn, &exists(1, "/a", true));
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    rig.commit(&create("/a", b""));
    assert!(!rig.shard.output(conn).is_empty());
    rig.out.dirty.clear();
    conn
}

#[test]
fn an_event_that_was_queued_before_a_pause_waits_for_a_new_lease() {
    // Any of these may be the first call after the pause.
    let first_calls: [fn(&mut Rig); 3] = [Rig::tick, Rig::end_turn, |rig| rig.commit(&create("/b", b""))];
    for first_call in first_calls {
        let mut rig = member();
        let conn = with_queued_event(&mut rig);
        rig.pass_ms(3_500);
        first_call(&mut rig);
        assert!(rig.output(conn).is_empty());
        rig.send(conn, &ping());
        rig.tick();
        assert!(rig.output(conn).is_empty() && rig.out.dirty.is_empty());
        renew(&mut rig);
        assert_eq!((&rig.out.dirty[..], &rig.out.close[..]), (&[conn][..], &[][..]));
        assert_eq!(heads(&rig.output(conn)), [(-1, 0), (-2, 0)]);
    }
}

#[test]
fn a_queued_event_never_leaves_if_no_new_lease_comes() {
    for pause_ms in [3_500, 8_000] {
        let mut rig = member();
        let conn = with_queued_event(&mut rig);
        rig.pass_ms(pause_ms);
        rig.end_turn();
        assert!(rig.output(conn).is_empty());
        tick_for_ms(&mut rig, 8_400 - pause_ms);
        assert_eq!(rig.out.close, [crate::shard::Close { conn, abort: true }]);
    }
}

#[test]
fn a_new_event_does_not_leave_after_a_pause_of_any_length() {
    for pause_ms in [3_500, 8_000, 60_000] {
        let mut rig = member();
        let conn = rig.connect();
        rig.exchange(conn, &exists(1, "/a", true));
        // Turn off the rule for quiet clients, so that only the lease can withhold the event.
        rig.shard.clients.conns.get_mut(conn).unwrap().pings_late = true;
        rig.pass_ms(pause_ms);
        rig.commit(&create("/a", b""));
        assert!(rig.output(conn).is_empty(), "after {pause_ms} ms");
        rig.tick();
        assert_eq!(rig.is_closed(conn), pause_ms > 8_000, "the session may have expired");
        tick_for_ms(&mut rig, 400);
        assert_eq!(rig.is_closed(conn), pause_ms > 3_500);
    }
}

#[test]
fn a_queued_reply_never_leaves_after_a_long_pause() {
    let mut rig = member();
    let conn = with_queued_event(&mut rig);
    rig.send(conn, &ping());
    rig.pass_ms(8_000);
    rig.shard.withhold_after_pause(rig.now);
    assert!(rig.output(conn).is_empty());
    tick_for_ms(&mut rig, 400);
    assert_eq!(rig.out.close, [crate::shard::Close { conn, abort: true }]);
}

#[test]
fn an_expired_lease_resets_a_client_whose_socket_is_full() {
    let mut rig = member();
    let conn = with_queued_event(&mut rig);
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    rig.pass_ms(3_500);
    rig.tick();
    assert_eq!(rig.out.close, [crate::shard::Close { conn, abort: true }]);
}

#[test]
fn an_event_that_was_queued_before_a_pause_waits_for_an_overdue_ping() {
    let mut rig = Rig::new();
    let conn = with_queued_event(&mut rig);
    rig.pass_ms(3_500);
    rig.end_turn();
    assert!(rig.output(conn).is_empty());
    assert_eq!(heads(&rig.exchange(conn, &ping())), [(-1, 0), (-2, 0)]);
}
