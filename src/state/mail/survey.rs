//! The data types of a survey. The statistics of every shard and the replica are collected into one [`Report`].
//!
//! Replies to four-letter words and to admin commands are formatted from a report alone, without access to the state
//! machines.
//!
//! "Filled for `Dump`" means that a field stays empty unless the survey is of that [`SurveyKind`].

use std::net::SocketAddr;
use std::sync::Arc;

use ringkeeper_wire::base::{ServerId, SessionId, WallMs, Zxid};
use serde::{Deserialize, Serialize};

use super::Service;
use super::metrics::{Metrics, Summary};

/// Selects the data to collect, so that a cheap command does not pay for expensive data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SurveyKind {
    /// The host and the configuration (envi, conf, dirs, hash, isro): the replica's part alone.
    Host,
    /// Counters and gauges (srvr).
    Totals,
    /// Totals and every metric family (mntr).
    Metrics,
    /// Totals, and each connection of the TLS port or of the plaintext port (stat, cons).
    Connections { secure: bool },
    /// The same for both ports.
    AllConnections,
    /// The links of observers that learn from this server; their counters may be cleared first.
    Observers { reset: bool },
    /// Connections, sessions by expiry, ephemerals by session (dump).
    Dump,
    /// Numbers of connections, paths and watches (wchs).
    WatchSummary,
    /// All watches, with sessions and paths (wchc, wchp).
    Watches,
    /// Clears the counters of each connection of one port (crst).
    ResetConnections { secure: bool },
    /// Clears latencies, packet counts, response sizes and all metrics (srst).
    ResetServer,
    /// Reads the trace mask (gtmk) or sets it (stmk). The replica holds the server's only mask.
    TraceMask { set: Option<i64> },
}

impl SurveyKind {
    /// Whether the shards have a part in this survey.
    pub fn needs_shards(self) -> bool {
        !matches!(self, SurveyKind::Host | SurveyKind::Observers { .. } | SurveyKind::TraceMask { .. })
    }
}

/// Bytes of replies: the last, smallest and largest; `None` before the first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sizes {
    pub last: Option<i64>,
    pub min: Option<i64>,
    pub max: Option<i64>,
}

impl Sizes {
    #[inline]
    pub fn add(&mut self, bytes: usize) {
        self.add_many(bytes, bytes, bytes);
    }

    #[inline]
    pub fn add_many(&mut self, smallest: usize, largest: usize, last: usize) {
        let (smallest, largest) = (smallest as i64, largest as i64);
        self.last = Some(last as i64);
        self.min = Some(self.min.map_or(smallest, |min| min.min(smallest)));
        self.max = Some(self.max.map_or(largest, |max| max.max(largest)));
    }

    /// Combines two sets of sizes. `last` comes from `other`, if that has a value.
    pub fn merge(&mut self, other: &Sizes) {
        self.last = other.last.or(self.last);
        self.min = [self.min, other.min].into_iter().flatten().min();
        self.max = [self.max, other.max].into_iter().flatten().max();
    }
}

/// The tree's gauges. They are the same in every shard, so only the first shard reports them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TreeReport {
    pub znode_count: u64,
    pub ephemeral_count: u64,
    pub approximate_data_size_bytes: u64,
    /// Filled for `Dump`: sorted by session.
    pub ephemerals: Vec<(SessionId, Vec<Box<str>>)>,
}

/// One quota, as the gauges of parity Q-14 show it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QuotaReport {
    pub path: Box<str>,
    pub count_limit: i64,
    pub bytes_limit: i64,
    pub count_usage: i64,
    pub bytes_usage: i64,
}

