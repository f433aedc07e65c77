//! The pages of the manual as Markdown: those that are written, and those that are made from the program's own tables.

use super::reference;

const WRITTEN: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/pages.rs"));
const ALERTS: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/alerts.rs"));
pub const CODES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/codes.rs"));

/// Documents that stand beside what they describe.
const BORROWED: &[(&str, &str)] = &[
    ("limits", include_str!("../../../deploy/limits.md")),
    ("differences", include_str!("../../../tests/parity/differences.md")),
];

/// Every topic with its page.
pub fn all() -> Vec<(&'static str, String)> {
    let written = WRITTEN.iter().chain(ALERTS).chain(BORROWED).map(|(name, text)| (*name, (*text).to_owned()));
    written.chain(reference::pages()).chain([("codes", codes()), ("tuning", tuning())]).collect()
}

/// The page, and behind it the profiles.
fn tuning() -> String {
    macro_rules! profiles {
        ($($name:literal),*) => {
            concat!($("\n## Profile ", $name, "\n\n```\n", include_str!(concat!("../../../tuning/", $name)), "```\n"),*)
        };
    }
    include_str!("../../../tuning/tuning.md").to_owned()
        + profiles!(
            "one-core.cfg",
            "two-cores.cfg",
            "eight-cores.cfg",
            "low-latency-ensemble.cfg",
            "many-cores-numa.cfg"
        )
}

/// The topic that a link leads to; `None` if it leads out of the manual.
pub fn topic_of(link: &str) -> Option<&str> {
    link.split('#').next()?.rsplit('/').next()?.strip_suffix(".md").filter(|_| !link.contains("://"))
}

/// The files of codes as chapters of one page, in the order of their codes.
pub fn codes() -> String {
    let mut chapters: Vec<&str> = CODES.iter().map(|(_, text)| *text).collect();
    chapters.sort_by_key(|text| text.split_once("\n## ").map(|(_, codes)| codes));
    format!("# Codes of warnings and errors\n\n{}", chapters.join("\n")).replace("\n#", "\n##")
}
