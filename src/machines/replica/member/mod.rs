//! A member of an ensemble: its role, and the parts that keep its state from one role to the next.
//!
//! ```text
//!            +--------------------- link lost, quorum lost, silence ----------------------+
//!            v                                                                            |
//!   AwaitingDisk (until idle, and equal to memory) -> Looking -elected-> Leading, Following
//! ```
//!
//! When a role ends, its links are closed. Clients are disconnected too, unless they can wait for the next epoch.
//! Logged proposals stay logged, and the next leader commits or truncates them. The server votes only when no write is
//! in flight, because its vote must describe its disk (quorum 5, 22; ZOOKEEPER-2845, 4712).
//!
//! [`Member`] routes events and changes the role. Handlers do the work of each role. The parts do not depend on
//! `Member`.
//!
//! | where | job |
//! |---|---|
//! | `events.rs`, `steps.rs` | every event enters here, and the steps that it causes are carried out here |
//! | `role.rs`, `handlers.rs` | the state of each role, and what its handlers may touch |
//! | `write_path.rs` | a client's write, from a follower to the leader and back |
//! | `ensemble.rs`, `peers.rs` | who the other members are, and what they can do |
//! | `writers.rs` | the notes on who made each transaction |
//! | `passwords.rs` | the session secret that the members generate |
//! | `known_commits.rs` | refuses a leader that lacks committed writes |
//! | `keeper.rs` | ClickHouse Keeper's feature flags and words |
//! | `election/` | votes, epoch files, and the change from one role to the next |
//! | `leader/` | leading, and bringing learners up to date (which an observer master does, too) |
//! | `learner/` | following and observing: dialling, synchronization, forwarded requests, a silent leader |
//! | `clients/` | the session protocol (`zab/sessions.md`), local sessions, read barriers, read-only mode, shutdown |
//! | `reconfig/` | the list of servers |
//! | `epoch_change/` | planned epochs: zxid rollover, handover, restore of a backup |
//!
//! Source: ZK: QuorumPeer.run.

mod clients;
mod election;
mod ensemble;
mod epoch_change;
mod events;
mod handlers;
mod keeper;
mod known_commits;
mod leader;
mod learner;
mod links;
mod passwords;
mod peers;
mod reconfig;
mod report;
mod role;
mod steps;
mod ttl;
mod write_path;
mod writers;
mod wrong_trees;

use bytes::Bytes;
use ringkeeper_wire::base::{Now, Zxid};
use ringkeeper_wire::codec::identity::{EnsembleId, Identity};
use ringkeeper_zab::detector::FalseAlarms;

use self::clients::Clients;
use self::election::data::DataState;
use self::election::diagnostics::Diagnostics;
use self::election::stalls::DiskStalls;
use self::ensemble::Ensemble;
use self::epoch_change::plan::EpochChange;
use self::epoch_change::priority::Priority;
pub(super) use self::events::Turn;
use self::leader::dial_checks::PortChecks;
use self::leader::learner_sync::LearnerSync;
use self::links::Links;
pub(super) use self::passwords::SharedSecret;
pub use self::passwords::Stance;
use self::role::Role;
use self::steps::IdleSteps;
use crate::replica::core::Core;
use crate::replica::recovery::{CheckedEpochs, CommitsOnDisk};
use crate::replica::{EnsembleSettings, PeerEffect};

/// The part of a replica that deals with the other servers. All fields but `role` outlive role changes.
pub(super) struct Member {
    /// The current role and its Zab state. Every change of role passes through `AwaitingDisk`.
    pub(super) role: Role,
    /// The settings, the lists of servers and the election.
    pub(super) ensemble: Ensemble,
    /// The epoch files, and whether this member may vote with its data.
    pub(super) data: DataState,
    /// The clients' requests, leases and local sessions.
    pub(super) clients: Clients,
    /// The recent transactions, for synchronizing learners. Maintained in every role.
    pub(super) learner_sync: LearnerSync,
    /// `None` if the session secret is configured.
    pub(super) shared_secret: Option<SharedSecret>,
    /// The pending effects of the protocol machines. The queue is empty between events.
    steps: IdleSteps,
    /// The connections to other members.
    links: Links,
    /// The leader's checks of the voters' ports.
    port_checks: PortChecks,
    /// Adapts the leader timeout after this member has left a leader that was still alive.
    false_alarms: FalseAlarms,
    /// The progress of a handover, or of another epoch change without an election.
    epoch_change: EpochChange,
    /// The state of `ringkeeper.leaderPriority`.
    priority: Priority,
    /// How long the current disk writes have taken.
    stalls: DiskStalls,
    /// Election history and warnings for operators.
    diagnostics: Diagnostics,
}

