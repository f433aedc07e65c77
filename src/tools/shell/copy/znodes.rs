//! Reads and writes a subtree in an ensemble, for `cp`, `mv`, `sync` and `diff`.
//! Also checks that a copy does not expose data under a wider ACL.

use ringkeeper_client::{Change, Client, NewNode};
use ringkeeper_wire::base::{OPEN_ACL, path};

use super::plan::{CopyNode, CopyStep, Plan, Subtree};
use crate::error::{Explain, Outcome};
use crate::shell::failure::Kind;
use crate::shell::paths::{join, within};
use crate::shell::walk::{Visit, Walk, WalkOptions};
use crate::shell::{acl, batch};

pub(super) fn read(client: &Client, root: &str, walk_options: WalkOptions) -> Outcome<Subtree> {
    let entry = |Visit { path, data, acl, stat, .. }| {
        (within(root, &path).unwrap_or(&path).to_owned(), CopyNode { data, acl, stat })
    };
    match Walk::new(client, root, WalkOptions { data: true, skips_system: true, ..walk_options })
        .map(|visit| visit.map(entry))
        .collect::<Outcome<_>>()
    {
        Err(failure) if failure.is(Kind::NoNode) => Ok(Subtree::new()),
        outcome => outcome,
    }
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

pub(super) fn write(client: &Client, root: &str, plan: &Plan<'_>) -> Outcome {
    batch::make_parents(client, root)?;
    batch::apply(client, &changes(root, plan))?;
    let lists = plan.iter().filter_map(|(path, step)| match step {
        CopyStep::SetAcl { old, new } => Some((join(root, path), new.acl.as_slice(), old.stat.aversion)),
        _ => None,
    });
    acl::set_all(client, lists)
}

/// Fails if an ACL of the source is incomplete. For a client without the ADMIN permission, a server replaces password
/// hashes with `x`. No password would match a copy of such an entry.
pub(super) fn check_acls(tree: &Subtree) -> Outcome {
    let is_hidden =
        |entry: &CopyNode| entry.acl.iter().any(|acl| acl.id.scheme == "digest" && acl.id.id.ends_with(":x"));
    match tree.iter().find(|(_, entry)| !entry.is_ephemeral() && is_hidden(entry)) {
        Some((path, _)) => Err(Kind::Denied
            .because(format!("the ACL of {path} in the source is hidden; log in as its admin, or copy with --no-acl"))),
        None => Ok(()),
    }
}

/// Refuses a copy that may make a value readable to more clients. `old` is the current target. There are two cases:
/// - A target znode exists with another ACL than its source, and the command may not change ACLs (`sets_acls`).
/// - A new znode would be open to all because its source has no ACL, as with a file, but its parent is protected.
pub(super) fn check_exposure(client: &Client, root: &str, old: &Subtree, plan: &Plan<'_>, sets_acls: bool) -> Outcome {
    let is_protected = |below: &str| match path::parent(below) {
        Some(parent) => Ok(old.get(parent).is_some_and(|parent| parent.acl != OPEN_ACL)),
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
    for parent in std::iter::successors(path::parent(root), |parent| path::parent(parent)) {
        if let Some((acl, _)) = client.acl(parent).found().about(parent)? {
            return Ok(acl != OPEN_ACL);
        }
    }
    Ok(false)
}
