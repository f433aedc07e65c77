//! Scripted simulations with full and damaged disks.

use ringkeeper_state::journal::starts_after;
use ringkeeper_state::room::Level;
use ringkeeper_wire::base::{Epoch, Zxid};

use super::script::{CLIENT, FOREVER_MS, reconfig, require, set};
use super::*;
use crate::cluster::file_faults::Target;
use crate::disk::BitFlip;
use crate::failure::violation;
use crate::protocol::Op;

/// The journal's next segment would use the reserve, so writes wait. But the free space is still above the threshold
/// for a purge. The server must purge anyway, so that all writes succeed.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_journal_waits_at_the_reserve_of_a_disk_that_has_room_beside_it() {
    let plan = Plan { disk_bytes: Some(1 << 20), ..fault_free_plan() };
    scenario(&plan, "a journal at its reserve is short of room", Invariant(39), |s| {
        let [leader] = s.roles();
        s.connect_to(leader)?;
        // Each value needs a segment far above the usual size, on which the thresholds for free space are based.
        for _ in 0..6 {
            s.request(Op::Multi(vec![set(&vec![7; 250_000]), set(b"the tree stays small")]))?;
            s.wait_ms(1_000)?;
        }
        s.must_converge()
    });
}

/// The leader takes snapshots while no follower can acknowledge, until it runs out of inodes. It must free them and
/// commit again.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn snapshots_of_transactions_without_a_quorum_take_the_last_inodes() {
    let plan = Plan { disk_bytes: Some(100 << 20), disk_files: Some(10), ..fault_free_plan() };
    scenario(&plan, "an uncommitted snapshot is purged", Invariant(39), |s| {
        let [leader, first, second] = s.connect_to_leader()?;
        s.stall_disk_ms(first, 8_000);
        s.stall_disk_ms(second, 8_000);
        for _ in 0..20 {
            s.send_request(set(b"not committed yet"));
            s.wait_ms(50)?;
            s.ask_for_snapshot(leader)?;
            s.wait_ms(200)?;
        }
        s.write(b"the followers are back")
    });
}

/// A follower's newest snapshot file gets the content of an older snapshot. The follower must survive a purge and a
/// restart.
/// Without the marked branch, invariant 35 fails (damage is detected, and needed files are kept).
#[test]
fn a_snapshot_lies_under_the_name_of_a_later_one() {
    scenario(
        &Plan { retain_count: 1, ..fault_free_plan() },
        "a snapshot has the name of another",
        Invariant(35),
        |s| {
            let [_, follower] = s.connect_to_leader()?;
            let older = s.snapshot(follower)?;
            (0..30).try_for_each(|_| s.write(b"several segments"))?;
            let newer = s.snapshot(follower)?;
            s.members[follower].disk.copy_snapshot(older, newer);
            // The purge must not rely on the newer one.
            s.wait_ms(2_000)?;
            (0..30).try_for_each(|_| s.write(b"a new segment syncs the directory"))?;
            s.restart(follower)?;
            s.must_converge()
        },
    );
}

/// Stops a follower after three writes, damages the first of them in its journal, and returns the follower.
fn damage_a_follower(s: &mut Script) -> Step<usize> {
    let [_, follower] = s.connect_to_leader()?;
    for value in ["first", "second", "third"] {
        s.write(value.as_bytes())?;
        s.wait_ms(50)?;
    }
    s.stop(follower);
    s.damage_record(follower, b"first");
    Ok(follower)
}

/// An isolated follower starts with a damaged journal, and is asked for a snapshot. It must not write one.
/// Without the marked branch, invariant 35 fails (damage is detected, and needed files are kept).
#[test]
fn a_snapshot_comes_due_on_a_damaged_member() {
    scenario(&fault_free_plan(), "a damaged member takes no snapshot", Invariant(35), |s| {
        let follower = damage_a_follower(s)?;
        s.isolate(follower);
        s.boot(follower)?;
        let written = s.summary.snapshots;
        s.ask_for_snapshot(follower)?;
        s.wait_ms(1_000)?;
        require(s.summary.snapshots <= written, 35, "no empty tree takes the place of the damaged files")?;
        s.heal();
        s.must_converge()
    });
}

