//! The primitive edits of a tree: insert, remove and replace a znode, and set its stat. Each edit updates the secondary
//! indexes, and saves the old state for a snapshot that is in progress.
//!
//! Edits can also be recorded in an undo log. A *savepoint* at the start of a multi lets the multi roll back if it
//! fails. A *checkpoint* after each transaction lets the tree drop uncommitted transactions.
//!
//! Only the replica's tree maintains the digest and the quotas.

use std::collections::VecDeque;

use ringkeeper_wire::base::{Acl, Zxid};
use smallvec::SmallVec;

use super::acl_table::InternedAcl;
use super::change::Change;
use super::slab::{ChildState, NIL, ROOT, Slot};
use super::store::Tree;
use super::znode::{AclId, Znode, ZnodeKind};
use crate::names::PathHash;

/// The information needed to undo one edit.
enum UndoStep {
    Linked { slot: u32 },
    Unlinked { slot: u32, old: Slot, pzxid: Zxid, cversion: i32 },
    Replaced { slot: u32, old: Znode },
    Stat { slot: u32, pzxid: Zxid, cversion: i32 },
    Acl { id: AclId, old: Option<InternedAcl> },
    QuotaAdded { path: Box<str> },
    QuotaRemoved { path: Box<str> },
}

#[derive(Clone, Copy)]
struct UndoPosition {
    /// How many steps had been recorded, including those that were dropped since.
    steps: usize,
    /// The counter for new ACL ids at that position. An undo restores it.
    next_acl: u32,
}

/// The steps since the savepoint, or since the oldest checkpoint.
#[derive(Default)]
pub(super) struct Undo {
    steps: VecDeque<UndoStep>,
    /// How many steps were dropped from the front of `steps`. Positions include them.
    dropped_steps: usize,
    savepoint: Option<UndoPosition>,
    /// The position after each transaction that the tree may have to return to, in zxid order.
    checkpoints: VecDeque<(Zxid, UndoPosition)>,
    /// Edits are recorded: there is a savepoint or a checkpoint, and no undo is running.
    is_recording: bool,
}

/// The capacity that `steps` and `checkpoints` keep when they shrink.
const RETAINED_CAPACITY: usize = 4096;

impl Undo {
    pub(super) fn has_savepoint(&self) -> bool {
        self.savepoint.is_some()
    }

    #[inline]
    fn record(&mut self, step: impl FnOnce() -> UndoStep) {
        if self.is_recording {
            self.steps.push_back(step());
        }
    }
}

impl Tree {
    #[inline]
    fn undo_position(&self) -> UndoPosition {
        UndoPosition { steps: self.undo.dropped_steps + self.undo.steps.len(), next_acl: self.acls.next() }
    }

    /// Records the current state as the checkpoint for `zxid`.
    #[inline]
    pub fn checkpoint(&mut self, zxid: Zxid) {
        self.undo.checkpoints.push_back((zxid, self.undo_position()));
        self.undo.is_recording = true;
    }

    /// Moves the last checkpoint to the current state, to include edits that belong to no transaction.
    pub fn extend_checkpoint(&mut self) {
        self.undo.checkpoints.pop_back().into_iter().for_each(|(zxid, _)| self.checkpoint(zxid));
    }

    /// Drops the undo information for transactions up to `committed`.
    #[inline]
    pub fn forget_checkpoints(&mut self, committed: Zxid) {
        let undo = &mut self.undo;
        // The newest committed checkpoint stays, because the tree may have to return to it.
        if undo.checkpoints.get(1).is_none_or(|(zxid, _)| *zxid > committed) {
            return;
        }
        undo.checkpoints.drain(..undo.checkpoints.partition_point(|(zxid, _)| *zxid <= committed) - 1);
        // Drop the steps before the oldest remaining checkpoint.
        let (_, UndoPosition { steps, .. }) = undo.checkpoints[0];
        undo.steps.drain(..steps - std::mem::replace(&mut undo.dropped_steps, steps));
        if undo.checkpoints.len() == 1 {
            undo.steps.shrink_to(RETAINED_CAPACITY);
            undo.checkpoints.shrink_to(RETAINED_CAPACITY);
        }
    }

