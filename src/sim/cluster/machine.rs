//! The interface between the simulator and a member's state machine, which takes events and returns I/O requests.
//!
//! The state machine is normally a [`Replica`]. The trait lets the tests of the simulated network, disks and clocks use
//! a much simpler machine (`flood.rs`).

use std::io::{self, Read};

use ringkeeper_machines::replica::{
    self, BootMedia, Effects, EmptyDisk, Epochs, PeerNews, ReadNews, Replica, RestoreFailure,
};
use ringkeeper_state::journal::{DiskNews, JournalProgress, SegmentId};
use ringkeeper_state::mail::{SurveyKind, ToReplica};
use ringkeeper_state::room::Room;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Now, ServerId, Zxid};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};

use super::epochs::EpochFiles;
use crate::disk::{Disk, Media};
use crate::failure::Failure;

/// The settings with which a member starts.
pub(crate) struct Start<'a> {
    /// How the member votes if its disk is empty.
    pub empty_disk: EmptyDisk,
    pub settings: replica::Settings,
    pub seed: u64,
    pub disk: &'a Disk,
    pub epochs: &'a EpochFiles,
}

pub(crate) struct Booted<M> {
    pub machine: M,
    /// The first I/O requests, which the caller must carry out.
    pub effects: Effects,
    /// The last zxid found on the disk, or -1 if the disk is damaged.
    pub zxid: i64,
    /// A description of the start, for the trace.
    pub report: String,
}

pub(crate) trait Machine: Sized {
    /// Whether its packets to other members follow ZooKeeper's protocol, so that they can be checked.
    const IS_REAL_REPLICA: bool;

    /// Starts the machine. Returns an error if the machine refuses to start.
    fn boot(start: &Start<'_>, now: Now) -> Result<Booted<Self>, Failure>;
    /// The tree with which the shards start.
    fn tree(&self) -> &Tree;
    /// The last zxid in the tree, if it is known.
    fn applied(&self) -> Option<i64>;
    /// Every session with its timeout, by id, if they are known.
    fn sessions(&self) -> Option<Vec<(i64, i32)>>;
    /// The version of its active list of servers, if it has one.
    fn list_version(&self) -> Option<i64> {
        None
    }
    /// The real replica, if this machine is one.
    fn replica(&mut self) -> Option<&mut Replica> {
        None
    }
    /// Passes the stored key with which members prove their membership, and a new key in case one must be created.
    fn on_keys(&mut self, _kept: Option<[u8; 32]>, _fresh: [u8; 32]) {}
    fn members_key(&self) -> Option<[u8; 32]> {
        None
    }
    /// Like `on_keys`, for the ensemble identity.
    fn on_identity(&mut self, _kept: Option<Identity>, _fresh: EnsembleId) {}
    /// What the simulator must store for the member: the file `has-journal`, which records how far the journal and the
    /// epochs have got, and the ensemble identity.
    fn progress_and_identity(&self) -> (Option<JournalProgress>, Option<Identity>) {
        (None, None)
    }
    /// The accepted and the current epoch.
    fn epochs(&self) -> (i64, i64) {
        (0, 0)
    }
    /// Whether clients may be accepted.
    fn may_serve(&self) -> bool;
    /// Whether it leads. A leader's transaction may commit before the leader's own disk has it.
    fn leads(&self) -> bool {
        false
    }
    /// Whether it is between two epochs, perhaps with clients that wait.
    fn lacks_leader(&self) -> bool {
        false
    }
    /// Whether the machine leads, and reports this follower as in sync.
    fn counts_on(&mut self, _: ServerId, _: Now) -> bool {
        false
    }
    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects);
    /// Handles a message from a shard.
    fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects);
    fn on_turn_end(&mut self, now: Now, out: &mut Effects);
    fn on_tick(&mut self, now: Now, out: &mut Effects);
    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects);
    /// Passes the free disk space to a machine that has just started.
    fn begin_with_room(&mut self, _: Room, _: Now, _: &mut Effects) {}
    fn on_read(&mut self, _: ReadNews, _: Now, _: &mut Effects) {}
    /// Starts a handover to the given server, or to any. Returns the successor.
    fn hand_over(&mut self, _: Option<ServerId>, _: Now, _: &mut Effects) -> Result<ServerId, String> {
        Err("nobody leads".into())
    }
    /// Advances a graceful shutdown. Returns true once the process may exit.
    fn leave(&mut self, _: Now, _: &mut Effects) -> bool {
        true
    }
    /// Starts to restore a backup. Returns whether the machine accepts the backup.
    fn restore(&mut self, _: replica::State, _: replica::EndAt, _: &mut Effects) -> bool {
        false
    }
    /// The zxid or error of the last restore, once it has ended.
    fn restore_outcome(&self) -> Option<Result<Zxid, RestoreFailure>> {
        None
    }
}

/// A member's disk as its replica reads it.
pub(super) struct MemberMedia<'a> {
    pub disk: &'a Disk,
    pub epochs: &'a EpochFiles,
}

