//! Executes the writes of an undo or a subtree restore, in as few multis as possible.
//! If the work stops early, the error reports how far it got.

use std::collections::BTreeSet;

use ringkeeper_client::{Client, Error, Refusal};
use ringkeeper_history::undo::{Plan, Step, progress};
use ringkeeper_wire::base::{ErrorCode, path};

use crate::error::{Kind, Outcome};
use crate::output::note;
use crate::znodes::batch::{self, Cause, Limits, Stop};
use crate::znodes::paths::within;
use crate::znodes::preflight;
use crate::znodes::rights::with_rights;

/// They fit the default settings of every server. An ACL may be widened only after the others are narrowed.
const LIMITS: Limits = Limits { steps: 5000, bytes: 1_000_000, acls_are_independent: false };

const FREEING_FIRST: &str =
    "The server is at its memory limit or a quota, so the writes that free space are made first.";

/// Turns the plan into a list of writes. If a restored ACL would forbid the later writes, the list grants this user a
/// temporary ACL entry. So the list depends on the session's identities.
pub(super) fn steps(client: &Client, plan: &Plan) -> Outcome<Vec<Step>> {
    with_rights(client, |rights| plan.steps_for(rights))
}

/// How many transactions the steps take.
pub(super) fn count(steps: &[Step]) -> usize {
    LIMITS.transactions(steps)
}

/// Fails if the steps need several transactions, and the server would refuse one of them. Reorders them if only their
/// order would exceed a quota.
pub(super) fn check(client: &Client, plan: &Plan, steps: &mut [Step]) -> Outcome {
    while count(steps) > 1
        && let Some(obstacle) = preflight::first_obstacle(client, steps)?
    {
        if obstacle.error != Error::Refused(ErrorCode::QuotaExceeded) || !plan.free_room_first(steps) {
            let step = &steps[obstacle.step];
            return Err(obstacle.into_error((step.op(), step.path())).with_code("RK8021"));
        }
        note(FREEING_FIRST);
    }
    Ok(())
}

/// What happens to a znode that somebody else writes first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Conflicts {
    /// Fail at the first conflict.
    Stop,
    /// Skip a creation if the znode exists already, and stop at any other conflict.
    SkipExisting,
    /// Skip the znode, and continue with the others.
    Skip,
}

/// Executes the steps, within [`batch::finishing`]. Returns the paths that were skipped because of a conflict.
pub(super) fn write(
    client: &Client,
    plan: &Plan,
    mut steps: Vec<Step>,
    conflicts: Conflicts,
) -> Outcome<BTreeSet<String>> {
    use ErrorCode::{BadArguments, BadVersion, NoNode, NodeExists, NotEmpty, QuotaExceeded};
    let (mut skipped, mut next) = (BTreeSet::new(), 0);
    while let Err(Stop { done, unanswered, cause }) = batch::send(client, &mut steps, next, LIMITS) {
        let (step, error) = match cause {
            Cause::Signal(signal) => return Err(signal.hint(&progress(&steps, done, 0)).or_code("RK8022")),
            Cause::Failure(Refusal { index, error }) => (steps[index].clone(), error),
        };
        next = done;
        // A server at its memory limit answers BadArguments. `free_room_first` moves deletions and shrinking writes to
        // the front, and returns whether the order has changed. If so, the loop retries.
        if matches!(error, Error::Refused(BadArguments | QuotaExceeded)) && plan.free_room_first(&mut steps[done..]) {
            note(FREEING_FIRST);
        } else if let (Conflicts::Skip, Error::Refused(code @ (BadVersion | NoNode | NodeExists | NotEmpty)))
        | (Conflicts::SkipExisting, Error::Refused(code @ NodeExists)) = (conflicts, &error)
        {
            // Drop the remaining steps for this znode. If its parent is gone, drop those for the parent's subtree.
            let is_orphan = *code == NoNode && matches!(step, Step::Create { .. });
            let missing_parent = path::parent(step.path()).filter(|_| is_orphan);
            let is_dropped = |it: &mut Step| {
                it.path() == step.path()
                    || missing_parent.is_some_and(|missing_parent| within(missing_parent, it.path()).is_some())
            };
            skipped.extend(steps.extract_if(done.., is_dropped).map(|it| it.path().to_owned()));
        } else {
            let so_far = progress(&steps, done, unanswered);
            let code = if done + unanswered == 0 { "RK8021" } else { "RK8022" };
            let (kind, why) = explain(&step, error);
            return Err(kind.because(why).hint(&so_far).with_code(code));
        }
    }
    Ok(skipped)
}

fn explain(step: &Step, error: Error) -> (Kind, String) {
    use ErrorCode::{BadVersion, NoNode, NodeExists, NotEmpty};
    let what = format!("{} {}", step.op(), step.path());
    match error {
        Error::Refused(BadVersion | NoNode | NodeExists | NotEmpty) => {
            (Kind::Conflict, format!("{what}: {error}, so somebody else has changed the tree meanwhile"))
        }
        Error::Refused(_) => (Kind::of(&error), format!("{what}: {error}")),
        _ => (Kind::of(&error), error.to_string()),
    }
}