/// A follower with a damaged journal copies the leader's data. No crash during the repair may delete its old files.
/// Without the marked branch, invariant 35 fails (damage is detected, and needed files are kept).
#[test]
fn a_damaged_member_is_repaired() {
    scenario(&fault_free_plan(), "damaged files are kept before they are replaced", Invariant(35), |s| {
        let follower = damage_a_follower(s)?;
        s.boot(follower)?;
        s.must_converge()
    });
}

/// A leader sets its data aside for a restore, and loses its followers before its disk has taken the backup. It keeps
/// its data, so the copy must go.
/// Without the marked branch, invariant 35 fails (a cancelled replacement leaves no second copy).
#[test]
fn a_restore_is_cancelled_after_the_data_was_set_aside() {
    scenario(&fault_free_plan(), "a cancelled replacement leaves no copy", Invariant(35), |s| {
        let [leader, first, second] = s.connect_to_leader()?;
        s.write(b"in the backup")?;
        s.wait_ms(200)?;
        let backup = s.take_backup(leader).ok_or("the state is not committed")?;
        s.write(b"after the backup")?;
        s.wait_ms(200)?;
        s.stall_disk_ms(leader, 5_000);
        s.send_backup(leader, backup)?;
        s.until("the data is set aside", |s| s.members[leader].file_faults.kept.has_unused_copy)?;
        s.restart(first)?;
        s.restart(second)?;
        s.wait_ms(8_000)?;
        require(!s.members[leader].file_faults.kept.has_unused_copy, 35, "the restore leaves no second copy")?;
        s.must_converge()
    });
}

/// A server starts on files that were moved from another disk, acknowledges a write, and loses power.
/// Without the marked branch, invariant 35 fails (the files of an intact disk are valid).
#[test]
fn power_fails_after_a_start_on_moved_files() {
    scenario(&fault_free_plan(), "a start syncs the files that it finds", Invariant(35), |s| {
        let [_, follower] = s.connect_to_leader()?;
        for value in ["before the move", "after the move"] {
            s.write(value.as_bytes())?;
            s.wait_ms(200)?;
            // Each simulated start finds a copy, and each stop loses what was not synced.
            s.restart(follower)?;
            s.await_all_serving()?;
        }
        s.must_converge()
    });
}

/// Tests the simulator itself. It must not remove records that `has-journal` does not cover yet, because the server
/// could not detect that loss.
/// Without the marked branch, invariant 33 fails (acknowledged data is on disk).
#[test]
fn power_fails_again_before_a_start_has_noted_what_it_found() {
    scenario(&fault_free_plan(), "a start finds records that no note names", Invariant(33), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.wait_ms(200)?;
        s.save_file_copies(follower);
        s.send_request(set(b"lands with the crash"));
        s.until("the follower writes", |s| s.members[follower].logged_zxid > s.members[follower].durable)?;
        s.members[follower].disk.complete_write();
        s.restart(follower)?;
        s.stop(follower);
        s.inject_file_fault(follower, Some(Target::DataLogDir));
        s.boot(follower)?;
        s.must_converge()
    });
}

/// Bursts of writes use up the inodes of all members. They must free space and elect a leader again.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_burst_fills_all_disks_before_its_snapshots_are_committed() {
    let plan = Plan { disk_bytes: Some(100 << 20), disk_files: Some(10), ..fault_free_plan() };
    scenario(&plan, "a full member without a leader keeps one snapshot", Invariant(39), |s| {
        marks::switch_off("a known commit outlasts its leader"); // As after a restart without a recorded commit.
        for _ in 0..3 {
            let [leader] = s.roles();
            s.connect_to(leader)?;
            for _ in 0..30 {
                s.send_request(set(&[7; 20_000]));
                s.wait_ms(1)?;
            }
            // All members stop leading or following, so no member learns of another commit.
            s.wait_ms(3_000)?;
            s.await_all_serving()?;
        }
        s.must_converge()
    });
}

