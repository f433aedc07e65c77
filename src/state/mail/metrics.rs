//! Counters and summaries under ZooKeeper's names (parity section 9.2), as plain data.
//!
//! Each shard and the replica update their own [`Metrics`], without synchronization. For `mntr` or a Prometheus scrape,
//! copies are collected and merged. Apache's metrics that do not apply here are exported as 0, so that dashboards still
//! find them.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{ServerId, SplitMix64, limits, path};
use ringkeeper_wire::codec::extension::Extension;

use super::{Latencies, Spread};

const UNUSED: &str = "always 0; exported for compatibility with Apache ZooKeeper";

macro_rules! family {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal: $help:expr,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $name { $($variant,)* }

        impl $name {
            pub const ALL: &'static [$name] = &[$($name::$variant,)*];
            pub const COUNT: usize = Self::ALL.len();

            /// The name without `zk_`.
            pub fn name(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }

            /// The help text: what the metric counts or measures, in one line.
            pub fn help(self) -> &'static str {
                match self { $($name::$variant => $help,)* }
            }
        }
    };
}

family! {
/// Counters, which only rise until `srst` clears them.
Counter {
    SnapshotErrorCount = "snapshot_error_count": "snapshots that could not be written or failed verification",
    SnapshotRateLimitedCount = "snapshot_rate_limited_count": "snapshot commands rejected by the rate limit",
    RestoreErrorCount = "restore_error_count": "restore commands that failed",
    RestoreRateLimitedCount = "restore_rate_limited_count": "restore commands rejected by the rate limit",
    BytesReceivedCount = "bytes_received_count": "bytes received from clients",
    LargeRequestsRejected = "large_requests_rejected": "requests rejected because of their size",
    ResponseBytes = "response_bytes": "bytes of replies sent to clients",
    WatchBytes = "watch_bytes": "bytes of watch events sent to clients",
    ConnectionRequestCount = "connection_request_count": "connect requests from clients, for new or existing sessions",
    ConnectionRejected = "connection_rejected": "connections refused by maxClientCnxns, maxCnxns, the connection throttle or a lack of file descriptors, or dropped while too many clients were connecting",
    RevalidateCount = "revalidate_count": "leader: session revalidations requested by followers and observers",
    ConnectionDropCount = "connection_drop_count": "connections closed by the client or lost in the network",
    ConnectionRevalidateCount = "connection_revalidate_count": "connect requests that resume an existing session",
    SessionlessConnectionsExpired = "sessionless_connections_expired": "connections closed because they opened no session before the timeout",
    UnsuccessfulHandshake = "unsuccessful_handshake": "client handshakes that failed",
    InsecureAdminCount = "insecure_admin_count": "plaintext connections to an admin port that also accepts TLS",
    TlsHandshakeExceeded = "tls_handshake_exceeded": "client TLS handshakes refused or abandoned because too many were waiting",
    CnxnClosedWithoutZkServerRunning = "cnxn_closed_without_zk_server_running": "TLS connections closed by netty.server.earlyDropSecureConnectionHandshakes",
    StaleSessionsExpired = "stale_sessions_expired": "expired sessions; only the leader counts global sessions",
    StaleRequests = "stale_requests": UNUSED,
    StaleRequestsDropped = "stale_requests_dropped": UNUSED,
    StaleReplies = "stale_replies": "replies discarded because the client had disconnected",
    EnsembleAuthSuccess = "ensemble_auth_success": "ensemble auth requests with this ensemble's name",
    EnsembleAuthFail = "ensemble_auth_fail": "ensemble auth requests with another ensemble's name",
    EnsembleAuthSkip = "ensemble_auth_skip": "ensemble auth requests whose name was not checked",
    AddDeadWatcherStallTime = "add_dead_watcher_stall_time": UNUSED,
    DeadWatchersQueued = "dead_watchers_queued": UNUSED,
    DeadWatchersCleared = "dead_watchers_cleared": UNUSED,
    ResponsePacketCacheHits = "response_packet_cache_hits": UNUSED,
    ResponsePacketCacheMisses = "response_packet_cache_misses": UNUSED,
    ResponsePacketGetChildrenCacheHits = "response_packet_get_children_cache_hits": UNUSED,
    ResponsePacketGetChildrenCacheMisses = "response_packet_get_children_cache_misses": UNUSED,
    ThrottledOps = "throttled_ops": "requests rejected after waiting too long at the request throttle",
    RequestThrottleWaitCount = "request_throttle_wait_count": "times that the request throttle delayed a request",
    PrepProcessorRequestQueued = "prep_processor_request_queued": "client requests passed to the replication core",
    OutstandingChangesQueued = "outstanding_changes_queued": UNUSED,
    OutstandingChangesRemoved = "outstanding_changes_removed": UNUSED,
    SyncProcessorRequestQueued = "sync_processor_request_queued": "transactions written to the journal",
    RequestCommitQueued = "request_commit_queued": "requests that waited for a commit",
    SkipLearnerRequestToNextProcessorCount = "skip_learner_request_to_next_processor_count": UNUSED,
    RequestsNotForwardedToCommitProcessor = "requests_not_forwarded_to_commit_processor": UNUSED,
    CommitCount = "commit_count": "leader: committed transactions",
    LearnerProposalReceivedCount = "learner_proposal_received_count": "follower: proposals received",
    LearnerCommitReceivedCount = "learner_commit_received_count": "follower: commits received",
    ProposalCount = "proposal_count": "leader: transactions proposed",
    QuitLeadingDueToDisloyalVoter = "quit_leading_due_to_disloyal_voter": "times that this server stepped down because its voters chose another leader",
    LookingCount = "looking_count": "times that this server entered a leader election",
    DiffCount = "diff_count": "followers and observers synchronized by sending the missing transactions (DIFF)",
    SnapCount = "snap_count": "followers and observers synchronized by sending a snapshot (SNAP)",
    UnrecoverableErrorCount = "unrecoverable_error_count": "always 0 in a scrape, because the server exits at such an error",
    DigestMismatchesCount = "digest_mismatches_count": "times that this server's data digest differed from the leader's",
    TtlNodeDeletedCount = "ttl_node_deleted_count": "TTL znodes deleted",
    TtlNodeCreatedCount = "ttl_node_created_count": "TTL znodes created",
    OpCountTotal = "op_count_total": "requests of all kinds",
    OpCountAddWatch = "op_count_add_watch": "addWatch requests",
    OpCountCheck = "op_count_check": "always 0, because a check is valid only inside a multi",
    OpCountCheckWatches = "op_count_check_watches": "checkWatches requests",
    OpCountCloseSession = "op_count_close_session": "closeSession requests",
    OpCountCreate = "op_count_create": "create requests",
    OpCountCreateSession = "op_count_create_session": "createSession requests",
    OpCountDelete = "op_count_delete": "delete requests",
    OpCountExists = "op_count_exists": "exists requests",
    OpCountGetAcl = "op_count_get_acl": "getACL requests",
    OpCountGetAllChildrenNumber = "op_count_get_all_children_number": "getAllChildrenNumber requests",
    OpCountGetChildren = "op_count_get_children": "getChildren requests",
    OpCountGetData = "op_count_get_data": "getData requests",
    OpCountGetEphemerals = "op_count_get_ephemerals": "getEphemerals requests",
    OpCountMulti = "op_count_multi": "multi requests",
    OpCountMultiRead = "op_count_multi_read": "multiRead requests",
    OpCountPing = "op_count_ping": "ping requests",
    OpCountReconfig = "op_count_reconfig": "reconfig requests",
    OpCountRemoveWatches = "op_count_remove_watches": "removeWatches requests",
    OpCountSetAcl = "op_count_set_acl": "setACL requests",
    OpCountSetData = "op_count_set_data": "setData requests",
    OpCountSetWatches = "op_count_set_watches": "setWatches requests",
    OpCountSync = "op_count_sync": "sync requests",
    OpCountWhoAmI = "op_count_who_am_i": "whoAmI requests",
}}

