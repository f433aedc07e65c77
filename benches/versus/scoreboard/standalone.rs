//! Measures a standalone server: throughput relative to the dummy, instruction counts, memory, and a large tree.

use std::time::Instant;

use super::rounds::{self, Failures, Pace, RATE, ROOT, Series};
use super::{Part, cell, grouped};
use crate::generator::number;
use crate::options::{Kind, Options};
use crate::party::Party;
use crate::server::Manner;
use crate::{generator, table};

pub(super) const CPU: &str = "/server_cpu_s_per_million";
const RECORD: &str = "tests/components/instructions/expected.txt";

/// Each load's title, its arguments for `ringkeeper bench`, and whether it also runs on the dummy.
const LOADS: [(&str, &str, bool); 6] = [
    ("reads 128 x 1", "--workload read -c 128 -k 1", true),
    ("reads 128 x 16", "--workload read -c 128 -k 16", true),
    ("writes 128 x 16", "--workload write -c 128 -k 16", true),
    ("create and delete 128 x 16", "--workload churn -c 128 -k 16", false),
    ("writes 16 x 1", "--workload write -c 16 -k 1", true),
    ("10:1 128 x 16", "--workload mixed -c 128 -k 16", true),
];

/// Prints a row. `values` are in the order of [`ours`]. `None` is a failed measurement.
fn row(title: &str, values: impl IntoIterator<Item = Option<String>>) {
    let shown = values.into_iter().map(|it| it.unwrap_or("failed".into()));
    print!("{}", table::line([title.to_owned()].into_iter().chain(shown)));
}

fn plain_row(title: &str, values: impl IntoIterator<Item = Option<f64>>, show: fn(f64) -> String) {
    row(title, values.into_iter().map(|value| value.map(show)));
}

/// The ringkeeper builds under test, which are the columns of the table.
pub(super) fn ours(options: &Options) -> Vec<Kind> {
    options.kinds().into_iter().filter(|kind| kind.is_ours()).collect()
}

pub(super) fn print(options: &Options, failures: &mut Failures) -> Result<(), String> {
    let pace = Pace::new(options, 5, 1);
    let rates = if options.has(Part::Table) {
        failures.note("the loads of one server", Rates::start(options)).map(|it| it.measure(options, pace, failures))
    } else {
        None
    };
    let names = ours(options).into_iter().map(|kind| kind.to_string());
    let names = [String::new()].into_iter().chain(names);
    print!("### One server\n\n{}", table::heading(names.collect()));
    if let Some(rates) = &rates {
        rates.print_ratios(options);
    }
    if options.has(Part::Table) {
        print_instructions(options, failures);
        let bytes = ours(options).into_iter().map(|kind| failures.note("bytes of a znode", znode_bytes(options, kind)));
        plain_row("a znode of 100 bytes", bytes, |bytes| format!("{bytes:.0} B"));
    }
    if options.has(Part::Large) {
        print_large(options, failures);
    }
    println!();
    if let Some(rates) = &rates {
        println!("Ratios are medians of {}, with their range. Instructions are those recorded in", pace.show());
        println!("`{RECORD}`. The rates behind the ratios:\n\n{}", rates.table(options));
    }
    Ok(())
}

/// Each load's title, with its results for each kind of server. The last load is 10:1 on the large tree.
struct Rates(Vec<(String, Vec<(Kind, Series)>)>);

/// Rates that are not measured yet, and the running servers on which to measure them.
struct Started(Rates, Vec<Party>);

impl Rates {
    fn start(options: &Options) -> Result<Started, String> {
        let kinds = options.kinds();
        let mut parties = Party::start_warm(options, &kinds, &Manner::plain("standalone", ""))?;
        let mut loads = Vec::new();
        for (title, arguments, has_dummy) in LOADS {
            let takers = kinds.iter().enumerate().filter(|(_, kind)| has_dummy || kind.is_ours());
            let series = |place| Series::new(title, place, format!("{arguments} --root {ROOT}"));
            loads.push((title.to_owned(), takers.map(|(place, kind)| (*kind, series(place))).collect()));
        }
        let (mixed, arguments, _) = LOADS[LOADS.len() - 1];
        let (title, mut large) = (format!("{mixed}, {} znodes", grouped(options.znodes)), Vec::new());
        for kind in ours(options) {
            let party = Party::start(options, kind, &Manner::plain("standalone-filled", ""))?;
            let keys = rounds::fill(options, &party, 100)?;
            party.rest()?;
            large.push((kind, Series::new(&title, parties.len(), format!("{arguments} {keys}"))));
            parties.push(party);
        }
        loads.push((title, large));
        Ok(Started(Rates(loads), parties))
    }

    fn of(&self, load: usize, kind: Kind) -> Option<&Series> {
        self.0[load].1.iter().find(|(other, _)| *other == kind).map(|(_, series)| series)
    }

    fn print_ratios(&self, options: &Options) {
        let [_, reads, writes, churn, few_writes, mixed, large] = std::array::from_fn(|load| load);
        let large_title = format!("10:1 with {} znodes, to the same with 1,000", grouped(options.znodes));
        // Each row is (title, load, baseline, figure). The baseline is another load on the same server, or `None` for
        // the same load on the dummy.
        let rows = [
            ("reads, to the dummy", reads, None, RATE),
            ("10:1, to the dummy", mixed, None, RATE),
            ("writes, to the dummy", writes, None, RATE),
            (&large_title, large, Some(mixed), RATE),
            ("create and delete, to setData", churn, Some(writes), RATE),
            ("CPU for a write at 16 x 1, to the dummy", few_writes, None, CPU),
        ];
        for (title, load, base, figure) in rows {
            let ratio = |kind| -> Option<String> {
                let base =
                    base.map_or_else(|| rounds::better_dummy(&self.0[load].1, figure), |base| self.of(base, kind))?;
                self.of(load, kind)?.to(options, base, figure)
            };
            row(title, ours(options).into_iter().map(ratio));
        }
    }

