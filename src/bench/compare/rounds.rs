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
        const SHARE_MAX: f64 = 1.0 / 3.0;
        let (delay, latency) = (self.median("/generator_delay_us"), self.median("/all/mean_us"));
        delay.zip(latency).is_some_and(|(delay, latency)| delay > SHARE_MAX * latency)
    }
}

/// What a verdict needs of one round. This is also a part of the saved format.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Figures {
    pub ops_per_s: f64,
    pub p50_us: f64,
    pub p99_us: f64,
}

impl Figures {
    /// A round without any reply counts as one operation that took the whole round. To leave it out would hide a stall.
    pub(super) fn of(report: &Value) -> Figures {
        let seconds = report["seconds"].as_f64().expect("every report has its duration");
        let figure = |pointer| report.pointer(pointer).and_then(Value::as_f64).filter(|it| *it > 0.0);
        Figures {
            ops_per_s: figure(RATE).unwrap_or(1.0 / seconds),
            p50_us: figure("/all/p50_us").unwrap_or(seconds * 1e6),
            p99_us: figure("/all/p99_us").unwrap_or(seconds * 1e6),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}/s, p50 {}, p99 {}", self.ops_per_s, human_micros(self.p50_us), human_micros(self.p99_us))
    }
}
