//! How the lineage in memory and the one on disk relate, and how a new lineage replaces the old after TRUNC, SNAP, or
//! damage (ZK: Learner.syncWithLeader).
//!
//! ```text
//!   Same --read again--> Reading --another state--> Unwritten --publish--> Writing --named--> Named --first batch--> Same
//!     ^                     | ^                      |     ^                  |
//!     +---the disk's state--+ +------read again------+     +-----given up-----+
//! ```
//!
//! - *Unwritten*: memory is the new state, the disk knows nothing of it, and nothing is logged.
//! - *Writing*: a snapshot of that state goes to disk piece by piece, with the new journal's first segment as its
//!   floor. The journal begins anew behind it, but writes nothing yet.
//! - *Named*: the snapshot is renamed. Before the rename a boot finds the old lineage, after it the new one, and never
//!   a mixture. The old files are removed, in any order, once the first batch behind the snapshot has landed: a marker,
//!   or the records that were logged meanwhile.
//!
//! `grid.rs` has all of it on a page. Only in *Same* does this server acknowledge, vote, begin a snapshot, or purge.

use ringkeeper_state::journal::{DiskEffect, Reach, SegmentId, Succession};
use ringkeeper_state::mail::{self, ToShard};
use ringkeeper_wire::base::{Epoch, Now, ShardId, Zxid};
use ringkeeper_wire::marks::mark;

use super::Core;
use super::storage::{DiskHandler, Storage};
use crate::replica::recovery::{ProgressNote, ReloadOrder, State};
use crate::replica::{Effects, Reload, Settings};

/// How the lineage in memory and the one on disk relate.
#[derive(Default, Debug)]
pub enum LineageState {
    /// The disk has what memory has, or will when the journal's queue is written.
    #[default]
    Same,
    /// The driver is reading the state to go on with from disk ([`Effects::reload`]), or rewinding the journal
    /// (`truncation.rs`). The journal begins no write meanwhile.
    Reading,
    Unwritten,
    Writing(Replaced),
    Named(Replaced),
}

/// The lineage on disk that another one replaces.
#[derive(Debug)]
pub struct Replaced {
    /// The zxid at which the new lineage begins.
    by: Zxid,
    /// The epoch that the new lineage's first snapshot vouches for.
    epoch: Epoch,
    snapshots: Vec<Zxid>,
    segments: Vec<SegmentId>,
}

/// Files of a lineage that could not be read. They are never deleted, only set aside once there is a new lineage.
pub struct Unreadable {
    pub segments: Vec<SegmentId>,
    pub snapshots: Vec<Zxid>,
    /// The note to keep on disk meanwhile, so that the next start finds the same damage.
    pub due: ProgressNote,
}

impl LineageState {
    pub fn is_same(&self) -> bool {
        matches!(self, LineageState::Same)
    }

    /// Whether another lineage is on its way to disk.
    pub fn is_publishing(&self) -> bool {
        matches!(self, LineageState::Writing(_) | LineageState::Named(_))
    }
}

impl Storage {
    /// Asks the driver for a state that is on disk.
    pub fn request_reload(&mut self, what: Reload, out: &mut Effects) {
        assert!(
            matches!(self.lineage, LineageState::Same | LineageState::Unwritten),
            "the disk is read again while it is {:?}",
            self.lineage
        );
        self.lineage = LineageState::Reading;
        out.reload = Some(what);
    }

    /// The order for the thread that reads the disk.
    pub fn reload_order(&self, settings: &Settings, what: Reload) -> ReloadOrder {
        let last = (!self.is_damaged()).then(|| self.journal.last_durable());
        ReloadOrder { what, last, settings: settings.clone() }
    }

    /// A synchronization broke off and left memory with half of a new lineage. Memory is read again from disk.
    pub fn reload_if_disk_differs(&mut self, out: &mut Effects) {
        if matches!(self.lineage, LineageState::Unwritten) {
            self.request_reload(Reload::All, out);
        }
    }

