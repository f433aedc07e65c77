//! The pages of the manual as Markdown: those that are written, and those that are made from the program's own tables.

use clap::CommandFactory;
use ringkeeper::config::environment::VARIABLES;
use ringkeeper::config::keys::{Class, KEYS, Key, Origin};

use crate::cli::Cli;

const WRITTEN: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/pages.rs"));
const ALERTS: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/alerts.rs"));
const CODES: &[(&str, &str)] = &include!(concat!(env!("OUT_DIR"), "/codes.rs"));

/// Documents that stand beside what they describe.
const BORROWED: &[(&str, &str)] = &[
    ("limits", include_str!("../../../deploy/limits.md")),
    ("differences", include_str!("../../../tests/parity/differences.md")),
];

/// Every topic with its page.
pub fn all() -> Vec<(&'static str, String)> {
    let written = WRITTEN.iter().chain(ALERTS).chain(BORROWED).map(|(name, text)| (*name, (*text).to_owned()));
    let made = [("settings", settings()), ("variables", variables()), ("commands", commands()), ("codes", codes())];
    written.chain(made).collect()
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

fn commands() -> String {
    let mut page = "# Commands\n\n`ringkeeper help COMMAND` shows the arguments.\n\n| | |\n|---|---|\n".to_owned();
    for command in Cli::command().get_subcommands().filter(|command| !command.is_hide_set()) {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        page += &format!("| `{}` | {} |\n", command.get_name(), escaped(&about));
    }
    page
}

fn settings() -> String {
    const CHAPTERS: [&str; 4] = ["Of every server", "Of members of an ensemble", "Accepted without effect", "Refused"];
    let mut chapters =
        CHAPTERS.map(|title| format!("\n## {title}\n\n| setting | | default | in JVMFLAGS |\n|---|---|---|---|\n"));
    for Key { name, origin, default, class, doc } in KEYS {
        let (chapter, doc) = match class {
            Class::Honoured(_) => (0, (*doc).to_owned()),
            Class::Ensemble(_) => (1, (*doc).to_owned()),
            Class::Pointless(_, why) | Class::NotYet(_, why) => (2, format!("{doc}. No effect: {why}")),
            Class::Refused(_, why, remedy) => (3, format!("{doc}. Refused: {why}; {remedy}")),
        };
        let flag = match origin {
            Origin::Native => String::new(),
            Origin::NativeOrProperty | Origin::Property | Origin::PropertyOrBare => format!("`-Dzookeeper.{name}`"),
            Origin::Bare | Origin::Ours => format!("`-D{name}`"),
        };
        chapters[chapter] += &format!("| `{name}` | {} | {} | {flag} |\n", escaped(&doc), escaped(default));
    }
    format!("# Settings\n\nEach may stand in zoo.cfg. A `*` stands for any ending.\n{}", chapters.concat())
}

fn variables() -> String {
    let mut page =
        "# Variables of the image\n\nEach is one setting. [Containers](containers.md) has those that do more.\n\n\
                    | variable | setting | default of the image |\n|---|---|---|\n"
            .to_owned();
    for (key, names, _, default) in VARIABLES {
        page += &format!("| `{}` | `{key}` | {default} |\n", names.join("`, `"));
    }
    page
}

/// Plain text as a cell of a table.
fn escaped(text: &str) -> String {
    text.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<")
}
