//! Rebuilds a subtree as it was at some zxid: loads the subtree from a snapshot, and replays the journal on it.
//!
//! To limit memory, a large subtree is rebuilt in pages. A page is a range of paths in sorted order. Whenever a page
//! grows too large, its last paths are left to the next page. Each page needs its own replay.
//!
//! An undo needs more than an old state: it needs the values and ACLs that the *selected* changes (those to undo)
//! destroyed. [`Timeline::record_reversals`] replays the journal with a [`Recorder`], which keeps copies of znodes:
//! - `record` copies a znode just before a selected write changes or deletes it. The znode's ancestors are copied too,
//!   because the undo may have to recreate them.
//! - `track_unselected_write` shows the recorder each write that is not selected. The recorder notes whether a copied
//!   znode has been deleted or recreated since, and keeps the copies of ancestors up to date.
//!
//! For example, before a selected `delete /a/b` is replayed, `/a/b` and `/a` are copied. If another client later
//! deletes `/a`, the undo can still recreate both.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkeeper_state::tree::{CONTAINER_OWNER, Meta, SnapshotNode, TreeRules, ZnodeKind, ttl_owner};
use ringkeeper_wire::base::{Acl, AclList, SessionId, Stat, Zxid, path};
use ringkeeper_wire::codec::txn::{CreateKind, Entry, Txn, TxnHeader};

use crate::access::Asker;
use crate::answers::{Op, Selection, Znode};
use crate::bounds::is_within;
use crate::error::Error;
use crate::index::Key;
use crate::reversals::{RecordedZnode, Recorder};
use crate::timeline::Timeline;
use crate::undo::upwards;
use crate::writes::{Write, each_write};

/// What a znode costs in an answer, beside its path, value and ACL.
/// A placeholder, or the record of an ephemeral znode's owner, is estimated at a quarter of this.
const ZNODE_OVERHEAD_BYTES: usize = 400;

/// A page cannot shrink below one znode and the names of its ephemeral children. So a page may exceed `bytes_max`
/// before the query fails. The allowed excess is this constant or `bytes_max`, whichever is larger.
const PAGE_EXCESS_BYTES: usize = 16 << 20;

/// The part of the tree to rebuild: `top`, and `depth` levels below it. `bytes_max` limits the memory of one page.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub top: &'a str,
    pub depth: u32,
    pub bytes_max: usize,
    /// The first path of the page. `None` disables paging.
    pub page_start: Option<&'a str>,
}

impl Scope<'_> {
    /// How far below the top a path is.
    pub(crate) fn depth_of(&self, path: &str) -> Option<u64> {
        let below = path.get(self.top.trim_end_matches('/').len()..).filter(|_| is_within(path, self.top))?;
        Some(if path == self.top { 0 } else { below.bytes().filter(|byte| *byte == b'/').count() as u64 })
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.depth_of(path).is_some_and(|depth| depth <= self.depth.into())
    }
}

#[derive(Clone, Default)]
struct Node {
    meta: Meta,
    value: Option<Bytes>,
    /// `None` for a placeholder: so far the snapshot has delivered only children of this znode.
    acl: Option<AclList>,
    pzxid: Zxid,
    /// The stored form, which counts only creations of children.
    cversion: i32,
    child_count: i32,
}

pub(crate) fn estimated_bytes(path: &str, value: Option<&[u8]>, acl: &[Acl]) -> usize {
    let acl: usize = acl.iter().map(|it| size_of::<Acl>() + it.id.scheme.len() + it.id.id.len()).sum();
    ZNODE_OVERHEAD_BYTES + path.len() + value.map_or(0, <[u8]>::len) + acl
}

/// The page that is being rebuilt.
#[derive(Default)]
struct Page<'a> {
    nodes: BTreeMap<String, Node>,
    /// The tracked ephemeral znodes and their sessions, in both directions.
    owner_by_path: BTreeMap<String, i64>,
    ephemerals_by_owner: BTreeSet<(i64, String)>,
    /// The estimated memory of the three collections above.
    bytes: usize,
    next_page_start: Option<String>,
    /// The changes to undo. `None` if the query only asks for an old state.
    selection: Option<Selection>,
    /// The copies for an undo. Stays empty without a `selection`.
    recorder: Recorder<'a>,
    /// The parent of the last selected write. If the next write is to a sibling, as in a recursive delete, the
    /// ancestors need not be copied again. A write that is not selected may change an ancestor, so it clears this
    /// field.
    recorded_parent: String,
}

