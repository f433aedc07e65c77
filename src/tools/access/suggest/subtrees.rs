//! Chooses the subtrees that a person would write rules for: `/apps/billing`, and neither `/apps` nor each lock below it.
//!
//! For each identity, the choice walks down from the top-level znodes along the paths that it has used. It passes
//! through a znode that looks like a directory of applications, and stops at the first znode that does not.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_remote::evidence::Znode;
use ringkeeper_state::access::Action;
use ringkeeper_wire::base::{Id, path};

use super::uses::Use;

/// If an identity uses more than this many children of a znode, it gets one rule for that znode. The exception is a
/// znode in which other identities own other children.
const CHILDREN_MAX: usize = 8;

/// What one identity has done at and below one znode.
#[derive(Default)]
struct Visit<'a> {
    actions: Vec<Action>,
    /// A member has merged the recorded paths below this znode, so the individual paths are unknown.
    is_subtree: bool,
    children: BTreeSet<&'a str>,
    /// The children at or below which the identity has written.
    written: BTreeSet<&'a str>,
    /// Those of `written` in which it has done more than contend for a lock or in an election.
    data: BTreeSet<&'a str>,
}

impl<'a> Visit<'a> {
    /// The children that the identity has written, or those that it has read if it has written none.
    fn own_children(&self) -> &BTreeSet<&'a str> {
        if self.written.is_empty() { &self.children } else { &self.written }
    }

    /// Whether `other` has znodes of its own here, and all that the two have in common is a lock or an election.
    fn only_contends_with(&self, other: &Visit<'a>) -> bool {
        !self.written.is_disjoint(&other.written)
            && self.data.is_disjoint(&other.written)
            && !(other.data.is_empty() && other.written.is_subset(&self.written))
    }
}

pub(super) struct Chooser<'a> {
    visits: BTreeMap<&'a str, BTreeMap<&'a Id, Visit<'a>>>,
    /// The paths that have a rule already.
    listed: BTreeSet<String>,
    znodes: &'a BTreeMap<String, Option<Znode>>,
}

pub(super) fn is_at_or_below(path: &str, top: &str) -> bool {
    path == top || path::is_below(path.as_bytes(), top.as_bytes())
}

/// Whether a program has made the name up, as for a sequential znode or from a UUID. Its next name will differ.
pub(super) fn is_generated(child: &str) -> bool {
    let name = path::name(child);
    let mut hex_parts = name.split(|it: char| !it.is_ascii_hexdigit());
    name.bytes().all(|it| it.is_ascii_digit())
        || hex_parts.any(|digits| digits.len() >= 8 && digits.bytes().any(|it| it.is_ascii_digit()))
}

