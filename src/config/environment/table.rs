//! The environment variables of the container image that map directly to one zoo.cfg setting.

/// How a variable's value becomes the setting's.
#[derive(Clone, Copy)]
pub enum Form {
    Text,
    /// yes or no, true or false, 1 or 0.
    Switch,
    /// A level of Java's logging.
    Level,
}

use Form::{Level, Switch, Text};

/// The setting, the variables that set it, their form, and the image's default if it is not the server's.
#[rustfmt::skip]
pub const VARIABLES: &[(&str, &[&str], Form, &str)] = &[
    ("tickTime", &["ZOO_TICK_TIME"], Text, "2000"),
    ("initLimit", &["ZOO_INIT_LIMIT"], Text, "10"),
    ("syncLimit", &["ZOO_SYNC_LIMIT"], Text, "5"),
    ("maxClientCnxns", &["ZOO_MAX_CLIENT_CNXNS"], Text, ""),
    ("maxCnxns", &["ZOO_MAX_CNXNS"], Text, ""),
    ("maxSessionTimeout", &["ZOO_MAX_SESSION_TIMEOUT"], Text, ""),
    ("autopurge.purgeInterval", &["ZOO_AUTOPURGE_PURGEINTERVAL", "ZOO_AUTOPURGE_INTERVAL"], Text, "1"),
    ("autopurge.snapRetainCount", &["ZOO_AUTOPURGE_SNAPRETAINCOUNT", "ZOO_AUTOPURGE_RETAIN_COUNT"], Text, ""),
    ("preAllocSize", &["ZOO_PRE_ALLOC_SIZE"], Text, ""),
    ("snapCount", &["ZOO_SNAPCOUNT"], Text, ""),
    ("4lw.commands.whitelist", &["ZOO_4LW_COMMANDS_WHITELIST"], Text, ""),
    ("standaloneEnabled", &["ZOO_STANDALONE_ENABLED"], Switch, ""),
    ("reconfigEnabled", &["ZOO_RECONFIG_ENABLED"], Switch, ""),
    ("quorumListenOnAllIPs", &["ZOO_LISTEN_ALLIPS_ENABLED"], Switch, ""),
    ("peerType", &["ZOO_PEER_TYPE"], Text, ""),
    ("admin.enableServer", &["ZOO_ADMINSERVER_ENABLED", "ZOO_ENABLE_ADMIN_SERVER"], Switch, ""),
    ("admin.serverAddress", &["ZOO_ADMIN_SERVER_ADDRESS"], Text, ""),
    ("admin.serverPort", &["ZOO_ADMIN_SERVER_PORT_NUMBER"], Text, ""),
    ("metricsProvider.httpPort", &["ZOO_PROMETHEUS_METRICS_PORT_NUMBER"], Text, ""),
    ("ringkeeper.logLevel", &["ZOO_LOG_LEVEL"], Level, ""),
    ("ringkeeper.accessFile", &["RINGKEEPER_ACCESS_FILE"], Text, ""),
    ("ringkeeper.accessCandidateFile", &["RINGKEEPER_ACCESS_CANDIDATE_FILE"], Text, ""),
    ("ringkeeper.accessMode", &["RINGKEEPER_ACCESS_MODE"], Text, ""),
    ("fips-mode", &["ZOO_FIPS_MODE"], Switch, ""),
    ("ssl.clientAuth", &["ZOO_TLS_CLIENT_AUTH"], Text, ""),
    ("sslQuorum", &["ZOO_TLS_QUORUM_ENABLE"], Switch, ""),
    ("ssl.quorum.clientAuth", &["ZOO_TLS_QUORUM_CLIENT_AUTH"], Text, ""),
];

/// For each key store and trust store: the prefix of its settings, and the prefix of its variables.
pub(super) const STORES: [(&str, &str); 4] = [
    ("ssl.keyStore", "ZOO_TLS_CLIENT_KEYSTORE"),
    ("ssl.trustStore", "ZOO_TLS_CLIENT_TRUSTSTORE"),
    ("ssl.quorum.keyStore", "ZOO_TLS_QUORUM_KEYSTORE"),
    ("ssl.quorum.trustStore", "ZOO_TLS_QUORUM_TRUSTSTORE"),
];
