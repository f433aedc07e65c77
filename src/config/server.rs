//! The settings that are not part of the public library. Add new settings here: a new field in a published struct would
//! break dependent programs.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;

use ringkeeper_auth::sasl::NameRules;
use ringkeeper_history::Bounds;
use ringkeeper_state::access::{AccessMode, AccessRules};
use ringkeeper_state::words::KeeperFlags;
use ringkeeper_wire::base::limits;

use super::CpuSet;

/// `keys.rs` describes the key behind each field.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ServerConfig {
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
    /// How long a member keeps client connections open during an election.
    pub election_hold_ms: u64,
    /// How long the leader may be silent before this member asks for an election.
    pub leader_timeout_ms: u64,
    /// Leadership moves to the voter with the highest priority.
    pub leader_priority: u8,
    /// With three voters, a follower may answer a write once it is on its own disk and the leader's.
    pub commits_early: bool,
    /// Limits the past changes that `ringkeeper history` and `undo` can read.
    pub history: Bounds,
    /// `None`: no limit.
    pub backup_bytes_per_second: Option<NonZeroU64>,
    /// The CPUs of the thread that writes the transaction log; `None` = chosen automatically.
    pub journal_cpus: Option<CpuSet>,
    pub background_cpus: Option<CpuSet>,
    pub has_huge_pages: bool,
    /// The rules that map Kerberos principals to user names. An error stops the start only if clients log in by
    /// Kerberos.
    pub name_rules: Result<NameRules, String>,
    /// The default realm and its KDCs, if they override those of `krb5.conf`.
    pub kerberos_realm: Option<(String, String)>,
    /// The file with digest users and permissions for subtrees. `access_rules` holds its parsed contents.
    pub access_file: Option<PathBuf>,
    /// Whether the access file has `[subtrees]`, even an empty one.
    pub(crate) has_subtrees_table: bool,
    pub access_rules: Option<Arc<AccessRules>>,
    /// Whether violations of the access rules are refused or only reported.
    pub access_mode: AccessMode,
    /// A second access file, which is only reported on. `candidate_rules` holds its parsed contents.
    pub candidate_file: Option<PathBuf>,
    pub candidate_rules: Option<Arc<AccessRules>>,
}

impl Default for ServerConfig {
    fn default() -> ServerConfig {
        ServerConfig {
            apache_max_buffer_bytes: None,
            handshake_limit: None,
            drops_handshakes_early: false,
            has_linearizable_reads: false,
            withheld_keeper_flags: KeeperFlags::default(),
            stop_delay_ms: 0,
            election_hold_ms: limits::ELECTION_HOLD_MS,
            leader_timeout_ms: limits::LEADER_TIMEOUT_MS,
            leader_priority: 0,
            commits_early: false,
            history: Bounds { age_ms: 24 * 3_600_000, bytes: 1024 << 20, forgotten: Vec::new() },
            backup_bytes_per_second: NonZeroU64::new(50 << 20),
            journal_cpus: None,
            background_cpus: None,
            has_huge_pages: false,
            name_rules: Ok(NameRules::default()),
            kerberos_realm: None,
            access_file: None,
            has_subtrees_table: false,
            access_rules: None,
            access_mode: AccessMode::default(),
            candidate_file: None,
            candidate_rules: None,
        }
    }
}
