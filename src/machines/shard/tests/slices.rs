//! Replies that are written in slices, while other clients are served.

use ringkeeper_wire::base::{SessionId, limits, open_acl};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;

use super::rig::*;

/// A rig with slices of four names, and ten znodes below /a.
fn with_children() -> Rig {
    let mut rig = Rig::with(|settings| settings.entries_at_once = 4);
    rig.commit(&create("/a", b""));
    (0..10).for_each(|number| rig.commit(&create(&format!("/a/{number}"), b"")));
    rig
}

fn names(body: &[u8]) -> Vec<String> {
    let mut names: Vec<String> =
        Reader::new(body).strings().unwrap().into_iter().map(std::borrow::Cow::into_owned).collect();
    names.sort_unstable();
    names
}

#[test]
fn a_long_list_is_of_one_moment_and_what_happened_since_is_told_behind_it() {
    for (change, event_type) in [(create("/a/new", b""), 4), (delete("/a/3"), 4), (set_data("/a", b"x", 1), 0)] {
        let mut rig = with_children();
        let (greedy, modest) = (rig.connect(), rig.connect());
        let zxid = rig.zxid;
        let asked = [children(1, "/a", true), get_data(2, "/a", false)].concat();
        rig.shard.on_bytes(greedy, &asked, rig.now, &mut rig.out);
        assert!(rig.output(greedy).is_empty() && rig.shard.has_deferred_work() && !rig.shard.wants_input(greedy));
        let entry = rig.entry(SessionId(0x77), &change, None);
        let batch = ringkeeper_state::mail::ToShard::Batch([entry].into());
        rig.shard.on_mail(batch, rig.now, &mut rig.out);
        rig.shard.on_bytes(modest, &get_data(1, "/a", false), rig.now, &mut rig.out);
        assert_eq!(heads(&rig.output(modest)), [(1, 0)], "served in between");
        rig.end_turn();
        let frames = frames(&rig.output(greedy));
        assert_eq!((frames[0].xid, frames[0].zxid), (1, zxid.0));
        assert_eq!(names(&frames[0].body), (0..10).map(|number| number.to_string()).collect::<Vec<_>>());
        assert_eq!(frames.last().map(|frame| frame.xid), Some(2), "the next request waited");
        let events: Vec<_> = frames[1..frames.len() - 1].iter().map(Frame::event).collect();
        assert_eq!(events, if event_type == 0 { vec![] } else { vec![(event_type, "/a".to_owned())] });
        // If the event was sent, the watch is gone; otherwise it is still set.
        rig.commit(&create("/a/later", b""));
        assert_eq!(heads(&rig.output(greedy)).len(), usize::from(event_type == 0));
    }
}

#[test]
fn a_list_that_waits_for_its_names_takes_effect_when_they_are_ready() {
    let mut rig = with_children();
    rig.shard.committed.listings.children_min = 2;
    let conn = rig.connect();
    rig.shard.on_bytes(conn, &[children(1, "/a", true), ping()].concat(), rig.now, &mut rig.out);
    assert!(rig.output(conn).is_empty());
    rig.commit(&delete("/a/9"));
    let replies = frames(&rig.output(conn));
    assert_eq!((replies.len(), replies[0].zxid, replies[1].xid), (2, rig.zxid.0, -2));
    assert_eq!(names(&replies[0].body), (0..9).map(|number| number.to_string()).collect::<Vec<_>>());
    rig.commit(&delete("/a/8"));
    assert_eq!(frames(&rig.output(conn))[0].event(), (4, "/a".to_owned()));
}

#[test]
fn a_sliced_list_of_ephemerals_has_only_the_requested_prefix() {
    let (mut rig, conn) = Rig::connected_with(|settings| settings.entries_at_once = 4);
    let session = rig.shard.clients.conns.get(conn).unwrap().session;
    for number in 0..20 {
        let path = format!("/{}{number:02}", if number % 2 == 0 { "a" } else { "b" });
        rig.commit_as(session, &create_with(&path, b"", &open_acl(), true), None);
    }
    rig.send(conn, &request(1, OpCode::GetEphemerals, |w| w.string("/a")));
    let frames = frames(&rig.output(conn));
    assert_eq!(names(&frames[0].body), (0..10).map(|half| format!("/a{:02}", 2 * half)).collect::<Vec<_>>());
}

#[test]
fn a_connection_that_ends_takes_its_half_written_reply_along() {
    let mut rig = with_children();
    let conn = rig.connect();
    rig.shard.on_bytes(conn, &children(1, "/a", false), rig.now, &mut rig.out);
    rig.shard.on_hangup(conn, &mut rig.out);
    rig.end_turn();
    assert!(!rig.shard.has_deferred_work() && rig.output(conn).is_empty());
}

#[test]
fn many_watches_are_set_again_in_slices_and_no_change_between_them_is_missed() {
    let mut rig = with_children();
    let (greedy, modest, seen) = (rig.connect(), rig.connect(), rig.zxid);
    let count = 3 * limits::WATCHES_AT_ONCE;
    let asked = set_watches(seen.0, (0..count).map(|at| format!("/{}", at + 1)));
    rig.shard.on_bytes(greedy, &[asked, get_data(2, "/a", false)].concat(), rig.now, &mut rig.out);
    rig.shard.on_bytes(modest, &get_data(1, "/a", false), rig.now, &mut rig.out);
    assert_eq!((heads(&rig.output(greedy)), heads(&rig.output(modest))), (vec![], vec![(1, 0)]));
    // The first of these paths is watched by now, the second is not.
    let paths = ["/1".to_owned(), format!("/{count}")];
    let entries = paths.iter().map(|path| rig.entry(SessionId(0x77), &create(path, b""), None)).collect();
    rig.deliver(entries);
    rig.end_turn();
    let frames = frames(&rig.output(greedy));
    assert_eq!([frames[0].event(), frames[1].event()], paths.map(|path| (1, path)));
    assert_eq!(frames[2..].iter().map(|frame| frame.xid).collect::<Vec<_>>(), [-8, 2]);
}
