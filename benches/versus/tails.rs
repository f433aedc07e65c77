//! Measures tail latency (p99.9) while the server also does other work, called a *disturbance*.
//!
//! Each server gets half of its maximum request rate, on 128 connections with ten reads per write. The load is an open
//! loop, so a stall counts against every request that was due during it. The load runs first alone, and then with each
//! disturbance. The ratio between those results matters as much as the latency itself.

use ringkeeper_bench::compare::rounds::median;

use crate::generator;
use crate::load::number;
use crate::options::{Kind, Load, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::single;

/// The values for `ringkeeper bench --beside`, each with its title in the table.
const DISTURBANCES: [(&str, &str); 4] = [
    ("connect-storm", "connections come and go"),
    ("big-writes", "large values are written"),
    ("big-list", "a large list is read"),
    ("silent-reader", "a client does not read its replies"),
];
/// A `snapCount` that is low enough to make the server write snapshots continuously.
const SNAP_COUNT: u32 = 10_000;

const LOAD: Load = Load { workload: "mixed", connections: 128, outstanding: 1, at_follower: false, spin: false };

/// One row of the table: p99.9 in microseconds for each kind of server. A server that failed has no entry.
pub(crate) struct Tail {
    pub beside: String,
    pub p999_us: Vec<(Kind, f64)>,
}

/// Measures all rows. The first row has no disturbance.
pub(crate) fn measure(options: &Options, kinds: &[Kind]) -> Result<Vec<Tail>, String> {
    let titles = DISTURBANCES.iter().map(|(_, title)| title.to_string());
    let snapshots = format!("snapshots of {} znodes are written", options.znodes);
    let mut tails: Vec<Tail> = std::iter::once("nothing else".to_string())
        .chain(titles)
        .chain([snapshots])
        .map(|beside| Tail { beside, p999_us: Vec::new() })
        .collect();
    for kind in kinds {
        let of_kind = measure_kind(options, *kind)?;
        for (tail, value) in tails.iter_mut().zip(of_kind) {
            tail.p999_us.extend(value.map(|value| (*kind, value)));
        }
    }
    Ok(tails)
}

/// Measures one server's p99.9 without a disturbance, then with each disturbance, then during snapshots.
fn measure_kind(options: &Options, kind: Kind) -> Result<Vec<Option<f64>>, String> {
    let mut party = Party::start(options, kind, &Manner::plain("tails", &options.jvm))?;
    generator::warm_up(options, &party)?;
    let half = half_of_capacity(options, &mut party)?;
    let mut all = vec![Some(tail(options, &mut party, half, None)?)];
    for (beside, _) in DISTURBANCES {
        // A failure under a disturbance is a result too, so report it and continue.
        let tail = tail(options, &mut party, half, Some(beside));
        all.push(tail.inspect_err(|why| eprintln!("versus: {kind} beside {beside}: FAILED: {why}")).ok());
    }
    drop(party);
    let manner = Manner { snap_count: Some(SNAP_COUNT), ..Manner::plain("tails", &options.jvm_znodes) };
    let mut party = Party::start(options, kind, &manner)?;
    single::load_znodes(options, &party, options.znodes)?;
    generator::warm_up(options, &party)?;
    all.push(Some(tail(options, &mut party, half, None)?));
    Ok(all)
}

/// Measures the server's maximum request rate, and returns half of it.
fn half_of_capacity(options: &Options, party: &mut Party) -> Result<f64, String> {
    let what = format!("capacity of {}", party.kind);
    let round = generator::undisturbed(options, party, &what, |party| generator::load(options, party, &LOAD, &[]))?;
    let half = number(&round.report, "ops_per_s")? / 2.0;
    eprintln!("versus: tails of {}: half of what it can do are {half:.0} operations/s", party.kind);
    Ok(half)
}

/// The median of the p99.9 of all rounds.
fn tail(options: &Options, party: &mut Party, rate: f64, beside: Option<&str>) -> Result<f64, String> {
    let rate = format!("{rate:.0}");
    let mut more = vec!["--rate", rate.as_str()];
    more.extend(beside.iter().flat_map(|beside| ["--beside", beside]));
    let what = format!("tail of {} beside {}", party.kind, beside.unwrap_or("nothing"));
    let mut values = Vec::new();
    for _ in 0..options.single_rounds() {
        let round =
            generator::undisturbed(options, party, &what, |party| generator::load(options, party, &LOAD, &more))?;
        values.push(number(&round.report["all"], "p99.9_us")?);
    }
    let middle = median(&mut values);
    eprintln!("versus: {what}: {middle:.0} us");
    Ok(middle)
}
