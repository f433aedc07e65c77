//! A subtree in memory, and the steps that make one like another.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::{Acl, Stat};

use crate::shell::paths::ancestors;

/// By the path below its root, which is `/`. A parent comes before its children. Empty if the root does not exist.
pub type Subtree = BTreeMap<String, CopyNode>;

#[derive(Default)]
pub struct CopyNode {
    pub data: Option<Vec<u8>>,
    /// Empty if it is not known.
    pub acl: Vec<Acl>,
    /// Zeros outside an ensemble.
    pub stat: Stat,
}

impl CopyNode {
    pub fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    pub fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner.0 != 0
    }
}

pub enum CopyStep<'a> {
    Create(&'a CopyNode),
    Set { old: &'a CopyNode, new: &'a CopyNode },
    SetAcl { old: &'a CopyNode, new: &'a CopyNode },
    Delete(&'a CopyNode),
}

impl CopyStep<'_> {
    pub fn verb(&self) -> &'static str {
        match self {
            CopyStep::Create(_) => "create",
            CopyStep::Set { .. } => "set",
            CopyStep::SetAcl { .. } => "set-acl",
            CopyStep::Delete(_) => "delete",
        }
    }
}

/// Steps with their paths, in an order in which they can be taken.
pub type Plan<'a> = Vec<(&'a str, CopyStep<'a>)>;

/// The steps that turn `old` into `new`. Ephemeral znodes belong to their sessions: they are not copied, changed or
/// deleted.
pub fn plan<'a>(old: &'a Subtree, new: &'a Subtree) -> Plan<'a> {
    let mut steps = Plan::new();
    for (path, new) in new.iter().filter(|(_, entry)| !entry.is_ephemeral()) {
        let Some(old) = old.get(path) else {
            steps.push((path, CopyStep::Create(new)));
            continue;
        };
        if old.is_ephemeral() {
            continue;
        }
        if old.bytes() != new.bytes() {
            steps.push((path, CopyStep::Set { old, new }));
        }
        if !old.acl.is_empty() && !new.acl.is_empty() && BTreeSet::from_iter(&old.acl) != BTreeSet::from_iter(&new.acl)
        {
            steps.push((path, CopyStep::SetAcl { old, new }));
        }
    }
    let gone = old.iter().rev().filter(|(path, entry)| !entry.is_ephemeral() && !new.contains_key(*path));
    steps.extend(gone.map(|(path, entry)| (path.as_str(), CopyStep::Delete(entry))));
    steps
}

/// The znodes that cannot be deleted, because an ephemeral one is below them.
pub fn with_ephemerals_below(tree: &Subtree) -> BTreeSet<&str> {
    tree.iter().filter(|(_, entry)| entry.is_ephemeral()).flat_map(|(path, _)| ancestors(path)).collect()
}
