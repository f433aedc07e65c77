//! Plans the writes that revert the changes that were selected for an undo, znode by znode.
//!
//! Later changes by other clients are kept, unless they leave a znode with a wider ACL than before.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::{Stat, Zxid, path};

use super::steps::{grants_more, has_other_readers};
use super::{
    ByPath, Difference, Plan, Reason, Subtree, acl_of, is_ephemeral, is_redacted, is_same_acl, is_system, upwards,
    warnings,
};
use crate::answers::{Znode, ZxidSpan};

/// What the selected changes have done to a znode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// The selected changes did not touch this ancestor. It is recreated only if a restored descendant needs it.
    Parent,
    Changed,
    Deleted,
    /// The selected changes deleted the znode twice. In between, another client recreated it with a different value.
    /// Only the later value is restored.
    DeletedTwice,
    Created,
}

/// Tells whether a znode was replaced or written since.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub aversion: i32,
}

impl From<&Stat> for Versions {
    fn from(&Stat { czxid, mzxid, aversion, .. }: &Stat) -> Versions {
        Versions { czxid, mzxid, aversion }
    }
}

/// What the history knows about one path that the selected changes touched.
#[derive(Clone, PartialEq, Debug)]
pub struct Reversal {
    /// The znode as it would be without the selected changes.
    pub znode: Znode,
    pub fate: Fate,
    /// The selected changes overwrote or deleted the value. `has_lost_acl` says the same of the ACL.
    pub has_lost_value: bool,
    pub has_lost_acl: bool,
    /// The znode's versions after the last selected change to it.
    pub left: Versions,
    /// The czxid of a recreated znode that was given the lost value, as by an interrupted undo.
    pub restored: Option<Zxid>,
    /// The range of zxids to undo in order to get back the value from before the selected changes. Used in suggested
    /// commands.
    pub span: ZxidSpan,
}

/// Whether the znode has never had a value. Client recipes create missing parents like this.
fn is_blank(znode: &Znode) -> bool {
    znode.stat.version == 0 && znode.stat.data_length == 0
}

pub(super) fn is_recreated_blank_or_more_open(now: &Znode, then: &Znode) -> bool {
    now.stat.czxid != then.stat.czxid
        && (is_blank(now) && then.stat.data_length > 0
            || !is_same_acl(now, then) && grants_more(&acl_of(now), &acl_of(then)))
}

impl Reversal {
    pub(crate) fn is_deleted(&self) -> bool {
        matches!(self.fate, Fate::Deleted | Fate::DeletedTwice)
    }

    pub(crate) fn restores_value_and_acl(&self, now: &Znode) -> (bool, bool) {
        let (old_acl, current_acl, is_same_znode) =
            (acl_of(&self.znode), acl_of(now), now.stat.czxid == self.left.czxid);
        // Restore a value if the znode was recreated blank, or if nobody has written it since the selected changes.
        let is_placeholder = !is_same_znode && is_blank(now) && (self.is_deleted() || self.fate == Fate::Parent);
        let restores_value =
            is_placeholder || self.has_lost_value && is_same_znode && now.stat.mzxid == self.left.mzxid;
        if is_same_acl(&self.znode, now) {
            return (restores_value, false);
        }
        let is_acl_untouched = is_same_znode && now.stat.aversion == self.left.aversion;
        // If a recreated znode keeps its own value, the old ACL must not open that value to more readers.
        let would_expose = !restores_value
            && !is_same_znode
            && now.value != self.znode.value
            && has_other_readers(&old_acl, &current_acl);
        // Restore the ACL if nobody has set it since, or if the current ACL is wider.
        let restores_acl = (self.has_lost_acl || is_placeholder)
            && (is_acl_untouched || grants_more(&current_acl, &old_acl) && !would_expose);
        // Likewise, do not write the old value under a current ACL that admits more readers than the old ACL did.
        (restores_value && (restores_acl || !has_other_readers(&current_acl, &old_acl)), restores_acl)
    }

    /// Whether `now` lacks the lost value, and has never had it back.
    pub(crate) fn lacks_lost_value(&self, now: &Znode) -> bool {
        self.has_lost_value && now.value != self.znode.value && self.restored != Some(now.stat.czxid)
    }
}

