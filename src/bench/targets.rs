//! Chooses the target for each request of the load, with a uniform or a zipfian distribution.

use ringkeeper_wire::base::SplitMix64;

/// Draws numbers below `targets`.
pub(crate) struct Targets {
    targets: u64,
    zipfian: Option<Zipfian>,
}

impl Targets {
    pub(crate) fn new(targets: usize, zipfian: bool) -> Targets {
        Targets { targets: targets as u64, zipfian: zipfian.then(Zipfian::new) }
    }

    /// The next target, and 32 random bits that do not depend on it.
    #[inline]
    pub(crate) fn draw(&self, rng: &mut SplitMix64) -> (usize, u64) {
        let random = rng.next_u64();
        let target = match &self.zipfian {
            // Scales the high 32 bits to the number of targets, without a division.
            None => ((random >> 32) * self.targets) >> 32,
            Some(zipfian) => fnv1a_abs(zipfian.rank(rng.next_u64())) % self.targets,
        };
        (target as usize, random & 0xffff_ffff)
    }
}

/// Ranks as YCSB's `ScrambledZipfianGenerator` draws them: among ten billion, however many targets there are.
struct Zipfian {
    /// YCSB calls this `zeta2theta`.
    first_two_weights: f64,
    /// A constant of YCSB's closed-form approximation for the ranks after the first two.
    eta: f64,
}

impl Zipfian {
    const RANKS: f64 = 1e10;
    const THETA: f64 = 0.99;
    /// 1 / (1 - THETA)
    const ALPHA: i32 = 100;
    /// The sum of 1 / n^THETA over all ranks.
    const ZETA: f64 = 26.469_028_201_783_02;

    fn new() -> Zipfian {
        let first_two_weights = 1.0 + 0.5f64.powf(Self::THETA);
        Zipfian {
            first_two_weights,
            eta: (1.0 - (2.0 / Self::RANKS).powf(1.0 - Self::THETA)) / (1.0 - first_two_weights / Self::ZETA),
        }
    }

    /// Maps random bits to a rank. Rank 0 is the most popular.
    #[inline]
    fn rank(&self, random: u64) -> u64 {
        // 53 bits fill the mantissa, giving a number from 0 to below 1.
        let uniform = (random >> 11) as f64 / (1u64 << 53) as f64;
        match uniform * Self::ZETA {
            ..1.0 => 0,
            weight if weight < self.first_two_weights => 1,
            _ => (Self::RANKS * (self.eta * uniform - self.eta + 1.0).powi(Self::ALPHA)) as u64,
        }
    }
}

/// The absolute value of the FNV-1a hash, as in YCSB. It spreads the popular targets over the whole range.
#[inline]
fn fnv1a_abs(rank: u64) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    (rank.to_le_bytes().into_iter().fold(0xcbf2_9ce4_8422_2325, step) as i64).unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: usize = 400_000;

    /// The share of each target, the largest first.
    fn shares(targets: usize, zipfian: bool) -> Vec<f64> {
        let (from, mut rng, mut counts) = (Targets::new(targets, zipfian), SplitMix64(1), vec![0; targets]);
        (0..DRAWS).for_each(|_| counts[from.draw(&mut rng).0] += 1);
        counts.sort_unstable_by(|a, b| b.cmp(a));
        counts.into_iter().map(|count| f64::from(count) / DRAWS as f64).collect()
    }

    #[test]
    fn uniform_targets_are_equally_popular() {
        assert!(shares(10, false).iter().all(|share| (0.095..0.105).contains(share)));
    }

    #[test]
    fn zipfian_targets_are_as_popular_as_the_law_says() {
        let shares = shares(1_000_000, true);
        let law = |ranks: u32| (1..=ranks).map(|n| f64::from(n).powf(-Zipfian::THETA) / Zipfian::ZETA).sum::<f64>();
        for ranks in [1, 2, 1000] {
            let share: f64 = shares[..ranks as usize].iter().sum();
            assert!((share / law(ranks) - 1.0).abs() < 0.05, "{ranks}: {share}, not {}", law(ranks));
        }
        assert!(shares[100_000] > 0.0, "the tail is long");
    }
}