/// One shard's part.
#[derive(Clone, Debug, Default)]
pub struct ShardReport {
    /// Latency of replies in milliseconds, since the last `srst`.
    pub latency_ms: Summary,
    pub packets_received: u64,
    pub packets_sent: u64,
    pub response_sizes: Sizes,
    pub connection_count: u64,
    /// Requests that wait for the replica, or for an earlier request of their connection.
    pub outstanding_count: u64,
    pub connection_drop_probability: f64,
    /// Clients in the middle of a TLS handshake.
    pub tls_handshakes: u64,
    /// TLS handshakes that failed, and certificates that were refused, since the last `srst`.
    pub auth_failed: u64,
    /// When the enforced access rules last refused clients.
    pub recent_refusals: crate::access::RecentRefusals,
    /// Data watches plus child watches.
    pub watch_count: u64,
    /// Memory that clients take: buffers, waiting requests, watches, identities.
    pub client_memory_bytes: u64,
    /// The estimated duration of the longest iteration of the shard's event loop, in nanoseconds.
    pub client_turn_nanos_max: u64,
    /// For `WatchSummary`: the number of connections with data watches. As in ZooKeeper, child watches do not count in
    /// this field and the next three (parity WA-66).
    pub watching_connections: u64,
    /// The number of (connection, path) pairs.
    pub watch_pairs: u64,
    /// The watched paths. A count would not do, because a path that is watched on two shards must count once.
    pub watched_paths: Vec<Box<str>>,
    /// Filled for `Watches`: the sorted paths that each session watches.
    pub watches: Vec<(SessionId, Vec<Box<str>>)>,
    /// Filled for `Connections` and `Dump`.
    pub connections: Vec<ConnReport>,
    /// Filled by the first shard only.
    pub tree: Option<TreeReport>,
    /// Filled for `Metrics`.
    pub metrics: Option<Box<Metrics>>,
}

/// One connection, as `cons` lists it.
#[derive(Clone, Debug)]
pub struct ConnReport {
    pub peer: SocketAddr,
    /// The client connected to the port for TLS.
    pub is_secure: bool,
    /// The bits of Java's `SelectionKey`: 1 for reading, 4 for pending output.
    pub interest_ops: u8,
    pub queued_count: u64,
    pub received_count: u64,
    pub sent_count: u64,
    /// `None` until the handshake is done; the fields below mean nothing then.
    pub session: Option<SessionId>,
    /// ZooKeeper's abbreviation for the last operation, such as `GETD`.
    pub last_op: &'static str,
    pub established: WallMs,
    pub timeout_ms: i32,
    /// Negative when no request with a positive xid came yet.
    pub last_cxid: i64,
    pub last_zxid: i64,
    /// Monotonic milliseconds; 0 when nothing was answered yet.
    pub last_response_ms: u64,
    pub last_latency_ms: u64,
    pub latency_ms: Summary,
    /// Monotonic milliseconds at which the connection is closed if nothing is received.
    pub expires_ms: u64,
}

/// Information about the host and the process, which the server supplies through `admin::Survey::set_host`. It is set
/// at startup, and again whenever sizes and descriptor counts have been measured.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostFacts {
    /// Lines of `envi` in order: key, value (`<NA>` when unknown). `zookeeper.version` is put in front.
    pub environment: Vec<(String, String)>,
    /// The lines of `conf`, in order. The sizes of the two directories are not among them. They come from the fields
    /// below, and are printed after `dataDir` and `dataLogDir`.
    pub configuration: Vec<(String, String)>,
    /// The list of members at the end of `conf`. `None` on a standalone server.
    pub membership: Option<String>,
    pub data_dir_size_bytes: u64,
    pub log_dir_size_bytes: u64,
    /// The space on their file systems that this process may still use; `None` when unknown.
    pub data_dir_free_bytes: Option<u64>,
    pub log_dir_free_bytes: Option<u64>,
    /// -1 when unknown.
    pub open_file_descriptor_count: i64,
    pub max_file_descriptor_count: i64,
    /// Gauges that exist only with certain settings, by the names that `mntr` shows.
    pub gauges: Vec<(&'static str, i64)>,
    /// `3.9.7-ringkeeper-<our version>-<commit>, built on <date>`: the leading number is ZooKeeper's.
    pub version: String,
    /// The migration from Apache is not finished, so this member may still return to it.
    pub is_migrating: bool,
    /// Certificate problems that would break the next TLS handshake between members, or the next start. One line each.
    pub certificate_problems: Vec<String>,
    /// The members whose certificates do not name their hosts, while that delays host name verification. One line each.
    pub unnamed_members: Vec<String>,
    /// With TLS: the subject of the certificate that expires first, and its store.
    pub first_expiring_certificate: Option<String>,
    /// How the files on disk differ from the configuration in force. One sentence each, without values.
    pub configuration_differences: Vec<String>,
    /// One of these differences would keep the server from starting again.
    pub would_not_start: bool,
    pub set_aside: Vec<SetAsideData>,
}

