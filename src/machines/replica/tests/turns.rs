//! Tests that synchronization is split into chunks: the bytes encoded in one turn must not grow with the amount of
//! data.

use ringkeeper_state::mail::Service;
use ringkeeper_wire::codec::opcode::OpCode;

use super::members::{FOLLOWER, LEADER, Members, create};

/// The follower lacks `count` long transactions. After a SNAP it also writes a snapshot.
fn longest_turn_of_synchronization(count: i32, force_snapshot: bool) -> usize {
    let mut members = Members::serving(|settings| settings.catch_up.force_snapshot = force_snapshot);
    let client = members.client(LEADER, 1, 30_000);
    let znodes = |members: &Members| members.replicas[FOLLOWER].core.tree().znode_count();
    let before = znodes(&members);
    members.hold(LEADER);
    for xid in 1..=count {
        members.submit(LEADER, client, xid, OpCode::Create, create(&format!("/{xid:020000}"), 0));
    }
    members.part();
    members.turn_bytes_max = 0;
    members.join();
    members.run(10_000);
    assert_eq!((members.services(), znodes(&members)), ([Service::Everybody; 2], before + count as usize));
    members.turn_bytes_max
}

#[test]
fn the_longest_turn_does_not_grow_with_a_diff_or_a_snapshot() {
    for force_snapshot in [false, true] {
        let [small, large] = [100, 400].map(|count| longest_turn_of_synchronization(count, force_snapshot));
        assert!(large <= small + small / 10, "the longest turn grows from {small} to {large}");
    }
}
