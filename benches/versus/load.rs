//! Measures throughput and latency. Each load gives one row of the result tables.
//!
//! The parties take turns under the same load, for several rounds.

use std::time::Duration;

use ringkeeper_bench::compare::rounds::{alternating, median};
use serde_json::Value;

use crate::generator::{self, Round};
use crate::options::{Kind, Load, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::single::Single;

/// How long an ensemble stays idle before its memory is measured.
pub(crate) const IDLE: Duration = Duration::from_secs(8);
/// How long servers poll for work before they sleep, in the `-spin` rows.
const SPIN_US: u32 = 50;

/// Medians of a load row for one party.
#[derive(Clone, Copy)]
pub(crate) struct Figures {
    pub kind: Kind,
    pub ops_per_s: f64,
    /// CPU seconds of all servers together, per million operations.
    pub cpu_s_per_million: f64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    /// The fraction of a CPU that the load generator used. Near 1, the generator may have been the bottleneck.
    pub generator: f64,
    /// More than half of the rounds stayed disturbed.
    pub disturbed: bool,
}

pub(crate) struct LoadResult {
    pub title: String,
    pub figures: Vec<Figures>,
}

pub(crate) fn number(report: &Value, name: &str) -> Result<f64, String> {
    report[name].as_f64().ok_or(format!("the generator's report has no {name}"))
}

/// Warms up all parties and measures each load. A standalone server is paused while another party is measured. For
/// ensembles, also returns the memory use after the last load.
pub(crate) fn measure(
    options: &Options,
    kinds: &[Kind],
    loads: &[Load],
) -> Result<(Vec<LoadResult>, Option<Single>), String> {
    let mut results = Vec::new();
    // The `-spin` rows need a different configuration, so they get their own servers.
    for spin in [false, true] {
        let loads: Vec<&Load> = loads.iter().filter(|load| load.spin == spin).collect();
        if loads.is_empty() {
            continue;
        }
        let manner = Manner { spin_us: if spin { SPIN_US } else { 0 }, ..Manner::plain("load", &options.jvm) };
        let mut parties = warm_parties(options, kinds, &manner)?;
        for load in loads {
            let figures = measure_row(options, &mut parties, load)?;
            results.push(LoadResult { title: load.title(), figures });
        }
        if options.ensemble {
            std::thread::sleep(IDLE);
            let bytes: Result<Vec<Vec<f64>>, String> =
                parties.iter().map(|party| Ok(vec![party.resident_bytes()? as f64 / 1e6])).collect();
            let title = "three servers after the load above, resident".into();
            return Ok((results, Some(Single::new(title, "MB", kinds, &mut bytes?))));
        }
    }
    Ok((results, None))
}

/// The figures of one load, in the order of the parties.
pub(crate) fn measure_row(options: &Options, parties: &mut [Party], load: &Load) -> Result<Vec<Figures>, String> {
    let rounds =
        alternate(options, parties, &load.title(), "ops_per_s", |party| generator::load(options, party, load, &[]))?;
    parties.iter().zip(&rounds).map(|(party, rounds)| figures(options, party.kind, load, rounds)).collect()
}

/// Measures the parties in turn and returns the rounds of each. `rate` names the figure that is shown as progress.
pub(crate) fn alternate(
    options: &Options,
    parties: &mut [Party],
    title: &str,
    rate: &str,
    measure: impl Fn(&Party) -> Result<Value, String>,
) -> Result<Vec<Vec<Round>>, String> {
    let mut rounds: Vec<Vec<Round>> = parties.iter().map(|_| Vec::new()).collect();
    for (turn, at) in alternating(options.rounds(), parties.len()) {
        let party = &mut parties[at];
        let what = format!("{title} round {turn} {party}");
        let round = party.alone(|party| generator::undisturbed(options, party, &what, &measure))?;
        eprintln!("versus: {what}: {:.0}/s", number(&round.report, rate)?);
        rounds[at].push(round);
    }
    Ok(rounds)
}

/// The rounds of one party from which medians are computed.
pub(crate) struct Rounds<'a> {
    used: Vec<&'a Round>,
    /// Most of the rounds stayed disturbed.
    pub disturbed: bool,
}

impl<'a> Rounds<'a> {
    /// The quiet rounds, or all rounds if none was quiet.
    pub(crate) fn quiet(options: &Options, rounds: &'a [Round]) -> Rounds<'a> {
        let quiet: Vec<&Round> = rounds.iter().filter(|round| round.noise <= options.noise).collect();
        let disturbed = quiet.len() * 2 < rounds.len();
        Rounds { used: if quiet.is_empty() { rounds.iter().collect() } else { quiet }, disturbed }
    }

    pub(crate) fn median(&self, read: impl Fn(&Value) -> Result<f64, String>) -> Result<f64, String> {
        let values: Result<Vec<f64>, String> = self.used.iter().map(|round| read(&round.report)).collect();
        values.map(|mut values| median(&mut values))
    }
}

fn figures(options: &Options, kind: Kind, load: &Load, rounds: &[Round]) -> Result<Figures, String> {
    let rounds = Rounds::quiet(options, rounds);
    let latency = |name: &str| rounds.median(|report| number(&report[load.latency_of()], name));
    Ok(Figures {
        kind,
        ops_per_s: rounds.median(|report| number(report, "ops_per_s"))?,
        cpu_s_per_million: rounds.median(|report| number(report, "server_cpu_s_per_million"))?,
        p50_us: latency("p50_us")?,
        p99_us: latency("p99_us")?,
        p999_us: latency("p99.9_us")?,
        generator: rounds.median(|report| number(report, "generator_cpu"))?,
        disturbed: rounds.disturbed,
    })
}

/// Starts and warms up a party of each kind. Standalone servers are returned paused.
pub(crate) fn warm_parties(options: &Options, kinds: &[Kind], manner: &Manner) -> Result<Vec<Party>, String> {
    let mut parties = Vec::new();
    for kind in kinds {
        let party = Party::start(options, *kind, manner)?;
        eprintln!("versus: warming up {kind}");
        generator::warm_up(options, &party)?;
        party.rest()?;
        parties.push(party);
    }
    Ok(parties)
}
