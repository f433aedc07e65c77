//! The settings themselves: plain data with units in the names, grouped by the part that reads them.
//!
//! `keys.rs` maps the keys of zoo.cfg to these fields, and a test checks that both files have the same defaults.
//! Where Apache uses `-1` or `0` for "off", the field is an `Option` or its comment says so.
//! Ids such as CF-20 refer to Apache's behaviour as described in `tests/parity/zookeeper.md`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ringkeeper_auth::sasl::{NameRules, Principals};
use ringkeeper_auth::tls;
use ringkeeper_machines::replica::{self, ReaperSettings, SnapshotSettings, TreeLimit};
use ringkeeper_machines::shard::{self, ConnectionThrottle};
use ringkeeper_state::access::{AccessMode, AccessRules};
use ringkeeper_state::session::Passwords;
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::words::{KeeperFlags, Whitelist};
use ringkeeper_wire::base::{Allowance, ErrorCode, ShardId, limits};

use super::cpuset::CpuSet;
use super::login::LoginSection;

/// The default of `tickTime`.
const TICK_MS: u32 = 3000;

/// Settings for client connections: listener, limits, session bounds, throttles.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientConfig {
    /// Where plain clients connect; port 0 asks the kernel for one. `None`: no plain listener (CF-20).
    pub client_addr: Option<SocketAddr>,
    /// `java.net.preferIPv4Stack`: no port of this server takes `0.0.0.0` to include IPv6.
    pub prefers_ipv4: bool,
    /// Listen backlog in connections; `None` = the platform's (Java's own default is 50).
    pub listen_backlog: Option<u32>,
    /// SO_KEEPALIVE on accepted sockets (CF-183).
    pub tcp_keep_alive: bool,
    /// ZooKeeper's tickTime: width of a session expiry bucket.
    pub tick_time_ms: u32,
    /// Lower bound of a negotiated session timeout.
    pub min_session_timeout_ms: u32,
    /// Upper bound of a negotiated session timeout.
    pub max_session_timeout_ms: u32,
    /// Live connections per source address; 0 = unlimited.
    pub max_client_cnxns: u32,
    /// Live connections in all; 0 = unlimited.
    pub max_cnxns: u32,
    /// Largest frame accepted (W-02).
    pub jute_max_buffer_bytes: u32,
    /// A jute string or buffer may be as long as `jute_max_buffer_bytes` plus this, at least 1024 (J-11).
    pub jute_max_buffer_extra_bytes: u32,
    /// Server-wide requests in flight above which a connection with outstanding requests is no longer read (W-16).
    pub global_outstanding_limit: u32,
    /// A connection without a session is closed after this long (W-10).
    pub sessionless_cnxn_timeout_ms: u32,
    /// Requests larger than this count against `large_request_max_bytes`; `None` = gate off (W-07).
    pub large_request_threshold_bytes: Option<u32>,
    /// Bytes of large requests allowed in flight at once.
    pub large_request_max_bytes: u32,
    /// The token bucket in front of new connections (RT-40 to RT-43), with the weight of a global session.
    pub connection_throttle: ConnectionThrottle,
    /// Replaces the throttle's weight of a new session where sessions are local.
    pub local_session_weight: u32,
    pub request_throttle: RequestThrottleConfig,
    /// A write that takes at least this long is reported as slow; `None` = off.
    pub slow_request_ms: Option<u64>,
    /// A single create or setData above `jute.maxbuffer` gets an error, and its connection stays open.
    pub refuses_oversized_writes: bool,
    /// Which four-letter words are answered; `srvr` always is (FL-02, FL-03).
    pub four_letter_words: Whitelist,
    /// The limit of the server's memory that clients may hold.
    pub allowance: Allowance,
    pub secure: SecureConfig,
    /// Apache ignores `jute.maxbuffer` in zoo.cfg. If such a line changes the limit, this is the limit that an Apache
    /// member with the same files would have.
    pub apache_max_buffer_bytes: Option<u32>,
    /// The maximum number of pending TLS handshakes of clients.
    pub handshake_limit: Option<usize>,
    /// While the server is not serving, close TLS connections before their handshake.
    pub drops_handshakes_early: bool,
    /// Whether every read sees all writes that were committed before it.
    pub has_linearizable_reads: bool,
    /// The ClickHouse Keeper features that the server does not announce.
    pub withheld_keeper_flags: KeeperFlags,
    /// How long the server keeps serving after SIGTERM.
    pub stop_delay_ms: i64,
}