/// A follower measures its disk while a snapshot has the last inode. The snapshot then fails. The follower must notice
/// the freed inode and catch up.
/// Without the marked branch, invariant 29 fails (all members reach the same state).
#[test]
fn a_snapshot_fails_after_it_has_taken_the_last_inode() {
    let plan = Plan { disk_bytes: Some(100 << 20), disk_files: Some(14), ..fault_free_plan() };
    scenario(&plan, "the room of a discarded snapshot is measured", Invariant(29), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.members[follower].faults.snapshots_fail = true;
        while s.free_space(follower).volumes[0].free_files > 2 || s.has_ready_segment(follower) {
            s.write(b"until the journal is down to the reserve")?;
            s.wait_ms(100)?;
        }
        s.set_free_inodes(follower, 1);
        s.send_request(set(FILLS_A_SEGMENT));
        s.wait_ms(100)?;
        s.ask_for_snapshot(follower)?;
        s.until("the snapshot has a file", |s| s.members[follower].disk.open_snapshot_zxid().is_some())?;
        s.measure_free_space(follower)?;
        s.wait_ms(500)?;
        s.members[follower].faults.snapshots_fail = false;
        (0..3).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
        s.must_converge()
    });
}

/// A member with an empty disk gets many segments of data during its slow epoch write. It must keep enough free inodes
/// to catch up.
/// Without the marked branch, invariant 29 fails (all members reach the same state).
#[test]
fn a_burst_reaches_a_newcomer_while_it_writes_its_epoch() {
    let plan =
        Plan { disk_bytes: Some(100 << 20), disk_files: Some(14), doubts_empty_disks: true, ..fault_free_plan() };
    scenario(&plan, "a newcomer keeps the reserve", Invariant(29), |s| {
        let [_, follower] = s.connect_to_leader()?;
        s.stop(follower);
        s.lose_disk(follower);
        s.wait_ms(1_000)?;
        s.plan.epoch_file_us = 500_000;
        s.boot(follower)?;
        s.until("the newcomer has the data", |s| s.members[follower].logged_zxid > 0)?;
        s.wait_ms(50)?;
        (0..20).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
        s.wait_ms(5_000)?;
        s.must_converge()
    });
}

/// Tests the checker: an expiry may wait while the disk is full (20 s), but must follow within 1 s after that.
/// Without the marked branch, invariant 19 fails (sessions expire neither early nor late).
#[test]
fn a_session_expires_while_the_disk_of_a_standalone_server_is_full() {
    scenario(&voters_plan(1), "an expiry waits for room in the journal", Invariant(19), |s| {
        s.connect_with_timeout(0, 4_000)?;
        s.members[0].disk_full_until = s.now_us + 20_000_000;
        (0..4).for_each(|_| s.send_request(set(FILLS_A_SEGMENT)));
        s.wait_ms(100)?;
        s.abandon_connection();
        s.wait_ms(20_000)?;
        s.within_ms_or_violate(1_000, 19, |s| s.until("the session ends", |s| s.session_count() == 0))
    });
}

/// Tests the checker: if only the reserve is free, a new segment needs a snapshot and a purge first. An expiry may wait
/// while the disk fails every snapshot (20 s), but must follow soon after that.
#[test]
fn a_session_expires_while_snapshots_fail_at_the_reserve() {
    let plan = Plan { votes: vec![true], ..few_files() };
    scenario(&plan, "an expiry waits for the snapshot that frees room", Invariant(19), |s| {
        s.connect_with_timeout(0, 4_000)?;
        s.members[0].faults.snapshots_fail = true;
        s.set_free_inodes(0, 5);
        s.wait_ms(1_500)?; // The server measures its disk.
        (0..3).for_each(|_| s.send_request(set(FILLS_A_SEGMENT)));
        s.wait_ms(100)?;
        s.abandon_connection();
        s.wait_ms(20_000)?;
        s.members[0].faults.snapshots_fail = false;
        s.within_ms_or_violate(4_000, 19, |s| s.until("the session ends", |s| s.session_count() == 0))
    });
}

