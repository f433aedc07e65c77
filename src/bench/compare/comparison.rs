//! `--against`, `--save` and `--baseline`: measures the rounds, and prints their verdict.

use serde_json::{Value, json};

use ringkeeper_sys::outln;

use super::destination::Destination;
use super::rounds::{self, Figures, Reports};
use super::saved::Saved;
use super::side::Side;
use super::verdict::{self, Finding, Pairing, Verdict};
use super::{CompareArgs, identity, ratio, steps, warm_up};
use crate::report::human_micros;

/// The names of the three figures, as (text, JSON key).
const FIGURES: [(&str, &str); 3] = [("rate", "ops_per_s"), ("p50", "p50_us"), ("p99", "p99_us")];
/// The user is told if a difference of this factor could hide in the noise.
const VISIBLE: f64 = 1.2;

/// The comparison with the servers of `--against`, or with the file of `--baseline`.
struct Comparison {
    reference: String,
    findings: [Finding; 3],
    verdict: Verdict,
}

pub(super) fn run(
    sides: &mut [Side],
    options: &CompareArgs,
    baseline: Option<Saved>,
    destination: Option<Destination>,
) -> Result<(), String> {
    sides.iter_mut().try_for_each(warm_up::run)?;
    let reports = measure(sides, sides[0].args.rounds)?;
    let figures = Vec::from_iter(reports.iter().map(|it| Vec::from_iter(it.0.iter().flatten().map(Figures::of))));
    let mut warnings = Vec::new();
    for ((side, reports), figures) in sides.iter().zip(&reports).zip(&figures) {
        if reports.median("/ops") == Some(0.0) {
            return Err(format!("{}: most rounds had no reply; give a longer --duration", side.name()));
        }
        warnings.extend(warm_up::trend_warning(side.name(), figures, side.args.rate.is_some()));
        warnings.extend(limit_warnings(side, reports));
    }
    let (args, load) = (&sides[0].args, identity::of(&sides[0].args)?);
    let run = Saved::new(args.server(), load, figures[0].clone(), warnings.clone());
    // Save first, because a closed standard output ends the process.
    let saved = destination.map_or(Ok(()), |destination| destination.write(&run.to_text()));

    let reference = match (&baseline, sides.get(1)) {
        (Some(baseline), _) => Some((baseline.name.as_str(), &baseline.rounds, Pairing::Separate)),
        (None, other) => other.map(|other| (other.name(), &figures[1], Pairing::Alternating)),
    };
    let comparison = reference.map(|(name, rounds, pairing)| {
        let findings = verdict::judge(&run.rounds, rounds, pairing, options.noise());
        let verdict = verdict::overall(findings.each_ref().map(|it| it.verdict));
        Comparison { reference: name.into(), findings, verdict }
    });
    if let Some(baseline) = &baseline {
        warnings.extend(baseline.warnings.iter().map(|warning| format!("In the baseline: {warning}")));
        warnings.push(
            "The two runs did not alternate. A change in the machine's other work looks like a difference.".into(),
        );
    }
    warnings.extend(comparison.iter().flat_map(Comparison::warnings));
    if args.output.json {
        outln!("{}", to_json(&run, options, comparison.as_ref(), &warnings));
    } else {
        let kind = if sides.len() > 1 { "alternating rounds" } else { "rounds" };
        outln!("{}, {} {kind}", identity::title(args), run.rounds.len());
        match &comparison {
            Some(comparison) => comparison.print(args.server()),
            None => outln!("  {}: {}", args.server(), typical(&run.rounds)),
        }
        warnings.iter().for_each(|warning| outln!("note: {warning}"));
    }
    saved.inspect(|()| options.save.iter().for_each(|file| args.progress(&format!("saved as {}", file.display()))))
}

fn measure(sides: &mut [Side], count: usize) -> Result<Vec<Reports>, String> {
    let mut reports = vec![Reports::default(); sides.len()];
    let seconds = sides[0].round_time().as_secs_f64() * (count * sides.len()) as f64;
    sides[0].args.progress(&format!("{count} rounds take {seconds:.0} s or more"));
    for (round, at) in rounds::alternating(count, sides.len()) {
        let side = &mut sides[at];
        let report = side.run_round(side.args.duration(), side.args.rate)?;
        side.args.progress(&format!("round {round} of {count}, {}: {}", side.name(), Figures::of(&report)));
        reports[at].0.push(Some(report));
    }
    Ok(reports)
}

