//! The order in which rounds run, and the figures in their reports.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::report::human_micros;

/// The JSON pointer to the rate in a report.
pub const RATE: &str = "/ops_per_s";
/// A load thread that uses more than this fraction of a CPU may have been the bottleneck.
pub const GENERATOR_LIMIT: f64 = 0.95;

/// The (round, index) of each measurement, if `count` things are measured in each round. Rounds count from 1.
///
/// Every second round runs backwards (AB BA AB), so that a drift of the machine favours nobody.
pub fn alternating(rounds: usize, count: usize) -> impl Iterator<Item = (usize, usize)> {
    (1..=rounds)
        .flat_map(move |round| (0..count).map(move |at| (round, if round % 2 == 1 { at } else { count - 1 - at })))
}

/// The middle value, or the mean of the two middle ones. Sorts `values`, which must not be empty.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    let half = values.len() / 2;
    if values.len() % 2 == 1 { values[half] } else { (values[half - 1] + values[half]) / 2.0 }
}

/// The JSON reports of one load on one set of servers, by round. A round that failed is `None`.
///
/// The methods select a figure by its JSON pointer.
#[derive(Clone, Default)]
pub struct Reports(pub Vec<Option<Value>>);

impl Reports {
    fn each(&self, figure: &str) -> impl Iterator<Item = Option<f64>> {
        self.0.iter().map(move |report| report.as_ref()?.pointer(figure)?.as_f64())
    }

    pub fn median(&self, figure: &str) -> Option<f64> {
        let mut values: Vec<f64> = self.each(figure).flatten().collect();
        (!values.is_empty()).then(|| median(&mut values))
    }

    pub fn max(&self, figure: &str) -> Option<f64> {
        self.each(figure).flatten().reduce(f64::max)
    }

    /// This figure divided by that of `other`, for each round that both have.
    pub fn ratios_to(&self, other: &Reports, figure: &str) -> impl Iterator<Item = f64> {
        self.each(figure).zip(other.each(figure)).filter_map(|(a, b)| Some(a? / b?))
    }

    /// Whether the load threads of a closed loop had no time left.
    pub(super) fn has_busy_generator(&self, threads: usize) -> bool {
        self.median("/generator_cpu").is_some_and(|cpu| cpu > GENERATOR_LIMIT * threads as f64)
    }

    /// Whether the generator of an open loop has caused much of the latency. Its CPU time cannot tell, because it spins
    /// until a request is due.
    pub(super) fn has_late_generator(&self) -> bool {
        let (delay, latency) = (self.median("/generator_delay_us"), self.median("/all/mean_us"));
        delay.zip(latency).is_some_and(|(delay, latency)| is_generators_share(delay, latency))
    }
}

/// Whether the generator's own `delay` is so much of a `latency` that the latency says little about the server.
pub(crate) fn is_generators_share(delay: f64, latency: f64) -> bool {
    3.0 * delay > latency
}

/// What a verdict needs of one round. This is also a part of the saved format.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Figures {
    pub(crate) ops_per_s: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    /// Only for a load that has both kinds of request. A round may lack a rare kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reads: Option<Percentiles>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) writes: Option<Percentiles>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Percentiles {
    pub p50_us: f64,
    pub p99_us: f64,
}

impl Figures {
    pub(crate) fn pooled(ops_per_s: f64, Percentiles { p50_us, p99_us }: Percentiles) -> Figures {
        Figures { ops_per_s, p50_us, p99_us, reads: None, writes: None }
    }

