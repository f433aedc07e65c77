//! The shell command `diff`: compares two subtrees, or a subtree with its earlier state (`--at`).

use std::collections::BTreeSet;

use clap::Args;
use ringkeeper_history::undo::{Node, is_system, upwards};
use ringkeeper_state::tree::acl::redact;
use serde::{Deserialize, Serialize};

use super::plan::{CopyNode, Subtree};
use super::spool::Spool;
use super::{CopyArgs, Location, Nodes, is_path, with_root};
use crate::error::{Form, Kind, NEGATIVE_RESULT, Outcome};
use crate::output::{Style, difference, print_difference};
use crate::shell::past::{self, When};
use crate::text::{acl_list, plural};
use crate::znodes::context::Context;
use crate::znodes::paths::within;
use crate::znodes::walk::{Visit, WalkOptions};

#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// PATH, zk://HOST:PORT/PATH, dir:DIRECTORY or json:FILE (json:- is standard input); with --at, a PATH
    source: String,
    /// Same forms as SOURCE [default with --at: the current state of SOURCE]
    #[arg(required_unless_present = "at")]
    target: Option<String>,
    /// Ignore ACLs
    #[arg(long)]
    no_acl: bool,
    #[command(flatten)]
    when: When,
}

pub(crate) fn diff(shell: &Context, args: &Diff) -> Outcome {
    let target = args.target.as_ref().unwrap_or(&args.source).clone();
    let ends = CopyArgs { source: args.source.clone(), no_acl: args.no_acl || target.starts_with("dir:"), target };
    if args.when.is_past() {
        return diff_with_past(shell, &ends, &args.when);
    }
    let source = Location::open(shell, &ends.source)?;
    let old = persistent(&source, &ends.source, ends.walk_options())?;
    let target = Location::open(shell, &ends.target)?;
    print(shell, old, persistent(&target, &ends.target, ends.walk_options())?)
}

fn persistent<'a>(location: &'a Location, name: &str, options: WalkOptions) -> Outcome<Nodes<'a>> {
    let mut nodes = location.stream(options)?;
    let root = location.take_root(&mut nodes)?;
    if root.1.is_ephemeral() {
        return Err(Kind::Usage.because(format!("{name} is ephemeral; cat prints its value")));
    }
    Ok(with_root(root, Box::new(nodes.filter(|read| !read.as_ref().is_ok_and(|(_, node)| node.is_ephemeral())))))
}

/// Compares the source's past state with the target. One of the two may not exist, if the znode was created or deleted
/// since. Subtrees whose history is hidden from this user are left out on both sides, and make the command fail.
fn diff_with_past(shell: &Context, ends: &CopyArgs, when: &When) -> Outcome {
    if !is_path(&ends.source) {
        return Err(Kind::Usage.because(format!(
            "{}: a zk:, dir: or json: source has no history; give a plain znode path, such as /app",
            ends.source
        )));
    }
    let (mut old, mut hidden) = read_past(shell, &ends.source, when)?;
    // With `--data-dir`, the target is the newest state in that directory. No server is asked.
    let mut new = if when.data_dir.is_some() && is_path(&ends.target) {
        let (new, hidden_in_target) = read_past(shell, &ends.target, &When { at: None, ..when.clone() })?;
        hidden.extend(hidden_in_target);
        new
    } else {
        Location::open(shell, &ends.target)?.read(ends.walk_options())?
    };
    if old.is_empty() && new.is_empty() {
        return Err(
            Kind::NoNode.because(format!("{} did not exist then, and {} does not now", ends.source, ends.target))
        );
    }
    for tree in [&mut old, &mut new] {
        tree.retain(|path, entry| {
            !entry.is_ephemeral() && (hidden.is_empty() || !upwards(path).any(|it| hidden.contains(it)))
        });
        tree.values_mut().filter(|_| !ends.walk_options().acl).for_each(|entry| entry.acl.clear());
    }
    // A server hides the password hashes in an ACL from some users, so one side may lack them. If that is the only
    // difference, make the ACLs equal.
    for (path, then) in &mut old {
        let is_same = |now: &&CopyNode| redact(&now.acl) == then.acl || redact(&then.acl) == now.acl;
        new.get(path).filter(is_same).into_iter().for_each(|now| then.acl.clone_from(&now.acl));
    }
    let outcome = print(shell, Box::new(old.into_iter().map(Ok)), Box::new(new.into_iter().map(Ok)));
    if hidden.is_empty() {
        return outcome;
    }
    hidden.iter().for_each(|path| _ = past::hidden(path).report(Form::Text));
    Err(Kind::Denied.because(format!("the result lacks {}", plural(hidden.len(), "subtree"))))
}