/// Where clients speak TLS, and with which keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SecureConfig {
    /// The port for TLS alone. `None`: there is none.
    pub addr: Option<SocketAddr>,
    /// No port has TLS, but there is a key store for one that a reconfig may add.
    pub stands_by: bool,
    /// Why a reconfig could not open a TLS port. With that port, this fault would stop the start.
    pub obstacle: Option<String>,
    /// The plain port takes TLS too (TL-06).
    pub unified: bool,
    pub tls: tls::Settings,
}

impl SecureConfig {
    /// Whether any client port accepts TLS.
    pub fn is_on(&self) -> bool {
        self.addr.is_some() || self.unified
    }
}

impl ClientConfig {
    /// The longest string or buffer that a server reads (J-11).
    pub fn field_bytes_max(&self) -> usize {
        self.jute_max_buffer_bytes.saturating_add(self.jute_max_buffer_extra_bytes) as usize
    }
}

impl Default for ClientConfig {
    fn default() -> Self {
        let shard = shard::Settings::defaults(ShardId(0), 1, TICK_MS as i32);
        ClientConfig {
            client_addr: None,
            prefers_ipv4: false,
            listen_backlog: None,
            slow_request_ms: Some(500),
            refuses_oversized_writes: false,
            tcp_keep_alive: false,
            tick_time_ms: TICK_MS,
            min_session_timeout_ms: shard.session_timeout_min_ms as u32,
            max_session_timeout_ms: shard.session_timeout_max_ms as u32,
            max_client_cnxns: 60,
            max_cnxns: 0,
            jute_max_buffer_bytes: shard.frame_bytes_max as u32,
            jute_max_buffer_extra_bytes: shard.frame_bytes_max as u32,
            global_outstanding_limit: shard.outstanding_max,
            sessionless_cnxn_timeout_ms: shard.sessionless_timeout_ms as u32,
            large_request_threshold_bytes: None,
            large_request_max_bytes: shard.large_requests_bytes_max as u32,
            connection_throttle: ConnectionThrottle::default(),
            local_session_weight: 1,
            request_throttle: RequestThrottleConfig::default(),
            four_letter_words: shard.words,
            allowance: Allowance::default(),
            secure: SecureConfig::default(),
            apache_max_buffer_bytes: None,
            handshake_limit: None,
            drops_handshakes_early: false,
            has_linearizable_reads: false,
            withheld_keeper_flags: KeeperFlags::default(),
            stop_delay_ms: 0,
        }
    }
}

/// The gate between network and pipeline (RT-50 to RT-53). ZK: RequestThrottler.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RequestThrottleConfig {
    /// Requests inside the pipeline at once; 0 = gate off.
    pub max_requests: u32,
    /// A request that waited longer ends as THROTTLEDOP (-127); 0 = off.
    pub throttled_op_wait_time_ms: u32,
}

/// Access control: ACL switches, the digest scheme, forced authentication, quotas.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthConfig {
    /// The schemes that exist, the super users, and whether ACLs are checked.
    pub rules: AuthRules,
    /// The login by SASL; `None`: no client can log in.
    pub login: Option<LoginSection>,
    /// How Kerberos' principals become names; the default realm is the system's.
    pub principals: Principals,
    /// The file that Kerberos reads in place of `/etc/krb5.conf`.
    pub kerberos_config: Option<PathBuf>,
    /// The scheme ensemble exists.
    pub ensemble_enabled: bool,
    /// The names of this ensemble. If empty, any name is accepted.
    pub ensemble_names: Vec<String>,
    /// How the passwords of sessions are made.
    pub passwords: Passwords,
    /// A client whose SASL login fails stays connected, without that identity.
    pub keeps_sasl_failed: bool,
    /// A client must authenticate with one of these schemes before any other request. Empty = not
    /// enforced.
    pub enforce_auth_schemes: Vec<String>,
    /// Hard quota limits refuse writes.
    pub enforce_quota: bool,
    /// The rules that map Kerberos principals to user names. An error stops the start only if clients log in by
    /// Kerberos.
    pub name_rules: Result<NameRules, String>,
    /// The default realm and its KDCs, if they override those of `krb5.conf`.
    pub kerberos_realm: Option<(String, String)>,
}

