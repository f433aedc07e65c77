//! Runs benchmark loads on the parties in alternating rounds, formats their ratios, and collects failures.

use std::time::{Duration, Instant};

pub(super) use ringkeeper_bench::compare::rounds::RATE;
use ringkeeper_bench::compare::rounds::{Reports, alternating, median};

use crate::generator::{self, Round};
use crate::options::{Kind, Options};
use crate::party::Party;
use crate::{machine, table};

/// The parent of the benchmark's znodes.
pub(super) const ROOT: &str = "/scoreboard";
/// How long to wait for ensembles to finish background work from the last round, such as a snapshot.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// The failed measurements. They are printed with the results, and make the command fail.
#[derive(Default)]
pub(super) struct Failures {
    untold: Vec<String>,
    count: usize,
}

impl Failures {
    pub(super) fn add(&mut self, what: &str, why: &str) {
        eprintln!("versus: {what}: FAILED: {why}");
        self.untold.push(format!("**FAILED**, {what}: {why}\n"));
        self.count += 1;
    }

    pub(super) fn note<T>(&mut self, what: &str, outcome: Result<T, String>) -> Option<T> {
        outcome.inspect_err(|why| self.add(what, why)).ok()
    }

    pub(super) fn print(&mut self) {
        self.untold.drain(..).for_each(|text| println!("{text}"));
    }

    pub(super) fn outcome(&self) -> Result<(), String> {
        if self.count == 0 { Ok(()) } else { Err(format!("failed measurements: {}", self.count)) }
    }
}

/// One load on one party, with its rounds so far.
pub(super) struct Series {
    title: String,
    /// The index of the party.
    party: usize,
    /// The generator's arguments.
    arguments: String,
    pub reports: Reports,
    /// The `Round::noise` of each round that succeeded.
    noise: Vec<f64>,
}

impl Series {
    pub(super) fn new(title: &str, party: usize, arguments: String) -> Series {
        Series { title: title.into(), party, arguments, reports: Reports::default(), noise: Vec::new() }
    }

    pub(super) fn median(&self, figure: &str) -> Option<f64> {
        self.reports.median(figure)
    }

    /// Divides this series' figure by that of `other` in each round. Formats the median ratio, the range, and the marks
    /// of both series.
    pub(super) fn to(&self, options: &Options, other: &Series, figure: &str) -> Option<String> {
        let ratio = show_ratios(self.reports.ratios_to(&other.reports, figure))?;
        let disturbed = self.is_disturbed(options) || other.is_disturbed(options);
        let marks = table::marks(disturbed, self.generator().max(other.generator()));
        Some(format!("{ratio}{marks}"))
    }

    pub(super) fn is_disturbed(&self, options: &Options) -> bool {
        2 * self.noise.iter().filter(|noise| **noise > options.noise).count() > self.reports.0.len()
    }

    fn generator(&self) -> f64 {
        self.median("/generator_cpu").unwrap_or_default()
    }

    /// The rate of a closed loop, with its marks.
    pub(super) fn rate(&self, options: &Options) -> String {
        super::cell(self.median(RATE), table::rate) + &table::marks(self.is_disturbed(options), self.generator())
    }
}

/// Selects the better of the dummy's epoll and io_uring series: the higher rate, or the lower CPU time.
pub(super) fn better_dummy<'a>(all: &'a [(Kind, Series)], figure: &str) -> Option<&'a Series> {
    let dummies = all.iter().filter(|(kind, _)| kind.is_dummy());
    let sign = if figure == RATE { 1.0 } else { -1.0 };
    let scored = dummies.filter_map(|(_, series)| Some((sign * series.median(figure)?, series)));
    scored.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, series)| series)
}

/// The number and duration of rounds.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    pub rounds: usize,
    pub seconds: u64,
}

