//! The pages that are made from the program's own tables. `deploy/manual/reference` has copies for readers of the
//! sources, so links lead from there.

use clap::CommandFactory;
use ringkeeper_config::LIVE_KEYS;
use ringkeeper_config::environment::{VARIABLES, confluent_variables};
use ringkeeper_config::keys::{Class, KEYS, Key, Origin};
use ringkeeper_console::control::{COMMANDS, ROUTES};
use ringkeeper_machines::admin::{Metric, catalogue};

use crate::cli::Cli;

pub fn pages() -> [(&'static str, String); 5] {
    [
        ("commands", commands()),
        ("settings", settings()),
        ("variables", variables()),
        ("metrics", metrics()),
        ("paths", paths()),
    ]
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
        let live = if LIVE_KEYS.contains(name) { "; changes [without a restart](../reload.md)" } else { "" };
        chapters[chapter] += &format!("| `{name}` | {}{live} | {} | {flag} |\n", escaped(&doc), escaped(default));
    }
    format!("# Settings\n\nEach may stand in zoo.cfg. A `*` stands for any ending.\n{}", chapters.concat())
}

fn variables() -> String {
    let mut page =
        "# Variables of the image\n\nEach is one setting. [Containers](../containers.md) has those that do more.\n\n\
                    | variable | setting | default of the image |\n|---|---|---|\n"
            .to_owned();
    for (key, names, _, default) in VARIABLES {
        page += &format!("| `{}` | `{key}` | {default} |\n", names.join("`, `"));
    }
    page.extend(confluent_variables().map(|(name, key)| format!("| `{name}` | `{key}` |  |\n")));
    page
}

fn metrics() -> String {
    let mut page =
        "# Metrics\n\nAs [Prometheus](../monitoring.md) gets them. The word `mntr` has ZooKeeper's with `zk_` in front, \
                    and a summary as `zk_avg_NAME`, `zk_max_NAME` and so on.\n\n| metric | | kind |\n|---|---|---|\n"
            .to_owned();
    let mut metrics = catalogue();
    metrics.sort_by_key(|metric| metric.name);
    for Metric { name, kind, help } in metrics {
        page += &format!("| `{name}` | {} | {kind} |\n", escaped(help));
    }
    page
}

fn paths() -> String {
    let mut page =
        "# HTTP paths\n\nAll that [the AdminServer](../http.md) answers. `admin.commandURL` moves `/commands`.\n\n\
                    | path | | method |\n|---|---|---|\n"
            .to_owned();
    for route in ROUTES {
        let ports = if route.is_on_every_port { ", also at the ports for metrics" } else { "" };
        page += &format!("| `{}` | {} | {}{ports} |\n", route.path, escaped(route.help), route.method);
    }
    for command in COMMANDS {
        let names = command.names.join("`, `/commands/");
        page += &format!("| `/commands/{names}` | {} | {} |\n", escaped(command.help), command.method);
    }
    page
}

/// Plain text as a cell of a table.
fn escaped(text: &str) -> String {
    text.replace('|', "\\|").replace('*', "\\*").replace('<', "\\<")
}
