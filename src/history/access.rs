//! Filters the answers about the history by ACLs and access rules.
//!
//! The [`Asker`] sees an earlier version of a znode only if it could read the znode then, and can read it now. For a
//! deleted znode, "now" means two ACLs: its last ACL, and the ACL of its nearest existing ancestor. So if a znode's
//! current ACL denies reading, that also hides the znode's earlier versions and its deleted children.
//!
//! Access rules have no history, so the current rules apply to every earlier version.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::access::Action;
use ringkeeper_state::tree::{Tree, acl};
use ringkeeper_wire::base::{Acl, AclList, Perms, Zxid, path};
use ringkeeper_wire::codec::txn::{Entry, Txn};
use ringkeeper_wire::marks::mark;

use crate::answers::{Change, Znode, ZxidSpan};
use crate::error::{Error, Gap};
use crate::index::Key;
use crate::reversals::RecordedZnode;
use crate::timeline::Timeline;
use crate::writes::each_write;

/// Deeper znodes are shown only to a client that ACLs do not restrict. The console has the same limit.
const DEPTH_MAX: usize = 64;

/// The journal's index is searched path by path for up to this many paths. Beyond that, it is searched for the whole
/// queried subtree.
const PATH_KEYS_MAX: usize = 64;

/// The client that sent a query. Its answers are subject to ACLs.
pub trait Asker {
    fn may(&self, acl: &[Acl], permission: i32) -> bool;
    /// Whether the access rules allow this action. The default is for a server without rules.
    fn rules_allow(&self, _action: Action, _path: &str) -> bool {
        true
    }
    /// Returns [`Present::of`] for each path in the current tree.
    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error>;
}

/// The ACL that protects a path in the current tree.
#[derive(Clone)]
pub struct Present {
    /// The ACL of the znode, or of its nearest ancestor if the znode does not exist.
    acl: AclList,
    /// `None` if the znode does not exist.
    czxid: Option<Zxid>,
    /// Whether the znode exists, and has had no setACL since its creation.
    has_original_acl: bool,
}

impl Present {
    pub fn of(tree: &Tree, path: &str) -> Present {
        // The ancestors are searched from the root downwards.
        let own_meta = tree.get(path).map(|node| node.znode().meta());
        let ancestor_lengths = path.match_indices('/').skip(1).take(DEPTH_MAX).map(|(end, _)| end);
        let nearest = || {
            ancestor_lengths
                .map_while(|end| tree.get(&path[..end]))
                .last()
                .or(tree.get("/"))
                .expect("a tree has a root")
        };
        let acl = tree.acl_list(own_meta.map_or_else(|| nearest().acl_id(), |meta| meta.acl)).clone();
        Present {
            acl,
            czxid: own_meta.map(|meta| meta.czxid),
            has_original_acl: own_meta.is_some_and(|meta| meta.aversion <= 0),
        }
    }

    /// Whether this is the znode that had the path at `zxid`.
    fn existed_at(&self, zxid: Zxid) -> bool {
        self.czxid.is_some_and(|czxid| czxid <= zxid)
    }
}

/// What an ACL allows the asker.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Rights {
    may_read: bool,
    may_admin: bool,
}

/// The asker's current rights on a set of paths, including paths whose znodes were deleted.
#[derive(Default)]
struct CurrentRights<'a> {
    present: BTreeMap<&'a str, (Present, Rights)>,
    /// For each deleted znode at the path: the zxid of its last setACL, and the rights that this ACL grants. A path has
    /// a key here, even with an empty list, if an earlier znode may have had that path.
    final_acls: BTreeMap<&'a str, Vec<(Zxid, Rights)>>,
    /// Restrictions for znodes whose ACL may have changed unseen, in a gap. Each entry has the range of zxids in which
    /// the znode had the path, and the rights that the first snapshot after the gap grants.
    gap_restrictions: BTreeMap<&'a str, Vec<(ZxidSpan, Rights)>>,
}