/// Shows the limit of the reserve, which covers only one snapshot (see invariant 19). A standalone server has used its
/// last inodes for a snapshot. If that snapshot is intact, the server deletes the older files and continues by itself.
/// If it is damaged, the older files must stay. Writes then wait until the operator frees inodes, and none may be lost.
#[test]
fn the_snapshot_that_used_the_reserve_of_a_standalone_server_is_damaged() {
    let plan = Plan { votes: vec![true], ..few_files() };
    for is_damaged in [false, true] {
        must_pass(&plan, |s| {
            s.connect_to(0)?;
            (0..3).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
            let newest = s.snapshot(0)?;
            s.stop(0);
            if is_damaged {
                s.members[0].disk.toggle_bit(BitFlip::Snapshot { zxid: newest.0, offset: 100, mask: 1 });
            }
            s.set_free_inodes(0, 0);
            s.boot(0)?;
            s.connect_to(0)?;
            (0..3).for_each(|_| s.send_request(set(FILLS_A_SEGMENT)));
            s.wait_ms(10_000)?;
            assert_eq!(!s.clients[CLIENT].pending.is_empty(), is_damaged, "writes wait only after the damage");
            s.plan.disk_files = s.plan.disk_files.map(|files| files + 10);
            s.within_ms_or_violate(5_000, 39, |s| s.write(b"answered after the waiting writes"))
        });
    }
}

/// A follower has one free inode when it gets a snapshot, and none for the journal after it. It must free old files and
/// rejoin.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_leaders_snapshot_takes_the_last_inode() {
    let plan = Plan {
        disk_bytes: Some(100 << 20),
        disk_files: Some(1_000),
        commit_log_count: 0,
        log_sync: false,
        ..fault_free_plan()
    };
    scenario(&plan, "a new lineage waits for its first segment", Invariant(39), |s| {
        let [leader, follower, other] = s.connect_to_leader()?;
        for _ in 0..20 {
            s.write(b"old files that a purge could free")?;
            s.snapshot(follower)?;
        }
        s.wait_ms(1_500)?;
        while s.has_ready_segment(follower) {
            s.write(b"into the spare segment")?;
            s.wait_ms(1_500)?;
        }
        s.isolate(follower);
        s.wait_ms(12_000)?;
        s.write(b"the follower misses this")?;
        // After a start from a snapshot, a leader has no transactions to send.
        [leader, other].into_iter().try_for_each(|member| s.snapshot(member).map(drop))?;
        [leader, other].into_iter().try_for_each(|member| s.restart(member))?;
        s.wait_ms(2_000)?;
        s.heal();
        s.until("the follower calls the leader", |s| s.has_quorum_link(follower))?;
        s.set_free_inodes(follower, 1);
        s.await_all_serving()?;
        s.must_converge()
    });
}

/// Tests the simulator itself. It must not destroy a disk that a pending `reconfig` to two voters needs.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn a_disk_is_lost_while_a_list_of_two_is_on_its_way() {
    scenario(&Plan { reconfigs: true, ..fault_free_plan() }, "a list on its way needs the disk", Invariant(39), |s| {
        let [leader, staying, leaving] = s.connect_to_leader()?;
        s.wait_ms(200)?;
        s.liveness.requested_voters_mask = 1 << leader | 1 << staying;
        s.send_request(reconfig(String::new(), &(leaving + 1).to_string()));
        let is_lost = s.can_lose_disk(staying);
        s.isolate(staying);
        s.wait_ms(20)?;
        s.stop(staying);
        is_lost.then(|| s.lose_disk(staying));
        s.heal();
        s.restart(leader)?;
        s.boot(staying)?;
        s.wait_ms(1_000)?;
        s.await_all_serving()
    });
}

