//! The state of one simulated member.
//!
//! `Server` is the running process, and is dropped when the member stops. `Member` holds everything that survives a
//! restart: the disk, the clocks, pending faults, and the simulator's bookkeeping.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ringkeeper_machines::replica::{EpochFile, JournalRange, Lists};
use ringkeeper_machines::shard::Shard;
use ringkeeper_state::journal::BatchId;
use ringkeeper_state::mail::{ToReplica, ToShard};
use ringkeeper_wire::base::{Epoch, Instant, LinkId, Now, WallMs};

use super::admission::PeerAdmission;
use super::epochs::EpochFiles;
use super::file_faults::FileFaultState;
use super::link_checker::DiskState;
use super::plan::Plan;
use super::serving::Serving;
use super::targeted_faults::TargetedFault;
use crate::disk::{BitFlip, Disk};
use crate::rng::Rng;

/// How a member stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stop {
    /// The process is killed. Its host keeps running, and resets the connections.
    Kill,
    /// The host sends nothing more, so the peers are not notified.
    PowerFailure,
}

/// A one-way message queue between a shard and the replica.
pub(super) struct Mailbox<T> {
    pub queue: VecDeque<T>,
    /// When the last queued message arrives. Later messages cannot overtake it.
    pub arrives: u64,
}

impl<T> Default for Mailbox<T> {
    fn default() -> Mailbox<T> {
        Mailbox { queue: VecDeque::new(), arrives: 0 }
    }
}

/// The running server of a member, from a boot to the next stop.
pub(super) struct Server<M> {
    /// The replica, which runs Zab and writes the journal.
    pub machine: M,
    /// The shards, which serve the client connections.
    pub shards: Vec<Shard>,
    /// The last committed zxid that each shard knows.
    pub applied: Vec<i64>,
    /// The newest zxid that a client has seen from it.
    pub newest_seen_zxid: i64,
    /// The state of the checks on when the member may serve clients.
    pub serving: Serving,
    pub to_replica: Vec<Mailbox<ToReplica>>,
    pub to_shard: Vec<Mailbox<ToShard>>,
    /// When the pause of each shard ends. The extra last element is for the replica.
    pub paused_until: Vec<u64>,
    /// The shards that have work left, and whose next turn is already scheduled.
    pub shards_with_work: BTreeSet<usize>,
    /// When the replica's next `ReplicaAlarm` is due, by its own clock.
    pub alarm_at: Option<Instant>,
    /// The lists of servers in memory. `None` means the run's initial list.
    pub lists: Option<Lists>,
    /// The operator has told the member to stop.
    pub is_shutting_down: bool,
    /// The restore of a backup that this member is carrying out.
    pub restoring: Option<super::restores::Restoring>,
    /// The hosts from which the member accepts peer connections.
    pub admission: PeerAdmission,
}

impl<M> Server<M> {
    pub(super) fn new(machine: M, shards: Vec<Shard>, applied: i64, serving: Serving) -> Server<M> {
        let count = shards.len();
        Server {
            machine,
            shards,
            applied: vec![applied; count],
            newest_seen_zxid: 0,
            serving,
            to_replica: (0..count).map(|_| Mailbox::default()).collect(),
            to_shard: (0..count).map(|_| Mailbox::default()).collect(),
            paused_until: vec![0; count + 1],
            shards_with_work: BTreeSet::new(),
            alarm_at: None,
            lists: None,
            is_shutting_down: false,
            restoring: None,
            admission: PeerAdmission::default(),
        }
    }

    pub(super) fn replica_paused_until(&self) -> u64 {
        self.paused_until.last().copied().unwrap_or(0)
    }
}

/// Both clocks of a member: the monotonic one runs a little fast or slow, the wall clock may show any time.
#[derive(Clone, Debug)]
pub(super) struct Clock {
    /// The monotonic clock at the start of the run. It differs, because members are not switched on together.
    offset_us: u64,
    /// The clock's rate. 1000 is exact.
    drift_per_mille: u64,
    pub wall_offset_ms: i64,
}

impl Clock {
    /// A skewed clock is up to 1 % fast or slow, and its wall time is up to 10 s off.
    fn draw(skewed: bool, rng: &mut Rng) -> Clock {
        let (drift, wall) = (rng.below(21), rng.below(20_000) as i64);
        Clock {
            offset_us: rng.below(1_000_000_000),
            drift_per_mille: if skewed { 990 + drift } else { 1000 },
            wall_offset_ms: if skewed { wall - 10_000 } else { 0 },
        }
    }

    /// The member's clocks at the simulated time `simulated_us`, in microseconds.
    pub(super) fn now(&self, simulated_us: u64) -> Now {
        let mono = self.offset_us
            + simulated_us / 1000 * self.drift_per_mille
            + simulated_us % 1000 * self.drift_per_mille / 1000;
        Now {
            mono: Instant(mono),
            wall: WallMs(1_700_000_000_000 + (simulated_us / 1000) as i64 + self.wall_offset_ms),
        }
    }
}

/// Parts in a thousand by which a clock may be slow or fast.
pub(super) const DRIFT_PER_MILLE: u64 = 10;

/// The faults that are planned for a member, or in force.
#[derive(Default)]
pub(super) struct PendingFaults {
    /// How many more effects the member carries out before its power fails.
    pub effects_until_power_fails: Option<u64>,
    /// A fault for the middle of a synchronization or a change of leader.
    pub targeted: Option<TargetedFault>,
    /// The next request to its disk fails.
    pub disk_fails: bool,
    /// Every snapshot fails with an I/O error.
    pub(super) snapshots_fail: bool,
    /// A write has failed, so the server is expected to halt.
    pub must_halt: bool,
    /// The disk does nothing until this time.
    pub stalled_until: u64,
    /// The additional latency of each request to its disk.
    pub slow_us: u64,
    /// A temporary slowdown of the disk: (additional latency, end time), in microseconds.
    pub(super) temporary_slowdown: Option<(u64, u64)>,
    /// The last two times that a hostile peer connected to a leader with this member's id, the latest first.
    pub impersonated_at: [Option<u64>; 2],
}

