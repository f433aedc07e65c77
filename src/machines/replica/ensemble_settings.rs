//! The ensemble settings from `zoo.cfg`, with defaults filled in and units in the field names.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringkeeper_wire::base::{PeerAddress, ServerId, limits};
use ringkeeper_zab::{ClientPorts, ElectionSettings, LearnerLimits, Member, MeshSettings, Timing, View};

use super::Replica;

/// The settings of a member. The driver has its own settings for listening ports and bind retries.
#[derive(Clone, PartialEq, Debug)]
pub struct EnsembleSettings {
    /// From `myid`.
    pub me: ServerId,
    /// The active list of servers.
    pub view: Arc<View>,
    /// `None`: the list never changes at run time (`reconfigEnabled=false`).
    pub reconfig: Option<ReconfigSettings>,
    /// How many clients per second this member disconnects during a graceful shutdown (`ringkeeper.drainPerSecond`).
    pub drain_per_second: u64,
    /// This server's `server.N` line makes it an observer. That line overrides `peerType`.
    pub observer: bool,
    pub tick_ms: u64,
    pub timeouts: Timeouts,
    pub election: ElectionSettings,
    /// Applies while a new leader waits for a quorum to agree on its epoch. After this time, it gives up as soon as one
    /// of its voters starts another election. With `None`, it waits for the whole `initLimit`
    /// (`leader.maxTimeToWaitForEpoch`).
    pub epoch_wait_ms_max: Option<u64>,
    /// The leader starts a new epoch after this many transactions. See [`EnsembleSettings::EPOCH_TXNS_MAX`].
    pub epoch_txns_max: u32,
    /// A leader serves clients too (`leaderServes`).
    pub leader_serves: bool,
    /// New sessions are known to their server alone (`localSessionsEnabled`).
    pub local_sessions: bool,
    /// Local sessions become global ones when they ask for an ephemeral (`localSessionsUpgradingEnabled`).
    pub local_sessions_upgrading: bool,
    /// Without a leader, clients that accept it are served reads (`readonlymode.enabled`).
    pub read_only_mode: bool,
    pub catch_up: CatchUp,
    /// Observers log and snapshot (`syncEnabled`). Without it, an observer's disk has only its first state or the last
    /// snapshot that it was sent, and it gets the rest from its leader when it starts again.
    pub observers_sync: bool,
    /// An observer that knows its leader waits this long at most before it connects (`observer.reconnectDelayMs`).
    pub observer_reconnect_delay_ms: u64,
    /// An observer that has lost its leader waits this long at most before it looks for one
    /// (`observer.election.DelayMs`).
    pub observer_election_delay_ms: u64,
    /// The port on which followers serve observers (`observerMasterPort`). With `None`, observers use the leader.
    pub observer_master_port: Option<u16>,
    /// The most bytes of transactions that an observer master queues while it synchronizes an observer
    /// (`observerMaster.sizeLimit`).
    pub observer_master_bytes_max: usize,
    /// Connect back to a server that contacts the election port, even if it is in no list of servers. This serves the
    /// unlisted observers that `ringkeeper.peerAddresses` admits.
    pub dials_unlisted: bool,
    /// Members may have several addresses (`multiAddress.enabled`). This selects the format of the preamble.
    pub multi_address: bool,
    pub empty_disk: EmptyDisk,
    /// The longest packet field that this member creates (`jute.maxbuffer` plus its extra size). The member accepts
    /// longer fields, because data committed under a higher limit must reach every member.
    pub field_bytes_max: usize,
}

/// The settings for dynamic reconfiguration.
#[derive(Clone, PartialEq, Debug)]
pub struct ReconfigSettings {
    /// The fewest voters of a new list: 2, or 1 with `standaloneEnabled=false`.
    pub voters_min: usize,
    /// This server's `server.N` line, from the last list that included this server.
    pub own: Member,
    /// The client ports that result from that line and zoo.cfg.
    pub client_ports: ClientPorts,
    /// Otherwise the TLS port among them stays closed.
    pub can_serve_tls: bool,
    /// A pending list that arrived with NEWLEADER and is in no transaction (`zoo.cfg.dynamic.next`).
    pub offered: Option<Arc<View>>,
}

