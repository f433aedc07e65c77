//! Watches, from the request to the event on the wire.

use ringkeeper_state::mail::ToShard;
use ringkeeper_wire::base::{Acl, ConnId, Id, Perms, SessionId};
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;

fn events(rig: &mut Rig, conn: ConnId) -> Vec<(i32, String)> {
    let output = rig.output(conn);
    frames(&output).iter().filter(|frame| frame.xid == -1).map(Frame::event).collect()
}

#[test]
fn an_event_is_byte_for_byte_zookeepers() {
    let (mut rig, conn) = Rig::connected();
    rig.exchange(conn, &exists(1, "/a", true));
    rig.commit(&create("/a", b""));
    let expected = [
        &[0, 0, 0, 30, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0][..],
        &[0, 0, 0, 1, 0, 0, 0, 3, 0, 0, 0, 2, b'/', b'a'],
    ]
    .concat();
    assert_eq!(rig.output(conn), expected);
    rig.commit(&set_data("/a", b"1", 1));
    assert!(rig.output(conn).is_empty(), "a standard watch fires once");
}

#[test]
fn each_watch_mode_gets_its_own_events() {
    let mut rig = Rig::new();
    let (child, persistent, recursive) = (rig.connect(), rig.connect(), rig.connect());
    rig.commit(&create("/p", b""));
    rig.send(child, &children(1, "/p", true));
    rig.send(persistent, &add_watch(1, "/p", 0));
    rig.send(recursive, &add_watch(1, "/", 1));
    for conn in [child, persistent, recursive] {
        rig.output(conn);
    }
    rig.commit(&create("/p/c", b""));
    rig.commit(&set_data("/p", b"", 1));
    rig.commit(&delete("/p/c"));
    rig.commit(&delete("/p"));
    let own = |list: &[(i32, &str)]| list.iter().map(|(kind, path)| (*kind, path.to_string())).collect::<Vec<_>>();
    assert_eq!(events(&mut rig, child), own(&[(4, "/p")]));
    assert_eq!(events(&mut rig, persistent), own(&[(4, "/p"), (3, "/p"), (4, "/p"), (2, "/p")]));
    assert_eq!(events(&mut rig, recursive), own(&[(1, "/p/c"), (3, "/p"), (2, "/p/c"), (2, "/p")]));
}

#[test]
fn a_watcher_without_read_permission_gets_no_event_and_loses_its_watch() {
    let mut rig = Rig::new();
    let (unauthorized, authorized) = (rig.connect(), rig.connect());
    rig.send(authorized, &auth("digest", "user:pass"));
    for conn in [unauthorized, authorized] {
        rig.exchange(conn, &exists(1, "/s", true));
    }
    let secret = [Acl { perms: Perms::READ, id: Id::new("digest", "user:smGaoVKd/cQkjm7b88GyorAUz20=") }];
    rig.commit(&create_with("/s", b"", &secret, false));
    assert_eq!(events(&mut rig, unauthorized), []);
    assert_eq!(events(&mut rig, authorized), [(1, "/s".to_owned())]);
    assert!(rig.shard.clients.watches.is_empty());
    rig.send(authorized, &exists(2, "/s", true));
    rig.send(unauthorized, &add_watch(2, "/s", 0));
    rig.output(authorized);
    rig.output(unauthorized);
    rig.commit(&delete("/s"));
    assert_eq!(events(&mut rig, unauthorized), [], "a deletion is checked against the ACL the znode had");
    assert_eq!(events(&mut rig, authorized), [(2, "/s".to_owned())]);
}

#[test]
fn a_reconnecting_client_catches_up_before_its_reply() {
    let mut rig = Rig::new();
    for path in ["/old", "/new", "/parent"] {
        rig.commit(&create(path, b""));
    }
    let seen = rig.zxid.0;
    rig.commit(&set_data("/new", b"1", 1));
    rig.commit(&create("/parent/c", b""));
    let conn = rig.connect();
    let lists: [&[&str]; 5] = [
        &["/old", "/new", "/gone", "bad//path"],
        &["/absent", "/old"],
        &["/old", "/parent", "/gone"],
        &["/x"],
        &["/y", ""],
    ];
    let bytes = request(-8, OpCode::SetWatches2, |w| {
        w.i64(seen);
        for list in lists {
            w.i32(list.len() as i32);
            list.iter().for_each(|path| w.string(path));
        }
    });
    let output = rig.exchange(conn, &bytes);
    let all = frames(&output);
    assert_eq!(all.last().map(|frame| (frame.xid, frame.error)), Some((-8, 0)));
    let events: Vec<(i32, String)> = all[..all.len() - 1].iter().map(Frame::event).collect();
    let own: Vec<(i32, String)> = [(3, "/new"), (2, "/gone"), (1, "/old"), (4, "/parent"), (2, "/gone")]
        .map(|(kind, path)| (kind, path.to_owned()))
        .to_vec();
    assert_eq!(events, own);
    assert!(all[..all.len() - 1].iter().all(|frame| frame.zxid == -1));
    // /old data, /absent, /old child, /x in both tables, /y.
    assert_eq!(rig.shard.clients.watches.watch_count(), 6);
}

