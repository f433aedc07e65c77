//! Runs the load before the measured rounds, and notices servers that are still getting faster.

use std::io::Read;
use std::time::{Duration, Instant};

use super::ratio::Ratio;
use super::rounds::{Figures, median};
use super::side::Side;
use crate::endpoint;

const ROUND: Duration = Duration::from_secs(1);
/// The (shortest, longest) automatic warm-up.
const LIMITS: (Duration, Duration) = (Duration::ZERO, Duration::from_secs(30));
/// A JVM's rate rises in steps with long plateaus between them, so a steady rate does not show that it is warm.
const APACHE_LIMITS: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(180));
/// A smaller gain in speed does not count as getting faster.
const GAIN_MIN: f64 = 1.03;

/// Runs the load for `--warmup`. Without that option, runs it until the speed has stopped rising.
pub(super) fn run(side: &mut Side) -> Result<(), String> {
    let (shortest, longest) = match side.args.warmup {
        Some(time) => (time, time),
        None if is_apache(side) => {
            let (name, seconds) = (side.name(), APACHE_LIMITS.0.as_secs());
            side.args.progress(&format!("{name} is Apache ZooKeeper: warming up for {seconds} s or more (--warmup)"));
            APACHE_LIMITS
        }
        None => LIMITS,
    };
    let (start, mut speeds) = (Instant::now(), Vec::new());
    while start.elapsed() < longest && (start.elapsed() < shortest || !has_settled(&speeds)) {
        let figures = Figures::of(&side.run_round(0, ROUND.min(longest), side.args.rate)?);
        speeds.push(speed(&figures, side.args.rate.is_some()));
        side.args.progress(&format!("warming up {}, {} s: {figures}", side.name(), start.elapsed().as_secs()));
    }
    Ok(())
}

/// Detects Apache by the version in `srvr`, the only four-letter word that Apache answers by default.
fn is_apache(side: &Side) -> bool {
    let ask = |server: &endpoint::Endpoint| {
        let mut stream = server.connect_and_send(0, Duration::from_secs(2), b"srvr").ok()?;
        server.finish_tls(&mut stream).ok()?;
        let mut answer = Vec::new();
        // An unclean end of the connection leaves the answer usable.
        let _ = stream.take(4096).read_to_end(&mut answer);
        Some(String::from_utf8_lossy(&answer).lines().next()?.to_owned())
    };
    let Ok(servers) = endpoint::resolve(&side.args) else { return false };
    let mut versions = servers.iter().filter_map(ask);
    versions.any(|line| line.starts_with("Zookeeper version:") && !line.contains("ringkeeper"))
}

/// An open loop has a fixed rate, so its speed shows only in the latency.
fn speed(figures: &Figures, is_open_loop: bool) -> f64 {
    if is_open_loop { 1.0 / figures.p50_us } else { figures.ops_per_s }
}

/// Whether the speed has stopped rising. Compares the last third of the rounds with the third before it, so that a
/// longer warm-up detects a slower rise.
pub(super) fn has_settled(speeds: &[f64]) -> bool {
    let third = (speeds.len() / 3).max(2);
    let mut medians = speeds.rchunks_exact(third).map(|part| median(&mut part.to_vec()));
    medians.next().zip(medians.next()).is_some_and(|(last, before)| last < GAIN_MIN * before)
}

/// A warning if the second half of the measured rounds was clearly faster than the first.
pub(super) fn trend_warning(name: &str, rounds: &[Figures], is_open_loop: bool) -> Option<String> {
    let speeds = Vec::from_iter(rounds.iter().map(|it| speed(it, is_open_loop)));
    let (first, second) = speeds.split_at(speeds.len() / 2);
    let gain = Ratio::unpaired(second, first, 0.05).filter(|gain| gain.low > GAIN_MIN)?;
    Some(format!(
        "{name} was still getting faster, by {:.0} % between the halves of the run. Repeat with a longer --warmup.",
        (gain.value - 1.0) * 100.0
    ))
}
