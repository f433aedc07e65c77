//! `--against`, `--save`, `--baseline` and `--compare`: measures the rounds, and prints their verdict.

use serde_json::{Map, Value, json};

use ringkeeper_sys::outln;

use super::destination::Destination;
use super::rounds::{self, Figure, Figures, Reports};
use super::saved::Saved;
use super::side::Side;
use super::verdict::{self, Finding, Pairing, Verdict};
use super::{CompareArgs, doubts, identity, warm_up};
use crate::{BenchCommand, interrupt};

/// The user is told if a difference of this factor could hide in the noise.
const VISIBLE: f64 = 1.2;

/// The comparison of a run with the servers of `--against`, or with a saved run.
struct Comparison {
    /// The figures that the verdict rests on.
    findings: Vec<Finding>,
    /// For a mixed load, the percentiles of reads and writes together. Only the JSON has them.
    pooled: Vec<Finding>,
    verdict: Verdict,
}

pub(super) fn run(
    sides: &mut [Side],
    options: &CompareArgs,
    baseline: Option<Saved>,
    destination: Option<Destination>,
) -> Result<(), String> {
    sides.iter_mut().try_for_each(warm_up::run)?;
    Side::fit_rounds_to_latency(sides);
    let reports = measure(sides, sides[0].args.rounds)?;
    let mut runs = sides.iter().zip(&reports).map(|(side, reports)| record(side, reports));
    let (run, other) = (runs.next().expect("there is a side")?, runs.next().transpose()?);
    // Save first, because a closed standard output ends the process.
    let destination = destination.filter(|_| !interrupt::is_requested());
    let saved = destination.map(|destination| destination.write(&run.to_text())).transpose();
    let reference = baseline.map(|it| (it, Pairing::Separate)).or(other.map(|it| (it, Pairing::Alternating)));
    let args = &sides[0].args;
    print(args, &identity::title(args), run, reference);
    saved?.and(options.save.as_ref()).inspect(|file| args.progress(&format!("saved as {}", file.display())));
    Ok(())
}

/// `--compare`: `after` takes the place of `--server`.
pub(super) fn of_files(args: &BenchCommand, mut before: Saved, after: Saved) -> Result<(), String> {
    // Each run may have fitted its rounds to its own latency.
    before.load.extend(after.load.get("duration").map(|duration| ("duration".to_owned(), duration.clone())));
    before.check_load(&after.load)?;
    print(args, &identity::title_of_saved(&after.load), after, Some((before, Pairing::Separate)));
    Ok(())
}

/// After an interrupt, returns the rounds that all sides have completed, if they are enough for a result.
fn measure(sides: &mut [Side], count: usize) -> Result<Vec<Reports>, String> {
    let mut reports = vec![Reports::default(); sides.len()];
    let seconds = sides.iter().map(|side| side.round_time().as_secs_f64()).sum::<f64>() * count as f64;
    sides[0].args.progress(&format!("{count} rounds take {seconds:.0} s or more"));
    for (round, at) in rounds::alternating(count, sides.len()) {
        let side = &mut sides[at];
        let report = match side.run_round(round, side.args.duration(), side.args.rate) {
            Err(_) if interrupt::is_requested() && round > 2 => {
                reports.iter_mut().for_each(|it| it.0.truncate(round - 1));
                break;
            }
            report => report?,
        };
        side.args.progress(&format!("round {round} of {count}, {}: {}", side.name(), Figures::of(&report)));
        reports[at].0.push(Some(report));
    }
    Ok(reports)
}

fn record(side: &Side, reports: &Reports) -> Result<Saved, String> {
    if reports.median("/ops") == Some(0.0) {
        return Err(format!("{}: most rounds had no reply; give a longer --duration", side.name()));
    }
    let figures = Vec::from_iter(reports.0.iter().flatten().map(Figures::of));
    let mut run = Saved::new(side.args.server(), identity::of(&side.args)?, figures);
    run.label.clone_from(&side.label);
    run.placement = side.placement();
    run.warnings.extend(warm_up::trend_warning(side.name(), &run.rounds, side.args.rate.is_some()));
    doubts::add(&mut run, side, reports);
    Ok(run)
}

fn print(args: &BenchCommand, title: &str, mut run: Saved, mut reference: Option<(Saved, Pairing)>) {
    let options = &args.compare;
    for (side, name) in [&mut run].into_iter().chain(reference.as_mut().map(|it| &mut it.0)).zip(&options.name) {
        side.label = Some(name.clone());
    }
    let comparison = reference.as_ref().map(|(other, pairing)| Comparison::of(&run, other, *pairing, options.noise()));
    let mut warnings = run.warnings.clone();
    match &reference {
        Some((other, Pairing::Alternating)) => warnings.extend(other.warnings.iter().cloned()),
        Some((baseline, Pairing::Separate)) => warnings.extend(baseline_warnings(&run, baseline)),
        None => {}
    }
    warnings.extend(comparison.iter().flat_map(Comparison::warnings));
    if interrupt::is_requested() {
        warnings.push(format!("The run was interrupted after {} rounds, and was not saved.", run.rounds.len()));
    }
    let compared = reference.as_ref().map(|it| &it.0).zip(comparison.as_ref());
    if args.output.json {
        return outln!("{}", to_json(&run, compared, &warnings));
    }
    let kind = if options.against.is_some() { "alternating rounds" } else { "rounds" };
    outln!("{title}, {} {kind}", run.rounds.len());
    match compared {
        Some((other, comparison)) => comparison.print([&run, other]),
        None => outln!("  {}: {}", run.name(), Figures::typical(&run.rounds)),
    }
    warnings.iter().for_each(|warning| outln!("note: {warning}"));
}

