//! The table of all settings: the name, where it may be set, the default, the parser and the description.
//!
//! The `Class` of a key says whether it takes effect, is accepted without effect, or stops the server. A key stops the
//! server if ignoring it would weaken safety or security. A key that is not in this table is unknown.
//!
//! The manual's page of settings is generated from this table. Ids such as CF-03 refer to sections 10 and 13 of
//! `tests/parity/zookeeper.md`, which describe Apache's behaviour.

use ringkeeper_auth::tls::Secret;
use ringkeeper_machines::replica::EnsembleSettings;

use super::draft::{Draft, Setting};
use super::error::ConfigError;
use super::{console, http, login, parsers, secure};

/// Where a key may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// zoo.cfg only; ZooKeeper's parser knows it (CF-03).
    Native,
    /// zoo.cfg, or `-Dzookeeper.<key>` if zoo.cfg does not set it.
    NativeOrProperty,
    /// zoo.cfg as `<key>`, or `-Dzookeeper.<key>`. The line in zoo.cfg overrides the flag (CF-02).
    Property,
    /// Like `Property`, with `-D<key>` as a further fallback.
    PropertyOrBare,
    /// The system property `<key>` without prefix (CF-10); accepted in zoo.cfg too, which Apache does not.
    Bare,
    /// ringkeeper's own: zoo.cfg, flag, or `-D<key>`.
    Ours,
}

/// How a value is read and where it goes.
pub enum Reading {
    /// A decimal number with its bounds. Any other value is an error (CF-04, CF-05).
    Native(i64, i64, fn(&mut Draft, i64)),
    /// `true` or `false`. Any other value is an error (CF-04).
    NativeBool(fn(&mut Draft, bool)),
    /// An integer with its bounds. An invalid value falls back to the default, with a warning.
    Number(i64, i64, fn(&mut Draft, i64)),
    /// Like `Number`, for a floating-point value.
    Real(f64, f64, fn(&mut Draft, f64)),
    /// `true` in any case is true, everything else false (CF-04).
    Flag(fn(&mut Draft, bool)),
    /// True unless the text is exactly this one.
    Unless(&'static str, fn(&mut Draft, bool)),
    /// True only if the text is exactly this one.
    Exactly(&'static str, fn(&mut Draft, bool)),
    Text(fn(&mut Draft, &str)),
    /// Any value is accepted, and passed on with its key and place, for warnings and later errors.
    Kept(fn(&mut Draft, &Setting)),
    /// A custom parser.
    Judged(fn(&mut Draft, &Setting) -> Result<(), ConfigError>),
}

/// The server's treatment of a key.
pub enum Class {
    /// Takes effect on every server.
    Honoured(Reading),
    /// Validated now; takes effect in an ensemble.
    Ensemble(Reading),
    /// Accepted with a notice, but meaningless here, like the settings of the JVM or Netty. The text gives the reason.
    Pointless(Reading, &'static str),
    /// Not implemented, but safe to ignore. A value other than the default causes a warning with this text.
    NotYet(Reading, &'static str),
    /// Stops the server unless the function finds the value harmless. The texts are the reason and the remedy.
    Refused(fn(&str) -> bool, &'static str, &'static str),
}

/// A row of the table.
pub struct Key {
    /// A trailing `*` stands for any ending.
    pub name: &'static str,
    pub origin: Origin,
    /// As one would write it; empty = unset.
    pub default: &'static str,
    pub class: Class,
    /// The key's effect, and its unit.
    pub doc: &'static str,
}

impl Key {
    /// Whether this row covers the key `name`.
    pub fn matches(&self, name: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => self.name == name,
        }
    }

    /// Whether the value of the key `name` may be a secret.
    pub fn is_secret(name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        name.contains("password") && !name.ends_with("passwordpath")
            || name.contains("superdigest")
            || name.contains("secret") && !name.ends_with("secretfile")
    }

    /// Like [`Key::is_secret`], but also true if a `passwordPath` seems to hold the password itself.
    pub(crate) fn hides(name: &str, value: &str) -> bool {
        let is_path = name.trim_end().to_ascii_lowercase().ends_with("passwordpath");
        Key::is_secret(name) || is_path && ringkeeper_wire::base::saved::may_be_password(value.trim())
    }
}

/// The row for a key in zoo.cfg. If several match, prefers a native key, then an exact name, then the longest prefix.
pub fn in_file(name: &str) -> Option<&'static Key> {
    best(|key| key.matches(name))
}

/// For the flag `-D<name>`: its row, its key without the prefix `zookeeper.`, and whether it had that prefix.
pub fn in_flags(name: &str) -> Option<(&'static Key, String, bool)> {
    let prefixed = name.strip_prefix("zookeeper.").and_then(|short| {
        let found = best(|key| {
            matches!(key.origin, Origin::Property | Origin::PropertyOrBare | Origin::NativeOrProperty)
                && key.matches(short)
        });
        found.map(|key| (key, short.to_owned(), true))
    });
    prefixed.or_else(|| {
        let found =
            best(|key| matches!(key.origin, Origin::Bare | Origin::PropertyOrBare | Origin::Ours) && key.matches(name));
        found.map(|key| (key, name.to_owned(), false))
    })
}

fn best(wanted: impl Fn(&Key) -> bool) -> Option<&'static Key> {
    let native = |key: &Key| matches!(key.origin, Origin::Native | Origin::NativeOrProperty);
    KEYS.iter().filter(|key| wanted(key)).max_by_key(|key| (native(key), !key.name.ends_with('*'), key.name.len()))
}

/// Apache's guide describes these keys under a heading that is no key, neither there nor here.
const HEADINGS: [(&str, &str); 18] = [
    ("advancedFlowControlEnabled", "netty.advancedFlowControl.enabled"),
    ("connectionDecreaseRatio", "connection_throttle_decrease_ratio"),
    ("connectionDropDecrease", "connection_throttle_drop_decrease"),
    ("connectionDropIncrease", "connection_throttle_drop_increase"),
    ("connectionFreezeTime", "connection_throttle_freeze_time"),
    ("connectionMaxTokens", "connection_throttle_tokens"),
    ("connectionTokenFillCount", "connection_throttle_fill_count"),
    ("connectionTokenFillTime", "connection_throttle_fill_time"),
    ("maxConcurrentDiffSyncs", "leader.maxConcurrentDiffSyncs"),
    ("maxConcurrentSnapSyncs", "leader.maxConcurrentSnapSyncs"),
    ("maxTimeToWaitForEpoch", "leader.maxTimeToWaitForEpoch"),
    ("outstandingHandshake.limit", "netty.server.outstandingHandshake.limit"),
    ("requestStaleConnectionCheck", "request_stale_connection_check"),
    ("requestStaleLatencyCheck", "request_stale_latency_check"),
    ("requestThrottleDropStale", "request_throttle_drop_stale"),
    ("requestThrottleLimit", "request_throttle_max_requests"),
    ("requestThrottleStallTime", "request_throttle_stall_time"),
    ("throttledOpWaitTime", "throttled_op_wait_time"),
];

/// The key that an unknown name probably means.
pub fn suggestion(name: &str) -> Option<&'static str> {
    if let Some((_, key)) = HEADINGS.iter().find(|(heading, _)| *heading == name) {
        return Some(key);
    }
    let lower = name.to_lowercase();
    let near = |key: &&Key| (strsim::levenshtein(&lower, &key.name.to_lowercase()), key.name);
    KEYS.iter()
        .filter(|key| !key.name.ends_with('*'))
        .map(|key| near(&key))
        .min()
        .filter(|(far, _)| *far <= 2)
        .map(|(_, name)| name)
}

const I32: i64 = i32::MAX as i64;
const U32_MAX: i64 = u32::MAX as i64;
const I32_MIN: i64 = i32::MIN as i64;
const I64: i64 = i64::MAX;
/// The largest number of KiB that fits into an `i64` as bytes.
const KIB: i64 = i64::MAX / 1024;

const JVM: &str = "it configures the Java virtual machine";
const JETTY: &str = "ringkeeper does not use Jetty";
const NETTY: &str = "ringkeeper does not use Netty";
const THREADS: &str = "ringkeeper has no such thread pool; see ringkeeper.shards and ringkeeper.shardCpus";
const LOGGING: &str = "logging is set with --log-level, --log-format and RUST_LOG";
const CLIENT: &str = "it configures Java clients";
const KERBEROS: &str = "ringkeeper uses the system's Kerberos library, and renews its tickets by itself";
const GROUP_COMMIT: &str = "group commit has no timer: each batch holds what arrived during the previous disk write";
const STALE: &str = "queued requests are always dropped when their connection closes";
const TESTING: &str = "it exists for Apache's own tests";
const JMX: &str = "ringkeeper has no JMX";
const NO_PROBES: &str = "no address is probed: a member connects to all at once, and uses the first that answers";
const NO_DELAY: &str = "connections between members always use TCP_NODELAY";

