//! Tests a session that moves to another member while its old connection is still open.

use super::members::*;
use super::*;

#[test]
fn a_logged_move_ends_the_old_connection() {
    let mut members = Members::serving(|_| {});
    let (old, session) = members.client(FOLLOWER, 1, 10_000);
    members.connect(LEADER, 1, session, 10_000);
    assert_eq!(members.await_texts(FOLLOWER, old), ["hangup"]);
}

#[test]
fn the_old_connection_gets_no_answer_that_belongs_to_the_new_one() {
    let mut members = Members::serving(|_| {});
    let old = members.client(FOLLOWER, 1, 10_000);
    let new = (members.connect(LEADER, 1, old.1, 10_000), old.1);
    members.submit(LEADER, new, 2, OpCode::Create, create("/a", 0));
    members.submit(FOLLOWER, old, 2, OpCode::Create, create("/missing/a", 0));
    assert_eq!(members.await_texts(FOLLOWER, old.0), ["hangup", "hangup"]);
    assert_eq!(members.texts(LEADER, new.0)[1..], ["2 ok"]);
}

#[test]
fn a_write_of_the_new_connection_answers_no_sync_of_another_client() {
    write_beside_a_sync(|_, _| {});
}

#[test]
fn nor_does_it_if_the_old_connection_has_closed() {
    write_beside_a_sync(|members, old| members.gone(FOLLOWER, old));
    assert!(ringkeeper_wire::marks::is_reached("the write of a former connection answers no sync"));
}

fn write_beside_a_sync(before_the_move: impl Fn(&mut Members, Client)) {
    let mut members = Members::serving(|_| {});
    let (old, other) = (members.client(FOLLOWER, 1, 30_000), members.client(FOLLOWER, 2, 30_000));
    members.run(500);
    // None of these three requests reaches the leader before the election.
    members.hold(FOLLOWER);
    members.submit(FOLLOWER, other, 1, OpCode::Create, create("/b", 0));
    members.submit(FOLLOWER, other, 2, OpCode::Sync, encoded(|w| w.string("/")));
    members.submit(FOLLOWER, old, 1, OpCode::Create, create("/a", 0));
    before_the_move(&mut members, old);
    let new = (members.connect(LEADER, 1, old.1, 30_000), old.1);
    members.submit(LEADER, new, 1, OpCode::Create, create("/a", 0));
    members.run_until_idle();
    members.part();
    members.run(200);
    members.join();
    members.run(5_000);
    assert_eq!(members.texts(FOLLOWER, other.0), ["1 ok", r#"2 b"\0\0\0\x01/""#]);
}