family! {
/// Counters of how often clients reached one of this server's limits. ZooKeeper has none of them.
Limit {
    Turn = "limit_turn": "times that a client used up its share of a shard's time and had to yield",
    Multi = "limit_multi": "multi requests rejected for too many operations",
    MultiRead = "limit_multi_read": "multiRead requests that exceeded a limit",
    ClientMemory = "limit_client_memory": "client connections reset to stay within the client memory limit",
    Watches = "limit_watches": "watches rejected by the watch limit",
    Identities = "limit_identities": "auth identities rejected by the limit per connection",
    HttpConnections = "limit_http_connections": "HTTP connections closed or refused at the connection limit",
    Surveys = "limit_surveys": "four-letter words delayed so that several could share one report",
}}

family! {
/// Counters for features that ZooKeeper does not have. Operations in a multi count too.
Extra {
    FilteredList = "op_count_filtered_list": "FilteredList operations (ClickHouse Keeper opcode 500)",
    CheckNotExists = "op_count_check_not_exists": "CheckNotExists operations (ClickHouse Keeper opcode 501)",
    CreateIfNotExists = "op_count_create_if_not_exists": "CreateIfNotExists operations (ClickHouse Keeper opcode 502)",
    RemoveRecursive = "op_count_remove_recursive": "RemoveRecursive operations (ClickHouse Keeper opcode 503)",
    CheckStat = "op_count_check_stat": "CheckStat operations (ClickHouse Keeper opcode 504)",
    TryRemove = "op_count_try_remove": "TryRemove operations (ClickHouse Keeper opcode 505)",
    ListWithData = "op_count_list_with_data": "ListWithData operations (ClickHouse Keeper opcode 506)",
    ListRecursive = "op_count_list_recursive": "ListRecursive operations (ClickHouse Keeper opcode 507)",
    ListWithOptions = "op_count_list_with_options": "ListWithOptions operations (ClickHouse Keeper opcode 508)",
    ChildrenPage = "op_count_children_page": "paged child listing requests",
    WideConnections = "xid64_connection_count": "connect requests that ask for 64-bit xids",
    ReadBarriers = "read_barrier_count": "quorum round trips for linearizable reads",
    AccessRefusals = "access_refusal_count": "requests, watch events and logins that the access rules refused, or would refuse in report mode",
    ElectionsHeld = "elections_held_count": "elections during which this member kept its clients connected",
}}

