//! Tests the work limit for recursive removals that arrive faster than they are committed.

use ringkeeper_state::mail::Body;
use ringkeeper_wire::base::ErrorCode::{self, NoNode, NotEmpty};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::{Done, Extension, Write};
use ringkeeper_wire::codec::reply::{multi_end, multi_header};

use super::members::*;
use super::*;

/// A multi whose recursive removal is rolled back by a failing check. It gives NoNode, or NotEmpty if the limit refuses
/// it.
fn failing_removal(path: &str) -> Bytes {
    encoded(|w| {
        for (code, path) in [(Extension::RemoveRecursive.code(), path), (OpCode::Check.code(), "/missing")] {
            multi_header(w, code, 0);
            w.string(path);
            w.i32(-1);
        }
        multi_end(w);
    })
}

fn errors(members: &mut Members, client: Origin) -> Vec<ErrorCode> {
    let request = failing_removal("/t");
    let ops = Write::decode_multi(Reader::new(&request)).unwrap();
    let error = |answer| match answer {
        AnswerKind::Reply { body: Body::Encoded(slots), .. } => Done::split(&ops, &slots).err().unwrap(),
        other => panic!("{other:?}"),
    };
    members.answers(FOLLOWER, client).into_iter().map(error).collect()
}

#[test]
fn the_work_between_two_commits_is_bounded_and_one_session_cannot_take_it_all() {
    let mut members = Members::serving(|_| {});
    members.replicas[LEADER].core.settings_mut().multi_ops_max = 50;
    let clients = [1, 2, 3, 4].map(|slot| members.client(FOLLOWER, slot, 10_000));
    let mut xids = 1..;
    let mut ask = |members: &mut Members, client: usize, op, body| {
        members.submit(FOLLOWER, clients[client], xids.next().unwrap(), op, body);
    };
    for path in ["/t".to_owned()].into_iter().chain((1..50).map(|number| format!("/t/{number}"))) {
        ask(&mut members, 0, OpCode::Create, create(&path, 0));
    }
    members.run_until_idle();
    members.answers(FOLLOWER, clients[0].0);
    for _ in 0..2 {
        for (client, path) in [(0, "/t"), (0, "/t"), (1, "/t"), (2, "/t"), (3, "/t"), (0, "/t/1")] {
            ask(&mut members, client, OpCode::Multi, failing_removal(path));
        }
        members.run_until_idle();
        let replies = clients.map(|client| errors(&mut members, client.0));
        assert_eq!(replies, [vec![NoNode, NotEmpty, NoNode], vec![NoNode], vec![NoNode], vec![NotEmpty]]);
    }
}

#[test]
fn a_long_name_counts_as_many_znodes() {
    let mut members = Members::serving(|_| {});
    let client = members.client(FOLLOWER, 1, 10_000);
    let long = "x".repeat(members.replicas[LEADER].core.settings().record_bytes_max * 2 / 5);
    members.submit(FOLLOWER, client, 1, OpCode::Multi, creates(&[("/t", 0), (&format!("/t/{long}"), 0)]));
    members.run_until_idle();
    members.answers(FOLLOWER, client.0);
    (2..5).for_each(|xid| members.submit(FOLLOWER, client, xid, OpCode::Multi, failing_removal("/t")));
    members.run_until_idle();
    assert_eq!(errors(&mut members, client.0), [NoNode, NoNode, NotEmpty]);
}