    /// Undoes all transactions after `zxid`. Returns false and changes nothing if there is no such checkpoint.
    pub fn return_to(&mut self, zxid: Zxid) -> bool {
        let Ok(at) = self.undo.checkpoints.binary_search_by_key(&zxid, |(zxid, _)| *zxid) else { return false };
        self.undo.checkpoints.truncate(at + 1);
        self.undo_since(self.undo.checkpoints[at].1);
        self.acls_set_through = self.acls_set_through.min(zxid);
        true
    }

    /// Begins a savepoint: everything from here on can be undone. There is one level only.
    ///
    /// # Panics
    /// If one is open already.
    pub fn savepoint(&mut self) {
        assert!(!self.undo.has_savepoint(), "a savepoint inside a savepoint");
        (self.undo.savepoint, self.undo.is_recording) = (Some(self.undo_position()), true);
    }

    /// Ends the savepoint and keeps its changes.
    ///
    /// # Panics
    /// Without a savepoint.
    pub fn release(&mut self) {
        assert!(self.undo.savepoint.take().is_some(), "release without a savepoint");
        if self.undo.checkpoints.is_empty() {
            self.undo.is_recording = false;
            self.undo.steps.clear();
        }
    }

    /// Undoes all edits since the savepoint. This also restores the order of children and the next ACL id.
    ///
    /// # Panics
    /// Without a savepoint.
    pub fn rollback(&mut self) {
        let savepoint = self.undo.savepoint.take().expect("rollback without a savepoint");
        self.undo_since(savepoint);
    }

    fn undo_since(&mut self, UndoPosition { steps: first, next_acl }: UndoPosition) {
        self.undo.is_recording = false;
        let mut steps = std::mem::take(&mut self.undo.steps);
        for step in steps.drain(first - self.undo.dropped_steps..).rev() {
            match step {
                UndoStep::Linked { slot } => {
                    self.unlink(slot);
                }
                UndoStep::Unlinked { slot, old, pzxid, cversion } => self.relink(slot, old, pzxid, cversion),
                UndoStep::Replaced { slot, old } => self.replace(slot, old),
                UndoStep::Stat { slot, pzxid, cversion } => self.set_stat(slot, pzxid, cversion),
                UndoStep::Acl { id, old } => self.acls.set(id, old),
                UndoStep::QuotaAdded { path } => {
                    self.quotas.remove(&path);
                }
                UndoStep::QuotaRemoved { path } => {
                    self.quotas.insert(path);
                }
            }
        }
        (self.undo.steps, self.undo.is_recording) = (steps, !self.undo.checkpoints.is_empty());
        self.acls.set_next(next_acl);
    }

    /// Saves the slot for a snapshot in progress. Must be called before its znode, pzxid or cversion changes.
    #[inline]
    fn save_for_snapshot(&mut self, slot: u32) {
        if let Some(walk) = &mut self.snapshot_walk {
            walk.save_for_snapshot(slot, &self.slab);
        }
    }

    /// Adds a new znode.
    pub(super) fn link(&mut self, hash: PathHash, node: Znode, pzxid: Zxid, cversion: i32, parent: u32) -> u32 {
        let slot = self.slab.allocate();
        self.save_for_snapshot(slot);
        self.add_to_digest_and_indexes(slot, &node, pzxid, cversion);
        let (bytes, czxid) = (node.data_len() as i64, node.czxid());
        *self.slab.at_mut(slot) = Slot::new(node, parent);
        self.slab.set_stat(slot, pzxid, cversion);
        if parent != NIL {
            // Link the znode into its parent's sorted list of children, and add it to the totals of all ancestors.
            self.shortcuts.insert(&mut self.slab, slot, czxid, parent);
            self.slab.add_to_ancestor_totals(parent, 1, bytes);
        }
        if slot != ROOT {
            self.path_index.insert(hash, slot);
        }
        self.undo.record(|| UndoStep::Linked { slot });
        slot
    }

