//! One session on two members at once.

use super::members::*;
use super::*;

#[test]
fn a_logged_move_ends_the_old_connection() {
    let mut members = Members::serving(|_| {});
    let (old, session) = members.client(FOLLOWER, 1, 10_000);
    members.connect(LEADER, 1, session, 10_000);
    members.run_until_idle();
    assert_eq!(members.texts(FOLLOWER, old), ["hangup"]);
}

#[test]
fn the_old_connection_gets_no_answer_that_belongs_to_the_new_one() {
    let mut members = Members::serving(|_| {});
    let old = members.client(FOLLOWER, 1, 10_000);
    let new = (members.connect(LEADER, 1, old.1, 10_000), old.1);
    members.submit(LEADER, new, 2, OpCode::Create, create("/a", 0));
    members.submit(FOLLOWER, old, 2, OpCode::Create, create("/missing/a", 0));
    members.run_until_idle();
    assert_eq!(members.texts(FOLLOWER, old.0), ["hangup", "hangup"]);
    assert_eq!(members.texts(LEADER, new.0)[1..], ["2 ok"]);
}
