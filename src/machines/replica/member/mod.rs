//! A member of an ensemble: its role, and the parts that keep its state from one role to the next.
//!
//! ```text
//!            +--------------------- link lost, quorum lost, silence ----------------------+
//!            v                                                                            |
//!   Resting (journal at rest, memory equals disk) -> Looking -elected-> Leading, Following
//! ```
//!
//! A role ends by closing all its links and clients, unless they can wait for the next epoch. What was logged stays
//! logged, and the next leader decides whether it was committed. The server votes only when nothing is on its way to
//! the disk, because its vote says what the disk holds (spec: quorum 5, 22; ZOOKEEPER-2845, 4712).
//!
//! | where | job |
//! |---|---|
//! | `events.rs` | every event enters here, and the steps that it causes are carried out here |
//! | `write_path.rs` | a client's write, from a follower to the leader and back |
//! | `writers.rs` | the notes on who made each transaction |
//! | `peers.rs` | what the other members can do |
//! | `keeper.rs` | ClickHouse Keeper's feature flags and words |
//! | `election/` | votes, epoch files, and the change from one role to the next |
//! | `leader/` | leading, and bringing learners up to date (which an observer master does, too) |
//! | `learner/` | following and observing: dialling, synchronization, forwarded requests |
//! | `clients/` | the session protocol (`zab/sessions.md`), local sessions, read barriers, read-only mode, shutdown |
//! | `reconfig/` | the list of servers |
//! | `epoch_change/` | planned epochs: zxid rollover, leadership transfer, restore of a backup |
//!
//! In each folder, `mod.rs` has the methods of [`Member`], which coordinate. Most other files have a part: a struct
//! with private state that does not know `Member`, and is given only what it needs.
//!
//! Source: ZK: QuorumPeer.run.

mod clients;
mod election;
mod epoch_change;
mod events;
mod keeper;
mod leader;
mod learner;
mod links;
mod peers;
mod reconfig;
mod report;
mod role;
mod write_path;
mod writers;

use bytes::Bytes;
use clients::barriers::Barriers;
use clients::expiry::Expiry;
use clients::hold::Held;
use clients::leases::Leases;
use clients::moves::Moves;
use clients::requests::Requests;
use clients::sessions::Clients;
use election::diagnostics::Diagnostics;
use election::epochs::EpochFiles;
use election::false_alarms::FalseAlarms;
use election::stalls::DiskStalls;
use election::voting::Voting;
use epoch_change::plan::EpochChange;
use epoch_change::priority::Priority;
use events::IdleSteps;
use leader::dial_checks::DialChecks;
use leader::learner_sync::LearnerSync;
use learner::dialling::Dialler;
use links::Links;
use reconfig::membership::Membership;
use ringkeeper_state::mail::Service;
use ringkeeper_state::session::Ended;
use ringkeeper_wire::base::{Epoch, Now, ServerId, SplitMix64, Zxid, limits};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::{Hold, Peers};
use role::Role;

use crate::replica::core::Core;
use crate::replica::recovery::CheckedEpochs;
use crate::replica::{ApacheLimits, EmptyDisk, EnsembleSettings, PeerEffect};
pub use events::Turn;

/// Lives on: the replication core of a member of an ensemble.
pub struct Member {
    settings: EnsembleSettings,
    role: Role,
    steps: IdleSteps,
    links: Links,
    voting: Voting,
    membership: Membership,
    learner_sync: LearnerSync,
    dialler: Dialler,
    dial_checks: DialChecks,
    clients: Clients,
    requests: Requests,
    leases: Leases,
    epoch_change: EpochChange,
    expiry: Expiry,
    moves: Moves,
    /// While this member is in no epoch, and keeps its clients.
    hold: Option<Hold>,
    /// How long that lasts at most in an election; with 0 clients are disconnected at once.
    pub(super) hold_ms: u64,
    held: Vec<Held>,
    pub(super) false_alarms: FalseAlarms,
    pub(super) apache_limits: Option<ApacheLimits>,
    pub(super) early_commit_from_us: Option<u64>,
    pub(super) priority: Priority,
    pub(super) backlog_bytes_max: usize,
    peers: Peers,
    barriers: Barriers,
    /// As the shards were last told.
    has_keeper_writes: bool,
    stalls: DiskStalls,
    diagnostics: Diagnostics,
    pub(super) epochs: EpochFiles,
    /// The disk may be voted with: it is not damaged, nor truncated or lost in a way that only a leader can mend.
    pub(super) may_vote: bool,
    /// The disk was empty at the start, and no epoch has been adopted since. See
    /// [`EmptyDisk::MayBeNew`].
    is_newcomer: bool,
    /// The zxid of the data at the start, if `backup restore --data-dir` has written it.
    prepared: Option<Zxid>,
}

