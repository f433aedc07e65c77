//! The command table of the `zkCli.sh` replacement, and the commands that manage the shell and its session.

use std::sync::atomic::Ordering::Relaxed;

use Action::{Both, Local, Remote};
use ringkeeper_client::Client;
use ringkeeper_server::VERSION;

use super::errors::{Outcome, number_in_any_radix};
use super::print::{err, out};
use super::syntax::{self, Call};
use super::{ZkCli, members, quotas, znodes};

pub(super) struct Command {
    pub name: &'static str,
    pub synopsis: &'static str,
    /// The option names, separated by spaces. An option that takes a value ends with a colon.
    pub options: &'static str,
    pub action: Action,
}

pub(super) enum Action {
    /// The action needs no session, and gets the command's first argument.
    Local(fn(&mut ZkCli, Option<&str>) -> Outcome),
    /// The action needs a session.
    Remote(fn(&Client, &Call) -> Outcome),
    /// The action needs a session, and the shell's state.
    Both(fn(&mut ZkCli, &Client, &Call) -> Outcome),
}

const fn row(name: &'static str, synopsis: &'static str, options: &'static str, action: Action) -> Command {
    Command { name, synopsis, options, action }
}

const ADD_WATCH: &str =
    "[-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - default is PERSISTENT_RECURSIVE";
const RECONFIG: &str = "[-s] [-v version] [[-file path] | [-members serverID=host:port1:port2;port3[,...]*]] | \
                        [-add serverId=host:port1:port2;port3[,...]]* [-remove serverId[,...]*]";

pub(super) static COMMANDS: &[Command] = &[
    row("addWatch", ADD_WATCH, "m:", Both(znodes::add_watch)),
    row("addauth", "scheme auth", "", Remote(add_auth)),
    row("close", "", "", Both(close)),
    row("config", "[-c] [-w] [-s]", "c w s", Remote(members::config)),
    row("connect", "host:port", "", Local(connect)),
    row("create", "[-s] [-e] [-c] [-t ttl] path [data] [acl]", "s e c t:", Remote(znodes::create)),
    row("delete", "[-v version] path", "v:", Remote(znodes::delete)),
    row("deleteall", "path [-b batch size]", "b:", Remote(znodes::delete_all)),
    row("delquota", "[-n|-b|-N|-B] path", "n b N B", Remote(quotas::delete)),
    row("exit", "", "", Local(quit)),
    row("get", "[-s] [-w] [-b] [-x] path", "s w b x", Remote(znodes::get)),
    row("getAcl", "[-s] path", "s", Remote(znodes::get_acl)),
    row("getAllChildrenNumber", "path", "", Remote(znodes::count)),
    row("getEphemerals", "path", "", Remote(znodes::ephemerals)),
    row("history", "", "", Local(history)),
    row("listquota", "path", "", Remote(quotas::list)),
    row("ls", "[-s] [-w] [-R] path", "s w R ?", Remote(znodes::ls)),
    row("printwatches", "on|off", "", Local(print_watches)),
    row("quit", "", "", Local(quit)),
    row("reconfig", RECONFIG, "s v: file: members: add: remove:", Remote(members::reconfig)),
    row("redo", "cmdno", "", Local(redo)),
    row("removewatches", "path [-c|-d|-a] [-l]", "c d p r a l", Both(znodes::remove_watches)),
    row("set", "path data [-s] [-v version] [-b]", "s v: b", Remote(znodes::set)),
    row("setAcl", "[-s] [-v version] [-R] path acl", "s v: R", Remote(znodes::set_acl)),
    row("setquota", "-n|-b|-N|-B val path", "n: b: N: B:", Remote(quotas::set)),
    row("stat", "[-w] path", "w", Remote(znodes::stat)),
    row("sync", "path", "", Remote(znodes::sync)),
    row("version", "", "", Remote(version)),
    row("whoami", "", "", Remote(who_am_i)),
];

impl Command {
    pub(super) fn usage(&self) -> String {
        let options = match self.name {
            "get" => {
                "\n -b   Output data in base64 format\n -s   Print znode stats additionally\
                 \n -w   Watch for changes on the znode\n -x   Output data in hexdump format\n"
            }
            "set" => {
                "\n -b         Supply data in base64 format\n -s         Print znode stats additionally\
                 \n -v <arg>   Set with an expected version\n"
            }
            _ => "",
        };
        format!("{} {}{options}", self.name, self.synopsis)
    }
}

/// The names and synopses of the commands, for tab completion.
pub(super) fn grammar() -> clap::Command {
    let one = |command: &Command| clap::Command::new(command.name).about(command.synopsis);
    clap::Command::new("zkCli.sh").subcommands(COMMANDS.iter().map(one))
}

fn connect(cli: &mut ZkCli, server: Option<&str>) -> Outcome {
    if let Some(server) = server {
        server.clone_into(&mut cli.start.server);
    }
    cli.connect()
}

fn close(cli: &mut ZkCli, _: &Client, _: &Call) -> Outcome {
    cli.close();
    Ok(())
}

fn quit(cli: &mut ZkCli, _: Option<&str>) -> Outcome {
    cli.close();
    cli.should_exit = true;
    Ok(())
}

fn history(cli: &mut ZkCli, _: Option<&str>) -> Outcome {
    let now = cli.history.len().saturating_sub(1);
    for at in now.saturating_sub(10)..=now {
        out(format!("{at} - {}", cli.history.get(at).map_or("null", String::as_str)));
    }
    Ok(())
}

fn redo(cli: &mut ZkCli, which: Option<&str>) -> Outcome {
    let Some(which) = which else { return Ok(()) };
    let now = cli.history.len().saturating_sub(1);
    let at =
        usize::try_from(number_in_any_radix(which)?).ok().filter(|at| *at < now).ok_or("Command index out of range")?;
    let words = syntax::split(&cli.history[at]);
    if words.first().is_some_and(|name| name == "redo") {
        return Err("No redoing redos".into());
    }
    cli.history[now] = cli.history[at].clone();
    cli.execute(&words);
    Ok(())
}

fn print_watches(cli: &mut ZkCli, setting: Option<&str>) -> Outcome {
    match setting {
        Some(setting) => cli.prints_watches.store(setting == "on", Relaxed),
        None => out(format!("printwatches is {}", if cli.prints_watches.load(Relaxed) { "on" } else { "off" })),
    }
    Ok(())
}

fn add_auth(client: &Client, call: &Call) -> Outcome {
    // The result is ignored. If the server refuses, the session ends, and the shell prints the event AuthFailed.
    let _ = client.add_auth(call.argument(0)?, call.argument(1).unwrap_or_default().as_bytes()).wait();
    Ok(())
}

fn who_am_i(client: &Client, _: &Call) -> Outcome {
    // After a failure, Apache's shell prints an empty list and succeeds. Do the same, but also print the error.
    let ids = client.who_am_i().wait().inspect_err(|error| err(format!("ringkeeper: {error}"))).unwrap_or_default();
    out("Auth scheme: User");
    ids.iter().for_each(|id| out(format!("{}: {}", id.scheme, id.id)));
    Ok(())
}

fn version(_: &Client, call: &Call) -> Outcome {
    if !call.arguments.is_empty() {
        return Err(call.usage());
    }
    out(format!("ZooKeeper CLI version: {VERSION}"));
    Ok(())
}
