//! Scenarios: scripted simulations that reproduce rare bugs, with all checks enabled. `script.rs` has the steps.
//!
//! The fix for such a bug is a *marked branch*: code in the server or in a checker that has a mark in its condition
//! (`ringkeeper_wire::marks`). The name of a mark is only a label to search for. With the branch on, the script must
//! reach the mark and pass all checks. With the branch off, it must violate the given invariant. Settings and requests
//! are fixed: the seed decides only how long messages and disks take.
//!
//! The simulator's checks run during every step, so a script needs no assertion of its own. In the names of tests, a
//! *holder* is a client whose session could hold a lock.

mod access;
mod disks;
mod elections;
mod evictions;
mod graphs;
mod hiccups;
mod history;
mod links;
mod memory;
mod one_member;
mod passwords;
mod promises;
mod reconfigurations;
mod recovery;
mod rollbacks;
mod round_trips;
mod script;
mod sessions;
mod turns;

use ringkeeper_wire::{marks, tier};

use self::script::{Script, Step};
use super::plan::Plan;
use crate::run::{Invariant, Options, Violation};

fn seeds() -> std::ops::RangeInclusive<u64> {
    1..=tier::cases(5)
}

/// Three voters with ZooKeeper's usual settings, and no fault.
fn fault_free_plan() -> Plan {
    Plan {
        is_scripted: true,
        reload_us: Some(100_000),
        votes: vec![true; 3],
        shard_count: 1,
        client_count: 2,
        tick_ms: 2_000,
        init_limit: 10,
        sync_limit: 5,
        reap_interval_ms: 60_000,
        snap_count: 100_000,
        retain_count: 3,
        mail_lag_us: 20,
        net_delay_us: 200,
        peer_delay_us: 200,
        disk_delay_us: 300,
        wire_bytes_max: 16 << 20,
        leader_serves: true,
        commit_log_count: 500,
        log_sync: true,
        observers_log: true,
        epoch_txns_max: u32::MAX,
        segment_bytes: 32 << 10,
        fault_interval_us: 800_000,
        record_bytes_max: 2 << 20,
        is_numbered: true,
        backs_off: true,
        vote_again_ms: 60_000,
        ..Plan::default()
    }
}

fn voters_plan(count: usize) -> Plan {
    Plan { votes: vec![true; count], ..fault_free_plan() }
}

/// Three voters, and member 3 as an observer.
fn observer_plan() -> Plan {
    Plan { votes: vec![true, true, true, false], ..fault_free_plan() }
}

fn snapshot_plan() -> Plan {
    Plan { snapshots_only: true, ..fault_free_plan() }
}

/// Member 0 is the preferred leader.
fn priority_plan() -> Plan {
    Plan { priority_member: Some(0), ..fault_free_plan() }
}

/// Starts the members and runs the script. Returns the violation, if there is one.
fn run_script(seed: u64, plan: &Plan, scripted_steps: &impl Fn(&mut Script) -> Step) -> Option<Violation> {
    let world = Script::new(Options { seed, sabotage: None, trace: true }, |_| plan.clone());
    world.run_steps("none", |s| s.start_all().and_then(|()| scripted_steps(s))).err()
}

/// Panics with the trace if there is a violation.
#[track_caller]
fn assert_no_violation(violation: Option<Violation>) {
    if let Some(Violation { seed, what, trace, .. }) = violation {
        panic!("{}\nseed {seed}: {what}", trace.join("\n"));
    }
}

/// Runs a script that has no marked branch. It must pass for each seed.
#[track_caller]
fn must_pass(plan: &Plan, scripted_steps: impl Fn(&mut Script) -> Step) {
    for seed in seeds() {
        assert_no_violation(run_script(seed, plan, &scripted_steps));
    }
}

/// Runs `scripted_steps` for each seed. The script must pass with the branch `mark` on. In the second test tier
/// (`tests/README.md`), it must also violate `violated_without_mark` with the branch off.
#[track_caller]
fn scenario(
    plan: &Plan,
    mark: &'static str,
    violated_without_mark: Invariant,
    scripted_steps: impl Fn(&mut Script) -> Step,
) {
    for seed in seeds() {
        let (violation, reached) = marks::record(None, || run_script(seed, plan, &scripted_steps));
        assert_no_violation(violation);
        assert!(reached.contains(mark), "seed {seed}: the script does not reach its mark, only {reached:?}");
        // The generator of random requests sets this mark.
        assert!(!reached.contains("the workload is drawn"), "the script depends on the workload");
        if !tier::is_second() {
            continue;
        }
        let (Some(violation), _) = marks::record(Some(mark), || run_script(seed, plan, &scripted_steps)) else {
            panic!("seed {seed}: the script breaks nothing without its branch");
        };
        assert!(
            violation.invariants.contains(&violated_without_mark),
            "seed {seed}: without its branch: {}",
            violation.what
        );
    }
}
