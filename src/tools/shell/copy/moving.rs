//! The shell command `mv`. A move that fits into one transaction is atomic.
//!
//! A larger move works in rounds. Each round reads both sides, and copies what differs. Only a round that finds no
//! difference deletes the source, and each deletion names the version that was compared. So whenever the move stops,
//! the source has every znode that is not up to date in the target, and another run with `--resume` can finish it.

use std::collections::BTreeMap;

use clap::Args;
use ringkeeper_client::Client;
use ringkeeper_history::undo::{Step, has_other_readers};
use ringkeeper_wire::base::{Stat, Zxid};

use super::plan::{CopyNode, CopyStep, Plan, Subtree, plan};
use super::{Location, confirm_sequences, is_path, overwrites, resolve_target, znodes};
use crate::error::{Kind, Outcome};
use crate::output::note;
use crate::shell::exposure::{self, Protection};
use crate::text::plural;
use crate::znodes::batch::{self, Limits};
use crate::znodes::context::Context;
use crate::znodes::paths::{join, within};
use crate::znodes::preflight;
use crate::znodes::walk::WalkOptions;

/// A move gives up if other clients change the source in so many rounds.
const ROUNDS_MAX: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct Move {
    source: String,
    target: String,
    /// Finish an interrupted move: bring the existing target up to date, and delete the rest of the source
    #[arg(long)]
    resume: bool,
}

struct Ends<'a> {
    client: &'a Client,
    from: String,
    to: String,
}

pub(crate) fn mv(shell: &Context, args: &Move) -> Outcome {
    if !is_path(&args.source) || !is_path(&args.target) {
        return Err(Kind::Usage.because("mv works only within one ensemble; use cp -r, then rm -r"));
    }
    let (from, client) = (shell.path(&args.source)?, shell.client()?);
    let location = Location::Znodes(client.clone(), from.clone());
    let ends = Ends { client: &client, to: shell.path(&resolve_target(&location, &args.target)?)?, from };
    let Ends { from, to, .. } = &ends;
    if within(from, to).is_some() {
        return Err(Kind::Usage.because(format!("{from} cannot move into itself")));
    }
    let finish = shell.command(["mv", "--resume", from, to]);
    // If this user may not see the target, the first write finds out whether it exists.
    let (source, present) = (ends.read_source()?, client.stat(to, false).wait().ok());
    // Only a target that is younger than the source can be the work of an earlier move.
    let may_be_copy =
        |it: &Stat| source.get("/").is_none_or(|root| root.stat.czxid < it.czxid) && within(to, from).is_none();
    let exists = || Kind::Exists.because(format!("{to}: the znode exists already"));
    match (source.is_empty(), present.as_ref().map(may_be_copy), args.resume) {
        // The last transaction may have been made, although its answer was lost.
        (true, Some(_), true) => {
            note(&format!("Nothing is left to move: {from} does not exist."));
            return Ok(());
        }
        (true, ..) => return Err(Kind::NoNode.because(format!("{from} does not exist"))),
        (_, Some(false), _) => return Err(exists()),
        // This is a guess, so the advice is no command that could run without a question.
        (_, Some(true), false) => {
            let advice = "if an earlier move has stopped, it may have the only copy of some znodes, and `mv --resume` finishes that move";
            return Err(exists().hint(advice));
        }
        _ => {}
    }
    let target = if present.is_some() { ends.read(to)? } else { Subtree::new() };
    let differences = ends.differences(&target, &source, &Subtree::new())?;
    let parents = exposure::missing_parents(&client, to, Some(Protection::Anything))?;
    let mut steps = znodes::steps(&client, to, &differences)?;
    let copied = steps.len();
    steps.extend(ends.deletions(&source)?);
    if !shell.may_write(steps.iter().map(batch::describe))? {
        return Ok(());
    }
    preflight::check(&client, &parents, &steps)?;
    confirm_sequences(shell, &location, to, &differences)?;
    overwrites(&differences, |path| join(to, path)).map_or(Ok(()), |effect| shell.confirm(|| effect))?;
    if Limits::SHELL.transactions(&steps) == 1 {
        batch::create_parents(&client, &parents)?;
        return match batch::apply(&client, &mut steps) {
            Err(failure) if failure.is(Kind::Connection) => batch::finishing(&finish, || Err(failure)),
            outcome => outcome,
        };
    }
    shell.confirm(|| format!("{from} is too large for one transaction. It is copied first, and then deleted."))?;
    steps.truncate(copied);
    drop(differences);
    // An earlier run may have deleted a part of the source.
    let mut is_source_whole = !args.resume;
    batch::finishing(&finish, || {
        let moved = batch::create_parents(&client, &parents)
            .and_then(|()| znodes::write(&client, &mut steps))
            .and_then(|()| ends.finish(source, &mut is_source_whole));
        moved.map_err(|failure| {
            failure.or_interrupted().hint(&match is_source_whole {
                true => format!("{from} is still complete, and {to} is not"),
                false => format!("some znodes may be only in {to}, and others only in {from}, so delete neither"),
            })
        })
    })
}

