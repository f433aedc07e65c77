//! A subtree in memory, and the steps that turn one subtree into another, for `cp`, `mv`, `sync` and `diff`.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_history::undo::{Edit, Node, compare};
use ringkeeper_wire::base::{Acl, Stat};

/// The znodes by their relative paths, with `/` for the subtree's root. Empty if the root does not exist.
pub(super) type Subtree = BTreeMap<String, CopyNode>;

#[derive(Default)]
pub(super) struct CopyNode {
    pub data: Option<Vec<u8>>,
    /// Empty if it is not known.
    pub acl: Vec<Acl>,
    /// All zeros for a znode that was read from a file.
    pub stat: Stat,
}

impl CopyNode {
    pub(super) fn bytes(&self) -> &[u8] {
        self.data.as_deref().unwrap_or_default()
    }

    pub(super) fn is_ephemeral(&self) -> bool {
        self.stat.ephemeral_owner.0 != 0
    }
}

impl Node for CopyNode {
    fn is_ephemeral(&self) -> bool {
        CopyNode::is_ephemeral(self)
    }

    /// Null and empty values count as equal, because a file cannot distinguish them.
    fn has_value_of(&self, other: &CopyNode) -> bool {
        self.bytes() == other.bytes()
    }

    fn has_acl_of(&self, other: &CopyNode) -> bool {
        let is_unknown = self.acl.is_empty() || other.acl.is_empty();
        is_unknown || self.acl == other.acl || BTreeSet::from_iter(&self.acl) == BTreeSet::from_iter(&other.acl)
    }

    /// Hidden password hashes need no handling here: a copy rejects such a source earlier, and `diff` writes nothing.
    fn is_redacted(&self) -> bool {
        false
    }
}

pub(super) enum CopyStep<'a> {
    Create(&'a CopyNode),
    Set { old: &'a CopyNode, new: &'a CopyNode },
    SetAcl { old: &'a CopyNode, new: &'a CopyNode },
    Delete(&'a CopyNode),
}

impl CopyStep<'_> {
    pub(super) fn verb(&self) -> &'static str {
        match self {
            CopyStep::Create(_) => "create",
            CopyStep::Set { .. } => "set",
            CopyStep::SetAcl { .. } => "set-acl",
            CopyStep::Delete(_) => "delete",
        }
    }
}

/// Steps with their paths, in an order in which they can be taken.
pub(super) type Plan<'a> = Vec<(&'a str, CopyStep<'a>)>;

/// The steps that turn `old` into `new`. Ephemeral znodes belong to their sessions: they are not copied, changed or
/// deleted, and their parents stay.
pub(super) fn plan<'a>(old: &'a Subtree, new: &'a Subtree) -> Plan<'a> {
    let by_path = |tree: &'a Subtree| tree.iter().map(|(path, node)| (path.as_str(), node));
    let mut steps = Plan::new();
    // The empty lists mean that neither side has unreadable subtrees.
    for (path, edit) in compare(by_path(new), by_path(old), [&[], &[]]).edits {
        match edit {
            Edit::Create(node) => steps.push((path, CopyStep::Create(node))),
            Edit::Change { present: old, wanted: new, sets_value, sets_acl } => {
                steps.extend(sets_value.then_some((path, CopyStep::Set { old, new })));
                steps.extend(sets_acl.then_some((path, CopyStep::SetAcl { old, new })));
            }
            // `compare` ignores ephemeral znodes in `new`. So if `new` has one where `old` has a persistent znode, it
            // asks for a deletion. Skip that deletion.
            Edit::Delete(node) => steps.extend((!new.contains_key(path)).then_some((path, CopyStep::Delete(node)))),
        }
    }
    steps
}
