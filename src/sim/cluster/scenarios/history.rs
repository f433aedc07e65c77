//! Scripted simulations of the history feature. Its answers must be correct and respect ACLs (invariant 55), and a
//! synchronization must not shorten it (invariant 64). A *closed* znode is one that anonymous clients may not read.
//!
//! The plan's `snapshots_only` makes every synchronization a SNAP, after which the member has earlier files.
//! Random history queries start only with `s.check_history_queries()`.

use ringkeeper_history::Bounds;
use ringkeeper_wire::base::{Acl, Id, Perms, open_acl};

use super::script::{create, create_ephemeral, reconfig, set};
use super::*;
use crate::disk::BitFlip;
use crate::protocol::Op;

/// A multi deletes an unreadable znode and creates a readable one at its path. The history must apply each znode's own
/// ACL.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
fn a_multi_replaces_a_closed_znode_by_an_open_one() {
    scenario(&fault_free_plan(), "a multi has replaced the znode", Invariant(55), |s| {
        let [leader] = s.connect_to_leader()?;
        s.snapshot(leader)?;
        s.request(create("/a", &[Acl { perms: Perms::WRITE, id: Id::new("world", "anyone") }]))?;
        s.request(Op::Multi(vec![Op::Delete { path: "/a".into(), version: -1 }, create("/a", &open_acl())]))?;
        // An unauthenticated client may read the new znode, but must not see the deletion of the old znode.
        s.check_history_queries()
    });
}

/// The wall clock goes back for one write, and that write's record is then damaged. The history cannot know the times
/// in the damaged range. A query by time must warn that its time may have occurred there again.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
fn a_clock_goes_back_within_a_gap_of_the_history() {
    scenario(&fault_free_plan(), "a gap may hide the same time", Invariant(55), |s| {
        let [leader] = s.connect_to_leader()?;
        s.snapshot(leader)?;
        for (clock_ms, value) in [(0, "early"), (2_000, "late"), (1_000, "back in time"), (3_000, "latest")] {
            s.members[leader].clock.wall_offset_ms = clock_ms;
            s.write(value.as_bytes())?;
            s.wait_ms(50)?;
        }
        s.damage_record(leader, b"back in time");
        s.check_history_queries()
    });
}

/// A backup has a newer list of servers than its zxid implies. After restoring it, all members must agree with the
/// model.
/// Without the marked branch, invariant 54 fails (a restore is all or nothing).
#[test]
fn a_backup_comes_from_a_member_that_knows_a_later_list_of_servers() {
    let plan = Plan { votes: vec![true, true, true, false], reconfigs: true, ..fault_free_plan() };
    scenario(&plan, "a backup has a later list", Invariant(54), |s| {
        let [leader, follower] = s.connect_to_leader()?;
        s.request(create_ephemeral("/ephemeral"))?;
        s.wait_ms(100)?;
        s.stop(follower);
        s.request(reconfig(String::new(), "4"))?;
        // Close the leader's quorum port. The follower then learns the new list from an election message, but cannot
        // synchronize. Its second start puts that list into `/zookeeper/config` of its old tree.
        s.members[leader].quorum_port_closed_until = s.now_us + 2_000_000;
        for _ in 0..2 {
            s.restart(follower)?;
            s.wait_ms(500)?;
        }
        s.snapshot(follower)?;
        let backup = s.take_backup(follower).ok_or("the follower's state is not committed")?;
        s.await_all_serving()?;
        s.ground_truth.commits.operator_ends_at_once = true;
        s.send_backup(leader, backup)?;
        s.wait_ms(3_000)?;
        s.must_converge()
    });
}

/// A follower misses writes and gets a snapshot. Its history must still have the older changes.
/// Without the marked branch, invariant 64 fails (a synchronization does not shorten the history).
#[test]
fn a_member_keeps_its_past_when_it_gets_a_snapshot() {
    scenario(&snapshot_plan(), "the committed past is kept", Invariant(64), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.snapshot(follower)?;
        s.request(create("/old", &open_acl()))?;
        s.wait_ms(200)?;
        s.stop(follower);
        (0..3).try_for_each(|_| s.write(b"missed"))?;
        s.restart(follower)?;
        s.await_all_serving()?;
        s.write(b"later")?;
        s.check_history_queries()
    });
}

/// Stops the leader with two proposals that have no quorum, and lets the others replace it.
fn depose_with_proposals(s: &mut Script, leader: usize) -> Step {
    s.isolate(leader);
    s.send_request(create("/never", &open_acl()));
    s.send_request(set(&[7; 40_000])); // In another segment, so the journal cannot be rewound.
    s.wait_ms(100)?;
    s.stop(leader);
    s.wait_ms(5_000)?;
    s.heal();
    Ok(())
}