pub(super) struct Member<M> {
    pub id: usize,
    /// Whether the member is a voter according to its own list of servers.
    pub votes: bool,
    /// Whether it writes its leader's proposals to its disk.
    pub has_journal: bool,
    /// The incarnation of the process, incremented at each stop. Events for an earlier incarnation are ignored.
    pub incarnation: u32,
    pub server: Option<Server<M>>,
    pub disk: Disk,
    pub epochs: EpochFiles,
    /// Epochs that were reported as written too early (sabotage), and that the replica has not received yet.
    pub early_reported_epochs: VecDeque<(EpochFile, i64)>,
    /// The ranges of the journal that are being read for learners.
    pub ranges: BTreeMap<LinkId, JournalRange>,
    /// Batches that were reported as written too early (sabotage).
    pub early_reported_batches: BTreeSet<BatchId>,
    /// A snapshot that replaces the member's data was reported as written, but is not on the disk (sabotage).
    pub snapshot_was_dropped: bool,
    pub clock: Clock,
    /// Until this time, another program takes all free disk space.
    pub disk_full_until: u64,
    pub faults: PendingFaults,
    /// The last zxid that it has written, durable or not.
    pub logged_zxid: i64,
    /// The last zxid on its disk.
    pub durable: i64,
    /// When it began to write its last batch.
    pub batch_started_us: u64,
    /// The first journal segment of the member's current data. It rises when a snapshot replaces that data.
    pub first_segment: u64,
    /// The disk was damaged or replaced, and the member has not caught up. It may lack data that it has acknowledged.
    pub has_lost_data: bool,
    /// The damaged byte on its disk.
    pub flip: Option<BitFlip>,
    /// The state for faults that damage or replace whole files.
    pub file_faults: FileFaultState,
    /// The files that record which client made each transaction.
    pub(super) writer_files: super::writers::WriterFiles,
    /// The corrupt bytes of a standalone server. They are repaired when it has started or refused to.
    pub corruptions: Vec<BitFlip>,
    /// When it last started, in microseconds.
    pub started_at_us: u64,
    /// The member has been started before.
    pub has_started: bool,
    /// Its machine has no power, so connections to it are not even refused.
    pub is_powered_off: bool,
    /// The quorum port refuses connections until this time.
    pub(super) quorum_port_closed_until: u64,
    /// How many SNAP packets leaders have sent to this member.
    pub(super) snapshots_received: u64,
}

impl<M> Member<M> {
    pub(super) fn new(id: usize, votes: bool, plan: &Plan, rng: &mut Rng) -> Member<M> {
        Member {
            id,
            votes,
            has_journal: votes || plan.observers_log || plan.reconfigs,
            incarnation: 0,
            server: None,
            disk: Disk::default(),
            epochs: EpochFiles::default(),
            early_reported_epochs: VecDeque::new(),
            ranges: BTreeMap::new(),
            early_reported_batches: BTreeSet::new(),
            snapshot_was_dropped: false,
            clock: Clock::draw(plan.clock_skew, rng),
            disk_full_until: 0,
            faults: PendingFaults::default(),
            logged_zxid: 0,
            durable: 0,
            batch_started_us: 0,
            first_segment: 0,
            has_lost_data: false,
            flip: None,
            file_faults: FileFaultState::default(),
            writer_files: Default::default(),
            corruptions: Vec::new(),
            started_at_us: 0,
            has_started: false,
            is_powered_off: false,
            quorum_port_closed_until: 0,
            snapshots_received: 0,
        }
    }

    /// Updates `first_segment` and `epochs` from the snapshot headers. This is also needed after a power failure,
    /// because a snapshot may have been renamed into place at the last moment.
    pub(super) fn read_snapshot_heads(&mut self) {
        self.first_segment = self.disk.snapshot_headers().map(|head| head.floor.0).max().unwrap_or(0);
        let current_headers = self.disk.snapshot_headers().filter(|head| head.floor.0 == self.first_segment);
        // A snapshot's epoch overrides a lower currentEpoch file.
        self.epochs.snapshot_epoch = current_headers.map(|head| head.epoch).max().unwrap_or(0);
    }

    /// The true state of the disk, against which the member's packets are checked.
    pub(super) fn disk_state(&self) -> DiskState {
        DiskState {
            member: self.id,
            incarnation: self.incarnation,
            durable: self.durable,
            logged_zxid: self.logged_zxid,
            accepted: self.epochs.accepted.map(Epoch),
            current: self.epochs.in_force().map(Epoch),
            current_file: self.epochs.current.map(Epoch),
            votes: self.votes,
            has_journal: self.has_journal,
        }
    }

    /// Whether its power failed in the middle of a turn. Then it does nothing any more.
    pub(super) fn has_lost_power(&self) -> bool {
        self.faults.effects_until_power_fails == Some(0)
    }

    /// Counts an effect. False if the power fails directly after it.
    pub(super) fn count_effect(&mut self) -> bool {
        if let Some(targeted) = &mut self.faults.targeted {
            targeted.effects = targeted.effects.saturating_sub(1);
        }
        match &mut self.faults.effects_until_power_fails {
            None => true,
            Some(0) => false,
            Some(left) => {
                *left -= 1;
                *left > 0
            }
        }
    }
}