    /// A round without any reply counts as one operation that took the whole round. To leave it out would hide a stall.
    pub(super) fn of(report: &Value) -> Figures {
        let seconds = report["seconds"].as_f64().expect("every report has its duration");
        let positive = |value: &Value| value.as_f64().filter(|it| *it > 0.0);
        let percentiles = |part: &str| {
            let [p50_us, p99_us] =
                ["p50_us", "p99_us"].map(|key| positive(&report[part][key]).unwrap_or(seconds * 1e6));
            Percentiles { p50_us, p99_us }
        };
        let has = |kind: &str| report["is_mixed"] == true && (report[kind]["count"] != 0 || report["ops"] == 0);
        let [reads, writes] = ["reads", "writes"].map(|kind| has(kind).then(|| percentiles(kind)));
        let ops_per_s = positive(&report["ops_per_s"]).unwrap_or(1.0 / seconds);
        Figures { reads, writes, ..Figures::pooled(ops_per_s, percentiles("all")) }
    }

    /// Needs at least two rounds.
    pub(super) fn typical(rounds: &[Figures]) -> Figures {
        let of =
            |p50: Figure, p99: Figure| Some(Percentiles { p50_us: p50.typical(rounds)?, p99_us: p99.typical(rounds)? });
        let (ops_per_s, all) =
            Figure::Rate.typical(rounds).zip(of(Figure::P50, Figure::P99)).expect("two rounds or more");
        let (reads, writes) = (of(Figure::ReadsP50, Figure::ReadsP99), of(Figure::WritesP50, Figure::WritesP99));
        Figures { reads, writes, ..Figures::pooled(ops_per_s, all) }
    }

    pub fn latencies(&self) -> String {
        let show = |p50_us, p99_us| format!("p50 {}, p99 {}", human_micros(p50_us), human_micros(p99_us));
        match self.reads.zip(self.writes) {
            Some((reads, writes)) => {
                format!("reads {}; writes {}", show(reads.p50_us, reads.p99_us), show(writes.p50_us, writes.p99_us))
            }
            None => show(self.p50_us, self.p99_us),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s, {}", self.ops_per_s, self.latencies())
    }
}

/// One of the numbers in [`Figures`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Figure {
    Rate,
    P50,
    P99,
    ReadsP50,
    ReadsP99,
    WritesP50,
    WritesP99,
}

impl Figure {
    pub(super) const POOLED: [Figure; 2] = [Figure::P50, Figure::P99];
    pub(super) const BY_KIND: [Figure; 4] = [Figure::ReadsP50, Figure::ReadsP99, Figure::WritesP50, Figure::WritesP99];
    pub(super) const ALL: [Figure; 7] = {
        use Figure::*;
        [Rate, P50, P99, ReadsP50, ReadsP99, WritesP50, WritesP99]
    };

    pub(super) fn name(self) -> &'static str {
        ["rate", "p50", "p99", "reads p50", "reads p99", "writes p50", "writes p99"][self as usize]
    }

    /// Its name in JSON.
    pub(super) fn key(self) -> &'static str {
        ["ops_per_s", "p50_us", "p99_us", "reads_p50_us", "reads_p99_us", "writes_p50_us", "writes_p99_us"]
            [self as usize]
    }

    pub(super) fn is_p99(self) -> bool {
        matches!(self, Figure::P99 | Figure::ReadsP99 | Figure::WritesP99)
    }

    pub(super) fn of(self, round: &Figures) -> Option<f64> {
        Some(match self {
            Figure::Rate => round.ops_per_s,
            Figure::P50 => round.p50_us,
            Figure::P99 => round.p99_us,
            Figure::ReadsP50 => round.reads?.p50_us,
            Figure::ReadsP99 => round.reads?.p99_us,
            Figure::WritesP50 => round.writes?.p50_us,
            Figure::WritesP99 => round.writes?.p99_us,
        })
    }

    /// The values of the rounds that have this figure.
    pub(super) fn each(self, rounds: &[Figures]) -> Vec<f64> {
        rounds.iter().filter_map(|round| self.of(round)).collect()
    }

    /// Whether enough rounds have this figure for an interval.
    pub(super) fn is_in(self, rounds: &[Figures]) -> bool {
        self.each(rounds).len() >= 2
    }

    pub(super) fn typical(self, rounds: &[Figures]) -> Option<f64> {
        super::ratio::typical(&self.each(rounds))
    }
}
