//! Histograms of request latencies that resolve ten microseconds, and the sampled requests that fill them.

use ringkeeper_wire::base::{Instant, Zxid};

use super::STAGES;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestKind {
    Read,
    Write,
    Sync,
}

impl RequestKind {
    pub const ALL: [RequestKind; 3] = [RequestKind::Read, RequestKind::Write, RequestKind::Sync];

    pub fn name(self) -> &'static str {
        match self {
            RequestKind::Read => "read",
            RequestKind::Write => "write",
            RequestKind::Sync => "sync",
        }
    }
}

/// A sampled request, as its shard saw it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TimedRequest {
    pub kind: RequestKind,
    /// The number of requests that this sample stands for.
    pub weight: u64,
    /// The transaction of a write.
    pub zxid: Zxid,
    pub arrived: Instant,
    /// When the reply was built.
    pub answered: Instant,
    /// When the socket had taken the reply.
    pub sent: Instant,
}

/// The latencies of a server's own clients.
#[derive(Clone, Debug, Default)]
pub struct Latencies {
    /// In the order of [`RequestKind::ALL`].
    pub requests: [Histogram; RequestKind::ALL.len()],
    /// In the order of [`STAGES`].
    pub write_stages: [Histogram; STAGES.len()],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    /// The values up to each of [`Histogram::BOUNDS_MICROS`] that exceed the bound before it. The last bucket counts
    /// the values above all bounds.
    pub buckets: [u64; Histogram::BOUNDS_MICROS.len() + 1],
    pub sum_micros: u64,
}

impl Histogram {
    /// Dashboards and recording rules depend on these bounds, so none may be removed.
    pub const BOUNDS_MICROS: [u64; 30] = [
        10, 20, 30, 50, 70, 100, 150, 200, 300, 500, 700, 1_000, 1_500, 2_000, 3_000, 5_000, 7_000, 10_000, 15_000,
        20_000, 30_000, 50_000, 70_000, 100_000, 200_000, 500_000, 1_000_000, 2_000_000, 5_000_000, 10_000_000,
    ];

    pub fn add(&mut self, micros: u64, weight: u64) {
        self.buckets[Histogram::BOUNDS_MICROS.partition_point(|bound| *bound < micros)] += weight;
        self.sum_micros = self.sum_micros.saturating_add(micros.saturating_mul(weight));
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// The values that were added after `earlier` was copied.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        Histogram {
            buckets: std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at])),
            sum_micros: self.sum_micros.saturating_sub(earlier.sum_micros),
        }
    }

    pub fn mean_micros(&self) -> Option<f64> {
        let count = self.count();
        (count > 0).then(|| self.sum_micros as f64 / count as f64)
    }

    /// Interpolates within a bucket as Prometheus does, so that the console agrees with a dashboard.
    pub fn quantile_micros(&self, quantile: f64) -> Option<f64> {
        let (mut rank, mut lower) = (quantile * self.count() as f64, 0.0);
        for (upper, count) in Histogram::BOUNDS_MICROS.into_iter().zip(self.buckets) {
            let (upper, count) = (upper as f64, count as f64);
            if count > 0.0 && rank <= count {
                return Some(lower + (upper - lower) * rank / count);
            }
            (rank, lower) = (rank - count, upper);
        }
        (self.count() > 0).then_some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_belongs_to_its_bucket_and_a_sample_counts_with_its_weight() {
        let mut histogram = Histogram::default();
        assert_eq!((histogram.mean_micros(), histogram.quantile_micros(0.5)), (None, None));
        histogram.add(10, 90);
        let earlier = histogram;
        histogram.add(11, 10);
        assert_eq!((&histogram.buckets[..3], histogram.mean_micros()), (&[90, 10, 0][..], Some(10.1)));
        assert_eq!([0.45, 0.95].map(|it| histogram.quantile_micros(it)), [Some(5.0), Some(15.0)]);
        assert_eq!(histogram.since(&earlier).mean_micros(), Some(11.0));
        histogram.add(u64::MAX, 100);
        assert_eq!((histogram.count(), histogram.quantile_micros(0.99)), (200, Some(1e7)));
    }
}