/// Reads a subtree from the history. Also returns its hidden paths. All paths are relative to the subtree's root.
fn read_past(shell: &Context, end: &str, when: &When) -> Outcome<(Subtree, BTreeSet<String>)> {
    let root = shell.path(end)?;
    let (former, is_system_path) =
        (when.read(shell, &root, None)?, |path: &str| is_system(&shell.options.server_path(path)));
    // Leave out `/zookeeper`, unless the root itself lies there.
    let below =
        |path: &str| within(&root, path).filter(|_| is_system_path(&root) || !is_system_path(path)).map(str::to_owned);
    let entry = |Visit { path, data, acl, stat, .. }| Some((below(&path)?, CopyNode { data, acl, stat }));
    Ok((
        former.visits.into_iter().filter_map(entry).collect(),
        former.hidden.iter().filter_map(|it| below(it)).collect(),
    ))
}

#[derive(Serialize, Deserialize)]
enum Change {
    Added,
    Removed,
    Value(String),
    Acl(String),
}

/// Prints nothing unless both sides can be read to their ends.
fn print(shell: &Context, mut old: Nodes<'_>, mut new: Nodes<'_>) -> Outcome {
    let mut spool = Spool::new(None);
    let (mut before, mut after) = (old.next().transpose()?, new.next().transpose()?);
    loop {
        let order = match (&before, &after) {
            (None, None) => break,
            (Some((one, _)), Some((other, _))) => one.cmp(other),
            (one, other) => one.is_none().cmp(&other.is_none()),
        };
        match (before.as_ref().filter(|_| order.is_le()), after.as_ref().filter(|_| order.is_ge())) {
            (Some((path, old)), Some((_, new))) => {
                if !old.has_value_of(new) {
                    spool.push(&(path, Change::Value(difference(old.bytes(), new.bytes()))))?;
                }
                if !old.has_acl_of(new) {
                    spool.push(&(path, Change::Acl(format!("-{}\n+{}", acl_list(&old.acl), acl_list(&new.acl)))))?;
                }
            }
            (Some((path, _)), None) => spool.push(&(path, Change::Removed))?,
            (None, added) => added.map_or(Ok(()), |(path, _)| spool.push(&(path, Change::Added)))?,
        }
        if order.is_le() {
            before = old.next().transpose()?;
        }
        if order.is_ge() {
            after = new.next().transpose()?;
        }
    }
    let (out, mut outcome) = (shell.out(), Ok(()));
    out.batched(|| {
        serde_json::Deserializer::from_reader(spool.into_reader()?).into_iter().try_for_each(|line| {
            let (path, change): (String, Change) = line.map_err(std::io::Error::from)?;
            let (word, style, details) = match change {
                Change::Added => ("added", Style::Green, String::new()),
                Change::Removed => ("removed", Style::Red, String::new()),
                Change::Value(details) => ("changed", Style::Yellow, details),
                Change::Acl(details) => ("acl", Style::Yellow, details),
            };
            outcome = Err(NEGATIVE_RESULT);
            print_difference(out, (word, style), &path, &details)
        })
    })?;
    outcome
}
