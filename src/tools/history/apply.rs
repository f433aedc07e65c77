//! Executes the writes of an undo or a subtree restore, in as few multis as possible.
//! If the work stops early, the error reports how far it got.

use std::collections::BTreeSet;

use ringkeeper_client::{Change, Client, Error, Lifetime, NewNode, Refusal};
use ringkeeper_history::undo::{Plan, Step, progress, requests};
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_wire::base::{ErrorCode, path};

use super::preflight;
use super::source::unchanged;
use crate::error::Outcome;
use crate::shell::acl::with_rights;
use crate::shell::failure::Kind;
use crate::shell::output::{Bar, note};
use crate::shell::paths::within;
use crate::shell::signals::{self, SignalGuard};

/// The limits for one multi. They fit the default settings of every server.
const STEPS_MAX: usize = 5000;
const BYTES_MAX: usize = 1_000_000;

/// Turns the plan into a list of writes. If a restored ACL would forbid the later writes, the list grants this user a
/// temporary ACL entry. So the list depends on the session's identities.
pub(super) fn steps(client: &Client, plan: &Plan) -> Outcome<Vec<Step>> {
    with_rights(client, |rights| plan.steps_for(rights))
}

/// How many transactions the steps take.
pub(super) fn count(steps: &[Step]) -> usize {
    requests(steps, STEPS_MAX, BYTES_MAX).len()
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

/// Executes the steps. Returns the paths that were skipped because of a conflict.
pub(super) fn write(
    client: &Client,
    plan: &Plan,
    mut steps: Vec<Step>,
    conflicts: Conflicts,
) -> Outcome<BTreeSet<String>> {
    use ErrorCode::{BadArguments, BadVersion, NoNode, NodeExists, NotEmpty, QuotaExceeded};
    // Several transactions could fail halfway, so first test whether the access rules allow every write.
    if count(&steps) > 1
        && let Some(step) = preflight::first_refused(client, &steps)
    {
        let why = format!("{} {}: the access rules do not allow it", step.op(), step.path());
        return Err(Kind::Denied.because(unchanged("RK8021", why)));
    }
    let mut skipped = BTreeSet::new();
    let (_signal_guard, mut bar, mut done) = (SignalGuard::all(), Bar::start(), 0);
    while done < steps.len() {
        if let Err(signal) = signals::check() {
            drop(bar);
            note(&format!("ringkeeper: interrupted; {}", progress(&steps, done, 0)));
            return Err(signal);
        }
        let count = requests(&steps[done..steps.len().min(done + STEPS_MAX)], STEPS_MAX, BYTES_MAX)[0].len();
        let Err(Refusal { index, error }) = send(client, &steps[done..][..count]) else {
            done += count;
            bar.show(done, steps.len(), "writes are made");
            continue;
        };
        let step = steps[done + index.min(count - 1)].clone();
        // A server at its memory limit answers BadArguments. `free_room_first` moves deletions and shrinking writes to
        // the front, and returns whether the order has changed. If so, the loop retries.
        if matches!(error, Error::Refused(BadArguments | QuotaExceeded)) && plan.free_room_first(&mut steps[done..]) {
            note("The server is at its memory limit or a quota, so the writes that free space are made first.");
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
            // These three errors prove that the request had no effect. After a lost connection, for example, its
            // `count` writes may or may not have been applied.
            let had_no_effect = matches!(error, Error::Refused(_) | Error::Unreachable(_) | Error::Login(_));
            let so_far = progress(&steps, done, if had_no_effect { 0 } else { count });
            let code = if done == 0 && had_no_effect { "RK8021" } else { "RK8022" };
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

/// Sends one request. A single create or setData is sent without a multi, whose overhead could exceed the size limit.
fn send(client: &Client, request: &[Step]) -> Result<(), Refusal> {
    let mut changes: Vec<Change> = request.iter().filter_map(change).collect();
    let request_failed = |error| Refusal { index: 0, error };
    let single_result = match (request, changes.pop()) {
        ([Step::SetAcl { path, acl, version, .. }], _) => client.set_acl(path, acl, *version).wait().map(drop),
        ([_], Some(Change::Create(node))) => client.create(node).wait().map(drop),
        ([_], Some(Change::Set { path, data, version })) => client.set(&path, data, version).wait().map(drop),
        (_, last) => {
            changes.extend(last);
            return client.multi(&changes).wait().map_err(request_failed)?.map(drop);
        }
    };
    single_result.map_err(request_failed)
}

/// Returns `None` for a setACL, which cannot be part of a multi.
fn change(step: &Step) -> Option<Change> {
    Some(match step.clone() {
        Step::Create { path, value, acl, kind } => {
            let lifetime = match kind {
                ZnodeKind::Container => Lifetime::Container,
                ZnodeKind::Ttl(ms) => Lifetime::Ttl(ms),
                _ => Lifetime::Persistent,
            };
            Change::Create(NewNode { path, data: value.map(Into::into), acl, lifetime, is_sequential: false })
        }
        Step::Set { path, value, version } => Change::Set { path, data: value.map(Into::into), version },
        Step::Delete { path, version } => Change::Delete { path, version },
        Step::SetAcl { .. } => return None,
    })
}
