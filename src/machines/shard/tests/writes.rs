//! Requests that go to the replica, and the requests that wait behind them.

use ringkeeper_state::mail::{AnswerKind, Body, ToReplica};
use ringkeeper_wire::base::{ErrorCode, SessionId, Xid};
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;

#[test]
fn a_write_is_submitted_with_its_record_alone() {
    let (mut rig, conn) = Rig::connected();
    rig.send(conn, &delete_request(5, "/a"));
    let mail = rig.mail();
    let [ToReplica::Submit(submit)] = &mail[..] else { panic!("{mail:?}") };
    assert_eq!((submit.xid, submit.op, submit.origin.conn), (Xid(5), OpCode::Delete, conn));
    assert_eq!(&submit.body[..], [0, 0, 0, 2, b'/', b'a', 0xff, 0xff, 0xff, 0xff]);
    assert_eq!(submit.ids.len(), 1);
}

#[test]
fn requests_are_answered_in_the_order_they_came() {
    let (mut rig, conn) = Rig::connected();
    rig.commit(&create("/a", b"0"));
    let queue = [
        get_data(1, "/a", false),
        delete_request(2, "/none"),
        get_data(3, "/a", false),
        ping(),
        delete_request(4, "/a"),
        get_data(5, "/a", false),
        request(6, OpCode::GetData, |w| w.i32(9)),
        request(7, OpCode::Sync, |w| w.string("/a")),
        exists(8, "/a", false),
    ]
    .concat();
    rig.send(conn, &queue);
    let xids: Vec<i32> = rig
        .mail()
        .iter()
        .map(|mail| match mail {
            ToReplica::Submit(submit) => submit.xid.0,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(xids, [2, 4, 7], "writes do not wait for each other");
    assert_eq!(heads(&rig.output(conn)), [(1, 0)]);
    // Both answers come in one batch, but the read between them must still see the znode.
    let refused = rig.entry(
        SessionId(9),
        &ringkeeper_wire::codec::txn::Txn::Error { code: -101 },
        Some((conn, failed(2, ErrorCode::NoNode))),
    );
    let deleted = rig.entry(SessionId(9), &delete("/a"), Some((conn, ok(4))));
    rig.deliver(vec![refused, deleted]);
    let output = rig.output(conn);
    assert_eq!(heads(&output), [(2, -101), (3, 0), (-2, 0), (4, 0), (5, -101), (6, -5)]);
    assert_eq!(frames(&output).iter().map(|frame| frame.zxid).collect::<Vec<_>>(), [2, 2, 2, 3, 3, 3]);
    let echo =
        AnswerKind::Reply { xid: Xid(7), error: None, body: Body::Encoded(bytes::Bytes::from_static(b"\0\0\0\x02/a")) };
    rig.answer(conn, echo);
    let output = rig.output(conn);
    assert_eq!(heads(&output), [(7, 0), (8, -101)]);
    assert_eq!(frames(&output)[0].body, b"\0\0\0\x02/a");
    assert_eq!(rig.shard.clients.outstanding.requests, 0);
}

#[test]
fn an_event_comes_before_the_reply_to_the_write_that_caused_it() {
    let (mut rig, conn) = Rig::connected();
    rig.commit(&create("/a", b"0"));
    rig.exchange(conn, &get_data(1, "/a", true));
    rig.send(conn, &delete_request(2, "/a"));
    rig.commit_as(SessionId(9), &delete("/a"), Some((conn, ok(2))));
    let output = rig.output(conn);
    assert_eq!(heads(&output), [(-1, 0), (2, 0)]);
    assert_eq!(frames(&output)[0].event(), (2, "/a".to_owned()));
    assert_eq!(frames(&output)[0].zxid, 2);
}

#[test]
fn create_replies_have_their_shapes() {
    let (mut rig, conn) = Rig::connected();
    let body = |w: &mut ringkeeper_wire::codec::Writer<'_>| {
        w.string("/a");
        w.buffer(None);
        w.acl(&ringkeeper_wire::base::open_acl());
        w.i32(0);
    };
    rig.send(conn, &[request(1, OpCode::Create, body), request(2, OpCode::Create2, body)].concat());
    let entry = rig.entry(SessionId(9), &create("/a", b""), None);
    let ringkeeper_state::tree::Change::Insert { node, .. } = entry.changes[0].clone() else { panic!() };
    rig.deliver(vec![entry]);
    rig.answer(conn, AnswerKind::Reply { xid: Xid(1), error: None, body: Body::Path(node.clone()) });
    rig.answer(conn, AnswerKind::Reply { xid: Xid(2), error: None, body: Body::PathStat(node) });
    let output = rig.output(conn);
    let replies = frames(&output);
    assert_eq!(replies[0].body, b"\0\0\0\x02/a");
    assert_eq!(replies[1].body.len(), 6 + 68);
}

#[test]
fn closing_a_session_is_answered_and_then_the_connection_ends() {
    let (mut rig, conn) = Rig::connected();
    rig.send(conn, &[request(1, OpCode::CloseSession, |_| {}), ping()].concat());
    rig.answer(conn, ok(1));
    assert_eq!(heads(&rig.output(conn)), [(1, 0)], "nothing after the last answer");
    assert!(rig.is_closed(conn));
    assert_eq!(rig.shard.clients.outstanding.requests, 0);
    rig.shard.on_flushed(conn, rig.now, &mut rig.out);
    assert_eq!(rig.shard.clients.conns.conn_count(), 0);
}

#[test]
fn answers_for_closed_connections_are_dropped() {
    let (mut rig, conn) = Rig::connected();
    rig.send(conn, &delete_request(1, "/a"));
    rig.shard.on_hangup(conn, &mut rig.out);
    assert!(matches!(rig.mail()[..], [ToReplica::Submit(_), ToReplica::Gone { .. }]));
    let next = rig.connect();
    assert_eq!(next.slot, conn.slot);
    rig.answer(conn, ok(1));
    rig.answer(conn, AnswerKind::Hangup);
    assert!(rig.output(next).is_empty() && rig.out.close.is_empty());
    assert!(rig.output(conn).is_empty());
    rig.answer(next, AnswerKind::Hangup);
    assert!(rig.is_closed(next) && rig.output(next).is_empty());
    assert!(matches!(rig.mail()[..], [ToReplica::Gone { .. }]));
}

#[test]
fn every_request_but_authentication_is_a_sign_of_life() {
    let (mut rig, conn) = Rig::connected();
    let session = rig.shard.clients.conns.get(conn).unwrap().session;
    rig.send(conn, &auth("ip", ""));
    rig.tick();
    let touched = |rig: &mut Rig| match rig.mail().pop() {
        Some(ToReplica::Heard { sessions, through, .. }) => (sessions, through),
        other => panic!("{other:?}"),
    };
    assert_eq!(touched(&mut rig), (vec![], rig.now.mono));
    rig.send(conn, &ping());
    rig.pass_ms(10);
    rig.send(conn, &ping());
    let last = rig.now.mono;
    rig.pass_ms(10);
    rig.tick();
    assert_eq!(touched(&mut rig), (vec![(session, last)], rig.now.mono));
    rig.tick();
    assert_eq!(touched(&mut rig).0, []);
}

#[test]
fn an_answer_out_of_order_ends_the_connection() {
    for answer in [ok(2), ringkeeper_state::mail::AnswerKind::Refused] {
        let mut rig = Rig::new();
        let (conn, idle) = (rig.connect(), rig.connect());
        rig.send(conn, &[delete_request(1, "/a"), delete_request(2, "/a")].concat());
        for conn in [conn, idle] {
            rig.answer(conn, answer.clone());
            assert!(rig.is_closed(conn) && rig.output(conn).is_empty());
        }
        assert_eq!(rig.shard.clients.outstanding.requests, 0);
    }
}
