//! Decides which ratios are real differences.

use serde::Serialize;

use super::ratio::{self, Ratio};
use super::rounds::Figures;

/// The probability that any of the three intervals misses its true ratio. Each interval gets a third (Bonferroni).
pub(super) const RISK: f64 = 0.05;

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
}

/// The comparison of one figure.
#[derive(Debug)]
pub(super) struct Finding {
    pub ours: f64,
    pub theirs: f64,
    pub ratio: Ratio,
    /// The noise threshold, as a fraction.
    pub noise: f64,
    pub verdict: Verdict,
}

/// Compares the rate, p50 and p99. Each side needs at least two rounds.
pub(super) fn judge(ours: &[Figures], theirs: &[Figures], pairing: Pairing, noise: f64) -> [Finding; 3] {
    let estimate = if pairing == Pairing::Alternating { Ratio::paired } else { Ratio::between_runs };
    let find = |read: fn(&Figures) -> f64, noise: f64, [if_higher, if_lower]: [Verdict; 2]| {
        let [ours, theirs] = [ours, theirs].map(|rounds| Vec::from_iter(rounds.iter().map(read)));
        let ratio = estimate(&ours, &theirs, RISK / 3.0).expect("two rounds or more");
        let verdict = match ratio {
            Ratio { low, .. } if low > 1.0 + noise => if_higher,
            Ratio { high, .. } if high < 1.0 / (1.0 + noise) => if_lower,
            _ => Verdict::WithinNoise,
        };
        let [ours, theirs] = [ours, theirs].map(|values| ratio::typical(&values).expect("two rounds or more"));
        Finding { ours, theirs, ratio, noise, verdict }
    };
    let rate = find(|it| it.ops_per_s, noise, [Verdict::Better, Verdict::Worse]);
    let p50 = find(|it| it.p50_us, noise, [Verdict::Worse, Verdict::Better]);
    // The tails of two identical processes differ more than their medians.
    let mut p99 = find(|it| it.p99_us, 2.0 * noise, [Verdict::Worse, Verdict::Better]);
    // In a closed loop the faster side gets more load. That alone can lengthen its tail, for example if it exhausts a
    // virtual machine's quota. Such stalls recur in every round, so trimming does not remove them.
    if overall([rate.verdict, p99.verdict]) == Verdict::Mixed {
        p99.verdict = Verdict::UnequalLoad;
    }
    [rate, p50, p99]
}

pub(super) fn overall<const N: usize>(verdicts: [Verdict; N]) -> Verdict {
    match (verdicts.contains(&Verdict::Better), verdicts.contains(&Verdict::Worse)) {
        (true, true) => Verdict::Mixed,
        (true, false) => Verdict::Better,
        (false, true) => Verdict::Worse,
        (false, false) => Verdict::WithinNoise,
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::super::rounds::alternating;
    use super::*;

    const ROUNDS: usize = 21;
    const RUNS: u64 = 400;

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
            });
        }
        sides
    }

    /// The share of benchmark runs with this overall verdict.
    fn share(expected: Verdict, machine: Machine, gain: f64, pairing: Pairing, noise: f64) -> f64 {
        let is_expected = |seed: &u64| {
            let [ours, theirs] = simulate(*seed, machine, gain);
            overall(judge(&ours, &theirs, pairing, noise).map(|it| it.verdict)) == expected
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
    fn stalls_on_one_side_move_no_ratio() {
        let quiet = Machine { between_rounds: 0.01, between_processes: 0.0, stalls: 0.0, drift: 0.0 };
        let [mut ours, theirs] = simulate(1, quiet, 1.0);
        ours[5..9].fill(Figures { ops_per_s: 1.0, p50_us: 1e6, p99_us: 1e6 });
        for finding in judge(&ours, &theirs, Pairing::Alternating, 0.05) {
            assert!(finding.ratio.low > 0.9 && finding.ratio.high < 1.1, "{finding:?}");
        }
    }

    #[test]
    fn a_longer_tail_counts_only_if_its_side_has_not_served_more() {
        let verdicts = |ops_per_s, p50_us| {
            let ours = [Figures { ops_per_s, p50_us, p99_us: 10_000.0 }; 5];
            let theirs = [Figures { ops_per_s: 5000.0, p50_us: 3000.0, p99_us: 6000.0 }; 5];
            judge(&ours, &theirs, Pairing::Alternating, 0.05).map(|it| it.verdict)
        };
        assert_eq!(verdicts(12_000.0, 1000.0), [Verdict::Better, Verdict::Better, Verdict::UnequalLoad]);
        assert_eq!(verdicts(5000.0, 1000.0), [Verdict::WithinNoise, Verdict::Better, Verdict::Worse]);
        assert_eq!(overall(verdicts(5000.0, 1000.0)), Verdict::Mixed);
    }
}
