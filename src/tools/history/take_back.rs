//! `ringkeeper undo` without `--to`: reverts an accident while other clients keep writing.
//!
//! It fetches the lost values from a member, compares them with the current znodes, shows the plan, and writes.
//! A znode that another client changes in the meantime is read and planned again.

use std::collections::BTreeSet;

use ringkeeper_history::answers::{Accident, Reversals, Selection};
use ringkeeper_history::moment::{Moment, utc};
use ringkeeper_history::undo::{Difference, Fate, Force, Node, Plan, Reversal, Step, reverse, upwards};
use ringkeeper_wire::base::Zxid;

use super::apply::{self, Conflicts};
use super::choice::Commands;
use super::members::Members;
use super::preview;
use super::restore::{CurrentSubtree, Target, check_all_restored};
use super::source::{READING, print_caveats, unchanged};
use crate::error::{CommandError, Kind, Outcome};
use crate::operate::with_progress;
use crate::output::note;
use crate::text::plural;
use crate::znodes::batch;
use crate::znodes::paths::within;

/// The most attempts for znodes that other clients keep changing.
const ATTEMPTS_MAX: usize = 5;

pub(super) struct Undo<'a> {
    /// The affected subtree, and the session that writes to it.
    target: Target<'a>,
    /// The changes to revert: a session, a kind of operation and a range of zxids.
    selection: Selection,
    /// Whether existing znodes may be changed, and whether later writes by other clients may be overwritten.
    force: Force,
    /// The values and ACLs that the accident has destroyed. Its `zxid` is the last one before the accident.
    old_values: Reversals,
    commands: &'a Commands,
}