impl Pace {
    /// Uses `rounds` and `seconds`, unless the command line overrides them.
    pub(super) fn new(options: &Options, rounds: usize, seconds: u64) -> Pace {
        let (rounds, seconds) = if options.quick { (1, 1) } else { (rounds, seconds) };
        Pace { rounds: options.rounds.unwrap_or(rounds), seconds: options.seconds.unwrap_or(seconds) }
    }

    pub(super) fn show(self) -> String {
        format!("{} alternating rounds of {} s", self.rounds, self.seconds)
    }
}

/// Runs one round of each series in turn, `pace.rounds` times.
pub(super) fn alternate(
    options: &Options,
    parties: &mut [Party],
    all: &mut [&mut Series],
    pace: Pace,
    failures: &mut Failures,
) {
    for (turn, at) in alternating(pace.rounds, all.len()) {
        let series = &mut *all[at];
        if options.ensemble {
            settle(parties);
        }
        let party = &mut parties[series.party];
        let what = format!("{} round {turn} {party}", series.title);
        let lead_in = if party.kind == Kind::Apache { 700 } else { 300 };
        let arguments = format!("{} --warmup {lead_in}ms --duration {}s", series.arguments, pace.seconds);
        let round = party.alone(|party| generator::watched(party, |party| generator::run(options, party, &arguments)));
        let round = failures.note(&what, round);
        if let Some(Round { report, noise }) = &round {
            let figure = |pointer: &str| report.pointer(pointer).and_then(|it| it.as_f64()).unwrap_or(f64::NAN);
            let (rate, p99) = (figure(RATE), table::micros(figure("/all/p99_us")));
            eprintln!("versus: {what}: {rate:.0}/s, p99 {p99}, others used {:.0} %", noise * 100.0);
        }
        series.noise.extend(round.as_ref().map(|round| round.noise));
        series.reports.0.push(round.map(|round| round.report));
    }
}

/// Waits until all servers are idle. The ensembles share a CPU and cannot be paused, so a snapshot in one ensemble
/// would slow the other.
fn settle(parties: &[Party]) {
    const LOOK: Duration = Duration::from_millis(100);
    let pids: Vec<u32> = parties.iter().flat_map(Party::pids).collect();
    let start = Instant::now();
    while start.elapsed() < SETTLE_MAX {
        let before = machine::process_seconds(&pids);
        std::thread::sleep(LOOK);
        if machine::process_seconds(&pids) - before < 0.15 * LOOK.as_secs_f64() {
            return;
        }
    }
    eprintln!("versus: the servers are not idle after {} s", SETTLE_MAX.as_secs());
}

/// Creates `--znodes` znodes for later loads. Returns the generator's arguments that select them.
pub(super) fn fill(options: &Options, party: &Party, value_bytes: usize) -> Result<String, String> {
    let start = Instant::now();
    let keys = format!("--root {ROOT} --keep --keys {} --value-bytes {value_bytes}", options.znodes);
    generator::run(options, party, &format!("{keys} --keys-per-multi 200 --workload read --warmup 0 --duration 10ms"))?;
    eprintln!("versus: {party} has {} znodes after {:.0} s", options.znodes, start.elapsed().as_secs_f64());
    Ok(keys + " --prepared")
}

/// Formats the median and the range of the ratios. A range that includes 1 is labelled "undecided".
pub(super) fn show_ratios(ratios: impl Iterator<Item = f64>) -> Option<String> {
    let mut ratios = Vec::from_iter(ratios.filter(|it| it.is_finite()));
    let middle = (!ratios.is_empty()).then(|| median(&mut ratios))?;
    let digits = if middle < 3.0 { 2 } else { 1 };
    let range = match ratios[..] {
        [least, .., most] if least <= 1.0 && 1.0 <= most => {
            format!(" ({least:.digits$} to {most:.digits$}, undecided)")
        }
        [least, .., most] => format!(" ({least:.digits$} to {most:.digits$})"),
        _ => String::new(),
    };
    Some(format!("{middle:.digits$}{range}"))
}
