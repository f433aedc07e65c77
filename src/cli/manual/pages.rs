//! Lists the manual's pages as Markdown: the files embedded at build time, and the generated reference pages.

use super::reference;

const EMBEDDED_PAGES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/pages.rs"));
const ALERTS: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/alerts.rs"));
pub(super) const CODES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/codes.rs"));

/// A page, and other words by which people ask for it.
const KEYWORDS: &[(&str, &str)] = &[
    ("backup", "restore clone backups pitr"),
    ("configuration", "config reload"),
    ("containers", "docker podman"),
    ("deleted", "undelete"),
    ("disks", "inspect"),
    ("faults", "elections failover partition split-brain"),
    ("from-zookeeper", "migrate migration"),
    ("glossary", "terminology vocabulary"),
    ("kubernetes", "k8s helm"),
    ("leaders", "membership"),
    ("locks", "lock recipe recipes mutex fencing"),
    ("member", "add-node reconfig remove-node scale"),
    ("model", "guarantees consistency acl acls noauth permissions znode kazoo curator"),
    ("monitoring", "prometheus grafana"),
    ("releases", "upgrade downgrade changelog"),
    ("replace-ca", "rotate rotation authority ca"),
    ("restart", "ok-to-stop"),
    ("sasl", "authentication"),
    ("secure", "security hardening"),
    ("sessions", "session watch watches retry retries"),
    ("start", "install tutorial quickstart"),
    ("status", "troubleshooting"),
    ("tls", "ssl mtls certificate certificates"),
    ("tuning", "performance pinning"),
    ("zkcli", "quota quotas"),
];

pub(super) fn keywords_of(topic: &str) -> &'static str {
    KEYWORDS.iter().find(|(name, _)| *name == topic).map_or("", |(_, words)| words)
}

pub(super) fn for_keyword(word: &str) -> Option<&'static str> {
    KEYWORDS.iter().find(|(_, words)| words.split(' ').any(|it| it == word)).map(|(name, _)| *name)
}

/// Every topic with its page.
pub(super) fn all() -> Vec<(&'static str, String)> {
    let written = EMBEDDED_PAGES.iter().chain(ALERTS).map(|(name, text)| (*name, (*text).to_owned()));
    written.chain(reference::pages()).chain([("codes", codes()), ("tuning", tuning())]).collect()
}

/// The tuning page, followed by the example of the loop and the example configurations.
fn tuning() -> String {
    macro_rules! profiles {
        ($($name:literal),*) => {
            concat!($("\n## Profile ", $name, "\n\n```\n", include_str!(concat!("../../../tuning/", $name)), "```\n"),*)
        };
    }
    let readme = include_str!("../../../tuning/README.md");
    let example = readme.split("\n| to learn").next().unwrap_or(readme).replace("\n#", "\n##");
    format!("{}\n#{example}", include_str!("../../../tuning/tuning.md"))
        + profiles!(
            "one-core.cfg",
            "two-cores.cfg",
            "eight-cores.cfg",
            "low-latency-ensemble.cfg",
            "many-cores-numa.cfg"
        )
}

/// The topic that a link leads to; `None` if it leads out of the manual.
pub(super) fn topic_of(link: &str) -> Option<&str> {
    if link.contains("tuning/README.md") {
        return Some("tuning");
    }
    link.split('#').next()?.rsplit('/').next()?.strip_suffix(".md").filter(|_| !link.contains("://"))
}

/// The files of codes as chapters of one page, in the order of their codes.
pub(super) fn codes() -> String {
    let mut chapters: Vec<&str> = CODES.iter().map(|(_, text)| *text).collect();
    chapters.sort_by_key(|text| text.split_once("\n## ").map(|(_, codes)| codes));
    format!("# Codes of warnings and errors\n\n{}", chapters.join("\n")).replace("\n#", "\n##")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_keyword_leads_to_a_page_and_hides_none() {
        let names = Vec::from_iter(all().into_iter().map(|(name, _)| name));
        let keywords = KEYWORDS.iter().flat_map(|(name, words)| words.split(' ').map(|word| (word, *name)));
        for (word, name) in keywords {
            assert!(names.contains(&name) && !names.contains(&word), "{word} -> {name}");
        }
    }
}