fn baseline_warnings(run: &Saved, baseline: &Saved) -> Vec<String> {
    let mut warnings = Vec::from_iter(baseline.warnings.iter().map(|warning| format!("In the baseline: {warning}")));
    warnings
        .push("The two runs did not alternate. A change in the machine's other work looks like a difference.".into());
    if Figure::ReadsP50.is_in(&run.rounds) && !Figure::ReadsP50.is_in(&baseline.rounds) {
        warnings
            .push("The baseline has no separate figures for reads and writes, so a change of one may not show.".into());
    }
    warnings
}

fn to_json(run: &Saved, compared: Option<(&Saved, &Comparison)>, warnings: &[String]) -> Value {
    let typical = |figure: &Figure| Some((figure.key().to_owned(), figure.typical(&run.rounds)?.into()));
    let mut value = json!({
        "server": run.server,
        "name": run.name(),
        "load": run.load,
        "rounds": run.rounds.len(),
        "figures": Map::from_iter(Figure::ALL.iter().filter_map(typical)),
    });
    if let Some((other, Comparison { findings, pooled, verdict })) = compared {
        match &other.file {
            Some(file) => value["baseline"] = file.as_str().into(),
            None => value["against"] = other.server.as_str().into(),
        }
        value["reference_name"] = other.name().into();
        for Finding { figure, theirs, ratio, noise, verdict, .. } in findings.iter().chain(pooled) {
            value["ratios"][figure.key()] = json!({
                "reference": theirs,
                "ratio": ratio.value,
                "low": ratio.low,
                "high": ratio.high,
                "noise": noise,
                "verdict": verdict,
            });
        }
        value["verdict"] = json!(verdict);
    }
    value["warnings"] = warnings.into();
    value
}

impl Comparison {
    fn of(run: &Saved, other: &Saved, pairing: Pairing, noise: f64) -> Comparison {
        let is_mixed = Figure::BY_KIND.iter().all(|it| it.is_in(&run.rounds) && it.is_in(&other.rounds));
        let (latencies, pooled): (&[_], &[_]) =
            if is_mixed { (&Figure::BY_KIND, &Figure::POOLED) } else { (&Figure::POOLED, &[]) };
        let judge = |figures: &[Figure]| {
            let mut findings = verdict::judge(&run.rounds, &other.rounds, figures, pairing, noise);
            let doubted = findings.iter_mut().filter(|it| [run, other].iter().any(|side| side.doubts(it.figure)));
            doubted.for_each(|it| it.verdict = Verdict::Inconclusive);
            findings
        };
        let findings = judge(&[&[Figure::Rate], latencies].concat());
        let pooled = judge(&[&[Figure::Rate], pooled].concat()).split_off(1);
        Comparison { verdict: verdict::overall(&findings), findings, pooled }
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.findings.iter().any(|it| it.verdict == Verdict::UnequalLoad) {
            warnings.push("The side with the higher p99 also served more. Compare p99 at one --rate.".into());
        }
        let is_vague =
            |it: &&Finding| it.verdict == Verdict::WithinNoise && it.ratio.high.max(1.0 / it.ratio.low) > VISIBLE;
        let vague = Vec::from_iter(self.findings.iter().filter(is_vague).map(|it| it.figure.name()));
        if !vague.is_empty() {
            let (percent, names) = ((VISIBLE - 1.0) * 100.0, vague.join(", "));
            warnings.push(format!(
                "The noise could hide a difference of {percent:.0} % in {names}. More --rounds narrow the intervals."
            ));
        }
        warnings
    }

    fn print(&self, sides: [&Saved; 2]) {
        let [name, reference] = sides.map(Saved::name);
        verdict::table(&self.findings, [&name, &reference]).iter().for_each(|line| outln!("{line}"));
        match self.verdict {
            Verdict::Better => outln!("verdict: {name} is better than {reference}"),
            Verdict::Worse => outln!("verdict: {name} is worse than {reference}"),
            Verdict::Mixed => outln!("verdict: {name} is partly better and partly worse than {reference}"),
            Verdict::Inconclusive => outln!("verdict: inconclusive; the notes say why"),
            Verdict::WithinNoise | Verdict::UnequalLoad => outln!("verdict: no difference beyond the noise"),
        }
        sides.iter().filter_map(|side| side.circumstances()).for_each(|line| outln!("{line}"));
    }
}
