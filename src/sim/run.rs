//! One simulation run: its options, its result, and the report of a violation.

use super::cluster::{Sabotage, Summary};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub seed: u64,
    /// The fault that a test injects to see whether the checks notice.
    pub sabotage: Option<Sabotage>,
    /// Whether to keep a trace of the last events.
    pub trace: bool,
}

/// A violated invariant.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The test that repeats the run.
    pub test: &'static str,
    pub seed: u64,
    pub step: u64,
    pub what: String,
    pub trace: Vec<String>,
}

/// An invariant, by its number in `invariants.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Invariant(pub u8);

impl Violation {
    /// The invariants that the failed check cites. A panic cites none.
    pub fn invariants(&self) -> Vec<Invariant> {
        let lists = self.what.split("(invariant").skip(1).filter_map(|rest| rest.split_once(')'));
        lists.flat_map(|(list, _)| list.split([' ', ','])).filter_map(|word| word.parse().ok().map(Invariant)).collect()
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for line in &self.trace {
            writeln!(f, "{line}")?;
        }
        let Violation { test, seed, step, what, .. } = self;
        writeln!(f, "seed {seed} broke a promise at step {step}: {what}")?;
        write!(f, "replay: RINGKEEPER_SEED={seed} cargo test --profile checked --test {test} replay -- --nocapture")
    }
}

/// Calls `run`. If it finds a violation, calls it again to get a trace.
pub(super) fn run_traced(
    options: Options,
    run: impl Fn(Options) -> Result<Summary, Violation>,
) -> Result<Summary, Box<Violation>> {
    run(options).map_err(|violation| match run(Options { trace: true, ..options }) {
        Err(traced) if traced.what == violation.what => Box::new(traced),
        // The second run must be exactly as the first. If it is not, this is a worse fault than the violation.
        other => {
            Box::new(Violation { what: format!("{}; and the replay differs: {other:?}", violation.what), ..violation })
        }
    })
}

#[test]
fn only_cited_numbers_are_invariants() {
    let of = |what: &str| Violation { test: "", seed: 0, step: 0, what: what.into(), trace: Vec::new() }.invariants();
    assert_eq!(of("0x33 is lost after 19 ms (invariant 6)"), [Invariant(6)]);
    assert_eq!(of("a digest (invariants 2, 42), at 7"), [Invariant(2), Invariant(42)]);
    assert_eq!(of("a machine panics: 33"), []);
}