impl From<Extension> for Extra {
    fn from(extension: Extension) -> Extra {
        match extension {
            Extension::FilteredList => Extra::FilteredList,
            Extension::CheckNotExists => Extra::CheckNotExists,
            Extension::CreateIfNotExists => Extra::CreateIfNotExists,
            Extension::RemoveRecursive => Extra::RemoveRecursive,
            Extension::CheckStat => Extra::CheckStat,
            Extension::TryRemove => Extra::TryRemove,
            Extension::ListWithData => Extra::ListWithData,
            Extension::ListRecursive => Extra::ListRecursive,
            Extension::ListWithOptions => Extra::ListWithOptions,
            Extension::ChildrenPage => Extra::ChildrenPage,
        }
    }
}

family! {
/// Summaries of count, sum, smallest and largest. Times are milliseconds.
Basic {
    Fsynctime = "fsynctime": "time to write and fsync one journal batch, ms",
    Snapshottime = "snapshottime": "time to write a snapshot, ms",
    RestoreTime = "restore_time": "duration of a restore command, ms",
    Dbinittime = "dbinittime": "time to load all data at startup, ms",
    StartupTxnsLoaded = "startup_txns_loaded": "transactions replayed at startup",
    StartupTxnsLoadTime = "startup_txns_load_time": "time to replay the journal at startup, ms",
    StartupSnapLoadTime = "startup_snap_load_time": "time to load the snapshot at startup, ms",
    NettyQueuedBufferCapacity = "netty_queued_buffer_capacity": UNUSED,
    ConnectionTokenDeficit = "connection_token_deficit": "tokens missing from the connection throttle's bucket at a connect request",
    SocketClosingTime = "socket_closing_time": UNUSED,
    NodeCreatedWatchCount = "node_created_watch_count": "watchers notified per NodeCreated event",
    NodeDeletedWatchCount = "node_deleted_watch_count": "watchers notified per NodeDeleted event",
    NodeChangedWatchCount = "node_changed_watch_count": "watchers notified per NodeDataChanged event",
    NodeChildrenWatchCount = "node_children_watch_count": "watchers notified per NodeChildrenChanged event",
    PrepProcessorQueueSize = "prep_processor_queue_size": UNUSED,
    PrepProcessTime = "prep_process_time": UNUSED,
    ProposalProcessTime = "proposal_process_time": UNUSED,
    SyncProcessorQueueSize = "sync_processor_queue_size": "transactions queued when a journal write begins",
    SyncProcessTime = "sync_process_time": "time to write and fsync one journal batch, ms",
    SyncProcessorBatchSize = "sync_processor_batch_size": "transactions per journal batch",
    RequestsInSessionQueue = "requests_in_session_queue": UNUSED,
    PendingSessionQueueSize = "pending_session_queue_size": UNUSED,
    ReadsAfterWriteInSessionQueue = "reads_after_write_in_session_queue": "reads that waited for an earlier write of the same session",
    ReadsIssuedFromSessionQueue = "reads_issued_from_session_queue": UNUSED,
    SessionQueuesDrained = "session_queues_drained": UNUSED,
    TimeWaitingEmptyPoolInCommitProcessorReadMs = "time_waiting_empty_pool_in_commit_processor_read_ms": UNUSED,
    WriteBatchTimeInCommitProcessor = "write_batch_time_in_commit_processor": UNUSED,
    ConcurrentRequestProcessingInCommitProcessor = "concurrent_request_processing_in_commit_processor": UNUSED,
    ReadCommitProcReqQueued = "read_commit_proc_req_queued": UNUSED,
    WriteCommitProcReqQueued = "write_commit_proc_req_queued": UNUSED,
    CommitCommitProcReqQueued = "commit_commit_proc_req_queued": UNUSED,
    ReadCommitProcIssued = "read_commit_proc_issued": UNUSED,
    WriteCommitProcIssued = "write_commit_proc_issued": UNUSED,
    CommitProcessTime = "commit_process_time": UNUSED,
    LearnerRequestProcessorQueueSize = "learner_request_processor_queue_size": UNUSED,
    FollowerSyncTime = "follower_sync_time": "time for a follower to synchronize with its leader, ms",
    ObserverSyncTime = "observer_sync_time": "time for an observer to synchronize, ms",
    ElectionTime = "election_time": "duration of a leader election, ms",
    InflightSnapCount = "inflight_snap_count": "snapshot transfers (SNAP) in progress when another begins",
    InflightDiffCount = "inflight_diff_count": "transaction transfers (DIFF) in progress when another begins",
    UnavailableTime = "unavailable_time": "time without service before this server joined a new epoch, ms",
    LeaderUnavailableTime = "leader_unavailable_time": "time without service before this server began to lead, ms",
}}