/// Eighty snapshots fill a small disk. The purge must continue until neither data directory is low on space.
/// Without the marked branch, invariant 39 fails (a connected majority soon serves clients).
#[test]
fn old_snapshots_fill_a_disk_and_the_purge_ends_the_warning() {
    let plan = Plan { disk_bytes: Some(2 << 20), ..fault_free_plan() };
    scenario(&plan, "a purge goes on until room is ample", Invariant(39), |s| {
        let [leader] = s.connect_to_leader()?;
        for _ in 0..80 {
            s.write(&[7; 15_000])?;
            s.snapshot(leader)?;
            s.wait_ms(200)?;
        }
        s.wait_ms(5_000)?;
        match s.free_space(leader).levels(plan.segment_bytes, 15_000) {
            [Level::Ample, Level::Ample] => s.must_converge(),
            _ => Err(violation!([39], "the disk stays low on space, although old snapshots fill it")),
        }
    });
}

/// Writes until `bytes` more have been allocated on the leader's disk, not counting deletions. No member may stop
/// serving, and no write may take longer than `wait_ms_max`.
fn use_disk_space(s: &mut Script, mut bytes: u64, wait_ms_max: u64) -> Step {
    let [leader] = s.roles();
    let all_serve = |s: &Script| (0..s.members.len()).all(|member| s.serves(member));
    while bytes > 0 {
        let free = s.free_space(leader).volumes[0].free;
        s.send_request(set(&[7; 15_000]));
        s.within_ms_or_violate(wait_ms_max, 62, |s| {
            s.until("the write is answered", |s| s.clients[CLIENT].pending.is_empty() || !all_serve(s))
        })?;
        s.wait_ms(20)?;
        require(all_serve(s), 62, "a member with old files to delete stays in the quorum")?;
        bytes = bytes.saturating_sub(free.saturating_sub(s.free_space(leader).volumes[0].free));
    }
    Ok(())
}

/// A purge waits 3 s for a snapshot to be verified, while writes fill the disks. Writes may wait, but all members must
/// keep serving.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn writes_fill_all_disks_while_the_first_snapshot_is_read_back() {
    let plan = Plan { disk_bytes: Some(1 << 20), snap_count: 6, read_back_us: 3_000_000, ..fault_free_plan() };
    scenario(&plan, "a member keeps its role during a purge", Invariant(62), |s| {
        let [leader] = s.roles();
        s.connect_to(leader)?;
        use_disk_space(s, 1 << 20, 7_000)?;
        s.must_converge()
    });
}

/// The disks are full, and verifying a snapshot takes longer than `syncLimit`, so the members lose their roles. The
/// first verification must still be enough for the purge.
/// Without the marked branch, invariant 39 fails (service resumes after the faults).
#[test]
fn a_verification_on_full_disks_outlasts_the_members_roles() {
    let plan = Plan { disk_bytes: Some(100 << 20), ..fault_free_plan() };
    scenario(&plan, "a purge does not hide the wait for space", Invariant(39), |s| {
        marks::switch_off("a known commit outlasts its leader"); // As after a restart without a recorded commit.
        let members: [usize; 3] = s.roles();
        s.connect_to(members[0])?;
        for _ in 0..4 {
            (0..3).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
            members.into_iter().try_for_each(|member| s.snapshot(member).map(drop))?;
        }
        s.plan.read_back_us = 15_000_000;
        s.plan.disk_bytes = members.into_iter().map(|member| s.free_space(member).volumes[0].own).min();
        s.expiry.allow_lost_touches_until(s.now_us + FOREVER_MS * 1000);
        (0..3).for_each(|_| s.send_request(set(FILLS_A_SEGMENT)));
        let snapshot_count = |s: &Script| members.map(|it| s.members[it].disk.snapshot_zxids().len()).into_iter().max();
        let count_before = snapshot_count(s);
        s.wait_ms(14_000)?;
        assert!(!members.into_iter().any(|member| s.serves(member)), "the members still have their roles");
        s.within_ms_or_violate(5_000, 39, |s| s.until("all members have purged", |s| snapshot_count(s) < count_before))
    });
}

