//! The *scoreboard* measures the project's published performance figures with one command. benches/README.md describes
//! the method. "128 x 16" means 128 connections with 16 outstanding requests each. "10:1" means ten reads per write.
//!
//!     applications  the loads of real applications on three members, at two sizes
//!     standalone one server: ratios to the dummy, instructions, memory, ten million znodes
//!     members    inserts and YCSB on three members of Apache and of ringkeeper
//!     latency    latency at rising request rates on those members
//!     cores      a write on one core and across two, without sockets
//!     threads    few writers, the shards of a large host, context switches
//!     rounds     runs alternating rounds, and collects failures
//!     apache     finds the jars of Apache 3.9, and warms up its JIT compiler

pub(crate) mod apache;
mod applications;
mod cores;
mod latency;
mod members;
mod rounds;
mod standalone;
mod threads;

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use crate::options::Options;
use crate::{generator, machine};
use rounds::Failures;

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub(crate) enum Part {
    /// Three members: tables, discovery, watches, a lock and 10:1, each at two sizes
    Applications,
    /// Three members: deleting a subtree in multis, and multiReads
    Bulk,
    /// Three members that are 2 ms apart, without pipelining; needs root
    Distance,
    /// Three members: the longest wait of a read during another client's expensive requests; needs root
    Bystanders,
    /// One server: ratios, instructions, memory
    Table,
    /// One server with --large-znodes: the slowest create, and the startup time
    Large,
    /// Three members: inserts, YCSB A, B and C
    Ensemble,
    /// Three members: latency against load, and its plot
    Latency,
    /// The cost of a write across two cores; always measures this build, not --bin
    Cores,
    /// Few writers compared with the dummy, memory with a large host's shards, and context switches
    Threads,
    /// Memory per znode on standalone Apache and ringkeeper servers
    Memory,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ScoreboardArgs {
    /// Parts to measure [default: all]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PART")]
    pub parts: Vec<Part>,
    /// Znodes of the part `large` [default: ten times --znodes]
    #[arg(long, value_name = "N")]
    large_znodes: Option<u64>,
    /// Options of each of Apache's three JVMs
    #[arg(long, default_value = "-Xms3g -Xmx3g", allow_hyphen_values = true, value_name = "OPTIONS")]
    jvm_members: String,
    /// Where the part `latency` writes its plot
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/latency.svg"), value_name = "FILE")]
    plot: PathBuf,
}

/// Measures the selected parts, and prints each when it finishes. If a part fails, prints the error and continues.
pub(crate) fn run(options: &Options) -> Result<(), String> {
    let board = &options.board;
    let has_members = options.has(Part::Ensemble) || options.has(Part::Latency);
    if !(1000..10_000_000).contains(&options.znodes) || board.large_znodes == Some(0) {
        return Err("--znodes must be between 1000 and 9999999, and --large-znodes at least 1".into());
    }
    machine::require()?;
    if has_members || [Part::Applications, Part::Bulk, Part::Memory].into_iter().any(|part| options.has(part)) {
        apache::require()?;
    }
    std::fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    machine::refuse_memory_file_system(&options.dir)?;
    println!("{}.\n", machine::hardware(options)?);
    let mut failures = Failures::default();
    let mut part = |name: &str, measure: &dyn Fn(&mut Failures) -> Result<(), String>| {
        let start = Instant::now();
        if let Err(why) = measure(&mut failures) {
            failures.add(name, &why);
        }
        failures.print();
        eprintln!("versus: {name} took {:.0} s", start.elapsed().as_secs_f64());
    };
    if options.has(Part::Applications) {
        part("applications", &|failures| applications::print(&Options { ensemble: true, ..options.clone() }, failures));
    }
    if options.has(Part::Bulk) {
        part("bulk", &|failures| applications::print_bulk(&Options { ensemble: true, ..options.clone() }, failures));
    }
    if options.has(Part::Distance) {
        part("distance", &|_| print_script(options, "Three members, 2 ms apart", "distance.py", &[]));
    }
    if options.has(Part::Bystanders) {
        let this = std::env::current_exe().map_err(|error| error.to_string())?;
        part("bystanders", &|_| {
            print_script(options, "Bystanders", "bystanders.py", &["--dummy".as_ref(), this.as_ref()])
        });
    }
    if options.has(Part::Table) || options.has(Part::Large) {
        part("one server", &|failures| standalone::print(options, failures));
    }
    if has_members {
        part("three members", &|failures| members::print(&Options { ensemble: true, ..options.clone() }, failures));
    }
    if options.has(Part::Cores) {
        part("two cores", &|_| cores::print(options));
    }
    if options.has(Part::Threads) {
        part("threads", &|failures| threads::print(options, failures));
    }
    if options.has(Part::Memory) {
        part("memory", &|_| standalone::print_memory(options));
    }
    failures.outcome()
}

/// Runs a script of `benches/scripts` with the arguments `words`. Used for parts that need the Python test harness.
fn print_script(options: &Options, title: &str, name: &str, words: &[&OsStr]) -> Result<(), String> {
    println!("### {title}\n");
    let script = format!("{}/benches/scripts/{name}", env!("CARGO_MANIFEST_DIR"));
    let binary = options.bin.clone().unwrap_or(generator::binary().into());
    let status = Command::new(&script).args(words).env("RINGKEEPER_BIN", binary).status();
    let status = status.map_err(|error| format!("{script}: {error}"))?;
    status.success().then_some(()).ok_or_else(|| format!("{script}: {status}"))
}

/// Formats a number with commas as thousands separators.
fn grouped(number: u64) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

/// Formats a table cell. `None` is a failed measurement, whose error is printed below the table.
fn cell(value: Option<f64>, show: impl Fn(f64) -> String) -> String {
    value.map_or("failed".into(), show)
}

fn yes_or_no(holds: Option<bool>) -> String {
    holds.map_or("-", |holds| if holds { "yes" } else { "no" }).into()
}

fn titles(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| name.to_string()).collect()
}
