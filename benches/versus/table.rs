//! Formats the benchmark results as Markdown tables.

use ringkeeper_bench::compare::rounds::GENERATOR_LIMIT;

use crate::load::{Figures, LoadResult};
use crate::options::Kind;
use crate::single::Single;
use crate::tails::Tail;
use crate::tls::{Rate, TlsRow};

pub(crate) fn rate(value: f64) -> String {
    match value {
        1e6.. => format!("{:.2} M/s", value / 1e6),
        1e3.. => format!("{:.1} k/s", value / 1e3),
        ..20.0 => format!("{value:.1} /s"),
        _ => format!("{value:.0} /s"),
    }
}

fn seconds(value: f64) -> String {
    format!("{value:.2}")
}

pub(crate) fn micros(value: f64) -> String {
    if value >= 1e3 { format!("{:.2} ms", value / 1e3) } else { format!("{value:.0} us") }
}

fn ratio(a: Option<f64>, b: Option<f64>) -> String {
    match a.zip(b) {
        Some((a, b)) if b > 0.0 => format!("{:.2}x", a / b),
        _ => "-".into(),
    }
}

fn of(values: &[(Kind, f64)], kind: Kind) -> Option<f64> {
    values.iter().find(|(other, _)| *other == kind).map(|(_, value)| *value)
}

/// The kinds that ringkeeper is compared with. Each gets a column of ratios.
fn rivals(kinds: &[Kind]) -> impl Iterator<Item = Kind> {
    kinds.iter().copied().filter(|kind| matches!(kind, Kind::Apache | Kind::Before))
}

fn ratio_titles(kinds: &[Kind]) -> impl Iterator<Item = String> {
    rivals(kinds).map(|kind| format!("to {kind}"))
}

fn ratios(values: &[(Kind, f64)], kinds: &[Kind]) -> impl Iterator<Item = String> {
    rivals(kinds).map(move |kind| ratio(of(values, Kind::Ringkeeper), of(values, kind)))
}

pub(crate) fn line(cells: impl IntoIterator<Item = String>) -> String {
    format!("| {} |\n", cells.into_iter().collect::<Vec<_>>().join(" | "))
}

/// Formats a table header. The first column is left-aligned, and the others are right-aligned.
pub(crate) fn heading(cells: Vec<String>) -> String {
    let rule: Vec<&str> = (0..cells.len()).map(|place| if place == 0 { "---" } else { "--:" }).collect();
    format!("{}|{}|\n", line(cells), rule.join("|"))
}

/// A measured quantity, which gets its own table.
struct Figure {
    title: &'static str,
    read: fn(&Figures) -> f64,
    show: fn(f64) -> String,
    /// True if higher values are better, false if lower values are.
    is_rate: bool,
}

const FIGURES: [Figure; 5] = [
    Figure { title: "operations", read: |f| f.ops_per_s, show: rate, is_rate: true },
    Figure { title: "CPU-s per million", read: |f| f.cpu_s_per_million, show: seconds, is_rate: false },
    Figure { title: "p50", read: |f| f.p50_us, show: micros, is_rate: false },
    Figure { title: "p99", read: |f| f.p99_us, show: micros, is_rate: false },
    Figure { title: "p99.9", read: |f| f.p999_us, show: micros, is_rate: false },
];

/// Formats one table for each figure, with ringkeeper's ratios to Apache and to the floor's better result.
pub(crate) fn load(results: &[LoadResult], kinds: &[Kind]) -> String {
    explained(FIGURES.iter().map(|figure| table_of(figure, results, kinds)).collect::<Vec<_>>().join("\n"))
}

/// Adds a footnote for each kind of mark in the tables.
pub(crate) fn explained(mut text: String) -> String {
    if text.contains(" * ") {
        text += "\n\\* something else used the machine in most of these rounds\n";
    }
    if text.contains(" + ") {
        text += "\n\\+ the generator was busy all the time: the server may be faster\n";
    }
    text
}

