//! `ringkeeper access refusals` lists the clients that the access rules have refused, or would refuse.

use ringkeeper_remote::refusals::{EnsembleTable, MemberState, PathRow, Row};
use ringkeeper_wire::base::WallMs;

use super::{ask_members, fail, member_name, unwritten};
use crate::ensemble::EnsembleArgs;
use crate::error::Outcome;
use crate::output::{Cell, Format, Output};
use crate::text::{age, sanitize, span};

/// The most paths that are printed for one row. `--json` prints all of them.
const PATHS_SHOWN: usize = 4;

#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Exit codes: 0 all members are included, 1 a member could not be asked or has no rules, 2 wrong usage."
)]
pub(super) struct RefusalsArgs {
    /// Print one JSON object.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    ensemble: EnsembleArgs,
}

pub(super) fn refusals(args: &RefusalsArgs) -> Outcome {
    let out = Output::new(Some(Format::Table));
    let table = EnsembleTable::of(ask_members(&args.ensemble, "/access/refusals")?);
    if args.json { out.json(&serde_json::json!(table)) } else { print(out, &table) }.map_err(unwritten)?;
    match table.is_complete {
        true => Ok(()),
        false => Err(fail(1, "the table is incomplete, because a member could not be asked or enforces nothing")),
    }
}

fn state(member: &MemberState) -> String {
    let present = member.mode.as_ref().zip(member.fingerprint.as_ref());
    let present =
        present.map_or("enforces no rules".to_owned(), |(mode, it)| format!("is in {mode} mode, with the rules {it}"));
    let candidate = member.candidate.as_ref().map(|it| format!(" It tries the candidate rules {it}."));
    let since =
        member.since.map(|it| format!(" It has recorded for {} since its rules last changed.", span(age(WallMs(it)))));
    let (candidate, since) = (candidate.unwrap_or_default(), since.unwrap_or_default());
    format!("{}.{candidate}{since}", member.problem.as_ref().unwrap_or(&present))
}

fn print(out: Output, table: &EnsembleTable) -> Outcome {
    for it in &table.members {
        out.line(&sanitize(&format!("{} {}", member_name(it.member.as_deref()), state(it)), ""))?;
    }
    if table.rules_differ {
        out.line("Warning: the members have different rules or modes.")?;
    }
    for parent in &table.transient_parents {
        out.line(&format!(
            "Warning: {} is a container or TTL znode, so the server deletes it when it is empty. The rules may keep an \
             application from creating it again. Give it a persistent child.",
            sanitize(parent, "")
        ))?;
    }
    let none =
        if table.is_complete { "\nNo refusals." } else { "\nNo refusals on the members that have sent a table." };
    if table.members.iter().any(|it| it.mode.is_some()) {
        out.line(if table.refusals.is_empty() { none } else { "" })?;
        print_rows(out, &table.refusals, table.unlisted)?;
    }
    if table.members.iter().any(|it| it.candidate.is_some()) {
        let is_empty = table.candidate_refusals.is_empty();
        out.line(if is_empty {
            "\nThe candidate rules would refuse nothing so far."
        } else {
            "\nThe candidate rules would refuse:"
        })?;
        print_rows(out, &table.candidate_refusals, table.candidate_unlisted)?;
    }
    Ok(())
}

fn print_rows(out: Output, rows: &[Row], unlisted: u64) -> Outcome {
    let cells = |row: &Row| {
        let [first, last] = [row.first, row.last].map(|time| time.map_or(Cell::None, |it| Cell::Time(WallMs(it))));
        vec![
            Cell::text(&row.identity),
            Cell::text(&row.address),
            row.subtree.as_ref().map_or(Cell::None, Cell::text),
            Cell::text(&row.permission),
            Cell::Count(row.count.try_into().unwrap_or(i64::MAX)),
            first,
            last,
            if row.paths.is_empty() { Cell::None } else { Cell::text(requests(&row.paths)) },
        ]
    };
    let names = ["identity", "address", "subtree", "permission", "count", "first", "last", "requests"];
    out.table(&names, &Vec::from_iter(rows.iter().map(cells)))?;
    if unlisted > 0 {
        out.line(&format!("Unlisted refusals (the table was full): {unlisted}"))?;
    }
    Ok(())
}

fn requests(paths: &[PathRow]) -> String {
    let request =
        |it: &PathRow| format!("{} {}{}", it.operations.join(","), it.path, if it.is_subtree { "/**" } else { "" });
    let more = paths.len().checked_sub(PATHS_SHOWN + 1).map(|count| format!("and {} more", count + 1));
    Vec::from_iter(paths.iter().take(PATHS_SHOWN).map(request).chain(more)).join("; ")
}
