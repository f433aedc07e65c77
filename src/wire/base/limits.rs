//! The server's main limits, and what happens at each. Relations between them are checked at compile time, at the foot
//! of this file.
//!
//! The list is not complete: many limits that concern one module are constants of that module, and those that an
//! operator can set are in the configuration.

/// The journal's unit of alignment: O_DIRECT on every common disk accepts it.
pub const BLOCK_BYTES: usize = 4096;

/// The largest journal batch, unless it has only one transaction. Further records wait for the next write.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// The longest request (`jute.maxbuffer`) that an operator may allow. A higher setting is lowered to this.
pub const FRAME_BYTES_MAX: usize = 60 << 20;

/// The most one transaction may take, whatever the configuration allows. A server refuses writes above
/// `replica::Settings::record_bytes_max`, which is lower.
pub const RECORD_BYTES_MAX: usize = 128 << 20;

/// A journal segment's size unless `preAllocSize` says otherwise.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The smallest segment that `preAllocSize` may ask for. A transaction that does not fit gets a longer segment.
pub const SEGMENT_BYTES_MIN: u64 = 2 * BATCH_BYTES_MAX as u64;

/// The largest segment that `preAllocSize` may ask for. Each segment is filled with zeros, and a start reads it into
/// memory as a whole. Longer files are still read.
pub const SEGMENT_BYTES_MAX: u64 = 128 << 20;

/// Requests a connection may have waiting behind its own writes before the shard stops reading from it.
pub const CONN_PENDING_MAX: usize = 4096;

/// Bytes of those requests, whatever their number.
pub const CONN_PENDING_BYTES_MAX: usize = 4 << 20;

/// Reply bytes a connection may leave unread before the shard stops serving its requests.
pub const CONN_OUTPUT_PAUSE_BYTES: usize = 1 << 20;

/// While a connection's requests are not being served, its input is still read into a buffer. The buffer may always
/// hold `READ_AHEAD_BYTES_MIN`. While client memory is available, it may grow to `READ_AHEAD_BYTES_MAX`.
pub const READ_AHEAD_BYTES_MIN: usize = 4 << 10;
pub const READ_AHEAD_BYTES_MAX: usize = 1 << 30;

/// Reply bytes (watch events included) after which a client that never reads is disconnected.
pub const CONN_OUTPUT_MAX_BYTES: usize = 64 << 20;

/// File descriptors that clients never get: the journal must be able to open its next segment.
pub const DESCRIPTORS_KEPT: u64 = 64;

/// Additional descriptors reserved for each executor: its rings, poller, timers and wake-up descriptor.
pub const EXECUTOR_DESCRIPTORS: usize = 10;

/// Reply bytes that are still sent when the server closes a connection. A connection with more unsent bytes is reset.
pub const LAST_OUTPUT_BYTES_MAX: usize = 1 << 20;

/// How long a closed connection's last replies may wait for its client to read them. It counts in `maxClientCnxns`
/// meanwhile.
pub const LINGER_MS: u64 = 5_000;

/// Unsent bytes of one shard's closed connections; beyond it the connection with the most is reset.
pub const LINGERING_BYTES_MAX: usize = 64 << 20;

/// The first frame of a connection. Clients send 45 bytes.
pub const HANDSHAKE_BYTES_MAX: usize = 4096;

/// A client's SASL token; a longer one counts as a wrong password. Apache has the same limit.
pub const SASL_TOKEN_BYTES_MAX: usize = 4096;

/// The token limit for Kerberos, where a ticket that lists a user's groups can be this large.
pub const KERBEROS_TOKEN_BYTES_MAX: usize = 64 * 1024;
/// Rows in one shard's table of access refusals. Further refusals are only counted.
pub const ACCESS_REFUSAL_ROWS_MAX: usize = 2000;
/// The share of one address, so that a single client cannot hide all others.
pub const ACCESS_REFUSAL_ROWS_PER_ADDRESS_MAX: usize = 100;

