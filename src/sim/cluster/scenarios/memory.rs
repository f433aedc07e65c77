//! Scripted simulations in which a bit flips in a member's tree, as with faulty RAM.

use super::script::{create, set};
use super::*;
use crate::protocol::Op;

const CHECKED: &str = "a snapshot is checked while it is sent";

/// Creates a znode through `member`, and then changes its value in that member's tree.
fn flip_bit(s: &mut Script, member: usize) -> Step {
    s.connect_to(member)?;
    s.request(create("/config", &ringkeeper_wire::base::OPEN_ACL))?;
    s.request(Op::SetData { path: "/config".into(), data: Some(b"port=5432"[..].into()), version: -1 })?;
    s.wait_ms(100)?;
    s.abandon_connection();
    s.replica_turn(member, |replica, _, _| replica.flip_bit("/config"))
}

/// Checks that all members get the true value, and keep it after a restart. Also checks that the others can commit
/// without `suspect`.
fn must_recover(s: &mut Script, suspect: usize) -> Step {
    s.wait_ms(2_000)?;
    s.await_all_serving()?;
    s.must_converge()?;
    s.stop(suspect);
    s.wait_ms(2_000)?;
    let other = (suspect + 1) % 3;
    s.connect_to(other)?;
    s.request(set(b"without the suspect"))?;
    (0..s.members.len()).try_for_each(|member| s.restart(member))?;
    s.await_all_serving()?;
    s.must_converge()
}

/// A follower with a new disk asks for the leader's tree. In the second run, the leader has also written the wrong
/// value to a snapshot file, which its reload must skip.
/// Without the marked branch, invariant 42 fails (every tree has the digest of its transactions).
#[test]
fn a_follower_with_a_new_disk_asks_for_a_tree_with_a_flipped_bit() {
    for has_wrong_file in [false, true] {
        scenario(&snapshot_plan(), CHECKED, Invariant(42), |s| {
            let [leader, renewed] = s.roles();
            flip_bit(s, leader)?;
            if has_wrong_file {
                s.snapshot(leader)?;
            }
            s.stop(renewed);
            s.lose_disk(renewed);
            s.boot(renewed)?;
            must_recover(s, leader)
        });
    }
}

/// The leader needs the lagging follower for its quorum, so no majority can outvote the wrong tree.
/// Without the marked branch, invariant 42 fails (every tree has the digest of its transactions).
#[test]
fn the_only_current_voter_has_a_flipped_bit() {
    scenario(&snapshot_plan(), CHECKED, Invariant(42), |s| {
        let [leader, lagging, absent] = s.roles();
        s.stop(lagging);
        flip_bit(s, leader)?;
        s.stop(absent);
        s.boot(lagging)?;
        s.wait_ms(2_000)?;
        s.await_all_serving()?;
        s.boot(absent)?;
        must_recover(s, leader)
    });
}
