//! Computes the edits that turn one subtree into another, for `undo`, `restore --path`, `cp`, `sync` and `diff`.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::path;

use super::{Reason, upwards};

/// A znode, or what stands for one in a file.
pub trait Node {
    fn is_ephemeral(&self) -> bool;
    fn has_value_of(&self, other: &Self) -> bool;
    fn has_acl_of(&self, other: &Self) -> bool;
    /// Whether its ACL lacks the hashes of passwords, and so must not be written.
    fn is_redacted(&self) -> bool;
}

pub enum Edit<'a, N> {
    Create(&'a N),
    Change { present: &'a N, wanted: &'a N, sets_value: bool, sets_acl: bool },
    Delete(&'a N),
}

pub struct Comparison<'a, N> {
    /// Creations and changes with parents first, then deletions with children first.
    pub edits: Vec<(&'a str, Edit<'a, N>)>,
    pub left_out: BTreeMap<&'a str, Reason>,
}

/// Each path of two sorted lists, with its znode in either.
fn side_by_side<'a, N>(
    one: impl IntoIterator<Item = (&'a str, &'a N)>,
    other: impl IntoIterator<Item = (&'a str, &'a N)>,
) -> Vec<(&'a str, Option<&'a N>, Option<&'a N>)> {
    let (mut rows, mut other) = (Vec::new(), other.into_iter().peekable());
    for (path, node) in one {
        while let Some((earlier, node)) = other.next_if(|it| it.0 < path) {
            rows.push((earlier, None, Some(node)));
        }
        rows.push((path, Some(node), other.next_if(|it| it.0 == path).map(|it| it.1)));
    }
    rows.extend(other.map(|(path, node)| (path, None, Some(node))));
    rows
}

/// Returns the edits that turn `present` into `wanted`. Both must be sorted by path, and repeat none. `hidden` lists the
/// unreadable subtrees of `wanted` and of `present`, in that order. Those subtrees and all ephemeral znodes are left alone.
pub fn compare<'a, N: Node>(
    wanted: impl IntoIterator<Item = (&'a str, &'a N)>,
    present: impl IntoIterator<Item = (&'a str, &'a N)>,
    hidden: [&'a [String]; 2],
) -> Comparison<'a, N> {
    let rows = side_by_side(wanted, present);
    let mut skipped_roots: BTreeSet<&str> = hidden.into_iter().flatten().map(String::as_str).collect();
    let topmost = skipped_roots.iter().filter(|it| !upwards(it).skip(1).any(|it| skipped_roots.contains(it)));
    let mut comparison = Comparison { edits: Vec::new(), left_out: topmost.map(|it| (*it, Reason::Hidden)).collect() };
    let is_skipped = |skipped_roots: &BTreeSet<&str>, path| {
        !skipped_roots.is_empty() && upwards(path).any(|it| skipped_roots.contains(it))
    };
    for &(path, wanted, present) in &rows {
        if wanted.is_some_and(|it| !is_skipped(&skipped_roots, path) && !comparison.add_edit(path, it, present)) {
            skipped_roots.insert(path);
        }
    }
    let is_wanted = |wanted: Option<&N>| wanted.is_some_and(|it| !it.is_ephemeral());
    let unwanted = Vec::from_iter(rows.iter().filter(|(_, wanted, _)| !is_wanted(*wanted)).map(|row| row.0));
    // Deletions, children first. A parent cannot be deleted while a child stays, including a hidden child.
    let mut not_empty: BTreeSet<&str> = hidden[1].iter().filter_map(|it| path::parent(it)).collect();
    for &(path, wanted, present) in rows.iter().rev() {
        let Some(node) = present else { continue };
        if is_skipped(&skipped_roots, path) || is_wanted(wanted) {
            // The znode is kept. The loop above has handled any change to it.
        } else if node.is_ephemeral() {
            comparison.left_out.insert(path, Reason::IsEphemeral);
        } else if not_empty.contains(path) {
            comparison.left_out.insert(path, Reason::NotEmpty);
        } else {
            comparison.left_out.remove(path);
            comparison.edits.push((path, Edit::Delete(node)));
            continue;
        }
        not_empty.extend(path::parent(path).filter(|parent| unwanted.binary_search(parent).is_ok()));
    }
    comparison
}

impl<'a, N: Node> Comparison<'a, N> {
    /// Adds the edit for one wanted znode. Returns whether the znode can have children afterwards.
    fn add_edit(&mut self, path: &'a str, wanted: &'a N, present: Option<&'a N>) -> bool {
        let mut skip = |why| _ = self.left_out.insert(path, why);
        if wanted.is_ephemeral() {
            if !present.is_some_and(N::is_ephemeral) {
                skip(Reason::WasEphemeral);
            }
            return true;
        }
        match present {
            Some(present) if present.is_ephemeral() => skip(Reason::Taken),
            None if wanted.is_redacted() => skip(Reason::HiddenAcl),
            None => self.edits.push((path, Edit::Create(wanted))),
            Some(present) => match (!wanted.has_value_of(present), !wanted.has_acl_of(present)) {
                (false, false) => {}
                // Restoring the value without its ACL could expose it to clients that were never allowed to read it.
                (_, true) if wanted.is_redacted() => skip(Reason::HiddenAcl),
                (sets_value, sets_acl) => {
                    self.edits.push((path, Edit::Change { present, wanted, sets_value, sets_acl }))
                }
            },
        }
        present.map_or(!wanted.is_redacted(), |it| !it.is_ephemeral())
    }
}
