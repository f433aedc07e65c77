//! Measures the latency of Apache and ringkeeper ensembles at rising request rates, with ten reads per write.
//!
//! A closed loop first finds each ensemble's maximum rate. An open loop then sends at fixed rates, from nearly idle to
//! nearly that maximum. A rate is *held* if the ensemble keeps up with it.

use ringkeeper_bench::compare::plot::{self, Curve, Point};
use ringkeeper_bench::compare::steps::{self, P50, P99};

use super::apache::{self, Jit};
use super::members::{APACHE, DUMMY, Members, OURS};
use super::rounds::{self, Failures, Pace, RATE, Series};
use super::{cell, titles, yes_or_no};
use crate::options::{Kind, Options};
use crate::table;

/// The requests per second at which a server is nearly idle.
const IDLE: f64 = 1000.0;
/// The rounds at that load are long, because only one request in eleven is a write. The p99 of a round then rests on
/// its 27 slowest writes.
const IDLE_ROUNDS: usize = 5;
const IDLE_SECONDS: u64 = 30;
/// The rates for Apache and for ringkeeper, as fractions of each one's maximum. ringkeeper also runs at Apache's rates.
const SHARES: [[f64; 4]; 2] = [[0.25, 0.5, 0.75, 0.95], [0.25, 0.5, 0.8, 0.95]];

/// One load on one server.
struct Step {
    rate: f64,
    party: usize,
    series: Series,
}

impl Step {
    fn point(&self) -> Option<Point> {
        steps::point(&self.series.reports, self.rate)
    }
}

pub(super) fn print(members: &mut Members, failures: &mut Failures) -> Result<(), String> {
    let (options, keys) = (members.options, members.keys.clone());
    let (pace, jit) = (Pace::new(options, 3, 2), Jit::now(&members.parties[APACHE]));
    let closed = [
        ("128 x 1", format!("{keys} -c 128 -k 1")),
        ("128 x 16", format!("{keys} -c 128 -k 16")),
        ("a lone write", format!("{keys} --workload write -c 1")),
    ];
    let mut dummy = Series::new(closed[2].0, DUMMY, closed[2].1.clone());
    let pairs = members.both_and(Some(&mut dummy), &closed, pace, failures);
    println!("#### Ten reads to a write\n\n{}", closed_table(options, &closed, &pairs, &dummy));
    let to_dummy = pairs[2][OURS].to(options, &dummy, RATE).unwrap_or("failed".into());
    println!("For a lone write, ringkeeper's rate is to the dummy's: {to_dummy}.\n");

    let saturation = |party: usize| pairs[1][party].median(RATE).ok_or("no round has found the saturation");
    let idle_pace = Pace::new(options, IDLE_ROUNDS, IDLE_SECONDS);
    let mut steps = Vec::new();
    let limits = [(saturation(APACHE)?, &SHARES[APACHE][..]), (saturation(OURS)?, &SHARES[OURS])];
    for (rate, first_party) in steps::rates(IDLE, &limits) {
        for party in first_party..=OURS {
            let series = Series::new(&table::rate(rate), party, format!("{keys} -c 128 -k 16 --rate {rate}"));
            steps.push(Step { rate, party, series });
        }
    }
    let (idle, busy) = steps.split_at_mut(2);
    for (steps, pace) in [(idle, idle_pace), (busy, pace)] {
        let mut all: Vec<&mut Series> = steps.iter_mut().map(|step| &mut step.series).collect();
        rounds::alternate(options, &mut members.parties, &mut all, pace, failures);
    }
    println!("{}", open_table(options, &steps));
    let compilers = jit.show(&members.parties[APACHE]);
    println!("Medians of {}, but the slowest request is that of all. {compilers}\n", pace.show());
    let ratio = |figure| steps[OURS].series.to(options, &steps[APACHE].series, figure).unwrap_or("failed".into());
    println!(
        "At {}, in {}, the latency of writes is to Apache's: p50 {}, p99 {}.\n",
        table::rate(IDLE),
        idle_pace.show(),
        ratio(P50[1]),
        ratio(P99[1])
    );

    let names = [format!("Apache ZooKeeper {}", apache::version(&members.parties[APACHE])), "ringkeeper".into()];
    let curves = [APACHE, OURS].map(|party| {
        let points = steps.iter().filter(|step| step.party == party).filter_map(|step| step.point());
        Curve { name: names[party].clone(), points: points.collect() }
    });
    let title = format!("Three members, {} znodes, ten reads to a write, open loop", super::grouped(options.znodes));
    let path = &options.board.plot;
    std::fs::write(path, plot::svg(&title, &curves)?).map_err(|e| format!("{}: {e}", path.display()))
}

fn name(party: usize) -> String {
    [Kind::Apache, Kind::Ringkeeper, Kind::DummyEpoll][party].to_string()
}

fn percentiles(series: &Series) -> [String; 4] {
    [P50[0], P99[0], P50[1], P99[1]].map(|figure| series.median(figure).map_or("-".into(), table::micros))
}

fn closed_table(options: &Options, loads: &[(&str, String)], pairs: &[[Series; 2]], dummy: &Series) -> String {
    let names = ["closed loop", "server", "operations", "ratio", "reads, p50", "p99", "writes, p50", "p99"];
    let mut text = table::heading(titles(&names));
    for (at, ((title, _), pair)) in loads.iter().zip(pairs).enumerate() {
        // The dummy runs only the last load.
        for (party, series) in pair.iter().chain((at + 1 == loads.len()).then_some(dummy)).enumerate() {
            let ratio = series.to(options, &pair[APACHE], RATE).filter(|_| party != APACHE);
            let first = [title.to_string(), name(party), series.rate(options), ratio.unwrap_or_default()];
            text += &table::line(first.into_iter().chain(percentiles(series)));
        }
    }
    table::explained(text)
}

/// ringkeeper's p99 divided by Apache's at the same rate, for reads and for writes. `None` unless Apache holds the
/// rate.
fn to_apache(steps: &[Step], ours: &Step) -> Option<[f64; 2]> {
    let is_theirs = |step: &&Step| step.party == APACHE && ours.party == OURS && step.rate == ours.rate;
    let theirs = steps.iter().find(is_theirs)?.point().filter(|point| point.held)?;
    // If ringkeeper's measurement failed, show an infinite ratio instead of hiding the comparison.
    let p99_us = ours.point().map_or([None; 2], |point| point.p99_us);
    let ratio = |kind: usize| Some(p99_us[kind].unwrap_or(f64::INFINITY) / theirs.p99_us[kind]?);
    Some([ratio(0)?, ratio(1)?])
}

fn open_table(options: &Options, steps: &[Step]) -> String {
    let names = ["open loop", "server", "held", "reads, p50", "p99", "writes, p50", "p99", "slowest"];
    let mut text = table::heading([titles(&names), titles(&["p99 to Apache's, reads", "writes"])].concat());
    for step in steps {
        // In an open loop the load generator never sleeps, so omit the footnote about a busy generator.
        let server = name(step.party) + &table::marks(step.series.is_disturbed(options), 0.0);
        let mut cells = vec![table::rate(step.rate), server, yes_or_no(step.point().map(|point| point.held))];
        cells.extend(percentiles(&step.series));
        cells.push(cell(step.series.reports.max("/all/max_us"), table::micros));
        let ratios = to_apache(steps, step);
        cells.extend([0, 1].map(|kind| ratios.map_or(String::new(), |ratios| format!("{:.2}", ratios[kind]))));
        text += &table::line(cells);
    }
    table::explained(text)
}