family! {
/// Summaries with percentiles. Times are milliseconds.
Advanced {
    Readlatency = "readlatency": "read latency from request to reply, ms",
    Updatelatency = "updatelatency": "write latency from request to reply, ms",
    PropagationLatency = "propagation_latency": "time from queueing a journal batch's first transaction until the batch is on disk, ms",
    CloseSessionPrepTime = "close_session_prep_time": UNUSED,
    DeadWatchersCleanerLatency = "dead_watchers_cleaner_latency": UNUSED,
    RequestThrottleQueueTimeMs = "request_throttle_queue_time_ms": "time that a request waited at the request throttle, ms",
    PrepProcessorQueueTimeMs = "prep_processor_queue_time_ms": UNUSED,
    SyncProcessorQueueAndFlushTimeMs = "sync_processor_queue_and_flush_time_ms": "queue time plus write and fsync time of a journal batch, ms",
    SyncProcessorQueueTimeMs = "sync_processor_queue_time_ms": "time that a journal batch was queued before its write, ms",
    SyncProcessorQueueFlushTimeMs = "sync_processor_queue_flush_time_ms": "time to write and fsync one journal batch, ms",
    ReadCommitprocTimeMs = "read_commitproc_time_ms": "time that a read waited for an earlier write of the same session, ms",
    WriteCommitprocTimeMs = "write_commitproc_time_ms": "time that a write waited for its commit, ms",
    LocalWriteCommittedTimeMs = "local_write_committed_time_ms": "time from receiving a write from a client until its commit, ms",
    ServerWriteCommittedTimeMs = "server_write_committed_time_ms": UNUSED,
    ReadFinalProcTimeMs = "read_final_proc_time_ms": UNUSED,
    WriteFinalProcTimeMs = "write_final_proc_time_ms": UNUSED,
    OmProposalProcessTimeMs = "om_proposal_process_time_ms": UNUSED,
    OmCommitProcessTimeMs = "om_commit_process_time_ms": UNUSED,
    ProposalLatency = "proposal_latency": UNUSED,
    ProposalAckCreationLatency = "proposal_ack_creation_latency": UNUSED,
    CommitPropagationLatency = "commit_propagation_latency": UNUSED,
    QuorumAckLatency = "quorum_ack_latency": "leader: time until a quorum acknowledges a proposal, ms; sampled",
    JvmPauseTimeMs = "jvm_pause_time_ms": UNUSED,
}}

/// Count, sum, smallest, largest.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    pub count: u64,
    pub sum: u64,
    min: u64,
    max: u64,
}

impl Summary {
    #[inline]
    pub fn add(&mut self, value: u64) {
        self.add_many(value, 1);
    }

    /// Adds the same value `count` times. `count` must not be 0.
    #[inline]
    pub fn add_many(&mut self, value: u64, count: u64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = self.max.max(value);
        self.count += count;
        self.sum = self.sum.saturating_add(value.saturating_mul(count));
    }

    pub fn merge(&mut self, other: &Summary) {
        if other.count == 0 {
            return;
        }
        self.min = if self.count == 0 { other.min } else { self.min.min(other.min) };
        self.max = self.max.max(other.max);
        self.count += other.count;
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// 0 when nothing was added.
    pub fn min(&self) -> u64 {
        self.min
    }

    /// 0 when nothing was added.
    pub fn max(&self) -> u64 {
        self.max
    }

    /// Rounded half up to four decimals; 0 when nothing was added (parity FL-60).
    pub fn average(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        (self.sum as f64 / self.count as f64 * 10_000.0).round() / 10_000.0
    }
}

/// A [`Summary`] with a uniform random sample of its values, from which percentiles are estimated.
#[derive(Clone, Debug)]
pub struct Sampled {
    pub summary: Summary,
    /// A histogram of all values.
    pub spread: Spread,
    samples: Vec<u64>,
    /// The number, counted from 1, of the next value that enters the sample. The values before it are skipped.
    next: u64,
    rng: SplitMix64,
}

impl Default for Sampled {
    fn default() -> Sampled {
        Sampled {
            summary: Summary::default(),
            spread: Spread::default(),
            samples: Vec::new(),
            next: 1,
            rng: SplitMix64(0),
        }
    }
}

impl Sampled {
    /// The size of the sample. ZK: AvgMinMaxPercentileCounter's reservoir.
    pub(crate) const SAMPLES_MAX: usize = 4096;