/// What an undo may do to the znodes that exist.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Force {
    /// Only recreates missing znodes.
    OnlyMissing,
    /// Also reverts existing znodes, but keeps later changes by other clients.
    Normal,
    /// Also overwrites later changes by other clients: at this path only, or everywhere if `None`.
    Overwrite(Option<String>),
}

struct Planner<'a> {
    plan: Plan,
    force: &'a Force,
    /// The roots of the subtrees that cannot be restored.
    skipped_roots: BTreeSet<&'a str>,
}

impl<'a> Planner<'a> {
    fn overwrites(&self, reversal: &Reversal) -> bool {
        reversal.fate != Fate::Parent
            && matches!(self.force, Force::Overwrite(only) if only.as_ref().is_none_or(|it| *it == reversal.znode.path))
    }

    /// Whether the undo recreates this znode if it is missing.
    fn recreates(&self, reversal: &Reversal) -> bool {
        // Restore a znode only once. A queue item that was restored and then consumed must not be delivered again.
        let awaits_restore = reversal.is_deleted() && reversal.restored.is_none();
        !is_ephemeral(&reversal.znode)
            && (awaits_restore || reversal.fate != Fate::Created && self.overwrites(reversal))
    }

    fn skip(&mut self, reversal: &Reversal, why: Reason) {
        self.plan.left_out.insert(reversal.znode.path.clone(), why);
    }

    fn skip_subtree(&mut self, reversal: &'a Reversal, why: Reason) {
        self.skip(reversal, why);
        self.skipped_roots.insert(&reversal.znode.path);
    }

    /// Plans for a path that has no znode now. `must_exist` means that the znode or a descendant is to be recreated.
    fn plan_for_missing(&mut self, reversal: &'a Reversal, must_exist: bool) {
        match reversal.fate {
            _ if must_exist && is_redacted(&reversal.znode.acl) => self.skip_subtree(reversal, Reason::HiddenAcl),
            _ if must_exist => self.plan.differences.push(Difference::Create(reversal.znode.clone())),
            Fate::Parent | Fate::Created => {}
            _ if is_ephemeral(&reversal.znode) => self.skip(reversal, Reason::WasEphemeral),
            _ => self.skip(reversal, Reason::DeletedSince),
        }
    }

    /// A recreated znode is left alone if it or the original is ephemeral.
    fn plan_for_existing(&mut self, reversal: &'a Reversal, now: &Znode, must_exist: bool) {
        if now.stat.czxid != reversal.left.czxid && (is_ephemeral(now) || is_ephemeral(&reversal.znode)) {
            if must_exist && is_ephemeral(now) {
                self.skip_subtree(reversal, Reason::Taken);
            }
            return;
        }
        let (restores_value, restores_acl) = match self.force {
            // Only remove a temporary ACL entry that an interrupted undo has left.
            Force::OnlyMissing => (false, super::steps::has_temporary_grant(now, &reversal.znode)),
            // The old value must not come back under an ACL that somebody has opened since.
            _ if self.overwrites(reversal) => {
                let would_expose = reversal.has_lost_value
                    && now.value != reversal.znode.value
                    && has_other_readers(&acl_of(now), &acl_of(&reversal.znode));
                (reversal.has_lost_value, reversal.has_lost_acl || would_expose)
            }
            _ => reversal.restores_value_and_acl(now),
        };
        let has_other_acl = !is_same_acl(&reversal.znode, now);
        let (sets_value, sets_acl) =
            (restores_value && now.value != reversal.znode.value, restores_acl && has_other_acl);
        // The server has hidden the password hashes in this ACL, so it cannot be written back.
        if sets_acl && is_redacted(&reversal.znode.acl) {
            return self.skip(reversal, Reason::HiddenAcl);
        }
        // Report a lost value or ACL that this plan does not restore.
        if !restores_value && reversal.lacks_lost_value(now) || !restores_acl && reversal.has_lost_acl && has_other_acl
        {
            self.skip(reversal, Reason::WrittenSince);
        }
        if sets_value || sets_acl {
            let then = Znode {
                value: if sets_value { &reversal.znode } else { now }.value.clone(),
                acl: if sets_acl { &reversal.znode } else { now }.acl.clone(),
                ..reversal.znode.clone()
            };
            self.plan.differences.push(Difference::Change { now: Box::new(now.clone()), then, sets_value, sets_acl });
        }
    }

