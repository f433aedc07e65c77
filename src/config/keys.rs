//! The one table of keys: the name of each, where it may be written, its default and its treatment.
//!
//! A key is *honoured*; or belongs to an *ensemble* (validated now, used by its members); or is *pointless* here (JVM,
//! Jetty, Netty: accepted, said once); or *not yet* there but harmless to miss (warned about); or *refused*, because to
//! start without the feature would break a promise of safety or security. A key that is not in this table is unknown.
//! Facts: parity sections 10 and 13 of ZooKeeper's own documentation and source, ids in the comments.

use ringkeeper_auth::tls::Secret;

use super::draft::{Draft, Setting};
use super::error::ConfigError;
use super::{console, http, login, parsers, secure};

/// Where a key may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// zoo.cfg only; ZooKeeper's parser knows it (CF-03).
    Native,
    /// zoo.cfg, or `-Dzookeeper.<key>` where zoo.cfg is silent.
    NativeOrProperty,
    /// zoo.cfg as `<key>`, which is the system property `zookeeper.<key>` and beats a `-D` of that name (CF-02).
    Property,
    /// As `Property`, and the bare `-D<key>` counts where that is absent.
    PropertyOrBare,
    /// The system property `<key>` without prefix (CF-10); accepted in zoo.cfg too, which Apache does not.
    Bare,
    /// ringkeeper's own: zoo.cfg, flag, or `-D<key>`.
    Ours,
}

/// How a value is read and where it goes.
pub enum Reading {
    /// Decimal; anything else, or beyond the bounds, stops the start (CF-04, CF-05).
    Native(i64, i64, fn(&mut Draft, i64)),
    /// `true` or `false`; anything else stops the start (CF-04).
    NativeBool(fn(&mut Draft, bool)),
    /// A property's number: what cannot be used falls back to the default, with a warning.
    Number(i64, i64, fn(&mut Draft, i64)),
    /// A property's fraction, likewise.
    Real(f64, f64, fn(&mut Draft, f64)),
    /// `true` in any case is true, everything else false (CF-04).
    Flag(fn(&mut Draft, bool)),
    /// True unless the text is exactly this one.
    Unless(&'static str, fn(&mut Draft, bool)),
    /// True only if the text is exactly this one.
    Exactly(&'static str, fn(&mut Draft, bool)),
    Text(fn(&mut Draft, &str)),
    /// Has rules of its own.
    Judged(fn(&mut Draft, &Setting) -> Result<(), ConfigError>),
}

/// The server's treatment of a key.
pub enum Class {
    Honoured(Reading),
    /// Validated now; takes effect in an ensemble.
    Ensemble(Reading),
    /// Has no meaning in this server, for this reason.
    Pointless(Reading, &'static str),
    /// The feature is missing; missing it is harmless, for this reason.
    NotYet(Reading, &'static str),
    /// Refused unless the value asks for nothing: (asks for nothing?, what would be broken, what to do).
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
    /// Does this row speak of `name`?
    pub fn matches(&self, name: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => self.name == name,
        }
    }

    /// May its value hold a secret?
    pub fn is_secret(name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        name.contains("password") && !name.ends_with("passwordpath")
            || name.contains("superdigest")
            || name.contains("secret") && !name.ends_with("secretfile")
    }

    /// As [`Key::is_secret`], also for a password that stands in place of its file.
    pub(crate) fn hides(name: &str, value: &str) -> bool {
        let is_path = name.trim_end().to_ascii_lowercase().ends_with("passwordpath");
        Key::is_secret(name) || is_path && ringkeeper_wire::base::saved::may_be_password(value.trim())
    }
}

/// The row a line of zoo.cfg means: native keys first, then the longest name.
pub fn in_file(name: &str) -> Option<&'static Key> {
    best(|key| key.matches(name))
}

/// The row `-D<name>=` means, and the key without its prefix; the flag tells prefixed from bare.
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

/// The closest name to a misspelt one, if any is close.
pub fn suggestion(name: &str) -> Option<&'static str> {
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
/// Largest number of KiB whose bytes fit.
const KIB: i64 = i64::MAX / 1024;

const JVM: &str = "it belongs to the Java virtual machine";
const JETTY: &str = "there is no Jetty here";
const NETTY: &str = "there is no Netty here";
const THREADS: &str = "there are no such thread pools here; ringkeeper.shards and ringkeeper.shardCpus place the work";
const LOGGING: &str = "logging is set with --log-level, --log-format and RUST_LOG";
const CLIENT: &str = "it configures Java clients";
const KERBEROS: &str = "the system's library takes it from krb5.conf, and renews tickets by itself";
const GROUP_COMMIT: &str = "group commit has no timer here: what queues while one write is under way is the next write";
const STALE: &str = "a waiting request waits in its connection and goes with it";
const TESTING: &str = "it exists for Apache's own tests";
const JMX: &str = "there is no JMX here";
const NO_PROBES: &str = "no address is probed: all are dialled at once, and the first that answers is taken";
const NO_DELAY: &str = "connections between members always have TCP_NODELAY, as with true";

fn is_x509(value: &str) -> bool {
    ["", "x509"].contains(&value)
}
fn is_own_audit(value: &str) -> bool {
    let class = value.strip_prefix("org.apache.zookeeper.audit.").unwrap_or(value);
    ["", "Slf4jAuditLogger", "Log4jAuditLogger"].contains(&class)
}
const UNREAD: Reading = Reading::Text(|_, _| {});
const UNREAD_BOOL: Reading = Reading::NativeBool(|_, _| {});
const UNREAD_INT: Reading = Reading::Native(I32_MIN, I32, |_, _| {});

use Class::{Ensemble, Honoured, NotYet, Pointless, Refused};
use Origin::{Bare, Native, NativeOrProperty, Ours, Property, PropertyOrBare};
use Reading::{Exactly, Flag, Judged, NativeBool, Number, Real, Text, Unless};

const fn key(name: &'static str, origin: Origin, default: &'static str, class: Class, doc: &'static str) -> Key {
    Key { name, origin, default, class, doc }
}

/// Every key, in the order of ZooKeeper's documentation.
#[rustfmt::skip]
pub static KEYS: &[Key] = &[
    // Basics: CF-20 to CF-34.
    key("clientPort", Native, "", Honoured(Judged(parsers::client_port)), "port of the client listener; 0 = any free one"),
    key("clientPortAddress", Native, "", Honoured(Judged(parsers::client_port_address)), "address or name it binds; all when unset"),
    key("secureClientPort", Native, "", Honoured(Judged(secure::port)), "port for clients that speak TLS; 0 = any free one"),
    key("secureClientPortAddress", Native, "", Honoured(Judged(secure::port_address)), "address or name it binds; all when unset"),
    key("dataDir", Native, "", Honoured(Judged(parsers::data_dir)), "directory of snapshots, myid and epoch files"),
    key("dataLogDir", Native, "", Honoured(Judged(parsers::data_log_dir)), "directory of the transaction log; dataDir when unset"),
    key("tickTime", Native, "3000", Honoured(Reading::Native(1, I32, |d, v| d.config.client.tick_time_ms = v as u32)), "ms; session granularity and base of cluster timeouts"),
    key("minSessionTimeout", Native, "-1", Honoured(Reading::Native(-1, I32, |d, v| d.min_session_timeout_ms = v)), "ms; -1 = 2 * tickTime"),
    key("maxSessionTimeout", Native, "-1", Honoured(Reading::Native(-1, I32, |d, v| d.max_session_timeout_ms = v)), "ms; -1 = 20 * tickTime"),
    key("maxClientCnxns", Native, "60", Honoured(Reading::Native(I32_MIN, I32, |d, v| d.config.client.max_client_cnxns = v.max(0) as u32)), "connections per source address; 0 = unlimited"),
    key("maxCnxns", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.max_cnxns = v.max(0) as u32)), "connections in all; 0 = unlimited"),
    key("clientPortListenBacklog", Native, "-1", Honoured(Reading::Native(I32_MIN, I32, |d, v| d.config.client.listen_backlog = (v > 0).then_some(v as u32))), "listen backlog; -1 = the platform's"),
    key("datadir.autocreate", Property, "true", Honoured(Flag(|d, v| d.config.journal.datadir_autocreate = v)), "create missing directories"),
    key("db.autocreate", Property, "true", Ensemble(Flag(|d, v| d.config.journal.db_autocreate = v)), "start empty when there is no data"),
    key("serverCnxnFactory", Property, "", Pointless(Judged(parsers::server_cnxn_factory), "there is one network layer, and it speaks TLS, too"), "Apache's network class"),

