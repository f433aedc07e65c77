//! Starts three-member ensembles of Apache and of ringkeeper, and fills them with znodes. Then runs the latency
//! benchmark, inserts and the YCSB workloads on both.

use super::apache::{self, Jit};
use super::rounds::{self, Failures, Pace, RATE, ROOT, Series};
use super::{Part, cell, grouped, latency, titles};
use crate::options::{Kind, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::{machine, table};

const VALUE_BYTES: usize = 64;

/// Indexes into `Members::parties`.
pub(super) const APACHE: usize = 0;
pub(super) const OURS: usize = 1;
/// Three dummies (`benches/dummy`), which show the least cost of a replicated write.
pub(super) const DUMMY: usize = 2;

const YCSB: [(&str, &str); 3] = [
    ("YCSB A, 50 % reads", "--zipfian --workload mixed --read-ratio 1"),
    ("YCSB B, 95 % reads", "--zipfian --workload mixed --read-ratio 19"),
    ("YCSB C, reads", "--zipfian --workload read"),
];

pub(super) struct Members<'a, const PARTIES: usize = 3> {
    pub options: &'a Options,
    pub parties: [Party; PARTIES],
    /// The generator's arguments that select the existing znodes.
    pub keys: String,
}

impl<const PARTIES: usize> Members<'_, PARTIES> {
    /// Measures each load on both parties, in alternating rounds. A load is a title and the generator's arguments.
    pub(super) fn both(&mut self, loads: &[(&str, String)], pace: Pace, failures: &mut Failures) -> Vec<[Series; 2]> {
        self.both_and(None, loads, pace, failures)
    }

    /// Like `both`, but `extra` also takes a turn in each round.
    pub(super) fn both_and(
        &mut self,
        extra: Option<&mut Series>,
        loads: &[(&str, String)],
        pace: Pace,
        failures: &mut Failures,
    ) -> Vec<[Series; 2]> {
        let pair =
            |(title, arguments): &(&str, String)| [APACHE, OURS].map(|at| Series::new(title, at, arguments.clone()));
        let mut pairs: Vec<[Series; 2]> = loads.iter().map(pair).collect();
        let mut all: Vec<&mut Series> = pairs.iter_mut().flatten().chain(extra).collect();
        rounds::alternate(self.options, &mut self.parties, &mut all, pace, failures);
        pairs
    }
}

/// The generator's arguments for a workload that creates znodes below the first thousand keys.
fn below_keys(workload: &str) -> String {
    format!(
        "--root {ROOT} --keep --prepared --keys 1000 --value-bytes {VALUE_BYTES} --workload {workload} -c 128 -k 16"
    )
}

fn start(options: &Options) -> Result<Members<'_>, String> {
    let manner = Manner::plain("members", &options.board.jvm_members);
    let theirs = Party::start(options, Kind::Apache, &manner)?;
    let (keys, warmed) = apache::on_both_processors(options, &theirs, || {
        let keys = rounds::fill(options, &theirs, VALUE_BYTES)?;
        // Warm up every code path that will be measured. `churn` deletes what it creates, so the tree stays the same.
        let loads = [
            below_keys("churn"),
            format!("{keys} --zipfian --read-ratio 1 -c 128 -k 16"),
            format!("{keys} -c 128 -k 1"),
            format!("{keys} --workload read -c 128 -k 16"),
        ];
        Ok((keys, apache::warm_up(options, &theirs, &loads)?))
    })?;
    let ours = Party::start(options, Kind::Ringkeeper, &manner)?;
    rounds::fill(options, &ours, VALUE_BYTES)?;
    println!(
        "### Three members\n\n{} znodes of {VALUE_BYTES} bytes, durable. All members are on CPU {}, the generator is on \
         CPU {}.\nApache ZooKeeper {} runs on {} with `{}`, after {} s of warm-up.\n",
        grouped(options.znodes),
        options.server_cpu,
        options.bench_cpu,
        apache::version(&theirs),
        machine::java_version(),
        options.board.jvm_members,
        warmed.as_secs(),
    );
    Ok(Members { options, parties: [theirs, ours, Party::start(options, Kind::DummyEpoll, &manner)?], keys })
}

pub(super) fn print(options: &Options, failures: &mut Failures) -> Result<(), String> {
    let mut members = start(options)?;
    // Measure latency first, because the inserts leave the faster server with a larger tree.
    if options.has(Part::Latency) {
        let outcome = latency::print(&mut members, failures);
        failures.note("latency against load", outcome);
        failures.print();
    }
    if options.has(Part::Ensemble) {
        print_ycsb(&mut members, failures);
    }
    Ok(())
}

fn print_ycsb(members: &mut Members, failures: &mut Failures) {
    let options = members.options;
    let (pace, jit) = (Pace::new(options, 3, 3), Jit::now(&members.parties[APACHE]));
    let ycsb = YCSB.map(|(title, load)| (title, format!("{} {load} -c 128 -k 16", members.keys)));
    let inserts = [("inserts", below_keys("create"))];
    let mut pairs = members.both(&ycsb, pace, failures);
    pairs.splice(0..0, members.both(&inserts, pace, failures));
    let names = ["128 x 16", "Apache", "ringkeeper", "ratio", "p99, Apache", "ringkeeper"];
    let mut text = table::heading(titles(&names));
    for ((title, _), [theirs, ours]) in inserts.iter().chain(&ycsb).zip(&pairs) {
        let ratio = ours.to(options, theirs, RATE);
        let mut cells = vec![title.to_string(), theirs.rate(options), ours.rate(options)];
        cells.push(ratio.unwrap_or("failed".into()));
        cells.extend([theirs, ours].map(|it| cell(it.median("/all/p99_us"), table::micros)));
        text += &table::line(cells);
    }
    let compilers = jit.show(&members.parties[APACHE]);
    println!("#### Inserts and YCSB\n\n{}", table::explained(text));
    println!("Medians of {}. {compilers}\n", pace.show());
}
