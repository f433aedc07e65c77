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
    /// The number of simulated events up to the violation.
    pub step: u64,
    /// The invariants that the failed check cites. A panic cites none.
    pub invariants: Vec<Invariant>,
    pub what: String,
    pub trace: Vec<String>,
}

/// An invariant, by its number in `invariants.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Invariant(pub u8);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for line in &self.trace {
            writeln!(f, "{line}")?;
        }
        let Violation { test, seed, step, what, .. } = self;
        writeln!(f, "seed {seed} broke a promise at step {step}: {what}")?;
        let module = if *test == "simulation" { "standalone_simulation" } else { test };
        write!(f, "replay: RINGKEEPER_SEED={seed} cargo test --test simulated {module}::replay -- --nocapture")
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
