//! The steps of a sweep: which rates are tried, and what was measured at one rate.

use super::plot::Point;
use super::rounds::Reports;

/// The JSON pointers to the latencies of reads and of writes.
pub const P50: [&str; 2] = ["/reads/p50_us", "/writes/p50_us"];
pub const P99: [&str; 2] = ["/reads/p99_us", "/writes/p99_us"];

/// A rate is not held if more than this fraction of the requests could not be sent.
const UNSENT_MAX: f64 = 0.01;
/// A rate is not held either if any request could not be sent, and the median latency exceeds this limit. A long
/// latency alone proves nothing, because the servers may be far away.
const MEDIAN_MAX_US: f64 = 100_000.0;

/// Returns the rates to try, in rising order, beginning with `lowest`.
///
/// `servers` has one entry for each side of the comparison, slowest first. An entry has the highest rate that the side
/// has reached, and the fractions of that rate to try.
///
/// Each returned rate comes with an index into `servers`. That side and all faster sides are measured at the rate, so
/// that they can be compared.
pub fn rates(lowest: f64, servers: &[(f64, &[f64])]) -> Vec<(f64, usize)> {
    let mut rates = vec![(two_digits(lowest), 0)];
    for (index, (highest, shares)) in servers.iter().enumerate() {
        for rate in shares.iter().map(|share| two_digits(share * highest)) {
            if rate > 1.1 * rates[rates.len() - 1].0 {
                rates.push((rate, index));
            }
        }
    }
    rates
}

fn two_digits(rate: f64) -> f64 {
    let unit = 10f64.powf(rate.log10().floor() - 1.0).max(1.0);
    (rate / unit).round().max(1.0) * unit
}

/// Whether the servers kept up with `rate`. `None` if every round failed.
pub(crate) fn is_held(reports: &Reports, rate: f64) -> Option<bool> {
    let due = rate * reports.median("/seconds")?;
    let unsent_max = if reports.median("/all/p50_us")? <= MEDIAN_MAX_US { UNSENT_MAX * due } else { 0.0 };
    Some(reports.median("/unsent")? <= unsent_max)
}

/// The medians of the rounds at `rate`.
pub fn point(reports: &Reports, rate: f64) -> Option<Point> {
    let [p50_us, p99_us] = [P50, P99].map(|figures| figures.map(|figure| reports.median(figure)));
    Some(Point { rate, held: is_held(reports, rate)?, p50_us, p99_us })
}