/// Warnings that the figures show a limit of the generator, or an overload.
fn limit_warnings(side: &Side, reports: &Reports) -> Vec<String> {
    let (name, rate) = (side.name(), side.args.rate);
    let mut warnings = Vec::new();
    if rate.is_none() && reports.has_busy_generator(side.args.threads) {
        warnings.push(format!("The generator was busy all the time, so {name} may be faster than this."));
    }
    if reports.has_late_generator() {
        warnings.push(format!("The generator sent late, and caused much of the latency of {name}."));
    }
    if rate.is_some_and(|rate| steps::is_held(reports, rate) == Some(false)) {
        warnings.push(format!("{name} did not keep up with --rate, so its latency grows with --duration."));
    }
    warnings
}

fn typical(rounds: &[Figures]) -> Figures {
    let of = |read: fn(&Figures) -> f64| {
        ratio::typical(&Vec::from_iter(rounds.iter().map(read))).expect("two rounds or more")
    };
    Figures { ops_per_s: of(|it| it.ops_per_s), p50_us: of(|it| it.p50_us), p99_us: of(|it| it.p99_us) }
}

fn to_json(run: &Saved, options: &CompareArgs, comparison: Option<&Comparison>, warnings: &[String]) -> Value {
    let mut value =
        json!({ "server": run.server, "load": run.load, "rounds": run.rounds.len(), "figures": typical(&run.rounds) });
    if let Some(Comparison { reference, findings, verdict }) = comparison {
        value[if options.against.is_some() { "against" } else { "baseline" }] = reference.as_str().into();
        for ((_, key), Finding { theirs, ratio, noise, verdict, .. }) in FIGURES.iter().zip(findings) {
            value["ratios"][key] = json!({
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
    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.findings[2].verdict == Verdict::UnequalLoad {
            warnings.push("The side with the higher p99 also served more. Compare p99 at one --rate.".into());
        }
        let is_vague =
            |it: &Finding| it.verdict == Verdict::WithinNoise && it.ratio.high.max(1.0 / it.ratio.low) > VISIBLE;
        let vague = Vec::from_iter(FIGURES.iter().zip(&self.findings).filter(|it| is_vague(it.1)).map(|it| it.0.0));
        if !vague.is_empty() {
            let (percent, names) = ((VISIBLE - 1.0) * 100.0, vague.join(", "));
            warnings.push(format!(
                "The noise could hide a difference of {percent:.0} % in {names}. More --rounds narrow the intervals."
            ));
        }
        warnings
    }

    fn print(&self, server: &str) {
        let reference = &self.reference;
        let [left, right] = [server, reference].map(|name| name.chars().count().max(10));
        let interval = format!("{:.0} % interval", (1.0 - verdict::RISK) * 100.0);
        outln!("        {server:>left$}  {reference:>right$}  ratio  {interval}");
        for ((name, _), Finding { ours, theirs, ratio, verdict, .. }) in FIGURES.iter().zip(&self.findings) {
            let show = |value: &f64| if *name == "rate" { format!("{value:.0}/s") } else { human_micros(*value) };
            let (ours, theirs) = (show(ours), show(theirs));
            // Show at least two significant digits. Outliers can make the upper bound huge, so print that as "any".
            let digits = (1.0 - ratio.value.log10().floor()).clamp(2.0, 5.0) as usize;
            let high = if ratio.high < 1e4 { format!("{:.digits$}", ratio.high) } else { "any".into() };
            let interval = format!("{:.digits$} to {high}", ratio.low);
            let words = match verdict {
                Verdict::Better => "better",
                Verdict::Worse => "worse",
                Verdict::UnequalLoad => "not comparable",
                Verdict::WithinNoise | Verdict::Mixed => "within the noise",
            };
            outln!("  {name:<4}  {ours:>left$}  {theirs:>right$}  {:>5.digits$}  {interval:<13}  {words}", ratio.value);
        }
        match self.verdict {
            Verdict::Better => outln!("verdict: {server} is better than {reference}"),
            Verdict::Worse => outln!("verdict: {server} is worse than {reference}"),
            Verdict::Mixed => outln!("verdict: {server} is partly better and partly worse than {reference}"),
            Verdict::WithinNoise | Verdict::UnequalLoad => outln!("verdict: no difference beyond the noise"),
        }
    }
}