impl Default for AuthConfig {
    fn default() -> Self {
        AuthConfig {
            rules: AuthRules::default(),
            login: None,
            principals: Principals::default(),
            kerberos_config: None,
            ensemble_enabled: false,
            ensemble_names: Vec::new(),
            passwords: Passwords::default(),
            keeps_sasl_failed: false,
            enforce_auth_schemes: Vec::new(),
            enforce_quota: false,
            name_rules: Ok(NameRules::default()),
            kerberos_realm: None,
        }
    }
}

/// The access file, which has digest users and permissions for subtrees.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessConfig {
    pub file: Option<PathBuf>,
    /// The parsed contents of `file`.
    pub rules: Option<Arc<AccessRules>>,
    /// Whether `file` has `[subtrees]`, even an empty one.
    pub(crate) has_subtrees_table: bool,
    /// Whether violations of the rules are refused or only reported.
    pub mode: AccessMode,
    /// A second access file, which is only reported on.
    pub candidate_file: Option<PathBuf>,
    pub candidate_rules: Option<Arc<AccessRules>>,
}

/// Container and TTL znodes, and the limits of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZnodeConfig {
    /// `extendedTypesEnabled`, if it is set. ringkeeper and Apache have different defaults.
    pub extended_types_enabled: Option<bool>,
    /// The scans for empty containers and expired TTL znodes.
    pub reaper: ReaperSettings,
    /// The most operations in one multi.
    pub multi_ops_max: usize,
    /// The memory that the tree may take; 0 = unlimited.
    pub tree_memory_bytes: u64,
    /// The error for a write that would exceed `tree_memory_bytes`.
    pub tree_full_error: ErrorCode,
}

impl ZnodeConfig {
    /// Whether ringkeeper keeps TTL znodes with these settings.
    pub fn keeps_ttl_znodes(&self) -> bool {
        self.extended_types_enabled.unwrap_or(true)
    }

    /// Whether Apache keeps TTL znodes with these settings. Otherwise it deletes them when it starts to lead.
    pub fn apache_keeps_ttl_znodes(&self) -> bool {
        self.extended_types_enabled.unwrap_or(false)
    }
}

impl Default for ZnodeConfig {
    fn default() -> Self {
        ZnodeConfig {
            extended_types_enabled: None,
            reaper: ReaperSettings::default(),
            multi_ops_max: limits::MULTI_OPS_MAX,
            tree_memory_bytes: 0,
            tree_full_error: TreeLimit::NONE.error,
        }
    }
}

/// Where and how transactions and snapshots reach the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalConfig {
    /// Holds myid and, in the subdirectory `ringkeeper`, snapshots and epoch files.
    pub data_dir: PathBuf,
    /// Holds the journal in the subdirectory `ringkeeper`; equal to `data_dir` unless configured.
    pub data_log_dir: PathBuf,
    /// Create missing directories (CF-32); off: a missing one ends the start with exit code 3.
    pub datadir_autocreate: bool,
    /// Start empty when there is no data (CF-33).
    pub db_autocreate: bool,
    /// `snap_count` is at least 2 (RT-20), and `retain_count` at least 3 (RT-26). A size of 0 means off (UB-06).
    pub snapshots: SnapshotSettings,
    /// No segment of the journal is larger (RT-25).
    pub txn_log_size_limit_bytes: Option<u64>,
    /// The size of a journal segment, unless `txn_log_size_limit_bytes` is smaller.
    pub prealloc_bytes: u64,
    /// Remove the padding from closed journal segments.
    pub pack_journal: bool,
    /// Import Apache's logs even if there is no snapshot.
    pub trust_empty: bool,
    /// Sync before an acknowledgement. Off loses acknowledged writes in a power failure.
    pub force_sync: bool,
    /// A sync slower than this is logged and counted (RT-31).
    pub fsync_warning_threshold_ms: u64,
    /// Delete old files when disk space is low, regardless of the settings for the regular purge.
    pub purge_when_full: bool,
    /// Keep and compare the tree digest (RT-70).
    pub digest_enabled: bool,
    /// closeSession records carry the paths they delete (SE-30).
    pub close_session_txn_enabled: bool,
}

