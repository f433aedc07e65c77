//! Generates the manual's reference pages from the program's tables of commands, settings, variables, metrics and
//! routes.
//! Copies are committed in `deploy/manual/reference`, so links are relative to that directory.

use clap::CommandFactory;
use ringkeeper_config::LIVE_KEYS;
use ringkeeper_config::environment::{VARIABLES, confluent_variables};
use ringkeeper_config::keys::{Class, KEYS, Key, Origin};
use ringkeeper_config::live_placement::PLACEMENT_KEYS;
use ringkeeper_http::{COMMANDS, ROUTES};
use ringkeeper_machines::admin::{Metric, catalogue};

use crate::cli::{Cli, groups};

const SETTINGS_INTRO: &str = "# Settings

Every setting can be written in zoo.cfg. If the last column shows a flag, you can also put that flag into `JVMFLAGS`.
zoo.cfg overrides the flag. A trailing `*` matches any suffix, and an empty default means that the setting is unset.

Under [Accepted without effect](#accepted-without-effect), each row first says what the setting does in Apache
ZooKeeper, and then why ringkeeper ignores it. A setting under [Rejected](#rejected) keeps the server from starting
if it asks for the unsupported feature.

The descriptions use these [terms](../glossary.md):

- A tick is `tickTime` milliseconds.
- The history is the record of past changes that `ringkeeper history` and `ringkeeper undo` read.
";

const METRICS_INTRO: &str = "# Metrics

The metrics exported to [Prometheus](../monitoring.md).
`mntr` prints ZooKeeper's metrics with the prefix `zk_`, and a summary as `zk_avg_NAME`, `zk_max_NAME` and so on.

A description that starts with a role or a feature, such as `leader:` or `with TLS:`, applies only to such servers.
The descriptions use these [terms](../glossary.md):

";

/// The list of terms that ends the introductions of the settings and the metrics.
const SHARED_TERMS: &str = "\
- A learner is a follower or an observer.
- The journal is the transaction log, and a segment is one of its files.
- A shard serves a subset of a server's client connections, on one thread. Shards divide the clients, not the data.
- The replication core is the CPU, and the thread on it, that orders, stores and replicates writes.
- An executor is a thread with an event loop. It runs a shard, the replication, or both. A turn is one iteration of
  that loop.
";

const VARIABLES_INTRO: &str = "# Variables of the image

Each of these environment variables sets one [setting](settings.md) of the container image.
If you mount your own zoo.cfg, that file is used instead. [Containers](../containers.md) describes the other variables.

Many settings have several variables, because this image accepts the names of the images that it replaces.
The official image and Bitnami's use `ZOO_*`, and Confluent's uses `ZOOKEEPER_*`.
If you set both, the `ZOO_*` variable wins. Of two names in one row, the second wins.

A `*_PASSWORD` variable holds the password itself, not a path. The container writes the password to a file in memory,
and sets `passwordPath` to that file. To read any variable's value from a file, append `_FILE` to the variable's name.

`OCPS` is how Confluent's image spells OCSP, so write it that way.

A default belongs to the setting, and is shown only in its first row. If that cell is empty,
[the server's default](settings.md) applies. Three defaults follow the image that you replace:

- `tickTime` is 3000 if you set Confluent's `ZOOKEEPER_CLIENT_PORT` or `ZOOKEEPER_SECURE_CLIENT_PORT`.
- `4lw.commands.whitelist` is `srvr,mntr` if you set one of Bitnami's login variables: `ALLOW_ANONYMOUS_LOGIN`,
  `ALLOW_EMPTY_PASSWORD` or `ZOO_ENABLE_AUTH`.
- `admin.enableServer` is `true` if you set none of Bitnami's login variables. The admin port then listens on all
  addresses.
";

const PATHS_INTRO: &str = "# HTTP paths

Every path of [the AdminServer](../http.md). `admin.commandURL` changes the prefix `/commands`.

An *operator* is the super user, or a program on the server's host that can read the data directory.
[Access control](../http.md#access-control) explains how each identifies itself.
";

pub(super) fn pages() -> [(&'static str, String); 5] {
    [
        ("commands", commands()),
        ("settings", settings()),
        ("variables", variables()),
        ("metrics", metrics()),
        ("paths", paths()),
    ]
}

fn commands() -> String {
    let mut page = "# Commands\n\nAll commands, by task. `ringkeeper help COMMAND` shows a command's arguments and flags.\n\n\
        - Every command that has JSON output takes `--json`. A failure is then an object on standard error, with `error` and its [`code`](codes.md).\n  \
        `health`, `ok-to-stop` and `backup verify` print that object on standard output. A `hint` in it says what to do.\n  \
        A search that finds nothing is no failure: it exits with code 1, and prints no object.\n\
        - Durations are written like `500ms`, `30s`, `1h30m` or `7d`. A number alone means seconds (days for `cert --days`). `backup save --keep` needs a unit.\n  \
        `status`, `health`, `member` and `ok-to-stop` round their total wait up to whole seconds.\n\
        - Without `--admin`, commands [find the admin port](../shell.md#finding-the-admin-port) from `--server`.\n".to_owned();
    for (title, commands) in groups::of(&Cli::command()) {
        page += &format!("\n## {title}\n\n| command | purpose |\n|---|---|\n");
        page.extend(commands.iter().map(|(name, about)| format!("| `{name}` | {} |\n", escaped(about))));
    }
    page
}

fn settings() -> String {
    const CHAPTERS: [&str; 4] = ["All servers", "Members of an ensemble", "Accepted without effect", "Rejected"];
    let mut chapters = CHAPTERS
        .map(|title| format!("\n## {title}\n\n| setting | meaning | default | in JVMFLAGS |\n|---|---|---|---|\n"));
    for Key { name, origin, default, class, doc } in KEYS {
        let (chapter, doc) = match class {
            Class::Honoured(_) => (0, (*doc).to_owned()),
            Class::Ensemble(_) => (1, (*doc).to_owned()),
            Class::Pointless(_, why) | Class::NotYet(_, why) => (2, format!("{doc}. No effect: {why}")),
            Class::Refused(_, why, remedy) => (3, format!("{doc}. Rejected: {why}; {remedy}")),
        };
        let flag = match origin {
            Origin::Native => String::new(),
            Origin::NativeOrProperty | Origin::Property | Origin::PropertyOrBare => format!("`-Dzookeeper.{name}`"),
            Origin::Bare | Origin::Ours => format!("`-D{name}`"),
        };
        let live = if LIVE_KEYS.contains(name) {
            "; changes [without a restart](../configuration.md#reloading-settings)"
        } else if PLACEMENT_KEYS.contains(name) && *name != "ringkeeper.shards" {
            "; changes [without a restart](../configuration.md#reloading-settings) if the same threads can take the new placement"
        } else {
            ""
        };
        chapters[chapter] += &format!("| `{name}` | {}{live} | {} | {flag} |\n", escaped(&doc), escaped(default));
    }
    format!("{SETTINGS_INTRO}{SHARED_TERMS}{}", chapters.concat())
}

fn variables() -> String {
    let mut page = format!("{VARIABLES_INTRO}\n| variable | setting | default of the image |\n|---|---|---|\n");
    for (key, names, _, default) in VARIABLES {
        page += &format!("| `{}` | `{key}` | {default} |\n", names.join("`, `"));
    }
    page.extend(confluent_variables().map(|(name, key)| format!("| `{name}` | `{key}` |  |\n")));
    page
}

fn metrics() -> String {
    let mut page = format!("{METRICS_INTRO}{SHARED_TERMS}\n| metric | | kind |\n|---|---|---|\n");
    let mut metrics = catalogue();
    metrics.sort_by_key(|metric| metric.name);
    for Metric { name, kind, help } in metrics {
        page += &format!("| `{name}` | {} | {kind} |\n", escaped(help));
    }
    page
}

fn paths() -> String {
    let mut page = format!("{PATHS_INTRO}\n| path | | method |\n|---|---|---|\n");
    for route in ROUTES {
        let ports = if route.is_on_every_port { ", also on the metrics ports" } else { "" };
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