fn is_x509(value: &str) -> bool {
    ["", "x509"].contains(&value)
}
/// Whether the value is empty or names one of Apache's standard audit loggers.
fn is_own_audit(value: &str) -> bool {
    let class = value.strip_prefix("org.apache.zookeeper.audit.").unwrap_or(value);
    ["", "Slf4jAuditLogger", "Log4jAuditLogger"].contains(&class)
}
/// Parsers for keys without effect. They discard the value, after checking its type where Apache does.
const UNREAD: Reading = Reading::Text(|_, _| {});
const UNREAD_BOOL: Reading = Reading::NativeBool(|_, _| {});
const UNREAD_INT: Reading = Reading::Native(I32_MIN, I32, |_, _| {});

use Class::{Ensemble, Honoured, NotYet, Pointless, Refused};
use Origin::{Bare, Native, NativeOrProperty, Ours, Property, PropertyOrBare};
use Reading::{Exactly, Flag, Judged, Kept, NativeBool, Number, Real, Text, Unless};

const fn key(name: &'static str, origin: Origin, default: &'static str, class: Class, doc: &'static str) -> Key {
    Key { name, origin, default, class, doc }
}

/// Every key, in the order of ZooKeeper's documentation.
#[rustfmt::skip]
pub static KEYS: &[Key] = &[
    // Basics: CF-20 to CF-34.
    key("clientPort", Native, "", Honoured(Judged(parsers::client_port)), "port for plaintext clients; 0 = any free port"),
    key("clientPortAddress", Native, "", Honoured(Kept(|d, s| d.client_port_address = Some(parsers::address(d, s)))), "address or host name that clientPort binds; all addresses when unset"),
    key("secureClientPort", Native, "", Honoured(Judged(secure::port)), "port for TLS clients; 0 = any free port"),
    key("secureClientPortAddress", Native, "", Honoured(Kept(|d, s| d.secure_client_port_address = Some(parsers::address(d, s)))), "address or host name that secureClientPort binds; all addresses when unset"),
    key("dataDir", Native, "", Honoured(Judged(parsers::data_dir)), "directory of snapshots, myid and epoch files"),
    key("dataLogDir", Native, "", Honoured(Judged(parsers::data_log_dir)), "directory of the journal (the transaction log); dataDir when unset"),
    key("java.net.preferIPv4Stack", Bare, "false", Honoured(Flag(|d, v| d.config.client.prefers_ipv4 = v)), "true = a port on all addresses or on 0.0.0.0 accepts only IPv4"),
    key("tickTime", Native, "3000", Honoured(Reading::Native(1, I32, |d, v| d.config.client.tick_time_ms = v as u32)), "length of a tick in ms: the unit of initLimit and syncLimit, and the granularity of session expiry"),
    key("minSessionTimeout", Native, "-1", Honoured(Reading::Native(-1, I32, |d, v| d.min_session_timeout_ms = v)), "shortest session timeout that a client is granted, in ms; -1 = 2 * tickTime"),
    key("maxSessionTimeout", Native, "-1", Honoured(Reading::Native(-1, I32, |d, v| d.max_session_timeout_ms = v)), "longest session timeout that a client is granted, in ms; -1 = 20 * tickTime"),
    key("maxClientCnxns", Native, "60", Honoured(Reading::Native(I32_MIN, I32, |d, v| d.config.client.max_client_cnxns = v.max(0) as u32)), "maximum connections from one IP address; 0 = unlimited"),
    key("maxCnxns", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.max_cnxns = v.max(0) as u32)), "maximum client connections in total; 0 = unlimited"),
    key("clientPortListenBacklog", Native, "-1", Honoured(Reading::Native(I32_MIN, I32, |d, v| d.config.client.listen_backlog = (v > 0).then_some(v as u32))), "listen backlog of the client ports; -1 = the platform's default"),
    key("datadir.autocreate", Property, "true", Honoured(Flag(|d, v| d.config.journal.datadir_autocreate = v)), "create dataDir and dataLogDir if they are missing"),
    key("db.autocreate", Property, "true", Ensemble(Flag(|d, v| d.config.journal.db_autocreate = v)), "allow a member with an empty data directory to help form a new ensemble"),
    key("serverCnxnFactory", Property, "", Pointless(Kept(parsers::server_cnxn_factory), "ringkeeper has one network layer, which supports TLS"), "selects NIO or Netty for client connections"),

    // Cluster: CF-40 to CF-75.
    key("server.*", Native, "", Ensemble(Kept(|d, s| d.member_settings.push(s.clone()))), "a member of the ensemble, for example server.1=zk1:2888:3888;2181 (quorum, election and client port)"),
    key("group*", Native, "", Ensemble(Kept(|d, s| d.member_settings.push(s.clone()))), "member ids in one group of a hierarchical quorum, for example group.1=1:2:3"),
    key("weight*", Native, "", Ensemble(Kept(|d, s| d.member_settings.push(s.clone()))), "voting weight of a member in its group, for example weight.1=2"),
    key("dynamicConfigFile", Native, "", Ensemble(Kept(|d, s| d.dynamic_config_file = Some(s.clone()))), "file that holds the server.N, group.N and weight.N lines"),
    key("initLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.member.timeouts.init_ticks = v as u64)), "timeout in ticks for a follower or observer to connect to the leader and synchronize"),
    key("syncLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.member.timeouts.sync_ticks = v as u64)), "timeout in ticks after which the leader drops a silent or lagging follower or observer"),
    key("connectToLearnerMasterLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.member.timeouts.connect_ticks = v as u64)), "timeout in ticks for connecting to the leader or an observer master; 0 = initLimit"),
    key("peerType", Native, "participant", Ensemble(Judged(parsers::peer_type)), "participant or observer; only checked against this member's server.N line, which takes precedence"),
    key("electionAlg", Native, "3", Ensemble(Judged(parsers::election_alg)), "election algorithm; only 3 is supported"),
    key("leaderServes", Property, "yes", Ensemble(Unless("no", |d, v| d.config.quorum.member.leader_serves = v)), "no = the leader accepts no client connections"),
    key("quorumListenOnAllIPs", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.quorum_listen_on_all_ips = v)), "bind the quorum and election ports on all addresses"),
    key("cnxTimeout", Property, "5000", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.timeouts.cnx_ms = v as u64)), "timeout in ms for connecting to an election port"),
    key("quorumCnxnTimeoutMs", Property, "-1", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.member.timeouts.preamble_ms = v.max(0) as u64)), "read timeout in ms on election connections"),
    key("electionPortBindRetry", Property, "3", Ensemble(Number(0, I32, |d, v| d.config.quorum.election_port_bind_retry = v as u32)), "attempts to bind the election port; 0 = unlimited"),
    key("fastleader.minNotificationInterval", Property, "200", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.election.notification_interval_min_ms = v as u64)), "initial interval in ms between election notifications"),
    key("fastleader.maxNotificationInterval", Property, "60000", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.election.notification_interval_max_ms = v as u64)), "longest interval in ms between a voter's election notifications"),
    key("leader.maxTimeToWaitForEpoch", Property, "-1", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.member.epoch_wait_ms_max = (v >= 0).then_some(v as u64))), "a new leader that has waited this many ms for its epoch gives up if a voter starts another election; -1 = off"),
    key("leader.maxConcurrentSnapSyncs", Property, "10", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.catch_up.snaps_max = v as usize)), "maximum concurrent synchronizations by snapshot; further observers are rejected"),
    key("leader.maxConcurrentDiffSyncs", Property, "100", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.catch_up.diffs_max = v as usize)), "maximum concurrent incremental (DIFF) synchronizations; further observers are rejected"),
    key("leader.ackLoggingFrequency", Property, "1000", Pointless(UNREAD, "ringkeeper's sampling of acknowledgement latency is not configurable"), "the leader measures the acknowledgement latency of every Nth proposal"),
    key("leaderConnectDelayDuringRetryMs", Property, "100", Ensemble(Number(0, I32, |d, v| d.config.quorum.member.timeouts.leader_connect_delay_ms = v as u64)), "delay in ms between attempts to connect to the leader"),
    key("tcpKeepAlive", Property, "false", Ensemble(Flag(|d, v| d.config.quorum.tcp_keep_alive = v)), "enable TCP keepalive on election connections"),
    key("observerMasterPort", Native, "0", Ensemble(Reading::Native(I32_MIN, 65_535, |d, v| d.config.quorum.member.observer_master_port = (v > 0).then_some(v as u16))), "port on which followers serve observers, to take load off the leader; 0 = off"),
    key("observerMaster.sizeLimit", Property, "33554432", Ensemble(Number(1, I32, |d, v| d.config.quorum.member.observer_master_bytes_max = v as usize)), "maximum bytes of transactions queued for an observer while it synchronizes"),
    key("syncEnabled", Native, "true", Ensemble(NativeBool(|d, v| d.config.quorum.member.observers_sync = v)), "false = observers keep no journal, and write to disk only the snapshots that they receive"),
    key("observer.syncEnabled", Property, "", Ensemble(Flag(|d, v| d.sync_enabled_property = Some(v))), "overrides syncEnabled"),
    key("observer.reconnectDelayMs", Property, "0", Ensemble(Number(0, I64, |d, v| d.config.quorum.member.observer_reconnect_delay_ms = v as u64)), "maximum delay in ms before an observer connects to the leader"),
    key("observer.election.DelayMs", Property, "200", Ensemble(Number(0, I64, |d, v| d.config.quorum.member.observer_election_delay_ms = v as u64)), "maximum delay in ms before an observer looks for a new leader"),
    key("learner.asyncSending", PropertyOrBare, "false", Pointless(UNREAD, "sending never blocks"), "a learner sends to the leader from a separate thread"),
    key("learner.closeSocketAsync", PropertyOrBare, "false", Pointless(UNREAD, "closing a socket never blocks"), "a learner closes its connection to the leader in a separate thread"),
    key("leader.closeSocketAsync", PropertyOrBare, "false", Pointless(UNREAD, "closing a socket never blocks"), "the leader closes connections to learners in a separate thread"),
    key("forward_learner_requests_to_commit_processor_disabled", Property, "false", Pointless(UNREAD, "ringkeeper has no such request processor"), "the leader does not queue learners' requests in its CommitProcessor"),
    key("follower.skipLearnerRequestToNextProcessor", Property, "false", Pointless(UNREAD, "ringkeeper has no such request processor"), "a follower does not queue observers' requests in its CommitProcessor"),
    key("multiAddress.enabled", NativeOrProperty, "false", Ensemble(NativeBool(|d, v| d.config.quorum.member.multi_address = v)), "allow several addresses in one server.N line"),
    key("multiAddress.reachabilityCheckEnabled", NativeOrProperty, "true", Pointless(NativeBool(|_, _| {}), NO_PROBES), "probe a member's addresses before connecting"),
    key("multiAddress.reachabilityCheckTimeoutMs", NativeOrProperty, "1000", Pointless(Reading::Native(0, I32, |_, _| {}), NO_PROBES), "timeout in ms for probing a member's address"),
    key("oraclePath", Native, "", Ensemble(Text(|d, v| d.config.quorum.oracle_path = (!v.is_empty()).then(|| v.into()))), "with two voters: a file that, if it starts with 1, lets this member continue without the other"),
    key("commitLogCount", Property, "500", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.member.catch_up.commit_log_count = v.max(500) as usize)), "recent transactions kept in memory for incremental (DIFF) synchronization; at least 500"),
    key("snapshotSizeFactor", Property, "0.33", Ensemble(Real(f64::MIN, 1.0, |d, v| d.config.quorum.member.catch_up.snapshot_size_factor = (v >= 0.0).then_some(v))), "a lagging member catches up from the journal if it lacks less than this fraction of the snapshot size, and otherwise from a snapshot. A ringkeeper member also uses the journal if it lacks less than 16 MiB. 0 = always use the journal, negative = never"),
    key("forceSnapshotSync", Property, "false", Ensemble(Flag(|d, v| d.config.quorum.member.catch_up.force_snapshot = v)), "always synchronize followers and observers with a full snapshot"),
    key("localSessionsEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.member.local_sessions = v)), "new sessions are local: known to one member only, and unable to own ephemeral znodes"),
    key("localSessionsUpgradingEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.member.local_sessions_upgrading = v)), "upgrade a local session to a global one when it creates an ephemeral znode"),
    key("leader.nodelay", Bare, "true", Pointless(Flag(|_, _| {}), NO_DELAY), "TCP_NODELAY of the leader"),
    key("follower.nodelay", Bare, "true", Pointless(Flag(|_, _| {}), NO_DELAY), "TCP_NODELAY of learners"),
    key("standaloneEnabled", Native, "true", Ensemble(NativeBool(|d, v| d.config.quorum.standalone_enabled = v)), "run as a standalone server if only one member is configured"),
    key("reconfigEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.reconfig_enabled = v)), "allow membership changes at run time (reconfig)"),

    // TLS and authentication between servers: CF-110 to CF-121.
    key("ssl.keyStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.location = secure::file(v))), "key store with the private key and certificate chain that this server presents to clients"),
    key("ssl.keyStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.password = Secret(v.to_owned()))), "password of the key store"),
    key("ssl.keyStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.password_path = secure::file(v))), "file that contains the password of the key store; overrides ssl.keyStore.password"),
    key("ssl.keyStore.type", Property, "", Honoured(Judged(secure::store_type)), "format of the key store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.client.keyStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.client_key_store.location = secure::file(v))), "key store with which commands and the console call the client port; ssl.keyStore.* when unset"),
    key("ssl.client.keyStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.client_key_store.password = Secret(v.to_owned()))), "password of the key store"),
    key("ssl.client.keyStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.client_key_store.password_path = secure::file(v))), "file that contains the password of the key store; overrides ssl.client.keyStore.password"),
    key("ssl.client.keyStore.type", Property, "", Honoured(Judged(secure::store_type)), "format of the key store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.trustStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.location = secure::file(v))), "trust store with the CA certificates that verify clients"),
    key("ssl.trustStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.password = Secret(v.to_owned()))), "password of the trust store"),
    key("ssl.trustStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.password_path = secure::file(v))), "file that contains the password of the trust store; overrides ssl.trustStore.password"),
    key("ssl.trustStore.type", Property, "", Honoured(Judged(secure::store_type)), "format of the trust store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.server.trustStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.server_trust_store.location = secure::file(v))), "trust store that verifies clients instead of ssl.trustStore.*"),
    key("ssl.server.trustStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.server_trust_store.password = Secret(v.to_owned()))), "password of the trust store"),
    key("ssl.server.trustStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.server_trust_store.password_path = secure::file(v))), "file that contains the password of the trust store; overrides ssl.server.trustStore.password"),
    key("ssl.server.trustStore.type", Property, "", Honoured(Judged(secure::store_type)), "format of the trust store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.protocol", Property, "", Honoured(Judged(secure::protocols)), "the only TLS version for clients, unless ssl.enabledProtocols is set"),
    key("ssl.enabledProtocols", Property, "", Honoured(Judged(secure::protocols)), "TLS versions for clients; TLSv1.3,TLSv1.2 when unset"),
    key("ssl.ciphersuites", Property, "", Honoured(Judged(secure::suites)), "cipher suites by IANA name, in order of preference; all secure suites when unset"),
    key("ssl.clientAuth", Property, "need", Honoured(Judged(secure::client_auth)), "client certificates: need = required, want = optional, none = not requested"),
    key("ssl.hostnameVerification", Property, "true", Honoured(Flag(|d, v| d.clients_tls.names = Some(v))), "false = disable ssl.clientHostnameVerification"),
    key("ssl.clientHostnameVerification", Property, "false", Honoured(Flag(|d, v| d.clients_tls.callers_names = Some(v))), "require a client's certificate to name its source address"),
    key("ssl.allowReverseDnsLookup", Property, "false", NotYet(UNREAD, "addresses are not looked up: with ssl.clientHostnameVerification=true a certificate must name the address itself"), "reverse DNS lookup of client addresses"),
    key("ssl.crl", Property, "", Honoured(Kept(secure::revocation)), "reject revoked client certificates; requires ringkeeper.sslCrlFile; defaults to com.sun.net.ssl.checkRevocation"),
    key("com.sun.net.ssl.checkRevocation", Bare, "false", Honoured(Kept(secure::revocation)), "default of ssl.crl and ssl.quorum.crl; true also checks the certificates of scrapers against ringkeeper.sslCrlFile"),
    key("ssl.ocsp", Property, "false", Honoured(Kept(secure::revocation)), "check revocation with OCSP; not supported"),
    key("ssl.authProvider", Property, "x509", Refused(is_x509, "it names a custom authentication provider for certificates", "remove it; x509 is built in"), "authentication scheme for client certificates"),
    key("ssl.context.supplier.class", Property, "", Refused(str::is_empty, "it names a Java class that creates the TLS context", "configure the stores instead: ssl.keyStore.location and ssl.trustStore.location"), "custom TLS context for clients"),
    key("ssl.handshakeDetectionTimeoutMillis", Property, "5000", Pointless(UNREAD, "no thread waits for a client's first bytes"), "timeout in ms for detecting TLS"),
    key("ssl.sslProvider", Property, "JDK", Pointless(UNREAD, NETTY), "Netty's TLS library"),
    key("ssl.quorum.keyStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.location = secure::file(v))), "key store with the private key and certificate chain that this member presents to other members"),
    key("ssl.quorum.keyStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.password = Secret(v.to_owned()))), "password of the key store"),
    key("ssl.quorum.keyStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.password_path = secure::file(v))), "file that contains the password of the key store; overrides ssl.quorum.keyStore.password"),
    key("ssl.quorum.keyStore.type", Property, "", Ensemble(Judged(secure::store_type)), "format of the key store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.quorum.client.keyStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.client_key_store.location = secure::file(v))), "key store with which this member calls other members; ssl.quorum.keyStore.* when unset"),
    key("ssl.quorum.client.keyStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.client_key_store.password = Secret(v.to_owned()))), "password of the key store"),
    key("ssl.quorum.client.keyStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.client_key_store.password_path = secure::file(v))), "file that contains the password of the key store; overrides ssl.quorum.client.keyStore.password"),
    key("ssl.quorum.client.keyStore.type", Property, "", Ensemble(Judged(secure::store_type)), "format of the key store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.quorum.trustStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.location = secure::file(v))), "trust store with the CA certificates that verify other members"),
    key("ssl.quorum.trustStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.password = Secret(v.to_owned()))), "password of the trust store"),
    key("ssl.quorum.trustStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.password_path = secure::file(v))), "file that contains the password of the trust store; overrides ssl.quorum.trustStore.password"),
    key("ssl.quorum.trustStore.type", Property, "", Ensemble(Judged(secure::store_type)), "format of the trust store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.quorum.server.trustStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.server_trust_store.location = secure::file(v))), "trust store that verifies calling members instead of ssl.quorum.trustStore.*; the admin port does not use it"),
    key("ssl.quorum.server.trustStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.server_trust_store.password = Secret(v.to_owned()))), "password of the trust store"),
    key("ssl.quorum.server.trustStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.server_trust_store.password_path = secure::file(v))), "file that contains the password of the trust store; overrides ssl.quorum.server.trustStore.password"),
    key("ssl.quorum.server.trustStore.type", Property, "", Ensemble(Judged(secure::store_type)), "format of the trust store: JKS, PKCS12 or PEM; detected from the content"),
    key("ssl.quorum.protocol", Property, "", Ensemble(Judged(secure::protocols)), "the only TLS version between members, unless ssl.quorum.enabledProtocols is set"),
    key("ssl.quorum.enabledProtocols", Property, "", Ensemble(Judged(secure::protocols)), "TLS versions between members; TLSv1.3,TLSv1.2 when unset"),
    key("ssl.quorum.ciphersuites", Property, "", Ensemble(Judged(secure::suites)), "cipher suites by IANA name, in order of preference; all secure suites when unset"),
    key("ssl.quorum.clientAuth", Property, "need", Ensemble(Judged(secure::client_auth)), "certificates of connecting members: need = required, want = optional, none = not requested"),
    key("ssl.quorum.hostnameVerification", Property, "", Ensemble(Flag(|d, v| d.members_tls.names = Some(v))), "on outgoing connections, require the member's certificate to name its host; when unset, on as soon as the certificates of all members have passed"),
    key("ssl.quorum.clientHostnameVerification", Property, "", Ensemble(Flag(|d, v| d.members_tls.callers_names = Some(v))), "on incoming connections, require the member's certificate to name its source host; defaults to, and requires, ssl.quorum.hostnameVerification"),
    key("ssl.quorum.allowReverseDnsLookup", Property, "false", Pointless(UNREAD, "certificates are matched against the host names in the server list"), "reverse DNS lookup of member addresses"),
    key("ssl.quorum.crl", Property, "", Ensemble(Kept(secure::revocation)), "reject revoked member certificates; requires ringkeeper.sslQuorumCrlFile; defaults to com.sun.net.ssl.checkRevocation"),
    key("ssl.quorum.ocsp", Property, "false", Ensemble(Kept(secure::revocation)), "check revocation with OCSP; not supported"),
    key("ssl.quorum.context.supplier.class", Property, "", Refused(str::is_empty, "it names a Java class that creates the TLS context", "configure the stores instead: ssl.quorum.keyStore.location and ssl.quorum.trustStore.location"), "custom TLS context for members"),
    key("ssl.quorum.handshakeDetectionTimeoutMillis", Property, "5000", Ensemble(Number(1, I32, |d, v| d.config.quorum.secure.detection_timeout_ms = v as u32)), "timeout in ms for a connecting member's first bytes, on ports that accept TLS"),
    key("sslQuorum", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.secure.is_on = v)), "use TLS on all connections between members"),
    key("portUnification", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.secure.unified = v)), "accept both TLS and plaintext from members; sslQuorum decides for outgoing connections"),
    key("sslQuorumReloadCertFiles", Native, "false", Pointless(UNREAD_BOOL, "certificates are always reloaded when their files change"), "reload members' certificates"),
    key("client.portUnification", Property, "false", Honoured(Flag(|d, v| d.config.client.secure.unified = v)), "accept both TLS and plaintext on clientPort"),
    key("client.certReload", Property, "false", Pointless(UNREAD, "certificates are always reloaded when their files change"), "reload the certificates of the client port when their files change"),
    key("quorum.auth.enableSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.is_on = v)), "enable SASL authentication between members, with credentials from the JAAS file"),
    key("quorum.auth.serverRequireSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.server_requires_sasl = v)), "reject incoming connections from members that do not authenticate with SASL"),
    key("quorum.auth.learnerRequireSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.learner_requires_sasl = v)), "authenticate with SASL on outgoing connections; the other members must have SASL enabled"),
    key("quorum.auth.learner.saslLoginContext", Native, "QuorumLearner", Ensemble(Text(|d, v| d.login.members.account_section = v.to_owned())), "JAAS section with this member's user name and password, or its keytab"),
    key("quorum.auth.server.saslLoginContext", Native, "QuorumServer", Ensemble(Text(|d, v| d.login.members.callers_section = v.to_owned())), "JAAS section with the users that other members may log in as"),
    key("quorum.auth.kerberos.servicePrincipal", Native, "zkquorum/localhost", Ensemble(Text(|d, v| d.login.members.service = v.to_owned())), "Kerberos service principal of the other members; _HOST is replaced by each member's host"),
    key("quorum.cnxn.threads.size", Native, "20", Pointless(UNREAD_INT, THREADS), "threads for connections between members"),
    key("fips-mode", Property, "true", Honoured(Flag(|d, v| d.fips_mode = v)), "false = an unset ssl.quorum.hostnameVerification means true from the start"),

    // Authentication and authorisation: CF-130 to CF-153.
    key("authProvider.*", Property, "", Honoured(Kept(parsers::auth_provider)), "enable an additional built-in authentication scheme, by the name of ZooKeeper's provider class"),
    key("DigestAuthenticationProvider.enabled", Property, "true", Honoured(Flag(|d, v| d.config.auth.rules.digest_enabled = v)), "enable the digest authentication scheme"),
    key("DigestAuthenticationProvider.superDigest", Property, "", Honoured(Text(|d, v| d.config.auth.rules.super_digest = (!v.is_empty()).then(|| v.to_owned()))), "digest identity of the super user, who bypasses all ACLs: super:<base64 hash>"),
    key("DigestAuthenticationProvider.digestAlg", Property, "SHA1", Honoured(Judged(parsers::digest_alg)), "hash algorithm of the digest scheme"),
    key("X509AuthenticationProvider.superUser", Property, "", Honoured(Text(|d, v| d.config.auth.rules.x509_super = (!v.is_empty()).then(|| v.to_owned()))), "certificate subject of the super user in X500Principal format, for example CN=admin"),
    key("IPAuthenticationProvider.usexforwardedfor", Property, "false", Honoured(Flag(|d, v| d.config.http.trusts_forwarded_for = v)), "the AdminServer trusts the X-Forwarded-For header for the ip scheme"),
    key("SASLAuthenticationProvider.superPassword", Property, "", Honoured(Text(|d, v| d.login.super_password = Some(v.to_owned()))), "password of the SASL user super; overrides the JAAS file"),
    key("superUser*", Property, "", Honoured(Kept(login::super_user)), "SASL user who is a super user; name more with superUser.a, superUser.b and so on"),
    key("letAnySaslUserDoX", Property, "", Honoured(Text(|d, v| d.config.auth.rules.sasl_anybody = (!v.is_empty()).then(|| v.to_owned()))), "id that matches every SASL user in an ACL"),
    key("allowSaslFailedClients", Property, "false", Honoured(Flag(|d, v| d.config.auth.keeps_sasl_failed = v)), "keep a client connected, unauthenticated, after its SASL login fails"),
    key("sessionRequireClientSASLAuth", Property, "false", Honoured(Judged(parsers::requires_sasl)), "require every client to log in with SASL"),
    key("enforce.auth.enabled", Property, "false", Honoured(Judged(parsers::enforce_auth_enabled)), "require every client to authenticate with one of enforce.auth.schemes"),
    key("enforce.auth.schemes", Property, "", Honoured(Kept(|d, s| d.enforce_auth_schemes = Some(s.clone()))), "comma-separated authentication schemes that satisfy enforce.auth.enabled"),
    key("skipACL", Property, "no", Honoured(Exactly("yes", parsers::skip_acl)), "yes = disable all ACL checks"),
    key("enableEagerACLCheck", Property, "false", Pointless(Flag(|_, _| {}), "the ACL of each write is always checked by the leader"), "the member that receives a write checks its ACL first"),
    key("ensembleAuthName", Property, "", Honoured(Text(parsers::ensemble_names)), "names of this ensemble; a client that sends another name with the auth scheme ensemble is disconnected"),
    key("sasl.serverconfig", Property, "Server", Honoured(Kept(|d, s| d.login.section = Some(s.clone()))), "JAAS section for client logins"),
    key("sasl.*", Property, "", Pointless(UNREAD, CLIENT), "SASL of Java clients"),
    key("security.auth_to_local", Property, "DEFAULT", Honoured(Kept(login::name_rules)), "rules that map Kerberos principals to user names"),
    key("requireKerberosConfig", Property, "false", Pointless(UNREAD, KERBEROS), "fail if Kerberos has no default realm"),
    key("kerberos.removeHostFromPrincipal", Property, "false", Honoured(Exactly("true", |d, v| d.config.auth.principals.drop_host = v)), "drop the host from principals: app/host@REALM becomes app@REALM"),
    key("kerberos.removeRealmFromPrincipal", Property, "false", Honoured(Exactly("true", |d, v| d.config.auth.principals.drop_realm = v)), "drop the realm from principals: app@REALM becomes app"),
    key("kerberos.canonicalizeHostNames", Property, "false", Refused(|value| !value.eq_ignore_ascii_case("true"), "members' principals must use the host names of the server list", "use the principals' host names in the server.N lines"), "look up the members' canonical names"),
    key("kerberos.*", Property, "", Pointless(UNREAD, KERBEROS), "further options of the Kerberos login"),
    key("kinit", Property, "/usr/bin/kinit", Pointless(UNREAD, KERBEROS), "ticket refresh command"),
    key("server.realm", Property, "", Pointless(UNREAD, KERBEROS), "Kerberos realm"),
    key("server.principal", Property, "", Pointless(UNREAD, CLIENT), "Kerberos principal"),
    key("java.security.auth.login.config", Bare, "", Honoured(Kept(|d, s| d.login.file = Some(s.clone()))), "JAAS file; its Server section lists the users who may log in with SASL"),
    key("java.security.krb5.conf", Bare, "", Honoured(Text(|d, v| d.config.auth.kerberos_config = (!v.is_empty()).then(|| v.into()))), "Kerberos configuration file to use instead of /etc/krb5.conf"),
    key("java.security.krb5.realm", Bare, "", Honoured(Kept(|d, s| d.login.realm = Some(s.clone()))), "default Kerberos realm, instead of the one in krb5.conf; needs java.security.krb5.kdc"),
    key("java.security.krb5.kdc", Bare, "", Honoured(Kept(|d, s| d.login.kdcs = Some(s.clone()))), "KDC hosts of java.security.krb5.realm, separated by colons"),
    key("sun.security.krb5.principal", Bare, "", Honoured(Text(|d, v| d.login.principal = (!v.is_empty()).then(|| v.to_owned()))), "principal to use instead of those in the JAAS file"),
    key("sun.security.krb5.msinterop.kstring", Bare, "true", Honoured(Kept(login::name_encoding)), "whether Kerberos principals are UTF-8. They always are here, so false only causes a warning"),
    key("sun.security.krb5.*", Bare, "", Pointless(UNREAD, KERBEROS), "details of Java's Kerberos, such as debug output and referrals"),
    key("jaasLoginRenew", Property, "", Pointless(UNREAD, KERBEROS), "renewal interval in Hadoop's templates, which Apache ignores too"),
    key("sun.security.jgss.native", Bare, "", Pointless(UNREAD, KERBEROS), "use the system's Kerberos library instead of Java's"),

    // Limits and throttling: CF-160 to CF-183.
    key("jute.maxbuffer", Bare, "1048575", Honoured(Kept(parsers::jute_max_buffer)), "maximum request size in bytes, which also limits a znode's value; capped at 62914560"),
    key("jute.maxbuffer.extrasize", Property, "", Honoured(Number(0, I32, |d, v| d.extra_size_bytes = Some(v))), "bytes by which a field or transaction may exceed jute.maxbuffer; equal to jute.maxbuffer when unset"),
    key("globalOutstandingLimit", Property, "1000", Honoured(Number(1, I32, |d, v| d.config.client.global_outstanding_limit = v as u32)), "requests in flight at which the server stops reading from connections with pending requests"),
    key("request_throttle_max_requests", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.request_throttle.max_requests = v.max(0) as u32)), "maximum requests in progress; further requests wait; 0 = unlimited"),
    key("request_throttle_stall_time", Property, "100", Pointless(UNREAD, "the throttle does not poll: each completed request admits the next"), "polling interval of the request throttle in ms"),
    key("request_throttle_drop_stale", Property, "true", Pointless(UNREAD, STALE), "drop queued requests that count as stale, such as those of closed connections"),
    key("request_stale_connection_check", Property, "true", Pointless(UNREAD, STALE), "treat requests of closed connections as stale"),
    key("request_stale_latency_check", Property, "false", NotYet(UNREAD, "requests are not dropped for their age; throttled_op_wait_time answers old ones with an error"), "treat requests older than the session timeout as stale"),
    key("request_throttler.shutdownTimeout", Property, "10000", Pointless(UNREAD, "a graceful shutdown answers accepted requests for up to 10 s"), "shutdown timeout of the request throttle in ms"),
    key("throttled_op_wait_time", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.request_throttle.throttled_op_wait_time_ms = v.max(0) as u32)), "a request that has waited longer than this many ms fails with ThrottledOp; 0 = off"),
    key("largeRequestThreshold", Property, "-1", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.large_request_threshold_bytes = (v > 0).then_some(v as u32))), "size in bytes above which a request counts towards largeRequestMaxBytes; -1 = off"),
    key("largeRequestMaxBytes", Property, "104857600", Honoured(Number(1, I32, |d, v| d.config.client.large_request_max_bytes = v as u32)), "maximum total bytes of large requests in flight"),
    key("multiRead.maxOps", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.allowance.multi_read_ops = v.max(0) as usize)), "maximum reads in one multiRead; 0 = unlimited"),
    key("multiRead.maxResponseBytes", Property, "0", Honoured(Number(i64::MIN, I64, |d, v| d.config.client.allowance.multi_read_bytes = v.max(0) as usize)), "maximum bytes of values and child names in the reply to one multiRead; 0 = unlimited"),
    key("connection_throttle_tokens", Property, "0", Honoured(Number(0, I32, |d, v| d.config.client.connection_throttle.tokens = v as u32)), "size of the token bucket that limits the rate of new connections; 0 = off"),
    key("connection_throttle_fill_time", Property, "1", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.fill_time_ms = v as u64)), "interval in ms between refills of the token bucket"),
    key("connection_throttle_fill_count", Property, "1", Honoured(Number(0, I32, |d, v| d.config.client.connection_throttle.fill_count = v as u32)), "tokens added at each refill"),
    key("connection_throttle_freeze_time", Property, "-1", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.connection_throttle.freeze_time_ms = (v >= 0).then_some(v as u64))), "interval in ms between adjustments of the probability that a new connection is dropped; -1 = no random drops"),
    key("connection_throttle_drop_increase", Property, "0.02", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.drop_increase = v)), "step by which the drop probability rises while the token bucket is empty"),
    key("connection_throttle_drop_decrease", Property, "0.002", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.drop_decrease = v)), "step by which the drop probability falls"),
    key("connection_throttle_decrease_ratio", Property, "0", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.decrease_ratio = v)), "the drop probability falls while at most this fraction of the token bucket is used"),
    key("connection_throttle_weight_enabled", Property, "false", Honoured(Flag(|d, v| d.config.client.connection_throttle.weighted = v)), "charge tokens by session type instead of one per connection"),
    key("connection_throttle_global_session_weight", Property, "3", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.new_session_weight = v as u32)), "tokens charged for a new global session"),
    key("connection_throttle_local_session_weight", Property, "1", Honoured(Number(1, I32, |d, v| d.config.client.local_session_weight = v as u32)), "tokens charged for a new local session"),
    key("connection_throttle_renew_session_weight", Property, "2", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.renew_session_weight = v as u32)), "tokens charged for a reconnection"),
    key("enforceQuota", Property, "false", Honoured(Flag(|d, v| d.config.auth.enforce_quota = v)), "reject writes that would exceed a hard quota"),
    key("netty.server.outstandingHandshake.limit", Property, "-1", Honoured(Number(-1, I32, |d, v| d.config.client.handshake_limit = (v > 0).then_some(v as usize))), "maximum pending TLS handshakes of clients; further connections are closed; -1 = limit only how long a handshake may wait"),
    key("netty.server.earlyDropSecureConnectionHandshakes", Property, "false", Honoured(Flag(|d, v| d.config.client.drops_handshakes_early = v)), "while the server is not serving, close TLS connections before the handshake, including those for four-letter words"),
    key("netty.*", Property, "", Pointless(UNREAD, NETTY), "further options of the Netty network layer"),
    key("4lw.commands.whitelist", Property, "srvr", Honoured(Kept(parsers::four_letter_words)), "comma-separated four-letter words to enable; * = all"),
    key("clientTcpKeepAlive", Property, "false", Honoured(Flag(|d, v| d.config.client.tcp_keep_alive = v)), "enable TCP keepalive on client connections"),

    // Snapshots, log, purge: CF-190 to CF-205.
    key("snapCount", Property, "100000", Honoured(Number(I32_MIN, I32, |d, v| d.config.journal.snapshots.snap_count = v.max(2) as u64)), "transactions between snapshots, at least 2; when unset, the journal must also have grown by about the size of the last snapshot"),
    key("snapSizeLimitInKb", Property, "4194304", Honoured(Number(i64::MIN, KIB, |d, v| d.config.journal.snapshots.snap_bytes = (v > 0).then(|| v as u64 * 1024))), "journal growth in KiB that triggers a snapshot; 0 or less = off"),
    key("txnLogSizeLimitInKb", Property, "-1", Honoured(Number(i64::MIN, KIB, |d, v| d.config.journal.txn_log_size_limit_bytes = (v > 0).then(|| v as u64 * 1024))), "maximum size of a journal segment in KiB, at least 8192; -1 = use preAllocSize"),
    key("preAllocSize", Property, "65536", Honoured(Number(0, KIB, |d, v| d.config.journal.prealloc_bytes = v as u64 * 1024)), "size of a journal segment in KiB, from 8192 to 131072; with less than 1 GiB of memory the default is memory / 16"),
    key("autopurge.snapRetainCount", Native, "3", Honoured(Judged(parsers::snap_retain_count)), "snapshots that a purge keeps; at least 3"),
    key("autopurge.purgeInterval", Native, "0", Honoured(Judged(parsers::purge_interval)), "interval between purges of old snapshots and journal segments, in hours or with a suffix ms, s, m, h, d; 0 = off"),
    key("snapshot.compression.method", Property, "", Pointless(UNREAD, "ringkeeper has its own snapshot format; import reads all of Apache's compressions, and export does not compress"), "snapshot compression: gz, snappy or empty"),
    key("snapshot.trust.empty", Property, "false", Honoured(Flag(|d, v| d.config.journal.trust_empty = v)), "accept ZooKeeper transaction logs that have no snapshot, as version 3.4 can leave them"),
    key("serializeLastProcessedZxid.enabled", Property, "true", Pointless(UNREAD, "an export has no trailer, so Apache can read it with either value"), "append the last zxid to each snapshot, as a trailer"),
    key("digest.enabled", Property, "true", Honoured(Flag(|d, v| d.config.journal.digest_enabled = v)), "maintain a checksum of the tree, to detect diverging data"),
    key("closeSessionTxn.enabled", Property, "true", Honoured(Flag(|d, v| d.config.journal.close_session_txn_enabled = v)), "list the deleted ephemeral znodes in each closeSession transaction"),
    key("forceSync", Property, "yes", Honoured(Unless("no", parsers::force_sync)), "no = acknowledge writes without fsync, so a power failure can lose them"),
    key("fsync.warningthresholdms", PropertyOrBare, "1000", Honoured(Number(0, I64, |d, v| d.config.journal.fsync_warning_threshold_ms = v as u64)), "log a warning when a journal fsync takes longer than this many ms"),
    key("flushDelay", Property, "0", Pointless(UNREAD, GROUP_COMMIT), "delay in ms before a group commit"),
    key("maxWriteQueuePollTime", Property, "", Pointless(UNREAD, GROUP_COMMIT), "wait in ms for further writes of a group commit"),
    key("maxBatchSize", Property, "1000", Pointless(UNREAD, GROUP_COMMIT), "requests per flush; 0 = unlimited"),

    // Admin, metrics, audit: CF-210 to CF-217.
    key("admin.enableServer", Property, "", Honoured(Unless("false", |d, v| d.http.admin_enabled = Some(v))), "false = disable the AdminServer (HTTP). By default it listens on 127.0.0.1. It listens on all addresses if you set this to true, set admin.serverPort or enable HTTPS"),
    key("admin.serverAddress", Property, "", Honoured(Kept(|d, s| d.http.admin_address = Some(parsers::address(d, s)))), "address or host name that the AdminServer binds; when unset, all addresses or 127.0.0.1 (see admin.enableServer)"),
    key("admin.serverPort", Property, "", Honoured(Judged(http::admin_port)), "port of the AdminServer; 8080 when unset, 0 = any free port"),
    key("admin.idleTimeout", Property, "30000", Honoured(Number(1, I32, |d, v| d.config.http.idle_timeout_ms = v as u64)), "idle timeout of HTTP connections in ms"),
    key("admin.commandURL", Property, "/commands", Honoured(Judged(http::command_url)), "URL prefix of the AdminServer's commands"),
    key("admin.portUnification", Property, "false", Honoured(Flag(|d, v| d.http.admin_unified = v)), "accept both HTTPS and HTTP on the admin port, by default with the stores of ssl.quorum.*"),
    key("admin.forceHttps", Property, "false", Honoured(Flag(|d, v| d.http.admin_forces_https = v)), "accept only HTTPS on the admin port"),
    key("admin.needClientAuth", Property, "false", Honoured(Flag(|d, v| d.http.admin_needs_certificate = v)), "require a client certificate for HTTPS on the admin port"),
    key("admin.rateLimiterIntervalInMS", Property, "300000", Honoured(Number(0, I32, |d, v| d.config.http.rate_interval_ms = v as u64)), "minimum interval in ms between two snapshot commands, and between two restore commands"),
    key("admin.snapshot.enabled", Property, "true", Honoured(Flag(|d, v| d.config.http.snapshot_enabled = v)), "enable the AdminServer's snapshot command"),
    key("admin.restore.enabled", Property, "true", Honoured(Flag(|d, v| d.config.http.restore_enabled = v)), "enable the AdminServer's restore command"),
    key("ringkeeper.adminOpenToWorld", Ours, "false", Honoured(NativeBool(|d, v| d.config.http.open_to_world = v)), "true = as in ZooKeeper, any HTTP caller with all permissions on the root znode may download and replace all data, whatever the other ACLs say"),
    key("ringkeeper.adminUsesClientTls", Ours, "false", Honoured(NativeBool(|d, v| d.http.admin_uses_client_tls = v)), "true = the admin port uses HTTPS with the stores and clientAuth of ssl.*, so operators need no member certificate"),
    key("admin.httpVersion", Property, "11", Pointless(UNREAD, JETTY), "HTTP version of the AdminServer"),
    key("metricsProvider.className", Native, "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider", Honoured(Judged(http::metrics_provider)), "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider opens a port for Prometheus"),
    key("metricsProvider.httpHost", Native, "0.0.0.0", Honoured(Kept(|d, s| d.http.metrics_host = Some(parsers::address(d, s)))), "address or host name that the Prometheus ports bind"),
    key("metricsProvider.httpPort", Native, "", Honoured(Reading::Native(-1, 65_535, |d, v| d.http.metrics_port = u16::try_from(v).ok())), "HTTP port for Prometheus; 7000 when neither httpPort nor httpsPort is set"),
    key("metricsProvider.httpsPort", Native, "", Honoured(Reading::Native(-1, 65_535, |d, v| d.http.metrics_tls_port = u16::try_from(v).ok())), "HTTPS port for Prometheus; may equal httpPort"),
    key("metricsProvider.exportJvmInfo", Native, "true", Honoured(Flag(|d, v| d.config.http.exports_process = v)), "export the process_* metrics"),
    key("metricsProvider.ssl.keyStore.location", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.key_store.location = secure::file(v))), "key store with the private key and certificate chain for metricsProvider.httpsPort"),
    key("metricsProvider.ssl.keyStore.password", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.key_store.password = Secret(v.to_owned()))), "password of the key store"),
    key("metricsProvider.ssl.keyStore.type", Native, "", Honoured(Judged(secure::store_type)), "format of the key store: JKS, PKCS12 or PEM; detected from the content"),
    key("metricsProvider.ssl.trustStore.location", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.trust_store.location = secure::file(v))), "trust store with the CA certificates that verify scrapers"),
    key("metricsProvider.ssl.trustStore.password", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.trust_store.password = Secret(v.to_owned()))), "password of the trust store"),
    key("metricsProvider.ssl.trustStore.type", Native, "", Honoured(Judged(secure::store_type)), "format of the trust store: JKS, PKCS12 or PEM; detected from the content"),
    key("metricsProvider.ssl.need.client.auth", Native, "true", Honoured(Flag(|d, v| d.http.metrics_needs_certificate = Some(v))), "require a client certificate from scrapers"),
    key("metricsProvider.ssl.want.client.auth", Native, "true", Honoured(Flag(|d, v| d.http.metrics_wants_certificate = Some(v))), "request an optional client certificate from scrapers, if a trust store is set"),
    key("metricsProvider.ssl.enabledProtocols", Native, "TLSv1.3,TLSv1.2", Honoured(Judged(secure::protocols)), "TLS versions on metricsProvider.httpsPort"),
    key("metricsProvider.ssl.ciphersuites", Native, "", Honoured(Judged(secure::suites)), "cipher suites by IANA name, in order of preference; all secure suites when unset"),
    key("ringkeeper.countersEndWithTotal", Ours, "false", Honoured(NativeBool(|d, v| d.config.http.counters_end_with_total = v)), "true = Prometheus counter names end in _total, as in ZooKeeper 3.10; false = the names of 3.9"),
    key("metricsProvider.*", Native, "", Pointless(UNREAD, "each thread keeps its own metrics, without queues or workers"), "further options of the metrics provider, such as its worker threads"),
    key("audit.enable", Property, "false", Honoured(Flag(|d, v| d.config.audit.is_on = v)), "enable the audit log, which records which client changed what"),
    key("audit.impl.class", Property, "", Refused(is_own_audit, "it hands the audit log to a Java class", "leave it out: the lines go to ringkeeper.auditFile"), "audit log class"),
    key("pathStats.*", Property, "", NotYet(UNREAD, "ringkeeper does not log the most used paths; `ringkeeper shell top paths` shows them"), "sample requests, and log the most frequently used znode paths"),
    key("messageTracker.*", Property, "", NotYet(UNREAD, "ringkeeper keeps no record of the last packets between members"), "remember the last packets between leader and learner, and log them when the connection ends"),
    key("jvm.pause.monitor", Native, "false", Pointless(UNREAD_BOOL, JVM), "log long pauses of the JVM, such as garbage collections"),
    key("jvm.pause.warn-threshold.ms", Native, "10000", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "JVM pause that logs a warning"),
    key("jvm.pause.info-threshold.ms", Native, "1000", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "JVM pause that logs a notice"),
    key("jvm.pause.sleep.time.ms", Native, "500", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "interval of the JVM pause monitor"),

    // Performance: CF-220 to CF-231.
    key("nio.sessionlessCnxnTimeout", Property, "10000", Honoured(Number(1, I32, |d, v| d.config.client.sessionless_cnxn_timeout_ms = v as u32)), "timeout in ms for a new connection to establish a session"),
    key("nio.*", Property, "", Pointless(UNREAD, THREADS), "threads and buffers of the NIO network layer"),
    key("commitProcessor.*", Property, "", Pointless(UNREAD, THREADS), "worker threads and batch sizes of the CommitProcessor"),
    key("maxResponseCacheSize", Property, "400", Pointless(UNREAD, "replies are encoded straight from the tree, nothing is cached"), "number of getData replies to cache"),
    key("maxGetChildrenResponseCacheSize", Property, "400", Pointless(UNREAD, "the cache of long listings is limited by memory, not by a count"), "number of getChildren replies to cache"),
    key("intBufferStartingSizeBytes", Property, "1024", Pointless(UNREAD, "buffers grow as needed"), "initial size in bytes of serialization buffers"),
    key("watchManagerName", Property, "WatchManager", Pointless(UNREAD, "ringkeeper has only one way to store watches"), "selects the Java class that stores watches"),
    key("watcherClean*", Property, "", Pointless(UNREAD, "watches are removed as soon as their connection closes"), "tunes the background removal of the watches of closed connections"),
    key("maxInProcessingDeadWatchers", Property, "-1", Pointless(UNREAD, "watches are removed as soon as their connection closes"), "maximum closed connections whose watches await removal"),
    key("bitHashCacheSize", Property, "10", Pointless(UNREAD, "ringkeeper has only one way to store watches"), "size of a cache in WatchManagerOptimized"),

    // Extended types, unsafe, testing: CF-240 to CF-244.
    key("extendedTypesEnabled", Property, "", Honoured(Flag(|d, v| d.config.znode.extended_types_enabled = Some(v))), "enable TTL znodes; if unset, they are enabled except while a member may run Apache, whose default is false"),
    key("emulate353TTLNodes", Property, "false", NotYet(UNREAD, "TTL znodes use the format of ZooKeeper 3.5.4 and later"), "TTL znodes in the format of ZooKeeper 3.5.3"),
    key("znode.container.checkIntervalMs", Bare, "60000", Honoured(Number(1, I32, |d, v| d.config.znode.reaper.check_interval_ms = v as u64)), "interval in ms between scans for empty container znodes and expired TTL znodes"),
    key("znode.container.maxPerMinute", Bare, "10000", Honoured(Number(1, I32, |d, v| d.config.znode.reaper.max_per_minute = v as u64)), "maximum container and TTL znodes deleted per minute"),
    key("znode.container.maxNeverUsedIntervalMs", Bare, "0", Honoured(Number(0, I64, |d, v| d.config.znode.reaper.max_never_used_ms = (v > 0).then_some(v as u64))), "age in ms at which a container that never had a child is deleted; 0 = never"),
    key("readonlymode.enabled", Bare, "false", Honoured(Exactly("true", |d, v| d.config.quorum.member.read_only_mode = v)), "serve read-only clients without a quorum (requires localSessionsEnabled), and enable the four-letter word isro"),
    key("test.*", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("testingonly.initialZxid", Property, "0", Ensemble(Number(0, U32_MAX - 1, |d, v| d.config.quorum.member.epoch_txns_max = EnsembleSettings::EPOCH_TXNS_MAX.min(u32::MAX - v as u32))), "for tests of zxid rollover: shorten each epoch by this many transactions"),
    key("testingonly.*", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("controllerPort", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("jmx.*", Property, "", Pointless(UNREAD, JMX), "JMX"),

    // Defined by Apache's scripts and clients: CF-250 to CF-256, logging.
    key("client.secure", Property, "", Pointless(UNREAD, CLIENT), "client TLS"),
    key("clientCnxnSocket", Property, "", Pointless(UNREAD, CLIENT), "client socket class"),
    key("request.timeout", Property, "", Pointless(UNREAD, CLIENT), "client request timeout"),
    key("disableAutoWatchReset", Property, "", Pointless(UNREAD, CLIENT), "a client does not restore its watches after it reconnects"),
    key("shuffleDnsResponse", Property, "", Pointless(UNREAD, CLIENT), "a client picks a random address of a server's host name"),
    key("hostProvider.*", Property, "", Pointless(UNREAD, CLIENT), "how a client resolves the servers' host names"),
    key("log.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("root.logger", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("console.threshold", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("tracelog.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("auditlog.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),

    // ringkeeper's own settings.
    key("ringkeeper.ownLine", Ours, "", Ensemble(Kept(|d, s| d.own_line = Some(s.clone()))), "this member's server.N line while it is not in the server list; written by the server"),
    key("ringkeeper.drainPerSecond", Ours, "2000", Ensemble(Number(1, U32_MAX, |d, v| d.config.quorum.member.drain_per_second = v as u64)), "clients per second that a stopping member disconnects, so that they move to other members; the default is 200 if clients use TLS; the rate is raised if needed to finish within 5 s"),
    key("ringkeeper.stopDelayMs", Ours, "0", Honoured(Reading::Native(0, U32_MAX, |d, v| d.config.client.stop_delay_ms = v)), "how long, in ms, the server keeps serving after SIGTERM, so that a load balancer can stop sending clients to it; a second signal ends the delay"),
    key("ringkeeper.electionHoldMs", Ours, "10000", Ensemble(Reading::Native(0, U32_MAX, |d, v| d.config.quorum.election_hold_ms = v as u64)), "how long, in ms, a member keeps client connections open during an election; 0 = close them at once. If so many voters refuse connections that no quorum can form, the member gives up as much as 8 s earlier: after 2 s by default"),
    key("ringkeeper.earlyCommit", Ours, "true", Ensemble(NativeBool(|d, v| d.config.quorum.commits_early = v)), "let a distant follower answer a write after one round trip instead of two. The ensemble does so only where reads through other members stay fresh"),
    key("ringkeeper.leaderPriority", Ours, "0", Ensemble(Reading::Native(0, 255, |d, v| d.config.quorum.leader_priority = v as u8)), "this voter's priority to lead, 0 to 255; leadership moves to a voter with a higher priority once that voter has been in sync for 10 s"),
    key("ringkeeper.leaderTimeoutMs", Ours, "350", Ensemble(Reading::Native(200, U32_MAX, |d, v| d.config.quorum.leader_timeout_ms = v as u64)), "time in ms without a message from the leader, after which this member asks the others for an election. If the leader turns out to be alive, the time grows, up to fourfold. It never exceeds syncLimit"),
    key("ringkeeper.linearizableReads", Ours, "false", Honoured(NativeBool(|d, v| d.config.client.has_linearizable_reads = v)), "true = every read sees all writes committed before it; false = only on connections that opt in"),
    key("ringkeeper.withholdKeeperFlags", Ours, "", Honoured(Judged(parsers::keeper_flags)), "comma-separated ClickHouse Keeper feature flags not to announce, or all; the four-letter word ftfl lists them"),
    key("ringkeeper.peerAddresses", Ours, "members", Ensemble(Judged(parsers::peer_addresses)), "who may connect to the quorum and election ports: members = hosts in the server list, this host, and peers authenticated by TLS or SASL; networks such as 10.0.0.0/8,fd00::/8 = these networks as well; any = no restriction"),
    key("ringkeeper.accessCandidateFile", Ours, "", Honoured(Text(|d, v| d.config.access.candidate_file = secure::file(v))), "a second access file, which refuses nothing: the server only records what its rules would refuse"),
    key("ringkeeper.accessFile", Ours, "", Honoured(Text(|d, v| d.config.access.file = secure::file(v))), "TOML file with access rules for whole subtrees, and with digest users; at most 4 MiB; should be the same on all members"),
    key("ringkeeper.accessMode", Ours, "enforce", Honoured(Judged(parsers::access_mode)), "enforce = refuse what the access file does not allow; report = refuse nothing, and record what would be refused"),
    key("ringkeeper.sslCrlFile", Ours, "", Honoured(Text(|d, v| d.config.client.secure.tls.revoked = secure::file(v))), "PEM file of certificate revocation lists (CRLs); a client certificate is rejected if it is revoked or no CRL covers it"),
    key("ringkeeper.purgeWhenFull", Ours, "true", Honoured(NativeBool(|d, v| d.config.journal.purge_when_full = v)), "when free disk space is low, delete the oldest files that recovery does not need; false = wait for free space"),
    key("ringkeeper.historyHours", Ours, "24", Honoured(Judged(super::history::hours)), "how long the history keeps past changes and deleted values readable, in hours or with a suffix s, m, h, d; 0 = off"),
    key("ringkeeper.historyMb", Ours, "1024", Honoured(Reading::Native(0, KIB / 1024, |d, v| d.config.history.bytes = (v as u64) << 20)), "maximum MiB of journal and snapshots that the history covers and protects from purging; 0 = off"),
    key("ringkeeper.historyForget", Ours, "", Honoured(Judged(super::history::forget)), "comma-separated paths of subtrees whose history this server never shows"),
    key("ringkeeper.backupMbPerSecond", Ours, "50", Honoured(Reading::Native(0, U32_MAX, |d, v| d.config.http.backup_bytes_per_second = ((v as u64) << 20).try_into().ok())), "rate limit for sending a backup, in MiB per second; 0 = unlimited"),
    key("ringkeeper.auditFile", Ours, "", Honoured(Text(|d, v| d.config.audit.file = secure::file(v))), "path of the audit log; zookeeper_audit.log in dataDir when unset"),
    key("ringkeeper.auditFileMb", Ours, "10", Honoured(Reading::Native(1, KIB / 1024, |d, v| d.config.audit.file_bytes = (v as u64) << 20)), "size in MiB at which the audit log is rotated to NAME.1"),
    key("ringkeeper.auditOldFiles", Ours, "10", Honoured(Reading::Native(1, 1000, |d, v| d.config.audit.old_files = v as u32)), "rotated audit log files to keep"),
    key("ringkeeper.auditWhenFull", Ours, "drop", Honoured(Judged(parsers::audit_when_full)), "while the audit log cannot be written: drop = discard and count its lines; refuse = reject client writes"),
    key("ringkeeper.sslQuorumCrlFile", Ours, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.revoked = secure::file(v))), "PEM file of certificate revocation lists (CRLs); a member certificate is rejected if it is revoked or no CRL covers it"),
    key("ringkeeper.console", Ours, "read", Honoured(Judged(console::mode)), "mode of the web console on the admin port: off, read or write"),
    key("ringkeeper.consoleName", Ours, "", Honoured(Text(|d, v| d.config.console.name = v.to_owned())), "the ensemble's name on every page of the console"),
    key("ringkeeper.consoleColour", Ours, "", Honoured(Judged(console::colour)), "the ensemble's colour in the console, as #rrggbb"),
    key("ringkeeper.consoleAddresses", Ours, "", Honoured(Judged(console::addresses)), "networks that may use the console in addition to this host; include the members, so that it can show their clients"),
    key("ringkeeper.consoleHosts", Ours, "", Honoured(Text(console::hosts)), "host names that browsers may use for the console, in addition to localhost and the members' hosts"),
    key("ringkeeper.consoleMembers", Ours, "", Honoured(Judged(console::members)), "admin addresses of members whose admin port differs from this server's, as ID=HOST:PORT,..."),
    key("ringkeeper.packJournal", Ours, "true", Honoured(NativeBool(|d, v| d.config.journal.pack_journal = v)), "shrink closed journal segments by removing their padding"),
    key("ringkeeper.shards", Ours, "", Honoured(Judged(parsers::shards)), "number of shards, which serve clients; when unset, one per remaining CPU on the replication core's NUMA node, within the CPU quota, and at most 4"),
    key("ringkeeper.shardCpus", Ours, "", Honoured(Judged(parsers::shard_cpus)), "CPUs of the shards, for example 1-7"),
    key("ringkeeper.replicationCpu", Ours, "", Honoured(Judged(parsers::replication_cpu)), "CPU of the replication core, which orders and replicates writes"),
    key("ringkeeper.journalCpus", Ours, "", Honoured(Judged(parsers::journal_cpus)), "CPUs of the journal writer thread; near the replication core when unset"),
    key("ringkeeper.backgroundCpus", Ours, "", Honoured(Judged(parsers::background_cpus)), "CPUs of the threads for snapshots, HTTP, logging and other background work; when unset, the spare CPUs on the replication core's NUMA node"),
    key("ringkeeper.pin", Ours, "true", Honoured(NativeBool(|d, v| d.config.cores.pin = v)), "pin threads to CPUs; when unset, off under a CPU quota"),
    key("ringkeeper.engine", Ours, "auto", Honoured(Judged(parsers::engine)), "network I/O: ring = io_uring, or fail to start; epoll; auto = io_uring if available, otherwise epoll"),
    key("ringkeeper.hugePages", Ours, "false", Honoured(NativeBool(|d, v| d.config.cores.has_huge_pages = v)), "keep the heap in transparent huge pages: less CPU time for a large tree, but more memory; needs glibc 2.35"),
    key("ringkeeper.spinBeforeParkUs", Ours, "0", Honoured(Reading::Native(0, 1_000_000, |d, v| d.config.cores.spin_before_park_us = v as u32)), "microseconds that an idle executor busy-polls before it sleeps; ignored under a CPU quota of less than one CPU for each executor"),
    key("ringkeeper.treeMemoryMb", Ours, "", Honoured(Reading::Native(0, KIB / 1024, |d, v| d.config.znode.tree_memory_bytes = (v as u64) << 20)), "memory limit of the tree in MiB, above which writes that grow it are rejected; 0 = unlimited; about a quarter of the memory when unset"),
    key("ringkeeper.treeFullError", Ours, "BadArguments", Honoured(Judged(parsers::tree_full_error)), "error for a write rejected by ringkeeper.treeMemoryMb: BadArguments, which all clients know, or QuotaExceeded, which breaks old clients"),
    key("ringkeeper.clientMemoryMb", Ours, "", Honoured(Reading::Native(16, KIB / 1024, |d, v| d.config.client.allowance.memory_bytes = (v as usize) << 20)), "memory limit in MiB for all clients' buffers, queued requests, watches, identities and four-letter word replies; above it the largest consumer is disconnected; a quarter of the memory when unset"),
    key("ringkeeper.maxWatches", Ours, "0", Honoured(Reading::Native(0, I64, |d, v| d.config.client.allowance.watches = v as usize)), "maximum watches of all clients together; 0 = unlimited"),
    key("ringkeeper.maxClientWatches", Ours, "0", Honoured(Reading::Native(0, I64, |d, v| d.config.client.allowance.client_watches = v as usize)), "maximum paths that one connection may watch; 0 = unlimited"),
    key("ringkeeper.maxClientIdentities", Ours, "64", Honoured(Reading::Native(1, I32, |d, v| d.config.client.allowance.identities = v as usize)), "maximum identities of one connection, including its IP address"),
    key("ringkeeper.maxMultiOperations", Ours, "20000", Honoured(Reading::Native(1, I32, |d, v| d.config.znode.multi_ops_max = v as usize)), "maximum operations in one multi"),
    key("ringkeeper.refuseOversizedWrites", Ours, "false", Honoured(NativeBool(|d, v| d.config.client.refuses_oversized_writes = v)), "answer a single create or setData above jute.maxbuffer with BadArguments; false = close its connection, as ZooKeeper does"),
    key("ringkeeper.slowRequestMs", Ours, "500", Honoured(Reading::Native(-1, I32, |d, v| d.config.client.slow_request_ms = u64::try_from(v).ok())), "a write that takes at least this many ms is logged and listed by ringkeeper slow; -1 = off"),
    key("ringkeeper.logLevel", Ours, "info", Honoured(Judged(parsers::log_level)), "log level: error, warn, info, debug or trace; --log-level and RUST_LOG take precedence"),
    key("ringkeeper.sessionSecret", Ours, "", Honoured(Judged(parsers::session_secret)), "secret that makes session passwords unguessable; must be the same on all members, and all of them must run ringkeeper. If unset, the servers generate one. The value none selects ZooKeeper's predictable passwords"),
    key("ringkeeper.sessionSecretFile", Ours, "", Honoured(Kept(|d, s| d.login.session_secret_file = Some(s.clone()))), "file that contains the session secret; overrides ringkeeper.sessionSecret"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heading_of_the_guide_leads_to_a_key() {
        for (heading, _) in HEADINGS {
            assert!(in_file(heading).is_none() && suggestion(heading).and_then(in_file).is_some(), "{heading}");
        }
    }

    #[test]
    fn a_suggestion_is_at_most_two_edits_away() {
        for name in ["TICKTIME", "tickTim", "tickTmie", "tückTüme"] {
            assert_eq!(suggestion(name), Some("tickTime"), "{name}");
        }
        for name in ["", "tickT", "itckTimes"] {
            assert_eq!(suggestion(name), None, "{name}");
        }
    }
}
