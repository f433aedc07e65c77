//! Simulation of a standalone server: a fixed set of seeds in every test run, and the proof that the checks can fail.
//!
//! `RINGKEEPER_SEEDS` sets how many, `RINGKEEPER_FIRST` where they begin. `RINGKEEPER_SEED=n cargo test
//! --test simulated standalone_simulation::replay -- --nocapture` repeats one simulation run.

use ringkeeper_sim::{Sabotage, run_alone};

use crate::seeds;

#[test]
fn no_seed_breaks_a_promise() {
    let (count, total) = seeds::all(run_alone);
    println!(
        "simulation: {count} seeds, {} ops, {} crashes, no violation ({} watch events, {} transactions, {} snapshots, \
         {} expired sessions, {} damaged disks refused)",
        total.replies,
        total.crashes,
        total.events,
        total.transactions,
        total.snapshots,
        total.expired,
        total.refused_boots
    );
    // A world in which nothing happens keeps every promise.
    assert!(total.replies > count * 50 && total.events > count && total.transactions > count * 30);
    assert!(count < 50 || (total.crashes > count / 2 && total.snapshots > count / 2 && total.expired > count / 2));
    assert!(count < 200 || total.refused_boots > count / 50);
}

#[test]
fn replay() {
    seeds::replay(run_alone);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    seeds::are_repeatable(run_alone);
}

#[test]
fn an_acknowledgement_before_the_disk_is_noticed() {
    seeds::notice(run_alone, Sabotage::AckBeforeDisk, &[33]);
}

/// Either a reply is missing or the journal behind a snapshot: both are promises of what was on disk.
#[test]
#[ignore = "long"]
fn a_disk_that_lies_is_noticed() {
    seeds::notice(run_alone, Sabotage::LyingDisk, &[33]);
}

#[test]
#[ignore = "long"]
fn a_segment_that_is_packed_too_early_is_noticed() {
    seeds::notice(run_alone, Sabotage::PacksTooEarly, &[33]);
}

#[test]
#[ignore = "long"]
fn a_watch_event_after_its_reply_is_noticed() {
    seeds::notice(run_alone, Sabotage::EventAfterReply, &[9, 10]);
}

#[test]
#[ignore = "long"]
fn a_quota_that_is_not_enforced_is_noticed() {
    seeds::notice(run_alone, Sabotage::QuotaIgnored, &[1]);
}

#[test]
#[ignore = "long"]
fn a_tree_that_outgrows_its_limit_is_noticed() {
    seeds::notice(run_alone, Sabotage::TreeWithoutLimit, &[52]);
}

#[test]
#[ignore = "long"]
fn a_shard_that_answers_without_a_look_at_what_is_committed_is_noticed() {
    seeds::notice(run_alone, Sabotage::LooksTooLate, &[61]);
}

#[test]
#[ignore = "long"]
fn ignored_access_rules_are_noticed() {
    seeds::notice_ignored_access_rules(run_alone);
}
