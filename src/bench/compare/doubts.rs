//! Finds what the figures of a side's rounds do not show, or show wrongly.

use super::rounds::{Figure, Figures, Reports, is_generators_share};
use super::saved::Saved;
use super::side::Side;
use super::steps;
use crate::report::human_micros;

/// A round has stalled if its rate is this many times lower than usual, or its p99 this many times higher.
const STALL_FACTORS: (f64, f64) = (2.0, 10.0);

/// Adds the warnings to `run`, and marks the figures that allow no verdict.
pub(super) fn add(run: &mut Saved, side: &Side, reports: &Reports) {
    let (name, rate) = (side.name(), side.args.rate);
    if rate.is_none() && reports.has_busy_generator(side.args.threads) {
        run.warnings.push(format!("The generator was busy all the time, so {name} may be faster than this."));
    }
    let late = late_figures(&run.rounds, reports);
    if !late.is_empty() {
        run.warnings.push(format!(
            "The generator sent late, and caused much of the latency of {name}. Give it a CPU of its own with --cpu."
        ));
    }
    if !late.contains(&Figure::Rate) && rate.is_some_and(|rate| steps::is_held(reports, rate) == Some(false)) {
        run.warnings.push(format!("{name} did not keep up with --rate, so its latency grows with --duration."));
    }
    run.inconclusive.extend(late.iter().map(|figure| figure.key().to_owned()));
    if let Some((slowest_us, needed)) = side.longer_round_needed(reports) {
        run.warnings.push(format!(
            "The rounds are too short for the rate of {name}, whose slower requests take {}. Give --duration {}s.",
            human_micros(slowest_us),
            needed.as_secs()
        ));
        run.inconclusive.push(Figure::Rate.key().to_owned());
    }
    if late.is_empty() {
        run.warnings.extend(stall_warning(name, &run.rounds));
    }
}

/// The figures of which the generator's own delay is a large part.
pub(super) fn late_figures(rounds: &[Figures], reports: &Reports) -> Vec<Figure> {
    let is_late = |figure: &Figure| {
        let delay = reports.median(if figure.is_p99() { "/generator_delay/p99_us" } else { "/generator_delay/p50_us" });
        let latency = figure.typical(rounds).filter(|_| *figure != Figure::Rate);
        reports.has_late_generator() || delay.zip(latency).is_some_and(|(delay, it)| is_generators_share(delay, it))
    };
    Figure::ALL.into_iter().filter(is_late).collect()
}

/// The figures leave out the most extreme rounds, and would otherwise hide these.
pub(super) fn stall_warning(name: &str, rounds: &[Figures]) -> Option<String> {
    let usual = Figures::typical(rounds);
    let has_stalled =
        |it: &&Figures| it.ops_per_s * STALL_FACTORS.0 < usual.ops_per_s || it.p99_us > STALL_FACTORS.1 * usual.p99_us;
    let stalled = Vec::from_iter(rounds.iter().filter(has_stalled));
    let worst = stalled.iter().max_by(|a, b| (a.p99_us / a.ops_per_s).total_cmp(&(b.p99_us / b.ops_per_s)))?;
    Some(format!(
        "{name} stalled in {} of {} rounds, which its figures do not show. The worst round had {:.0}/s and a p99 of {}.",
        stalled.len(),
        rounds.len(),
        worst.ops_per_s,
        human_micros(worst.p99_us)
    ))
}
