//! Reads and writes a subtree in an ensemble, for `cp`, `mv`, `sync` and `diff`.
//! Also checks that a copy does not expose data under a wider ACL.

use std::collections::BTreeMap;

use ringkeeper_client::{Change, Client, NewNode};
use ringkeeper_history::undo::has_other_readers;
use ringkeeper_wire::base::{Acl, OPEN_ACL, Perms, path};

use super::Nodes;
use super::plan::{CopyNode, CopyStep, Plan, Subtree};
use crate::error::Outcome;
use crate::shell::failure::Kind;
use crate::shell::paths::{join, within};
use crate::shell::walk::{Visit, Walk, WalkOptions};
use crate::shell::{acl, batch, exposure};

pub(super) fn read<'a>(client: &'a Client, root: &'a str, walk_options: WalkOptions) -> Nodes<'a> {
    let entry = |Visit { path, data, acl, stat, .. }| {
        (within(root, &path).unwrap_or(&path).to_owned(), CopyNode { data, acl, stat })
    };
    let walk = Walk::new(client, root, WalkOptions { data: true, skips_system: true, by_path: true, ..walk_options });
    let found = walk.filter(|visit| !visit.as_ref().is_err_and(|failure| failure.is(Kind::NoNode)));
    Box::new(found.map(move |visit| visit.map(entry)))
}

/// Converts all steps except setACL into operations of a multi. Each fails if its znode has changed since it was read.
pub(super) fn changes(root: &str, plan: &Plan<'_>) -> Vec<Change> {
    let change = |path: String, step: &CopyStep<'_>| match step {
        CopyStep::Create(entry) => {
            let acl = if entry.acl.is_empty() { OPEN_ACL.to_vec() } else { entry.acl.clone() };
            Some(Change::Create(NewNode { data: entry.data.clone(), acl, ..NewNode::new(&path, b"") }))
        }
        CopyStep::Set { old, new } => Some(Change::Set { path, data: new.data.clone(), version: old.stat.version }),
        CopyStep::Delete(old) => Some(Change::Delete { path, version: old.stat.version }),
        CopyStep::SetAcl { .. } => None,
    };
    plan.iter().filter_map(|(path, step)| change(join(root, path), step)).collect()
}

/// A setACL cannot be part of a multi, so the order keeps values from being exposed: ACLs are narrowed before the other
/// writes, and get their final form afterwards.
pub(super) fn write(client: &Client, root: &str, plan: &Plan<'_>) -> Outcome {
    let interim = interim_acls(client, plan)?;
    let narrowing = interim.iter().map(|(path, (acl, version))| (join(root, path), acl.as_slice(), *version));
    let final_acls = plan.iter().filter_map(|(path, step)| {
        let CopyStep::SetAcl { old, new } = step else { return None };
        let version = old.stat.aversion.wrapping_add(interim.contains_key(path).into());
        Some((join(root, path), new.acl.as_slice(), version))
    });
    batch::make_parents(client, root, &OPEN_ACL)?;
    let written = acl::set_all(client, narrowing)
        .and_then(|()| batch::apply(client, &changes(root, plan)))
        .and_then(|()| acl::set_all(client, final_acls));
    match interim.keys().next() {
        Some(path) => written.map_err(|failure| {
            failure.hint(&format!("{} may have a temporary ACL until a sync succeeds", join(root, path)))
        }),
        None => written,
    }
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
    acl::with_rights(client, |rights| {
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
    if exposure::is_incomplete(&node.acl) {
        let why = format!("the ACL of {path} in the source is hidden; log in as its admin, or copy with --no-acl");
        return Err(Kind::Denied.because(why));
    }
    Ok(())
}

/// Refuses a copy that may make a value readable to more clients. `old` is the current target. There are two cases:
/// - A target znode exists with another ACL than its source, and the command may not change ACLs (`sets_acls`).
/// - A new znode would be open to all because its source has no ACL, as with a file, but its parent is protected.
pub(super) fn check_exposure(
    client: &Client,
    root: &str,
    [old, new]: [&Subtree; 2],
    plan: &Plan<'_>,
    sets_acls: bool,
) -> Outcome {
    // A parent that the copy creates or changes has the ACL of its source.
    let is_protected = |below: &str| match path::parent(below) {
        Some(parent) => {
            let mut lists = [new, old].into_iter().filter_map(|tree| Some(&tree.get(parent)?.acl));
            Ok(lists.find(|acl| !acl.is_empty()).is_some_and(|acl| *acl != OPEN_ACL))
        }
        None => is_protected_above(client, root),
    };
    for (below, step) in plan {
        let why = match step {
            CopyStep::SetAcl { .. } if !sets_acls => "has another ACL than its source",
            CopyStep::Create(entry) if entry.acl.is_empty() && is_protected(below)? => {
                "would be open to all, unlike its parent"
            }
            _ => continue,
        };
        return Err(Kind::Usage.because(format!("{} {why}; add --no-acl to copy anyway", join(root, below))));
    }
    Ok(())
}

/// Fails if the parent of `root` is missing and would be created below a protected znode. Missing parents are created
/// with an open ACL, so anybody could then delete or replace the copy.
pub(super) fn check_parent(client: &Client, root: &str) -> Outcome {
    let Some(parent) = path::parent(root) else { return Ok(()) };
    if client.stat(parent, false).found() == Ok(None) && is_protected_above(client, parent)? {
        return Err(Kind::Usage.because(format!("{parent} would be open to all, unlike its parent; create it first")));
    }
    Ok(())
}

/// Whether the nearest znode above `root` is not open to all.
fn is_protected_above(client: &Client, root: &str) -> Outcome<bool> {
    Ok(exposure::nearest_ancestor(client, root)?.is_some_and(|it| it.acl.is_none_or(|acl| acl != OPEN_ACL)))
}
