//! The settings of the replication protocol, which only members of an ensemble use.

use std::path::PathBuf;

use ipnet::IpNet;
use ringkeeper_auth::sasl::GuardSettings;
use ringkeeper_auth::tls;
use ringkeeper_wire::base::limits;

use super::ensemble::Role;

/// Settings for elections, synchronization and the connections between members. `keys.rs` describes each key.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumConfig {
    /// Ticks to connect and synchronize; 0 = not set.
    pub init_limit_ticks: u32,
    /// Ticks a learner may lag; 0 = not set.
    pub sync_limit_ticks: u32,
    /// Ticks for the connect phase; 0 = `init_limit_ticks`.
    pub connect_to_learner_master_limit_ticks: u32,
    /// `peerType`; the server list wins.
    pub peer_type: Role,
    pub quorum_listen_on_all_ips: bool,
    /// Networks from which members may connect besides the addresses in the list of servers; `None` = from anywhere.
    pub peer_networks: Option<Vec<IpNet>>,
    /// The leader serves clients too.
    pub leader_serves: bool,
    /// New sessions are known to one server only.
    pub local_sessions_enabled: bool,
    /// Local sessions become global when they ask for an ephemeral.
    pub local_sessions_upgrading_enabled: bool,
    /// Without a leader, serve reads to clients that accept read-only mode.
    pub read_only_mode: bool,
    /// Connect timeout of the election.
    pub cnx_timeout_ms: u32,
    /// Read timeout of election sockets; `None` = tickTime * syncLimit.
    pub quorum_cnxn_timeout_ms: Option<u32>,
    /// Attempts to bind the election port; 0 = for ever.
    pub election_port_bind_retry: u32,
    pub min_notification_interval_ms: u32,
    pub max_notification_interval_ms: u32,
    /// After this wait for its epoch, a new leader gives up if a voter starts another election; `None` = off.
    pub max_time_to_wait_for_epoch_ms: Option<u32>,
    /// The maximum transactions per epoch: 2^32 - 1, minus `testingonly.initialZxid`.
    pub epoch_txns_max: u32,
    /// How many clients a stopping member disconnects per second.
    pub drain_per_second: u32,
    pub max_concurrent_snap_syncs: u32,
    pub max_concurrent_diff_syncs: u32,
    pub leader_connect_delay_during_retry_ms: u32,
    /// SO_KEEPALIVE on election sockets.
    pub tcp_keep_alive: bool,
    /// Followers also serve observers on this port.
    pub observer_master_port: Option<u16>,
    /// The maximum bytes queued for an observer while it synchronizes.
    pub observer_master_size_limit_bytes: u32,
    /// Whether observers write a transaction log and take snapshots.
    pub sync_enabled: bool,
    pub observer_reconnect_delay_ms: u64,
    pub observer_election_delay_ms: u64,
    pub multi_address_enabled: bool,
    /// With two voters: the file that says whether this member may continue alone.
    pub oracle_path: Option<PathBuf>,
    /// Committed proposals kept in memory for DIFF, at least 500.
    pub commit_log_count: u32,
    /// Catch up from the log while it is smaller than this share of the snapshot; `None` = never.
    pub snapshot_size_factor: Option<f64>,
    pub force_snapshot_sync: bool,
    pub standalone_enabled: bool,
    pub reconfig_enabled: bool,
    /// SASL authentication between members; `None` = off.
    pub guard: Option<GuardSettings>,
    pub secure: SecureQuorumConfig,
    /// How long a member keeps client connections open during an election.
    pub election_hold_ms: u64,
    /// How long the leader may be silent before this member asks for an election.
    pub leader_timeout_ms: u64,
    /// Leadership moves to the voter with the highest priority.
    pub leader_priority: u8,
    /// With three voters, a follower may answer a write once it is on its own disk and the leader's.
    pub commits_early: bool,
}

/// The TLS settings of all ports between members (TL-60, TL-61).
#[derive(Clone, Debug, PartialEq)]
pub struct SecureQuorumConfig {
    /// `sslQuorum`: use TLS on outgoing connections, and require it on incoming ones.
    pub is_on: bool,
    /// `portUnification`: accept both TLS and plaintext on incoming connections.
    pub unified: bool,
    /// The timeout for the first byte of an incoming connection.
    pub detection_timeout_ms: u32,
    pub tls: tls::Settings,
    /// `None` if the settings turn host name verification on or off.
    pub default_verification: Option<DefaultVerification>,
}

/// The connections on which host names are verified, once all members' certificates have passed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DefaultVerification {
    BothDirections,
    /// `ssl.quorum.clientHostnameVerification=false`.
    Outgoing,
}

impl SecureQuorumConfig {
    /// Whether any member may speak TLS here.
    pub fn needs_keys(&self) -> bool {
        self.is_on || self.unified
    }
}

impl Default for SecureQuorumConfig {
    fn default() -> Self {
        let tls = tls::Settings { others: tls::PeerKind::Members, ..tls::Settings::default() };
        SecureQuorumConfig { is_on: false, unified: false, detection_timeout_ms: 5000, tls, default_verification: None }
    }
}

impl Default for QuorumConfig {
    fn default() -> Self {
        QuorumConfig {
            init_limit_ticks: 0,
            sync_limit_ticks: 0,
            connect_to_learner_master_limit_ticks: 0,
            peer_type: Role::Participant,
            quorum_listen_on_all_ips: false,
            peer_networks: Some(Vec::new()),
            leader_serves: true,
            local_sessions_enabled: false,
            local_sessions_upgrading_enabled: false,
            read_only_mode: false,
            cnx_timeout_ms: 5000,
            quorum_cnxn_timeout_ms: None,
            election_port_bind_retry: 3,
            min_notification_interval_ms: 200,
            max_notification_interval_ms: 60_000,
            max_time_to_wait_for_epoch_ms: None,
            epoch_txns_max: u32::MAX,
            drain_per_second: 2_000,
            max_concurrent_snap_syncs: 10,
            max_concurrent_diff_syncs: 100,
            leader_connect_delay_during_retry_ms: 100,
            tcp_keep_alive: false,
            observer_master_port: None,
            observer_master_size_limit_bytes: 33_554_432,
            sync_enabled: true,
            observer_reconnect_delay_ms: 0,
            observer_election_delay_ms: 200,
            multi_address_enabled: false,
            oracle_path: None,
            commit_log_count: 500,
            snapshot_size_factor: Some(0.33),
            force_snapshot_sync: false,
            standalone_enabled: true,
            reconfig_enabled: false,
            guard: None,
            secure: SecureQuorumConfig::default(),
            election_hold_ms: limits::ELECTION_HOLD_MS,
            leader_timeout_ms: limits::LEADER_TIMEOUT_MS,
            leader_priority: 0,
            commits_early: true,
        }
    }
}
