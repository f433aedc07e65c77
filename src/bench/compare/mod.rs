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
//! comparison   --against, --save and --baseline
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
mod identity;
pub mod plot;
mod ratio;
pub mod rounds;
mod saved;
mod side;
pub mod steps;
mod sweep;
mod verdict;
mod warm_up;

pub(crate) use args::CompareArgs;

use crate::{FALLBACK_CONNECTIONS, Run, endpoint, fit_connections};
use destination::Destination;
use saved::Saved;
use side::Side;

/// Runs the rounds that the options ask for, and prints the result. Files are checked before any server is contacted.
pub(crate) fn run(mut args: Run, may_use_fewer: bool) -> Result<(), String> {
    let options = &args.compare.clone();
    options.check(&args)?;
    args.args.duration = Some(options.round_duration(&args));
    let destination = options.save.as_deref().or(options.plot.as_deref()).map(Destination::check).transpose()?;
    let baseline = options.baseline.as_deref().map(Saved::read).transpose()?;
    let check_baseline = |args: &Run| baseline.as_ref().map_or(Ok(()), |it| it.check_load(&identity::of(args)?));
    // The baseline may have fallen back to fewer connections, although the command line is the same.
    if may_use_fewer
        && args.connections() > FALLBACK_CONNECTIONS
        && baseline.as_ref().is_some_and(|it| it.load.get("connections") == Some(&FALLBACK_CONNECTIONS.into()))
    {
        args.progress(&format!("using {FALLBACK_CONNECTIONS} connections, as the baseline did"));
        args.args.connections = Some(FALLBACK_CONNECTIONS);
    }
    check_baseline(&args)?;

    let mut runs = options.runs(args);
    if let Some(against) = runs.get(1) {
        endpoint::resolve(against).map_err(|why| why.replacen("--server", "--against", 1))?;
    }
    if may_use_fewer {
        fit_connections(&mut runs)?;
        check_baseline(&runs[0])?;
    }
    let mut sides = Vec::from_iter(runs.into_iter().map(Side::new));
    let outcome = sides.iter_mut().try_for_each(Side::prepare).and_then(|()| match options.sweep {
        true => sweep::run(&mut sides, options, destination),
        false => comparison::run(&mut sides, options, baseline, destination),
    });
    // Clean up every side, even after a failure.
    sides.iter_mut().map(Side::clean_up).fold(outcome, Result::and)
}

#[cfg(test)]
mod tests;