    #[inline]
    pub fn add(&mut self, value: u64) {
        self.add_many(value, 1);
    }

    #[inline(always)]
    fn add_many(&mut self, value: u64, count: u64) {
        self.summary.add_many(value, count);
        self.spread.add_many(value, count);
        if self.summary.count >= self.next {
            self.keep(value);
        }
    }

    /// Reservoir sampling: value number n replaces a sample with probability `SAMPLES_MAX / n`. Instead of deciding for
    /// each value, this draws the distance to the next replacement. The seed is fixed, because the state machine must
    /// be deterministic.
    #[cold]
    fn keep(&mut self, value: u64) {
        const PLACES: u64 = Sampled::SAMPLES_MAX as u64;
        while self.next <= self.summary.count {
            if self.samples.len() < Self::SAMPLES_MAX {
                self.samples.push(value);
                self.next += 1;
                continue;
            }
            let random = self.rng.next_u64();
            // One random number supplies three: the sample to replace, and the two numbers used below.
            let (place, rounding, fraction) = (random % PLACES, random / PLACES % PLACES, random >> 32);
            self.samples[place as usize] = value;
            // Choose how many values to skip. After 40,960 values, for example, one in ten must be kept, so nine are
            // skipped on average. That mean is `(next - PLACES) / PLACES`. It is multiplied by a random factor from 0
            // to 2 (`fraction / 2^31`). `rounding` rounds the division up or down at random, to avoid a bias.
            let passed_over = ((u128::from(self.next - PLACES) * u128::from(fraction)) >> 31) as u64;
            self.next += 1 + (passed_over + rounding) / PLACES;
        }
    }

    /// The estimated quantiles `at` (each in 0..=1) over several cores' samples; 0 when there are none.
    ///
    /// A sample stands for `count / samples` values of its own core, so a busy core weighs more.
    pub fn quantiles<const N: usize>(parts: &[&Sampled], at: [f64; N]) -> [u64; N] {
        let mut weighted: Vec<(u64, f64)> = Vec::new();
        for part in parts {
            let weight = part.summary.count as f64 / part.samples.len().max(1) as f64;
            weighted.extend(part.samples.iter().map(|value| (*value, weight)));
        }
        weighted.sort_unstable_by_key(|(value, _)| *value);
        let total: f64 = weighted.iter().map(|(_, weight)| weight).sum();
        at.map(|quantile| {
            let mut passed = 0.0;
            for (value, weight) in &weighted {
                passed += weight;
                if passed >= quantile * total {
                    return *value;
                }
            }
            weighted.last().map_or(0, |(value, _)| *value)
        })
    }
}

/// The name under which a new namespace is counted, if `count` namespaces exist already. The number of namespaces and
/// the length of their names are limited, because clients choose the names and `mntr` prints them all.
pub fn counted_as(namespace: &str, count: usize) -> &str {
    const OTHERS: &str = "_others_";
    // The last entry is reserved for `OTHERS`.
    let has_own_entry = namespace.len() <= limits::NAMESPACE_BYTES_MAX && count + 1 < limits::NAMESPACES_MAX;
    if has_own_entry { namespace } else { OTHERS }
}

/// One summary per *namespace*, which is the first component of a path (parity FL-59).
///
/// The web console also uses this to find busy paths. It calls [`Namespaces::sample`], and the next few paths are then
/// recorded as samples.
#[derive(Clone, Debug, Default)]
pub struct Namespaces {
    /// Sorted by name.
    entries: Vec<(Box<str>, Summary)>,
    /// The index of the most recently used entry. `usize::MAX` while sampling.
    last: usize,
    /// The prefix `/name/` of that entry, if it fits into 16 bytes.
    last_prefix: Option<Prefix>,
    /// How many more paths the console wants as samples.
    wanted: usize,
    /// The value that was added with the last sampled path.
    sampled_value: u64,
}

/// Up to 16 bytes that are compared with the front of a path in one step.
#[derive(Clone, Copy, Debug)]
struct Prefix {
    bytes: u128,
    mask: u128,
}

impl Prefix {
    fn of_namespace(name: &str) -> Option<Prefix> {
        let mut bytes = [0; 16];
        let [first, middle @ .., last] = bytes.get_mut(..name.len() + 2)? else { return None };
        (*first, *last) = (b'/', b'/');
        middle.copy_from_slice(name.as_bytes());
        Some(Prefix { bytes: u128::from_le_bytes(bytes), mask: u128::MAX >> (8 * (14 - name.len())) })
    }

