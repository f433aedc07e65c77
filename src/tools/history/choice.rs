//! Lets the user choose what `ringkeeper undo` reverses, from a numbered list of runs.
//!
//! A person at a terminal chooses by number. A script gets the list with a command for each run, unless there is
//! exactly one candidate.

use std::io::{self, IsTerminal};

use ringkeeper_history::answers::{Accident, LastAccident, Selection};
use ringkeeper_history::moment::utc;
use ringkeeper_history::undo::{quoted, reset_command};
use ringkeeper_wire::base::Zxid;
use serde_json::json;

use super::list::users;
use crate::error::{Kind, Outcome};
use crate::output::{Format, ask_unless_cancelled, note};
use crate::text::{ago, plural};
use crate::znodes::context::Context;
use crate::znodes::given::GivenConnection;

#[derive(Clone, Copy)]
pub(super) enum Choice {
    /// The only candidate, if there is one.
    Only,
    /// The changes of one session in a range of zxids.
    Changes(Selection),
    /// The whole subtree, as it was after this transaction.
    Subtree(Zxid),
}

/// Writes commands that run as printed: they reach the same ensemble, and have the options that the user gave.
pub(super) struct Commands {
    /// Each of these strings is empty, or has options with a space before each.
    pub connection: String,
    overwrite: String,
    flags: String,
}

impl Commands {
    pub(super) fn new(
        connection: &GivenConnection,
        overwrite: Option<&Option<String>>,
        only_missing: bool,
        yes: bool,
    ) -> Self {
        let overwrite = match overwrite {
            Some(Some(path)) => format!(" --overwrite={}", quoted(path)),
            Some(None) => " --overwrite".to_owned(),
            None => String::new(),
        };
        let flags = only_missing.then_some(" --only-missing").into_iter().chain(yes.then_some(" --yes")).collect();
        Commands { connection: connection.to_string(), overwrite, flags }
    }

    pub(super) fn undo(&self, selection: Selection, path: &str) -> String {
        format!("{}{}{}{}", selection.command(path), self.overwrite, self.connection, self.flags)
    }

    pub(super) fn reset(&self, path: &str, zxid: Zxid) -> String {
        format!("{}{}{}", reset_command(path, zxid), self.connection, self.flags)
    }
}

/// Prints the list, unless there is nothing to choose, and prompts for a number. Fails if a command that is not
/// interactive has to choose, or if the user chooses nothing. `is_narrowed`: the user has named a session or a kind.
pub(super) fn pick(
    context: &Context,
    found: &LastAccident,
    path: &str,
    is_narrowed: bool,
    commands: &Commands,
) -> Outcome<Choice> {
    let is_json = context.out().format == Format::Json;
    let can_ask = !context.flags.yes && !is_json && io::stdin().is_terminal();
    // A person may also mean creations that are no candidates.
    let offers_creations = can_ask && io::stderr().is_terminal() && !is_narrowed && !found.creations.is_empty();
    if found.choices.is_empty() && (!offers_creations || context.flags.dry_run && found.accident.is_some()) {
        return Ok(Choice::Only);
    }
    note(&format!("The changes at or below {path}, newest first:"));
    let mut choices = Vec::new();
    let creations = found.creations.iter().filter(|_| can_ask);
    for run in found.accident.iter().chain(&found.choices).chain(creations) {
        choices.push(Choice::Changes(run.selection));
        let (last, top) = (&run.last, context.options.client_path(&run.top));
        let command = commands.undo(run.selection, top);
        match is_json {
            true => context.out().json(&json!({
                "choice": choices.len(), "time": last.time.0, "session": last.session.to_string(), "writer": last.writer,
                "op": last.op, "path": top, "changes": run.changes, "command": command, "is_undone": run.is_undone,
                "session_command": run.whole_session.map(|it| commands.undo(it.selection, path)),
                "subtree_command": commands.reset(path, run.selection.after),
            }))?,
            false => show_run(run, top, choices.len(), &command),
        }
    }
    if found.is_partial {
        note(
            "There may be more changes: the list is full, ACLs hide some, or the history lacks some. To see others, name a deeper path, --op or --session.",
        );
    }
    show_others(found, path, commands, &mut choices);
    if !can_ask {
        return Err(Kind::Other
            .because("nothing was changed")
            .hint("run the command of the change that you mean")
            .with_code("RK8024"));
    }
    prompt(&choices, found.accident.is_some())
}

/// `has_default`: the first choice is the only candidate.
fn prompt(choices: &[Choice], has_default: bool) -> Outcome<Choice> {
    let question =
        format!("Undo which? [1-{}, or Enter for {}] ", choices.len(), if has_default { "1" } else { "none" });
    loop {
        let index = match ask_unless_cancelled(&question)?.as_deref().map(str::trim) {
            Some("") if has_default => Some(0),
            Some("") | None => return Err(Kind::Usage.because("nothing was changed")),
            Some(answer) => answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1)),
        };
        if let Some(choice) = index.and_then(|it| choices.get(it)) {
            return Ok(*choice);
        }
    }
}

fn show_run(run: &Accident, top: &str, number: usize, command: &str) {
    let (last, undone) = (&run.last, if run.is_undone { " (already undone)" } else { "" });
    let address = last.writer.as_ref().and_then(|it| it.address.as_deref()).unwrap_or("an unknown address");
    note(&format!(
        "{number:>2}. {} at or below {top}, {} ({}){undone}",
        run.group().deed(),
        ago(last.time),
        utc(last.time)
    ));
    note(&format!("    by session {} from {address}; user: {}", last.session, users(last)));
    note(&format!("    {command}"));
}

/// Adds two broader kinds of choices: all changes of one session, and a reset of the whole subtree. They help if the
/// mistake consists of several runs.
fn show_others(found: &LastAccident, path: &str, commands: &Commands, choices: &mut Vec<Choice>) {
    let mut offer = |choice, what: String, command: String| {
        choices.push(choice);
        note(&format!("{:>2}. {what}\n    {command}", choices.len()));
    };
    for group in found.session_choices() {
        let (session, count) = (group.selection.session, plural(group.changes, "change"));
        let what = format!("everything that session {session} did in that span ({count})");
        offer(Choice::Changes(group.selection), what, commands.undo(group.selection, path));
    }
    if let Some((zxid, time)) = found.before.filter(|_| found.choices.len() > 1) {
        let what = format!(
            "the whole subtree as it was just before {}; this also undoes other clients' later work",
            utc(time)
        );
        offer(Choice::Subtree(zxid), what, commands.reset(path, zxid));
        note("    For another moment, give --to a time, or the --since value of a change above.");
    }
}
