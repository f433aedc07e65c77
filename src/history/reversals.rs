//! Collects the values and ACLs that the selected changes overwrote or deleted, so that an undo can restore them.
//!
//! A replay of the journal passes each znode to the [`Recorder`] just before a selected change is applied to it. The
//! result is one [`Reversal`] for each path. Its [`Fate`] says what the selected changes did. `Fate::Parent` means that
//! there is nothing to undo, as for a mere ancestor.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringkeeper_state::tree::ZnodeKind;
use ringkeeper_wire::base::{Perms, Zxid, path};
use ringkeeper_wire::codec::txn::{CreateKind, Txn};

use crate::Source;
use crate::access::{AccessFilter, Asker};
use crate::answers::{Known, Op, Reversals, Selection, Znode, ZxidSpan};
use crate::error::Error;
use crate::replay::{Scope, estimated_bytes};
use crate::undo::{Fate, Node, Reversal, Versions, kind};
use crate::writes::Write;

/// A reversal under construction, with the facts that the ACL check needs later.
pub(crate) struct RecordedZnode {
    pub reversal: Reversal,
    /// Whether every ACL that the recorded znode had grants READ to the asker. `may_admin` is the same for ADMIN.
    pub may_read: bool,
    pub may_admin: bool,
    /// The zxids of the first and the last state in which the znode was recorded.
    pub first_and_last_zxid: [Zxid; 2],
    pub has_changed_descendant: bool,
    is_deleted_since: bool,
    /// The new type, if the path was recreated as another type of znode.
    recreated_as: Option<CreateKind>,
}

impl RecordedZnode {
    fn estimated_bytes(&self) -> usize {
        let Znode { path, value, acl, .. } = &self.reversal.znode;
        estimated_bytes(path, value.as_deref(), acl)
    }
}

#[derive(Default)]
pub(crate) struct Recorder<'a> {
    pub asker: Option<&'a dyn Asker>,
    pub recorded: BTreeMap<String, RecordedZnode>,
    /// The estimated memory of `recorded`, which is keyed by path.
    pub bytes: usize,
}

impl Recorder<'_> {
    /// Records `znode` just before the transaction `zxid` applies `op`, or just after if `op` is a creation.
    /// `op` is `None` for an ancestor of a changed znode.
    pub(crate) fn record(&mut self, znode: Znode, op: Option<Op>, zxid: Zxid) {
        let may = |permission| self.asker.is_none_or(|asker| asker.may(&znode.acl, permission));
        let (may_read, may_admin, state_zxid) = (may(Perms::READ), may(Perms::ADMIN), Zxid(zxid.0 - 1));
        let earlier = self.recorded.get(&znode.path).map(|it| &it.reversal.znode);
        // An undo neither deletes nor recreates ephemeral znodes, so one must not displace a persistent znode's record.
        if znode.is_ephemeral() && (op == Some(Op::Create) || earlier.is_some_and(|it| !it.is_ephemeral())) {
            return;
        }
        self.bytes -= earlier.map_or(0, |it| estimated_bytes(&it.path, it.value.as_deref(), &it.acl));
        let record = self.recorded.entry(znode.path.clone()).or_insert_with(|| RecordedZnode {
            reversal: znode.clone().into(),
            may_read,
            may_admin,
            first_and_last_zxid: [state_zxid; 2],
            has_changed_descendant: false,
            is_deleted_since: false,
            recreated_as: None,
        });
        (record.may_read, record.may_admin, record.first_and_last_zxid[1]) =
            (record.may_read && may_read, record.may_admin && may_admin, state_zxid);
        record.has_changed_descendant |= op.is_none();
        // The recorded znode was ephemeral, and another znode has its path now. Start again with the new znode.
        if record.reversal.znode.is_ephemeral() && record.reversal.left.czxid != znode.stat.czxid {
            (record.reversal, record.is_deleted_since) = (znode.clone().into(), false);
        }
        if let Some(op) = op {
            record.reversal.add_change(znode, op, zxid);
            record.is_deleted_since = op == Op::Delete;
            record.recreated_as.take_if(|_| record.is_deleted_since);
        }
        self.bytes += record.estimated_bytes();
    }

    /// Tracks a write that is not one of the selected changes.
    pub(crate) fn track_unselected_write(&mut self, &Write { path, txn }: &Write<'_>, zxid: Zxid) {
        let Some(record) = self.recorded.get_mut(path) else { return };
        self.bytes -= record.estimated_bytes();
        let Reversal { znode, fate, restored, .. } = &mut record.reversal;
        // An ancestor that must be recreated gets its latest value and ACL, so keep those up to date.
        let is_live_ancestor = *fate == Fate::Parent && !record.is_deleted_since;
        match txn {
            Txn::Delete { .. } => (record.is_deleted_since, record.recreated_as) = (true, None),
            Txn::Create { data, kind, .. } => {
                // A creation with the lost value means that the znode has been restored once already.
                *restored = (znode.stat.data_length > 0 && data.as_deref() == znode.value.as_deref()).then_some(zxid);
                record.recreated_as = Some(*kind).filter(|created| is_other_type(*created, znode));
            }
            Txn::SetData { data, .. } if is_live_ancestor => {
                znode.value = data.as_deref().map(Bytes::copy_from_slice);
                znode.stat.data_length = data.as_ref().map_or(0, |it| it.len() as i32);
            }
            Txn::SetAcl { acl, .. } if is_live_ancestor => {
                znode.acl = acl.to_vec();
                record.may_read &= self.asker.is_none_or(|asker| asker.may(acl, Perms::READ));
                record.may_admin &= self.asker.is_none_or(|asker| asker.may(acl, Perms::ADMIN));
            }
            _ => {}
        }
        self.bytes += record.estimated_bytes();
    }

    pub(crate) fn remove(&mut self, path: &str) {
        self.bytes -= self.recorded.remove(path).map_or(0, |it| it.estimated_bytes());
    }
}