    /// Whether `path` starts with this prefix. Always false for a path of less than 16 bytes.
    #[inline]
    fn begins(self, path: &[u8]) -> bool {
        path.first_chunk().is_some_and(|front| u128::from_le_bytes(*front) & self.mask == self.bytes)
    }
}

impl Namespaces {
    /// Adds `value` to the summary of the path's namespace. Consecutive requests usually share a namespace, so the last
    /// entry is tried first. The root is in no namespace.
    ///
    /// Returns whether the caller should record the path as a sample. While samples are wanted, `last` is out of range.
    /// Every call then reaches `add_slowly`, so only that function has to check `wanted`.
    #[inline(always)]
    pub fn add(&mut self, path: &[u8], value: u64) -> bool {
        match self.entries.get_mut(self.last) {
            Some((_, summary)) if self.last_prefix.is_some_and(|prefix| prefix.begins(path)) => summary.add(value),
            Some((name, summary)) if path::is_in_namespace(path, name) => summary.add(value),
            _ => return self.add_slowly(path, value),
        }
        false
    }

    #[inline(never)]
    fn add_slowly(&mut self, path: &[u8], value: u64) -> bool {
        self.add_elsewhere(path::namespace(str::from_utf8(path).unwrap_or_default()), value);
        if self.wanted == 0 {
            return false;
        }
        (self.wanted, self.last, self.sampled_value) = (self.wanted - 1, usize::MAX, value);
        path.len() <= limits::CONSOLE_PATH_BYTES_MAX
    }

    /// The value of the last sample. It is kept here so that the fast path need not keep it in a register.
    pub fn sampled_value(&self) -> u64 {
        self.sampled_value
    }

    /// The next `count` paths are wanted as samples. Returns how many paths have been counted so far.
    pub fn sample(&mut self, count: usize) -> u64 {
        (self.wanted, self.last) = (count, usize::MAX);
        self.entries.iter().map(|(_, summary)| summary.count).sum()
    }

    /// Adds `value` to a namespace's entry, which is created if necessary and becomes `last`.
    fn add_elsewhere(&mut self, namespace: &str, value: u64) {
        if namespace.is_empty() {
            return;
        }
        match self.entries.binary_search_by(|(name, _)| (**name).cmp(namespace)) {
            Ok(at) => self.last = at,
            Err(at) => {
                let name = counted_as(namespace, self.entries.len());
                if name != namespace {
                    return self.add_elsewhere(name, value);
                }
                self.entries.insert(at, (namespace.into(), Summary::default()));
                self.last = at;
            }
        }
        self.last_prefix = Prefix::of_namespace(namespace);
        self.entries[self.last].1.add(value);
    }

    fn merge(&mut self, other: &Namespaces) {
        for (name, summary) in &other.entries {
            match self.entries.binary_search_by(|(known, _)| known.cmp(name)) {
                Ok(at) => self.entries[at].1.merge(summary),
                Err(at) => self.entries.insert(at, (name.clone(), *summary)),
            }
        }
    }

    /// Keeps the namespaces and resets their summaries.
    fn zeroed(mut self) -> Namespaces {
        self.entries.iter_mut().for_each(|(_, summary)| *summary = Summary::default());
        self
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Summary)> {
        self.entries.iter().map(|(name, summary)| (&**name, summary))
    }
}

/// A leader's measurements of one follower, each as a summary and a histogram.
#[derive(Clone, Debug, Default)]
pub struct Follower {
    /// How long the follower took to acknowledge a proposal.
    pub ack_ms: (Summary, Spread),
    /// How many proposals it still had to acknowledge.
    pub behind: (Summary, Spread),
}

/// The metrics of one core.
#[derive(Clone, Debug)]
pub struct Metrics {
    counters: [u64; Counter::COUNT],
    limits: [u64; Limit::COUNT],
    extras: [u64; Extra::COUNT],
    basic: [Summary; Basic::COUNT],
    /// A histogram for each summary in `basic`.
    basic_spreads: Box<[Spread; Basic::COUNT]>,
    advanced: Vec<Sampled>,
    pub followers: BTreeMap<ServerId, Follower>,
    /// The sum of all that `srst` has cleared. Prometheus still counts it.
    pub cleared: Option<std::sync::Arc<Metrics>>,
    pub read_per_namespace: Namespaces,
    pub write_per_namespace: Namespaces,
    /// Samples of the paths that were read.
    pub read_paths: Vec<Box<str>>,
    /// The size of each read in `read_paths`.
    read_bytes: Vec<u64>,
    /// quota_exceeded_error_per_namespace.
    pub quota_exceeded: BTreeMap<Box<str>, u64>,
    /// Only the replica fills these.
    pub latencies: Box<Latencies>,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            counters: [0; Counter::COUNT],
            limits: [0; Limit::COUNT],
            extras: [0; Extra::COUNT],
            basic: [Summary::default(); Basic::COUNT],
            basic_spreads: Box::new(std::array::from_fn(|_| Spread::default())),
            followers: BTreeMap::new(),
            cleared: None,
            advanced: vec![Sampled::default(); Advanced::COUNT],
            read_per_namespace: Namespaces::default(),
            write_per_namespace: Namespaces::default(),
            read_paths: Vec::new(),
            read_bytes: Vec::new(),
            quota_exceeded: BTreeMap::new(),
            latencies: Box::default(),
        }
    }
}