    /// Removes a znode without children.
    pub(super) fn unlink(&mut self, slot: u32) -> Znode {
        self.save_for_snapshot(slot);
        let place = self.slab.at(slot);
        let ChildState { pzxid, cversion, num_children, .. } = self.slab.child_state(place);
        assert!(slot != ROOT && num_children == 0, "only leaves are taken out");
        let node = place.znode().clone();
        let (parent, prev, next) = (place.parent, place.prev, place.next);
        self.remove_from_digest_and_indexes(slot, &node);
        self.path_index.remove(self.path_index.hash(node.path_bytes()), slot);
        match prev {
            NIL => self.slab.child_state_mut(parent).first_child = next,
            prev => self.slab.at_mut(prev).next = next,
        }
        if next != NIL {
            self.slab.at_mut(next).prev = prev;
        }
        self.slab.child_state_mut(parent).num_children -= 1;
        self.slab.add_to_ancestor_totals(parent, -1, -(node.data_len() as i64));
        let old = self.slab.free_slot(slot);
        self.undo.record(|| UndoStep::Unlinked { slot, old, pzxid, cversion });
        node
    }

    /// Undoes an unlink. Steps are undone in reverse order, so the znode's former neighbours are back in place.
    fn relink(&mut self, slot: u32, old: Slot, pzxid: Zxid, cversion: i32) {
        let taken = self.slab.allocate();
        assert!(taken == slot, "slots come back in reverse order");
        self.save_for_snapshot(slot);
        let node = old.znode().clone();
        self.add_to_digest_and_indexes(slot, &node, pzxid, cversion);
        let (parent, prev) = (old.parent, old.prev);
        *self.slab.at_mut(slot) = old;
        self.slab.set_stat(slot, pzxid, cversion);
        self.slab.link_sibling(slot, parent, prev);
        self.slab.add_to_ancestor_totals(parent, 1, node.data_len() as i64);
        self.path_index.insert(self.path_index.hash(node.path_bytes()), slot);
    }

    /// Replaces a znode by a new version, which must have the same owner.
    #[inline(always)]
    pub(super) fn replace(&mut self, slot: u32, node: Znode) {
        if !self.is_shard_copy {
            let ChildState { pzxid, cversion, .. } = self.slab.child_state(self.slab.at(slot));
            self.digests.update_znode(slot, &node, pzxid, cversion);
        }
        self.put_version(slot, node);
    }

    /// Changes one bit of the znode's value, as faulty RAM does. The digest stays as it is.
    #[cfg(feature = "testing")]
    pub fn flip_bit(&mut self, path: &str) {
        let slot = self.slot_of(path).expect("the znode exists");
        let node = self.slab.at(slot).znode();
        let mut data = node.data().expect("the znode has a value").to_vec();
        data[0] ^= 1;
        self.slab.at_mut(slot).node = Some(node.with_data(&node.meta(), Some(&data)));
    }

    /// As [`Tree::replace`], without the digest.
    #[inline(always)]
    pub(super) fn put_version(&mut self, slot: u32, node: Znode) {
        self.save_for_snapshot(slot);
        let (czxid, bytes) = (node.czxid(), node.data_len());
        let place = self.slab.at_mut(slot);
        let old = place.node.replace(node).expect("a slot in use");
        debug_assert_eq!(czxid, old.czxid(), "the stat of a leaf depends on its czxid");
        let (bytes_delta, parent) = (bytes as i64 - old.data_len() as i64, place.parent);
        if bytes_delta != 0 {
            self.bytes = self.bytes.wrapping_add_signed(bytes_delta);
            self.slab.add_to_ancestor_totals(parent, 0, bytes_delta);
            self.long_values.on_resized(slot, old.data_len(), bytes);
        }
        self.undo.record(|| UndoStep::Replaced { slot, old });
    }

    #[inline(always)]
    pub(super) fn set_stat(&mut self, slot: u32, pzxid: Zxid, cversion: i32) {
        self.save_for_snapshot(slot);
        let Some((pzxid_was, cversion_was)) = self.slab.set_stat(slot, pzxid, cversion) else { return };
        if !self.is_shard_copy {
            self.digests.update_stat(slot, self.slab.at(slot).znode(), pzxid, cversion);
        }
        self.undo.record(|| UndoStep::Stat { slot, pzxid: pzxid_was, cversion: cversion_was });
    }