#[test]
fn watches_can_be_looked_for_and_removed() {
    let (mut rig, conn) = Rig::connected();
    let ask = |rig: &mut Rig, op: OpCode, path: &str, kind: i32| {
        let asked = request(1, op, |w| {
            w.string(path);
            w.i32(kind);
        });
        frames(&rig.exchange(conn, &asked))[0].error
    };
    rig.exchange(conn, &[add_watch(1, "/a", 0), exists(2, "/a", true)].concat());
    assert_eq!(ask(&mut rig, OpCode::CheckWatches, "/a", 4), 0);
    assert_eq!(ask(&mut rig, OpCode::CheckWatches, "/a", 1), -121);
    assert_eq!(ask(&mut rig, OpCode::CheckWatches, "/a", 6), -5);
    assert_eq!(ask(&mut rig, OpCode::RemoveWatches, "/a", 2), 0);
    assert_eq!(ask(&mut rig, OpCode::RemoveWatches, "/a", 2), -121);
    assert_eq!(ask(&mut rig, OpCode::RemoveWatches, "/a", 3), 0);
    assert_eq!(ask(&mut rig, OpCode::AddWatch, "/a", 2), -5);
    assert_eq!(ask(&mut rig, OpCode::AddWatch, "a", 0), -8);
    assert!(rig.shard.clients.watches.is_empty());
}

#[test]
fn watches_end_with_their_connection() {
    let (mut rig, conn) = Rig::connected();
    rig.exchange(conn, &[add_watch(1, "/", 1), exists(2, "/a", true)].concat());
    rig.shard.on_hangup(conn, &mut rig.out);
    assert!(rig.shard.clients.watches.is_empty());
    let next = rig.connect();
    rig.commit(&create("/a", b""));
    assert!(rig.output(next).is_empty());
}

#[test]
fn a_closed_session_is_told_once_per_ephemeral() {
    let (mut rig, watcher) = Rig::connected();
    let owner = SessionId(0x55);
    for path in ["/e1", "/e2"] {
        rig.commit_as(owner, &create_with(path, b"", &ringkeeper_wire::base::open_acl(), true), None);
    }
    rig.exchange(watcher, &[exists(1, "/e1", true), exists(2, "/e2", true), children(3, "/", true)].concat());
    let close = ringkeeper_wire::codec::txn::Txn::CloseSession { ephemerals: Some(vec!["/e1".into(), "/e2".into()]) };
    rig.commit_as(owner, &close, None);
    assert_eq!(events(&mut rig, watcher), [(2, "/e1".to_owned()), (4, "/".to_owned()), (2, "/e2".to_owned())]);
}

#[test]
fn a_thousand_watchers_are_told_with_one_encoding() {
    let mut rig = Rig::new();
    rig.commit(&create("/hot", b""));
    let conns: Vec<_> = (0..1000).map(|_| rig.connect()).collect();
    for conn in &conns {
        rig.exchange(*conn, &get_data(1, "/hot", true));
    }
    rig.out.dirty.clear();
    rig.commit(&set_data("/hot", b"1", 1));
    assert_eq!(rig.out.dirty.len(), 1000);
    for conn in conns {
        assert_eq!(events(&mut rig, conn), [(3, "/hot".to_owned())]);
    }
}

/// Commits `count` creates in one batch, for `count` watchers. Odd watchers have a persistent watch on the parent, and
/// even watchers have a recursive watch.
pub(super) fn fan_out(rig: &mut Rig, count: usize) -> Vec<ConnId> {
    rig.commit(&create("/p", b""));
    let watchers: Vec<_> = (0..count).map(|_| rig.connect()).collect();
    for (number, conn) in watchers.iter().enumerate() {
        rig.exchange(*conn, &add_watch(1, "/p", i32::from(number % 2 == 0)));
    }
    let entries = (0..count).map(|number| rig.entry(SessionId(0x77), &create(&format!("/p/{number}"), b""), None));
    let batch = ToShard::Batch(entries.collect());
    rig.shard.on_mail(batch, rig.now, &mut rig.out);
    watchers
}

#[test]
fn each_watcher_gets_all_events_of_a_large_commit_in_order() {
    for count in [40, 400] {
        let mut rig = Rig::new();
        let watchers = fan_out(&mut rig, count);
        rig.end_turn();
        let expected = [(0..count).map(|number| (1, format!("/p/{number}"))).collect(), vec![(4, "/p".into()); count]];
        for (number, conn) in watchers.iter().enumerate() {
            assert_eq!(events(&mut rig, *conn), expected[number % 2]);
        }
    }
}

#[test]
fn deferred_events_precede_the_next_reply_and_end_with_their_connection() {
    let mut rig = Rig::with(|settings| settings.turn_nanos = 1);
    let watchers = fan_out(&mut rig, 3);
    rig.shard.on_bytes(watchers[2], &exists(2, "/p/2", false), rig.now, &mut rig.out);
    assert_eq!(heads(&rig.output(watchers[2])), [(-1, 0), (-1, 0), (-1, 0), (2, 0)]);
    rig.shard.on_hangup(watchers[1], &mut rig.out);
    let successor = rig.accept();
    rig.end_turn();
    assert_eq!((successor.slot, rig.output(successor).len()), (watchers[1].slot, 0));
    assert_eq!((events(&mut rig, watchers[0]).len(), events(&mut rig, watchers[2]).len()), (3, 0));
}

#[test]
fn a_connection_that_the_server_closes_gets_its_deferred_events() {
    let mut rig = Rig::with(|settings| settings.turn_nanos = 1);
    let watchers = fan_out(&mut rig, 3);
    assert_eq!(rig.shard.shed(100, rig.now, &mut rig.out), 3);
    assert!(watchers.iter().all(|conn| events(&mut rig, *conn).len() == 3));
}