/// Whether a member with an empty disk votes. That is safe for a new member. But a member whose disk was replaced has
/// forgotten the epochs and proposals that it acknowledged (ZOOKEEPER-261, 2325).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EmptyDisk {
    /// The operator says that the member is new: it votes (the file `initialize`).
    IsNew,
    /// The member votes if all voters report that they are empty (`zookeeper.db.autocreate=true`).
    MayBeNew,
    /// The member does not vote until a leader has synchronized it (`zookeeper.db.autocreate=false`).
    IsNotNew,
}

/// How long this server waits for others. A tick is `tickTime`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timeouts {
    /// To connect, agree on an epoch and synchronize (`initLimit`).
    pub init_ticks: u64,
    /// How long a peer may be silent or lag (`syncLimit`).
    pub sync_ticks: u64,
    /// To connect to the leader (`connectToLearnerMasterLimit`; `initLimit` where that is 0).
    pub connect_ticks: u64,
    /// The pause between two attempts to connect to the leader, of which there are five at most
    /// (`leaderConnectDelayDuringRetryMs`).
    pub leader_connect_delay_ms: u64,
    /// To connect to another election port (`cnxTimeout`).
    pub cnx_ms: u64,
    /// For the preamble on an election port (`quorumCnxnTimeoutMs`; `syncLimit` ticks where that is not set).
    pub preamble_ms: u64,
}

/// How learners that lag are brought up to date.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct CatchUp {
    /// The number of committed transactions kept in memory for DIFF (`commitLogCount`).
    pub commit_log_count: usize,
    /// A learner is synchronized from the journal if the missing records are smaller than this fraction of a snapshot.
    /// 0 means always, and `None` means never (`snapshotSizeFactor`).
    pub snapshot_size_factor: Option<f64>,
    /// Every learner gets a snapshot (`forceSnapshotSync`).
    pub force_snapshot: bool,
    /// Snapshots sent at the same time, beyond which observers are turned away (`leader.maxConcurrentSnapSyncs`).
    pub snaps_max: usize,
    /// The same limit for DIFF synchronizations (`leader.maxConcurrentDiffSyncs`).
    pub diffs_max: usize,
}

/// The settings before `zoo.cfg` is read. No member can run with them: they lack its id, the list of servers, the tick
/// and most timeouts.
impl Default for EnsembleSettings {
    fn default() -> EnsembleSettings {
        EnsembleSettings {
            me: ServerId(0),
            observer: false,
            view: Arc::default(),
            reconfig: None,
            drain_per_second: 2_000,
            tick_ms: 0,
            timeouts: Timeouts {
                init_ticks: 0,
                sync_ticks: 0,
                connect_ticks: 0,
                leader_connect_delay_ms: 100,
                cnx_ms: 5000,
                preamble_ms: 0,
            },
            election: ElectionSettings::default(),
            epoch_wait_ms_max: None,
            epoch_txns_max: EnsembleSettings::EPOCH_TXNS_MAX,
            leader_serves: true,
            local_sessions: false,
            local_sessions_upgrading: false,
            read_only_mode: false,
            catch_up: CatchUp {
                commit_log_count: 500,
                snapshot_size_factor: Some(0.33),
                force_snapshot: false,
                snaps_max: 10,
                diffs_max: 100,
            },
            observers_sync: true,
            observer_reconnect_delay_ms: 0,
            observer_election_delay_ms: 200,
            observer_master_port: None,
            observer_master_bytes_max: 32 << 20,
            dials_unlisted: false,
            multi_address: false,
            empty_disk: EmptyDisk::MayBeNew,
            field_bytes_max: 2 << 20,
        }
    }
}

impl EnsembleSettings {
    /// A new epoch starts long before the zxid counter overflows (ZOOKEEPER-1277).
    pub const EPOCH_TXNS_MAX: u32 = 0xf000_0000;