    /// To be called right before [`DiskHandler::publish`], if the new lineage takes away something that the one on disk
    /// has.
    pub fn set_lineage_aside(&self, out: &mut Effects) {
        if !self.is_damaged() {
            out.disk.push(DiskEffect::SetAsideHistory { below: self.journal.next_floor() });
        }
    }

    /// The lineage on disk.
    pub(super) fn reach(&self) -> Reach {
        Reach { journal: self.journal.identity(), floor: self.journal.floor(), through: self.journal.last_durable() }
    }

    /// The snapshot of `zxid` has been renamed to its final name.
    pub(super) fn on_named(&mut self, zxid: Zxid) {
        self.lineage = match std::mem::take(&mut self.lineage) {
            LineageState::Writing(mut replaced) => {
                assert_eq!(replaced.by, zxid, "the only snapshot under way while a lineage is replaced");
                replaced.segments = self.journal.publish();
                replaced.snapshots.retain(|old| *old != zxid); // Replaced under its name.
                LineageState::Named(replaced)
            }
            other => other,
        };
    }

    /// Drops the snapshot of `zxid`, which belongs to the replaced lineage and got its name too late. False if no
    /// lineage is being replaced.
    pub(super) fn supersede(&mut self, zxid: Zxid) -> bool {
        let (LineageState::Writing(replaced) | LineageState::Named(replaced)) = &mut self.lineage else { return false };
        replaced.snapshots.push(zxid);
        true
    }

    /// Call when a batch has landed. The first batch behind the snapshot of a new lineage completes the replacement:
    /// the files of the old lineage are removed, and the new currentEpoch is returned.
    pub fn finish_replacement(&mut self, out: &mut Effects) -> Option<i64> {
        let replaced = match std::mem::take(&mut self.lineage) {
            LineageState::Named(replaced) => replaced,
            other => {
                self.lineage = other;
                return None;
            }
        };
        tracing::info!(zxid = %replaced.by, "this server's data was replaced");
        out.disk.extend(replaced.snapshots.into_iter().map(DiskEffect::DeleteSnapshot));
        for segment in replaced.segments {
            out.disk.extend(self.journal.recycle(segment).map(DiskEffect::DeleteSegment));
        }
        if let Some(unreadable) = self.unreadable.take() {
            out.disk.extend(unreadable.snapshots.into_iter().map(DiskEffect::SetAsideSnapshot));
            out.disk.extend(unreadable.segments.into_iter().map(DiskEffect::SetAsideSegment));
        }
        Some(replaced.epoch.0)
    }

    /// How far the journal is known to have come, without epochs; `None` while there is nothing new to say.
    pub fn journal_note(&self) -> Option<ProgressNote> {
        if let Some(unreadable) = &self.unreadable {
            return Some(unreadable.due);
        }
        let (segment, through) = self.journal.landed_in()?;
        let through = self.rewinding.filter(|_| mark("the note is lowered first")).map_or(through, |it| it.to);
        Some(ProgressNote { segment, through: Some(through), ..ProgressNote::default() })
    }

    /// Whether this start could not read what is on disk, and nothing has taken its place yet.
    pub fn is_damaged(&self) -> bool {
        self.unreadable.is_some()
    }
}

impl Core {
    /// Replaces the state in memory with one that was read from the disk.
    pub fn restore(&mut self, state: State, out: &mut Effects) {
        assert!(
            !self.storage.lineage.is_publishing() && self.storage.journal.is_idle(),
            "a state is restored while records are on their way"
        );
        self.adopt_state(state, out);
        self.storage.lineage = LineageState::Same;
    }

    /// Replaces the state in memory with one that the disk does not have. Entries that waited for a commit are dropped.
    /// The caller must give the shards the new tree.
    pub fn replace(&mut self, state: State, out: &mut Effects) {
        assert!(!self.storage.lineage.is_publishing(), "a lineage is replaced while another is on its way");
        self.adopt_state(state, out);
        self.storage.lineage = LineageState::Unwritten;
    }