impl BootMedia for MemberMedia<'_> {
    fn sync(&self) -> io::Result<()> {
        Media(self.disk).sync()
    }

    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        Media(self.disk).snapshots()
    }

    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        Media(self.disk).read_snapshot(zxid)
    }

    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        Media(self.disk).segments()
    }

    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        Media(self.disk).read_segment(segment, bytes)
    }

    fn read_segment_at(&self, segment: SegmentId, offset: u64, length: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        Media(self.disk).read_segment_at(segment, offset, length, bytes)
    }

    fn epochs(&self) -> io::Result<Epochs> {
        let EpochFiles { accepted, current, current_tmp, .. } = *self.epochs;
        Ok(Epochs { accepted, current, current_tmp })
    }

    fn progress_files(&self) -> io::Result<Vec<JournalProgress>> {
        Ok(self.epochs.progress_files.into_iter().flatten().collect())
    }
}

impl Machine for Replica {
    const IS_REAL_REPLICA: bool = true;

    fn boot(start: &Start<'_>, now: Now) -> Result<Booted<Replica>, Failure> {
        let media = MemberMedia { disk: start.disk, epochs: start.epochs };
        let mut settings = start.settings.clone();
        if let Some(ensemble) = &mut settings.ensemble {
            ensemble.empty_disk = start.empty_disk;
            // A stored dynamic configuration overrides the run's initial list of servers.
            if let (Some(reconfig), Some(lists)) = (&mut ensemble.reconfig, start.epochs.lists.clone()) {
                ensemble.observer = lists.views.active.is_observer(ensemble.me);
                (ensemble.view, reconfig.offered, reconfig.own) = (lists.views.active, lists.views.next, lists.own);
            }
        }
        let booted = replica::boot(&media, settings, start.seed, now).map_err(|error| error.to_string())?;
        let damaged = booted.damaged.is_some();
        let zxid = if damaged { -1 } else { booted.replica.last_durable().0 };
        let report = format!("{} replayed, torn {:?}", booted.replayed, booted.torn);
        let report = format!("{report}, damaged {:?}", booted.damaged);
        Ok(Booted { machine: booted.replica, effects: booted.effects, zxid, report })
    }

    fn tree(&self) -> &Tree {
        Replica::tree(self)
    }

    fn applied(&self) -> Option<i64> {
        // A replica applies transactions to its own tree when they are proposed.
        Some(self.last_proposed().0)
    }

    fn sessions(&self) -> Option<Vec<(i64, i32)>> {
        Some(self.live_sessions().into_iter().map(|(session, timeout_ms)| (session.0, timeout_ms)).collect())
    }

    fn list_version(&self) -> Option<i64> {
        Replica::list_version(self)
    }

    fn replica(&mut self) -> Option<&mut Replica> {
        Some(self)
    }

    fn on_keys(&mut self, kept: Option<[u8; 32]>, fresh: [u8; 32]) {
        Replica::on_keys(self, kept, fresh);
    }

    fn members_key(&self) -> Option<[u8; 32]> {
        Replica::members_key(self).copied()
    }

    fn on_identity(&mut self, kept: Option<Identity>, fresh: EnsembleId) {
        Replica::on_identity(self, kept, fresh);
    }

    fn progress_and_identity(&self) -> (Option<JournalProgress>, Option<Identity>) {
        (self.progress(), self.identity())
    }

    fn epochs(&self) -> (i64, i64) {
        Replica::epochs(self).unwrap_or_default()
    }

    fn may_serve(&self) -> bool {
        Replica::may_serve(self)
    }

    fn leads(&self) -> bool {
        Replica::leads(self)
    }

    fn lacks_leader(&self) -> bool {
        self.leader().is_none()
    }

    fn counts_on(&mut self, follower: ServerId, now: Now) -> bool {
        let leading = self.report(SurveyKind::Totals, now).member.and_then(|member| member.leading);
        leading.is_some_and(|leading| leading.learners.iter().any(|it| it.server == follower && it.synced))
    }

    fn hand_over(&mut self, wanted: Option<ServerId>, now: Now, out: &mut Effects) -> Result<ServerId, String> {
        Replica::hand_over(self, wanted, now, out)
    }

    fn leave(&mut self, now: Now, out: &mut Effects) -> bool {
        Replica::leave(self, now, out)
    }

    fn restore(&mut self, state: replica::State, end_at: replica::EndAt, out: &mut Effects) -> bool {
        Replica::restore(self, state, end_at, out).is_ok()
    }

    fn restore_outcome(&self) -> Option<Result<Zxid, RestoreFailure>> {
        Replica::restore_outcome(self)
    }

    fn on_peer(&mut self, news: PeerNews<'_>, now: Now, out: &mut Effects) {
        Replica::on_peer(self, news, now, out);
    }

    fn begin_with_room(&mut self, room: Room, now: Now, boot: &mut Effects) {
        Replica::begin_with_room(self, room, now, boot);
    }

    fn on_read(&mut self, news: ReadNews, now: Now, out: &mut Effects) {
        Replica::on_read(self, news, now, out);
    }

    fn on_mail(&mut self, mail: ToReplica, now: Now, out: &mut Effects) {
        Replica::on_mail(self, mail, now, out);
    }

    fn on_turn_end(&mut self, now: Now, out: &mut Effects) {
        Replica::on_turn_end(self, now, out);
    }

    fn on_tick(&mut self, now: Now, out: &mut Effects) {
        Replica::on_tick(self, now, out);
    }

    fn on_disk(&mut self, news: DiskNews, now: Now, out: &mut Effects) {
        Replica::on_disk(self, news, now, out);
    }
}