/// The keys and buffers of a client that speaks TLS, as they count in [`CLIENT_MEMORY_BYTES`].
pub const TLS_SESSION_BYTES: usize = 12 * 1024;

/// Bytes of a client's TLS handshake that may wait to be processed. Most of them are certificates.
pub const TLS_HANDSHAKE_BYTES_MAX: usize = 64 * 1024;

/// The memory for all clients' buffers, waiting requests, watches and identities, if neither the machine's memory nor
/// `ringkeeper.clientMemoryMb` is known. Beyond it the connection that takes most is closed.
pub const CLIENT_MEMORY_BYTES: usize = 512 << 20;

/// Identities of one connection, unless `ringkeeper.maxClientIdentities` says otherwise; one more fails with
/// AuthFailed.
pub const IDENTITIES_MAX: usize = 64;

/// Bytes of one connection's identities, which travel with each of its writes; more fail with AuthFailed.
pub const IDENTITY_BYTES_MAX: usize = 16 * 1024;

/// Log lines of one kind that clients and unknown peers can cause per second. The next line that is logged reports how
/// many were suppressed.
pub(crate) const LOG_LINES_PER_SECOND: u32 = 10;

/// Four-letter words per second that a shard answers immediately, among those that need data from all shards. Further
/// requests wait for the next tick, and are answered together.
pub const SURVEYS_PER_SECOND: u32 = 10;

/// The answer to a four-letter word is sent in pieces of this size.
pub const ANSWER_PIECE_BYTES: usize = 64 << 10;

/// Connections to one HTTP port. At the limit, the address with the most connections loses its oldest.
pub const HTTP_CONNECTIONS_MAX: usize = 64;
/// The request line and the headers of an HTTP request.
pub const HTTP_HEAD_BYTES_MAX: usize = 64 << 10;
/// The body of an HTTP request, unless its path says otherwise.
pub const HTTP_BODY_BYTES_MAX: usize = 64 << 10;
/// Lists of connections, sessions or watches that are being written for HTTP, or wait for their reader.
pub const HTTP_LISTS_MAX: usize = 4;
/// Once a list of at most this size is formatted, it no longer counts towards [`HTTP_LISTS_MAX`].
pub const HTTP_SHORT_LIST_BYTES: usize = 1 << 20;
/// Calls from the control thread that may wait for one state machine (a shard or the replica).
pub const MACHINE_CALLS_MAX: usize = 8;
/// How long the control thread waits for a machine's answer, in milliseconds.
pub const MACHINE_CALL_MS: u64 = 10_000;
/// Limits the CPU time that HTTP requests for statistics can take. If a survey took an executor 1 ms, the next survey
/// of that kind waits for 200 ms.
pub const SURVEY_REST_FACTOR: u32 = 200;
/// The upper limit of that wait, in milliseconds.
pub const SURVEY_REST_MS_MAX: u64 = 10_000;

/// Top-level path components that metrics tell apart, and how long their names may be; the others are counted as one.
pub const NAMESPACES_MAX: usize = 1000;
pub const NAMESPACE_BYTES_MAX: usize = 64;

/// The slow requests that a server remembers, and that a shard reports at one tick.
pub const SLOW_REQUESTS: usize = 1000;
/// How much of the path of a slow request is kept.
pub const SLOW_PATH_BYTES: usize = 256;

/// One connection's budget in a turn of its shard, in nanoseconds as `shard/limits/budget.rs` estimates them. Its other
/// requests wait for the next turn.
pub const VISIT_NANOS: u64 = 500_000;

/// The time that one turn may spend on work that could also wait for a later turn. Once it is used up, each further
/// connection gets only a fifth of [`VISIT_NANOS`]. That is still more than an ordinary client needs.
pub const TURN_NANOS: u64 = 1_000_000;

/// Names that are written to a reply in one slice, or an equivalent amount of other work. Other clients are served
/// between the slices of a longer reply. A slice takes less than [`VISIT_NANOS`].
pub const ENTRIES_AT_ONCE: usize = 4096;