/// Old data that stays on the disk until the operator purges it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetAsideData {
    /// The name of a directory, or a pattern for files.
    pub name: String,
    /// That name with each directory in which it occurs.
    pub places: Vec<String>,
    pub bytes: u64,
}

impl HostFacts {
    /// The value of a line of `conf`; empty if there is none.
    pub fn setting(&self, key: &str) -> &str {
        self.configuration.iter().find(|(other, _)| other == key).map_or("", |(_, value)| value)
    }

    /// The plaintext client port and the TLS port, as far as the server has them. A reconfig may change both.
    pub fn client_ports(&self) -> [Option<u16>; 2] {
        ["clientPort", "secureClientPort"].map(|key| self.setting(key).parse().ok())
    }
}

/// The replica's part.
#[derive(Clone, Debug, Default)]
pub struct ReplicaReport {
    pub host: Arc<HostFacts>,
    pub service: Service,
    /// `None` on a standalone server.
    pub member: Option<MemberReport>,
    /// `standalone`, `leader`, `follower`, `observer` or `read-only` (parity FL-47).
    pub server_state: &'static str,
    pub last_zxid: Zxid,
    /// The zxid of the newest snapshot on disk.
    pub last_snapshot: Option<Zxid>,
    pub uptime_ms: u64,
    /// The server's own pending requests, such as session expiries and deletions of empty containers.
    pub outstanding_count: u64,
    /// Global sessions, which every member knows.
    pub session_count: u64,
    /// Local sessions, which only this server knows.
    pub local_session_count: u64,
    /// Sessions by the monotonic millisecond at which they expire. Filled for `Dump`.
    pub session_buckets: Vec<(u64, Vec<SessionId>)>,
    /// The same for local sessions; `None` where there can be none.
    pub local_session_buckets: Option<Vec<(u64, Vec<SessionId>)>>,
    /// The current time on the monotonic clock and the wall clock. `dump` needs both to print expiry times as dates.
    pub now_mono_ms: u64,
    pub now_wall: WallMs,
    pub fsync_threshold_exceed_count: u64,
    /// The recent history of the tree's digest, as (zxid, digest), oldest first. `hash` prints it.
    pub digests: Vec<(Zxid, i64)>,
    pub trace_mask: i64,
    pub enforces_quotas: bool,
    /// The last request for a snapshot at the admin port was refused, not long ago.
    pub has_refused_snapshot: bool,
    /// Filled for `Metrics`: the limits (-1 if unset) and the usage of each quota.
    pub quotas: Vec<QuotaReport>,
    /// Filled for `Metrics`.
    pub metrics: Option<Box<Metrics>>,
}

/// A member's view of its ensemble (parity FL-50, FL-53, FL-54).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberReport {
    /// The server is about to stop, and takes no new clients.
    pub is_leaving: bool,
    pub me: ServerId,
    /// The members as they are now, in the text of `/zookeeper/config`.
    pub view: String,
    /// `following - broadcast` and the like.
    pub peer_state: &'static str,
    pub epoch: i64,
    /// The number of voters.
    pub quorum_size: u64,
    /// The last elections, the oldest first.
    pub elections: Arc<Vec<ElectionReport>>,
    /// The last [`SIGHTINGS_KEPT`], in the order in which they were recorded.
    pub sightings: Arc<Vec<Sighting>>,
    /// The server that this one learns from: the leader, or an observer's master.
    pub leader: Option<ServerId>,
    /// Observers that learn from this follower and are up to date; `None` if it serves none.
    pub observers: Option<u64>,
    /// Filled for `Observers`.
    pub observer_links: Vec<ObserverLink>,
    /// This member is an observer.
    pub observes: bool,
    /// The sessions with their timeouts in milliseconds. Filled for `Dump`, except on the leader.
    pub sessions: Vec<(SessionId, i32)>,
    /// Filled on a leader.
    pub leading: Option<LeadingReport>,
    /// A problem that makes this member unreliable, even if it leads or follows.
    pub trouble: Option<&'static str>,
    /// Set if this follower has applied transactions that are not on its own disk yet. Holds the last zxid on disk.
    pub disk_lags_at: Option<Zxid>,
    /// Why this member is in no quorum, in the words of its log.
    pub no_quorum_reason: Option<String>,
    /// During an election: the voters that answer, but have no data to vote with.
    pub voters_without_data: Vec<ServerId>,
    /// The members whose last votes showed the identity of another ensemble.
    pub foreign_members: Vec<ServerId>,
    /// The members that keep rejoining this server.
    pub flapping_learners: Vec<ServerId>,
    /// On a leader: the round trip to each learner.
    pub round_trips_us: Vec<(ServerId, u64)>,
    /// On a leader: the voters that follow it, with each address at which it cannot connect to them.
    pub undialable_voters: Vec<(ServerId, String)>,
    /// Set while this member refuses its leader, because the leader lacks these writes.
    pub missing_writes: Option<MissingWrites>,
}