impl Page<'_> {
    /// Once this is true, the replay stops changing the subtree, and the query fails.
    fn is_too_large(&self, scope: Scope<'_>) -> bool {
        self.bytes
            > scope.bytes_max.saturating_add(scope.page_start.map_or(0, |_| scope.bytes_max.max(PAGE_EXCESS_BYTES)))
    }

    fn contains_path(&self, scope: Scope<'_>, path: &str) -> bool {
        Some(path) >= scope.page_start
            && self.next_page_start.as_deref().is_none_or(|end| path < end)
            && scope.contains(path)
    }

    fn parent_in_page<'p>(&self, scope: Scope<'_>, path: &'p str) -> Option<&'p str> {
        path::parent(path).filter(|parent| self.contains_path(scope, parent))
    }

    /// Whether a change to `path` matters. Children outside the page do, because they affect their parent's stat.
    fn is_affected_by(&self, scope: Scope<'_>, path: &str) -> bool {
        (self.contains_path(scope, path) || self.parent_in_page(scope, path).is_some()) && !self.is_too_large(scope)
    }

    /// Leaves the last znodes to the next page until this page fits. Always keeps the first path.
    fn shrink(&mut self, scope: Scope<'_>) {
        while scope.page_start.is_some() && self.bytes + self.recorder.bytes > scope.bytes_max {
            let (nodes, recorded) = (self.nodes.keys(), self.recorder.recorded.keys());
            let last = nodes.clone().next_back().max(recorded.clone().next_back());
            let Some(path) =
                last.filter(|last| nodes.take(1).chain(recorded.take(1)).any(|first| first < *last)).cloned()
            else {
                return;
            };
            self.recorder.remove(&path);
            if let Some(Node { value, acl, .. }) = self.nodes.remove(&path) {
                self.bytes -=
                    acl.map_or(ZNODE_OVERHEAD_BYTES / 4, |acl| estimated_bytes(&path, value.as_deref(), &acl));
            }
            // Stop tracking the ephemeral znodes below `path`. '0' follows '/' in ASCII, so the range has exactly
            // those.
            while let Some(child) =
                self.owner_by_path.range(format!("{path}/")..format!("{path}0")).next().map(|it| it.0.clone())
            {
                self.untrack_ephemeral(&child);
            }
            // If the parent stays in the page, its child count must still drop when the owner of `path` closes.
            if self.parent_in_page(scope, &path).is_none() {
                self.untrack_ephemeral(&path);
            }
            self.next_page_start = Some(path);
        }
    }

    /// Stops tracking an ephemeral znode. Its path was stored twice, in `owner_by_path` and in `ephemerals_by_owner`.
    fn untrack_ephemeral(&mut self, path: &str) {
        if let Some((path, owner)) = self.owner_by_path.remove_entry(path) {
            self.bytes -= 2 * path.len() + ZNODE_OVERHEAD_BYTES / 4;
            self.ephemerals_by_owner.remove(&(owner, path));
        }
    }

    /// Adds a znode if it belongs to the page, and counts it as a child if its parent does.
    fn insert(&mut self, scope: Scope<'_>, path: &str, meta: Meta, value: Option<&[u8]>, acl: AclList) {
        if let Some(parent) = self.parent_in_page(scope, path) {
            match self.nodes.get_mut(parent) {
                Some(parent) => parent.child_count += 1,
                None => {
                    self.bytes += ZNODE_OVERHEAD_BYTES / 4;
                    self.nodes.insert(parent.to_owned(), Node { child_count: 1, ..Node::default() });
                }
            }
        }
        if matches!(rules().kind(meta.owner), ZnodeKind::Ephemeral(_)) {
            self.bytes += 2 * path.len() + ZNODE_OVERHEAD_BYTES / 4;
            self.owner_by_path.insert(path.to_owned(), meta.owner);
            self.ephemerals_by_owner.insert((meta.owner, path.to_owned()));
        }
        if self.contains_path(scope, path) {
            self.bytes += estimated_bytes(path, value, &acl);
            let node = self.nodes.entry(path.to_owned()).or_default();
            // The znode replaces its placeholder, if it had one.
            self.bytes -= if node.acl.is_none() && node.child_count > 0 { ZNODE_OVERHEAD_BYTES / 4 } else { 0 };
            (node.meta, node.value, node.acl, node.pzxid) =
                (meta, value.map(Bytes::copy_from_slice), Some(acl), meta.czxid);
        }
    }

    /// Adds a znode from the snapshot.
    fn load(&mut self, scope: Scope<'_>, SnapshotNode { znode, pzxid, cversion }: SnapshotNode<'_>, acl: &AclList) {
        if self.is_affected_by(scope, znode.path()) {
            self.insert(scope, znode.path(), znode.meta(), znode.data(), acl.clone());
            if let Some(node) = self.nodes.get_mut(znode.path()) {
                (node.pzxid, node.cversion) = (pzxid, cversion);
            }
            self.shrink(scope);
        }
    }

    fn remove(&mut self, path: &str, zxid: Zxid) {
        self.untrack_ephemeral(path);
        if let Some(Node { value, acl: Some(acl), .. }) = self.nodes.remove(path) {
            self.bytes -= estimated_bytes(path, value.as_deref(), &acl);
        }
        if let Some(parent) = path::parent(path).and_then(|parent| self.nodes.get_mut(parent)) {
            (parent.child_count, parent.pzxid) = (parent.child_count - 1, parent.pzxid.max(zxid));
        }
    }

    /// Replays one transaction.
    fn apply(&mut self, scope: Scope<'_>, Entry { header, txn, .. }: &Entry<'_>) {
        if let Txn::CloseSession { .. } = txn {
            // Use our own list of ephemerals. The transaction has none if `closeSessionTxn.enabled=false`.
            let first_key = (header.session.0, String::new());
            while !self.is_too_large(scope)
                && let Some((_, path)) =
                    self.ephemerals_by_owner.range(&first_key..).next().filter(|it| it.0 == first_key.0).cloned()
            {
                self.remove(&path, header.zxid);
            }
            return;
        }
        each_write(txn, &mut |write| {
            let is_selected = |op: &Op| self.selection.is_some_and(|it| it.has(header.session, header.zxid, *op));
            let selected_op = write.client_op().filter(|op| is_selected(op) && is_within(write.path, scope.top));
            if selected_op.is_some() {
                self.record_ancestors(write.path, header.zxid);
            } else {
                self.recorded_parent.clear();
                self.recorder.track_unselected_write(&write, header.zxid);
            }
            if self.is_affected_by(scope, write.path) {
                // Record the znode before the write destroys its state. A new znode can only be recorded afterwards.
                if selected_op.is_some() {
                    self.record(write.path, selected_op, header.zxid);
                }
                self.apply_write(scope, header, &write);
                if selected_op == Some(Op::Create) {
                    self.record(write.path, selected_op, header.zxid);
                }
            }
            self.shrink(scope);
        });
    }

    /// Copies the znode at `path` into the recorder, if the page has it. `op` is `None` for a mere ancestor.
    fn record(&mut self, path: &str, op: Option<Op>, zxid: Zxid) {
        if let Some(znode) = self.nodes.get(path).and_then(|node| znode((path.to_owned(), node.clone()))) {
            self.recorder.record(znode, op, zxid);
        }
    }

    fn record_ancestors(&mut self, path: &str, zxid: Zxid) {
        let parent = path::parent(path).unwrap_or_default();
        if parent != self.recorded_parent {
            upwards(path).skip(1).for_each(|ancestor| self.record(ancestor, None, zxid));
            parent.clone_into(&mut self.recorded_parent);
        }
    }

    fn apply_write(&mut self, scope: Scope<'_>, header: &TxnHeader, &Write { path, txn }: &Write<'_>) {
        let TxnHeader { zxid, time, session, .. } = *header;
        match (txn, self.nodes.get_mut(path)) {
            (Txn::Create { kind, data, acl, parent_cversion, .. }, _) => {
                let owner = match *kind {
                    CreateKind::Plain { ephemeral, .. } => i64::from(ephemeral) * session.0,
                    CreateKind::Container => CONTAINER_OWNER,
                    CreateKind::Ttl { ttl_ms } => ttl_owner(ttl_ms),
                };
                let meta = Meta { czxid: zxid, mzxid: zxid, ctime: time, mtime: time, owner, ..Meta::default() };
                self.insert(scope, path, meta, data.as_deref(), AclList::from(&**acl));
                if let Some(parent) = path::parent(path).and_then(|parent| self.nodes.get_mut(parent)) {
                    // -1 means that the transaction does not state the parent's cversion.
                    let cversion =
                        if *parent_cversion == -1 { parent.cversion.wrapping_add(1) } else { *parent_cversion };
                    // Like the server's tree, update `pzxid` only if `cversion` grows.
                    if cversion.wrapping_sub(parent.cversion) > 0 {
                        (parent.cversion, parent.pzxid) = (cversion, parent.pzxid.max(zxid));
                    }
                }
            }
            (Txn::Delete { .. }, _) => self.remove(path, zxid),
            (
                Txn::SetData { data, version, .. } | Txn::Reconfig { data, version, .. },
                Some(node @ Node { acl: Some(_), .. }),
            ) => {
                let old = std::mem::replace(&mut node.value, data.as_deref().map(Bytes::copy_from_slice));
                self.bytes = self.bytes + data.as_ref().map_or(0, |it| it.len()) - old.map_or(0, |it| it.len());
                node.meta = Meta { version: *version, mzxid: zxid, mtime: time, ..node.meta };
            }
            (Txn::SetAcl { acl, version, .. }, Some(Node { acl: Some(old), meta, .. })) => {
                self.bytes = self.bytes + estimated_bytes("", None, acl) - estimated_bytes("", None, old);
                (*old, meta.aversion) = (AclList::from(&**acl), *version);
            }
            _ => {}
        }
    }
}