impl Metrics {
    #[inline]
    pub fn count(&mut self, counter: Counter) {
        self.counters[counter as usize] += 1;
    }

    #[inline]
    pub fn count_by(&mut self, counter: Counter, by: u64) {
        self.counters[counter as usize] = self.counters[counter as usize].saturating_add(by);
    }

    /// Keeps a path that [`Namespaces::add`] wants as a sample.
    #[cold]
    pub fn sample_read(&mut self, path: &str) {
        self.read_paths.push(path.into());
        self.read_bytes.push(self.read_per_namespace.sampled_value);
    }

    /// The path and the bytes of each sampled read.
    pub fn take_read_samples(&mut self) -> impl Iterator<Item = (Box<str>, u64)> {
        self.read_paths.drain(..).zip(self.read_bytes.drain(..))
    }

    /// Counts that a client has reached this limit.
    pub fn meet(&mut self, limit: Limit) {
        self.limits[limit as usize] += 1;
    }

    pub fn count_extra_by(&mut self, extra: Extra, count: u64) {
        self.extras[extra as usize] += count;
    }

    pub fn count_extra(&mut self, extra: impl Into<Extra>) {
        self.extras[extra.into() as usize] += 1;
    }

    pub fn extra(&self, extra: Extra) -> u64 {
        self.extras[extra as usize]
    }

    #[inline]
    pub fn add(&mut self, basic: Basic, value: u64) {
        self.basic[basic as usize].add(value);
        self.basic_spreads[basic as usize].add(value);
    }

    /// Records a voter's acknowledgement. `behind` is the number of later proposals that it has not acknowledged.
    pub fn acknowledged(&mut self, voter: ServerId, took_ms: u64, behind: u64) {
        let follower = self.followers.entry(voter).or_default();
        for ((summary, spread), value) in [(&mut follower.ack_ms, took_ms), (&mut follower.behind, behind)] {
            summary.add(value);
            spread.add(value);
        }
    }

    #[inline]
    pub fn sample(&mut self, advanced: Advanced, value: u64) {
        self.sample_many(advanced, value, 1);
    }

    /// Adds the same value `count` times. `count` must not be 0.
    #[inline(always)]
    pub fn sample_many(&mut self, advanced: Advanced, value: u64, count: u64) {
        self.advanced[advanced as usize].add_many(value, count);
    }

    /// Counts a write in `namespace` that a quota has rejected.
    pub fn quota_exceeded(&mut self, namespace: &str) {
        let is_known = self.quota_exceeded.contains_key(namespace);
        let name = if is_known { namespace } else { counted_as(namespace, self.quota_exceeded.len()) };
        *self.quota_exceeded.entry(name.into()).or_default() += 1;
    }

    pub fn counter(&self, counter: Counter) -> u64 {
        self.counters[counter as usize]
    }

    /// How often clients have reached this limit.
    pub fn met(&self, limit: Limit) -> u64 {
        self.limits[limit as usize]
    }

    pub fn basic(&self, basic: Basic) -> &Summary {
        &self.basic[basic as usize]
    }

    pub fn basic_spread(&self, basic: Basic) -> &Spread {
        &self.basic_spreads[basic as usize]
    }

    pub fn advanced(&self, advanced: Advanced) -> &Sampled {
        &self.advanced[advanced as usize]
    }

    /// Resets what `mntr` shows, for `srst` (parity FL-27).
    pub fn reset(&mut self) {
        let mut was = std::mem::take(self);
        let mut cleared = was.cleared.take().map(std::sync::Arc::unwrap_or_clone).unwrap_or_default();
        cleared.merge(&was);
        (self.cleared, self.followers, self.latencies) = (Some(cleared.into()), was.followers, was.latencies);
        // Known namespaces stay with a value of 0, as in Apache, so that dashboards keep finding them.
        self.read_per_namespace = was.read_per_namespace.zeroed();
        self.write_per_namespace = was.write_per_namespace.zeroed();
        self.quota_exceeded = was.quota_exceeded.into_keys().map(|key| (key, 0)).collect();
    }