/// Committed transactions that a member has, and that the leader of its ensemble lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissingWrites {
    /// The zxid before the first write that was found missing.
    pub after: Zxid,
    /// The member's last commit.
    pub through: Zxid,
}

impl std::fmt::Display for MissingWrites {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the writes after zxid {}, up to {}", self.after, self.through)
    }
}

pub const SIGHTINGS_KEPT: usize = 128;

/// What a member has noticed about another member, or about the list of members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sighting {
    pub at: WallMs,
    pub member: ServerId,
    pub seen: Seen,
    /// The member that noticed a loss was an established leader. Any other member may itself have been cut off.
    pub is_leading: bool,
}

/// Consoles exchange this as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Seen {
    /// The time is that of the last contact.
    Lost,
    /// It does not answer, and nobody knows since when.
    Missing,
    /// It is back in sync.
    Joined,
    /// With its new `server.N` line.
    Added(String),
    Changed(String),
    Removed,
    /// The whole list that was in force until then. The member is the one that records it.
    ListReplaced(String),
    /// The recording member itself did not run for so many milliseconds.
    Paused(u64),
}

/// An election, as one member saw it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ElectionReport {
    pub began: WallMs,
    /// Why this member's role ended.
    pub cause: Box<str>,
    pub kind: ElectionKind,
    /// The leader until then.
    pub former: Option<ServerId>,
    /// `None` while the election goes on.
    pub elected: Option<Elected>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionKind {
    /// The server has started, or has lost its role.
    Unplanned,
    Handover,
    Restore,
}

/// The result of an election.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Elected {
    pub epoch: i64,
    pub leader: ServerId,
    /// How long this member was without a leader.
    pub took_ms: u64,
}

impl MemberReport {
    /// Whether it leads a quorum, or has caught up with such a leader.
    pub fn is_in_quorum(&self) -> bool {
        self.peer_state.ends_with("broadcast")
    }
}

/// The link of an observer that learns from this server, with its packet counts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObserverLink {
    pub server: ServerId,
    pub peer: SocketAddr,
    pub established: WallMs,
    /// Packets that wait until the observer has been synchronized.
    pub queued_count: usize,
    pub queued_bytes: usize,
    pub received_count: u64,
    pub sent_count: u64,
    pub request_count: u64,
}

/// A leader's view of its learners and proposals.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeadingReport {
    pub learners: Vec<LearnerState>,
    /// Syncs of learners' clients that wait for earlier proposals to commit.
    pub pending_syncs: u64,
    /// The time since a quorum acknowledged NEWLEADER; 0 before.
    pub uptime_ms: u64,
    /// Bytes of a proposal's transaction.
    pub proposal_sizes: Sizes,
}

/// One learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LearnerState {
    pub server: ServerId,
    /// The learner is a voter in the current configuration.
    pub votes: bool,
    /// The learner follows as an observer.
    pub observes: bool,
    /// The learner serves, is not silent, and has acknowledged all that was proposed a second ago.
    pub synced: bool,
}

/// The result of a survey.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub shards: Vec<ShardReport>,
    pub replica: ReplicaReport,
}

impl Report {
    /// Whether a shard has left out its list of watches, because the list did not fit into the client memory.
    /// Such a shard reports a nonzero number of watches, but no paths.
    pub fn is_too_long(&self) -> bool {
        self.shards.iter().any(|it| it.watch_pairs > 0 && it.watches.is_empty() && it.watched_paths.is_empty())
    }
}