/// A follower is short of space, and loses its leader while it verifies a snapshot. That verification must be enough for
/// the purge, because the follower has seen the snapshot committed.
/// Without the marked branch, invariant 39 fails (service resumes after the faults).
#[test]
fn a_member_loses_its_leader_while_it_verifies_a_snapshot() {
    let plan = Plan { disk_bytes: Some(100 << 20), ..fault_free_plan() };
    scenario(&plan, "a known commit outlasts its leader", Invariant(39), |s| {
        let [leader, follower, other] = s.connect_to_leader()?;
        for _ in 0..6 {
            (0..3).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
            s.snapshot(follower)?;
        }
        s.plan.read_back_us = 5_000_000;
        s.plan.disk_bytes = Some(s.free_space(follower).volumes[0].own * 5 / 4);
        let snapshot_count = |s: &Script| s.members[follower].disk.snapshot_zxids().len();
        let count_before = snapshot_count(s);
        s.wait_ms(3_000)?;
        [leader, other].into_iter().for_each(|member| s.stop(member));
        s.within_ms_or_violate(5_000, 39, |s| s.until("the follower has purged", |s| snapshot_count(s) < count_before))
    });
}

/// Verifying new snapshots takes a minute. The purge must rely on an older, verified snapshot, so that no write waits
/// over 1 s.
/// Without the marked branch, invariant 62 fails (a short fault closes no connection).
#[test]
fn old_files_are_deleted_while_a_newer_snapshot_is_read_back() {
    let plan = Plan { disk_bytes: Some(2 << 20), snap_count: 6, ..fault_free_plan() };
    scenario(&plan, "an older whole snapshot allows a purge", Invariant(62), |s| {
        let [leader] = s.connect_to_leader()?;
        use_disk_space(s, 2 << 20, 1_000)?;
        s.plan.read_back_us = 60_000_000;
        let free = s.free_space(leader).volumes[0].free;
        use_disk_space(s, free + (100 << 10), 1_000)?;
        s.must_converge()
    });
}

const FILLS_A_SEGMENT: &[u8] = &[7; 40_000];

/// Stops a follower, deletes its segments from before the current epoch, and returns the follower.
///
/// `later` is written in the previous epoch, after the follower's only snapshot. `first` is the first write of the
/// current epoch.
fn lose_the_end_of_an_epoch(s: &mut Script, later: Option<Op>, first: Op) -> Step<usize> {
    let [_, follower, other] = s.connect_to_leader()?;
    s.write(FILLS_A_SEGMENT)?;
    s.snapshot(follower)?;
    later.into_iter().try_for_each(|op| s.request(op))?;
    s.make_leader(other)?;
    s.request(first)?;
    s.wait_ms(200)?;
    s.stop(follower);
    let (epoch, disk) = (s.epoch(), &mut s.members[follower].disk);
    for id in disk.segment_ids() {
        if disk.segment(id).and_then(|it| starts_after(id, it)).is_some_and(|zxid| Epoch::of(zxid) < epoch) {
            disk.lose_segment(id);
        }
    }
    disk.delete_snapshot(Zxid::ZERO);
    Ok(follower)
}

/// A follower loses the last segment of an epoch. The zxids show no gap, because the next epoch starts a new counter.
/// The follower must still detect the loss. Without the marked branch, it starts with a wrong tree (invariant 34) or
/// serves a stale value (invariant 2).
///
/// Both cases keep the tree's digest from revealing the loss. In the first, the next transaction is a failed write,
/// which has no digest. In the second, the lost write is below /zookeeper, which digests exclude.
#[test]
fn the_segment_between_a_snapshot_and_a_new_epoch_is_lost() {
    for (path, first, invariant) in [("/", without_digest(), 34), ("/zookeeper/quota", set(b"has a digest"), 2)] {
        scenario(&fault_free_plan(), "a new epoch hides a lost segment", Invariant(invariant), |s| {
            let later = Op::SetData { path: path.into(), data: Some(FILLS_A_SEGMENT.into()), version: -1 };
            let follower = lose_the_end_of_an_epoch(s, Some(later), first.clone())?;
            s.members[follower].has_lost_data = true;
            s.boot(follower)?;
            s.await_all_serving()?;
            s.connect_to(follower)?;
            s.within_ms_or_violate(1_000, 2, |s| s.request(Op::GetData { path: path.into(), watch: false }))
        });
    }
}