fn table_of(figure: &Figure, results: &[LoadResult], kinds: &[Kind]) -> String {
    let title = format!("{}, connections x outstanding", figure.title);
    let names = kinds.iter().map(Kind::to_string);
    let last = ratio_titles(kinds).chain(["to the floor".into()]);
    let mut text = heading(std::iter::once(title).chain(names).chain(last).collect());
    for result in results {
        let values: Vec<(Kind, f64)> = result.figures.iter().map(|f| (f.kind, (figure.read)(f))).collect();
        let floors = values.iter().filter(|(kind, _)| kind.is_floor()).map(|(_, value)| *value);
        let floor = floors.reduce(if figure.is_rate { f64::max } else { f64::min });
        let ours = of(&values, Kind::Ringkeeper);
        let shown = result.figures.iter().map(|figures| {
            let marks = if figure.is_rate { marks(figures.disturbed, figures.generator) } else { String::new() };
            (figure.show)((figure.read)(figures)) + &marks
        });
        let last = ratios(&values, kinds).chain([ratio(ours, floor)]);
        text += &line(std::iter::once(result.title.clone()).chain(shown).chain(last));
    }
    text
}

/// The footnote symbols for a result: `*` if other processes disturbed it, and `+` if the load generator was saturated.
pub(crate) fn marks(disturbed: bool, generator: f64) -> String {
    let star = if disturbed { " *" } else { "" };
    let dagger = if generator > GENERATOR_LIMIT { " +" } else { "" };
    format!("{star}{dagger}")
}

/// The rows of TLS: a table of rates, and a table of the servers' CPU time.
pub(crate) fn tls(rows: &[TlsRow], kinds: &[Kind]) -> String {
    let with_marks = |one: &Rate| {
        let resumed = one.resumed.map_or(String::new(), |share| format!(" ({:.0} % resumed)", share * 100.0));
        rate(one.per_s) + &marks(one.disturbed, one.generator) + &resumed
    };
    let table = |title: &str, is_rate: bool| {
        let read = |one: &Rate| if is_rate { one.per_s } else { one.cpu_us };
        let show = |one: &Rate| if is_rate { with_marks(one) } else { seconds(one.cpu_us) };
        let mut names = vec![title.to_owned()];
        names.extend(kinds.iter().map(|kind| format!("{kind} TLS")).chain(["ringkeeper plain".into()]));
        names.extend(ratio_titles(kinds).chain(["to plain".into()]));
        let mut text = heading(names);
        for row in rows {
            let values: Vec<(Kind, f64)> = row.secure.iter().map(|one| (one.kind, read(one))).collect();
            let mut cells = vec![row.title.clone()];
            cells.extend(row.secure.iter().map(show));
            cells.push(row.plain.as_ref().map_or("-".into(), show));
            cells.extend(ratios(&values, kinds));
            cells.push(ratio(of(&values, Kind::Ringkeeper), row.plain.as_ref().map(read)));
            text += &line(cells);
        }
        text
    };
    explained(table("operations", true) + "\n" + &table("CPU-us of the server for each", false))
}

/// Formats the measurements that consist of one number each. Smaller is better.
pub(crate) fn single(singles: &[Single], kinds: &[Kind]) -> String {
    let mut names = vec!["measurement".to_owned()];
    names.extend(kinds.iter().map(Kind::to_string).chain(ratio_titles(kinds)));
    let mut text = heading(names);
    for single in singles {
        let show = |value: Option<f64>| {
            value.map_or("-".into(), |value| {
                let digits = if single.unit == "bytes" || value >= 100.0 { 0 } else { 2 };
                format!("{value:.digits$} {}", single.unit)
            })
        };
        let mut cells = vec![single.title.clone()];
        cells.extend(kinds.iter().map(|kind| show(of(&single.values, *kind))));
        cells.extend(ratios(&single.values, kinds));
        text += &line(cells);
    }
    text
}

/// Formats the tail latencies. Each has its ratio to the same server's undisturbed latency, and each row has
/// ringkeeper's ratio to Apache.
pub(crate) fn tails(tails: &[Tail], kinds: &[Kind]) -> String {
    let mut names = vec!["p99.9 at half load, while".to_owned()];
    names.extend(kinds.iter().flat_map(|kind| [kind.to_string(), "to quiet".into()]).chain(ratio_titles(kinds)));
    let mut text = heading(names);
    let quiet = |kind| tails.first().and_then(|tail| of(&tail.p999_us, kind));
    for tail in tails {
        let mut cells = vec![tail.beside.clone()];
        for kind in kinds {
            let value = of(&tail.p999_us, *kind);
            cells.extend([value.map_or("-".into(), micros), ratio(value, quiet(*kind))]);
        }
        cells.extend(ratios(&tail.p999_us, kinds));
        text += &line(cells);
    }
    text
}