impl Reversal {
    /// Adds the next selected change, which applies `op` to the znode `current_znode`.
    fn add_change(&mut self, current_znode: Znode, op: Op, zxid: Zxid) {
        // If a selected change created the znode, and no other client has written it since, changing or deleting it
        // loses nothing.
        let mut versions_after = Versions::from(&current_znode.stat);
        let (is_first, is_unchanged_own_creation) =
            (self.span.through == Zxid::ZERO, self.fate == Fate::Created && self.left == versions_after);
        match op {
            // The selected changes deleted the znode and recreated it. The original is still the one to restore.
            Op::Create if self.is_deleted() => {}
            Op::Create => *self = Reversal { fate: Fate::Created, span: self.span, ..current_znode.into() },
            Op::Delete if is_unchanged_own_creation => self.fate = Fate::Parent,
            _ if is_unchanged_own_creation => {}
            _ => {
                self.update_state_to_restore(current_znode);
                self.has_lost_value |= op != Op::SetAcl;
                self.has_lost_acl |= op != Op::SetData;
                if !self.is_deleted() {
                    self.fate = if op == Op::Delete { Fate::Deleted } else { Fate::Changed };
                }
            }
        }
        match op {
            Op::SetData => versions_after.mzxid = zxid,
            Op::SetAcl => versions_after.aversion = versions_after.aversion.wrapping_add(1),
            Op::Create | Op::Delete => {}
        }
        (self.left, self.restored) = (versions_after, None);
        // `span` is the zxid range that the user must undo to get the znode's first value back. So it stops growing
        // once the selected changes have deleted a second, different value at this path (`DeletedTwice`).
        self.span.after = if is_first { Zxid(zxid.0 - 1) } else { self.span.after };
        self.span.through = if self.fate == Fate::DeletedTwice { self.span.through } else { zxid };
    }

    /// Updates the state to restore, just before a selected change is applied to `current_znode`.
    ///
    /// Suppose that one selected change overwrote A with B, and the next one writes C. The undo must restore A. But if
    /// another client wrote X between B and C, the undo must restore X.
    fn update_state_to_restore(&mut self, current_znode: Znode) {
        // So far this znode was recorded only as an ancestor, so its present state is the one to restore.
        if self.fate == Fate::Parent && self.left.czxid == current_znode.stat.czxid {
            self.znode = current_znode;
            return;
        }
        // Ask whether an undo at this point would restore the recorded value, and the recorded ACL. It would not if,
        // for example, another client has written since, like X above. In that case, record the current value or ACL
        // instead.
        let (keeps_value, keeps_acl) = self.restores_value_and_acl(&current_znode);
        if !keeps_value {
            if self.is_deleted() && self.lacks_lost_value(&current_znode) {
                self.fate = Fate::DeletedTwice;
            }
            (self.znode.value, self.znode.stat) = (current_znode.value, current_znode.stat);
        }
        if !keeps_acl {
            self.znode.acl = current_znode.acl;
        }
    }
}

