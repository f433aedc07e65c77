//! `txn`: several changes as one transaction.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use clap::Parser;
use ringkeeper_client::{ANY_VERSION, Change, Done, Refusal};

use super::exposure::{self, Protection};
use super::{prompt, write};
use crate::error::{Explain, Kind, Outcome};
use crate::output::{Cell, note};
use crate::signals;
use crate::znodes::context::Context;

#[derive(Parser)]
#[command(multicall = true, disable_help_subcommand = true)]
enum Operation {
    Create(write::NodeArgs),
    Set(write::Set),
    #[command(alias = "delete")]
    Rm {
        path: String,
        #[arg(short = 'v', long)]
        if_version: Option<i32>,
    },
    Check {
        path: String,
        version: Option<i32>,
    },
}

pub(super) fn txn(shell: &Context, mut lines: Vec<String>) -> Outcome {
    if lines.is_empty() {
        if io::stdin().is_terminal() {
            note("One operation on each line: create, set, rm, check. Ctrl-D commits them.");
        }
        lines = ringkeeper_wire::base::saved::lines(io::stdin().lock()).collect::<Result<_, _>>()?;
        signals::check()?;
    }
    let mut changes: Vec<Change> =
        lines.iter().filter_map(|line| parse(shell, line).transpose()).collect::<Outcome<_>>()?;
    if changes.is_empty() {
        return Ok(());
    }
    let deleted = changes.iter().filter(|it| matches!(it, Change::Delete { .. })).map(|it| it.path().to_owned());
    let deleted = BTreeSet::from_iter(deleted);
    let created = changes.iter_mut().filter_map(|change| match change {
        Change::Create(node) => Some((&*node.path, &mut node.acl)),
        _ => None,
    });
    exposure::admit(&*shell.client()?, Protection::Reading, created, &deleted)?;
    if !shell.may_write(changes.iter().map(describe))? {
        return Ok(());
    }
    let results = shell.client()?.multi(&changes).wait()?.or_else(|Refusal { index, error }| {
        let (verb, path) = changes.get(index).map(describe).unwrap_or_default();
        Err(error)
            .about(format!("operation {}, {verb} {path}", index + 1))
            .map_err(|failure| failure.hint("nothing was changed"))
    })?;
    let row = |(change, done): (&Change, &Done)| {
        let (verb, path) = describe(change);
        vec![Cell::text(verb), Cell::text(if let Done::Created(path) = done { path } else { path })]
    };
    shell.out().table(&["operation", "path"], &changes.iter().zip(&results).map(row).collect::<Vec<_>>())
}

fn describe(change: &Change) -> (&str, &str) {
    let verb = match change {
        Change::Create(_) => "create",
        Change::Set { .. } => "set",
        Change::Delete { .. } => "delete",
        Change::Check { .. } => "check",
    };
    (verb, change.path())
}

fn parse(shell: &Context, line: &str) -> Outcome<Option<Change>> {
    let words = prompt::split(line)?;
    if words.is_empty() {
        return Ok(None);
    }
    Ok(Some(match Operation::try_parse_from(words).map_err(|error| Kind::Usage.because(error.to_string().trim()))? {
        Operation::Create(node) => Change::Create(node.build(shell)?),
        Operation::Set(set) => {
            set.build(shell).map(|(path, data, version)| Change::Set { path, data: Some(data), version })?
        }
        Operation::Rm { path, if_version } => {
            Change::Delete { path: shell.path(&path)?, version: if_version.unwrap_or(ANY_VERSION) }
        }
        Operation::Check { path, version } => {
            Change::Check { path: shell.path(&path)?, version: version.unwrap_or(ANY_VERSION) }
        }
    }))
}
