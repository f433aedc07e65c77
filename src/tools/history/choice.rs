//! The numbered list of runs that `ringkeeper undo` may mean.

use std::io::{self, IsTerminal};

use ringkeeper_history::answers::{LastAccident, Selection};
use ringkeeper_history::moment::utc;
use serde_json::json;

use super::list::users;
use crate::shell::context::{Shell, ask};
use crate::shell::failure::{Kind, Outcome};
use crate::shell::output::{Format, note};
use crate::shell::text::{ago, plural};

/// Errors: nobody can be asked, or no number was given.
pub(super) fn pick(shell: &Shell, found: &LastAccident, path: &str) -> Outcome<Selection> {
    show(shell, found, path)?;
    if shell.flags.yes || shell.out().format == Format::Json || !io::stdin().is_terminal() {
        return Err(Kind::Other.because("nothing was changed; run the command of the change that you mean [RK8024]"));
    }
    loop {
        let answer = ask(&format!("Undo which? [1-{}, or Enter for none] ", found.choices.len()))?;
        if answer.trim().is_empty() {
            return Err(Kind::Usage.because("nothing was changed"));
        }
        let index = answer.trim().parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        if let Some(selection) = index.and_then(|it| found.choices.get(it)?.selection) {
            return Ok(selection);
        }
    }
}

fn show(shell: &Shell, found: &LastAccident, path: &str) -> Outcome {
    note(&format!("The history does not show which change at or below {path} was the accident:"));
    for (number, run) in (1..).zip(&found.choices) {
        let Some(group) = run.group() else { continue };
        let (last, top) = (&run.last, shell.options.client_path(&run.top));
        let command = group.selection.command(top);
        if shell.out().format == Format::Json {
            shell.out().json(&json!({
                "choice": number, "time": last.time.0, "session": last.session.to_string(), "writer": last.writer,
                "op": last.op, "path": top, "changes": run.changes, "command": command,
            }))?;
            continue;
        }
        let address = last.writer.as_ref().and_then(|it| it.address.as_deref()).unwrap_or("an unknown address");
        note(&format!("{number:>2}. {} at or below {top}, {} ({})", group.deed(), ago(last.time), utc(last.time)));
        note(&format!("    by session {} from {address}; user: {}", last.session, users(last)));
        note(&format!("    {command}"));
    }
    if let Some(unlisted @ 1..) = found.unlisted {
        note(&format!("Not shown: {}. Name a deeper path, --op or --session.", plural(unlisted, "other run")));
    }
    if !found.known.gaps.is_empty() {
        note("This member's history has a gap, so a change may be missing from the list.");
    }
    Ok(())
}