/// The first release wrote no `has-journal` files, and could purge the segment in which a snapshot ends. A member must
/// start from such a disk.
#[test]
fn the_first_release_has_purged_the_segment_that_ends_with_the_snapshot_and_its_epoch() {
    must_pass(&fault_free_plan(), |s| {
        let follower = lose_the_end_of_an_epoch(s, None, set(b"first of its epoch"))?;
        s.members[follower].epochs.progress_files = [None; 2];
        s.boot(follower)?;
        s.await_all_serving()?;
        s.restart(follower)?;
        s.must_converge()
    });
}

/// The branch that postpones a snapshot until the epoch has a transaction. The start of an epoch has no journal record,
/// so after a purge, a snapshot at that zxid could not be matched to the journal. Release 0.2 lacks this branch.
const SNAPSHOT_WAITS: &str = "a snapshot waits for the epoch's first record";

fn few_files() -> Plan {
    Plan { retain_count: 1, disk_bytes: Some(100 << 20), disk_files: Some(1_000), ..fault_free_plan() }
}

/// Makes a member run low on disk space while it leads an epoch without transactions. `first` is the first write of the
/// next epoch. Stops the member after its purge, and returns it.
fn purge_after_an_empty_epoch(s: &mut Script, first: Op) -> Step<usize> {
    let [leader, other] = s.connect_to_leader()?;
    (0..5).try_for_each(|_| s.write(FILLS_A_SEGMENT))?;
    s.make_leader(other)?;
    s.set_free_inodes(other, 2);
    s.until_mark(SNAPSHOT_WAITS)?;
    s.plan.disk_files = few_files().disk_files;
    s.wait_ms(1_500)?;
    s.make_leader(leader)?;
    s.request(first)?;
    s.wait_ms(500)?;
    s.set_free_inodes(other, 2);
    s.until("the old files are purged", |s| s.members[other].disk.snapshot(Zxid::ZERO).is_none())?;
    s.plan.disk_files = few_files().disk_files;
    s.wait_ms(500)?;
    let left = s.members[other].disk.segment_ids();
    s.stop(other);
    // Make the deletions final, because a simulated crash may bring deleted files back.
    let disk = &mut s.members[other].disk;
    disk.lose_snapshot(Zxid::ZERO);
    disk.segment_ids().into_iter().filter(|id| !left.contains(id)).for_each(|id| disk.lose_segment(id));
    Ok(other)
}

/// A write that fails, so that its transaction has no digest of the tree.
fn without_digest() -> Op {
    Op::Delete { path: "/none".into(), version: -1 }
}

/// A member purges after an epoch without transactions. It must be able to restart from the remaining files.
/// Without the marked branch, invariant 35 fails (damage is detected, and needed files are kept).
#[test]
fn a_snapshot_comes_due_in_an_epoch_without_transactions() {
    scenario(&few_files(), SNAPSHOT_WAITS, Invariant(35), |s| {
        let member = purge_after_an_empty_epoch(s, without_digest())?;
        s.boot(member)?;
        s.must_converge()
    });
}

/// A member purges as release 0.2 did, with the branch `SNAPSHOT_WAITS` off. It must restart if the next write has a
/// digest, or if the `has-journal` files are deleted.
#[test]
fn release_0_2_has_purged_all_before_the_snapshot_of_an_empty_epoch() {
    for (first, deletes_progress_files) in [(set(b"has a digest"), false), (without_digest(), true)] {
        let scripted_steps = |s: &mut Script| {
            let member = purge_after_an_empty_epoch(s, first.clone())?;
            if deletes_progress_files {
                s.members[member].epochs.progress_files = [None; 2];
            }
            s.boot(member)?;
            s.await_all_serving()?;
            s.restart(member)?;
            s.must_converge()
        };
        seeds().for_each(|seed| {
            assert_no_violation(
                marks::record(Some(SNAPSHOT_WAITS), || run_script(seed, &few_files(), &scripted_steps)).0,
            )
        });
    }
}