impl CurrentRights<'_> {
    /// The current rights on the znode that had `path` at the zxid `past_zxid`.
    fn rights(&self, path: &str, past_zxid: Zxid) -> Rights {
        let (present, rights_now) = &self.present[path];
        // A new znode at the same path must not grant access to the history of the deleted znode. So also apply the
        // first entry of `final_acls` after `past_zxid`.
        let final_acl = self
            .final_acls
            .get(path)
            .and_then(|final_acls| final_acls.get(final_acls.partition_point(|(zxid, _)| *zxid <= past_zxid)));
        let gap_restrictions =
            self.gap_restrictions.get(path).into_iter().flatten().filter(|(lifetime, _)| lifetime.contains(past_zxid));
        // These further restrictions apply only if the znode of that time has been deleted since.
        let limits = final_acl
            .map(|it| it.1)
            .into_iter()
            .chain(gap_restrictions.map(|it| it.1))
            .filter(|_| !present.existed_at(past_zxid));
        limits.fold(*rights_now, |all, it| Rights {
            may_read: all.may_read && it.may_read,
            may_admin: all.may_admin && it.may_admin,
        })
    }
}

pub(crate) struct AccessFilter<'a> {
    pub timeline: &'a Timeline<'a>,
    pub asker: &'a dyn Asker,
}

/// For each path, the zxids at which the asker gained (`true`) or lost (`false`) the permission to read it.
type ReadPermissionChanges<'a> = BTreeMap<&'a str, Vec<(Zxid, bool)>>;