    /// Adds the counters, summaries and histograms of `other`, but not its samples.
    fn merge(&mut self, other: &Metrics) {
        let counts = self.counters.iter_mut().chain(&mut self.limits).chain(&mut self.extras);
        for (count, more) in counts.zip(other.counters.iter().chain(&other.limits).chain(&other.extras)) {
            *count = count.saturating_add(*more);
        }
        self.basic.iter_mut().zip(&other.basic).for_each(|(summary, more)| summary.merge(more));
        self.basic_spreads.iter_mut().zip(&*other.basic_spreads).for_each(|(spread, more)| spread.merge(more));
        for (sampled, more) in self.advanced.iter_mut().zip(&other.advanced) {
            sampled.summary.merge(&more.summary);
            sampled.spread.merge(&more.spread);
        }
        self.read_per_namespace.merge(&other.read_per_namespace);
        self.write_per_namespace.merge(&other.write_per_namespace);
        for (namespace, count) in &other.quota_exceeded {
            *self.quota_exceeded.entry(namespace.clone()).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_families_as_zookeeper_has() {
        assert_eq!((Counter::COUNT, Basic::COUNT, Advanced::COUNT), (77, 42, 23));
    }

    #[test]
    fn clients_cannot_make_metrics_long() {
        let mut metrics = Metrics::default();
        let long = "x".repeat(100 * limits::NAMESPACE_BYTES_MAX);
        for number in 0..2000 {
            for name in [&format!("{number}"), &long] {
                metrics.read_per_namespace.add(name.as_bytes(), 1);
                metrics.quota_exceeded(name);
            }
        }
        let counted = metrics.read_per_namespace.iter().map(|(_, summary)| summary.count).sum::<u64>();
        assert_eq!((counted, metrics.quota_exceeded.values().sum::<u64>()), (4000, 4000));
        assert!(metrics.read_per_namespace.iter().count() <= limits::NAMESPACES_MAX);
        assert!(metrics.quota_exceeded.len() <= limits::NAMESPACES_MAX);
        assert!(metrics.quota_exceeded.keys().all(|name| name.len() <= limits::NAMESPACE_BYTES_MAX));
    }

    #[test]
    fn summaries_merge_as_if_one_core_had_seen_it_all() {
        let (mut all, mut left, mut right) = (Summary::default(), Summary::default(), Summary::default());
        for value in [5, 3, 9, 1] {
            all.add(value);
            if value > 4 { left.add(value) } else { right.add(value) }
        }
        left.merge(&right);
        left.merge(&Summary::default());
        assert_eq!(left, all);
        assert_eq!((all.min(), all.max(), all.average()), (1, 9, 4.5));
        assert_eq!(Summary::default().average(), 0.0);
    }

    #[test]
    fn percentiles_weigh_cores_by_what_they_saw() {
        let (mut busy, mut idle) = (Sampled::default(), Sampled::default());
        for value in 0..100_000u64 {
            busy.add(value % 100);
        }
        for _ in 0..100 {
            idle.add(1000);
        }
        let [p50, p95, p999] = Sampled::quantiles(&[&busy, &idle], [0.5, 0.95, 0.9999]);
        assert!((40..60).contains(&p50), "{p50}");
        assert!((90..100).contains(&p95), "{p95}");
        assert_eq!(p999, 1000);
        assert_eq!(Sampled::quantiles::<1>(&[], [0.5]), [0]);
    }

    #[test]
    fn a_namespace_is_not_taken_for_one_that_begins_like_it() {
        let mut namespaces = Namespaces::default();
        let names: Vec<String> = (1..20).map(|length| "n".repeat(length)).collect();
        for name in names.iter().chain(names.iter().rev()) {
            namespaces.add(format!("/{name}/and-a-long-name-below").as_bytes(), name.len() as u64);
        }
        assert!(
            namespaces
                .iter()
                .map(|(name, all)| (name, all.sum))
                .eq(names.iter().map(|it| (&**it, 2 * it.len() as u64)))
        );
    }

    #[test]
    fn values_that_come_together_weigh_as_much_as_single_ones() {
        let mut sampled = Sampled::default();
        for _ in 0..20_000 {
            sampled.add_many(5, 30);
            (0..10).for_each(|_| sampled.add(9));
        }
        let together = sampled.samples.iter().filter(|value| **value == 5).count();
        assert!((2900..3250).contains(&together), "{together}");
        assert_eq!((sampled.summary.count, sampled.summary.average()), (800_000, 6.0));
    }

    #[test]
    fn the_reservoir_keeps_late_values_too() {
        let mut sampled = Sampled::default();
        for value in 0..40_960u64 {
            sampled.add(value);
        }
        assert_eq!(sampled.samples.len(), Sampled::SAMPLES_MAX);
        let late = sampled.samples.iter().filter(|value| **value >= 20_480).count();
        assert!((1700..2400).contains(&late), "{late}");
    }
}
