//! Derives the settings of the replica and of the shards from the configuration.

use std::hash::RandomState;

use ringkeeper_auth::sasl::{Mechanism, Principals};
use ringkeeper_config::{AuthConfig, Config, Machine, memory};
use ringkeeper_machines::replica::{self, TreeLimit};
use ringkeeper_machines::shard::{self, Authenticator, ConnectionThrottle};
use ringkeeper_state::prep::Rules;
use ringkeeper_sys::gssapi::Acceptor as KerberosAcceptor;
use ringkeeper_sys::random;
use ringkeeper_wire::base::{HashSecret, ShardId, limits};

use super::ensemble::ensemble_settings;

/// With early commit, a follower that forms a quorum with the leader commits without waiting for COMMIT. It is used
/// from this round-trip time on. Below it, the extra packet costs about as much as it saves.
const EARLY_COMMIT_FROM_US: u64 = 500;

pub(super) fn peer_output_bytes_max(config: &Config) -> usize {
    memory::peer_output_bytes_max(memory::available(&Machine), config.client.field_bytes_max())
}

/// The size limits of members that run Apache ZooKeeper, if they are configured and lower than this server's.
fn apache_limits(Config { client, .. }: &Config) -> Option<replica::ApacheLimits> {
    let request_bytes = client.apache_max_buffer_bytes.filter(|bytes| *bytes < client.jute_max_buffer_bytes)? as usize;
    // By default the extra size equals a server's own jute.maxbuffer. So assume no more than Apache's limit for it.
    let extra_bytes = request_bytes.min(client.jute_max_buffer_extra_bytes as usize);
    Some(replica::ApacheLimits { request_bytes, record_bytes: request_bytes + extra_bytes })
}

pub(super) fn replica_settings(config: &Config, shard_count: u16) -> replica::Settings {
    let (journal, znode) = (&config.journal, &config.znode);
    replica::Settings {
        ensemble: ensemble_settings(config),
        rules: Rules {
            auth: config.auth.rules.clone(),
            extended_types: znode.keeps_ttl_znodes(),
            enforce_quota: config.auth.enforce_quota,
        },
        hash_secret: HashSecret::of(&RandomState::new()),
        znodes_at_once: limits::ZNODES_AT_ONCE,
        tick_ms: u64::from(config.client.tick_time_ms),
        // Session ids start with this byte: 1 on a standalone server regardless of myid (parity SE-02), otherwise the
        // low byte of the member's id.
        server_id: config.ensemble.as_ref().map_or(1, |ensemble| ensemble.my_id as u8),
        shard_count,
        segment_bytes: journal.segment_bytes().max(limits::SEGMENT_BYTES_MIN),
        record_bytes_max: config.client.field_bytes_max().min(limits::RECORD_BYTES_MAX),
        multi_ops_max: znode.multi_ops_max,
        reconfig_enabled: config.quorum.reconfig_enabled,
        slow_sync_ms: journal.fsync_warning_threshold_ms,
        audits: config.audit.is_on,
        digest: journal.digest_enabled,
        close_session_lists_ephemerals: journal.close_session_txn_enabled,
        heal_from_peers: config.ensemble.is_some(),
        commit_log_count: config.ensemble.as_ref().map_or(0, |_| config.quorum.member.catch_up.commit_log_count),
        snapshots: journal.snapshots.clone(),
        reaper: znode.reaper.clone(),
        tree_limit: tree_limit(config),
        purges_when_full: config.journal.purge_when_full,
        snapshots_by_bytes: config.snapshots_by_bytes(),
        spares_history: config.history.is_on(),
        election_hold_ms: config.quorum.election_hold_ms,
        leader_timeout_ms: config.quorum.leader_timeout_ms,
        early_commit_from_us: config.quorum.commits_early.then_some(EARLY_COMMIT_FROM_US),
        leader_priority: config.quorum.leader_priority,
        // A learner's synchronization may fill only half of its link's queue.
        backlog_bytes_max: peer_output_bytes_max(config) / 2,
        apache_limits: apache_limits(config),
        apache_keeps_ttl_znodes: config.znode.apache_keeps_ttl_znodes(),
    }
}