/// Enabling extended types is always safe: on a server without TTL znodes, no ephemeral owner looks like a TTL.
fn rules() -> TreeRules {
    TreeRules { extended_types: true, ..TreeRules::default() }
}

/// Converts a node into the form that clients see. Returns `None` for a placeholder.
fn znode((path, node): (String, Node)) -> Option<Znode> {
    let Meta { czxid, mzxid, ctime, mtime, owner, version, aversion, .. } = node.meta;
    let stat = Stat {
        czxid,
        mzxid,
        ctime,
        mtime,
        version,
        // Clients see creations plus deletions, and the deletions are the creations minus the current children.
        cversion: node.cversion.wrapping_mul(2).wrapping_sub(node.child_count),
        aversion,
        ephemeral_owner: if let ZnodeKind::Ephemeral(session) = rules().kind(owner) {
            session
        } else {
            SessionId::NONE
        },
        data_length: node.value.as_ref().map_or(0, |value| value.len() as i32),
        num_children: node.child_count,
        pzxid: node.pzxid,
    };
    Some(Znode { path, value: node.value, acl: node.acl?.to_vec(), stat, stored_owner: owner })
}

impl Timeline<'_> {
    /// The znodes after the transaction `zxid`, sorted by their paths, and where the next page begins.
    pub(crate) fn replay(&self, scope: Scope<'_>, zxid: Zxid) -> Result<(Vec<Znode>, Option<String>), Error> {
        let page = self.rebuild_page(scope, (zxid, zxid), |_| ())?;
        Ok((page.nodes.into_iter().filter_map(znode).collect(), page.next_page_start))
    }

    /// What the selected changes have destroyed, sorted by path, and where the next page begins.
    pub(crate) fn record_reversals(
        &self,
        scope: Scope<'_>,
        selection: Selection,
        asker: Option<&dyn Asker>,
    ) -> Result<(Vec<RecordedZnode>, Option<String>), Error> {
        let mut page = self.rebuild_page(scope, (selection.after, selection.through), |it| {
            (it.selection, it.recorder.asker) = (Some(selection), asker);
        })?;
        // Show the recorder all writes after the selection, up to the present.
        let later_scan =
            self.scan((selection.through, self.source.through), Key::subtree(scope.top).as_deref(), &mut |entry| {
                each_write(&entry.txn, &mut |write| page.recorder.track_unselected_write(&write, entry.header.zxid));
                page.shrink(scope);
            });
        match later_scan {
            // The lost values are already recorded, so damage in this later part of the journal does not fail the
            // query. The answer then merely lacks later events, such as that a znode has been recreated.
            Ok(()) | Err(Error::Damaged(_)) => {
                Ok((page.recorder.recorded.into_values().collect(), page.next_page_start))
            }
            Err(error) => Err(error),
        }
    }

    /// Loads a snapshot at or before `from`, calls `prepare`, and replays the journal up to `through`.
    fn rebuild_page<'a>(
        &self,
        scope: Scope<'_>,
        (from, through): (Zxid, Zxid),
        prepare: impl FnOnce(&mut Page<'a>),
    ) -> Result<Page<'a>, Error> {
        let (base_zxid, mut page) =
            self.load_base_state(from, |page: &mut Page<'a>, node, acl| page.load(scope, node, acl))?;
        let keys = Key::subtree(scope.top).map(|keys| [keys, vec![Key::CLOSES]].concat());
        prepare(&mut page);
        if !page.is_too_large(scope) {
            self.scan((base_zxid, through), keys.as_deref(), &mut |entry| page.apply(scope, entry))?;
        }
        if page.is_too_large(scope) {
            return Err(Error::TooLarge { bytes_max: scope.bytes_max });
        }
        Ok(page)
    }
}