/// Whether a recreated znode has another type than before. Ephemeral znodes are reported separately.
fn is_other_type(created: CreateKind, was: &Znode) -> bool {
    match (created, kind(was)) {
        (CreateKind::Plain { ephemeral: true, .. }, _) | (_, ZnodeKind::Ephemeral(_)) => false,
        (CreateKind::Plain { .. }, was) => matches!(was, ZnodeKind::Container | ZnodeKind::Ttl(_)),
        (CreateKind::Container, was) => !matches!(was, ZnodeKind::Container),
        (_, was) => !matches!(was, ZnodeKind::Ttl(_)),
    }
}

/// The most warnings about znodes that were recreated as containers.
const CONTAINER_WARNINGS_MAX: usize = 5;
/// The most paths that an answer lists as recreated with another type.
const RETYPED_MAX: usize = 1000;

impl Source<'_> {
    /// Passes the reversals at or below `query_path` to `on_page`, in pages sorted by path. If `asker` is `None`, no
    /// ACLs are checked.
    pub fn reversals(
        &self,
        query_path: &str,
        selection: Selection,
        asker: Option<&dyn Asker>,
        on_page: &mut dyn FnMut(Vec<Reversal>) -> Result<(), Error>,
    ) -> Result<Reversals, Error> {
        let timeline = self.timeline_for(query_path)?;
        let (oldest_state, start_reason) = timeline.start()?;
        if selection.after < oldest_state.0 {
            return Err(Error::TooOld {
                asked: crate::moment::Moment::Zxid(selection.after),
                from: oldest_state,
                why: start_reason,
            });
        }
        if selection.after.max(selection.through) > self.through {
            return Err(Error::TooNew { newest: self.through });
        }
        let (zxid, time) = timeline.last_txn_at_zxid(selection.after, oldest_state.0)?.unwrap_or(oldest_state);
        let (mut next_page_start, mut hidden_parents, mut hidden, mut caveats) =
            (Some(query_path.to_owned()), BTreeSet::new(), Vec::new(), Vec::new());
        let mut retyped = Vec::new();
        while let Some(page_start) = next_page_start {
            let scope = Scope {
                top: query_path,
                depth: u32::MAX,
                bytes_max: self.answer_bytes_max,
                page_start: Some(&page_start),
            };
            let mut page;
            (page, next_page_start) =
                timeline.record_reversals(scope, Selection { after: zxid, ..selection }, asker)?;
            page.retain(|it| !self.bounds.forgets(&it.reversal.znode.path));
            if let Some(asker) = asker {
                hidden.extend(AccessFilter { timeline: &timeline, asker }.hide_recorded(
                    &mut page,
                    query_path,
                    &mut hidden_parents,
                )?);
            }
            if hidden.iter().any(|path| path == query_path) {
                return Err(Error::Hidden(query_path.to_owned()));
            }
            for RecordedZnode { reversal: Reversal { znode: Znode { path, .. }, .. }, recreated_as, .. } in &page {
                let forgotten = self.bounds.forgotten.iter().filter(|it| path::parent(it) == Some(path));
                hidden.extend(forgotten.cloned());
                retyped.extend(recreated_as.filter(|_| retyped.len() < RETYPED_MAX).map(|_| path.clone()));
                if *recreated_as == Some(CreateKind::Container) && caveats.len() < CONTAINER_WARNINGS_MAX {
                    caveats.push(format!(
                        "{path} was created again as a container, and stays one: it is deleted with its last child."
                    ));
                }
            }
            on_page(page.into_iter().map(|it| it.reversal).collect())?;
        }
        let gaps = timeline.sync_gaps().filter(|gap| gap.through >= zxid).map(|gap| ZxidSpan::from(&gap)).collect();
        Ok(Reversals {
            zxid,
            time,
            reversals: Vec::new(),
            hidden,
            retyped,
            known: Known::new(oldest_state, caveats, gaps),
        })
    }
}