    fn adopt_state(&mut self, state: State, out: &mut Effects) {
        self.forget_state(out);
        self.sessions.adopt(&state, self.settings.tick_ms);
        self.zxids.proposed = state.zxid;
        self.zxids.committed = state.zxid;
        self.waiting.clear();
        self.tree = state.tree;
    }

    /// Drops the work that rests on the state in memory.
    pub(super) fn forget_state(&mut self, out: &mut Effects) {
        self.disk().give_up_snapshot(out);
        self.storage.replacements += 1;
        self.storage.snapshots.space.wanted = None;
        self.telemetry.forget_digests();
    }

    /// Gives every shard a copy of the tree as it is now.
    pub fn reset_shards(&mut self, out: &mut Effects) {
        for shard in 0..self.settings.shard_count {
            let past = mail::Past { tree: self.tree.replicate(), zxid: self.zxids.proposed };
            out.mail.push((ShardId(shard), ToShard::Reset(Box::new(past))));
        }
        // The shards need not be told of anything below it any more, such as the beginning of an epoch.
        self.zxids.released = self.zxids.proposed;
    }
}

impl DiskHandler<'_> {
    /// Writes the lineage in memory to disk. `epoch`: the newest one whose initial lineage it has. Entries that wait
    /// for a commit go on waiting.
    ///
    /// # Panics
    /// Unless the disk knows nothing of that lineage, and nothing is on its way to it.
    pub fn publish(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        assert!(
            matches!(self.storage.lineage, LineageState::Unwritten),
            "a lineage is published that is {:?}",
            self.storage.lineage
        );
        self.give_up_snapshot(out);
        let (by, epoch) = (self.zxids.proposed, Epoch(epoch));
        if let Some(unreadable) = &mut self.storage.unreadable {
            // The new snapshot would take its name.
            out.disk.extend(unreadable.snapshots.extract_if(.., |old| *old == by).map(DiskEffect::SetAsideSnapshot));
        }
        out.succession = Some(Succession { floor: self.storage.journal.restart(by), earlier: None });
        let snapshots = self.storage.snapshots.forget_kept();
        self.storage.lineage = LineageState::Writing(Replaced { by, epoch, snapshots, segments: Vec::new() });
        self.start_snapshot(epoch, now, out);
        self.write_next(now, out);
    }

    /// As [`DiskHandler::publish`], for a lineage that has all committed transactions of the one on disk. These stay
    /// readable.
    pub fn publish_continuation(&mut self, epoch: i64, now: Now, out: &mut Effects) {
        let mut earlier = self.storage.reach();
        // The beginning of a truncated epoch may be noted as committed. The history must not look for records up to it.
        if earlier.through > self.zxids.proposed && mark("the kept past ends at the truncation") {
            earlier.through = self.zxids.proposed;
        }
        self.publish(epoch, now, out);
        if !self.storage.is_damaged() && self.storage.snapshots.space.is_ample() && mark("the committed past is kept") {
            out.succession = Some(Succession { floor: self.storage.journal.floor(), earlier: Some(earlier) });
            self.storage.snapshots.space.may_have_earlier = true;
        }
    }

    /// Called when the leader whose lineage is being written has gone. Before the new snapshot is renamed, the disk
    /// keeps the old lineage, and memory has to be read again. After the rename the new lineage counts, and the server
    /// waits until it is complete.
    pub fn give_up_publishing(&mut self, out: &mut Effects) {
        if self.storage.snapshots.is_closing() {
            return;
        }
        self.storage.lineage = match std::mem::take(&mut self.storage.lineage) {
            LineageState::Writing(replaced) => {
                self.give_up_snapshot(out);
                self.storage.journal.go_back();
                self.storage.snapshots.keep(replaced.snapshots);
                LineageState::Unwritten
            }
            other => other,
        };
    }
}