/// A deposed leader replaces its journal to drop uncommitted proposals. Its history must keep the committed changes.
/// Without the marked branch, invariant 64 fails (a synchronization does not shorten the history).
#[test]
fn a_deposed_leader_keeps_its_past_without_its_last_proposal() {
    scenario(&fault_free_plan(), "the committed past is kept", Invariant(64), |s| {
        let [leader] = s.connect_to_leader()?;
        s.snapshot(leader)?;
        s.request(create("/old", &open_acl()))?;
        s.wait_ms(200)?;
        depose_with_proposals(s, leader)?;
        s.restart(leader)?;
        s.await_all_serving()?;
        s.check_history_queries()
    });
}

/// A follower has a snapshot without the segment that follows it, and then synchronizes. Its history must start from a
/// usable snapshot.
/// Without the marked branch, invariant 64 fails (a synchronization does not shorten the history).
#[test]
#[ignore = "long"]
fn a_power_failure_brings_back_a_purged_snapshot_without_its_segment() {
    scenario(&snapshot_plan(), "a snapshot without its segments is no base", Invariant(64), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.wait_ms(200)?;
        s.restart(follower)?;
        s.await_all_serving()?;
        for _ in 0..2 {
            (0..12).try_for_each(|_| s.write(b"into later segments"))?;
            s.snapshot(follower)?;
        }
        s.write(b"after the snapshots")?;
        s.wait_ms(200)?;
        s.stop(follower);
        // Make the earlier files unusable, and delete the first segment of the current journal.
        s.past.lose_replay_bases(follower);
        let disk = &mut s.members[follower].disk;
        disk.lose_segment(disk.snapshot_headers().map(|head| head.floor).max().expect("snapshots were taken"));
        s.boot(follower)?;
        s.await_all_serving()?;
        s.check_history_queries()
    });
}

/// A segment is deleted from the history's earlier files, but still lies in the journal directory for reuse. It must
/// not count as history.
/// Without the marked branch, invariant 64 fails (a synchronization does not shorten the history).
#[test]
#[ignore = "long"]
fn a_swept_segment_awaits_reuse_until_the_next_synchronization() {
    let plan = Plan { snapshots_only: true, segment_bytes: 128 << 10, ..fault_free_plan() };
    scenario(&plan, "a segment counts only in its own folder", Invariant(64), |s| {
        let [_, follower] = s.connect_to_leader()?;
        (0..10).try_for_each(|_| s.write(&[7; 30_000]))?;
        s.snapshot(follower)?;
        s.write(b"after the snapshot")?;
        s.wait_ms(200)?;
        s.restart(follower)?;
        s.await_all_serving()?;
        s.write(b"into the new journal")?;
        s.wait_ms(200)?;
        let recyclable = s.members[follower].disk.segment_ids()[0];
        s.past.sweep_through(follower, recyclable);
        s.isolate(follower);
        s.write(b"missed")?;
        s.wait_ms(12_000)?;
        s.heal();
        s.await_all_serving()?;
        s.write(b"later")?;
        s.check_history_queries()
    });
}

/// Tests the checker: a purge may delete a damaged snapshot, even if the history wants to keep it.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
fn a_purge_deletes_a_damaged_snapshot_that_the_history_would_spare() {
    scenario(
        &Plan { retain_count: 1, ..fault_free_plan() },
        "a damaged snapshot need not be spared",
        Invariant(55),
        |s| {
            s.past.purge_keeps_history_within = Some(Bounds::NONE);
            let [leader] = s.connect_to_leader()?;
            s.snapshot(leader)?;
            s.write(b"before the damaged snapshot")?;
            let newest = s.snapshot(leader)?;
            let disk = &mut s.members[leader].disk;
            let offset = disk.snapshot(newest).expect("it is written").len() - 1;
            disk.toggle_bit(BitFlip::Snapshot { zxid: newest.0, offset, mask: 1 });
            // With this age limit, the history needs only the newest snapshot.
            s.past.purge_keeps_history_within = Some(Bounds { age_ms: 1, ..Bounds::NONE });
            s.wait_ms(2_000)
        },
    );
}

/// Tests the checker: a member may still delete history just after its full disk is cleared, because it notices free
/// space late.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
fn a_full_disk_is_cleared_just_after_spared_snapshots_have_made_room() {
    let plan = Plan { retain_count: 1, filled_disks: true, ..fault_free_plan() };
    scenario(&plan, "a cleared disk may still seem full", Invariant(55), |s| {
        s.past.purge_keeps_history_within = Some(Bounds::NONE);
        let [leader] = s.connect_to_leader()?;
        s.snapshot(leader)?;
        s.wait_ms(2_000)?;
        s.members[leader].disk_full_until = u64::MAX;
        (0..4).try_for_each(|_| s.measure_free_space(leader))?;
        s.clear_disks();
        s.wait_ms(2_000)
    });
}

