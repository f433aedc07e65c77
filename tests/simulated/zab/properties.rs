//! Zab keeps the properties that its paper proves: one test for each, judged on histories that members make in bad nights,
//! and on one that breaks it.
//!
//! Source: Junqueira, Reed, Serafini: Zab: High-performance broadcast for primary-backup systems (DSN 2011).

use std::sync::OnceLock;

use ringkeeper_wire::base::{SplitMix64, Zxid};

use crate::deeds::{Deed, Deeds};
use crate::{paper, script};
use ringkeeper_wire::tier::cases;

/// Nights that each property is judged on.
const NIGHTS: u64 = 60;

/// A night as a story: from a seed, whatever can go wrong with three to five members and their clients.
fn night(seed: u64) -> String {
    let mut rng = SplitMix64(seed);
    let voters = *rng.pick(&[3, 3, 4, 5]);
    let mut story = format!("cluster {voters} observers={} running\n", rng.below(2));
    for _ in 0..25 {
        let member = 1 + rng.below(voters);
        let (one, other) = (1 + rng.below(voters), 1 + rng.below(voters));
        let line = match rng.below(14) {
            0 => format!("kill {member}"),
            1 | 2 => format!("start {member}"),
            3 => format!("cut {member}"),
            4 if one != other => format!("cut {one} {other}"),
            5 => "heal".to_owned(),
            6 => format!("pause {member}"),
            7 => format!("wake {member}"),
            8 => format!("stall {member}"),
            9 => format!("land {member}"),
            10 => format!("run {} ms", 50 * (1 + rng.below(100))),
            _ => format!("connect {member}\ncreate {member} /{} x{}", rng.next_u64(), 1 + rng.below(9)),
        };
        story += &(line + "\nrun 100 ms\n");
    }
    let everybody = (1..=voters).map(|member| member.to_string()).collect::<Vec<_>>().join(" ");
    story += &format!("heal\nland {everybody}\nstart {everybody}\n");
    (1..=voters).for_each(|member| story += &format!("wake {member}\n"));
    story + "run 20000 ms\nconnect 1\nrun\ncreate 1 /last\nrun\n"
}

/// What happened in all of them.
fn nights() -> &'static [Deeds] {
    static NIGHTS_OF: OnceLock<Vec<Deeds>> = OnceLock::new();
    NIGHTS_OF.get_or_init(|| (0..cases(NIGHTS)).map(|seed| script::play(&night(seed)).1).collect())
}

/// Every night keeps the property, and this history does not.
fn holds(property: fn(&[Deed]) -> Result<(), String>, broken: &[Deed]) {
    for (seed, deeds) in nights().iter().enumerate() {
        property(&deeds.list).unwrap_or_else(|why| panic!("night {seed}: {why}"));
    }
    property(broken).expect_err("this history breaks it");
}

fn txn(epoch: i64, counter: i64) -> (Zxid, u32) {
    (Zxid(epoch << 32 | counter), 7)
}

/// Member `by`, in its first life, proposes this.
fn sends(by: usize, txn: (Zxid, u32)) -> Deed {
    Deed::Broadcast { by: (by, 1), txn }
}

fn delivers(by: usize, txn: (Zxid, u32)) -> Deed {
    Deed::Deliver { by: (by, 1), txn }
}

#[test]
fn the_nights_are_worth_judging() {
    let count = |is_such: fn(&Deed) -> bool| {
        nights().iter().map(|deeds| deeds.list.iter().filter(|deed| is_such(deed)).count()).collect::<Vec<_>>()
    };
    let delivered = count(|deed| matches!(deed, Deed::Deliver { .. }));
    assert!(delivered.iter().all(|count| *count > 0), "in each the last client is served: {delivered:?}");
    assert!(count(|deed| matches!(deed, Deed::Lead { .. })).iter().sum::<usize>() as u64 > 2 * cases(NIGHTS));
}

#[test]
fn integrity() {
    holds(paper::integrity, &[sends(1, txn(1, 1)), delivers(2, (txn(1, 1).0, 8))]);
}

#[test]
fn total_order() {
    let (a, b) = (txn(1, 1), txn(1, 2));
    holds(paper::total_order, &[delivers(1, a), delivers(1, b), delivers(2, b), delivers(2, a)]);
}

#[test]
fn agreement() {
    let (a, b) = (txn(1, 1), txn(2, 1));
    holds(paper::agreement, &[delivers(1, a), delivers(2, b)]);
}

#[test]
fn local_primary_order() {
    let (a, b) = (txn(1, 1), txn(1, 2));
    holds(paper::local_primary_order, &[sends(1, a), sends(1, b), delivers(2, b)]);
}

#[test]
fn global_primary_order() {
    holds(paper::global_primary_order, &[delivers(3, txn(2, 1)), delivers(3, txn(1, 1))]);
}

#[test]
fn primary_integrity() {
    let (a, b) = (txn(1, 1), txn(2, 1));
    holds(paper::primary_integrity, &[sends(1, a), delivers(1, a), sends(2, b), delivers(2, a)]);
}

#[test]
fn an_epoch_has_one_leader() {
    let leads = |by| Deed::Lead { by: (by, 1), epoch: 1 };
    holds(paper::one_leader_in_an_epoch, &[leads(1), leads(2)]);
}

#[test]
fn a_promise_is_kept() {
    let promises = |epoch| Deed::Promise { member: 1, epoch };
    holds(paper::promises_are_kept, &[promises(2), promises(1)]);
}

#[test]
fn what_is_delivered_is_on_the_disks_of_a_quorum() {
    for (seed, deeds) in nights().iter().enumerate() {
        paper::a_quorum_has_it_on_disk(deeds).unwrap_or_else(|why| panic!("night {seed}: {why}"));
    }
    let mut broken = Deeds::new(3);
    broken.list = vec![Deed::Disk { member: 1, last: txn(1, 1).0 }, delivers(1, txn(1, 1))];
    paper::a_quorum_has_it_on_disk(&broken).expect_err("one disk of three is no quorum");
}

#[test]
fn a_night_that_breaks_one_is_noticed() {
    let mut broken = Deeds::new(3);
    broken.list = vec![delivers(1, txn(1, 1))];
    paper::judge(&broken).expect_err("nobody has broadcast it");
    nights().iter().for_each(|deeds| paper::judge(deeds).expect("each holds by itself"));
}
