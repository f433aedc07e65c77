//! Measures the overhead of the server's threads:
//!
//! - Memory per znode with the default number of shards for 64 CPUs and for 2.
//! - Throughput and CPU time with few writers, relative to the dummy.
//! - Context switches in an ensemble.

use std::fs;
use std::time::Duration;

use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::topology::Topology;
use ringkeeper_config::{Config, Nowhere};

use super::rounds::{self, Failures, Pace, RATE, ROOT, Series};
use super::standalone::{CPU, ours};
use crate::generator::number;
use crate::options::{Kind, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::{generator, table};

const WINDOW_S: u64 = 4;

pub(super) fn print(options: &Options, failures: &mut Failures) -> Result<(), String> {
    let row = |title: &str, cells: Vec<String>| table::line([title.to_owned()].into_iter().chain(cells));
    let names = [String::new()].into_iter().chain(ours(options).into_iter().map(|kind| kind.to_string()));
    let mut text = table::heading(names.collect());
    // The `--before` binary gets no value, because its default number of shards is unknown.
    let [small, large] = [znode_bytes(options, 2)?, znode_bytes(options, 64)?];
    let ratio = format!("{:.2} ({large:.0} B, {small:.0} B)", large / small);
    let cells = options.before.iter().map(|_| "-".into()).chain([ratio]).collect();
    text += &row("a znode of 100 bytes with the default shards of 64 CPUs, to those of 2", cells);
    let pace = Pace::new(options, 5, 1);
    text += &row("writes 16 x 1, to the dummy", to_dummy(options, 16, RATE, pace, failures)?);
    text += &row("CPU for a lone write, to the dummy", to_dummy(options, 1, CPU, pace, failures)?);
    let three = Options { ensemble: true, ..options.clone() };
    let counts = ours(options).into_iter().map(|kind| count_switches(&three, kind)).collect::<Result<Vec<_>, _>>()?;
    let titles = [
        "threads of a member",
        "its context switches a second when idle",
        "context switches of three members for a lone write",
    ];
    for (at, title) in titles.into_iter().enumerate() {
        text += &row(title, counts.iter().map(|it| format!("{:.0}", it[at])).collect());
    }
    println!("### Threads\n\n{}\nRatios to the dummy are medians of {}.\n", table::explained(text), pace.show());
    Ok(())
}

fn znode_bytes(options: &Options, cpus: usize) -> Result<f64, String> {
    let plan = ThreadPlan::new(&Topology::read(&Vec::from_iter(0..cpus), &Nowhere), &Config::default_for_dev());
    let shards = Some(plan.map_err(|error| error.to_string())?.executors.shard_count() as u32);
    let party = Party::start(options, Kind::Ringkeeper, &Manner { shards, ..Manner::plain("threads-bytes", "") })?;
    number(&generator::load_znodes(options, &party, "/znodes", options.znodes)?, "bytes_per_znode")
}

fn to_dummy(
    options: &Options,
    writers: usize,
    figure: &str,
    pace: Pace,
    failures: &mut Failures,
) -> Result<Vec<String>, String> {
    let kinds = options.kinds();
    let mut parties = Party::start_warm(options, &kinds, &Manner::plain("threads", ""))?;
    let load =
        |at| Series::new(&format!("writes {writers} x 1"), at, format!("--workload write -c {writers} --root {ROOT}"));
    let mut all = Vec::from_iter(kinds.iter().enumerate().map(|(at, kind)| (*kind, load(at))));
    rounds::alternate(options, &mut parties, &mut Vec::from_iter(all.iter_mut().map(|(_, it)| it)), pace, failures);
    let ratio = |series: &Series| series.to(options, rounds::better_dummy(&all, figure)?, figure);
    Ok(all.iter().filter(|(kind, _)| kind.is_ours()).map(|(_, it)| ratio(it).unwrap_or("failed".into())).collect())
}

/// Returns the mean threads per member, the context switches per second of an idle member, and the context switches of
/// all members for one write sent to the leader.
fn count_switches(options: &Options, kind: Kind) -> Result<[f64; 3], String> {
    let party = Party::start(options, kind, &Manner::plain("threads", ""))?;
    let (members, window) = (party.servers.len() as f64, Duration::from_secs(WINDOW_S));
    std::thread::sleep(window);
    let (threads, at_first) = switches(&party);
    std::thread::sleep(window);
    let (_, idle) = switches(&party);
    let report =
        generator::run(options, &party, &format!("--workload write -c 1 --keys 1 --warmup 0 --duration {WINDOW_S}s"))?;
    let writes = number(&report, "ops_per_s")? * window.as_secs_f64();
    Ok([threads / members, (idle - at_first) / members / window.as_secs_f64(), (switches(&party).1 - idle) / writes])
}

/// Returns the total number of threads of all servers, and their context switches so far.
fn switches(party: &Party) -> (f64, f64) {
    let tasks = party.pids().into_iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task"))).flatten().flatten();
    let all = Vec::from_iter(tasks.flat_map(|task| fs::read_to_string(task.path().join("status"))));
    let count = |line: &str| line.split_once("ctxt_switches:")?.1.trim().parse::<f64>().ok();
    (all.len() as f64, all.iter().flat_map(|status| status.lines()).filter_map(count).sum())
}
