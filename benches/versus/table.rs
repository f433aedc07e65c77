//! Formats the benchmark results as Markdown tables.

use ringkeeper_bench::compare::rounds::GENERATOR_LIMIT;

pub(crate) fn rate(value: f64) -> String {
    match value {
        1e6.. => format!("{:.2} M/s", value / 1e6),
        1e3.. => format!("{:.1} k/s", value / 1e3),
        ..20.0 => format!("{value:.1} /s"),
        _ => format!("{value:.0} /s"),
    }
}

pub(crate) fn micros(value: f64) -> String {
    if value >= 1e3 { format!("{:.2} ms", value / 1e3) } else { format!("{value:.0} us") }
}

pub(crate) fn line(cells: impl IntoIterator<Item = String>) -> String {
    format!("| {} |\n", cells.into_iter().collect::<Vec<_>>().join(" | "))
}

/// Formats a table header. The first column is left-aligned, and the others are right-aligned.
pub(crate) fn heading(cells: Vec<String>) -> String {
    let rule: Vec<&str> = (0..cells.len()).map(|place| if place == 0 { "---" } else { "--:" }).collect();
    format!("{}|{}|\n", line(cells), rule.join("|"))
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

/// The footnote symbols for a result: `*` if other processes disturbed it, and `+` if the load generator was saturated.
pub(crate) fn marks(disturbed: bool, generator: f64) -> String {
    let star = if disturbed { " *" } else { "" };
    let dagger = if generator > GENERATOR_LIMIT { " +" } else { "" };
    format!("{star}{dagger}")
}
