//! Finds which of several variants of one server has the lowest latency, for `ringkeeper tune --search`.
//!
//! Variant 0 is the present one. All variants first take turns in a few rounds. The best of several noisy results looks
//! better than it is, so the favourite must then beat the present variant again, in rounds of its own.

use super::rounds::{Figure, Figures, alternating};
use super::verdict::{self, Finding, Pairing, Verdict};

const SCREENING_ROUNDS: usize = 7;
const DECIDING_ROUNDS: usize = 15;
/// A smaller gain is not worth a change.
const NOISE: f64 = 0.1;

/// The number of rounds if every stage runs.
pub fn rounds_max(variants: usize) -> usize {
    SCREENING_ROUNDS * variants + 2 * DECIDING_ROUNDS
}

pub struct Outcome {
    /// For each variant but the present one: the geometric mean of its ratios to the present one.
    pub ratios: Vec<f64>,
    /// The favourite, and its comparison with the present variant.
    pub favourite: Option<(usize, Vec<Finding>)>,
}

impl Outcome {
    pub fn winner(&self) -> Option<usize> {
        let is_better = |findings: &[Finding]| verdict::overall(findings) == Verdict::Better;
        self.favourite.as_ref().filter(|(_, findings)| is_better(findings)).map(|(variant, _)| *variant)
    }
}

/// `measure` runs one round of a variant.
pub fn run<E>(variants: usize, mut measure: impl FnMut(usize) -> Result<Figures, E>) -> Result<Outcome, E> {
    let mut take_turns = |variants: &[usize], rounds: usize| {
        let mut figures = vec![Vec::new(); variants.len()];
        for (_, at) in alternating(rounds, variants.len()) {
            figures[at].push(measure(variants[at])?);
        }
        let with_present = |rounds: &Vec<Figures>| {
            let judged = Figure::BY_KIND.into_iter().filter(|figure| figure.is_in(rounds));
            verdict::judge(rounds, &figures[0], &Vec::from_iter(judged), Pairing::Alternating, NOISE)
        };
        Ok(Vec::from_iter(figures[1..].iter().map(with_present)))
    };
    let screened = take_turns(&Vec::from_iter(0..variants), SCREENING_ROUNDS)?;
    let mean = |all: &Vec<Finding>| (all.iter().map(|it| it.ratio.value.ln()).sum::<f64>() / all.len() as f64).exp();
    let ratios = Vec::from_iter(screened.iter().map(mean));
    let is_promising =
        |at: &usize| ratios[*at] < 1.0 / (1.0 + NOISE) && screened[*at].iter().all(|it| it.verdict != Verdict::Worse);
    let favourite = match (0..ratios.len()).filter(is_promising).min_by(|a, b| ratios[*a].total_cmp(&ratios[*b])) {
        Some(at) => Some((at + 1, take_turns(&[0, at + 1], DECIDING_ROUNDS)?.remove(0))),
        None => None,
    };
    Ok(Outcome { ratios, favourite })
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::super::rounds::Percentiles;
    use super::*;

    /// The winners of 200 searches. Each variant has factors for the latency of its reads and of its writes.
    fn winners(factors: &[[f64; 2]]) -> Vec<Option<usize>> {
        let search = |seed| {
            let mut rng = SplitMix64(seed);
            let mut noisy = |value: f64, spread: f64| value * (spread * (rng.below(2001) as f64 / 1000.0 - 1.0)).exp();
            let measure = |variant: usize| {
                let [reads, writes] = factors[variant]
                    .map(|it| Percentiles { p50_us: noisy(100.0 * it, 0.3), p99_us: noisy(900.0 * it, 1.0) });
                Ok::<_, ()>(Figures { reads: Some(reads), writes: Some(writes), ..Figures::pooled(1.0, reads) })
            };
            run(factors.len(), measure).unwrap().winner()
        };
        (0..200).map(search).collect()
    }

    #[test]
    fn equal_variants_have_no_winner() {
        assert!(winners(&[[1.0; 2]; 7]).iter().flatten().count() <= 2);
    }

    #[test]
    fn the_best_variant_wins_unless_it_slows_a_kind_of_request() {
        let found = winners(&[[1.0; 2], [1.0; 2], [0.5, 0.5], [0.05, 3.0], [2.0; 2]]);
        assert!(found.iter().filter(|it| **it == Some(2)).count() >= 195 && !found.contains(&Some(3)), "{found:?}");
    }
}
