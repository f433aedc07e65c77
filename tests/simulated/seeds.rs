//! Runs the simulator over many seeds, and reports the progress.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use ringkeeper_sim::{Invariant, Sabotage, Summary, Violation};
use ringkeeper_wire::{marks, tier};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// The binary's. A simulation run allocates many small blocks.
#[global_allocator]
static ALLOCATOR: ringkeeper_sys::recycler::Recycler = ringkeeper_sys::recycler::Recycler;

/// [`ringkeeper_sim::run`] or [`ringkeeper_sim::run_alone`].
type Simulate = fn(u64, Option<Sabotage>) -> Result<Summary, Box<Violation>>;

/// After so many violations no run begins any more: one bug seldom breaks a single run.
const VIOLATIONS_MAX: usize = 20;

/// A number from the environment, if it is there.
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// Runs `RINGKEEPER_SEEDS` seeds from `RINGKEEPER_FIRST` on, on every processor. Returns their number, and the sum of
/// their summaries. By default the first tier runs 4, and the second 200. Prints the coverage marks that no seed has reached.
///
/// # Panics
/// If a simulation run broke a promise. Each such run is reported at once, and the others go on.
pub(crate) fn all(simulate: Simulate) -> (u64, Summary) {
    let count = number("RINGKEEPER_SEEDS").unwrap_or(if tier::is_second() { 200 } else { 4 });
    let first = number("RINGKEEPER_FIRST").unwrap_or(1);
    let next = AtomicU64::new(first);
    let broken = Mutex::new(Vec::new());
    let worker = || {
        let mut total = Summary::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return total;
            }
            let done = seed - first;
            if count > 1000 && done.is_multiple_of(1000) {
                eprintln!("{done} of {count} seeds");
            }
            match simulate(seed, None) {
                Ok(summary) => total += summary,
                Err(violation) => {
                    eprintln!("\n{violation}");
                    let mut broken = broken.lock().expect("nobody panics while holding it");
                    broken.push(seed);
                    if broken.len() == VIOLATIONS_MAX {
                        next.store(first + count, Ordering::Relaxed);
                    }
                }
            }
        }
    };
    let mut total = Summary::default();
    let mut unreached = marks_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let all: Vec<_> = (0..threads).map(|_| scope.spawn(|| marks::record(None, worker))).collect();
        for (summary, reached) in all.into_iter().map(|one| one.join().expect("no run panics")) {
            total += summary;
            unreached.retain(|mark| !reached.contains(mark.as_str()));
        }
    });
    println!("marks that none of {count} seeds from {first} has reached: {unreached:#?}");
    let broken = broken.into_inner().expect("nobody panics while holding it");
    assert!(broken.is_empty(), "these seeds broke a promise: {broken:?}");
    (count, total)
}

/// Repeats the simulation run of `RINGKEEPER_SEED`, or else of the first seed, and prints how it ended. `RUST_LOG`
/// shows what the servers say.
pub(crate) fn replay(simulate: Simulate) {
    let asked = number("RINGKEEPER_SEED");
    if asked.is_some() {
        let shown: Targets = std::env::var("RUST_LOG").unwrap_or_default().parse().expect("RUST_LOG is a filter");
        tracing_subscriber::registry().with(shown).with(tracing_subscriber::fmt::layer().without_time()).init();
    }
    let seed = asked.unwrap_or(1);
    match simulate(seed, None) {
        Ok(summary) => println!("seed {seed} keeps every promise: {summary:?}"),
        Err(violation) => panic!("\n{violation}"),
    }
}

/// Checks that the same seed gives the same result.
pub(crate) fn are_repeatable(simulate: Simulate) {
    for seed in 1..=tier::cases(3) {
        let results = [(); 2].map(|()| simulate(seed, None).map_err(|violation| violation.what));
        assert_eq!(results[0], results[1]);
    }
}

/// Checks that the sabotage breaks one of the invariants `by` within 500 seeds. A simulation run that another check
/// ends first does not show that these invariants are checked.
pub(crate) fn notice(simulate: Simulate, sabotage: Sabotage, by: &[u8]) {
    let mut others = Vec::new();
    for violation in (1..=500).filter_map(|seed| simulate(seed, Some(sabotage)).err()) {
        if by.iter().any(|number| violation.invariants.contains(&Invariant(*number))) {
            return;
        }
        others.push(violation.what);
    }
    panic!("{sabotage:?} broke none of the invariants {by:?} in 500 seeds; otherwise: {:?}", others.first());
}

/// The names of all coverage marks in these sources.
fn marks_in(path: &Path) -> BTreeSet<String> {
    if let Ok(entries) = path.read_dir() {
        return entries.flat_map(|entry| marks_in(&entry.unwrap().path())).collect();
    }
    let text = std::fs::read_to_string(path).ok().filter(|text| text.contains("marks::mark;")).unwrap_or_default();
    text.split("mark(\"").skip(1).filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect()
}

/// Checks that the drawn access rules expose a shard that does not apply them to writes, or to events.
pub(crate) fn notice_ignored_access_rules(simulate: Simulate) {
    for (branch, invariant) in [("the access rules judge a write", 76), ("the access rules judge an event", 77)] {
        let mut seeds_with_rules = (3..200).step_by(7);
        let violation = seeds_with_rules.find_map(|seed| marks::record(Some(branch), || simulate(seed, None)).0.err());
        let violation = violation.unwrap_or_else(|| panic!("no seed needs the branch {branch:?}"));
        assert!(violation.invariants.contains(&Invariant(invariant)), "{violation}");
    }
}