fn tree_limit(config: &Config) -> TreeLimit {
    let bytes = config.znode.tree_memory_bytes;
    TreeLimit { bytes: if bytes == 0 { u64::MAX } else { bytes }, error: config.znode.tree_full_error }
}

fn login(auth: &AuthConfig, kerberos: Option<&KerberosAcceptor>) -> Option<shard::Login> {
    let judge = match (&auth.login.as_ref()?.mechanism, kerberos) {
        (Mechanism::DigestMd5(users), _) => Authenticator::DigestMd5 { users: users.clone(), nonces: random::nonces() },
        (Mechanism::Kerberos(_), kerberos) => {
            let default_realm = kerberos?.default_realm.clone();
            Authenticator::Kerberos(Principals { default_realm, ..auth.principals.clone() })
        }
    };
    Some(shard::Login { judge, keeps_failed: auth.keeps_sasl_failed })
}

fn connection_throttle(Config { client, ensemble, quorum, .. }: &Config) -> ConnectionThrottle {
    let mut throttle = client.connection_throttle;
    // With weights, the settings count global sessions, and the bucket counts their tokens (parity RT-41).
    if throttle.weighted {
        throttle.tokens = throttle.tokens.saturating_mul(throttle.new_session_weight);
        throttle.fill_count = throttle.fill_count.saturating_mul(throttle.new_session_weight);
    }
    if ensemble.is_some() && quorum.member.local_sessions {
        throttle.new_session_weight = client.local_session_weight;
    }
    throttle
}

pub(super) fn shard_settings(
    config: &Config,
    kerberos: Option<&KerberosAcceptor>,
    shard: u16,
    shard_count: u16,
) -> shard::Settings {
    let client = &config.client;
    shard::Settings {
        shard: ShardId(shard),
        shard_count,
        // A member accepts clients only once it has a leader.
        serves_from_start: config.ensemble.is_none(),
        frame_bytes_max: client.jute_max_buffer_bytes as usize,
        refuses_oversized_writes: client.refuses_oversized_writes,
        field_bytes_max: client.field_bytes_max(),
        session_timeout_min_ms: client.min_session_timeout_ms as i32,
        session_timeout_max_ms: client.max_session_timeout_ms as i32,
        sessionless_timeout_ms: u64::from(client.sessionless_cnxn_timeout_ms),
        auth: config.auth.rules.clone(),
        passwords: config.auth.passwords.clone(),
        ensemble_names: config.auth.ensemble_enabled.then(|| config.auth.ensemble_names.clone()),
        login: login(&config.auth, kerberos),
        enforced_schemes: config.auth.enforce_auth_schemes.clone(),
        outstanding_max: client.global_outstanding_limit,
        large_request_bytes: client.large_request_threshold_bytes.map(|bytes| bytes as usize),
        large_requests_bytes_max: client.large_request_max_bytes as usize,
        connection_throttle: connection_throttle(config),
        request_throttle_max: client.request_throttle.max_requests,
        throttled_op_wait_ms: u64::from(client.request_throttle.throttled_op_wait_time_ms),
        slow_ms: client.slow_request_ms.unwrap_or(u64::MAX),
        words: client.four_letter_words,
        allowance: client.allowance,
        turn_nanos: limits::TURN_NANOS,
        visit_nanos: limits::VISIT_NANOS,
        entries_at_once: limits::ENTRIES_AT_ONCE,
        cached_children_min: limits::CACHED_CHILDREN_MIN,
        linearizes_reads: client.has_linearizable_reads,
        name_rules: config.auth.name_rules.clone().unwrap_or_default(),
        withheld_flags: client.withheld_keeper_flags,
        accepts_late_logins: true,
        audits: config.audit.is_on,
        delegates_lists: true,
        samples_requests: true,
        failed_logins: Default::default(),
        pool: None,
    }
}