/// From this many children on, a shard caches the sorted names.
pub const CACHED_CHILDREN_MIN: usize = 16;

/// The most children in one page. A page also ends before its reply would exceed `jute.maxbuffer`.
pub const PAGE_ENTRIES_MAX: usize = 10_000;

/// The default of `ringkeeper.electionHoldMs`: how long clients stay connected during an election. It equals the lease
/// of a session with a timeout of 30 s.
pub const ELECTION_HOLD_MS: u64 = 10_000;

/// The default of `ringkeeper.leaderTimeoutMs`: how long the leader may be silent before a member asks for an election.
/// It is generous for a lightly loaded machine.
pub const LEADER_TIMEOUT_MS: u64 = 350;

/// The most memory for a multiRead or a ClickHouse Keeper list, including its reply, regardless of the client memory
/// limit. A larger request fails. A frame's length field cannot express much more.
pub const READ_BYTES_MAX: usize = 1 << 30;

/// If a client sends reads followed by a write, the replies take two sends: one at once, and one after the commit.
/// Sends are expensive. So in a turn with at least this many such clients, the first replies wait for the commit too,
/// but for at most [`HELD_MS_MAX`].
pub const HELD_CLIENTS_MIN: usize = 8;
pub const HELD_MS_MAX: u64 = 2;

/// The most bytes that are written to one socket at a time.
pub const SEND_CHUNK_BYTES: usize = 1 << 20;

/// Bytes of all clients' requests that wait for the log; beyond it the connections that have such requests are not
/// read.
pub const OUTSTANDING_BYTES_MAX: usize = 16 << 20;

/// Messages one shard may have under way to the replica; beyond it the shard stops reading from clients.
pub const MAILBOX_MESSAGES: usize = 16 * 1024;

/// Messages that may wait for space in one shard's mailbox. No client is answered meanwhile. If the limit is exceeded
/// for [`SHARD_BACKLOG_MS`], the shard is considered hung, and the server stops with an error.
pub const SHARD_BACKLOG_MAX: usize = 4 * MAILBOX_MESSAGES;
pub const SHARD_BACKLOG_MS: u64 = 30_000;

/// Bytes that may wait to be sent to another member; beyond it the link is closed, and the learner synchronizes again.
/// A server with little memory allows less.
pub const PEER_OUTPUT_MAX_BYTES: usize = 256 << 20;

/// Bytes of transactions that may queue while a learner synchronizes. Beyond it the learner must synchronize again. The
/// queue is finally sent all at once, so this is well below [`PEER_OUTPUT_MAX_BYTES`].
pub const BACKLOG_BYTES_MAX: usize = PEER_OUTPUT_MAX_BYTES / 2;

/// Entries of an ACL, after `auth` is expanded. A longer ACL is refused as invalid, because every read of the znode may
/// have to check all entries.
pub const ACL_ENTRIES_MAX: usize = 1000;

/// The default of `ringkeeper.maxMultiOperations`. A multi is applied without yielding, so a longer one fails with
/// MarshallingError. With paths of 36 bytes, the usual request limit of 1 MB is reached first.
pub const MULTI_OPS_MAX: usize = 20_000;

/// Watches that are set again for a reconnecting client in one piece; others are served between the pieces.
pub const WATCHES_AT_ONCE: usize = 2048;

/// Znodes that background work on the replication core (a snapshot, the reaper, session expiry) visits before it
/// yields. This takes about a millisecond with cold CPU caches.
pub const ZNODES_AT_ONCE: usize = 4096;

/// The longest quota text that is parsed. A longer text counts as malformed. ZooKeeper writes at most 125 bytes.
pub const QUOTA_TEXT_BYTES_MAX: usize = 512;

/// Identities of the client of one forwarded request; those beyond are left out, which can only lessen its rights.
pub(crate) const PEER_IDENTITIES_MAX: usize = 256;