    /// Default settings for the member `me`, with `initLimit=10` and `syncLimit=5`. Most values are ZooKeeper's
    /// defaults, but `cnxTimeout` is 5 ticks instead of 5 seconds.
    pub fn defaults(me: ServerId, view: Arc<View>, tick_ms: u64) -> EnsembleSettings {
        let (unset, wait_ms) = (EnsembleSettings::default(), 5 * tick_ms);
        let timeouts = Timeouts {
            init_ticks: 10,
            sync_ticks: 5,
            connect_ticks: 10,
            cnx_ms: wait_ms,
            preamble_ms: wait_ms,
            ..unset.timeouts
        };
        EnsembleSettings {
            me,
            observer: !view.is_voter(me),
            view,
            tick_ms,
            timeouts,
            empty_disk: EmptyDisk::IsNew,
            ..unset
        }
    }

    /// This server's own line.
    pub fn own(&self) -> &Member {
        self.reconfig.as_ref().map_or_else(|| &self.view.members[&self.me], |reconfig| &reconfig.own)
    }

    /// The lines of conf that only a member of an ensemble has (ZK: QuorumZooKeeperServer.dumpConf).
    pub fn conf_lines(&self) -> Vec<(&'static str, String)> {
        let ports = |port: fn(&PeerAddress) -> u16, addresses: Vec<PeerAddress>| {
            let ports: BTreeSet<u16> = addresses.iter().map(port).collect();
            ports.iter().map(u16::to_string).collect::<Vec<_>>().join("|")
        };
        let own = self.own();
        vec![
            ("initLimit", self.timeouts.init_ticks.to_string()),
            ("syncLimit", self.timeouts.sync_ticks.to_string()),
            ("electionAlg", "3".to_owned()), // The only algorithm since ZooKeeper 3.5.
            ("electionPort", ports(|at| at.port, own.election_addresses())),
            ("quorumPort", ports(|at| at.port, own.quorum_addresses())),
            ("peerType", i32::from(self.observer).to_string()),
        ]
    }

    /// Whether this server logs transactions. With reconfiguration an observer always logs, because it may become a
    /// voter.
    pub(super) fn writes_journal(&self) -> bool {
        self.observers_sync || !self.observer || self.reconfig.is_some()
    }

    pub(super) fn init_ms(&self) -> u64 {
        self.timeouts.init_ticks * self.tick_ms
    }

    pub(super) fn sync_ms(&self) -> u64 {
        self.timeouts.sync_ticks * self.tick_ms
    }

    pub(super) fn connect_timeout_ms(&self) -> u64 {
        self.timeouts.connect_ticks * self.tick_ms
    }

    /// The limits that a leader applies to its learners.
    pub(super) fn learner_limits(&self) -> LearnerLimits {
        LearnerLimits {
            timing: self.timing(),
            field_bytes_max: self.field_bytes_max,
            snap_syncs_max: self.catch_up.snaps_max,
            diff_syncs_max: self.catch_up.diffs_max,
            backlog_bytes_max: limits::BACKLOG_BYTES_MAX,
        }
    }

    /// The limits that an observer master applies to its observers.
    pub(super) fn observer_limits(&self) -> LearnerLimits {
        let backlog_bytes_max = self.observer_master_bytes_max.min(limits::BACKLOG_BYTES_MAX);
        LearnerLimits { backlog_bytes_max, ..self.learner_limits() }
    }

    fn timing(&self) -> Timing {
        Timing {
            tick_ms: self.tick_ms,
            init_ms: self.init_ms(),
            sync_ms: self.sync_ms(),
            // Ping often even with a long `tickTime`, so that learners detect a dead leader quickly. Pings also renew
            // each learner's lease.
            ping_ms: Replica::TICK_MS.min(self.tick_ms / 2),
        }
    }

    /// The settings for the connections between election ports.
    pub(super) fn mesh(&self) -> MeshSettings {
        MeshSettings {
            connect_timeout_ms: self.timeouts.cnx_ms,
            identify_timeout_ms: self.timeouts.preamble_ms,
            multi_address: self.multi_address,
            dials_unlisted: self.dials_unlisted || self.reconfig.is_some(),
        }
    }
}