    /// Deletes the znodes that the selected changes created. `created` must list children before their parents.
    fn plan_deletions(&mut self, created: impl Iterator<Item = (&'a Reversal, &'a Znode)>) {
        let mut deleted_child_counts = BTreeMap::<&str, i32>::new();
        for (reversal, now) in created.filter(|(reversal, now)| reversal.left.czxid == now.stat.czxid) {
            if Versions::from(&now.stat) != reversal.left && !self.overwrites(reversal) {
                self.skip(reversal, Reason::WrittenSince);
            } else if now.stat.num_children > deleted_child_counts.get(&*now.path).copied().unwrap_or(0) {
                self.skip(reversal, Reason::NotEmpty);
            } else {
                *deleted_child_counts.entry(path::parent(&now.path).unwrap_or("/")).or_default() += 1;
                self.plan.differences.push(Difference::Delete(now.clone()));
            }
        }
    }
}

/// Plans the writes that revert the selected changes. `reversals` is sorted by path, and includes the ancestors of
/// changed znodes. `hidden` has the roots of the subtrees whose history could not be read.
pub fn reverse<'a>(reversals: &'a [Reversal], hidden: &'a [String], now: Subtree<'a>, force: &'a Force) -> Plan {
    let reversals = || reversals.iter().filter(|it| !is_system(&it.znode.path));
    let wanted_by_path: ByPath<'a> = reversals().map(|it| (&*it.znode.path, &it.znode)).collect();
    let current_by_path: ByPath<'a> = now.znodes.iter().map(|it| (&*it.path, it)).collect();
    let skipped_roots = hidden.iter().chain(now.hidden.iter().filter(|it| wanted_by_path.contains_key(it.as_str())));
    let mut planner =
        Planner { plan: Plan::default(), force, skipped_roots: skipped_roots.map(String::as_str).collect() };
    planner.plan.left_out.extend(planner.skipped_roots.iter().map(|path| (path.to_string(), Reason::Hidden)));
    let (mut needed_ancestors, mut created) = (BTreeSet::new(), Vec::new());
    for it in reversals().filter(|it| planner.recreates(it)) {
        // Collect the ancestors that must exist. `all` stops at the first one that is already in `needed_ancestors`.
        upwards(&it.znode.path).skip(1).all(|parent| needed_ancestors.insert(parent));
    }
    for it in reversals() {
        let path = &*it.znode.path;
        if !planner.skipped_roots.is_empty() && upwards(path).any(|it| planner.skipped_roots.contains(it)) {
            continue;
        }
        let must_exist = planner.recreates(it) || needed_ancestors.contains(path);
        if it.fate == Fate::DeletedTwice {
            planner.skip(it, Reason::DeletedTwice);
        }
        match (current_by_path.get(path), it.fate) {
            (None, _) => planner.plan_for_missing(it, must_exist),
            (Some(now), Fate::Created) if !must_exist && *force != Force::OnlyMissing => created.push((it, *now)),
            (Some(_), Fate::Parent) if !must_exist => {}
            (Some(now), _) => planner.plan_for_existing(it, now, must_exist),
        }
    }
    planner.plan_deletions(created.into_iter().rev());
    let mut plan = planner.plan;
    plan.differences.sort_by(|a, b| a.path().cmp(b.path()));
    plan.warnings = warnings(&plan, &wanted_by_path, &current_by_path);
    plan
}

impl From<Znode> for Reversal {
    /// The reversal for an ancestor that the selected changes did not touch.
    fn from(znode: Znode) -> Reversal {
        let (left, span) = (Versions::from(&znode.stat), ZxidSpan { after: Zxid::ZERO, through: Zxid::ZERO });
        Reversal { znode, fate: Fate::Parent, has_lost_value: false, has_lost_acl: false, left, restored: None, span }
    }
}