/// Connections to a quorum or election port whose peer has not yet sent its server id. Real members send it at once.
/// One more connection closes the oldest from the address that has the most.
pub const UNIDENTIFIED_LINKS_MAX: usize = 32;

/// How long a connecting member may take for its TLS handshake. At most [`UNIDENTIFIED_LINKS_MAX`] handshakes run at
/// once.
pub const PEER_HANDSHAKE_MS: u64 = 10_000;

/// Ended sessions that a leader with local sessions remembers; beyond it the oldest is forgotten. Each is needed only
/// until the learners know of its end.
pub const ENDED_SESSIONS_MAX: usize = 1 << 17;

/// Learners that are not in the list of servers; beyond it they are refused.
pub const UNLISTED_LEARNERS_MAX: usize = 128;

/// The shortest lease. A lease normally lasts for a third of the session timeout. If that is less than this value, the
/// lease is extended to this value, but never beyond the timeout. A ringkeeper leader allows for the extension before
/// it expires a session.
pub const LEASE_FLOOR_MS: u64 = 1_000;

/// The longest list of servers that a `reconfig` may produce, in bytes. Enough for over a hundred members with long
/// names.
pub const VIEW_BYTES_MAX: usize = 16 << 10;

/// Journal batches that may wait for the disk; beyond it clients that need the disk are disconnected. A member of an
/// ensemble also gives up its role, and votes again when the disk has caught up: others go on without it.
pub const JOURNAL_BATCHES_MAX: usize = 64;

/// How many znodes, watches or connections a shard shows the console at a time.
pub const CONSOLE_SLICE: u32 = 256;

/// How many reads, and how many changes, a shard keeps each time the console asks for samples.
pub const CONSOLE_SAMPLES: usize = 64;

/// How many clients, hosts or watchers one answer of the console lists.
pub const CONSOLE_ROWS_MAX: usize = 500;

/// The console does not search for locks if there are more ephemeral znodes than this.
pub const CONSOLE_EPHEMERALS_MAX: usize = 250_000;

/// The largest subtree that the console deletes, in znodes.
pub const CONSOLE_DELETED_MAX: usize = 5000;

/// How long a request to the console may take, with its body, in milliseconds.
pub const CONSOLE_REQUEST_MS: u64 = 25_000;

/// The longest path that the console samples, finds, or can be asked for.
pub const CONSOLE_PATH_BYTES_MAX: usize = 2048;

/// Memory for lines that wait to be written to the audit log. Beyond it, `ringkeeper.auditWhenFull` decides whether
/// lines are dropped or writes are refused.
pub const AUDIT_BYTES_MAX: usize = 64 << 20;

/// Read from a socket at a time: some hundreds of small requests.
pub const READ_CHUNK_BYTES: usize = 16 * 1024;

const _: () = assert!(BATCH_BYTES_MAX.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(SEGMENT_BYTES.is_multiple_of(BLOCK_BYTES as u64));
const _: () = assert!(SEGMENT_BYTES_MIN <= SEGMENT_BYTES && SEGMENT_BYTES <= SEGMENT_BYTES_MAX);
// The largest request must fit into a transaction, which can be larger, and its data must fit into a reply.
const _: () = assert!(2 * FRAME_BYTES_MAX <= RECORD_BYTES_MAX);
const _: () = assert!(FRAME_BYTES_MAX + CONN_OUTPUT_PAUSE_BYTES <= CONN_OUTPUT_MAX_BYTES);
// Otherwise a learner that lacks the largest transaction could never be synchronized.
const _: () = assert!(RECORD_BYTES_MAX <= BACKLOG_BYTES_MAX);
const _: () = assert!(BACKLOG_BYTES_MAX < PEER_OUTPUT_MAX_BYTES);
const _: () = assert!(CONN_OUTPUT_PAUSE_BYTES < CONN_OUTPUT_MAX_BYTES);
const _: () = assert!(VISIT_NANOS < TURN_NANOS);