impl Ends<'_> {
    fn read(&self, root: &str) -> Outcome<Subtree> {
        znodes::read(self.client, root, WalkOptions { acl: true, ..WalkOptions::default() }).collect()
    }

    fn read_source(&self) -> Outcome<Subtree> {
        let tree = self.read(&self.from)?;
        znodes::check_acls(&tree)?;
        match tree.iter().find(|(_, node)| node.is_ephemeral()) {
            Some((path, _)) => Err(super::ephemeral(&join(&self.from, path))),
            None => Ok(tree),
        }
    }

    /// What the target lacks. `copied` is the source as this command has last copied it.
    fn differences<'a>(&self, target: &'a Subtree, source: &'a Subtree, copied: &Subtree) -> Outcome<Plan<'a>> {
        if let Some((path, _)) = target.iter().find(|(path, node)| node.is_ephemeral() && source.contains_key(*path)) {
            return Err(super::ephemeral(&join(&self.to, path)));
        }
        let mut steps = plan(target, source);
        let is_our_copy = |path: &str| copied.get(path).is_some_and(|it| it.bytes() == target[path].bytes());
        let mut births = BTreeMap::<Zxid, usize>::new();
        target.values().for_each(|node| *births.entry(node.stat.czxid).or_default() += 1);
        // A value in the target is outdated only if it is a copy, and its original has changed since it was read.
        let is_outdated = |CopyNode { stat: copy, .. }: &CopyNode, CopyNode { stat: original, .. }: &CopyNode| {
            // A move creates many znodes in one transaction, from values that it has read before it began.
            let is_untouched = copy.version == 0 && births[&copy.czxid] > 1;
            original.czxid < copy.czxid
                && original.mzxid > if is_untouched { target["/"].stat.czxid } else { copy.mzxid }
        };
        let is_doubtful = |(path, step): &&(&str, CopyStep<'_>)| match step {
            CopyStep::Set { old, new } => !is_outdated(old, new) && !is_our_copy(path),
            _ => false,
        };
        if let Some((path, _)) = steps.iter().find(is_doubtful) {
            let why = format!(
                "{} differs from {}, and either may be the newer one",
                join(&self.to, path),
                join(&self.from, path)
            );
            return Err(Kind::Conflict.because(why).hint("give both the value that you want to keep"));
        }
        // Its copy may be unwanted. It may also be the last one, if somebody else is moving or deleting the source.
        let mut vanished = copied.keys().filter(|path| !source.contains_key(*path));
        if let Some(path) = vanished.next() {
            let (path, count) = (join(&self.from, path), plural(1 + vanished.count(), "znode"));
            let why = format!("another client has deleted {count} during the move, such as {path}; the copies stay");
            return Err(Kind::Conflict.because(why));
        }
        steps.retain(|(path, step)| match step {
            CopyStep::Delete(_) => false,
            // The user may have opened the source only to let the move go on.
            CopyStep::SetAcl { old, new } => {
                has_other_readers(&old.acl, &new.acl) || copied.get(*path).is_some_and(|it| it.acl == old.acl)
            }
            CopyStep::Create(_) | CopyStep::Set { .. } => true,
        });
        Ok(steps)
    }

    fn deletions(&self, source: &Subtree) -> Outcome<Vec<Step>> {
        znodes::steps(self.client, &self.from, &plan(source, &Subtree::new()))
    }

    /// The rounds after the first, which has copied `copied`.
    fn finish(&self, mut copied: Subtree, is_source_whole: &mut bool) -> Outcome {
        let mut busy = self.from.clone();
        for _ in 0..ROUNDS_MAX {
            let (source, target) = (self.read_source()?, self.read(&self.to)?);
            *is_source_whole &= copied.keys().all(|path| source.contains_key(path));
            let differences = self.differences(&target, &source, &copied)?;
            if let Some((path, _)) = differences.first() {
                busy = join(&self.from, path);
                znodes::write(self.client, &mut znodes::steps(self.client, &self.to, &differences)?)?;
                drop(differences);
                copied = source;
                continue;
            }
            // From here on, a znode that the source lacks may have been moved.
            (*is_source_whole, copied) = (false, Subtree::new());
            match batch::apply(self.client, &mut self.deletions(&source)?) {
                Err(failure) if [Kind::Conflict, Kind::Exists, Kind::NoNode].iter().any(|it| failure.is(*it)) => {}
                outcome => return outcome,
            }
        }
        Err(Kind::Conflict.because(format!("another client keeps changing {busy}")).hint("stop that client"))
    }
}
