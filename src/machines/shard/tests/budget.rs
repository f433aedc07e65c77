//! Tests the limit on the work that one client may cause in a turn, by counting the requests served.

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::SessionId;
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;

/// A request for a list of a hundred names. Its cost is about 11 us.
fn list(xid: i32) -> Vec<u8> {
    children(xid, "/a", false)
}

fn ephemerals(xid: i32) -> Vec<u8> {
    request(xid, OpCode::GetEphemerals, |w| w.string("/"))
}

/// A rig with a hundred znodes below /a.
fn with_children() -> Rig {
    let mut rig = Rig::new();
    rig.commit(&create("/a", b""));
    (0..100).for_each(|number| rig.commit(&create(&format!("/a/{number:0104}"), b"")));
    rig
}

#[test]
fn expensive_requests_wait_for_cheap_ones_of_other_clients() {
    let mut rig = with_children();
    let (greedy, modest) = (rig.connect(), rig.connect());
    let lists: Vec<u8> = (1..=910).flat_map(list).collect();
    rig.shard.on_bytes(greedy, &lists, rig.now, &mut rig.out);
    let mut answered = heads(&rig.output(greedy)).len();
    assert!((25..75).contains(&answered), "{answered} lists in one visit");
    assert!(rig.shard.has_deferred_work() && !rig.shard.wants_input(greedy));
    let mut turns = 0;
    while rig.shard.has_deferred_work() {
        rig.shard.on_bytes(modest, &get_data(1, "/a", false), rig.now, &mut rig.out);
        assert_eq!(heads(&rig.output(modest)), [(1, 0)], "served in the same turn");
        rig.shard.on_turn_end(rig.now, &mut rig.out);
        let xids: Vec<i32> = heads(&rig.output(greedy)).iter().map(|(xid, _)| *xid).collect();
        assert_eq!(xids, (answered as i32 + 1..).take(xids.len()).collect::<Vec<_>>());
        answered += xids.len();
        turns += 1;
    }
    assert_eq!(answered, 910);
    assert!((16..40).contains(&turns), "{turns} turns");
    assert!(rig.shard.wants_input(greedy) && rig.out.resume.contains(&greedy));
}

#[test]
fn many_expensive_clients_share_one_turn_budget() {
    let mut rig = with_children();
    let conns: Vec<_> = (0..50).map(|_| rig.connect()).collect();
    let lists: Vec<u8> = (1..=500).flat_map(list).collect();
    let mut answered = 0;
    for conn in conns {
        rig.shard.on_bytes(conn, &lists, rig.now, &mut rig.out);
        answered += heads(&rig.output(conn)).len();
    }
    // Two connections use up the turn's 1 ms. Each of the others gets 0.1 ms.
    assert!((400..600).contains(&answered), "{answered}");
}

#[test]
fn a_write_waits_for_expensive_reads_before_it_and_not_for_cheap_ones() {
    let mut rig = with_children();
    let conn = rig.connect();
    rig.send(conn, &[delete_request(1, "/none"), get_data(2, "/a", false), delete_request(3, "/none")].concat());
    assert_eq!(rig.mail().len(), 2);
    rig.send(conn, &[ephemerals(4), delete_request(5, "/none")].concat());
    assert!(rig.mail().is_empty() && !rig.shard.wants_input(conn));
    rig.commit_as(SessionId(9), &delete(&format!("/a/{:0104}", 1)), Some((conn, ok(1))));
    assert!(rig.mail().is_empty());
    rig.answer(conn, ok(3));
    assert!(matches!(rig.mail()[..], [ToReplica::Submit(_)]));
    rig.answer(conn, ok(5));
    assert_eq!(heads(&rig.output(conn)), [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0)]);
}

#[test]
fn a_deferred_client_touches_its_session() {
    let mut rig = with_children();
    let conn = rig.connect();
    let session = rig.shard.clients.conns.get(conn).unwrap().session;
    let lists: Vec<u8> = (1..=910).flat_map(list).collect();
    rig.shard.on_bytes(conn, &lists, rig.now, &mut rig.out);
    for _ in 0..3 {
        rig.pass_ms(50);
        rig.mail();
        rig.tick();
        assert!(
            matches!(&rig.mail()[..], [ToReplica::Heard { sessions, .. }] if sessions[..] == [(session, rig.now.mono)])
        );
    }
}