    fn table(&self, options: &Options) -> String {
        let kinds: Vec<Kind> = self.0[0].1.iter().map(|(kind, _)| *kind).collect();
        let names = kinds.iter().map(Kind::to_string);
        let mut text = table::heading(["operations; CPU for each".to_owned()].into_iter().chain(names).collect());
        for (load, (title, _)) in self.0.iter().enumerate() {
            let show =
                |it: &Series| format!("{} ; {}", it.rate(options), cell(it.median(CPU), |us| format!("{us:.2} us")));
            let cells = kinds.iter().map(|kind| self.of(load, *kind).map_or("-".into(), show));
            text += &table::line([title.clone()].into_iter().chain(cells));
        }
        table::explained(text).replace(" ;", ";")
    }
}

impl Started {
    fn measure(self, options: &Options, pace: Pace, failures: &mut Failures) -> Rates {
        let Started(mut rates, mut parties) = self;
        let mut all: Vec<_> = rates.0.iter_mut().flat_map(|(_, load)| load).map(|(_, series)| series).collect();
        rounds::alternate(options, &mut parties, &mut all, pace, failures);
        rates
    }
}

fn print_instructions(options: &Options, failures: &mut Failures) {
    let write_stages = [
        "request to mail",
        "judged, applied, logged",
        "sealed, landed, committed",
        "absorbed and answered",
        "reply taken",
    ];
    let write = write_stages.map(|stage| format!("setData, 256 in a turn: {stage}"));
    let rows: [(&str, &[String]); 2] = [
        ("instructions of a pipelined getData", &["getData, 16 a turn".into()]),
        ("instructions of a setData, 256 in a turn, on all cores that serve it", &write),
    ];
    for (title, names) in rows {
        let show = |count: f64| grouped(count.round() as u64);
        // The recorded counts belong to this source tree, so the `--before` binary has no value.
        let count = failures.note(title, recorded(names)).map(show);
        row(
            title,
            ours(options).into_iter().map(|kind| if kind == Kind::Before { Some("-".into()) } else { count.clone() }),
        );
    }
}

/// The sum of the recorded instruction counts with these names.
fn recorded(names: &[String]) -> Result<f64, String> {
    let path = format!("{}/{RECORD}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).map_err(|e| format!("{path}: {e}"))?;
    let count_of = |name: &str| text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
    names.iter().map(|name| count_of(name).ok_or(format!("{RECORD} has no count of `{name}`"))).sum()
}

pub(super) fn print_memory(options: &Options) -> Result<(), String> {
    let [theirs, ours] = [znode_bytes(options, Kind::Apache)?, znode_bytes(options, Kind::Ringkeeper)?];
    let jvm = &options.jvm_znodes;
    println!("### Memory\n\nA znode of 100 bytes takes {ours:.0} B, and {theirs:.0} B on Apache with `{jvm}`.\n");
    Ok(())
}

fn znode_bytes(options: &Options, kind: Kind) -> Result<f64, String> {
    let party = Party::start(options, kind, &Manner::plain("standalone-bytes", &options.jvm_znodes))?;
    number(&generator::load_znodes(options, &party, "/znodes", options.znodes)?, "bytes_per_znode")
}

fn print_large(options: &Options, failures: &mut Failures) {
    let znodes = options.board.large_znodes.unwrap_or(10 * options.znodes);
    let title = format!("{} znodes", grouped(znodes));
    // Let the server use both CPUs for its startup.
    let options = &Options { server_cpu: format!("{},{}", options.server_cpu, options.bench_cpu), ..options.clone() };
    let measure = |kind| failures.note(&format!("{title}, {kind}"), large(options, kind, znodes));
    let both: Vec<Option<(f64, f64)>> = ours(options).into_iter().map(measure).collect();
    let (starts, creates) = (both.iter().map(|it| it.map(|it| it.0)), both.iter().map(|it| it.map(|it| it.1)));
    plain_row(&format!("{title}: start after kill -9"), starts, |seconds| format!("{seconds:.1} s"));
    plain_row(&format!("{title}: slowest create while they are made"), creates, |ms| format!("{ms:.0} ms"));
}

/// Creates `znodes` znodes, then kills and restarts the server. Returns the startup time in seconds, and the slowest
/// create in milliseconds.
fn large(options: &Options, kind: Kind, znodes: u64) -> Result<(f64, f64), String> {
    let start = Instant::now();
    let mut party = Party::start(options, kind, &Manner { shards: Some(2), ..Manner::plain("standalone-large", "") })?;
    let slowest = number(&generator::load_znodes(options, &party, ROOT, znodes)?, "slowest_create_ms")?;
    eprintln!("versus: {kind} has {znodes} znodes after {:.0} s", start.elapsed().as_secs_f64());
    let server = &mut party.servers[0];
    server.kill()?;
    let took = server.launch()?.as_secs_f64();
    match server.says("Node count").and_then(|count| count.parse::<u64>().ok()) {
        Some(count) if count > znodes => Ok((took, slowest)),
        count => Err(format!("after its start it counts {count:?} znodes")),
    }
}
