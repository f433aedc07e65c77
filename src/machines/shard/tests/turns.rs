//! Tests that the longest turn does not grow when a workload becomes four times as large. The tests count the work
//! done, not its estimated cost. The server's `sockets/tests.rs` and the replica's `turns.rs` cover other workloads.

use ringkeeper_state::mail::{SurveyKind, ToShard};
use ringkeeper_wire::base::{ConnId, SessionId};

use super::rig::*;
use super::watches::fan_out;
use super::words::with_watches;
use crate::shard::Lists;

/// `turns` runs a workload of the given size, and returns the work done in each turn.
#[track_caller]
fn assert_bounded(size: usize, turns: impl Fn(&mut Rig, usize) -> Vec<usize>) {
    let [small, large] = [size, 4 * size].map(|size| turns(&mut Rig::new(), size));
    assert!(large.iter().sum::<usize>() > 3 * small.iter().sum::<usize>(), "the whole work grows");
    let [small, large] = [small, large].map(|turns| turns.into_iter().max().unwrap());
    assert!(large <= small + small / 10, "the longest turn grows from {small} to {large}");
}

/// Ends turns while work is left. `work` returns what was done since its last call.
fn each_turn(rig: &mut Rig, mut work: impl FnMut(&mut Rig) -> usize) -> Vec<usize> {
    let mut turns = Vec::new();
    while turns.is_empty() || rig.shard.has_left() {
        rig.shard.on_turn_end(rig.now, &mut rig.out);
        turns.push(work(rig));
    }
    turns
}

fn output_bytes(rig: &mut Rig, conns: &[ConnId]) -> Vec<usize> {
    each_turn(rig, |rig| conns.iter().map(|conn| rig.output(*conn).len()).sum())
}

fn changes_of(rig: &mut Rig, mut last: usize, count: impl Fn(&Rig) -> usize) -> Vec<usize> {
    each_turn(rig, |rig| std::mem::replace(&mut last, count(rig)).abs_diff(last))
}

fn listed(rig: &mut Rig, kind: SurveyKind) -> Vec<usize> {
    let mut lists = Lists::begin(&mut rig.shard, kind);
    let mut turns = Vec::new();
    while let Some(cursor) = lists.cursor() {
        let before = lists.line_count();
        rig.end_turn();
        lists.add(cursor.copy_slice(&mut rig.shard));
        turns.push((lists.line_count() - before) as usize);
    }
    turns
}

#[test]
fn watch_events() {
    assert_bounded(300, |rig, count| {
        let watchers = fan_out(rig, count);
        output_bytes(rig, &watchers)
    });
}

#[test]
fn events_keep_pace_with_a_commit_in_every_turn() {
    const BURST: usize = 300;
    let mut rig = Rig::new();
    let watchers = fan_out(&mut rig, BURST);
    let mut waiting = BURST * BURST;
    for turn in 0..10 {
        let entries = (0..BURST).map(|it| rig.entry(SessionId(1), &create(&format!("/p/{turn}-{it}"), b""), None));
        let batch = ToShard::Batch(entries.collect());
        rig.shard.on_mail(batch, rig.now, &mut rig.out);
        rig.shard.on_turn_end(rig.now, &mut rig.out);
        waiting += BURST * BURST;
        waiting -= watchers.iter().map(|conn| frames(&rig.output(*conn)).len()).sum::<usize>();
        assert!(waiting <= 2 * BURST * BURST, "{waiting} events wait after turn {turn}");
    }
}

#[test]
fn pipelined_reads() {
    assert_bounded(5_000, |rig, count| {
        let conn = rig.connect();
        rig.shard.on_bytes(conn, &get_data(1, "/", false).repeat(count), rig.now, &mut rig.out);
        output_bytes(rig, &[conn])
    });
}

#[test]
fn reads_of_large_values() {
    assert_bounded(10, |rig, count| {
        rig.commit(&create("/large", &[0; 200_000]));
        let readers = Vec::from_iter((0..count).map(|_| rig.connect()));
        for conn in &readers {
            rig.shard.on_bytes(*conn, &get_data(1, "/large", false), rig.now, &mut rig.out);
        }
        output_bytes(rig, &readers)
    });
}

fn restore(count: usize) -> Vec<u8> {
    set_watches(0, (0..count).map(|number| format!("/{number}")))
}

#[test]
fn no_commit_can_come_between_a_few_restored_watches() {
    let (mut rig, conn) = Rig::connected_with(|it| (it.turn_nanos, it.visit_nanos) = (100, 10_000));
    rig.shard.on_bytes(conn, &restore(100), rig.now, &mut rig.out);
    let turns = changes_of(&mut rig, 0, |rig| rig.shard.clients.watches.watch_count());
    assert_eq!(turns.into_iter().max(), Some(100));
}

#[test]
fn watches_of_a_client_that_has_reconnected() {
    assert_bounded(5_000, |rig, count| {
        let conn = rig.connect();
        rig.shard.on_bytes(conn, &restore(count), rig.now, &mut rig.out);
        changes_of(rig, 0, |rig| rig.shard.clients.watches.watch_count())
    });
}

#[test]
fn watches_of_a_closed_connection() {
    assert_bounded(3_000, |rig, count| {
        let [conn, _] = with_watches(rig, count);
        rig.shard.on_hangup(conn, &mut rig.out);
        changes_of(rig, count, |rig| rig.shard.clients.watches.forgotten_count())
    });
}

#[test]
fn lists_of_watches() {
    for kind in [SurveyKind::WatchSummary, SurveyKind::Watches] {
        assert_bounded(3_000, |rig, count| {
            with_watches(rig, count);
            listed(rig, kind)
        });
    }
}

#[test]
fn lists_of_connections() {
    for kind in [SurveyKind::Connections { secure: false }, SurveyKind::Dump] {
        assert_bounded(2_000, |rig, count| {
            (0..count).for_each(|_| _ = rig.accept());
            listed(rig, kind)
        });
    }
}