impl Member {
    /// A member that has read its disk. `recent`: the last logged transactions, for learners that lack them. Call it
    /// before shards copy the tree.
    pub fn start(
        settings: EnsembleSettings,
        epochs: CheckedEpochs,
        recent: Vec<(Zxid, Bytes)>,
        snapshot_count: usize,
        prepared: Option<Zxid>,
        seed: u64,
        turn: &mut Turn<'_>,
    ) -> Box<Member> {
        let (last, is_damaged, now) = (turn.core.zxids.proposed, turn.core.storage.is_damaged(), turn.now);
        let is_empty = last == Zxid::ZERO && snapshot_count == 0;
        let may_vote = !is_damaged && (!is_empty || settings.empty_disk != EmptyDisk::IsNotNew);
        // With an epoch beside it, the lineage is known to be empty.
        let is_newcomer = is_empty
            && epochs.current == 0
            && settings.empty_disk == EmptyDisk::MayBeNew
            && (settings.view.is_voter(settings.me) || settings.reconfig.is_some());
        let mut member = Box::new(Member {
            role: Role::Resting,
            steps: IdleSteps::default(),
            links: Links::default(),
            voting: Voting::new(&settings, now.mono),
            membership: Membership::default(),
            learner_sync: LearnerSync::new(last, recent, settings.catch_up.commit_log_count),
            dialler: Dialler::new(&settings, seed),
            dial_checks: DialChecks::default(),
            clients: Clients::new(settings.tick_ms),
            requests: Requests::default(),
            leases: Leases::new(settings.me, turn.core.settings.shard_count, now.mono),
            epoch_change: EpochChange::default(),
            expiry: Expiry::default(),
            moves: Moves::default(),
            hold: None,
            hold_ms: limits::ELECTION_HOLD_MS,
            held: Vec::new(),
            false_alarms: FalseAlarms::default(),
            apache_limits: None,
            early_commit_from_us: None,
            priority: Priority::default(),
            backlog_bytes_max: limits::BACKLOG_BYTES_MAX,
            peers: Peers::default(),
            barriers: Barriers::default(),
            has_keeper_writes: false,
            stalls: DiskStalls::default(),
            diagnostics: Diagnostics::new(now.mono),
            epochs: EpochFiles::new(&epochs),
            may_vote,
            is_newcomer,
            prepared,
            settings,
        });
        member.epochs.is_doubtful = is_damaged;
        turn.out.peer.extend(epochs.write.into_iter().map(|(file, epoch)| PeerEffect::WriteEpoch { file, epoch }));
        member.begin_session_ids(turn.core, now);
        member.join(turn);
        member
    }

    /// Chooses where the session ids of this run come from; see `session/ids.rs`.
    fn begin_session_ids(&self, core: &mut Core, now: Now) {
        let seed = self.dialler.peek_random() ^ now.wall.0 as u64 ^ now.mono.0;
        core.sessions.ids.leave_gap(&mut SplitMix64(seed));
        // Voters have different ids. Observers need not, and a wider id has its lowest byte in common with others.
        if self.settings.observer || self.settings.me.0 != i64::from(core.settings.server_id) {
            core.sessions.ids.scatter();
        }
    }

    fn join(&mut self, turn: &mut Turn<'_>) {
        let core = &mut *turn.core;
        core.proposals.are_wanted = true;
        core.tree.checkpoint(core.zxids.proposed);
        if self.settings.local_sessions {
            core.sessions.ended = Some(Ended::default());
        }
        self.membership.note_disowned(&self.settings, core);
        self.read_view(core, turn.now, turn.out);
    }

    /// Limits the committed transactions that are kept in memory for learners.
    pub fn limit_committed_log(&mut self, bytes: u64) {
        self.learner_sync.limit_bytes(bytes.min(self.backlog_bytes_max as u64 / 2));
    }

    /// See [`Role::leads`].
    pub fn leads(&self) -> bool {
        self.role.leads()
    }

    /// See [`Role::orders`].
    pub fn orders(&self) -> bool {
        self.role.orders()
    }

    /// See [`Role::is_in_epoch`].
    pub fn is_in_epoch(&self) -> bool {
        self.role.is_in_epoch()
    }

    /// The leader of the epoch that this server is in.
    pub fn leader(&self) -> Option<ServerId> {
        self.is_in_epoch().then(|| self.voting.leader())
    }

    pub fn service(&self) -> Service {
        self.clients.service()
    }

    /// The last epoch whose lineage this server has.
    pub fn current_epoch(&self) -> Epoch {
        self.epochs.current()
    }

    /// Whether the data is still as it was prepared, and has been in no epoch.
    fn is_prepared(&self, core: &Core) -> bool {
        self.prepared == Some(core.zxids.proposed)
            && self.epochs.current() == Epoch::of(core.zxids.proposed)
            && mark("prepared data votes only with its like")
    }

    /// Whether the disk is neither damaged nor empty, or is trusted although it is empty.
    pub fn has_lineage(&self) -> bool {
        self.may_vote && !self.is_newcomer
    }
}
