//! Reads and writes a subtree in an ensemble, for `cp`, `mv`, `sync` and `diff`.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_client::Client;
use ringkeeper_history::undo::{Step, has_other_readers};
use ringkeeper_state::tree::acl_input::is_incomplete;
use ringkeeper_wire::base::{Acl, Perms, Stat, path};

use super::Nodes;
use super::plan::{CopyNode, CopyStep, Plan, Subtree};
use crate::error::{Kind, Outcome};
use crate::shell::exposure::{self, Protection};
use crate::signals::SignalGuard;
use crate::znodes::paths::{join, within};
use crate::znodes::rights::with_rights;
use crate::znodes::walk::{Visit, Walk, WalkOptions};
use crate::znodes::{batch, preflight};

pub(super) fn read<'a>(client: &'a Client, root: &'a str, walk_options: WalkOptions) -> Nodes<'a> {
    let entry = |Visit { path, data, acl, stat, .. }| {
        (within(root, &path).unwrap_or(&path).to_owned(), CopyNode { data, acl, stat })
    };
    let walk = Walk::new(client, root, WalkOptions { data: true, skips_system: true, by_path: true, ..walk_options });
    let found = walk.filter(|visit| !visit.as_ref().is_err_and(|failure| failure.is(Kind::NoNode)));
    Box::new(found.map(move |visit| visit.map(entry)))
}

/// The writes that carry out a plan. Each fails if its znode has changed since it was read.
///
/// A setACL cannot be part of a multi, so the order keeps values from being exposed: ACLs are narrowed before the other
/// writes, and get their final form afterwards. The step that sets the final form has `ends_loan`.
pub(super) fn steps(client: &Client, root: &str, plan: &Plan<'_>) -> Outcome<Vec<Step>> {
    let interim = interim_acls(client, plan)?;
    let narrow = |(path, (acl, version)): (&&str, &(Vec<Acl>, i32))| Step::SetAcl {
        path: join(root, path),
        acl: acl.clone(),
        version: *version,
        ends_loan: false,
    };
    let (mut steps, mut final_acls) = (Vec::from_iter(interim.iter().map(narrow)), Vec::new());
    for (below, step) in plan {
        let path = join(root, below);
        match step {
            CopyStep::Create(new) => steps.push(batch::creation(path, new.data.clone(), new.acl.clone())),
            CopyStep::Set { old, new } => {
                steps.push(Step::Set { path, value: new.data.clone().map(Into::into), version: old.stat.version });
            }
            CopyStep::Delete(old) => steps.push(Step::Delete { path, version: old.stat.version }),
            CopyStep::SetAcl { old, new } => {
                let ends_loan = interim.contains_key(below);
                let version = old.stat.aversion.wrapping_add(ends_loan.into());
                final_acls.push(Step::SetAcl { path, acl: new.acl.clone(), version, ends_loan });
            }
        }
    }
    // Children come first, because a final ACL may hide them from a repeated command.
    steps.extend(final_acls.into_iter().rev());
    exposure::admit(client, Protection::Anything, steps.iter_mut().filter_map(batch::acl_of), &BTreeSet::new())?;
    Ok(steps)
}

/// Makes the result of [`steps`].
pub(super) fn write(client: &Client, steps: &mut [Step]) -> Outcome {
    batch::apply(client, steps).map_err(|failure| {
        let narrowed = steps.iter().find(|step| matches!(step, Step::SetAcl { ends_loan: true, .. }));
        let hint = narrowed.map(|step| format!("{} may have a temporary ACL until the command succeeds", step.path()));
        hint.iter().fold(failure, |failure, hint| failure.hint(hint))
    })
}

/// Gives an existing znode another ACL and another value, so that neither value gains a reader.
pub(crate) fn replace(client: &Client, path: &str, old: (Vec<Acl>, Stat), new: (Vec<Acl>, Vec<u8>)) -> Outcome {
    let old = &CopyNode { acl: old.0, stat: old.1, data: None };
    let new = &CopyNode { acl: new.0, data: Some(new.1), ..CopyNode::default() };
    let mut steps =
        steps(client, path, &vec![("/", CopyStep::Set { old, new }), ("/", CopyStep::SetAcl { old, new })])?;
    preflight::check(client, &[], &steps)?;
    let _signal_guard = SignalGuard::all();
    write(client, &mut steps)
}

/// The ACLs to set before the writes, with the versions that they replace. A znode needs one if its value or its
/// children change, and its present ACL has readers that its source lacks.
fn interim_acls<'a>(client: &Client, plan: &Plan<'a>) -> Outcome<BTreeMap<&'a str, (Vec<Acl>, i32)>> {
    let mut needed_perms = BTreeMap::<&str, i32>::new();
    for (path, step) in plan {
        let (path, permission) = match step {
            CopyStep::Create(_) => (path::parent(path), Perms::CREATE),
            CopyStep::Delete(_) => (path::parent(path), Perms::DELETE),
            CopyStep::Set { .. } => (Some(*path), Perms::WRITE),
            CopyStep::SetAcl { .. } => continue,
        };
        path.into_iter().for_each(|path| *needed_perms.entry(path).or_default() |= permission);
    }
    let too_open = Vec::from_iter(plan.iter().filter_map(|(path, step)| match step {
        CopyStep::SetAcl { old, new } if has_other_readers(&old.acl, &new.acl) => {
            Some((*path, *old, *new, *needed_perms.get(path)?))
        }
        _ => None,
    }));
    // Not every server has `whoAmI`, so ask only if necessary.
    if too_open.is_empty() {
        return Ok(BTreeMap::new());
    }
    with_rights(client, |rights| {
        let interim = too_open.into_iter().map(|(path, old, new, needed)| {
            (path, (rights.acl_between(&old.acl, &new.acl, needed).0, old.stat.aversion))
        });
        interim.collect()
    })
}

pub(super) fn check_acls(tree: &Subtree) -> Outcome {
    tree.iter().filter(|(_, node)| !node.is_ephemeral()).try_for_each(|(path, node)| check_acl(path, node))
}

/// Fails if an ACL of the source lacks its password hashes.
pub(super) fn check_acl(path: &str, node: &CopyNode) -> Outcome {
    if is_incomplete(&node.acl) {
        let why = format!("the ACL of {path} in the source is hidden; log in as its admin, or copy with --no-acl");
        return Err(Kind::Denied.because(why));
    }
    Ok(())
}