impl AccessFilter<'_> {
    fn rights(&self, acl: &[Acl]) -> Rights {
        Rights { may_read: self.asker.may(acl, Perms::READ), may_admin: self.asker.may(acl, Perms::ADMIN) }
    }

    fn apply_access_rules(&self, rights: Rights, path: &str) -> Rights {
        Rights {
            may_read: rights.may_read && self.asker.rules_allow(Action::Read, path),
            may_admin: rights.may_admin && self.asker.rules_allow(Action::SetAcl, path),
        }
    }

    /// Looks up the paths in the current tree. The children of a deleted parent share the parent's lookup.
    fn present<'p>(&self, paths: &[&'p str]) -> Result<Vec<(&'p str, Present)>, Error> {
        let parents = Vec::from_iter(BTreeSet::from_iter(paths.iter().filter_map(|it| path::parent(it))));
        let mut deleted_parents = BTreeMap::from_iter(parents.iter().copied().zip(self.asker.present(&parents)?));
        deleted_parents.retain(|_, parent| parent.czxid.is_none());
        let inherited = |path: &str| deleted_parents.get(path::parent(path)?).cloned();
        let others = Vec::from_iter(paths.iter().copied().filter(|path| inherited(path).is_none()));
        let looked_up = others.iter().copied().zip(self.asker.present(&others)?);
        Ok(paths.iter().filter_map(|path| Some((*path, inherited(path)?))).chain(looked_up).collect())
    }

    /// Computes the current rights on all znodes that had these paths at any zxid from `oldest` to `newest`.
    fn current_rights<'p>(
        &self,
        paths: &[&'p str],
        query_path: &str,
        (oldest, newest): (Zxid, Zxid),
    ) -> Result<CurrentRights<'p>, Error> {
        let mut current = CurrentRights::default();
        for (path, present) in self.present(paths)? {
            self.timeline.source.check_time_limit()?;
            if !present.existed_at(oldest) {
                current.final_acls.insert(path, Vec::new());
            }
            let rights = self.rights(&present.acl);
            current.present.insert(path, (present, rights));
        }
        if current.final_acls.is_empty() {
            return Ok(current);
        }
        // A deleted znode is protected by its last ACL, so find its last setACL in the journal. A gap may hide a
        // setACL, so `restrict_across_gap` also restricts each znode that existed when a gap began. That znode was
        // created after the path's last deletion before the gap, which `last_deletion` records.
        let (mut after, mut last_deletion) = (oldest, BTreeMap::new());
        for gap in self.timeline.sync_gaps().filter(|gap| gap.through > oldest) {
            self.collect_final_acls(&mut current, (after, gap.after))?;
            // Find the last deletions. The change at `oldest` may be one, so the first scan starts one zxid earlier.
            let from =
                if after == oldest { Zxid(oldest.0 - 1).max(self.timeline.last_sync_gap_end(oldest)) } else { after };
            self.timeline.scan(
                (from, gap.after),
                Key::subtree(query_path).as_deref(),
                &mut |Entry { header, txn, .. }| {
                    each_write(txn, &mut |write| match (current.final_acls.get_key_value(write.path), write.txn) {
                        (Some((path, _)), Txn::Delete { .. } | Txn::CloseSession { .. }) => {
                            _ = last_deletion.insert(*path, header.zxid)
                        }
                        // A multi may delete and recreate a path under one zxid. Date the deletion one zxid earlier, so
                        // that the multi's zxid counts as part of the new znode's lifetime.
                        (Some((path, _)), Txn::Create { .. }) => {
                            _ = last_deletion
                                .entry(*path)
                                .and_modify(|at: &mut Zxid| at.0 = at.0.min(header.zxid.0 - 1))
                        }
                        _ => {}
                    });
                },
            )?;
            self.restrict_across_gap(
                &mut current,
                &gap,
                |path| last_deletion.get(path).copied().unwrap_or(Zxid::NONE),
                newest,
            )?;
            after = gap.through;
        }
        self.collect_final_acls(&mut current, (after, self.timeline.source.through))?;
        Ok(current)
    }

    /// Records the last setACL of each deleted znode in this range of zxids.
    fn collect_final_acls(&self, current: &mut CurrentRights<'_>, (after, through): (Zxid, Zxid)) -> Result<(), Error> {
        self.timeline.scan((after, through), Some(&[Key::ACLS]), &mut |Entry { header, txn, .. }| {
            each_write(txn, &mut |write| {
                if let (Txn::SetAcl { acl, version, .. }, Some(final_acls)) =
                    (write.txn, current.final_acls.get_mut(write.path))
                {
                    // Skip the setACLs of the current znode, and keep only the last setACL of each deleted znode. The
                    // previous entry stays if it may belong to an earlier znode at this path. That is the case if this
                    // setACL is a znode's first (version 1), or if a gap lies between the two.
                    if current.present[write.path].0.czxid.is_none_or(|czxid| header.zxid <= czxid) {
                        final_acls.pop_if(|(zxid, _)| *version != 1 && *zxid > after);
                        final_acls.push((header.zxid, self.rights(acl)));
                    }
                }
            });
        })
    }

    /// Restricts the rights on znodes that existed when `gap` began, because their ACLs may have changed in the gap.
    /// The ACL in the next snapshot applies. A znode that is missing from that snapshot is hidden from every asker.
    fn restrict_across_gap<'p>(
        &self,
        current: &mut CurrentRights<'p>,
        gap: &Gap,
        last_deletion: impl Fn(&str) -> Zxid,
        newest: Zxid,
    ) -> Result<(), Error> {
        // A znode that was created after `newest` is not part of the answer, and needs no check.
        let paths_at_gap_start =
            BTreeSet::from_iter(current.final_acls.keys().copied().filter(|path| last_deletion(path) < newest));
        let mut rights_after_gap = BTreeMap::new();
        if let Some(next) =
            self.timeline.snapshots.iter().find(|zxid| **zxid >= gap.through && !paths_at_gap_start.is_empty())
        {
            let (zxid, found) =
                self.timeline.load_base_state(*next, |found: &mut BTreeMap<&'p str, Rights>, node, acl| {
                    let path = paths_at_gap_start.get(node.znode.path()).filter(|_| node.znode.czxid() <= gap.after);
                    found.extend(path.map(|path| (*path, self.rights(acl))));
                })?;
            // `load_base_state` falls back to an older snapshot if this one is damaged. An older snapshot proves
            // nothing.
            rights_after_gap = if zxid >= gap.through { found } else { rights_after_gap };
        }
        for path in paths_at_gap_start {
            let rights = rights_after_gap.get(path).copied().unwrap_or(Rights { may_read: false, may_admin: false });
            if !(rights.may_read && rights.may_admin) {
                current
                    .gap_restrictions
                    .entry(path)
                    .or_default()
                    .push((ZxidSpan { after: last_deletion(path), through: gap.after }, rights));
            }
        }
        Ok(())
    }

    /// Chooses a name under which to report the hidden `path`, without revealing a name that the asker cannot list.
    /// Walks from `query_path` down to `path` in the current tree. Returns the first ancestor that the asker may not
    /// read, or else `path`. Returns `None` if an ancestor is missing.
    pub(crate) fn visible_path_or_ancestor<'p>(
        &self,
        path: &'p str,
        query_path: &str,
    ) -> Result<Option<&'p str>, Error> {
        let ancestors = Vec::from_iter(path_and_ancestors(path, query_path).skip(1));
        let mut downwards = ancestors.iter().zip(self.asker.present(&ancestors)?).rev();
        let missing_or_unreadable = downwards
            .find(|(path, it)| it.czxid.is_none() || !self.apply_access_rules(self.rights(&it.acl), path).may_read);
        Ok(missing_or_unreadable.map_or(Some(path), |(ancestor, it)| it.czxid.map(|_| *ancestor)))
    }

    /// Removes the znodes that the asker may not see, and returns the roots of the removed subtrees.
    /// `znodes` is one sorted page of the state at `zxid`. Pass the same `hidden_parents` for every page.
    pub(crate) fn hide_znodes(
        &self,
        znodes: &mut Vec<Znode>,
        query_path: &str,
        zxid: Zxid,
        hidden_parents: &mut BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        // '0' follows '/' in ASCII. So this drops the parents whose whole subtree sorts before this page.
        hidden_parents.retain(|parent| znodes.first().is_none_or(|first| first.path < format!("{parent}0")));
        let paths = Vec::from_iter(znodes.iter().map(|znode| znode.path.clone()));
        let current =
            self.current_rights(&Vec::from_iter(paths.iter().map(String::as_str)), query_path, (zxid, zxid))?;
        let mut hidden = Vec::new();
        for (znode, path) in std::mem::take(znodes).into_iter().zip(&paths) {
            self.timeline.source.check_time_limit()?;
            let (rights_then, rights_now) =
                (self.rights(&znode.acl), self.apply_access_rules(current.rights(path, zxid), path));
            let is_below_hidden = path::parent(path).is_some_and(|parent| hidden_parents.contains(parent));
            if is_below_hidden || !(rights_then.may_read && rights_now.may_read) {
                hidden_parents.extend((znode.stat.num_children > 0).then(|| path.clone()));
                hidden.extend((!is_below_hidden).then_some(znode.path));
            } else if rights_then.may_admin && rights_now.may_admin {
                znodes.push(znode);
            } else {
                // As in getACL, only the ADMIN permission reveals password hashes.
                znodes.push(Znode { acl: acl::redact(&znode.acl), ..znode });
            }
        }
        Ok(hidden)
    }

    /// Like [`AccessFilter::hide_znodes`], for the copies of znodes that an undo would restore. A path may have been
    /// recorded in several past states of the tree. The rights are checked for the first and the last of those states.
    pub(crate) fn hide_recorded(
        &self,
        page: &mut Vec<RecordedZnode>,
        query_path: &str,
        hidden_parents: &mut BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        let zxids = page.iter().flat_map(|it| it.first_and_last_zxid);
        let Some(span) = zxids.clone().min().zip(zxids.max()) else { return Ok(Vec::new()) };
        let paths = Vec::from_iter(page.iter().map(|it| it.reversal.znode.path.clone()));
        hidden_parents.retain(|parent| paths[0] < format!("{parent}0"));
        let (current, mut hidden) =
            (self.current_rights(&Vec::from_iter(paths.iter().map(String::as_str)), query_path, span)?, Vec::new());
        page.retain_mut(|it| {
            let Znode { path, acl, .. } = &mut it.reversal.znode;
            let rights_now =
                it.first_and_last_zxid.map(|moment| self.apply_access_rules(current.rights(path, moment), path));
            let is_below_hidden = path::parent(path).is_some_and(|parent| hidden_parents.contains(parent));
            let is_shown = !is_below_hidden && it.may_read && rights_now.iter().all(|it| it.may_read);
            if !is_shown {
                hidden_parents.extend(it.has_changed_descendant.then(|| path.clone()));
                hidden.extend((!is_below_hidden).then(|| path.clone()));
            } else if !(it.may_admin && rights_now.iter().all(|it| it.may_admin)) {
                *acl = acl::redact(acl);
            }
            is_shown
        });
        Ok(hidden)
    }

    /// Removes the changes that the asker may not see. A change reveals a znode's name, so the asker must also be able
    /// to list its ancestors, from `query_path` down. `changes` is sorted newest first.
    pub(crate) fn hide_changes(&self, changes: &mut Vec<Change>, query_path: &str) -> Result<(), Error> {
        changes.retain(|change| path_and_ancestors(&change.path, query_path).nth(DEPTH_MAX).is_none());
        // Access rules are checked only for the znode itself. A client that may read only `/apps/a` already knows the
        // name `/apps`.
        changes.retain(|change| self.asker.rules_allow(Action::Read, &change.path));
        let (Some(newest), Some(oldest)) = (changes.first(), changes.last()) else { return Ok(()) };
        let (newest, oldest) = (newest.zxid, oldest.zxid);
        let paths = Vec::from_iter(BTreeSet::from_iter(
            changes.iter().flat_map(|change| path_and_ancestors(&change.path, query_path)),
        ));
        let current = self.current_rights(&paths, query_path, (oldest, newest))?;
        let deleted = changes.iter().filter(|change| change.op == "delete");
        let deleted = BTreeSet::from_iter(deleted.map(|change| (change.zxid, change.path.as_str())));
        let last_gap_end = self.timeline.last_sync_gap_end(self.timeline.source.through);
        // The asker must also have been able to read each path at the time of the change. Finding the ACL of that time
        // needs a snapshot. Skip that if the current znode already existed, and still has its original ACL. There are
        // two exceptions. A gap may hide a restore from a backup, which brings back a deleted znode. Or a multi may
        // have deleted an older znode and created the current one, under the zxid of the change.
        let current_acl_applied_at = |path: &str, zxid| {
            let (present, _) = &current.present[path];
            present.has_original_acl
                && present.existed_at(zxid)
                && !(zxid < last_gap_end && mark("a restore may have replaced the znode"))
                && !(deleted.contains(&(zxid, path)) && mark("a multi has replaced the znode"))
        };
        let paths_with_other_acls = changes.iter().flat_map(|change| {
            path_and_ancestors(&change.path, query_path).filter(|path| !current_acl_applied_at(path, change.zxid))
        });
        let readable = self.read_permission_changes(paths_with_other_acls.collect(), query_path, (oldest, newest))?;
        let is_shown = |change: &Change| {
            path_and_ancestors(&change.path, query_path).all(|path| {
                let is_new = change.op == "create" && path == change.path;
                current.rights(path, change.zxid).may_read
                    && (current_acl_applied_at(path, change.zxid) || was_readable(&readable[path], change.zxid, is_new))
            })
        };
        let mut shown = Vec::from_iter(changes.iter().map(is_shown)).into_iter();
        changes.retain(|_| shown.next() == Some(true));
        Ok(())
    }

    /// Finds out when the asker could read each path, from a snapshot and the journal after it.
    fn read_permission_changes<'p>(
        &self,
        paths: BTreeSet<&'p str>,
        query_path: &str,
        (oldest, newest): (Zxid, Zxid),
    ) -> Result<ReadPermissionChanges<'p>, Error> {
        if paths.is_empty() {
            return Ok(ReadPermissionChanges::new());
        }
        let (base_zxid, mut readable) = self.timeline.load_base_state(
            Zxid(oldest.0 - 1),
            |readable: &mut ReadPermissionChanges<'p>, node, acl| {
                if let Some(path) = paths.get(node.znode.path()) {
                    readable.insert(path, vec![(Zxid::ZERO, self.asker.may(acl, Perms::READ))]);
                }
            },
        )?;
        paths.iter().for_each(|path| _ = readable.entry(path).or_default());
        let keys = if paths.len() > PATH_KEYS_MAX {
            Key::subtree(query_path)
        } else {
            Some(paths.iter().map(|it| Key::path(it)).collect())
        };
        self.timeline.scan((base_zxid, newest), keys.as_deref(), &mut |Entry { header, txn, .. }| {
            each_write(txn, &mut |write| {
                if let (Txn::Create { acl, .. } | Txn::SetAcl { acl, .. }, Some(permission_changes)) =
                    (write.txn, readable.get_mut(write.path))
                {
                    let may_read = self.asker.may(acl, Perms::READ);
                    // Of the ACLs before `oldest`, only the last one matters.
                    if header.zxid < oldest {
                        permission_changes.clear();
                    }
                    if permission_changes.last().is_none_or(|(_, could_read)| *could_read != may_read) {
                        permission_changes.push((header.zxid, may_read));
                    }
                }
            });
        })?;
        Ok(readable)
    }
}

/// A path, and its ancestors up to `query_path`.
fn path_and_ancestors<'a>(path: &'a str, query_path: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let length = query_path.len();
    std::iter::successors(Some(path), |path| path::parent(path)).take_while(move |path| path.len() >= length)
}

/// Whether every ACL that the path had during the transaction `zxid` allowed reading. A new znode has no earlier ACL.
fn was_readable(permission_changes: &[(Zxid, bool)], zxid: Zxid, is_new: bool) -> bool {
    let (start, end) =
        (permission_changes.partition_point(|it| it.0 < zxid), permission_changes.partition_point(|it| it.0 <= zxid));
    let during = &permission_changes[if is_new && start < end { start } else { start.saturating_sub(1) }..end];
    !during.is_empty() && during.iter().all(|(_, may_read)| *may_read)
}
