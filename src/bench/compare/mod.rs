//! Measures a load in many short rounds, to compare two sets of servers, two benchmark runs, or several request rates.
//!
//! The public modules are shared with `benches/versus`.
//!
//! ```text
//! args         the options
//! side         one set of servers: its znodes, and one round on it
//! warm_up      load before the rounds, until the servers stop getting faster
//! rounds       the order of rounds, and their reports
//! ratio        a ratio with its confidence interval
//! verdict      which ratios are differences
//! doubts       what the figures of a side do not show
//! comparison   --against, --save, --baseline and --compare
//! search       the best of several variants, for `tune --search`
//! saved        the file of --save and --baseline
//! identity     what makes two loads the same
//! steps        the rates of a sweep
//! sweep        --sweep
//! plot         latency against load, as SVG
//! destination  an output file that is checked before the first round
//! ```

mod args;
mod comparison;
mod destination;
mod doubts;
mod identity;
pub mod plot;
mod ratio;
pub mod rounds;
mod saved;
pub mod search;
mod side;
pub mod steps;
mod sweep;
mod verdict;
mod warm_up;

pub use args::AskPlacement;
pub(crate) use args::CompareArgs;
pub use verdict::table;

use crate::{BenchCommand, Run, endpoint};
use destination::Destination;
use saved::Saved;
use side::Side;

/// Reads the file of `--baseline`, and takes from it the load options that the command line lacks.
pub(crate) fn take_baseline(args: &mut BenchCommand) -> Result<Option<Saved>, String> {
    let Some(baseline) = args.compare.baseline.as_deref().map(Saved::read).transpose()? else { return Ok(None) };
    identity::adopt(args, &baseline.load).map_err(|flag| format!("the baseline has an invalid value for --{flag}"))?;
    Ok(Some(baseline))
}

/// `--compare`.
pub(crate) fn saved_runs(args: &BenchCommand, [before, after]: &[std::path::PathBuf; 2]) -> Result<(), String> {
    args.compare.check(args)?;
    comparison::of_files(args, Saved::read(before)?, Saved::read(after)?)
}

/// Runs the rounds that the options ask for, and prints the result. Files are checked before any server is contacted.
pub(crate) fn run(args: Run, baseline: Option<Saved>) -> Result<(), String> {
    let options = &args.compare.clone();
    options.check(&args)?;
    let destination = options.save.as_deref().or(options.plot.as_deref()).map(Destination::check).transpose()?;
    baseline.iter().try_for_each(|baseline| baseline.check_load(&identity::of(&args)?))?;
    let runs = options.runs(args);
    if let Some(against) = runs.get(1) {
        endpoint::resolve(against).map_err(|why| why.replacen("--server", "--against", 1))?;
    }
    let mut sides =
        Vec::from_iter(runs.into_iter().enumerate().map(|(at, run)| Side::new(run, options.name.get(at).cloned())));
    let outcome = sides.iter_mut().try_for_each(Side::prepare).and_then(|()| match options.sweep {
        true => sweep::run(&mut sides, options, destination),
        false => comparison::run(&mut sides, options, baseline, destination),
    });
    // Clean up every side, even after a failure.
    sides.iter_mut().map(Side::clean_up).fold(outcome, Result::and)
}

#[cfg(test)]
mod tests;