    #[inline(always)]
    pub(super) fn add_to_digest_and_indexes(&mut self, slot: u32, node: &Znode, pzxid: Zxid, cversion: i32) {
        if !self.is_shard_copy {
            self.digests.update_znode(slot, node, pzxid, cversion);
        }
        self.add_to_indexes(slot, node);
    }

    /// Counts a new znode's bytes, and adds it to the indexes of large values, of ephemerals, and of containers and TTL
    /// znodes, where they apply.
    #[inline(always)]
    pub(super) fn add_to_indexes(&mut self, slot: u32, node: &Znode) {
        self.bytes += node.content().len() as u64;
        self.long_values.on_resized(slot, 0, node.data_len());
        match node.kind(self.rules) {
            ZnodeKind::Persistent => {}
            ZnodeKind::Ephemeral(session) => {
                self.ephemerals.entry(session).or_default().insert(slot);
                self.ephemeral_count += 1;
            }
            kind @ (ZnodeKind::Container | ZnodeKind::Ttl(_)) => {
                self.containers_and_ttls.insert(slot);
                self.ttl_count += usize::from(kind != ZnodeKind::Container);
            }
        }
    }

    fn remove_from_digest_and_indexes(&mut self, slot: u32, node: &Znode) {
        self.bytes -= node.content().len() as u64;
        self.long_values.on_resized(slot, node.data_len(), 0);
        if !self.is_shard_copy {
            self.digests.remove_znode(slot);
        }
        match node.kind(self.rules) {
            ZnodeKind::Persistent => {}
            ZnodeKind::Ephemeral(session) => {
                if let Some(slots) = self.ephemerals.get_mut(&session) {
                    slots.remove(&slot);
                    if slots.is_empty() {
                        self.ephemerals.remove(&session);
                    }
                }
                self.ephemeral_count -= 1;
            }
            kind @ (ZnodeKind::Container | ZnodeKind::Ttl(_)) => {
                self.containers_and_ttls.remove(&slot);
                self.ttl_count -= usize::from(kind != ZnodeKind::Container);
            }
        }
    }

    /// Increments the reference count of an ACL list, and adds the list if it is new.
    pub(super) fn acquire_acl(&mut self, list: &[Acl], changes: &mut SmallVec<[Change; 2]>) -> AclId {
        match self.acls.id_of(list) {
            Some(AclId::OPEN) => AclId::OPEN,
            Some(id) => {
                self.record_acl_for_undo(id);
                self.acls.add_refs(id, 1);
                id
            }
            None => {
                let id = self.acls.fresh_id();
                self.record_acl_for_undo(id);
                let list: ringkeeper_wire::base::AclList = list.into();
                self.acls.set(id, Some(InternedAcl { list: list.clone(), ref_count: 1 }));
                self.acls.set_next(id.0.wrapping_add(1));
                changes.push(Change::DefineAcl { id, list });
                id
            }
        }
    }

    /// Decrements the reference count of an ACL list, and removes the list at 0. Ignores an unknown id.
    pub(super) fn release_acl(&mut self, id: AclId, changes: &mut SmallVec<[Change; 2]>) {
        if id == AclId::OPEN {
            return;
        }
        self.record_acl_for_undo(id);
        if self.acls.add_refs(id, -1) == Some(0) {
            self.acls.set(id, None);
            changes.push(Change::ForgetAcl { id });
        }
    }

    fn record_acl_for_undo(&mut self, id: AclId) {
        let entry = self.acls.entry(id);
        self.undo.record(|| UndoStep::Acl { id, old: entry.cloned() });
    }

    pub(super) fn add_quota(&mut self, path: &str) {
        if !self.is_shard_copy && self.quotas.insert(path.into()) {
            self.undo.record(|| UndoStep::QuotaAdded { path: path.into() });
        }
    }

    pub(super) fn remove_quota(&mut self, path: &str) {
        if self.quotas.remove(path) {
            self.undo.record(|| UndoStep::QuotaRemoved { path: path.into() });
        }
    }
}
