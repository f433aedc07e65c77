//! The settings of one shard. Limits are those of the whole server; `pool.rs` tells how the shards share them.

use ringkeeper_auth::sasl::NameRules;
use ringkeeper_state::session::Passwords;
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::words::KeeperFlags;
use ringkeeper_wire::base::{Allowance, Id, ShardId, limits};

use super::limits::throttle::ConnectionThrottle;
use super::logins::sasl::Login;
use super::{FailedLogins, Pool};
use crate::admin::Whitelist;

#[derive(Clone, Debug)]
pub struct Settings {
    pub shard: ShardId,
    pub shard_count: u16,
    /// Whether clients are accepted from the start, as on a standalone server. Otherwise the shard waits for
    /// `ToShard::Serve`.
    pub serves_from_start: bool,
    /// `jute.maxbuffer`: the longest frame accepted.
    pub frame_bytes_max: usize,
    /// `ringkeeper.refuseOversizedWrites`: a longer create or setData gets an error, and its connection stays open.
    pub refuses_oversized_writes: bool,
    /// `jute.maxbuffer` + `jute.maxbuffer.extrasize`: the longest string or buffer in a record.
    pub field_bytes_max: usize,
    pub session_timeout_min_ms: i32,
    pub session_timeout_max_ms: i32,
    /// `nio.sessionlessCnxnTimeout`: how long a connection may stay without a session. Also the granularity of the idle
    /// check for connections with a session.
    pub sessionless_timeout_ms: u64,
    pub auth: AuthRules,
    pub passwords: Passwords,
    /// `ensembleAuthName`. An empty list accepts any name. `None` disables the auth scheme `ensemble`.
    pub ensemble_names: Option<Vec<String>>,
    /// `None`: nobody can log in by SASL.
    pub login: Option<Login>,
    /// `enforce.auth.schemes` (or sasl for `sessionRequireClientSASLAuth`); empty when not enforced.
    pub enforced_schemes: Vec<String>,
    /// `globalOutstandingLimit`.
    pub outstanding_max: u32,
    /// `largeRequestThreshold`; `None` when off.
    pub large_request_bytes: Option<usize>,
    /// `largeRequestMaxBytes`, for all large requests together.
    pub large_requests_bytes_max: usize,
    pub connection_throttle: ConnectionThrottle,
    /// `request_throttle_max_requests`; 0 when off.
    pub request_throttle_max: u32,
    /// `throttled_op_wait_time`; 0 when off.
    pub throttled_op_wait_ms: u64,
    /// `ringkeeper.slowRequestMs`; `u64::MAX` when off.
    pub slow_ms: u64,
    pub words: Whitelist,
    pub allowance: Allowance,
    /// The budget of estimated CPU time for one turn of the event loop; see `budget.rs`.
    pub turn_nanos: u64,
    /// The budget for serving one connection before moving on to the next.
    pub visit_nanos: u64,
    /// How many names a reply lists in one piece. A longer reply is written in slices.
    pub entries_at_once: usize,
    /// From this many children on, the sorted names are cached.
    pub cached_children_min: usize,
    /// `ringkeeper.linearizableReads`.
    pub linearizes_reads: bool,
    /// How Kerberos principals become user names.
    pub name_rules: NameRules,
    /// `ringkeeper.withholdKeeperFlags`: hidden from clients. Their operations are still served.
    pub withheld_flags: KeeperFlags,
    /// While there are access rules, a resumed session's digest login counts for the requests before it.
    pub accepts_late_logins: bool,
    /// Writes that the access rules refuse go to [`Effects::audit`](super::Effects::audit).
    pub audits: bool,
    /// The driver builds the long lists of four-letter words, from [`Effects::lists`](super::Effects::lists).
    pub delegates_lists: bool,
    /// The driver calls [`Shard::time_samples`](super::Shard::time_samples), so requests can be timed.
    pub samples_requests: bool,
    /// Shared by all shards of a server.
    pub failed_logins: FailedLogins,
    /// Through it, the shards of a server share its limits. `None`: this shard keeps to a fixed part of them.
    pub pool: Option<Pool>,
}

impl Settings {
    /// ZooKeeper's defaults for a `tickTime` of `tick_ms`.
    pub fn defaults(shard: ShardId, shard_count: u16, tick_ms: i32) -> Settings {
        const JUTE_MAXBUFFER: usize = 0xfffff;
        Settings {
            shard,
            shard_count,
            serves_from_start: true,
            frame_bytes_max: JUTE_MAXBUFFER,
            refuses_oversized_writes: false,
            field_bytes_max: 2 * JUTE_MAXBUFFER,
            session_timeout_min_ms: tick_ms.saturating_mul(2),
            session_timeout_max_ms: tick_ms.saturating_mul(20),
            sessionless_timeout_ms: 10_000,
            auth: AuthRules::default(),
            passwords: Passwords::default(),
            ensemble_names: None,
            login: None,
            enforced_schemes: Vec::new(),
            outstanding_max: 1000,
            large_request_bytes: None,
            large_requests_bytes_max: 100 << 20,
            connection_throttle: ConnectionThrottle::default(),
            request_throttle_max: 0,
            throttled_op_wait_ms: 0,
            slow_ms: u64::MAX,
            words: Whitelist::parse(None, false),
            allowance: Allowance::default(),
            turn_nanos: limits::TURN_NANOS,
            visit_nanos: limits::VISIT_NANOS,
            entries_at_once: limits::ENTRIES_AT_ONCE,
            cached_children_min: limits::CACHED_CHILDREN_MIN,
            linearizes_reads: false,
            name_rules: NameRules::default(),
            withheld_flags: KeeperFlags::default(),
            accepts_late_logins: false,
            audits: false,
            delegates_lists: false,
            samples_requests: false,
            failed_logins: FailedLogins::default(),
            pool: None,
        }
    }

    /// Whether a client with these identities is sufficiently authenticated to send requests.
    #[inline]
    pub fn admits(&self, ids: &[Id]) -> bool {
        let schemes = &self.enforced_schemes;
        schemes.is_empty() || ids.iter().any(|id| schemes.iter().any(|scheme| **scheme == *id.scheme))
    }
}