impl<'a> Undo<'a> {
    pub(super) fn read(
        members: &Members,
        mut target: Target<'a>,
        selection: Selection,
        force: Force,
        commands: &'a Commands,
    ) -> Outcome<Undo<'a>> {
        let mut old_values = with_progress(READING, || members.reversals(&target.path, selection))?;
        note(&format!(
            "Back to {} ({}), in {}:",
            old_values.zxid,
            utc(old_values.time),
            target.name(members.provenance.get())
        ));
        print_caveats(&old_values.known);
        let depth =
            |it: &Reversal| upwards(&it.znode.path).take_while(|it| it.len() > target.path.len()).count() as u32;
        // The current tree needs to be read only down to the deepest affected znode.
        target.depth = old_values.reversals.iter().map(depth).max().or(Some(0));
        // Ancestors of the subtree may have been deleted too. Fetch their old state, and put them first in the list.
        for parent in replaced_parents(&target, old_values.zxid) {
            let then = match members.past(parent, Moment::Zxid(old_values.zxid), Some(0)) {
                Err(failure) if failure.is(Kind::Denied) => Vec::new(),
                then => then?.znodes,
            };
            old_values.reversals.splice(..0, then.into_iter().map(Reversal::from));
        }
        Ok(Undo { target, selection, force, old_values, commands })
    }

    /// The deleted or recreated ancestors of the target path, which [`Undo::read`] has put first in the list.
    fn parents(&self) -> impl Iterator<Item = &str> {
        self.old_values.reversals.iter().map(|it| &*it.znode.path).take_while(|it| it.len() < self.target.path.len())
    }

    /// Reads the current znodes. Returns the plan, and the ancestors of the target that do not exist.
    fn plan(&self) -> Outcome<(Plan, Vec<String>)> {
        let mut now = self.target.read()?;
        self.parents().try_for_each(|parent| self.target.read_into(&mut now, parent, Some(0)))?;
        let mut plan = reverse(&self.old_values.reversals, &self.old_values.hidden, now.subtree(), &self.force);
        // Warn of znodes that another client has created again with a different type, such as container.
        plan.name_retyped(&self.old_values.retyped);
        let CurrentSubtree { missing_parents, .. } = now;
        Ok((plan, missing_parents))
    }

    pub(super) fn run(mut self, accident: &Accident) -> Outcome {
        check_all_restored(&self.preview_and_write(accident)?)
    }

    /// Returns what was written, or would be in a dry run.
    fn preview_and_write(&mut self, accident: &Accident) -> Outcome<Plan> {
        // There is nothing to restore if the accident only deleted ephemeral znodes.
        let needs_no_restore =
            |it: &Reversal| it.fate == Fate::Parent || it.fate == Fate::Deleted && it.znode.is_ephemeral();
        if self.old_values.hidden.is_empty() && self.old_values.reversals.iter().all(needs_no_restore) {
            let why = format!("{} was ephemeral, or did not exist before these changes", accident.last.path);
            return Err(unchanged("RK8023", CommandError::from(why).hint("choose other changes with --session")));
        }
        let (context, (mut plan, missing_parents)) = (self.target.context, self.plan()?);
        if !plan.differences.is_empty() {
            self.target.check_parents(&missing_parents, |parent| self.parents().any(|it| it == parent))?;
        }
        preview::show(context, &plan, context.flags.dry_run)?;
        let mut reported = BTreeSet::new();
        self.print_overwrite_hints(&plan, &mut reported);
        if plan.differences.is_empty() {
            return Ok(plan);
        }
        let count = apply::count(&apply::steps(&self.target.client, &plan)?);
        let effect = format!("To do: {}, in {}.", plan.summary(), plural(count, "transaction"));
        if context.flags.dry_run {
            note(&effect);
            return Ok(plan);
        }
        context.confirm(|| effect)?;
        // Plan again. Version checks would miss a znode that was deleted and recreated while the user was confirming.
        if !context.flags.yes && !plan.differences.iter().all(|it| matches!(it, Difference::Create(_))) {
            plan = self.plan()?.0;
        }
        let mut steps = apply::steps(&self.target.client, &plan)?;
        apply::check(&self.target.client, &plan, &mut steps)?;
        let finish = self.commands.undo(self.selection, context.options.client_path(&self.target.path));
        let done = batch::finishing(&finish, || self.write(plan, steps, &mut reported))?;
        note(&format!("Done: {}.", done.summary()));
        Ok(done)
    }

    /// Executes the plan. Znodes that another client changes meanwhile are skipped, and planned again in the next
    /// round. In the last round such a conflict is an error. Returns what was written, and what was left out.
    fn write(&mut self, mut plan: Plan, mut steps: Vec<Step>, reported: &mut BTreeSet<String>) -> Outcome<Plan> {
        let mut done = Plan::default();
        for round in 1..=ATTEMPTS_MAX {
            self.print_overwrite_hints(&plan, reported);
            let (client, conflicts) =
                (&self.target.client, if round < ATTEMPTS_MAX { Conflicts::Skip } else { Conflicts::Stop });
            let skipped = apply::write(client, &plan, steps, conflicts)?;
            done.differences.extend(plan.differences.drain(..).filter(|it| !skipped.contains(it.path())));
            done.left_out.append(&mut plan.left_out);
            if skipped.is_empty() {
                break;
            }
            // Retry only the skipped znodes. Suppose that this round restored a queue item, and the application has
            // already consumed it. Planning everything again would create that item a second time.
            let needed = BTreeSet::from_iter(skipped.iter().flat_map(|it| upwards(it)));
            self.old_values.reversals.retain(|it| needed.contains(&*it.znode.path));
            for it in self.old_values.reversals.iter_mut().filter(|it| !skipped.contains(&it.znode.path)) {
                // This is only an ancestor of a skipped znode. The conversion gives it `Fate::Parent`.
                *it = it.znode.clone().into();
            }
            plan = self.plan()?.0;
            steps = apply::steps(&self.target.client, &plan)?;
            let is_new = |(path, _): &(&String, _)| !done.left_out.contains_key(*path);
            preview::print_skipped(self.target.context, plan.left_out.iter().filter(is_new));
        }
        Ok(done)
    }

    /// Prints each skipped znode that `--overwrite` could restore, once, with the command for that.
    fn print_overwrite_hints(&self, plan: &Plan, reported: &mut BTreeSet<String>) {
        for (path, why) in &plan.left_out {
            let shown = self.target.context.options.client_path(path);
            let command = self.old_values.of(path).and_then(|it| self.selection.overwrite(it, *why, shown));
            if let Some(command) = command.filter(|_| reported.insert(path.clone())) {
                note(&format!(
                    "Left out: {shown}: {}. To overwrite it: {command}{}",
                    why.text(),
                    self.commands.connection
                ));
            }
        }
    }
}

/// The ancestors of the target that are gone or newer than `zxid`, the nearest first.
fn replaced_parents<'a>(target: &'a Target<'_>, zxid: Zxid) -> impl Iterator<Item = &'a str> {
    let root = target.context.options.server_path("/");
    upwards(&target.path).skip(1).take_while(move |parent| {
        within(&root, parent).is_some()
            && !target.client.stat(parent, false).wait().is_ok_and(|stat| stat.czxid <= zxid)
    })
}
