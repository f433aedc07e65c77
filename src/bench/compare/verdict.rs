//! Decides which ratios are real differences.

use serde::Serialize;

use super::ratio::{self, Ratio};
use super::rounds::{Figure, Figures};
use crate::report::human_micros;

/// The probability that any interval misses its true ratio. The intervals share it equally (Bonferroni).
const RISK: f64 = 0.05;

/// Whether the rounds of the two sides took turns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Pairing {
    Alternating,
    Separate,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Better,
    Worse,
    WithinNoise,
    /// Only for p99: it is higher on the side that has also served more requests.
    UnequalLoad,
    /// Only for the whole comparison: one figure is better, and another is worse.
    Mixed,
    /// The measurement was at fault, so its figure says too little about the servers.
    Inconclusive,
}

/// The comparison of one figure.
#[derive(Debug)]
pub struct Finding {
    pub(super) figure: Figure,
    pub(super) ours: f64,
    pub(super) theirs: f64,
    pub(super) ratio: Ratio,
    /// The noise threshold, as a fraction.
    pub(super) noise: f64,
    pub(super) verdict: Verdict,
}

/// Compares the `figures`. Each side needs them all, in at least two rounds.
pub(super) fn judge(
    ours: &[Figures],
    theirs: &[Figures],
    figures: &[Figure],
    pairing: Pairing,
    noise: f64,
) -> Vec<Finding> {
    let find = |&figure: &Figure| {
        let estimate = match pairing {
            Pairing::Separate => Ratio::between_runs,
            Pairing::Alternating if ours.iter().chain(theirs).all(|it| figure.of(it).is_some()) => Ratio::paired,
            Pairing::Alternating => Ratio::unpaired,
        };
        let [ours, theirs] = [ours, theirs].map(|rounds| figure.each(rounds));
        let ratio = estimate(&ours, &theirs, RISK / figures.len() as f64).expect("two rounds or more");
        // The tails of two identical processes differ more than their medians.
        let noise = if figure.is_p99() { 2.0 * noise } else { noise };
        let (is_higher, is_lower) = (ratio.low > 1.0 + noise, ratio.high < 1.0 / (1.0 + noise));
        let verdict = match () {
            () if !is_higher && !is_lower => Verdict::WithinNoise,
            () if is_higher == (figure == Figure::Rate) => Verdict::Better,
            () => Verdict::Worse,
        };
        let [ours, theirs] = [ours, theirs].map(|values| ratio::typical(&values).expect("two rounds or more"));
        Finding { figure, ours, theirs, ratio, noise, verdict }
    };
    let mut findings = Vec::from_iter(figures.iter().map(find));
    // In a closed loop the faster side gets more load. That alone can lengthen its tail, for example if it exhausts a
    // virtual machine's quota. Such stalls recur in every round, so trimming does not remove them.
    let rate = findings.iter().find(|it| it.figure == Figure::Rate).map(|it| it.verdict);
    for tail in findings.iter_mut().filter(|it| it.figure.is_p99()) {
        if matches!(
            (rate, tail.verdict),
            (Some(Verdict::Better), Verdict::Worse) | (Some(Verdict::Worse), Verdict::Better)
        ) {
            tail.verdict = Verdict::UnequalLoad;
        }
    }
    findings
}

pub(super) fn overall(findings: &[Finding]) -> Verdict {
    let has = |verdict| findings.iter().any(|it| it.verdict == verdict);
    match (has(Verdict::Better), has(Verdict::Worse)) {
        (true, true) => Verdict::Mixed,
        (true, false) => Verdict::Better,
        (false, true) => Verdict::Worse,
        (false, false) if has(Verdict::Inconclusive) => Verdict::Inconclusive,
        (false, false) => Verdict::WithinNoise,
    }
}

