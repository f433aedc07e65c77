//! The shell command `rm`.

use std::collections::BTreeMap;

use clap::Args;
use ringkeeper_client::{ANY_VERSION, Client, Error};
use ringkeeper_history::undo::Step;
use ringkeeper_wire::base::{ErrorCode, Stat, path};

use super::server_info::{Scope, ServerInfo};
use crate::error::{Explain, Kind, Outcome};
use crate::text::{self, plural};
use crate::znodes::context::Context;
use crate::znodes::walk::{Walk, WalkOptions};
use crate::znodes::{batch, paths, preflight};

#[derive(Debug, Args)]
pub(crate) struct Rm {
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<String>,
    /// Include all descendants
    #[arg(short, long)]
    recursive: bool,
    /// Delete in one atomic transaction; the server must support ClickHouse Keeper's write operations
    #[arg(long, requires = "recursive")]
    atomic: bool,
    /// Ignore znodes that do not exist
    #[arg(short, long)]
    force: bool,
    /// Only if the znode has this version
    #[arg(short = 'v', long, value_name = "VERSION", conflicts_with = "recursive")]
    if_version: Option<i32>,
}

pub(super) fn rm(shell: &Context, args: &Rm) -> Outcome {
    let roots: Vec<String> = args.paths.iter().map(|path| shell.path(path)).collect::<Outcome<_>>()?;
    if args.recursive {
        return remove_trees(shell, &roots, args);
    }
    for path in roots.iter().map(String::as_str) {
        if shell.may_write([("delete", path)])? {
            match shell.client()?.delete(path, args.if_version.unwrap_or(ANY_VERSION)).wait().about(path) {
                Err(failure) if failure.is(Kind::NoNode) && args.force => {}
                Err(failure) if failure.is(Kind::Exists) => return Err(failure.hint("rm -r deletes them, too")),
                outcome => outcome?,
            }
        }
    }
    Ok(())
}

fn remove_trees(shell: &Context, roots: &[String], args: &Rm) -> Outcome {
    // Refuse the root, and any subtree that contains `/zookeeper/quota`.
    let is_kept =
        |root: &&String| *root == "/" || paths::within(&shell.options.server_path(root), path::QUOTA).is_some();
    if let Some(root) = roots.iter().find(is_kept) {
        return Err(Kind::Usage.because(format!("{root} cannot be deleted; name the znodes below it")));
    }
    let (client, mut trees, mut steps) = (shell.client()?, Vec::new(), Vec::new());
    if args.atomic && !client.abilities()?.has_keeper_writes {
        return Err(Kind::Usage
            .because("--atomic needs an ensemble in which all voters support ClickHouse Keeper's write operations"));
    }
    for (at, root) in roots.iter().enumerate() {
        let covers = |(other, top): (usize, &String)| paths::within(top, root).is_some() && (top != root || other < at);
        if roots.iter().enumerate().any(covers) {
            continue;
        }
        let (first, mut stats) = (steps.len(), Vec::new());
        for visit in Walk::new(&client, root, WalkOptions::default()) {
            let visit = match visit {
                Err(failure) if failure.is(Kind::NoNode) && args.force => continue,
                visit => visit?,
            };
            stats.push(visit.stat);
            steps.push(Step::Delete { path: visit.path, version: ANY_VERSION });
        }
        steps[first..].reverse();
        trees.extend((!stats.is_empty()).then_some((root.as_str(), stats)));
    }
    if steps.is_empty() || !shell.may_write(steps.iter().map(batch::describe))? {
        return Ok(());
    }
    if !args.atomic {
        preflight::check(&client, &[], &steps)?;
    }
    shell.confirm(|| {
        Vec::from_iter(trees.iter().map(|(root, stats)| describe_deletion(shell, root, stats))).join("\n")
    })?;
    let finish = |rest: &[(&str, Vec<Stat>)]| {
        let flags = ["rm", "-rf"].into_iter().chain(args.atomic.then_some("--atomic"));
        shell.command(flags.chain(rest.iter().map(|(root, _)| *root)))
    };
    if !args.atomic {
        return batch::finishing(&finish(&trees), || batch::apply(&client, &mut steps));
    }
    trees.iter().enumerate().try_for_each(|(done, (root, stats))| {
        let remove = || remove_atomically(&client, root, stats.len());
        let so_far = format!("{done} of {} subtrees are deleted", trees.len());
        if done == 0 {
            remove()
        } else {
            batch::finishing(&finish(&trees[done..]), || remove().map_err(|it| it.hint(&so_far)))
        }
    })
}

/// Deletes the subtree in one transaction, unless it has more than the `count` znodes that the user confirmed.
fn remove_atomically(client: &Client, root: &str, count: usize) -> Outcome {
    let has_not_grown = || client.descendant_count(root).wait().is_ok_and(|below| (below as usize) < count);
    let deleted = client.delete_tree(root, count).wait().map_err(|error| match error {
        // NotEmpty has two causes: the subtree has grown beyond `count`, or it exceeds the server's own limit. If it
        // has not grown, change the error to MarshallingError, which the match below reports as "too large".
        Error::Refused(ErrorCode::NotEmpty) if has_not_grown() => Error::Refused(ErrorCode::MarshallingError),
        error => error,
    });
    let why = match deleted {
        Err(Error::Refused(ErrorCode::NotEmpty)) => "it has grown meanwhile, and nothing is deleted",
        Err(Error::Refused(ErrorCode::MarshallingError)) => "it is too large for one transaction; nothing was deleted",
        Err(Error::Refused(ErrorCode::NoAuth)) => {
            "each access rule and each parent in it must allow deleting, and nothing is deleted"
        }
        _ => return deleted.about(root),
    };
    deleted.about(root).map_err(|failure| failure.hint(why))
}

/// Describes the effect of deleting a subtree.
fn describe_deletion(shell: &Context, root: &str, stats: &[Stat]) -> String {
    let size = text::size(stats.iter().map(|stat| i64::from(stat.data_length)).sum());
    let ephemeral = stats.iter().filter(|stat| stat.ephemeral_owner.0 != 0).count();
    let mut text = format!(
        "This deletes {root}: {} with {size}, {ephemeral} of them ephemeral. The servers are {}.",
        plural(stats.len(), "znode"),
        crate::operate::comma_separated(&shell.options.servers)
    );
    // List watchers only through the admin port. The fallback, `wchp`, would make the servers dump all their watches.
    let info = Some(ServerInfo::find(shell)).filter(ServerInfo::has_console);
    let mut hosts = BTreeMap::<String, usize>::new();
    for watcher in
        info.and_then(|info| info.watchers(root, Scope::Subtree).ok()).map(|found| found.items).unwrap_or_default()
    {
        *hosts.entry(watcher.host).or_default() += 1;
    }
    text.extend(
        hosts.iter().map(|(host, count)| format!("\n  {} on {host} will be notified", plural(*count, "watcher"))),
    );
    text
}