impl Member {
    /// Creates the member after its disk has been read. Call before the shards copy the tree. `recent` has the last
    /// logged transactions, for learners that lack them.
    ///
    /// `prepared` is the data's zxid if `backup restore --data-dir` wrote the data, and nothing was logged since.
    pub(super) fn start(
        settings: EnsembleSettings,
        (epochs, commits): (CheckedEpochs, CommitsOnDisk),
        recent: Vec<(Zxid, Bytes)>,
        snapshot_count: usize,
        prepared: Option<Zxid>,
        seed: u64,
        turn: &mut Turn<'_>,
    ) -> Box<Member> {
        let core = &mut *turn.core;
        let now = turn.now;
        let mut member = Box::new(Member {
            role: Role::AwaitingDisk,
            data: DataState::at_start(&epochs, snapshot_count, prepared, &settings, core),
            clients: Clients::new(&settings, core.settings().shard_count, now.mono),
            learner_sync: LearnerSync::new(core.proposed(), recent, settings.catch_up.commit_log_count),
            ensemble: Ensemble::new(settings, core.settings(), commits, seed, now.mono),
            shared_secret: None,
            steps: IdleSteps::default(),
            links: Links::default(),
            port_checks: PortChecks::default(),
            false_alarms: FalseAlarms::new(core.settings().leader_timeout_ms),
            epoch_change: EpochChange::default(),
            priority: Priority::default(),
            stalls: DiskStalls::default(),
            diagnostics: Diagnostics::new(now.mono),
        });
        turn.out.peer.extend(epochs.write.into_iter().map(|(file, epoch)| PeerEffect::WriteEpoch { file, epoch }));
        member.priority.configured = core.settings().leader_priority;
        let ensemble = &mut member.ensemble;
        begin_session_ids(ensemble, core, now);
        core.begin_replication(ensemble.settings.local_sessions);
        // The data may have another ensemble's list of servers, which is ignored.
        ensemble.membership.detect_foreign_list(&ensemble.settings, core);
        ensemble.load_pending_view(core, now, turn.out);
        member
    }

    /// Limits the committed transactions that are kept in memory for learners. They may fill at most half of a
    /// learner's queue.
    pub(super) fn limit_committed_log(&mut self, bytes: u64) {
        self.learner_sync.limit_bytes(bytes.min(self.ensemble.tuning.backlog_bytes_max as u64 / 2));
    }

    /// `stored`: the ensemble's identity as this server has stored it. `fresh`: the id to propose if no voter has one.
    pub(super) fn on_identity(&mut self, stored: Option<Identity>, fresh: EnsembleId) {
        self.ensemble.voting.credentials.set_fresh_id(fresh);
        if let Some(stored) = stored {
            self.ensemble.voting.set_identity(stored, self.role.learners());
        }
    }
}

/// Chooses where the session ids of this process come from; see `session/ids.rs`.
fn begin_session_ids(ensemble: &Ensemble, core: &mut Core, now: Now) {
    let seed = ensemble.connector.peek_random() ^ now.wall.0 as u64 ^ now.mono.0;
    // The top byte of a session id is the server id, which normally keeps the servers' ids apart. That fails for
    // observers, which may share a server id, and for server ids that do not fit in a byte. Such servers take their
    // session ids from a random range instead.
    let server_id_exceeds_byte = ensemble.settings.me.0 != i64::from(core.settings().server_id);
    core.begin_session_ids(seed, ensemble.settings.observer || server_id_exceeds_byte);
}
