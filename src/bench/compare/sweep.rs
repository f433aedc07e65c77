//! `--sweep`: finds each side's highest rate with a closed loop, then measures open loops at fractions of that rate.

use serde_json::{Value, json};

use ringkeeper_sys::{out, outln};

use super::destination::Destination;
use super::plot::{self, Curve, Point};
use super::rounds::{self, Figures, RATE, Reports};
use super::side::Side;
use super::{CompareArgs, identity, steps, warm_up};
use crate::report::human_micros;

/// The steps, as fractions of the highest rate.
const LOWEST_SHARE: f64 = 0.02;
const SHARES: [f64; 6] = [0.1, 0.25, 0.5, 0.7, 0.82, 0.95];

/// The rounds of one side at one rate. Without a rate, the loop is closed.
struct Step {
    side: usize,
    rate: Option<f64>,
    reports: Reports,
}

pub(super) fn run(sides: &mut [Side], options: &CompareArgs, destination: Option<Destination>) -> Result<(), String> {
    sides.iter_mut().try_for_each(warm_up::run)?;
    Side::fit_rounds_to_latency(sides);
    let rounds = sides[0].args.rounds;
    let closed = measure(sides, (0..sides.len()).map(|side| (side, None)), rounds)?;
    let highest = Vec::from_iter(closed.iter().map(|step| step.reports.median(RATE).unwrap_or_default()));
    if let Some(side) = highest.iter().position(|rate| *rate == 0.0) {
        return Err(format!("{}: most rounds had no reply; give a longer --duration", sides[side].name()));
    }
    let mut slowest_first = Vec::from_iter(0..sides.len());
    slowest_first.sort_by(|a, b| highest[*a].total_cmp(&highest[*b]));
    let limits = Vec::from_iter(slowest_first.iter().map(|side| (highest[*side], &SHARES[..])));
    let rates = steps::rates(LOWEST_SHARE * limits[0].0, &limits);
    let plan = rates.iter().flat_map(|(rate, first)| slowest_first[*first..].iter().map(|side| (*side, Some(*rate))));
    let open = measure(sides, plan, rounds)?;

    let (mut curves, mut warnings) = (Vec::new(), Vec::new());
    for (at, side) in sides.iter().enumerate() {
        let own = open.iter().filter(|step| step.side == at).filter_map(|step| Some((step.rate?, &step.reports)));
        let points = own.clone().filter_map(|(rate, reports)| steps::point(reports, rate)).collect();
        let name = side.name();
        curves.push(Curve { name: name.into(), points });
        if closed[at].reports.has_busy_generator(side.args.threads) {
            warnings.push(format!("The generator limits the highest rate of {name}. Give it more --threads and CPUs."));
        }
        let late = Vec::from_iter(own.filter(|it| it.1.has_late_generator()).map(|(rate, _)| format!("{rate}/s")));
        if !late.is_empty() {
            let rates = late.join(", ");
            warnings.push(format!("The generator sent late, and caused much of the latency of {name} at {rates}."));
        }
    }
    let (args, title) = (&sides[0].args, identity::title(&sides[0].args));
    // Draw first, because a closed standard output ends the process.
    let drawn = destination.map_or(Ok(()), |destination| destination.write(&plot::svg(&title, &curves)?));
    if args.output.json {
        let sweeps = Vec::from_iter(
            sides.iter().zip(&curves).zip(highest).map(|((side, curve), highest)| to_json(side, curve, highest)),
        );
        let load = identity::of(args)?;
        outln!("{}", json!({ "load": load, "rounds": rounds, "sweeps": sweeps, "warnings": warnings }));
    } else {
        outln!("{title}, medians of {rounds} round{}", if rounds == 1 { "" } else { "s" });
        curves.iter().zip(highest).for_each(|(curve, highest)| print(curve, highest));
        warnings.iter().for_each(|warning| outln!("note: {warning}"));
    }
    drawn.inspect(|()| options.plot.iter().for_each(|file| args.progress(&format!("drawn in {}", file.display()))))
}

/// Measures each (side, rate) of `plan` once in each round, so that a slow period cannot spoil all rounds of one step.
fn measure(
    sides: &mut [Side],
    plan: impl Iterator<Item = (usize, Option<f64>)>,
    rounds: usize,
) -> Result<Vec<Step>, String> {
    let mut steps = Vec::from_iter(plan.map(|(side, rate)| Step { side, rate, reports: Reports::default() }));
    let total = rounds * steps.len();
    for (done, (round, at)) in rounds::alternating(rounds, steps.len()).enumerate() {
        let (rate, side) = (steps[at].rate, &mut sides[steps[at].side]);
        let report = side.run_round(round, side.args.duration(), rate)?;
        let what = rate.map_or("finding the highest rate".into(), |rate| format!("sweeping at {rate}/s"));
        side.args.progress(&format!("{what}, {} of {total}, {}: {}", done + 1, side.name(), Figures::of(&report)));
        steps[at].reports.0.push(Some(report));
    }
    Ok(steps)
}

fn to_json(side: &Side, curve: &Curve, highest: f64) -> Value {
    let step = |point: &Point| {
        let [reads, writes] =
            [0, 1].map(|kind| point.p50_us[kind].map(|p50| json!({ "p50_us": p50, "p99_us": point.p99_us[kind] })));
        json!({ "rate": point.rate, "held": point.held, "reads": reads, "writes": writes })
    };
    json!({ "server": side.args.server(), "name": curve.name, "highest_ops_per_s": highest, "steps": Vec::from_iter(curve.points.iter().map(step)) })
}

fn print(curve: &Curve, highest: f64) {
    outln!("{}: at most {highest:.0} operations/s", curve.name);
    outln!("{:>12}{:>12}{:>12}{:>12}{:>12}", "rate", "reads p50", "p99", "writes p50", "p99");
    for Point { rate, held, p50_us, p99_us } in &curve.points {
        out!("{rate:>10}/s");
        for micros in [p50_us[0], p99_us[0], p50_us[1], p99_us[1]] {
            out!("{:>12}", micros.map_or("-".into(), human_micros));
        }
        outln!("{}", if *held { "" } else { "  not held" });
    }
}