/// The lines of a table with a row for each finding. `names` has the headings of the two sides.
pub fn table(findings: &[Finding], names: [&str; 2]) -> Vec<String> {
    let first = findings.iter().map(|it| it.figure.name().len()).max().unwrap_or(0);
    let ([server, reference], [left, right]) = (names, names.map(|name| name.chars().count().max(10)));
    let percent = (1.0 - RISK) * 100.0;
    let row = |Finding { figure, ours, theirs, ratio, verdict, .. }: &Finding| {
        let show = |value: &f64| if *figure == Figure::Rate { format!("{value:.0}/s") } else { human_micros(*value) };
        let (name, ours, theirs) = (figure.name(), show(ours), show(theirs));
        // Show at least two significant digits. Outliers can make the upper bound huge, so print that as "any".
        let digits = (1.0 - ratio.value.log10().floor()).clamp(2.0, 5.0) as usize;
        let high = if ratio.high < 1e4 { format!("{:.digits$}", ratio.high) } else { "any".into() };
        let interval = format!("{:.digits$} to {high}", ratio.low);
        let words = match verdict {
            Verdict::Better => "better",
            Verdict::Worse => "worse",
            Verdict::UnequalLoad => "not comparable",
            Verdict::Inconclusive => "inconclusive",
            Verdict::WithinNoise | Verdict::Mixed => "within the noise",
        };
        format!(
            "  {name:<first$}  {ours:>left$}  {theirs:>right$}  {:>5.digits$}  {interval:<13}  {words}",
            ratio.value
        )
    };
    let heading = format!("  {:first$}  {server:>left$}  {reference:>right$}  ratio  {percent:.0} % interval", "");
    [heading].into_iter().chain(findings.iter().map(row)).collect()
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::super::rounds::{Percentiles, alternating};
    use super::*;

    const ROUNDS: usize = 21;
    const RUNS: u64 = 400;
    const POOLED: &[Figure] = &[Figure::Rate, Figure::P50, Figure::P99];
    const ROUND: Figures = Figures { ops_per_s: 1.0, p50_us: 1e6, p99_us: 1e6, reads: None, writes: None };

    /// The standard deviations of the logarithm of the speed, and the faults of a simulated machine.
    #[derive(Clone, Copy)]
    struct Machine {
        between_rounds: f64,
        between_processes: f64,
        /// The share of rounds with a stall of a fifth of their time.
        stalls: f64,
        /// The gain in speed from one measurement to the next.
        drift: f64,
    }

    const VIRTUAL: Machine = Machine { between_rounds: 0.05, between_processes: 0.02, stalls: 0.08, drift: 0.005 };

    fn uniform(rng: &mut SplitMix64) -> f64 {
        (rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// A factor whose logarithm is close to normal.
    fn scatter(rng: &mut SplitMix64, deviation: f64) -> f64 {
        (deviation * ((0..12).map(|_| uniform(rng)).sum::<f64>() - 6.0)).exp()
    }

    /// The rounds of two servers, of which the first is `gain` times as fast.
    fn simulate(seed: u64, machine: Machine, gain: f64) -> [Vec<Figures>; 2] {
        let (rng, mut sides) = (&mut SplitMix64(seed), [Vec::new(), Vec::new()]);
        let speeds = [gain, 1.0].map(|speed| speed * scatter(rng, machine.between_processes));
        for (step, (_, side)) in alternating(ROUNDS, 2).enumerate() {
            let speed = speeds[side] * (1.0 + machine.drift).powi(step as i32);
            let is_stalled = uniform(rng) < machine.stalls;
            sides[side].push(Figures {
                ops_per_s: 1e4 * speed * scatter(rng, machine.between_rounds) * if is_stalled { 0.8 } else { 1.0 },
                p50_us: 500.0 / speed * scatter(rng, machine.between_rounds),
                p99_us: if is_stalled { 2e5 } else { 2000.0 / speed * scatter(rng, 3.0 * machine.between_rounds) },
                ..ROUND
            });
        }
        sides
    }

    /// The share of benchmark runs with this overall verdict.
    fn share(expected: Verdict, machine: Machine, gain: f64, pairing: Pairing, noise: f64) -> f64 {
        let is_expected = |seed: &u64| {
            let [ours, theirs] = simulate(*seed, machine, gain);
            overall(&judge(&ours, &theirs, POOLED, pairing, noise)) == expected
        };
        (0..RUNS).filter(is_expected).count() as f64 / RUNS as f64
    }

    #[test]
    fn identical_servers_do_not_differ() {
        for between_rounds in [0.005, 0.05, 0.3] {
            let machine = Machine { between_rounds, ..VIRTUAL };
            let share = share(Verdict::WithinNoise, machine, 1.0, Pairing::Alternating, 0.05);
            assert!(share >= 0.92, "{between_rounds}: {share}");
        }
    }

    #[test]
    fn the_three_intervals_together_keep_their_risk_without_a_threshold() {
        let machine = Machine { between_processes: 0.0, drift: 0.0, ..VIRTUAL };
        let share = share(Verdict::WithinNoise, machine, 1.0, Pairing::Alternating, 0.0);
        assert!((0.92..0.99).contains(&share), "{share}");
    }

    #[test]
    fn without_a_threshold_identical_processes_would_differ() {
        assert!(share(Verdict::WithinNoise, VIRTUAL, 1.0, Pairing::Alternating, 0.0) < 0.9);
    }

    #[test]
    fn a_difference_of_a_fifth_is_found_in_either_direction() {
        for (gain, expected) in [(1.2, Verdict::Better), (1.0 / 1.2, Verdict::Worse)] {
            let share = share(expected, VIRTUAL, gain, Pairing::Alternating, 0.05);
            assert!(share >= 0.97, "{gain}: {share}");
        }
    }

    #[test]
    fn separate_runs_tolerate_a_larger_shift_and_still_find_a_large_gain() {
        let machine = Machine { between_processes: 0.04, drift: 0.0, ..VIRTUAL };
        assert!(share(Verdict::WithinNoise, machine, 1.0, Pairing::Separate, 0.1) >= 0.92);
        assert!(share(Verdict::Better, machine, 1.4, Pairing::Separate, 0.1) >= 0.97);
        let restless = Machine { between_rounds: 0.25, between_processes: 0.1, ..machine };
        assert!(share(Verdict::WithinNoise, restless, 1.0, Pairing::Separate, 0.1) >= 0.92);
    }

    #[test]
    fn stalls_on_one_side_move_no_ratio_and_are_reported() {
        let quiet = Machine { between_rounds: 0.01, between_processes: 0.0, stalls: 0.0, drift: 0.0 };
        let [mut ours, theirs] = simulate(1, quiet, 1.0);
        ours[5..9].fill(ROUND);
        let warning = super::super::doubts::stall_warning("a:1", &ours).unwrap();
        assert!(warning.starts_with("a:1 stalled in 4 of 21 rounds") && warning.ends_with("1.00 s."), "{warning}");
        assert_eq!(super::super::doubts::stall_warning("b:1", &theirs), None);
        for finding in judge(&ours, &theirs, POOLED, Pairing::Alternating, 0.05) {
            assert!(finding.ratio.low > 0.9 && finding.ratio.high < 1.1, "{finding:?}");
        }
    }

    #[test]
    fn a_longer_tail_counts_only_if_its_side_has_not_served_more() {
        let verdicts = |ops_per_s, p50_us| {
            let ours = [Figures { ops_per_s, p50_us, p99_us: 10_000.0, ..ROUND }; 5];
            let theirs = [Figures { ops_per_s: 5000.0, p50_us: 3000.0, p99_us: 6000.0, ..ROUND }; 5];
            let findings = judge(&ours, &theirs, POOLED, Pairing::Alternating, 0.05);
            ([0, 1, 2].map(|at| findings[at].verdict), overall(&findings))
        };
        use Verdict::*;
        assert_eq!(verdicts(12_000.0, 1000.0), ([Better, Better, UnequalLoad], Better));
        assert_eq!(verdicts(5000.0, 1000.0), ([WithinNoise, Better, Worse], Mixed));
    }

    #[test]
    fn a_longer_tail_of_the_reads_shows_beside_slow_writes() {
        let rounds = |p99_us| {
            let (reads, writes) = (Percentiles { p50_us: 100.0, p99_us }, Percentiles { p50_us: 2e5, p99_us: 2e5 });
            [Figures { reads: Some(reads), writes: Some(writes), ..ROUND }; 5]
        };
        let verdict = |figures| overall(&judge(&rounds(1e5), &rounds(1e4), figures, Pairing::Alternating, 0.05));
        assert_eq!([POOLED, &Figure::BY_KIND].map(verdict), [Verdict::WithinNoise, Verdict::Worse]);
    }
}
