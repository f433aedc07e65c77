//! The settings of the replication protocol, which only members of an ensemble use.

use std::path::PathBuf;

use ipnet::IpNet;
use ringkeeper_auth::sasl::GuardSettings;
use ringkeeper_auth::tls;
use ringkeeper_machines::replica::EnsembleSettings;
use ringkeeper_wire::base::limits;

use super::ensemble::Role;

/// Settings for elections, synchronization and the connections between members. `keys.rs` describes each key.
#[derive(Clone, Debug, PartialEq)]
pub struct QuorumConfig {
    /// The replica's settings, as far as single keys decide them. A timeout of 0 is not set. The server's
    /// `ensemble_settings` fills in what follows from several keys, or from the list of servers.
    pub member: EnsembleSettings,
    /// `peerType`; the server list wins.
    pub peer_type: Role,
    pub quorum_listen_on_all_ips: bool,
    /// Networks from which members may connect besides the addresses in the list of servers; `None` = from anywhere.
    pub peer_networks: Option<Vec<IpNet>>,
    /// Attempts to bind the election port; 0 = for ever.
    pub election_port_bind_retry: u32,
    /// SO_KEEPALIVE on election sockets.
    pub tcp_keep_alive: bool,
    /// With two voters: the file that says whether this member may continue alone.
    pub oracle_path: Option<PathBuf>,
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
            member: EnsembleSettings::default(),
            peer_type: Role::Participant,
            quorum_listen_on_all_ips: false,
            peer_networks: Some(Vec::new()),
            election_port_bind_retry: 3,
            tcp_keep_alive: false,
            oracle_path: None,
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
