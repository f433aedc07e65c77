//! `ringkeeper undo`: takes the old state from the history, and has `restore.rs` bring it back.

use std::process::ExitCode;

use clap::Args;
use ringkeeper_history::answers::Past;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::undo::{Subtree, contradiction, plan};

use super::preview;
use super::restore::{Target, check_path};
use super::source::{Place, Source, moment, note_caveats, point};
use crate::shell::context::Shell;
use crate::shell::failure::{Kind, Outcome};
use crate::shell::output::note;

#[derive(Clone, Debug, Args)]
#[command(after_help = "Example: ringkeeper undo /app/config --to '2h ago'\nThe whole story: ringkeeper help deleted")]
pub struct UndoArgs {
    /// The znode; all below it is brought back, too.
    path: String,

    /// 2026-03-01T03:00:00Z, '2h ago', a zxid, or 'before ZXID'.
    #[arg(long, value_name = "TIME")]
    to: String,

    /// Do not ask.
    #[arg(short, long, conflicts_with = "data_dir")]
    yes: bool,

    /// Show the difference, and change nothing.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    place: Place,
}

pub fn undo(args: &UndoArgs) -> ExitCode {
    args.place.run(args.yes, args.dry_run, |shell| rewind(shell, args))
}

fn rewind(shell: &Shell, args: &UndoArgs) -> Outcome {
    let (path, to) = (shell.options.server_path(&shell.path(&args.path)?), moment(&args.to)?);
    check_path(&path)?;
    let source = Source::open(shell, args.place.data_dir.as_deref())?;
    let mut then = source.past(&path, Some(to), None)?;
    note(&format!("Back to {}:", point(&then)));
    note_caveats(&then.known);
    let Source::Server(_, admin) = &source else {
        let now = source.past(&path, None, None)?;
        check_known(&args.path, &then, (&now).into())?;
        preview::show(shell, &plan(&then, &now))?;
        note("Nothing was changed: an undo is made only on a running ensemble, without --data-dir.");
        return Ok(());
    };
    let target = Target::connect(shell, &path, Some(admin))?;
    let now = target.read()?;
    check_known(&args.path, &then, now.subtree())?;
    if let Some(older) = contradiction((&then).into(), then.zxid, now.subtree()) {
        return Err(Kind::Other.because(format!(
            "{older} is older than {}, but the history does not have it then: the admin port is of another ensemble, \
             or a backup was restored since; nothing was changed [RK8020]",
            then.zxid
        )));
    }
    if !then.znodes.is_empty() {
        for parent in &now.missing_parents {
            then.znodes.extend(source.past(parent, Some(Moment::Zxid(then.zxid)), Some(0))?.znodes);
        }
    }
    target.make_like((&then).into(), &now)
}

fn check_known(path: &str, then: &Past, now: Subtree<'_>) -> Outcome {
    if then.znodes.is_empty() && then.hidden.is_empty() && now.znodes.is_empty() && now.hidden.is_empty() {
        let advice = "`ringkeeper history` shows when it did";
        return Err(Kind::NoNode.because(format!("{path} did not exist then, and does not now; {advice}")));
    }
    Ok(())
}