/// An exception to invariant 64: a member that considers its disk full may drop its history in order to rejoin.
#[test]
fn a_snapshot_arrives_just_after_a_full_disk_is_cleared() {
    let plan = Plan { snapshots_only: true, filled_disks: true, ..fault_free_plan() };
    must_pass(&plan, |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.snapshot(follower)?;
        s.write(b"old")?;
        s.wait_ms(200)?;
        s.stop(follower);
        (0..3).try_for_each(|_| s.write(b"missed"))?;
        s.members[follower].disk_full_until = u64::MAX;
        s.boot(follower)?;
        s.clear_disks();
        s.await_all_serving()?;
        s.check_history_queries()
    });
}

/// A restore replaces an unreadable znode by an older, readable one. The history must not reveal the unreadable znode.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
fn a_restore_replaces_a_closed_znode_by_an_older_open_one() {
    scenario(&fault_free_plan(), "a restore may have replaced the znode", Invariant(55), |s| {
        let [leader] = s.connect_to_leader()?;
        s.request(create("/a", &open_acl()))?;
        s.snapshot(leader)?;
        let backup = s.take_backup(leader).ok_or("the leader's state is not committed")?;
        s.request(Op::Delete { path: "/a".into(), version: -1 })?;
        s.request(create("/a", &[Acl { perms: Perms::WRITE, id: Id::new("world", "anyone") }]))?;
        s.wait_ms(200)?;
        s.send_backup(leader, backup)?;
        s.wait_ms(3_000)?;
        s.check_history_queries()
    });
}

/// A member's data is replaced by `import` twice, while old history files remain. Queries must not mix those files with
/// the new data.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
#[ignore = "long"]
fn a_member_is_imported_twice_and_its_earlier_files_stay() {
    scenario(&fault_free_plan(), "earlier files are of other data", Invariant(55), |s| {
        let [leader, follower] = s.roles();
        for path in ["/first", "/second"] {
            s.connect_to(leader)?;
            s.request(create(path, &open_acl()))?;
            s.wait_ms(200)?;
            s.stop(follower);
            s.import_disk(follower)?;
            s.boot(follower)?;
            s.await_all_serving()?;
            s.write(b"noted as committed")?;
            s.wait_ms(1_200)?;
            // A proposal without a quorum makes the member replace its journal.
            s.make_leader(follower)?;
            s.connect_to(follower)?;
            s.wait_ms(200)?;
            depose_with_proposals(s, follower)?;
            s.boot(follower)?;
            s.await_all_serving()?;
        }
        s.check_history_queries()
    });
}

/// An aborted synchronization leaves a copy of a segment among the history's files, and the original is then purged.
/// The leftover must not count as history.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
#[ignore = "long"]
fn an_abandoned_synchronization_leaves_a_link_to_a_segment_that_is_purged() {
    scenario(&snapshot_plan(), "a segment counts only in its own folder", Invariant(55), |s| {
        let [leader, follower, other] = s.connect_to_leader()?;
        s.write(b"old")?;
        s.wait_ms(200)?;
        s.restart(follower)?;
        s.until("the snapshot arrives", |s| s.members[follower].disk.open_snapshot_zxid().is_some())?;
        s.members[follower].disk.snapshot_abort();
        s.stop(follower);
        for snapshots_only in [false, true] {
            s.plan.snapshots_only = snapshots_only;
            [follower, leader, other].into_iter().for_each(|member| s.stop(member));
            [leader, other].into_iter().try_for_each(|member| s.boot(member))?;
            s.await_all_serving()?;
            s.boot(follower)?;
            s.await_all_serving()?;
            s.connect_to(leader)?;
            (0..12).try_for_each(|_| s.write(b"into later segments"))?;
            s.snapshot(follower)?;
            s.write(b"after the snapshot")?;
            s.wait_ms(200)?;
            let disk = &mut s.members[follower].disk;
            if !snapshots_only {
                disk.lose_segment(disk.segment_ids()[0]);
                s.check_history_queries()?;
            }
        }
        Ok(())
    });
}

/// A deposed leader drops all proposals of its epoch, and later purges. Its history must never show the dropped
/// proposal.
/// Without the marked branch, invariant 55 fails (the history is accurate and respects ACLs).
#[test]
#[ignore = "long"]
fn a_whole_epoch_is_truncated_and_the_segment_after_it_is_purged() {
    scenario(
        &Plan { retain_count: 1, ..fault_free_plan() },
        "the kept past ends at the truncation",
        Invariant(55),
        |s| {
            let [leader, deposed] = s.roles();
            s.connect_to(deposed)?;
            s.write(&[7; 40_000])?; // The next record begins a segment.
            s.make_leader(deposed)?;
            s.isolate(deposed);
            s.send_request(create("/never", &open_acl()));
            s.wait_ms(200)?;
            s.stop(deposed);
            s.wait_ms(5_000)?;
            s.heal();
            s.boot(deposed)?;
            s.await_all_serving()?;
            s.connect_to(leader)?;
            (0..30).try_for_each(|_| s.write(b"several segments"))?;
            s.snapshot(deposed)?;
            s.wait_ms(2_000)?;
            s.check_history_queries()
        },
    );
}
