//! The settings of a replica, derived from `zoo.cfg`.

use ringkeeper_state::prep::Rules;
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_wire::base::{HashSecret, limits};

use super::{EnsembleSettings, TreeLimit};

/// The size limits of an Apache member with this configuration. Apache ignores `jute.maxbuffer` in zoo.cfg.
#[derive(Clone, Copy, Debug)]
pub struct ApacheLimits {
    pub request_bytes: usize,
    pub record_bytes: usize,
}

/// Every setting of a replica. The server builds it field by field, so the compiler finds a setting that is forgotten.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `None`: standalone.
    pub ensemble: Option<EnsembleSettings>,
    /// The settings for validating requests: authentication, TTL znodes and quotas.
    pub rules: Rules,
    /// The key for hash tables whose entries clients choose. Random for each start.
    pub hash_secret: HashSecret,
    /// Milliseconds; the width of an expiry bucket (`tickTime`).
    pub tick_ms: u64,
    /// High byte of the session ids this server issues; 1 when standalone.
    pub server_id: u8,
    /// The number of shards. Each shard serves a part of the client connections.
    pub shard_count: u16,
    /// `reconfigEnabled`. A standalone server refuses the operation all the same, but with another error.
    pub reconfig_enabled: bool,
    /// Size of new journal segments, in bytes (`preAllocSize`).
    pub segment_bytes: u64,
    /// The longest encoded transaction that this server proposes (`jute.maxbuffer` plus its extra size). Every member
    /// must accept this length, including Apache members.
    pub record_bytes_max: usize,
    /// The most operations in one multi (`ringkeeper.maxMultiOperations`).
    pub multi_ops_max: usize,
    /// A journal write that takes longer counts as slow, in milliseconds (`fsync.warningthresholdms`).
    pub slow_sync_ms: u64,
    /// There is an audit log (`audit.enable`).
    pub audits: bool,
    /// Attach a tree digest to every transaction (`digest.enabled`).
    pub digest: bool,
    /// Write closeSession transactions with the list of what they delete (`closeSessionTxn.enabled`).
    pub close_session_lists_ephemerals: bool,
    /// If the data on disk is unreadable, start empty and fetch the data from the leader. False when standalone.
    pub heal_from_peers: bool,
    /// How many records from the journal's end a start keeps in memory for learners (`commitLogCount`); 0 when
    /// standalone.
    pub commit_log_count: usize,
    pub snapshots: SnapshotSettings,
    pub reaper: ReaperSettings,
    /// How many znodes background work visits before it yields ([`limits::ZNODES_AT_ONCE`]).
    pub znodes_at_once: usize,
    /// The tree's memory limit. The transactions cached for learners may use a quarter as much.
    pub tree_limit: TreeLimit,
    /// When disk space runs low, delete more old files than the regular purge does (`ringkeeper.purgeWhenFull`).
    pub purges_when_full: bool,
    /// True if zoo.cfg does not set `snapCount`. A snapshot then needs both the usual number of transactions, and a
    /// journal that has grown by about the size of the last snapshot. So a large tree is written less often.
    pub snapshots_by_bytes: bool,
    /// The regular purge keeps the old files that `ringkeeper.historyHours` needs. See
    /// [`Replica::spare_history`](super::Replica::spare_history).
    pub spares_history: bool,
    /// How long clients stay connected during an election (`ringkeeper.electionHoldMs`).
    pub election_hold_ms: u64,
    /// How long a leader may be silent before it is suspected (`ringkeeper.leaderTimeoutMs`).
    pub leader_timeout_ms: u64,
    /// A round-trip time to the leader, in microseconds. A follower that is at least this far away commits without
    /// waiting for COMMIT, once it knows that a quorum has the proposal. `None`: `ringkeeper.earlyCommit` is off.
    pub early_commit_from_us: Option<u64>,
    /// Members with a higher value are preferred as the leader (`ringkeeper.leaderPriority`).
    pub leader_priority: u8,
    /// The most bytes queued for a learner during its synchronization. Afterwards, twice as many may be queued.
    pub backlog_bytes_max: usize,
    /// `None` if Apache members accept the same sizes as this server.
    pub apache_limits: Option<ApacheLimits>,
    /// An Apache member with this configuration keeps TTL znodes (`extendedTypesEnabled=true`).
    pub apache_keeps_ttl_znodes: bool,
}

impl Settings {
    /// ZooKeeper's defaults for a standalone server, with two exceptions: TTL znodes are enabled (`extended_types`),
    /// and the journal's size triggers no snapshot (`snap_bytes`).
    pub fn defaults(tick_ms: u64, shard_count: u16) -> Settings {
        Settings {
            ensemble: None,
            rules: Rules { auth: AuthRules::default(), extended_types: true, enforce_quota: false },
            hash_secret: HashSecret(1),
            tick_ms,
            server_id: 1,
            shard_count,
            reconfig_enabled: false,
            segment_bytes: 64 << 20,
            record_bytes_max: 2 << 20,
            multi_ops_max: limits::MULTI_OPS_MAX,
            slow_sync_ms: 1000,
            audits: false,
            digest: true,
            close_session_lists_ephemerals: true,
            heal_from_peers: false,
            commit_log_count: 0,
            snapshots: SnapshotSettings { snap_bytes: None, ..SnapshotSettings::default() },
            reaper: ReaperSettings::default(),
            znodes_at_once: limits::ZNODES_AT_ONCE,
            tree_limit: TreeLimit::NONE,
            purges_when_full: true,
            snapshots_by_bytes: false,
            spares_history: false,
            election_hold_ms: limits::ELECTION_HOLD_MS,
            leader_timeout_ms: limits::LEADER_TIMEOUT_MS,
            early_commit_from_us: None,
            leader_priority: 0,
            backlog_bytes_max: limits::BACKLOG_BYTES_MAX,
            apache_limits: None,
            apache_keeps_ttl_znodes: false,
        }
    }

    /// The same server as a member.
    pub fn in_ensemble(self, ensemble: EnsembleSettings) -> Settings {
        Settings {
            server_id: ensemble.me.0 as u8,
            heal_from_peers: true,
            commit_log_count: ensemble.catch_up.commit_log_count,
            ensemble: Some(ensemble),
            ..self
        }
    }
}

/// When to snapshot, and what to keep (parity RT-20, CF-190..195).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SnapshotSettings {
    /// `snapCount`. A snapshot is due after a random number of transactions, between 50 and 100 % of this value.
    /// [`Settings::snapshots_by_bytes`] can delay it further.
    pub snap_count: u64,
    /// Journal bytes between snapshots, at most; `None` disables this trigger.
    pub snap_bytes: Option<u64>,
    /// Snapshots that purging leaves.
    pub retain_count: usize,
    /// Milliseconds between purges (`autopurge.purgeInterval`, which counts in hours); `None`: never purge.
    pub purge_interval_ms: Option<u64>,
}

impl Default for SnapshotSettings {
    fn default() -> SnapshotSettings {
        SnapshotSettings { snap_count: 100_000, snap_bytes: Some(4 << 30), retain_count: 3, purge_interval_ms: None }
    }
}

/// The background deletion of unused containers and outdated TTL nodes (parity ZN-43..46).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReaperSettings {
    pub check_interval_ms: u64,
    pub max_per_minute: u64,
    /// `None`: containers that never had a child stay.
    pub max_never_used_ms: Option<u64>,
}

impl Default for ReaperSettings {
    fn default() -> ReaperSettings {
        ReaperSettings { check_interval_ms: 60_000, max_per_minute: 10_000, max_never_used_ms: None }
    }
}