impl Default for JournalConfig {
    fn default() -> Self {
        let replica = replica::Settings::defaults(TICK_MS.into(), 1);
        JournalConfig {
            data_dir: PathBuf::new(),
            data_log_dir: PathBuf::new(),
            datadir_autocreate: true,
            db_autocreate: true,
            snapshots: SnapshotSettings::default(),
            txn_log_size_limit_bytes: None,
            prealloc_bytes: replica.segment_bytes,
            pack_journal: true,
            trust_empty: false,
            force_sync: true,
            fsync_warning_threshold_ms: replica.slow_sync_ms,
            purge_when_full: replica.purges_when_full,
            digest_enabled: replica.digest,
            close_session_txn_enabled: replica.close_session_lists_ephemerals,
        }
    }
}

impl JournalConfig {
    /// The configured size of a journal segment, up to [`limits::SEGMENT_BYTES_MAX`]. The server raises it to at least
    /// [`limits::SEGMENT_BYTES_MIN`].
    pub fn segment_bytes(&self) -> u64 {
        self.prealloc_bytes.min(self.txn_log_size_limit_bytes.unwrap_or(u64::MAX)).min(limits::SEGMENT_BYTES_MAX)
    }
}

/// The audit log (parity 15.2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// There is an audit log.
    pub is_on: bool,
    /// `None`: `zookeeper_audit.log` in the data directory.
    pub file: Option<PathBuf>,
    /// The size at which the file is rotated.
    pub file_bytes: u64,
    /// How many rotated files are kept.
    pub old_files: u32,
    /// Refuse client writes while the audit log cannot be written. If off, the audit lines are dropped.
    pub refuses_writes: bool,
}

impl Default for AuditConfig {
    fn default() -> Self {
        AuditConfig { is_on: false, file: None, file_bytes: 10 << 20, old_files: 10, refuses_writes: false }
    }
}

/// Which CPU does what; `None` = decided from the affinity mask by `placement`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoresConfig {
    /// Number of shards.
    pub shards: Option<usize>,
    /// CPUs the shards are pinned to, taken in turn.
    pub shard_cpus: Option<CpuSet>,
    /// The CPU of the executor that orders and replicates writes.
    pub replication_cpu: Option<usize>,
    /// Pin executors at all; off leaves their CPUs to the kernel's scheduler.
    pub pin: bool,
    /// An idle executor looks for work this long before it sleeps; only on a CPU it has to itself (`Core::may_spin`).
    pub spin_before_park_us: u32,
    pub engine: EnginePreference,
    /// The CPUs of the thread that writes the transaction log; `None` = chosen automatically.
    pub journal_cpus: Option<CpuSet>,
    pub background_cpus: Option<CpuSet>,
    pub has_huge_pages: bool,
}

/// The I/O backend for client sockets.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EnginePreference {
    /// io_uring where it is available.
    #[default]
    Auto,
    /// io_uring. The server does not start if it is unavailable.
    Ring,
    Epoll,
}

impl Default for CoresConfig {
    fn default() -> Self {
        CoresConfig {
            shards: None,
            shard_cpus: None,
            replication_cpu: None,
            pin: true,
            spin_before_park_us: 0,
            engine: EnginePreference::Auto,
            journal_cpus: None,
            background_cpus: None,
            has_huge_pages: false,
        }
    }
}