    // Cluster: CF-40 to CF-75.
    key("server.*", Native, "", Ensemble(Judged(parsers::member_line)), "a member of the ensemble"),
    key("group*", Native, "", Ensemble(Judged(parsers::member_line)), "a group of a hierarchical quorum"),
    key("weight*", Native, "", Ensemble(Judged(parsers::member_line)), "voting weight of a member"),
    key("dynamicConfigFile", Native, "", Ensemble(Judged(parsers::dynamic_config_file)), "file that holds the member lines"),
    key("initLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.init_limit_ticks = v as u32)), "ticks to connect and synchronize"),
    key("syncLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.sync_limit_ticks = v as u32)), "ticks a learner may lag"),
    key("connectToLearnerMasterLimit", Native, "0", Ensemble(Reading::Native(0, I32, |d, v| d.config.quorum.connect_to_learner_master_limit_ticks = v as u32)), "ticks for the connect phase; 0 = initLimit"),
    key("peerType", Native, "participant", Ensemble(Judged(parsers::peer_type)), "participant or observer; only compared with this server's line server.N, which decides"),
    key("electionAlg", Native, "3", Ensemble(Judged(parsers::election_alg)), "only 3"),
    key("leaderServes", Property, "yes", Ensemble(Unless("no", |d, v| d.config.quorum.leader_serves = v)), "no = the leader takes no clients"),
    key("quorumListenOnAllIPs", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.quorum_listen_on_all_ips = v)), "bind quorum and election ports everywhere"),
    key("cnxTimeout", Property, "5000", Ensemble(Number(1, I32, |d, v| d.config.quorum.cnx_timeout_ms = v as u32)), "ms; election connect timeout"),
    key("quorumCnxnTimeoutMs", Property, "-1", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.quorum_cnxn_timeout_ms = (v > 0).then_some(v as u32))), "ms; election read timeout"),
    key("electionPortBindRetry", Property, "3", Ensemble(Number(0, I32, |d, v| d.config.quorum.election_port_bind_retry = v as u32)), "attempts; 0 = for ever"),
    key("fastleader.minNotificationInterval", Property, "200", Ensemble(Number(1, I32, |d, v| d.config.quorum.min_notification_interval_ms = v as u32)), "ms; first election pause"),
    key("fastleader.maxNotificationInterval", Property, "60000", Ensemble(Number(1, I32, |d, v| d.config.quorum.max_notification_interval_ms = v as u32)), "ms; longest election pause of a voter"),
    key("leader.maxTimeToWaitForEpoch", Property, "-1", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.max_time_to_wait_for_epoch_ms = (v >= 0).then_some(v as u32))), "ms a leader waits for its epoch before a voter that looks for a leader again makes it give up; -1 = off"),
    key("leader.maxConcurrentSnapSyncs", Property, "10", Ensemble(Number(1, I32, |d, v| d.config.quorum.max_concurrent_snap_syncs = v as u32)), "snapshots sent to learners at once; observers beyond it are turned away"),
    key("leader.maxConcurrentDiffSyncs", Property, "100", Ensemble(Number(1, I32, |d, v| d.config.quorum.max_concurrent_diff_syncs = v as u32)), "differences sent to learners at once; observers beyond it are turned away"),
    key("leader.ackLoggingFrequency", Property, "1000", Pointless(UNREAD, "it samples a metric of Apache's leader"), "metric sampling"),
    key("leaderConnectDelayDuringRetryMs", Property, "100", Ensemble(Number(0, I32, |d, v| d.config.quorum.leader_connect_delay_during_retry_ms = v as u32)), "ms between attempts to connect to a leader"),
    key("tcpKeepAlive", Property, "false", Ensemble(Flag(|d, v| d.config.quorum.tcp_keep_alive = v)), "keepalive on election sockets"),
    key("observerMasterPort", Native, "0", Ensemble(Reading::Native(I32_MIN, 65_535, |d, v| d.config.quorum.observer_master_port = (v > 0).then_some(v as u16))), "voters that follow serve observers here, and observers learn from them there; 0 = off"),
    key("observerMaster.sizeLimit", Property, "33554432", Ensemble(Number(1, I32, |d, v| d.config.quorum.observer_master_size_limit_bytes = v as u32)), "bytes of transactions that may wait behind an observer's synchronization"),
    key("syncEnabled", Native, "true", Ensemble(NativeBool(|d, v| d.config.quorum.sync_enabled = v)), "false = observers write down only what they are sent as a whole"),
    key("observer.syncEnabled", Property, "", Ensemble(Flag(|d, v| d.sync_enabled_property = Some(v))), "as syncEnabled, and wins over it"),
    key("observer.reconnectDelayMs", Property, "0", Ensemble(Number(0, I64, |d, v| d.config.quorum.observer_reconnect_delay_ms = v as u64)), "ms an observer waits at most before it dials its leader"),
    key("observer.election.DelayMs", Property, "200", Ensemble(Number(0, I64, |d, v| d.config.quorum.observer_election_delay_ms = v as u64)), "ms an observer waits at most before it looks for a leader again"),
    key("learner.asyncSending", PropertyOrBare, "false", Pointless(UNREAD, "learners never block on sending here"), "Apache's sender thread"),
    key("learner.closeSocketAsync", PropertyOrBare, "false", Pointless(UNREAD, "closing never blocks here"), "Apache's close thread"),
    key("leader.closeSocketAsync", PropertyOrBare, "false", Pointless(UNREAD, "closing never blocks here"), "Apache's close thread"),
    key("forward_learner_requests_to_commit_processor_disabled", Property, "false", Pointless(UNREAD, "there is no such processor here"), "Apache's pipeline"),
    key("follower.skipLearnerRequestToNextProcessor", Property, "false", Pointless(UNREAD, "there is no such processor here"), "Apache's pipeline"),
    key("multiAddress.enabled", NativeOrProperty, "false", Ensemble(NativeBool(|d, v| d.config.quorum.multi_address_enabled = v)), "several addresses per member"),
    key("multiAddress.reachabilityCheckEnabled", NativeOrProperty, "true", Pointless(NativeBool(|d, v| d.config.quorum.multi_address_reachability_check_enabled = v), NO_PROBES), "probe a member's addresses before one is dialled"),
    key("multiAddress.reachabilityCheckTimeoutMs", NativeOrProperty, "1000", Pointless(Reading::Native(0, I32, |d, v| d.config.quorum.multi_address_reachability_check_timeout_ms = v as u32), NO_PROBES), "ms for such a probe"),
    key("oraclePath", Native, "", Ensemble(Text(|d, v| d.config.quorum.oracle_path = (!v.is_empty()).then(|| v.into()))), "file whose first character 1 lets this one of two voters go on without the other"),
    key("commitLogCount", Property, "500", Ensemble(Number(I32_MIN, I32, |d, v| d.config.quorum.commit_log_count = v.max(500) as u32)), "proposals kept for DIFF, at least 500"),
    key("snapshotSizeFactor", Property, "0.33", Ensemble(Real(f64::MIN, 1.0, |d, v| d.config.quorum.snapshot_size_factor = (v >= 0.0).then_some(v))), "learners get what they lack from the journal while that is below this share of a snapshot, or 16 MiB for a ringkeeper; 0 = always, negative = never"),
    key("forceSnapshotSync", Property, "false", Ensemble(Flag(|d, v| d.config.quorum.force_snapshot_sync = v)), "always SNAP"),
    key("localSessionsEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.local_sessions_enabled = v)), "sessions known to one server only"),
    key("localSessionsUpgradingEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.local_sessions_upgrading_enabled = v)), "local sessions become global for ephemerals"),
    key("leader.nodelay", Bare, "true", Pointless(Flag(|d, v| d.config.quorum.leader_nodelay = v), NO_DELAY), "TCP_NODELAY of the leader"),
    key("follower.nodelay", Bare, "true", Pointless(Flag(|d, v| d.config.quorum.follower_nodelay = v), NO_DELAY), "TCP_NODELAY of learners"),
    key("standaloneEnabled", Native, "true", Ensemble(NativeBool(|d, v| d.config.quorum.standalone_enabled = v)), "one member runs standalone"),
    key("reconfigEnabled", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.reconfig_enabled = v)), "membership may change at run time"),

    // TLS and authentication between servers: CF-110 to CF-121.
    key("ssl.keyStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.location = secure::file(v))), "file with this server's key and certificates, for clients"),
    key("ssl.keyStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.password = Secret(v.to_owned()))), "its password"),
    key("ssl.keyStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.key_store.password_path = secure::file(v))), "file with its password; wins over the password"),
    key("ssl.keyStore.type", Property, "", Honoured(Judged(secure::key_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("ssl.trustStore.location", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.location = secure::file(v))), "file with the certificates that vouch for clients'"),
    key("ssl.trustStore.password", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.password = Secret(v.to_owned()))), "its password"),
    key("ssl.trustStore.passwordPath", Property, "", Honoured(Text(|d, v| d.config.client.secure.tls.trust_store.password_path = secure::file(v))), "file with its password; wins over the password"),
    key("ssl.trustStore.type", Property, "", Honoured(Judged(secure::trust_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("ssl.protocol", Property, "", Honoured(Judged(secure::protocols)), "the only protocol for clients, unless several are enabled"),
    key("ssl.enabledProtocols", Property, "", Honoured(Judged(secure::protocols)), "protocols for clients; TLSv1.3,TLSv1.2 when unset"),
    key("ssl.ciphersuites", Property, "", Honoured(Judged(secure::suites)), "cipher suites by their IANA names, the best first; all that are safe when unset"),
    key("ssl.clientAuth", Property, "need", Honoured(Judged(secure::client_auth)), "whether clients show a certificate: need, want or none"),
    key("ssl.hostnameVerification", Property, "true", Honoured(Flag(|d, v| d.clients_tls.names = Some(v))), "false = ssl.clientHostnameVerification does nothing"),
    key("ssl.clientHostnameVerification", Property, "false", Honoured(Flag(|d, v| d.clients_tls.callers_names = Some(v))), "a client's certificate must name the address that it calls from"),
    key("ssl.allowReverseDnsLookup", Property, "false", NotYet(UNREAD, "addresses are not looked up: with ssl.clientHostnameVerification=true a certificate must name the address itself"), "names of clients' addresses"),
    key("ssl.crl", Property, "false", Honoured(Judged(secure::revocation)), "refuse revoked certificates; needs ringkeeper.sslCrlFile"),
    key("ssl.ocsp", Property, "false", Honoured(Judged(secure::revocation)), "ask whether certificates are revoked; not supported"),
    key("ssl.authProvider", Property, "x509", Refused(is_x509, "it names an authentication provider of its own for certificates", "remove it; x509 is built in"), "scheme that judges certificates"),
    key("ssl.context.supplier.class", Property, "", Refused(str::is_empty, "it names a Java class that makes the TLS context", "name the stores instead: ssl.keyStore.location and ssl.trustStore.location"), "Java class"),
    key("ssl.handshakeDetectionTimeoutMillis", Property, "5000", Pointless(UNREAD, "no thread waits for a client's first bytes"), "ms"),
    key("ssl.sslProvider", Property, "JDK", Pointless(UNREAD, NETTY), "Netty's TLS library"),
    key("ssl.quorum.keyStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.location = secure::file(v))), "file with this server's key and certificates, for the other members"),
    key("ssl.quorum.keyStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.password = Secret(v.to_owned()))), "its password"),
    key("ssl.quorum.keyStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.key_store.password_path = secure::file(v))), "file with its password; wins over the password"),
    key("ssl.quorum.keyStore.type", Property, "", Ensemble(Judged(secure::key_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("ssl.quorum.trustStore.location", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.location = secure::file(v))), "file with the certificates that vouch for the other members'"),
    key("ssl.quorum.trustStore.password", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.password = Secret(v.to_owned()))), "its password"),
    key("ssl.quorum.trustStore.passwordPath", Property, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.trust_store.password_path = secure::file(v))), "file with its password; wins over the password"),
    key("ssl.quorum.trustStore.type", Property, "", Ensemble(Judged(secure::trust_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("ssl.quorum.protocol", Property, "", Ensemble(Judged(secure::protocols)), "the only protocol between members, unless several are enabled"),
    key("ssl.quorum.enabledProtocols", Property, "", Ensemble(Judged(secure::protocols)), "protocols between members; TLSv1.3,TLSv1.2 when unset"),
    key("ssl.quorum.ciphersuites", Property, "", Ensemble(Judged(secure::suites)), "cipher suites by their IANA names, the best first; all that are safe when unset"),
    key("ssl.quorum.clientAuth", Property, "need", Ensemble(Judged(secure::client_auth)), "whether members that connect show a certificate: need, want or none"),
    key("ssl.quorum.hostnameVerification", Property, "", Ensemble(Flag(|d, v| d.members_tls.names = Some(v))), "a member's certificate must name where it is dialled; when unset, only with fips-mode=false"),
    key("ssl.quorum.clientHostnameVerification", Property, "", Ensemble(Flag(|d, v| d.members_tls.callers_names = Some(v))), "a member's certificate must name where it calls from; when unset, as ssl.quorum.hostnameVerification, without which it does nothing"),
    key("ssl.quorum.allowReverseDnsLookup", Property, "false", Pointless(UNREAD, "a member may be named as the list of servers names its address"), "names of members' addresses"),
    key("ssl.quorum.crl", Property, "false", Ensemble(Judged(secure::revocation)), "refuse revoked certificates; needs ringkeeper.sslQuorumCrlFile"),
    key("ssl.quorum.ocsp", Property, "false", Ensemble(Judged(secure::revocation)), "ask whether certificates are revoked; not supported"),
    key("ssl.quorum.context.supplier.class", Property, "", Refused(str::is_empty, "it names a Java class that makes the TLS context", "name the stores instead: ssl.quorum.keyStore.location and ssl.quorum.trustStore.location"), "Java class"),
    key("ssl.quorum.handshakeDetectionTimeoutMillis", Property, "5000", Ensemble(Number(1, I32, |d, v| d.config.quorum.secure.detection_timeout_ms = v as u32)), "ms until a member that connects must have begun to speak, where TLS may be spoken"),
    key("sslQuorum", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.secure.is_on = v)), "members speak TLS to each other, at all ports that are for members"),
    key("portUnification", Native, "false", Ensemble(NativeBool(|d, v| d.config.quorum.secure.unified = v)), "members that connect may speak TLS or not; sslQuorum tells what this one speaks"),
    key("sslQuorumReloadCertFiles", Native, "false", Pointless(UNREAD_BOOL, "certificates are always read again when their files change"), "reload members' certificates"),
    key("client.portUnification", Property, "false", Honoured(Flag(|d, v| d.config.client.secure.unified = v)), "clients may speak TLS at clientPort too"),
    key("client.certReload", Property, "false", Pointless(UNREAD, "certificates are always read again when their files change"), "reload client-side certificates"),
    key("quorum.auth.enableSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.is_on = v)), "members may prove to each other who they are, by the login file"),
    key("quorum.auth.serverRequireSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.server_requires_sasl = v)), "refuse members that call and do not prove who they are"),
    key("quorum.auth.learnerRequireSasl", Native, "false", Ensemble(NativeBool(|d, v| d.login.members.learner_requires_sasl = v)), "prove to members that are called who this one is; to those alone that have SASL, too"),
    key("quorum.auth.learner.saslLoginContext", Native, "QuorumLearner", Ensemble(Text(|d, v| d.login.members.account_section = v.to_owned())), "section of the login file with this member's name and password, or its keytab"),
    key("quorum.auth.server.saslLoginContext", Native, "QuorumServer", Ensemble(Text(|d, v| d.login.members.callers_section = v.to_owned())), "section of the login file with the users that members may call as"),
    key("quorum.auth.kerberos.servicePrincipal", Native, "zkquorum/localhost", Ensemble(Text(|d, v| d.login.members.service = v.to_owned())), "Kerberos principal of a member that is called; _HOST stands for its host"),
    key("quorum.cnxn.threads.size", Native, "20", Pointless(UNREAD_INT, THREADS), "threads"),
    key("fips-mode", Property, "true", Honoured(Flag(|d, v| d.fips_mode = v)), "false = members' certificates must name their hosts, unless ssl.quorum.hostnameVerification=false"),

    // Authentication and authorisation: CF-130 to CF-153.
    key("authProvider.*", Property, "", Honoured(Judged(parsers::auth_provider)), "further authentication schemes"),
    key("DigestAuthenticationProvider.enabled", Property, "true", Honoured(Flag(|d, v| d.config.auth.digest_enabled = v)), "the digest scheme"),
    key("DigestAuthenticationProvider.superDigest", Property, "", Honoured(Text(|d, v| d.config.auth.super_digest = (!v.is_empty()).then(|| v.to_owned()))), "super:<base64> of the superuser"),
    key("DigestAuthenticationProvider.digestAlg", Property, "SHA1", Honoured(Judged(parsers::digest_alg)), "hash of the digest scheme"),
    key("X509AuthenticationProvider.superUser", Property, "", Honoured(Text(|d, v| d.config.auth.x509_super = (!v.is_empty()).then(|| v.to_owned()))), "name in the certificate of the superuser, as X500Principal writes it"),
    key("IPAuthenticationProvider.usexforwardedfor", Property, "false", Honoured(Flag(|d, v| d.config.http.trusts_forwarded_for = v)), "the AdminServer's scheme ip believes X-Forwarded-For"),
    key("SASLAuthenticationProvider.superPassword", Property, "", Honoured(Text(login::super_password)), "password of the user super in the login file, instead of the one there"),
    key("superUser*", Property, "", Honoured(Judged(login::super_user)), "a user of scheme sasl who is superuser; superUser.a, superUser.b and so on name others"),
    key("letAnySaslUserDoX", Property, "", Honoured(Text(|d, v| d.config.auth.sasl_anybody = (!v.is_empty()).then(|| v.to_owned()))), "id that stands for every user in ACLs of scheme sasl"),
    key("allowSaslFailedClients", Property, "false", Honoured(Flag(|d, v| d.config.auth.keeps_sasl_failed = v)), "whoever fails to log in by SASL stays connected, without its rights"),
    key("sessionRequireClientSASLAuth", Property, "false", Honoured(Judged(parsers::requires_sasl)), "every client must log in by SASL"),
    key("enforce.auth.enabled", Property, "false", Honoured(Judged(parsers::enforce_auth_enabled)), "every client must authenticate"),
    key("enforce.auth.schemes", Property, "", Honoured(Judged(parsers::enforce_auth_schemes)), "by one of these schemes"),
    key("skipACL", Property, "no", Honoured(Exactly("yes", parsers::skip_acl)), "every ACL check passes"),
    key("enableEagerACLCheck", Property, "false", Pointless(Flag(|d, v| d.config.auth.enable_eager_acl_check = v), "the leader checks each write in its turn, as with false"), "the member that receives a write checks its ACL first"),
    key("ensembleAuthName", Property, "", Honoured(Text(parsers::ensemble_names)), "names of this ensemble: a client that asks for another one by the scheme ensemble is turned away"),
    key("sasl.serverconfig", Property, "Server", Honoured(Judged(login::section)), "section of the login file for clients"),
    key("sasl.*", Property, "", Pointless(UNREAD, CLIENT), "SASL of Java clients"),
    key("security.auth_to_local", Property, "DEFAULT", Honoured(Judged(login::name_rules)), "how principals become names; there is only DEFAULT"),
    key("requireKerberosConfig", Property, "false", Pointless(UNREAD, KERBEROS), "fail without a realm"),
    key("kerberos.removeHostFromPrincipal", Property, "false", Honoured(Flag(|d, v| d.config.auth.principals.drop_host = v)), "zookeeper/host@REALM is called zookeeper@REALM"),
    key("kerberos.removeRealmFromPrincipal", Property, "false", Honoured(Flag(|d, v| d.config.auth.principals.drop_realm = v)), "alice@REALM is called alice"),
    key("kerberos.canonicalizeHostNames", Property, "false", Refused(|value| !value.eq_ignore_ascii_case("true"), "it promises that members' principals have other names than the list of servers", "write the hosts of the principals into the lines server.N"), "look up the members' canonical names"),
    key("kerberos.*", Property, "", Pointless(UNREAD, KERBEROS), "Kerberos details"),
    key("kinit", Property, "/usr/bin/kinit", Pointless(UNREAD, KERBEROS), "ticket refresh command"),
    key("server.realm", Property, "", Pointless(UNREAD, KERBEROS), "Kerberos realm"),
    key("server.principal", Property, "", Pointless(UNREAD, CLIENT), "Kerberos principal"),
    key("java.security.auth.login.config", Bare, "", Honoured(Judged(login::file)), "login file of a Java server: its section Server names the users who may log in by SASL"),
    key("java.security.krb5.conf", Bare, "", Honoured(Text(|d, v| d.config.auth.kerberos_config = (!v.is_empty()).then(|| v.into()))), "configuration of Kerberos, in place of /etc/krb5.conf"),
    key("sun.security.jgss.native", Bare, "", Pointless(UNREAD, KERBEROS), "native Kerberos"),

    // Limits and throttling: CF-160 to CF-183.
    key("jute.maxbuffer", Bare, "1048575", Honoured(Judged(parsers::jute_max_buffer)), "bytes; largest frame; more than 62914560 is lowered to that"),
    key("jute.maxbuffer.extrasize", Property, "", Honoured(Number(0, I32, |d, v| d.extra_size_bytes = Some(v))), "bytes a field may exceed it by; jute.maxbuffer when unset"),
    key("globalOutstandingLimit", Property, "1000", Honoured(Number(1, I32, |d, v| d.config.client.global_outstanding_limit = v as u32)), "requests in flight before reading pauses"),
    key("request_throttle_max_requests", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.request_throttle.max_requests = v.max(0) as u32)), "requests in the pipeline; 0 = off"),
    key("request_throttle_stall_time", Property, "100", Pointless(UNREAD, "a request that leaves lets the next one in, nobody looks at intervals"), "ms"),
    key("request_throttle_drop_stale", Property, "true", Pointless(UNREAD, STALE), "drop stale requests"),
    key("request_stale_connection_check", Property, "true", Pointless(UNREAD, STALE), "closed connection = stale"),
    key("request_stale_latency_check", Property, "false", NotYet(UNREAD, "requests are not dropped for their age; throttled_op_wait_time answers old ones with an error"), "older than the session timeout = stale"),
    key("request_throttler.shutdownTimeout", Property, "10000", Pointless(UNREAD, "the orderly stop answers what was taken in, for 10 s at most"), "ms"),
    key("throttled_op_wait_time", Property, "0", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.request_throttle.throttled_op_wait_time_ms = v.max(0) as u32)), "ms; 0 = off"),
    key("largeRequestThreshold", Property, "-1", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.large_request_threshold_bytes = (v > 0).then_some(v as u32))), "bytes; -1 = off"),
    key("largeRequestMaxBytes", Property, "104857600", Honoured(Number(1, I32, |d, v| d.config.client.large_request_max_bytes = v as u32)), "bytes of large requests in flight"),
    key("connection_throttle_tokens", Property, "0", Honoured(Number(0, I32, |d, v| d.config.client.connection_throttle.tokens = v as u32)), "bucket size; 0 = off"),
    key("connection_throttle_fill_time", Property, "1", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.fill_time_ms = v as u32)), "ms"),
    key("connection_throttle_fill_count", Property, "1", Honoured(Number(0, I32, |d, v| d.config.client.connection_throttle.fill_count = v as u32)), "tokens per fill time"),
    key("connection_throttle_freeze_time", Property, "-1", Honoured(Number(I32_MIN, I32, |d, v| d.config.client.connection_throttle.freeze_time_ms = (v >= 0).then_some(v as u32))), "ms; -1 = no random drop"),
    key("connection_throttle_drop_increase", Property, "0.02", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.drop_increase = v)), "probability"),
    key("connection_throttle_drop_decrease", Property, "0.002", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.drop_decrease = v)), "probability"),
    key("connection_throttle_decrease_ratio", Property, "0", Honoured(Real(0.0, 1.0, |d, v| d.config.client.connection_throttle.decrease_ratio = v)), "share of the bucket"),
    key("connection_throttle_weight_enabled", Property, "false", Honoured(Flag(|d, v| d.config.client.connection_throttle.weight_enabled = v)), "charge by session kind"),
    key("connection_throttle_global_session_weight", Property, "3", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.global_session_weight = v as u32)), "tokens of a new session"),
    key("connection_throttle_local_session_weight", Property, "1", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.local_session_weight = v as u32)), "tokens of a local session"),
    key("connection_throttle_renew_session_weight", Property, "2", Honoured(Number(1, I32, |d, v| d.config.client.connection_throttle.renew_session_weight = v as u32)), "tokens of a reconnect"),
    key("enforceQuota", Property, "false", Honoured(Flag(|d, v| d.config.auth.enforce_quota = v)), "hard quotas refuse writes"),
    key("netty.*", Property, "", Pointless(UNREAD, NETTY), "Netty details"),
    key("4lw.commands.whitelist", Property, "srvr", Honoured(Judged(parsers::four_letter_words)), "four-letter words that are answered"),
    key("clientTcpKeepAlive", Property, "false", Honoured(Flag(|d, v| d.config.client.tcp_keep_alive = v)), "keepalive on client sockets"),

    // Snapshots, log, purge: CF-190 to CF-205.
    key("snapCount", Property, "100000", Honoured(Number(I32_MIN, I32, |d, v| d.config.journal.snap_count = v.max(2) as u32)), "records between snapshots, at least 2; if it is not set, a snapshot also waits for about as much log as the last one was long"),
    key("snapSizeLimitInKb", Property, "4194304", Honoured(Number(i64::MIN, KIB, |d, v| d.config.journal.snap_size_limit_bytes = (v > 0).then(|| v as u64 * 1024))), "KiB of log between snapshots; 0 or less = off"),
    key("txnLogSizeLimitInKb", Property, "-1", Honoured(Number(i64::MIN, KIB, |d, v| d.config.journal.txn_log_size_limit_bytes = (v > 0).then(|| v as u64 * 1024))), "KiB; a journal segment is no larger, but at least 8192; -1 = preAllocSize alone decides"),
    key("preAllocSize", Property, "65536", Honoured(Number(0, KIB, |d, v| d.config.journal.prealloc_bytes = v as u64 * 1024)), "KiB of a journal segment, at least 8192; with less than 1 GiB of memory the default is a sixteenth of it"),
    key("autopurge.snapRetainCount", Native, "3", Honoured(Judged(parsers::snap_retain_count)), "snapshots kept, at least 3"),
    key("autopurge.purgeInterval", Native, "0", Honoured(Judged(parsers::purge_interval)), "hours, or with a suffix ms, s, m, h, d; 0 = off"),
    key("snapshot.compression.method", Property, "", Pointless(UNREAD, "snapshots have a format of their own; import reads Apache's in every compression, export writes plain ones"), "gz, snappy or nothing"),
    key("snapshot.trust.empty", Property, "false", Honoured(Flag(|d, v| d.config.journal.trust_empty = v)), "Apache's logs are taken over without a snapshot, as ZooKeeper 3.4 leaves them"),
    key("serializeLastProcessedZxid.enabled", Property, "true", Pointless(UNREAD, "an export has no trailer, so Apache reads it whatever this says"), "zxid trailer in exported snapshots"),
    key("digest.enabled", Property, "true", Honoured(Flag(|d, v| d.config.journal.digest_enabled = v)), "keep the tree digest"),
    key("closeSessionTxn.enabled", Property, "true", Honoured(Flag(|d, v| d.config.journal.close_session_txn_enabled = v)), "closeSession records list their paths"),
    key("forceSync", Property, "yes", Honoured(Unless("no", parsers::force_sync)), "no = acknowledge before the disk has it"),
    key("fsync.warningthresholdms", PropertyOrBare, "1000", Honoured(Number(0, I64, |d, v| d.config.journal.fsync_warning_threshold_ms = v as u64)), "ms; slower syncs are logged"),
    key("flushDelay", Property, "0", Pointless(UNREAD, GROUP_COMMIT), "ms a group of writes is held back"),
    key("maxWriteQueuePollTime", Property, "", Pointless(UNREAD, GROUP_COMMIT), "ms; flushDelay / 3 when unset"),
    key("maxBatchSize", Property, "1000", Pointless(UNREAD, GROUP_COMMIT), "requests per flush; 0 = unlimited"),

    // Admin, metrics, audit: CF-210 to CF-217.
    key("admin.enableServer", Property, "", Honoured(Unless("false", |d, v| d.http.admin_enabled = Some(v))), "the AdminServer; when neither this nor its address, port or TLS is set, it serves 127.0.0.1 only"),
    key("admin.serverAddress", Property, "", Honoured(Judged(http::admin_address)), "address or name it binds; all when unset"),
    key("admin.serverPort", Property, "", Honoured(Judged(http::admin_port)), "its port; 8080 when unset, 0 = any free one"),
    key("admin.idleTimeout", Property, "30000", Honoured(Number(1, I32, |d, v| d.config.http.idle_timeout_ms = v as u64)), "ms until an HTTP connection that neither asks nor reads is closed"),
    key("admin.commandURL", Property, "/commands", Honoured(Judged(http::command_url)), "path below which the commands are"),
    key("admin.portUnification", Property, "false", Honoured(Flag(|d, v| d.http.admin_unified = v)), "the admin port speaks HTTPS too, with the stores of ssl.quorum.*"),
    key("admin.forceHttps", Property, "false", Honoured(Flag(|d, v| d.http.admin_forces_https = v)), "the admin port speaks only HTTPS"),
    key("admin.needClientAuth", Property, "false", Honoured(Flag(|d, v| d.http.admin_needs_certificate = v)), "callers by HTTPS must show a certificate"),
    key("admin.rateLimiterIntervalInMS", Property, "300000", Honoured(Number(0, I32, |d, v| d.config.http.rate_interval_ms = v as u64)), "ms between two commands snapshot, and between two commands restore"),
    key("admin.snapshot.enabled", Property, "true", Honoured(Flag(|d, v| d.config.http.snapshot_enabled = v)), "the command snapshot"),
    key("admin.restore.enabled", Property, "true", Honoured(Flag(|d, v| d.config.http.restore_enabled = v)), "the command restore"),
    key("ringkeeper.adminOpenToWorld", Ours, "false", Honoured(NativeBool(|d, v| d.config.http.open_to_world = v)), "true = an open root znode, or skipACL, lets callers from other hosts change things by HTTP, as with Apache"),
    key("admin.httpVersion", Property, "11", Pointless(UNREAD, JETTY), "HTTP version"),
    key("metricsProvider.className", Native, "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider", Honoured(Judged(http::metrics_provider)), "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider opens a port for Prometheus"),
    key("metricsProvider.httpHost", Native, "0.0.0.0", Honoured(Judged(http::metrics_host)), "address or name that the Prometheus provider binds"),
    key("metricsProvider.httpPort", Native, "", Honoured(Reading::Native(-1, 65_535, |d, v| d.http.metrics_port = u16::try_from(v).ok())), "its port for HTTP; 7000 when neither port is set"),
    key("metricsProvider.httpsPort", Native, "", Honoured(Reading::Native(-1, 65_535, |d, v| d.http.metrics_tls_port = u16::try_from(v).ok())), "its port for HTTPS; may be the same as httpPort"),
    key("metricsProvider.exportJvmInfo", Native, "true", Honoured(Flag(|d, v| d.config.http.exports_process = v)), "export the families process_*"),
    key("metricsProvider.ssl.keyStore.location", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.key_store.location = secure::file(v))), "file with the key and certificates for httpsPort"),
    key("metricsProvider.ssl.keyStore.password", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.key_store.password = Secret(v.to_owned()))), "its password"),
    key("metricsProvider.ssl.keyStore.type", Native, "", Honoured(Judged(secure::key_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("metricsProvider.ssl.trustStore.location", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.trust_store.location = secure::file(v))), "file with the certificates that vouch for scrapers'"),
    key("metricsProvider.ssl.trustStore.password", Native, "", Honoured(Text(|d, v| d.http.metrics_tls.trust_store.password = Secret(v.to_owned()))), "its password"),
    key("metricsProvider.ssl.trustStore.type", Native, "", Honoured(Judged(secure::trust_store_type)), "JKS, PKCS12 or PEM; its content tells"),
    key("metricsProvider.ssl.need.client.auth", Native, "true", Honoured(Flag(|d, v| d.http.metrics_needs_certificate = Some(v))), "scrapers must show a certificate"),
    key("metricsProvider.ssl.want.client.auth", Native, "true", Honoured(Flag(|d, v| d.http.metrics_wants_certificate = Some(v))), "scrapers may show one, if there is a trust store"),
    key("metricsProvider.ssl.enabledProtocols", Native, "TLSv1.3,TLSv1.2", Honoured(Judged(secure::protocols)), "protocols at httpsPort"),
    key("metricsProvider.ssl.ciphersuites", Native, "", Honoured(Judged(secure::suites)), "cipher suites by their IANA names, the best first; all that are safe when unset"),
    key("ringkeeper.countersEndWithTotal", Ours, "false", Honoured(NativeBool(|d, v| d.config.http.counters_end_with_total = v)), "names of Prometheus' counters: false = as ZooKeeper 3.9 has them; true = with _total, as 3.10"),
    key("metricsProvider.*", Native, "", Pointless(UNREAD, "every core counts for itself, without queues or workers"), "workers of Apache's provider"),
    key("audit.enable", Property, "false", Honoured(Flag(|d, v| d.config.audit.is_on = v)), "write down which client changed what"),
    key("audit.impl.class", Property, "", Refused(is_own_audit, "it hands the audit log to a Java class", "leave it out: the lines go to ringkeeper.auditFile"), "audit log class"),
    key("pathStats.*", Property, "", NotYet(UNREAD, "request paths are not sampled"), "request path sampling"),
    key("messageTracker.*", Property, "", NotYet(UNREAD, "quorum packets are not kept"), "last quorum packets"),
    key("jvm.pause.monitor", Native, "false", Pointless(UNREAD_BOOL, JVM), "pause monitor"),
    key("jvm.pause.warn-threshold.ms", Native, "10000", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "ms"),
    key("jvm.pause.info-threshold.ms", Native, "1000", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "ms"),
    key("jvm.pause.sleep.time.ms", Native, "500", Pointless(Reading::Native(i64::MIN, I64, |_, _| {}), JVM), "ms"),

    // Performance: CF-220 to CF-231.
    key("nio.sessionlessCnxnTimeout", Property, "10000", Honoured(Number(1, I32, |d, v| d.config.client.sessionless_cnxn_timeout_ms = v as u32)), "ms; close connections that never open a session"),
    key("nio.*", Property, "", Pointless(UNREAD, THREADS), "Java NIO details"),
    key("commitProcessor.*", Property, "", Pointless(UNREAD, THREADS), "Apache's pipeline"),
    key("maxResponseCacheSize", Property, "400", Pointless(UNREAD, "replies are encoded straight from the tree, nothing is cached"), "cached getData replies"),
    key("maxGetChildrenResponseCacheSize", Property, "400", Pointless(UNREAD, "replies are encoded straight from the tree, nothing is cached"), "cached getChildren replies"),
    key("intBufferStartingSizeBytes", Property, "1024", Pointless(UNREAD, "buffers size themselves"), "starting buffer"),
    key("watchManagerName", Property, "WatchManager", Pointless(UNREAD, "there is one watch table"), "watch table class"),
    key("watcherClean*", Property, "", Pointless(UNREAD, "dead watchers go at once"), "watch cleaner"),
    key("maxInProcessingDeadWatchers", Property, "-1", Pointless(UNREAD, "dead watchers go at once"), "watch cleaner"),
    key("bitHashCacheSize", Property, "10", Pointless(UNREAD, "there is one watch table"), "watch table cache"),

    // Extended types, unsafe, testing: CF-240 to CF-244.
    key("extendedTypesEnabled", Property, "true", Honoured(Flag(|d, v| d.config.znode.extended_types_enabled = v)), "TTL nodes; on unless switched off (Apache: off)"),
    key("emulate353TTLNodes", Property, "false", NotYet(UNREAD, "TTL nodes are stored and read as 3.5.4 and later do"), "TTL nodes as 3.5.3 stored them"),
    key("znode.container.checkIntervalMs", Bare, "60000", Honoured(Number(1, I32, |d, v| d.config.znode.container_check_interval_ms = v as u32)), "ms between looks for empty containers"),
    key("znode.container.maxPerMinute", Bare, "10000", Honoured(Number(1, I32, |d, v| d.config.znode.container_max_per_minute = v as u32)), "deletions per minute"),
    key("znode.container.maxNeverUsedIntervalMs", Bare, "0", Honoured(Number(0, I64, |d, v| d.config.znode.container_max_never_used_interval_ms = v as u64)), "ms an unused container may live; 0 = for ever"),
    key("readonlymode.enabled", Bare, "false", Honoured(Exactly("true", |d, v| d.config.quorum.read_only_mode = v)), "serve reads without a leader (needs localSessionsEnabled); answer the word isro"),
    key("test.*", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("testingonly.initialZxid", Property, "0", Ensemble(Number(0, U32_MAX - 1, |d, v| d.config.quorum.epoch_txns_max = u32::MAX - v as u32)), "tests of the counter's end: an epoch has so many transactions fewer"),
    key("testingonly.*", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("controllerPort", Property, "", Pointless(UNREAD, TESTING), "tests"),
    key("jmx.*", Property, "", Pointless(UNREAD, JMX), "JMX"),

    // Defined by Apache's scripts and clients: CF-250 to CF-256, logging.
    key("client.secure", Property, "", Pointless(UNREAD, CLIENT), "client TLS"),
    key("clientCnxnSocket", Property, "", Pointless(UNREAD, CLIENT), "client socket class"),
    key("request.timeout", Property, "", Pointless(UNREAD, CLIENT), "client request timeout"),
    key("disableAutoWatchReset", Property, "", Pointless(UNREAD, CLIENT), "client watches"),
    key("shuffleDnsResponse", Property, "", Pointless(UNREAD, CLIENT), "client DNS"),
    key("hostProvider.*", Property, "", Pointless(UNREAD, CLIENT), "client DNS"),
    key("log.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("root.logger", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("console.threshold", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("tracelog.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),
    key("auditlog.*", Property, "", Pointless(UNREAD, LOGGING), "logging"),

    // Ours.
    key("ringkeeper.ownLine", Ours, "", Ensemble(Judged(parsers::own_line)), "this server's line server.N=... while the list of servers does not have it; written by the server"),
    key("ringkeeper.drainPerSecond", Ours, "2000", Ensemble(Number(1, U32_MAX, |d, v| d.config.quorum.drain_per_second = v as u32)), "how many clients a second a member sends to the others before it stops; more if that would take over 5 s"),
    key("ringkeeper.electionHoldMs", Ours, "10000", Ensemble(Reading::Native(0, U32_MAX, |_, _| {})), "how long a member keeps its clients' connections while a new leader is elected; 0 = it closes them at once"),
    key("ringkeeper.leaderTimeoutMs", Ours, "350", Ensemble(Reading::Native(200, U32_MAX, |_, _| {})), "how long a leader may be silent before this member leaves it; up to four times as long after a false alarm, and at most syncLimit"),
    key("ringkeeper.linearizableReads", Ours, "false", Honoured(NativeBool(|_, _| {})), "every read sees all writes that were committed before it; otherwise only on connections that ask for it"),
    key("ringkeeper.withholdKeeperFlags", Ours, "", Honoured(Judged(parsers::keeper_flags)), "ClickHouse Keeper's feature flags that are not announced, with commas, or all; the word ftfl has their names"),
    key("ringkeeper.peerAddresses", Ours, "members", Ensemble(Judged(parsers::peer_addresses)), "who may connect to the ports for members: members = the hosts in the list of servers, this machine, and callers with a proof; networks like 10.0.0.0/8,fd00::/8 = those as well; any = everybody"),
    key("ringkeeper.sslCrlFile", Ours, "", Honoured(Text(|d, v| d.config.client.secure.tls.revoked = secure::file(v))), "PEM file with lists of revoked certificates: clients with one of these are refused, and those that no list speaks of"),
    key("ringkeeper.purgeWhenFull", Ours, "true", Honoured(NativeBool(|d, v| d.config.journal.purge_when_full = v)), "when the disk is short of room, the oldest files that recovery does not need are deleted; false = the server waits for room"),
    key("ringkeeper.historyHours", Ours, "24", Honoured(Judged(super::history::hours)), "how far back the past of znodes, deleted values included, can be read; hours, or with a suffix s, m, h, d; 0 = off"),
    key("ringkeeper.historyMb", Ours, "1024", Honoured(Reading::Native(0, KIB / 1024, |_, _| {})), "MiB of journal and snapshots that the history may reach back over, and that a purge spares for it; 0 = off"),
    key("ringkeeper.historyForget", Ours, "", Honoured(Judged(super::history::forget)), "paths, with commas between them, whose past this server shows to nobody, with all below them"),
    key("ringkeeper.backupMbPerSecond", Ours, "50", Honoured(Reading::Native(0, U32_MAX, |_, _| {})), "MiB a second at which a backup is sent, so that it leaves CPU and network to the clients; 0 = no limit"),
    key("ringkeeper.auditFile", Ours, "", Honoured(Text(|d, v| d.config.audit.file = secure::file(v))), "file of the audit log; zookeeper_audit.log in dataDir when unset"),
    key("ringkeeper.auditFileMb", Ours, "10", Honoured(Reading::Native(1, KIB / 1024, |d, v| d.config.audit.file_bytes = (v as u64) << 20)), "MiB; a longer file of the audit log is set aside as NAME.1"),
    key("ringkeeper.auditOldFiles", Ours, "10", Honoured(Reading::Native(1, 1000, |d, v| d.config.audit.old_files = v as u32)), "files of the audit log that are kept beside the newest"),
    key("ringkeeper.auditWhenFull", Ours, "drop", Honoured(Judged(parsers::audit_when_full)), "while the audit log cannot be written: drop = lines are lost and counted; refuse = clients' writes are refused"),
    key("ringkeeper.sslQuorumCrlFile", Ours, "", Ensemble(Text(|d, v| d.config.quorum.secure.tls.revoked = secure::file(v))), "the same for members' certificates"),
    key("ringkeeper.console", Ours, "read", Honoured(Judged(console::mode)), "pages for a browser on the admin port: off, read, or write"),
    key("ringkeeper.consoleName", Ours, "", Honoured(Text(|d, v| d.config.console.name = v.to_owned())), "the ensemble's name on every page of the console"),
    key("ringkeeper.consoleColour", Ours, "", Honoured(Judged(console::colour)), "the ensemble's colour in the console, as #rrggbb"),
    key("ringkeeper.consoleAddresses", Ours, "", Honoured(Judged(console::addresses)), "networks that the console answers beside this host; it needs those of the members to show their clients"),
    key("ringkeeper.consoleHosts", Ours, "", Honoured(Text(console::hosts)), "names that browsers reach the console by, beside localhost and the hosts of the members"),
    key("ringkeeper.consoleMembers", Ours, "", Honoured(Judged(console::members)), "admin ports of members that differ from this server's, as ID=HOST:PORT,..."),
    key("ringkeeper.packJournal", Ours, "true", Honoured(NativeBool(|d, v| d.config.journal.pack_journal = v)), "false = closed segments of the journal keep their padding, and a start unpacks those that ringkeeper 0.1 needs"),
    key("ringkeeper.shards", Ours, "", Honoured(Judged(parsers::shards)), "number of shards; when unset, one for each further CPU of replication's NUMA node, within the CPU quota, and at most 4"),
    key("ringkeeper.shardCpus", Ours, "", Honoured(Judged(parsers::shard_cpus)), "CPUs of the shards, for example 1-7"),
    key("ringkeeper.replicationCpu", Ours, "", Honoured(Judged(parsers::replication_cpu)), "CPU of the replication core"),
    key("ringkeeper.journalCpus", Ours, "", Honoured(Judged(parsers::helper_cpus)), "CPUs of the thread that writes the journal; near replication when unset"),
    key("ringkeeper.backgroundCpus", Ours, "", Honoured(Judged(parsers::helper_cpus)), "CPUs of all other threads: snapshots, HTTP, the log; the spare ones of replication's NUMA node when unset"),
    key("ringkeeper.pin", Ours, "true", Honoured(NativeBool(|d, v| d.config.cores.pin = v)), "false = leave CPUs to the kernel, as a server under a CPU quota does when unset"),
    key("ringkeeper.engine", Ours, "auto", Honoured(Judged(parsers::engine)), "how clients' bytes come: ring = io_uring, or no start; epoll; auto = io_uring where it is allowed"),
    key("ringkeeper.spinBeforeParkUs", Ours, "0", Honoured(Reading::Native(0, 1_000_000, |d, v| d.config.cores.spin_before_park_us = v as u32)), "us an idle executor looks for work before it sleeps"),
    key("ringkeeper.treeMemoryMb", Ours, "", Honoured(Reading::Native(0, KIB / 1024, |d, v| d.config.znode.tree_memory_bytes = (v as u64) << 20)), "MiB that the tree may take; beyond it writes that make it larger are refused; 0 = unlimited; about a quarter of the memory when unset"),
    key("ringkeeper.treeFullError", Ours, "BadArguments", Honoured(Judged(parsers::tree_full_error)), "the error for such a write: BadArguments, which all clients know, or QuotaExceeded, which ends old ones"),
    key("ringkeeper.clientMemoryMb", Ours, "", Honoured(Reading::Native(16, KIB / 1024, |d, v| d.config.client.allowance.memory_bytes = (v as usize) << 20)), "MiB that all clients' buffers, waiting requests, watches, identities and answers to words may take; beyond it the greediest is closed; a quarter of the memory when unset"),
    key("ringkeeper.maxWatches", Ours, "0", Honoured(Reading::Native(0, I64, |d, v| d.config.client.allowance.watches = v as usize)), "watches of all clients; 0 = unlimited"),
    key("ringkeeper.maxClientWatches", Ours, "0", Honoured(Reading::Native(0, I64, |d, v| d.config.client.allowance.client_watches = v as usize)), "paths that one connection may watch; 0 = unlimited"),
    key("ringkeeper.maxClientIdentities", Ours, "64", Honoured(Reading::Native(1, I32, |d, v| d.config.client.allowance.identities = v as usize)), "identities that one connection may have, its address included"),
    key("ringkeeper.maxMultiOperations", Ours, "20000", Honoured(Reading::Native(1, I32, |d, v| d.config.znode.multi_ops_max = v as usize)), "operations in one multi"),
    key("ringkeeper.slowRequestMs", Ours, "500", Honoured(Reading::Native(-1, I32, |d, v| d.config.client.slow_request_ms = u64::try_from(v).ok())), "ms; a write that takes so long is logged and listed with its stages; -1 = off"),
    key("ringkeeper.logLevel", Ours, "info", Honoured(Judged(parsers::log_level)), "error, warn, info, debug or trace; --log-level and RUST_LOG win over it"),
    key("ringkeeper.sessionSecret", Ours, "", Honoured(Judged(parsers::session_secret)), "makes session passwords that no client can work out; the same at all members, none of which may be Apache's; a standalone server makes its own when unset; none = Apache's passwords"),
    key("ringkeeper.sessionSecretFile", Ours, "", Honoured(Judged(parsers::session_secret_file)), "file with that secret; wins over it"),
];

#[cfg(test)]
mod tests {
    use super::suggestion;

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