impl<'a> Chooser<'a> {
    pub(super) fn new(
        uses: &'a BTreeMap<Id, Vec<Use>>,
        listed: impl Iterator<Item = &'a str>,
        znodes: &'a BTreeMap<String, Option<Znode>>,
    ) -> Chooser<'a> {
        let mut visits = BTreeMap::<&str, BTreeMap<&Id, Visit<'_>>>::new();
        for (id, it) in uses.iter().flat_map(|(id, all)| all.iter().map(move |it| (id, it))) {
            let visit = visits.entry(&it.path).or_default().entry(id).or_default();
            visit.actions.push(it.action);
            visit.is_subtree |= it.is_subtree;
            let mut child = it.path.as_str();
            while let Some(parent) = path::parent(child) {
                let visit = visits.entry(parent).or_default().entry(id).or_default();
                visit.children.insert(child);
                visit.written.extend(it.is_write().then_some(child));
                visit.data.extend((it.is_write() && !it.is_contending).then_some(child));
                child = parent;
            }
        }
        Chooser { visits, listed: listed.map(str::to_owned).collect(), znodes }
    }

    /// The roots of the identity's subtrees. Outside them, it has used only their ancestors, `/`, and sequential
    /// children of `/`.
    pub(super) fn subtrees_of(&self, id: &Id) -> Vec<&'a str> {
        let of_root = self.visits.get("/").and_then(|all| all.get(id)).into_iter().flat_map(|it| &it.children);
        let is_sequential = |path: &str| self.visits[path][id].actions.contains(&Action::CreateSequential);
        let (mut tops, mut next) = (Vec::new(), Vec::from_iter(of_root.copied().filter(|it| !is_sequential(it))));
        while let Some(path) = next.pop() {
            match self.is_passed_through(id, path) {
                true => next.extend(&self.visits[path][id].children),
                false => tops.push(path),
            }
        }
        tops
    }

    /// Whether the identity's paths below `top` were merged, so that nobody knows which children it has used.
    pub(super) fn is_merged(&self, id: &Id, top: &str) -> bool {
        self.visits[top][id].is_subtree
    }

    /// The existing children of `top` that may be somebody else's: the identity has not used them. A client with which
    /// it shares another child, such as a registry, may still be another application. Generated names are left out if
    /// the identity generates names there, and so are the generated leaves of such clients.
    pub(super) fn foreign_children(&self, id: &Id, top: &str) -> Vec<String> {
        let (all, own) = (&self.visits[top], &self.visits[top][id]);
        let is_contest = |child: &&str| own.written.contains(child) && !own.data.contains(child);
        let peers = all.values().filter(|it| !it.children.intersection(&own.children).all(is_contest));
        let is_leaf = |child: &&str| self.visits[child].values().all(|it| !it.is_subtree && it.children.is_empty());
        let of_peers = peers.flat_map(|it| it.children.iter().copied()).filter(|it| is_generated(it)).filter(is_leaf);
        let used = BTreeSet::from_iter(of_peers.chain(own.children.iter().copied()));
        let is_sequential = |child: &&str| self.visits[child][id].actions.contains(&Action::CreateSequential);
        let generates_names =
            own.children.iter().any(is_sequential) || own.children.len() > CHILDREN_MAX || own.is_subtree;
        let names = self.znodes.get(top).and_then(|it| it.as_ref()?.children.as_ref()).into_iter().flatten();
        let children = names.map(|name| format!("{top}/{name}"));
        children.filter(|it| !(used.contains(it.as_str()) || generates_names && is_generated(it))).collect()
    }

    fn is_passed_through(&self, id: &Id, path: &str) -> bool {
        let (all, own) = (&self.visits[path], &self.visits[path][id]);
        if own.is_subtree || own.children.is_empty() {
            return false;
        }
        let prefix = format!("{path}/");
        let has_rules_below = self.listed.range(prefix.clone()..).next().is_some_and(|it| it.starts_with(&prefix));
        let others = || all.iter().filter(|(other, it)| **other != id && !it.children.is_empty()).map(|(_, it)| it);
        let has_neighbours = others().any(|it| {
            !it.written.is_empty() && it.written.is_disjoint(own.own_children()) || own.only_contends_with(it)
        });
        let is_parent = |child: &&str| self.visits[child].values().any(|it| it.is_subtree || !it.children.is_empty());
        if own.children.iter().any(|it| is_generated(it)) {
            // Pass through if the children are tenants' subtrees, such as `/tenants/1001`. Stop if they are leaves,
            // which usually belong to the instances of one service.
            return has_neighbours && own.children.len() <= CHILDREN_MAX && own.children.iter().all(is_parent);
        }
        // Identities that share a child with this identity count as instances of the same application.
        let peers = others().filter(|it| !it.children.is_disjoint(&own.children)).chain([own]);
        let used = BTreeSet::from_iter(peers.flat_map(|it| &it.children).map(|it| path::name(it)));
        let has_unused_children = self.znodes.get(path).and_then(Option::as_ref).is_some_and(|znode| {
            znode.children.as_ref().is_none_or(|names| names.iter().any(|name| !used.contains(name.as_str())))
        });
        if own.children.len() > CHILDREN_MAX {
            return has_neighbours;
        }
        if has_neighbours || has_rules_below {
            return true;
        }
        if path::parent(path) == Some("/") {
            // A top-level znode with a single child is more often a directory, like `/apps`, than an application.
            let passes_by =
                |it: &Action| matches!(it, Action::Exists | Action::ReadAcl | Action::Create | Action::SetAcl);
            let passes_by =
                |it: &Action| passes_by(it) || *it == Action::Delete && !own.actions.contains(&Action::Create);
            let is_shared_unevenly = others().any(|it| !it.written.is_empty() && it.written != own.written);
            return has_unused_children
                || is_shared_unevenly
                || own.children.len() == 1 && own.actions.iter().all(passes_by);
        }
        // Further down, only a znode whose used children are all parents can be a directory.
        has_unused_children && own.children.iter().all(is_parent)
    }
}
