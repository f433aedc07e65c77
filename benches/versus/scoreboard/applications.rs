//! Compares three-member ensembles of Apache and ringkeeper under loads that imitate real applications, and under ten
//! reads per write. Each load runs at two sizes. Bulk operations get a separate table.

use super::members::{APACHE, Members};
use super::rounds::{Failures, Pace, RATE, Series};
use super::{apache, cell, titles};
use crate::options::{Kind, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::{generator, table};

/// A JSON pointer into the load generator's report: the CPU microseconds of all members per operation.
const CPU: &str = "/server_cpu_s_per_million";
const MIXED: &str = "10:1";
/// Loads with large trees come last, so that their snapshots do not slow the other loads.
const LOADS: [&str; 5] = ["discovery", "watches", "lock", MIXED, "tables"];
const CLEANUP: &str = "cleanup";
const BULK_LOADS: [&str; 2] = [CLEANUP, "lookups"];

/// The arguments of `ringkeeper bench` for a load.
fn arguments(load: &str, scale: u64) -> String {
    let connections = match load {
        "tables" => 226,
        "discovery" => 500,
        "watches" => 100,
        "lock" => 100 * scale,
        _ => 12,
    };
    match load {
        MIXED => format!("--root /mixed --keep --keys {} -c 128 -k 16", 100_000 * scale),
        CLEANUP => format!("--application {load} --scale {scale}"),
        _ => format!("--root /{load} --keep --application {load} --scale {scale} -c {connections}"),
    }
}

/// Measures all loads at one size, on new ensembles. Each pair has Apache's results, then ringkeeper's.
fn measure(
    options: &Options,
    loads: &[&str],
    scale: u64,
    pace: Pace,
    failures: &mut Failures,
) -> Result<Vec<[Series; 2]>, String> {
    let manner = Manner::plain("applications", &options.board.jvm_members);
    let parties = [Party::start(options, Kind::Apache, &manner)?, Party::start(options, Kind::Ringkeeper, &manner)?];
    let (mut members, mut pairs) = (Members { options, parties, keys: String::new() }, Vec::new());
    for &load in loads {
        let (arguments, [theirs, ours]) = (arguments(load, scale), &members.parties);
        let in_multis = if load == MIXED { "--keys-per-multi 200" } else { "" };
        let again = if load == CLEANUP { "" } else { " --prepared" };
        let (first, prepared) = (format!("{arguments} {in_multis} --warmup 0 --duration 1s"), arguments + again);
        apache::on_both_processors(options, theirs, || {
            generator::run(options, theirs, &first)?;
            apache::warm_up(options, theirs, std::slice::from_ref(&prepared))
        })?;
        generator::run(options, ours, &first)?;
        if load == "tables" {
            // Warm up ringkeeper too, because the first listing of each parent sorts its children.
            generator::run(options, ours, &format!("{prepared} --warmup 0 --duration {scale}s"))?;
        }
        pairs.extend(members.both(&[(&format!("{load} x {scale}"), prepared)], pace, failures));
    }
    eprintln!("versus: that was Apache ZooKeeper {}", apache::version(&members.parties[APACHE]));
    Ok(pairs)
}

pub(super) fn print(options: &Options, failures: &mut Failures) -> Result<(), String> {
    print_table(options, "Applications", &LOADS, if options.quick { &[1] } else { &[1, 10] }, failures)
}

pub(super) fn print_bulk(options: &Options, failures: &mut Failures) -> Result<(), String> {
    print_table(options, "Bulk operations", &BULK_LOADS, &[1], failures)
}

fn print_table(
    options: &Options,
    title: &str,
    loads: &[&str],
    scales: &[u64],
    failures: &mut Failures,
) -> Result<(), String> {
    let pace = Pace::new(options, 3, 2);
    let sizes =
        scales.iter().map(|scale| measure(options, loads, *scale, pace, failures)).collect::<Result<Vec<_>, _>>()?;
    let names = ["load", "size", "Apache", "ringkeeper", "ratio", "CPU, Apache", "ringkeeper", "ratio", "bytes"];
    let mut text = table::heading(titles(&names));
    for (at, load) in loads.iter().enumerate() {
        for (scale, [theirs, ours]) in scales.iter().zip(sizes.iter().map(|pairs| &pairs[at])) {
            let ratio = |one: &Series, other, figure| one.to(options, other, figure).unwrap_or("failed".into());
            let micros = |us: f64| if us < 100.0 { format!("{us:.2} us") } else { table::micros(us) };
            let mut cells = vec![load.to_string(), format!("x {scale}"), theirs.rate(options), ours.rate(options)];
            cells.push(ratio(ours, theirs, RATE));
            cells.extend([theirs, ours].map(|it| cell(it.median(CPU), micros)));
            cells.push(ratio(theirs, ours, CPU));
            cells.push(ours.median("/received_bytes_per_op").map_or("-".into(), |it| super::grouped(it as u64)));
            text += &table::line(cells);
        }
    }
    println!("### {title} on three members\n\n{}", table::explained(text));
    println!("Medians of {}. CPU time and received bytes are those of one operation.\n", pace.show());
    Ok(())
}
