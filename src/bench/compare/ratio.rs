//! Estimates a ratio and its confidence interval from noisy rounds.
//!
//! The estimate is a trimmed mean of logarithms. It leaves out the highest and the lowest fifth, so a stall in a few
//! rounds neither moves the ratio nor widens the interval. The interval is Student's, with the winsorized variance
//! (Tukey and McLaughlin for pairs, Yuen for two independent samples).

use std::f64::consts::{FRAC_PI_2, PI};

#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Ratio {
    pub value: f64,
    pub low: f64,
    pub high: f64,
}

impl Ratio {
    /// The ratio of `ours` to `theirs`, where the values at one index were measured next to each other. The interval
    /// misses the true ratio with the probability `risk`. `None` for fewer than two pairs.
    pub(super) fn paired(ours: &[f64], theirs: &[f64], risk: f64) -> Option<Ratio> {
        let ratios = Trimmed::of(ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs))?;
        Some(Ratio::around(ratios.mean, ratios.variance, ratios.freedom, risk))
    }

    /// Like [`Ratio::paired`], for values that were measured at different times.
    pub(super) fn unpaired(ours: &[f64], theirs: &[f64], risk: f64) -> Option<Ratio> {
        Ratio::with_shift(ours, theirs, risk, 0.0)
    }

    /// Like [`Ratio::unpaired`], for two separate runs. A machine whose speed varies between rounds also varies between
    /// runs, and more rounds do not average that out. Two runs cannot measure this shift, so its size is an assumption.
    pub(super) fn between_runs(ours: &[f64], theirs: &[f64], risk: f64) -> Option<Ratio> {
        Ratio::with_shift(ours, theirs, risk, 1.0 / 3.0)
    }

    /// Each sample as a whole may be shifted by `shift` times the standard deviation of its values.
    fn with_shift(ours: &[f64], theirs: &[f64], risk: f64, shift: f64) -> Option<Ratio> {
        let widened = |values: &[f64]| {
            let trimmed = Trimmed::of(values.iter().copied())?;
            Some(Trimmed { variance: trimmed.variance * (1.0 + values.len() as f64 * shift * shift), ..trimmed })
        };
        let (a, b) = (widened(ours)?, widened(theirs)?);
        let variance = a.variance + b.variance;
        // Welch's degrees of freedom. `max` also replaces the NaN of two samples without any variance.
        let freedom = variance.powi(2) / (a.variance.powi(2) / a.freedom + b.variance.powi(2) / b.freedom);
        Some(Ratio::around(a.mean - b.mean, variance, freedom.max(1.0), risk))
    }

    fn around(log: f64, variance: f64, freedom: f64, risk: f64) -> Ratio {
        let margin = student_quantile(freedom as usize, risk) * variance.sqrt();
        Ratio { value: log.exp(), low: (log - margin).exp(), high: (log + margin).exp() }
    }
}

/// The typical value of a sample, by the same rule as a ratio.
pub(super) fn typical(values: &[f64]) -> Option<f64> {
    Trimmed::of(values.iter().copied()).map(|it| it.mean.exp())
}

/// The trimmed mean of logarithms, with the variance of that mean and its degrees of freedom.
struct Trimmed {
    mean: f64,
    variance: f64,
    freedom: f64,
}

impl Trimmed {
    fn of(values: impl Iterator<Item = f64>) -> Option<Trimmed> {
        let mut logs = Vec::from_iter(values.map(f64::ln));
        logs.sort_by(f64::total_cmp);
        let cut = logs.len() / 5;
        let kept = &logs[cut..logs.len() - cut];
        let [lowest, .., highest] = *kept else { return None };
        let winsorized = logs.iter().map(|log| log.clamp(lowest, highest));
        let centre = winsorized.clone().sum::<f64>() / logs.len() as f64;
        let squares: f64 = winsorized.map(|log| (log - centre).powi(2)).sum();
        let count = kept.len() as f64;
        let mean = kept.iter().sum::<f64>() / count;
        Some(Trimmed { mean, variance: squares / (count * (count - 1.0)), freedom: count - 1.0 })
    }
}

/// The value that Student's |t| exceeds with the probability `risk`.
fn student_quantile(freedom: usize, risk: f64) -> f64 {
    let (mut low, mut high) = (0.0, FRAC_PI_2);
    for _ in 0..50 {
        let angle = (low + high) / 2.0;
        if student_within(freedom, angle) < 1.0 - risk { low = angle } else { high = angle }
    }
    (freedom as f64).sqrt() * high.tan()
}

/// The probability that |t| is below `sqrt(freedom) * tan(angle)`. Whole degrees of freedom give a finite series.
fn student_within(freedom: usize, angle: f64) -> f64 {
    let (sin, cos) = angle.sin_cos();
    let is_odd = freedom % 2 == 1;
    let (mut sum, mut term) = (0.0, if is_odd { cos } else { 1.0 });
    for power in (freedom % 2..freedom - 1).step_by(2) {
        sum += term;
        term *= cos * cos * (power + 1) as f64 / (power + 2) as f64;
    }
    if is_odd { 2.0 / PI * (angle + sin * sum) } else { sin * sum }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_the_tables() {
        for (freedom, risk, expected) in
            [(1, 0.05, 12.706), (2, 0.05, 4.303), (3, 0.05, 3.182), (12, 0.01, 3.055), (29, 0.05, 2.045)]
        {
            assert!((student_quantile(freedom, risk) - expected).abs() < 0.001, "{freedom}");
        }
    }

    #[test]
    fn equal_values_have_an_exact_ratio_and_one_value_has_none() {
        for estimate in [Ratio::paired, Ratio::unpaired] {
            let ratio = estimate(&[6.0; 2], &[3.0; 2], 0.05).unwrap();
            assert!([ratio.low, ratio.value, ratio.high].iter().all(|it| (it - 2.0).abs() < 1e-9), "{ratio:?}");
            assert_eq!(estimate(&[6.0], &[3.0], 0.05), None);
        }
    }
}
