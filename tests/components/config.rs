//! The configuration as an operator meets it: zoo.cfg texts in, settings or explanations out. No file is touched except
//! the profiles of `tuning/` and `deploy/`, which must load without a warning.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ringkeeper_config::keys::{Class, KEYS, Origin, Reading};
use ringkeeper_config::quorum::DefaultVerification;
use ringkeeper_config::{
    Config, ConfigError, ConfigErrorKind, NoticeLevel, Outside, Place, Request, Role, Setting, assemble, placement,
};
use ringkeeper_machines::admin::Word;
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_wire::base::limits;

/// A machine made of maps.
#[derive(Default)]
struct World {
    files: BTreeMap<PathBuf, Vec<u8>>,
    variables: BTreeMap<String, String>,
}

impl Outside for World {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.files.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
    fn resolve(&self, host: &str) -> Option<IpAddr> {
        if host == "localhost" { Some([127, 0, 0, 1].into()) } else { host.parse().ok() }
    }
    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }
}

impl World {
    /// Its zoo.cfg has the base, then `text` from line 3 on.
    fn with_settings(text: &str) -> Self {
        World::default().with("/c/zoo.cfg", &format!("{BASE}{text}"))
    }
    fn with(mut self, path: &str, text: &str) -> Self {
        self.files.insert(path.into(), text.into());
        self
    }
    fn variable_is(mut self, name: &str, value: &str) -> Self {
        self.variables.insert(name.into(), value.into());
        self
    }
    fn load(&self) -> Result<Config, ConfigError> {
        assemble(&Request::file("/c/zoo.cfg"), self)
    }
}

const BASE: &str = "dataDir=/d\nclientPort=2181\n";

fn load(text: &str) -> Result<Config, ConfigError> {
    World::with_settings(text).load()
}

fn good(text: &str) -> Config {
    load(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn error(text: &str) -> String {
    load(text).map(|_| panic!("{text}: accepted")).unwrap_err().to_string()
}

fn warnings(config: &Config) -> Vec<String> {
    let loud = config.warnings.iter().filter(|notice| notice.level == NoticeLevel::Warning);
    loud.map(|notice| notice.to_string()).collect()
}

use ringkeeper_auth::sasl::{Account, Mechanism, User, Users};
use ringkeeper_auth::tls::{ClientAuth, Protocol};
use ringkeeper_state::tree::auth::DigestAlg;

#[test]
fn a_minimal_file_gives_the_defaults() {
    let config = good("");
    assert_eq!(config.client.client_addr.unwrap().to_string(), "0.0.0.0:2181");
    assert!(!config.client.prefers_ipv4);
    assert_eq!(
        (config.client.tick_time_ms, config.client.min_session_timeout_ms, config.client.max_session_timeout_ms),
        (3000, 6000, 60_000)
    );
    assert_eq!(config.journal.data_log_dir, Path::new("/d"));
    assert!(config.znode.keeps_ttl_znodes() && !config.znode.apache_keeps_ttl_znodes());
    assert_eq!(config.warnings, vec![]);
    assert_eq!(config.config_text, BASE);
    assert_eq!(config.startable(), Ok(()));
}

#[test]
fn without_a_file_the_server_is_local() {
    let config = Config::default_for_dev();
    assert_eq!(config.client.client_addr.unwrap().to_string(), "127.0.0.1:2181");
    assert_eq!(config.journal.data_dir, Path::new("./ringkeeper-data"));
    assert_eq!(config.warnings, vec![]);
}

/// Writing every default down must change nothing: so the table tells the truth about `Default`.
#[test]
fn the_defaults_of_the_table_are_the_defaults_of_the_structs() {
    let mut text = String::new();
    for key in KEYS.iter().filter(|key| !key.default.is_empty() && !key.name.ends_with('*')) {
        text.push_str(&format!("{}={}\n", key.name, key.default));
    }
    let (written, silent) = (good(&text), good(""));
    assert_eq!(warnings(&written), Vec::<String>::new());
    assert_eq!(written.refusals, vec![]);
    assert_eq!(
        Config { config_text: BASE.to_owned(), effective: Vec::new(), warnings: Vec::new(), ..written },
        Config { effective: Vec::new(), ..silent }
    );
}

/// Every row of the table, set to something, does what its class promises.
#[test]
fn every_key_does_what_its_class_says() {
    let mut seen = [0; 5];
    for key in KEYS.iter().filter(|key| !matches!(key.name, "dataDir" | "clientPort")) {
        let name = key.name.replace('*', "x");
        let line = |value: &str| format!("{name}={value}\n");
        let features = [
            ("ssl.quorum.", "sslQuorum=true"),
            ("ssl.", "secureClientPort=2281"),
            ("audit.", "audit.enable=true"),
            ("kerberos.", "quorum.auth.enableSasl=true\njava.security.auth.login.config=/c/jaas.conf"),
        ];
        let feature = features.iter().find(|(start, _)| name.starts_with(start)).map_or("", |it| it.1);
        let with_feature = |text: &str| {
            const LOGIN: &str =
                "QuorumServer { m required user_a=\"b\"; }; QuorumLearner { m required username=a password=b; };";
            World::with_settings(&format!("{text}{feature}")).with("/c/jaas.conf", LOGIN)
        };
        match &key.class {
            Class::Refused(..) => {
                let config = with_feature(&line("true")).load().unwrap();
                assert_eq!(config.refusals.len(), 1, "{name}");
                let refusal = config.startable().unwrap_err();
                assert_eq!((refusal.kind, refusal.exit_code()), (ConfigErrorKind::Unsupported, 2));
                assert!(refusal.to_string().starts_with(&format!("/c/zoo.cfg:3: {name}=")), "{refusal}");
                seen[0] += 1;
            }
            Class::NotYet(..) => {
                let config = good(&line("true"));
                assert!(
                    warnings(&config).iter().any(|text| text.contains(&format!("{name} has no effect yet"))),
                    "{name}"
                );
                seen[1] += 1;
            }
            Class::Pointless(reading, _) => {
                // Some are read strictly, as booleans or numbers.
                let config = if name.starts_with("server.") {
                    // In zoo.cfg this would be a member line.
                    let world = World::with_settings("").variable_is("JVMFLAGS", &format!("-Dzookeeper.{name}=7"));
                    world.load().unwrap()
                } else if matches!(reading, Reading::Flag(_)) {
                    good(&line("true"))
                } else if name == "serverCnxnFactory" {
                    assert!(warnings(&good(&line("my.Own")))[0].contains("Java classes cannot be loaded"));
                    good(&line("org.apache.zookeeper.server.NettyServerCnxnFactory"))
                } else {
                    load(&line("7")).or_else(|_| load(&line("true"))).unwrap()
                };
                assert_eq!(warnings(&config), Vec::<String>::new(), "{name}");
                let notice = config.warnings.first().unwrap_or_else(|| panic!("{name} is not mentioned"));
                assert!(notice.text.starts_with(&format!("{name} is accepted and has no effect: ")), "{notice}");
                seen[2] += 1;
            }
            Class::Honoured(_) => {
                let unknown = load(&line("?"))
                    .map(|config| warnings(&config).join("\n"))
                    .unwrap_or_else(|error| error.to_string());
                assert!(!unknown.contains("not a known key"), "{unknown}");
                seen[3] += 1;
            }
            Class::Ensemble(_) => seen[4] += 1,
        }
        if matches!(key.origin, Origin::Property | Origin::PropertyOrBare) && matches!(key.class, Class::Refused(..)) {
            let world = with_feature("").variable_is("JVMFLAGS", &format!("-Dzookeeper.{name}=true"));
            assert_eq!(world.load().unwrap().refusals.len(), 1, "-Dzookeeper.{name}");
        }
    }
    assert!(seen.iter().all(|count| *count > 3), "{seen:?}");
}

#[test]
fn unknown_keys_are_warnings_with_file_and_line() {
    for (text, expected) in [
        ("tickTimes=2000", "/c/zoo.cfg:3: tickTimes is not a known key and has no effect; did you mean tickTime?"),
        (
            "nonsense.entirely=1",
            "/c/zoo.cfg:3: nonsense.entirely is not a known key and has no effect; check its spelling or remove it",
        ),
        (
            "zookeeper.maxCnxns=7",
            "/c/zoo.cfg:3: zookeeper.maxCnxns has no effect with this prefix; in this file write maxCnxns",
        ),
        ("\nmaxCnxns=1\nmaxCnxns=2", "/c/zoo.cfg:5: maxCnxns is set again; line 4 has no effect"),
    ] {
        assert_eq!(warnings(&good(text)), vec![expected.to_owned()]);
    }
    assert_eq!(good("maxCnxns=1\nmaxCnxns=2").client.max_cnxns, 2);
}

#[test]
fn fatal_problems_say_where_and_what_would_be_right() {
    for (text, expected) in [
        (
            "tickTime=abc",
            "/c/zoo.cfg:3: tickTime=abc is not a whole number; write decimal digits, for example tickTime=3000",
        ),
        ("tickTime=0", "/c/zoo.cfg:3: tickTime=0 is out of range; write a number from 1 to 2147483647"),
        ("tickTime=0x7d0", "is not a whole number"),
        ("clientPort=70000", "/c/zoo.cfg:3: clientPort: \"70000\" is not a port; write a number from 0 to 65535"),
        ("clientPortAddress=no.such.host", "clientPortAddress=no.such.host cannot be resolved"),
        (
            "minSessionTimeout=9000\nmaxSessionTimeout=8000",
            "minSessionTimeout (9000 ms) is larger than maxSessionTimeout (8000 ms)",
        ),
        ("minSessionTimeout=70000", "is larger than maxSessionTimeout (60000 ms)"),
        ("electionAlg=2", "electionAlg=2 is not an election algorithm; write electionAlg=3"),
        ("peerType=boss", "peerType=boss is not a role; write participant or observer"),
        ("localSessionsEnabled=yes", "localSessionsEnabled=yes is not a boolean; write true or false"),
        ("metricsProvider.className=com.example.X", "is not a known metrics provider"),
        ("autopurge.purgeInterval=often", "is not an interval"),
        ("DigestAuthenticationProvider.digestAlg=MD4", "is not a supported hash; write one of SHA-1"),
        ("enforce.auth.enabled=true", "enforces no scheme; list the schemes"),
        (
            "enforce.auth.enabled=true\nenforce.auth.schemes=magic",
            "/c/zoo.cfg:4: enforce.auth.schemes=magic names the unknown scheme \"magic\"",
        ),
        ("enforce.auth.enabled=on", "is not a boolean"),
        ("standaloneEnabled=false", "no participant is listed"),
        ("dataDir=", "dataDir= is empty"),
        ("snapCount=\\u12", "/c/zoo.cfg:3: a \\u is not a unicode escape"),
        ("ringkeeper.shards=0", "ringkeeper.shards=0 is not a number of shards; write a number from 1 to 256"),
        ("ringkeeper.shardCpus=3-1", "is not a list of CPUs: the range 3-1 runs backwards"),
        ("ringkeeper.journalCpus=3-1", "is not a list of CPUs"),
        ("ringkeeper.replicationCpu=x", "is not a CPU number"),
        ("ringkeeper.pin=maybe", "is not a boolean"),
    ] {
        let found = error(text);
        assert!(found.contains(expected), "{text}\n  found    {found}\n  expected {expected}");
        assert!(found.starts_with("/c/zoo.cfg"), "{found}");
    }
    let bare = |text: &str| World::default().with("/c/zoo.cfg", text).load().unwrap_err().to_string();
    assert_eq!(bare("clientPort=1"), "/c/zoo.cfg: dataDir is not set; add dataDir=/var/lib/ringkeeper");
    assert!(
        bare("dataDir=/d\nclientPortAddress=127.0.0.1")
            .contains("/c/zoo.cfg:2: clientPortAddress=127.0.0.1 is set but clientPort is not")
    );
    let absent = World::default().load().unwrap_err();
    assert_eq!((absent.kind, absent.exit_code()), (ConfigErrorKind::Unreadable, 2));
}

#[test]
fn native_booleans_are_strict_and_property_booleans_lenient() {
    assert!(good("reconfigEnabled=TRUE").quorum.reconfig_enabled);
    assert!(error("reconfigEnabled=1").contains("not a boolean"));
    assert!(good("enforceQuota=TrUe").auth.enforce_quota);
    let odd = good("digest.enabled=yes");
    assert!(!odd.journal.digest_enabled);
    assert_eq!(
        warnings(&odd),
        vec!["/c/zoo.cfg:3: digest.enabled=yes is read as false, as ZooKeeper does; write true or false"]
    );
    // Texts that must match exactly.
    assert!(good("skipACL=YES").auth.rules.skip_acl.eq(&false));
    let open = good("skipACL=yes\nforceSync=no");
    assert!(open.auth.rules.skip_acl && !open.journal.force_sync);
    assert!(warnings(&open)[0].starts_with("/c/zoo.cfg:3: skipACL=yes: every client"));
    assert!(warnings(&open)[1].starts_with("/c/zoo.cfg:4: forceSync=no: acknowledged writes can be lost"));
    assert!(good("forceSync=No").journal.force_sync && good("leaderServes=NO").quorum.member.leader_serves);
}

#[test]
fn property_numbers_fall_back_with_a_warning() {
    let config = good(
        "globalOutstandingLimit=many\nsnapCount=0x10\nfsync.warningthresholdms=-4\nconnection_throttle_drop_increase=2.5",
    );
    assert_eq!(config.client.global_outstanding_limit, 1000);
    assert_eq!(config.journal.snapshots.snap_count, 16);
    assert_eq!(config.journal.fsync_warning_threshold_ms, 1000);
    assert_eq!(config.client.connection_throttle.drop_increase, 0.02);
    let found = warnings(&config);
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found.iter().any(|text| text == "/c/zoo.cfg:3: globalOutstandingLimit=many is not a whole number from 1 to 2147483647; 1000 is used instead"));
}

#[test]
fn special_values_mean_what_they_mean_in_zookeeper() {
    let config = good(
        "maxClientCnxns=-1\nmaxCnxns=-5\nclientPortListenBacklog=100\nsnapCount=1\nsnapSizeLimitInKb=0\ntxnLogSizeLimitInKb=4\nlargeRequestThreshold=0\nautopurge.snapRetainCount=1\nautopurge.purgeInterval=2\ncommitLogCount=3\nsnapshotSizeFactor=-1",
    );
    assert_eq!(
        (config.client.max_client_cnxns, config.client.max_cnxns, config.client.listen_backlog),
        (0, 0, Some(100))
    );
    assert_eq!(
        (
            config.journal.snapshots.snap_count,
            config.journal.snapshots.snap_bytes,
            config.journal.txn_log_size_limit_bytes
        ),
        (2, None, Some(4096))
    );
    assert_eq!(config.client.large_request_threshold_bytes, None);
    assert_eq!(
        (config.journal.snapshots.retain_count, config.journal.snapshots.purge_interval_ms),
        (3, Some(7_200_000))
    );
    assert_eq!(config.journal.segment_bytes(), 4096);
    assert_eq!(good("txnLogSizeLimitInKb=999999").journal.segment_bytes(), 64 << 20, "it is a limit, not a size");
    assert_eq!(good("preAllocSize=16384").journal.segment_bytes(), 16 << 20);
    assert_eq!(
        (config.quorum.member.catch_up.commit_log_count, config.quorum.member.catch_up.snapshot_size_factor),
        (500, None)
    );
    assert_eq!(good("autopurge.purgeInterval=90m").journal.snapshots.purge_interval_ms, Some(5_400_000));
    assert_eq!(good("DigestAuthenticationProvider.digestAlg=sha3-256").auth.rules.digest_alg, DigestAlg::Sha3_256);
    assert!(!good("extendedTypesEnabled=false").znode.keeps_ttl_znodes());
    assert!(good("extendedTypesEnabled=true").znode.apache_keeps_ttl_znodes());
    assert_eq!(good("tickTime=2000").client.max_session_timeout_ms, 40_000);
    assert_eq!(
        good("enforce.auth.enabled=true\nenforce.auth.schemes= ip , digest").auth.enforce_auth_schemes,
        vec!["ip", "digest"]
    );
    assert_eq!(good("clientPortAddress=localhost").client.client_addr.unwrap().to_string(), "127.0.0.1:2181");
    assert_eq!(good("clientPortAddress=::1").client.client_addr.unwrap().to_string(), "[::1]:2181");
}

/// What has no counterpart here is said once, with the reason, and is not listed among what counts.
#[test]
fn keys_without_a_meaning_here_are_not_reported_as_honoured() {
    for (line, reason) in [
        ("flushDelay=20", "group commit has no timer"),
        ("maxWriteQueuePollTime=5", "group commit has no timer"),
        ("maxBatchSize=100", "group commit has no timer"),
        ("snapshot.compression.method=gz", "its own snapshot format"),
        ("enableEagerACLCheck=true", "always checked by the leader"),
        ("leader.nodelay=false", "always use TCP_NODELAY"),
        ("follower.nodelay=false", "always use TCP_NODELAY"),
        ("multiAddress.reachabilityCheckEnabled=true", "no address is probed"),
        ("multiAddress.reachabilityCheckTimeoutMs=50", "no address is probed"),
        ("serverCnxnFactory=org.apache.zookeeper.server.NIOServerCnxnFactory", "one network layer"),
    ] {
        let config = good(line);
        let key = line.split('=').next().unwrap();
        let text = format!("/c/zoo.cfg:3: {key} is accepted and has no effect: ");
        let notice = config.warnings.iter().map(ToString::to_string).find(|notice| notice.starts_with(&text));
        assert!(notice.as_ref().is_some_and(|notice| notice.contains(reason)), "{line}: {notice:?}");
        assert!(config.effective.iter().all(|setting| setting.key != key), "{key} is listed as if it counted");
    }
    let counts = good("txnLogSizeLimitInKb=16384");
    assert!(counts.effective.iter().any(|setting| setting.key == "txnLogSizeLimitInKb"));
    assert_eq!(counts.warnings, vec![]);
}

#[test]
fn throttle_weights_fall_into_order() {
    let throttle = good("connection_throttle_tokens=100\nconnection_throttle_fill_count=2\nconnection_throttle_weight_enabled=true\nconnection_throttle_local_session_weight=4").client.connection_throttle;
    assert_eq!((throttle.new_session_weight, throttle.renew_session_weight), (4, 4));
    assert_eq!((throttle.tokens, throttle.fill_count), (100, 2), "the bucket counts sessions; the server weighs them");
}

#[test]
fn four_letter_words_follow_the_whitelist() {
    let words = |text: &str| good(text).client.four_letter_words;
    assert!(words("").allows(Word::Srvr) && !words("").allows(Word::Stat));
    let some = words("4lw.commands.whitelist= stat , ruok,xxxx");
    assert!(some.allows(Word::Stat) && some.allows(Word::Ruok) && some.allows(Word::Srvr) && !some.allows(Word::Dump));
    assert!(words("4lw.commands.whitelist=*").allows(Word::Dump));
    assert!(
        words("readonlymode.enabled=true").allows(Word::Isro) && !words("readonlymode.enabled=TRUE").allows(Word::Isro)
    );
}

#[test]
fn jute_limits_add_up_without_overflow() {
    let sizes = |text: &str| {
        let client = good(text).client;
        (client.jute_max_buffer_bytes, client.jute_max_buffer_extra_bytes)
    };
    assert_eq!(sizes(""), (1_048_575, 1_048_575));
    assert_eq!(sizes("jute.maxbuffer=0x400000"), (4_194_304, 4_194_304));
    assert_eq!(sizes("jute.maxbuffer.extrasize=1"), (1_048_575, 1024));
    assert_eq!(sizes("jute.maxbuffer=50000000\njute.maxbuffer.extrasize=2147483647"), (50_000_000, 2_097_483_647));
    assert_eq!(sizes("jute.maxbuffer=0"), (1_048_575, 1_048_575), "as Java reads it");
}

#[test]
fn definitions_of_the_scripts_count_in_their_order() {
    let world = || World::with_settings("");
    let both = world()
        .variable_is("SERVER_JVMFLAGS", "-Dzookeeper.maxCnxns=1")
        .variable_is("JVMFLAGS", "-Dzookeeper.maxCnxns=2 -Xmx1g");
    let config = both.load().unwrap();
    assert_eq!(config.client.max_cnxns, 2);
    assert!(config.warnings[0].to_string().contains("SERVER_JVMFLAGS: the -D flag for maxCnxns has no effect"));
    assert_eq!(
        config.warnings[1].to_string(),
        "environment variable JVMFLAGS: flags of the Java virtual machine have no effect here (1 found)"
    );
    let file_wins = World::with_settings("maxCnxns=3").variable_is("JVMFLAGS", "-Dzookeeper.maxCnxns=2");
    assert_eq!(file_wins.load().unwrap().client.max_cnxns, 3);
    let sourced = world()
        .with("/c/java.env", "# x\nexport JVMFLAGS=\"-Djute.maxbuffer=5000000 $JVMFLAGS\"")
        .variable_is("JVMFLAGS", "-Dfsync.warningthresholdms=7");
    let config = sourced.load().unwrap();
    assert_eq!((config.client.jute_max_buffer_bytes, config.journal.fsync_warning_threshold_ms), (5_000_000, 7));
    for (flag, expected) in [
        ("-Dzookeeper.tickTime=1", "tickTime is read from zoo.cfg only"),
        ("-Dzookeeper.jute.maxbuffer=1", "has no effect with this prefix; write -Djute.maxbuffer"),
        ("-Dzookeeper.nonsense=1", "-Dzookeeper.nonsense is not a known property"),
    ] {
        let found = warnings(&world().variable_is("JVMFLAGS", flag).load().unwrap());
        assert!(found.len() == 1 && found[0].contains(expected), "{flag}: {found:?}");
    }
    let shell = world().with("/c/java.env", "\nJVMFLAGS=$(cat x)").load().unwrap();
    let refusal = shell.startable().unwrap_err().to_string();
    assert!(refusal.starts_with("/c/java.env:2: ") && refusal.contains("a setting may depend on it"), "{refusal}");
}

#[test]
fn a_flag_of_a_known_setting_that_has_no_effect_is_warned_of() {
    const FLAG: &str = "-Dzookeeper.sessionRequireClientSASLAuth=true";
    let world = || World::with_settings("");
    let script = |text: &str| world().with("/c/java.env", &text.replace('%', FLAG));
    let is_warned =
        |world: World| warnings(&world.load().unwrap()).iter().any(|it| it.contains("SASLAuth has no effect"));
    for text in [
        "JVMFLAGS=\u{201c}%\u{201d}",
        "JVMFLAGS=\"-Xmx1g\u{a0}%\"",
        "JVMFLAGS=\"-Da=b\u{200b}%\"",
        "JVMFLAGS = \"%\"",
        "export JVMFLAGS=-Xmx1g %",
        "JVMFLAGS=\"'%'\"",
        "JVM_FLAGS=%",
        "JVMFLAGS=%\nJVMFLAGS=-Xmx1g",
        "JVMFLAGS=-Xmx1g\n%",
        "CLIENT_JVMFLAGS=\"a\nb\"\nX=%",
        "JVMFLAGS=\"% -Dzookeeper.sessionRequireClientSASLAuth=false\"",
        "JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=false\nJVMFLAGS += %",
        "JVMFLAGS=\u{2013}Dzookeeper.sessionRequireClientSASLAuth=true",
        "JVMFLAGS='-D zookeeper.sessionRequireClientSASLAuth=true'",
        "JVMFLAGS='-Dzookeeper.sessionRequireClientSASLAuth = true'",
        "JVMFLAGS=-DsessionRequireClientSASLAuth=true",
    ] {
        assert!(is_warned(script(text)), "{text}");
    }
    for name in ["JVMFLAGS", "SERVER_JVMFLAGS", "JAVA_TOOL_OPTIONS", "KAFKA_OPTS", "JAVA_OPTS"] {
        assert!(is_warned(world().variable_is(name, &format!("\"{FLAG}\""))), "{name}");
    }
    assert!(is_warned(script("JVMFLAGS=-Xmx1g").variable_is("JVMFLAGS", FLAG)));
    for text in
        ["# JVMFLAGS=%", "A=1 # %", "export CLIENT_JVMFLAGS=\"\n%\"", "N=7 A=\"-Dzookeeper.maxCnxns=$N\"; JVMFLAGS=$A"]
    {
        assert_eq!(warnings(&script(text).load().unwrap()), [""; 0], "{text}");
    }
}

#[test]
fn every_key_of_apaches_guide_is_known_or_leads_to_a_known_one() {
    use ringkeeper_config::keys::{in_file, suggestion};
    let names = include_str!("guide_keys.txt").lines().skip(1).flat_map(str::split_whitespace);
    assert_eq!(Vec::from_iter(names.filter(|name| in_file(name).is_none() && suggestion(name).is_none())), [""; 0]);
}

#[test]
fn what_guides_and_keeper_have_leads_to_the_right_setting() {
    assert!(warnings(&good("requireClientAuthScheme=sasl"))[0].contains("set sessionRequireClientSASLAuth=true"));
    let keepers = World::default().with("/c/zoo.cfg", "<clickhouse>\n<keeper_server/>\n</clickhouse>\n").load();
    assert!(keepers.unwrap_err().remedy.contains("help from-keeper"));
    assert!(error("ringkeeper.withholdKeeperFlags=multiread").contains("multi_read"));
}

const THREE: &str = "initLimit=10\nsyncLimit=5\nserver.1=a:2888:3888\nserver.2=b:2888:3888:observer;10.0.0.2:2182\nserver.3=c:2888:3888\nserver.4=d:2888:3888\n";

#[test]
fn an_ensemble_is_understood() {
    let world = World::with_settings(THREE).with("/d/myid", "3\n");
    let config = world.load().unwrap();
    let ensemble = config.ensemble.as_ref().unwrap();
    assert_eq!((ensemble.my_id, ensemble.members.len(), ensemble.members[&2].role), (3, 4, Role::Observer));
    config.startable().unwrap();
}

#[test]
fn read_only_mode_needs_local_sessions_to_let_anybody_in() {
    let with = |more: &str| {
        let world = World::with_settings(&format!("{THREE}{more}"));
        world.with("/d/myid", "1\n").load().unwrap()
    };
    let alone = with("readonlymode.enabled=true\n");
    let sessions = |config: &Config| {
        let quorum = &config.quorum;
        (quorum.member.read_only_mode, quorum.member.local_sessions, quorum.member.local_sessions_upgrading)
    };
    assert_eq!(sessions(&alone), (true, false, false));
    assert!(
        warnings(&alone).iter().any(|told| told.contains("add localSessionsEnabled=true")),
        "{:?}",
        warnings(&alone)
    );
    let both = with("readonlymode.enabled=true\nlocalSessionsEnabled=true\nlocalSessionsUpgradingEnabled=true\n");
    assert_eq!(sessions(&both), (true, true, true));
    assert!(!warnings(&both).iter().any(|told| told.contains("ocalSessions")), "{:?}", warnings(&both));
}

#[test]
fn ensembles_need_their_parts() {
    let with = |text: &str, myid: &str| World::with_settings(text).with("/d/myid", myid).load();
    for (text, myid, expected) in [
        (THREE.replace("initLimit=10\n", ""), "1", "initLimit is not set"),
        (THREE.replace("syncLimit=5\n", ""), "1", "syncLimit is not set"),
        (THREE.to_owned(), "one", "/d/myid:1: \"one\" is not a server id"),
        (THREE.to_owned(), "9", "there is no server.9 line"),
        (THREE.to_owned(), "2", "clients connect to 10.0.0.2:2182"),
        (format!("{THREE}dynamicConfigFile=/c/dyn"), "1", "is not allowed in a zoo.cfg that sets dynamicConfigFile"),
    ] {
        let found = with(&text, myid).unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
    }
    assert!(load(THREE).unwrap_err().to_string().contains("myid is missing"));
    let single = good("server.1=a:2888:3888");
    assert!(single.ensemble.is_none() && single.startable().is_ok());
    assert!(warnings(&single)[0].contains("the line is ignored and the server runs standalone"));
}

#[test]
fn dynamic_files_hold_members_only() {
    let world = |dynamic: &str| {
        let text = format!("{BASE}initLimit=10\nsyncLimit=5\ndynamicConfigFile=/c/zoo.cfg.dynamic.1f\n");
        World::default().with("/c/zoo.cfg", &text).with("/c/zoo.cfg.dynamic.1f", dynamic).with("/d/myid", "1")
    };
    let members = "server.1=a:2888:3888;2181\nserver.2=b:2888:3888\nserver.3=c:2888:3888\n";
    let config = world(members).load().unwrap();
    assert_eq!(config.ensemble.as_ref().unwrap().version, 0x1f);
    for (more, expected) in [
        ("version=1f", "/c/zoo.cfg.dynamic.1f:4: version is not allowed in a dynamic file"),
        ("tickTime=1", "tickTime is not allowed in a dynamic file"),
        ("group.1=1:2", "server 3 is in no group"),
    ] {
        let found = world(&format!("{members}{more}")).load().unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
    }
    let absent = World::with_settings("dynamicConfigFile=/c/none").load().unwrap_err();
    assert_eq!((absent.kind, absent.place), (ConfigErrorKind::Unreadable, Some(Place::File("/c/none".into()))));
}

#[test]
fn security_that_is_missing_is_never_silent() {
    for text in [
        "secureClientPort=2281\nssl.crl=true",
        "client.portUnification=true\nssl.ocsp=true",
        "secureClientPort=2281\nssl.context.supplier.class=com.example.Mine",
        "sslQuorum=true\nssl.quorum.crl=true",
        "portUnification=true\nssl.quorum.ocsp=true",
        "sslQuorum=true\nssl.quorum.context.supplier.class=com.example.Mine",
        "authProvider.mine=com.example.Mine",
        "audit.enable=true\naudit.impl.class=com.example.Mine",
    ] {
        let refusal = good(text).startable().expect_err(text);
        assert_eq!(refusal.kind, ConfigErrorKind::Unsupported, "{text}");
        assert!(!refusal.remedy.is_empty());
    }
    for text in [
        "audit.enable=true\naudit.impl.class=org.apache.zookeeper.audit.Slf4jAuditLogger",
        "sslQuorum=true",
        "portUnification=true\nssl.quorum.crl=true\nringkeeper.sslQuorumCrlFile=/c/revoked.pem",
        "ssl.quorum.crl=true",
        "authProvider.1=org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
        "authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider",
        "secureClientPort=2281\nssl.crl=true\nringkeeper.sslCrlFile=/c/revoked.pem",
    ] {
        assert_eq!(good(text).startable(), Ok(()), "{text}");
    }
}

#[test]
fn javas_revocation_flag_is_the_default_of_crl() {
    let refusals = |value: &str, text: &str| {
        let world = World::with_settings(text);
        let config =
            world.variable_is("JVMFLAGS", &format!("-Dcom.sun.net.ssl.checkRevocation={value}")).load().unwrap();
        Vec::from_iter(config.refusals.iter().map(ToString::to_string)).join("\n")
    };
    let scrapers = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n\
                    metricsProvider.httpsPort=7001\nmetricsProvider.ssl.trustStore.location=/c/t";
    for (port, list, off) in [
        ("secureClientPort=2281", "ringkeeper.sslCrlFile", "ssl.crl=false"),
        ("client.portUnification=true", "ringkeeper.sslCrlFile", "ssl.clientAuth=none"),
        ("ringkeeper.adminUsesClientTls=true\nadmin.needClientAuth=true", "ringkeeper.sslCrlFile", "ssl.crl=false"),
        ("sslQuorum=true", "ringkeeper.sslQuorumCrlFile", "ssl.quorum.crl=false"),
        ("admin.forceHttps=true\nadmin.needClientAuth=true", "ringkeeper.sslQuorumCrlFile", "ssl.quorum.crl=false"),
        (
            scrapers,
            "ringkeeper.sslCrlFile",
            "metricsProvider.ssl.need.client.auth=false\nmetricsProvider.ssl.want.client.auth=false",
        ),
    ] {
        let refused = refusals("TRUE", port);
        assert!(
            refused.contains("checkRevocation=TRUE cannot be honoured") && refused.contains(list),
            "{port}: {refused}"
        );
        assert_eq!(refusals("true", &format!("{port}\n{list}=/c/revoked.pem")), "", "{port}");
        assert_eq!(refusals("true", &format!("{port}\n{off}")), "", "{port}");
        assert_eq!(refusals("false", port), "", "{port}");
    }
    assert_eq!(refusals("true", ""), "", "without TLS nothing is checked");
    assert_eq!(refusals("true", "admin.enableServer=false\nadmin.needClientAuth=true"), "");
    assert!(refusals("true", "secureClientPort=2281\nsslQuorum=true\nssl.crl=false").contains("sslQuorumCrlFile"));
    assert!(refusals("false", "secureClientPort=2281\nssl.crl=true").contains("ssl.crl=true cannot be honoured"));
    let config = good(&format!("{scrapers}\ncom.sun.net.ssl.checkRevocation=true\nringkeeper.sslCrlFile=/c/r"));
    assert_eq!(config.http.metrics[0].tls.as_ref().unwrap().revoked.as_deref(), Some(Path::new("/c/r")));
}

#[test]
fn a_protocol_that_is_stricter_than_on_apache_gets_a_notice() {
    let has_notice = |text| good(text).warnings.iter().any(|it| it.text.contains("allows only that version"));
    assert!(
        ["ssl.protocol=TLSv1.2", "ssl.protocol=TLSv1.3", "ssl.quorum.protocol=TLSv1.3"].into_iter().all(has_notice)
    );
    let same =
        ["ssl.protocol=TLS", "ssl.quorum.protocol=TLSv1.2", "ssl.protocol=TLSv1.3\nssl.enabledProtocols=TLSv1.3"];
    assert!(!same.into_iter().any(has_notice));
}

#[test]
fn each_separate_store_has_its_own_four_settings() {
    use ringkeeper_auth::tls::{Kind, Secret, Side, StoreFile};
    let file = |name: &str| StoreFile {
        location: Some(format!("/c/{name}").into()),
        password: Secret(format!("hush-{name}")),
        password_path: Some(format!("/c/{name}.txt").into()),
        kind: Some(Kind::Pem),
    };
    for prefix in ["ssl.", "ssl.quorum."] {
        let lines = ["client.keyStore", "server.trustStore"].map(|name| {
            let key = format!("{prefix}{name}");
            format!("{key}.location=/c/{name}\n{key}.password=hush-{name}\n{key}.passwordPath=/c/{name}.txt\n{key}.type=PEM\n")
        });
        let config = good(&format!("secureClientPort=2281\nsslQuorum=true\n{}", lines.concat()));
        let (mut tls, mut other) = (&config.client.secure.tls, &config.quorum.secure.tls);
        if prefix != "ssl." {
            (tls, other) = (other, tls);
        }
        assert_eq!(tls.key_store_of(Side::Client).0, &file("client.keyStore"));
        assert_eq!(tls.trust_store_of(Side::Server).0, &file("server.trustStore"));
        let untouched = [&tls.key_store, &tls.trust_store, &other.client_key_store, &other.server_trust_store];
        assert_eq!(untouched, [&StoreFile::default(); 4]);
        assert!(config.effective.iter().all(|it| !it.value.contains("hush")));
    }
}

#[test]
fn a_secured_apache_server_is_understood() {
    let world = World::default().with(
        "/c/zoo.cfg",
        &format!(
            "{BASE}secureClientPort=2281\nsecureClientPortAddress=localhost\nserverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory\n\
             ssl.trustStore.location=/c/trust.jks\nssl.trustStore.password=t\nssl.enabledProtocols=TLSv1.3,TLSv1.2,TLSv1.1\n\
             ssl.ciphersuites=TLS_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384\n\
             X509AuthenticationProvider.superUser=CN=root\nenforce.auth.enabled=true\nenforce.auth.schemes=x509\n"
        ),
    );
    let flags = "-Dzookeeper.ssl.keyStore.location=/c/key.p12 -Dzookeeper.ssl.keyStore.passwordPath=/c/password \
                 -Dzookeeper.ssl.clientAuth=WANT -Dzookeeper.ssl.trustStore.password=not-this";
    let config = world.variable_is("SERVER_JVMFLAGS", flags).load().unwrap();
    let secure = &config.client.secure;
    assert_eq!(secure.addr.unwrap().to_string(), "127.0.0.1:2281");
    assert_eq!(secure.tls.key_store.location.as_deref(), Some(Path::new("/c/key.p12")));
    assert_eq!(secure.tls.key_store.password_path.as_deref(), Some(Path::new("/c/password")));
    assert_eq!((&*secure.tls.trust_store.password.0, secure.tls.client_auth), ("t", ClientAuth::Want));
    assert_eq!(secure.tls.protocols, [Protocol::Tls13, Protocol::Tls12]);
    assert_eq!(secure.tls.suites.len(), 2);
    assert_eq!(config.auth.rules.x509_super.as_deref(), Some("CN=root"));
    assert_eq!(config.startable(), Ok(()));
    let said = warnings(&config);
    assert!(said.len() == 3 && said[1].contains("TLSv1.1") && said[2].contains("_CBC_SHA"), "{said:?}");
    assert!(said[0].contains("the -D flag for ssl.trustStore.password has no effect"), "{said:?}");
}

#[test]
fn members_speak_as_apaches_do_with_the_same_settings() {
    let quorum = |text: &str| good(text).quorum.secure;
    let secure = quorum(
        "sslQuorum=true\nportUnification=true\nsslQuorumReloadCertFiles=true\nssl.quorum.keyStore.location=/c/key.jks\n\
         ssl.quorum.keyStore.password=k\nssl.quorum.trustStore.location=/c/trust.pem\nssl.quorum.enabledProtocols=TLSv1.2\n\
         ssl.quorum.clientAuth=none\nssl.quorum.handshakeDetectionTimeoutMillis=700\nssl.keyStore.location=/c/clients.jks\n",
    );
    assert!(secure.is_on && secure.unified && secure.needs_keys());
    assert_eq!(secure.tls.key_store.location.as_deref(), Some(Path::new("/c/key.jks")));
    assert_eq!((&*secure.tls.key_store.password.0, secure.tls.client_auth), ("k", ClientAuth::None));
    assert_eq!((&secure.tls.protocols[..], secure.detection_timeout_ms), (&[Protocol::Tls12][..], 700));
    // Names are compared as Apache does, but never less than somebody asks for.
    for (text, dialled, callers) in [
        ("", false, false),
        ("fips-mode=false", true, true),
        ("fips-mode=false\nssl.quorum.clientHostnameVerification=false", true, false),
        ("fips-mode=false\nssl.quorum.hostnameVerification=false", false, false),
        ("ssl.quorum.hostnameVerification=true", true, true),
        ("ssl.quorum.clientHostnameVerification=true", false, false),
    ] {
        let tls = quorum(text).tls;
        assert_eq!((tls.dialled_are_named, tls.callers_are_named), (dialled, callers), "{text}");
    }
    for (text, expected) in [
        ("", Some(DefaultVerification::BothDirections)),
        ("ssl.quorum.clientHostnameVerification=false", Some(DefaultVerification::Outgoing)),
        ("ssl.quorum.hostnameVerification=false", None),
        ("fips-mode=false", None),
    ] {
        assert_eq!(quorum(text).default_verification, expected, "{text}");
    }
    // A server on its own has nobody to speak to.
    assert!(good("sslQuorum=true").members_tls().is_none());
}

#[test]
fn tls_settings_that_cannot_work_say_what_would() {
    for (text, problem) in [
        ("secureClientPortAddress=localhost", "secureClientPort is not"),
        ("secureClientPort=1\nssl.keyStore.type=BCFKS", "convert the store with keytool"),
        ("secureClientPort=1\nssl.keyStore.type=DOC", "write JKS, PKCS12 or PEM"),
        ("secureClientPort=1\nssl.enabledProtocols=TLSv1", "versions are TLSv1.2 and TLSv1.3"),
        ("secureClientPort=1\nssl.clientAuth=maybe", "write need, want or none"),
        (
            "secureClientPort=1\nssl.enabledProtocols=TLSv1.3\nssl.ciphersuites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "no suite for",
        ),
        (
            "sslQuorum=true\nssl.quorum.enabledProtocols=TLSv1.3\nssl.quorum.ciphersuites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "ssl.quorum.ciphersuites has no suite",
        ),
        ("sslQuorum=true\nssl.quorum.trustStore.type=BCFKS", "convert the store with keytool"),
        ("enforce.auth.enabled=true\nenforce.auth.schemes=x509", "add secureClientPort"),
    ] {
        let error = error(text);
        assert!(error.contains(problem), "{text}: {error}");
    }
    assert!(warnings(&good("ssl.keyStore.type=BCFKS")).join("").contains("not used without secureClientPort"));
    assert!(good("secureClientPort=1\nssl.ciphersuites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384").startable().is_ok());
    assert!(warnings(&good("ssl.keyStor.location=/x")).join("").contains("not a known key"));
    let plain = good("ssl.crl=true");
    assert_eq!(
        (plain.startable(), plain.auth.rules.x509_enabled),
        (Ok(()), false),
        "without a port for TLS it asks for nothing"
    );
}

/// A world with a login file, and `text` in zoo.cfg.
fn with_login(text: &str) -> World {
    const LOGIN: &str = "Server {\n  org.apache.zookeeper.server.auth.DigestLoginModule required user_super=\"hunter2\" user_me=\"hunter3\";\n};\n\
                         Kerberos { com.sun.security.auth.module.Krb5LoginModule required; };\n";
    const FLAGS: &str =
        "-Djava.security.auth.login.config=/c/jaas.conf -Dzookeeper.superUser=me -Dzookeeper.superUser.b=you";
    let world = World::with_settings(text).with("/c/jaas.conf", LOGIN);
    world.variable_is("JVMFLAGS", FLAGS)
}

const PROVIDER: &str = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n";

#[test]
fn clients_may_log_in_as_the_login_file_says() {
    let more = "SASLAuthenticationProvider.superPassword=hunter4\nallowSaslFailedClients=true\nsessionRequireClientSASLAuth=true\n";
    let config = with_login(&format!("{PROVIDER}{more}")).load().unwrap();
    let (auth, login) = (&config.auth, config.auth.login.as_ref().unwrap());
    let Mechanism::DigestMd5(users) = &login.mechanism else { panic!("{login:?}") };
    assert_eq!((users.password("me"), users.password("super")), (Some("hunter3"), Some("hunter4")));
    assert_eq!((&auth.rules.sasl_supers[..], auth.keeps_sasl_failed), (&["me".to_owned(), "you".to_owned()][..], true));
    assert_eq!((auth.rules.sasl_enabled, &auth.enforce_auth_schemes[..]), (true, &["sasl".to_owned()][..]));
    assert_eq!((config.startable(), warnings(&config)), (Ok(()), vec![]));
    assert!(login.line().contains("2 users (section Server of /c/jaas.conf"), "{}", login.line());
    assert!(!format!("{:?}{:?}{:?}", config.auth, config.effective, config.warnings).contains("hunter"));
}

#[test]
fn login_files_that_cannot_work_say_what_would() {
    for (text, problem) in [
        ("sasl.serverconfig=Kerberos", "/c/jaas.conf: the section Kerberos has no useKeyTab=true"),
        (
            "java.security.auth.login.config=/c/none",
            "/c/zoo.cfg:3: java.security.auth.login.config=/c/none cannot be read",
        ),
        ("java.security.auth.login.config=/c/zoo.cfg", "/c/zoo.cfg:1: the name of a section must be followed by {"),
        ("sessionRequireClientSASLAuth=true", "add authProvider.1="),
        ("enforce.auth.enabled=true\nenforce.auth.schemes=sasl", "add authProvider.1="),
    ] {
        let error = with_login(text).load().map(|_| panic!("{text}: accepted")).unwrap_err().to_string();
        assert!(error.contains(problem), "{text}: {error}");
    }
    for (world, problem) in [
        (with_login(""), "no ACL can name them"),
        (with_login(&format!("{PROVIDER}sasl.serverconfig=Other")), "/c/jaas.conf has no section Other"),
        (
            with_login(&format!("{PROVIDER}java.security.auth.login.config=\nsessionRequireClientSASLAuth=true"))
                .variable_is("JVMFLAGS", ""),
            "no users are configured",
        ),
    ] {
        let said = warnings(&world.load().unwrap());
        assert!(said.len() == 1 && said[0].contains(problem), "{problem}: {said:?}");
    }
}

#[test]
fn members_may_have_to_prove_who_they_are() {
    const LOGIN: &str = "QuorumServer { org.apache.zookeeper.server.auth.DigestLoginModule required user_zk=\"hunter2\"; };\n\
                         Mine { org.apache.zookeeper.server.auth.DigestLoginModule required username=\"zk\" password=\"hunter2\"; };\n";
    let load = |text: &str| {
        let text = format!("{BASE}java.security.auth.login.config=/c/jaas.conf\n{text}");
        World::default().with("/c/zoo.cfg", &text).with("/c/jaas.conf", LOGIN).load()
    };
    let on = "quorum.auth.enableSasl=true\n";
    let all = format!("{on}quorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true\n");
    let config = load(&format!("{all}quorum.auth.learner.saslLoginContext=Mine")).unwrap();
    let guard = config.quorum.guard.as_ref().unwrap();
    assert_eq!(
        (&guard.callers, guard.is_required),
        (&Mechanism::DigestMd5(Users::from_iter([("zk", "hunter2")])), true)
    );
    assert_eq!(guard.account, Some(Account::DigestMd5(User::new("zk", "hunter2"))));
    assert!(!format!("{config:?}").contains("hunter") && guard.line().contains("must log in as one of 1 users"));
    assert_eq!((config.startable(), warnings(&config)), (Ok(()), vec![]));
    let guard = load(on).unwrap().quorum.guard.unwrap();
    assert_eq!((guard.is_required, guard.account), (false, None));
    for (text, problem) in [
        (&all[..], "/c/jaas.conf: the section QuorumLearner is missing"),
        ("quorum.auth.learnerRequireSasl=true", "add quorum.auth.enableSasl=true"),
        ("quorum.auth.enableSasl=true\nquorum.auth.serverRequireSasl=true", "the others would refuse this member"),
        ("quorum.auth.enableSasl=true\njava.security.auth.login.config=", "needs a JAAS file"),
    ] {
        let error = load(text).map(|_| panic!("{text}: accepted")).unwrap_err().to_string();
        assert!(error.contains(problem), "{text}: {error}");
    }
}

#[test]
fn a_path_that_would_protect_nothing_gets_a_warning() {
    for paths in ["/keys/*", "/keys # leaked", "/a /b", "/a;/b", "/a:/b", "/a,/b*", "/keys;", "/keys\\u200b"] {
        let config = good(&format!("ringkeeper.historyForget={paths}"));
        let found = warnings(&config);
        assert!(found.len() == 1 && found[0].starts_with("/c/zoo.cfg:3: ringkeeper.historyForget"), "{found:?}");
        assert!(good("").reloaded(&config).is_err_and(|why| why == found[0]), "{paths}");
    }
    assert_eq!(warnings(&good("ringkeeper.historyForget=/keys, /my keys/a#1,/host:80")), [""; 0]);
}

#[test]
fn a_comment_behind_a_value_is_reported_and_never_repeated() {
    for setting in ["dataLogDir=/disk2", "superUser=admin", "superUser=", "forceSync=no", "skipACL=yes", "maxCnxns=5"] {
        for remark in [" # hush", "\t#hush", " \\\n# hush"] {
            let config = good(&format!("{setting}{remark}"));
            let found = warnings(&config);
            assert!(found.len() == 1 && found[0].contains("a line of its own"), "{setting}: {found:?}");
            let served = Vec::from_iter(config.effective.iter().map(|it| it.served_value())).concat();
            assert!(![&found[0], &served, &config.text_without_secrets()].iter().any(|it| it.contains("hush")));
        }
    }
    for setting in ["tickTime=2000", "server.1=a:1:2", "ringkeeper.historyForget=/keys/"] {
        let why = error(&format!("{setting} # hush, hush"));
        assert!(why.contains("a line of its own") && !why.contains("hush"), "{why}");
    }
    let flag = World::with_settings("").variable_is("JVMFLAGS", "-Dzookeeper.superUser=#ops");
    assert!(warnings(&flag.load().unwrap())[0].contains("a line of its own"));
    let values = "ringkeeper.consoleColour=#d9480f\nssl.keyStore.password=a #b\ndataLogDir=/a#b";
    assert!(warnings(&good(values)).iter().all(|it| !it.contains('#')));
}

#[test]
fn the_served_text_has_only_settings() {
    let config =
        good("# hush\\\n\n ! hush\n; a=hush\nmaxCnxns : 5\nssl.keyStore.pasword=hush\nsuperUser=a\\\n  b\n#hush");
    assert_eq!(config.text_without_secrets(), format!("{BASE}\n(hidden)\nmaxCnxns : 5\n(hidden)\nsuperUser=ab\n"));
}

#[test]
fn a_misspelt_switch_gets_a_warning() {
    for setting in ["admin.enableServer=flase", "admin.enableServer=\"false\"", "admin.enableServer=off"] {
        assert!(warnings(&good(setting))[0].contains("means the opposite"), "{setting}");
    }
    assert_eq!(warnings(&good("admin.enableServer=false\nforceSync=true\nskipACL=")), [""; 0]);
}

/// Checks that a reload from `old` to `new` reports `key` as waiting and shows no secret, until the edit is reverted.
#[track_caller]
fn assert_waits(key: &str, old: &World, new: &World) {
    let (old, new) = (old.load().unwrap(), new.load().unwrap());
    let reloaded = old.reloaded(&new).unwrap();
    assert_eq!((reloaded.taken, reloaded.waiting), (vec![], vec![key.to_owned()]));
    assert!(reloaded.config == old, "{key} must not be applied in part");
    assert!(!format!("{:?}{:?}", new.effective, new.warnings).contains("hunter"), "{key}");
    assert_eq!(reloaded.config.reloaded(&new).unwrap().waiting, [key], "after a second SIGHUP");
    assert_eq!(reloaded.config.reloaded(&old).unwrap().waiting, [""; 0], "after {key} is reverted");
}

fn keys_with_effect() -> impl Iterator<Item = &'static str> {
    KEYS.iter().filter(|key| matches!(key.class, Class::Honoured(_) | Class::Ensemble(_))).map(|key| key.name)
}

const SECRETS: [&str; 2] = ["super:hunter2-hunter2-hunter2", "super:hunter3-hunter3-hunter3"];

#[test]
fn every_changed_secret_waits_for_a_restart() {
    let is_hidden = |key: &&str| Setting::new(*key, SECRETS[0], Place::BuiltIn).shown() != SECRETS[0];
    let secret_keys = Vec::from_iter(keys_with_effect().filter(is_hidden));
    assert!(secret_keys.len() >= 13, "{secret_keys:?}");
    let plain = || World::with_settings("");
    for key in secret_keys {
        let [old, new] = SECRETS.map(|secret| plain().with("/c/zoo.cfg", &format!("{BASE}{key}={secret}")));
        assert_waits(key, &old, &new);
        assert_waits(key, &plain(), &new);
        assert_waits(key, &old, &plain());
        let flags = [key.to_owned(), format!("zookeeper.{key}")];
        for flag in flags.iter().filter(|flag| ringkeeper_config::keys::in_flags(flag).is_some()) {
            let [in_script, changed] =
                SECRETS.map(|it| plain().with("/c/java.env", &format!("JVMFLAGS=-D{flag}={it}")));
            assert_waits(key, &in_script, &changed);
            let moved = old.load().unwrap().reloaded(&in_script.load().unwrap()).unwrap();
            assert_eq!(moved.waiting, [""; 0], "{key} has only moved");
        }
    }
}

fn jaas(password: &str) -> String {
    format!("Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_me=\"{password}\"; }};\n")
}

#[test]
fn a_changed_secret_in_any_file_that_a_setting_names_is_applied_or_waits() {
    let mut read_count = 0;
    for key in keys_with_effect() {
        let naming = || World::with_settings(&format!("{key}=/c/named\n"));
        let with = |content: &str| naming().with("/c/named", content);
        if naming().load() == with("").load() {
            continue;
        }
        read_count += 1;
        match key {
            "ringkeeper.sessionSecretFile" => assert_waits(key, &with(SECRETS[0]), &with(SECRETS[1])),
            "java.security.auth.login.config" => assert_waits(key, &with(&jaas(SECRETS[0])), &with(&jaas(SECRETS[1]))),
            "ringkeeper.accessFile" | "ringkeeper.accessCandidateFile" => {
                let file = |letter: &str| format!("[users]\nme = \"{}A=\"\n[subtrees]\n", letter.repeat(26));
                let [old, new] = ["A", "B"].map(|letter| with(&file(letter)).load().unwrap());
                let reloaded = old.reloaded(&new).unwrap();
                assert!(old.access != new.access && reloaded.config.access == new.access, "{key}");
                assert!(matches!(&reloaded.taken[..], [line] if !line.contains("BBB")), "{:?}", reloaded.taken);
            }
            // It holds no secret, and the server rewrites it.
            "dynamicConfigFile" => {}
            _ => panic!("{key} names a file: check here that a reload applies or reports a change in it"),
        }
    }
    assert!(read_count >= 4);
}

#[test]
fn only_what_the_server_uses_of_a_file_counts_as_a_change() {
    let world = |login: &str, secret: &str, password: &str| {
        let named = "java.security.auth.login.config=/c/jaas\nringkeeper.sessionSecretFile=/c/secret\n";
        let world = World::default().with("/c/zoo.cfg", &format!("{BASE}{named}")).with("/c/secret", secret);
        world.with("/c/jaas", login).with("/c/java.env", &format!("JVMFLAGS=-Dmine={password}"))
    };
    let login = jaas("${mine}");
    let old = world(&login, SECRETS[0], "hunter4");
    assert_waits("java.security.auth.login.config", &old, &world(&login, SECRETS[0], "hunter5"));
    let with_more = format!("// A comment\n{login}{}", jaas("other").replace("Server {", "Client {"));
    let same = world(&with_more, &format!("{}\r\n", SECRETS[0]), "hunter4");
    assert_eq!(old.load().unwrap().reloaded(&same.load().unwrap()).unwrap().waiting, [""; 0]);
}

#[test]
fn secrets_stay_out_of_the_report() {
    let config = good("ringkeeper.sessionSecret=hunter2hunter2hunter2");
    assert_ne!(config.auth.passwords, Default::default());
    assert!(!format!("{:?}", (config.auth, config.effective, config.warnings)).contains("hunter2"));
    let short = World::with_settings("ringkeeper.sessionSecret=hunter2");
    assert!(!short.load().unwrap_err().to_string().contains("hunter2"));
    let config = good("DigestAuthenticationProvider.superDigest=super:hunter2");
    assert_eq!(config.auth.rules.super_digest.as_deref(), Some("super:hunter2"));
    assert!(config.effective.iter().all(|setting| !setting.value.contains("hunter2")));
    let world = World::with_settings("ssl.keyStore.password=hunter2");
    assert!(world.load().unwrap().warnings.iter().all(|notice| !notice.text.contains("hunter2")));
}

#[test]
fn the_session_secret_comes_from_its_file() {
    let world = || World::with_settings("ringkeeper.sessionSecretFile=/c/secret");
    let from_file = world().with("/c/secret", "hunter2hunter2hunter2\n").load().unwrap();
    assert_eq!(from_file.auth.passwords, good("ringkeeper.sessionSecret=hunter2hunter2hunter2").auth.passwords);
    assert!(world().load().unwrap_err().to_string().contains("cannot be read"));
}

#[test]
fn flags_win_over_the_file() {
    let flag = |key: &str, value: &str| Setting::new(key, value, Place::CommandLine("--flag".into()));
    let mut request = Request::file("/c/zoo.cfg");
    request.overrides = vec![flag("clientPort", "0"), flag("ringkeeper.shards", "2")];
    let world = World::with_settings("ringkeeper.shards=5\n");
    let config = assemble(&request, &world).unwrap();
    assert_eq!((config.client.client_addr.unwrap().port(), config.cores.shards), (0, Some(2)));
    request.overrides = vec![flag("ringkeeper.shards", "none")];
    assert!(
        assemble(&request, &world).unwrap_err().to_string().starts_with("command line --flag: ringkeeper.shards=none")
    );
}

#[test]
#[ignore = "long"]
fn random_files_never_panic() {
    let mut seed = 0x2181_u64;
    let mut next = move || {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (seed >> 33) as usize
    };
    let values = [
        "",
        "true",
        "-1",
        "0",
        "99999999999999999999",
        "a:1:2|b:3:4",
        "[::1]:1:2;[",
        "1:2:x",
        "é\\u",
        "0x",
        ";;;",
        "ms",
        "1-3,9",
        "yes",
    ];
    for key in KEYS {
        for value in values.iter().chain(&["-9223372036854775808", "9223372036854775807", "4294967296", "NaN", "1e400"])
        {
            let _ = load(&format!("{}={value}", key.name.replace('*', "1")));
        }
    }
    for _ in 0..ringkeeper_wire::tier::cases(3_000) {
        let mut text: Vec<u8> = BASE.into();
        for _ in 0..next() % 8 {
            let key = KEYS[next() % KEYS.len()].name.replace('*', ["", "1", "x", ".1"][next() % 4]);
            text.extend(format!("{key}={}\n", values[next() % values.len()]).bytes());
        }
        for _ in 0..next() % 4 {
            let at = next() % text.len();
            text[at] = next() as u8;
        }
        let mut world = World::default().variable_is("JVMFLAGS", values[next() % values.len()]);
        world.files.insert("/c/zoo.cfg".into(), text.clone());
        world.files.insert("/c/java.env".into(), text);
        if let Ok(config) = world.load() {
            let _ = config.startable();
            let _ = placement(&[0, 1, 2], &config.cores);
        }
    }
}

/// Each profile on a machine of its size: no warning, and the executors its comments promise.
#[test]
fn tuning_profiles_load_without_a_warning() {
    for (name, cpus, shards) in [
        ("one-core.cfg", 1, 1),
        ("two-cores.cfg", 2, 2),
        ("eight-cores.cfg", 8, 7),
        ("many-cores-numa.cfg", 64, 7),
        ("low-latency-ensemble.cfg", 8, 4),
    ] {
        let config = from_disk(&format!("tuning/{name}"));
        let mask: Vec<usize> = (0..cpus).collect();
        let placed = placement(&mask, &config.cores).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(placed.shard_count(), shards, "{name}");
    }
}

#[test]
fn the_sample_of_deploy_loads_without_a_warning() {
    let config = from_disk("deploy/zoo.cfg");
    assert!(config.journal.data_dir.is_absolute());
    placement(&[0], &config.cores).unwrap();
}

fn from_disk(path: &str) -> Config {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap();
    let config = World::default()
        .with("/c/zoo.cfg", &text)
        .with("/var/lib/ringkeeper/myid", "1")
        .load()
        .unwrap_or_else(|error| panic!("{path}: {error}"));
    assert_eq!(config.warnings, vec![], "{path}");
    assert_eq!(config.startable(), Ok(()), "{path}");
    config
}

/// The table for operators: its numbers are the code's, and no limit is missing.
#[test]
fn the_table_of_limits_is_true() {
    let text = include_str!("../../deploy/manual/limits.md");
    let rows: Vec<Vec<&str>> = text
        .lines()
        .filter(|line| line.starts_with("| ") && !line.starts_with("| what"))
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
        .collect();
    let limit_of = |what: &str| {
        let row = rows.iter().find(|row| row[0] == what).unwrap_or_else(|| panic!("no row for {what}"));
        row[1].to_owned()
    };
    let mib = |bytes: usize| format!("{} MiB", bytes >> 20);
    let millis = |nanos: u64| format!("{} ms of work", nanos / 1_000_000);
    for (what, limit) in [
        ("server list in a reconfig", format!("{} KiB", limits::VIEW_BYTES_MAX >> 10)),
        ("operations in a multi", limits::MULTI_OPS_MAX.to_string()),
        (
            "slow requests recorded",
            format!("{}, {} bytes of each path", limits::SLOW_REQUESTS, limits::SLOW_PATH_BYTES),
        ),
        ("connections per HTTP port", limits::HTTP_CONNECTIONS_MAX.to_string()),
        (
            "request headers and body",
            format!("{} KiB, {} KiB", limits::HTTP_HEAD_BYTES_MAX >> 10, limits::HTTP_BODY_BYTES_MAX >> 10),
        ),
        (
            "large list responses not yet read",
            format!("{} above {}", limits::HTTP_LISTS_MAX, mib(limits::HTTP_SHORT_LIST_BYTES)),
        ),
        (
            "delay of a read reply, to send it with the reply to the client's next write",
            format!(
                "{} ms, and only in a turn with {} or more such clients",
                limits::HELD_MS_MAX,
                limits::HELD_CLIENTS_MIN
            ),
        ),
        ("entries in an ACL", limits::ACL_ENTRIES_MAX.to_string()),
        ("watches restored per turn after a reconnect", limits::WATCHES_AT_ONCE.to_string()),
        ("first frame", format!("{} bytes", limits::HANDSHAKE_BYTES_MAX)),
        ("one client's requests per turn", format!("{} us of work", limits::VISIT_NANOS / 1000)),
        ("work per turn that can wait", format!("{} ms", limits::TURN_NANOS / 1_000_000)),
        (
            "SASL token size",
            format!(
                "{} bytes, with Kerberos {} KiB",
                limits::SASL_TOKEN_BYTES_MAX,
                limits::KERBEROS_TOKEN_BYTES_MAX >> 10
            ),
        ),
        ("TLS handshake size", format!("{} KiB", limits::TLS_HANDSHAKE_BYTES_MAX >> 10)),
        (
            "requests queued after a client's own write",
            format!(
                "{}, {} or {}",
                limits::CONN_PENDING_MAX,
                mib(limits::CONN_PENDING_BYTES_MAX),
                millis(2 * limits::VISIT_NANOS)
            ),
        ),
        ("four-letter words that query all shards", format!("{} per second per shard", limits::SURVEYS_PER_SECOND)),
        ("bytes of pending writes, all clients", mib(limits::OUTSTANDING_BYTES_MAX)),
        ("bytes sent to one client at a time", mib(limits::SEND_CHUNK_BYTES)),
        (
            "input that is read while replies wait",
            format!(
                "{} per connection, at most a quarter of the client memory; half of it for all connections",
                mib(limits::READ_AHEAD_BYTES_MAX)
            ),
        ),
        ("unread replies per connection", mib(limits::CONN_OUTPUT_PAUSE_BYTES)),
        ("unread watch events per connection", mib(limits::CONN_OUTPUT_MAX_BYTES)),
        (
            "unsent replies of a closed connection",
            format!("{}, {} ms", mib(limits::LAST_OUTPUT_BYTES_MAX), limits::LINGER_MS),
        ),
        ("unsent replies of all closed connections", format!("{} per shard", mib(limits::LINGERING_BYTES_MAX))),
        (
            "file descriptors",
            format!("all but {}, and {} for each executor", limits::DESCRIPTORS_KEPT, limits::EXECUTOR_DESCRIPTORS),
        ),
        (
            "a multiRead or Keeper listing, with its reply",
            format!("the free client memory, {} at most", mib(limits::READ_BYTES_MAX)),
        ),
        (
            "auth identities per connection",
            format!("{}, {} KiB", limits::IDENTITIES_MAX, limits::IDENTITY_BYTES_MAX >> 10),
        ),
        (
            "top-level znodes with their own `mntr` metrics",
            format!("{} of {} bytes", limits::NAMESPACES_MAX, limits::NAMESPACE_BYTES_MAX),
        ),
    ] {
        assert_eq!(limit_of(what), limit, "{what}");
    }
    let mut counters = 0;
    for row in &rows {
        for setting in row[2].split('`').skip(1).step_by(2) {
            let key = KEYS.iter().find(|key| key.name == setting).unwrap_or_else(|| panic!("there is no {setting}"));
            let default = if row[1] == "unlimited" { "0" } else { row[1].split([' ', ',']).next().unwrap() };
            let default = if row[1].ends_with("of the memory") { "" } else { default };
            assert_eq!(key.default, default, "{setting}");
        }
        counters += Limit::ALL.iter().filter(|limit| row[3].contains(limit.name())).count();
    }
    assert!(counters >= Limit::ALL.len());
    for name in Limit::ALL.iter().map(|limit| limit.name()).chain(["ringkeeper.clientMemoryMb"]) {
        assert!(text.contains(&format!("`{name}`")), "{name} is missing");
    }
}

#[test]
fn segments_are_capped_and_a_size_in_bytes_gets_a_warning() {
    use NoticeLevel::{Info, Warning};
    for (kib, level) in
        [(131_072, None), (262_144, Some(Info)), (1_048_576, Some(Warning)), (67_108_864, Some(Warning))]
    {
        let config = good(&format!("preAllocSize={kib}"));
        let notice = config.warnings.iter().find(|it| it.text.contains("preAllocSize"));
        assert_eq!((config.journal.segment_bytes(), notice.map(|it| it.level)), (128 << 20, level));
    }
    let warnings = good("preAllocSize=67108864").warnings;
    assert!(warnings.iter().any(|it| it.text.contains("64 GiB") && it.text.contains("preAllocSize=65536,")));
}

/// Member 1, whose line ends with `ports`. With a `version`, the list is in a dynamic file.
fn member_with_ports(ports: &str, settings: &str, version: Option<u8>) -> Result<Config, ConfigError> {
    let lines = format!("server.1=a:1:2{ports}\nserver.2=b:1:2\nserver.3=c:1:2\n");
    let dynamic = format!("/c/zoo.cfg.dynamic.{}", version.unwrap_or(0));
    let list = if version.is_some() { format!("dynamicConfigFile={dynamic}") } else { lines.clone() };
    let text = format!("dataDir=/d\ninitLimit=10\nsyncLimit=5\n{settings}\n{list}");
    let config = World::default().with("/c/zoo.cfg", &text).with(&dynamic, &lines).with("/d/myid", "1").load()?;
    config.startable().map(|()| config)
}

const KEY_STORE: &str = "ssl.keyStore.location=/c/key.pem\n";

#[test]
fn a_server_line_names_the_tls_port() {
    for (ports, settings, expected) in [
        (";2181;2281", "", [Some("0.0.0.0:2181"), Some("0.0.0.0:2281")]),
        (";;localhost:2281", "", [None, Some("127.0.0.1:2281")]),
        (";;localhost:2281", "clientPort=2181\nsecureClientPort=2281", [Some("0.0.0.0:2181"), Some("127.0.0.1:2281")]),
        (";10.0.0.1:7;10.0.0.2:7", "secureClientPort=7", [Some("10.0.0.1:7"), Some("10.0.0.2:7")]),
        (";2281", "secureClientPort=2281", [None, Some("0.0.0.0:2281")]),
    ] {
        let config = member_with_ports(ports, &format!("{KEY_STORE}{settings}"), None).unwrap();
        let found = [config.client.client_addr, config.client.secure.addr];
        assert_eq!(found, expected.map(|at| at.map(|at| at.parse().unwrap())), "{ports}");
        assert!(config.auth.rules.x509_enabled && warnings(&config).is_empty(), "{ports}");
    }
    for (ports, settings, part) in [
        (";;2281", "secureClientPort=2282", "but secureClientPort and secureClientPortAddress say 0.0.0.0:2282"),
        (";;2281", "secureClientPort=2281\nsecureClientPortAddress=localhost", "say 127.0.0.1:2281"),
        (";2281;2281", "", "the client port of server.1 and the TLS port of server.1 are both 2281"),
        (";;2281", "clientPort=2281", "clientPort and the TLS port of server.1 are both 2281"),
        (";;nowhere:2281", "", "nowhere cannot be resolved"),
        (";;2281", "ssl.ocsp=true", "ssl.ocsp"),
        (";;2281", "ssl.clientAuth=maybe", "ssl.clientAuth"),
    ] {
        let error = member_with_ports(ports, &format!("{KEY_STORE}{settings}"), None).unwrap_err().to_string();
        assert!(error.contains(part), "{ports} {settings}: {error}");
    }
}

#[test]
fn a_tls_port_without_a_key_store_stops_the_start_unless_a_reconfig_has_listed_it() {
    let problem = "server.1 has the TLS port 2281, but ssl.keyStore.location is not set";
    assert!(member_with_ports(";2181;2281", "", None).unwrap_err().to_string().contains(problem));
    let config = member_with_ports(";2181;2281", "", Some(7)).unwrap();
    assert!(!config.client.secure.is_on() && warnings(&config)[0].contains(problem));
    assert!(member_with_ports(";;2281", "", Some(7)).unwrap_err().to_string().contains(problem), "its only port");
}

#[test]
fn a_reconfig_may_open_a_tls_port_only_if_every_tls_setting_would_be_honoured() {
    let secure = |settings: &str| member_with_ports(";2181", settings, None).unwrap().client.secure;
    let ready = format!("{KEY_STORE}reconfigEnabled=true\n");
    assert!(secure(&ready).stands_by && secure(&ready).obstacle.is_none());
    assert!(!secure(KEY_STORE).stands_by && !secure("reconfigEnabled=true").stands_by);
    for fault in [
        "ssl.ocsp=true",
        "ssl.crl=true",
        "com.sun.net.ssl.checkRevocation=true",
        "ssl.clientAuth=maybe",
        "ssl.context.supplier.class=Mine",
    ] {
        let settings = format!("{ready}{fault}");
        assert!(secure(&settings).obstacle.is_some_and(|it| it.contains(fault)), "{fault}");
        assert!(member_with_ports(";2181;2281", &settings, Some(7)).is_err(), "{fault}");
    }
    assert!(member_with_ports(";2181", &ready, None).unwrap().auth.rules.x509_enabled);
    assert!(
        member_with_ports(";2181", &format!("{ready}enforce.auth.enabled=true\nenforce.auth.schemes=x509"), None)
            .is_err()
    );
}

#[test]
fn a_port_that_has_left_the_line_stays_closed_with_a_read_only_zoo_cfg() {
    use ringkeeper_config::kept_lists::KeptLists;
    use ringkeeper_zab::{Lists, Member, View};
    // The ends of the line in zoo.cfg and in the kept list, the open ports, and whether there is a warning.
    for (written, kept, expected, warns) in [
        (";2181", ";;2281", [None, Some(2281)], false),
        (";2181;2281", ";2181", [Some(2181), None], false),
        ("", "", [Some(2181), Some(2281)], false),
        ("", ";;2281", [Some(2181), Some(2281)], true),
        (";2181", "", [Some(2181), Some(2281)], true),
    ] {
        let others = "server.2=b:1:2\nserver.3=c:1:2\n";
        let text = format!(
            "dataDir=/d\ninitLimit=10\nsyncLimit=5\nclientPort=2181\nsecureClientPort=2281\n{KEY_STORE}\
             server.1=a:1:2{written}\n{others}"
        );
        let own = format!("server.1=a:1:2{kept}");
        let views = View::parse(&format!("{own}\n{others}version=7")).unwrap().into();
        let lists = KeptLists { lists: Lists { views, own: Member::parse(&own).unwrap() }, had_wildcard: false };
        let world = World::default().with("/c/zoo.cfg", &text).with("/d/myid", "1");
        let config = world.with("/d/ringkeeper/members", &lists.to_text(text.as_bytes())).load().unwrap();
        let found = [config.client.client_addr, config.client.secure.addr].map(|at| at.map(|at| at.port()));
        let has_warning = warnings(&config).iter().any(|it| it.contains("remove clientPort"));
        assert_eq!((found, has_warning), (expected, warns), "{written} to {kept}");
    }
}

#[test]
fn a_member_with_an_ipv6_address_does_not_prefer_ipv4() {
    for (host, expected) in [("[fd00::1]", false), ("10.0.0.1", true)] {
        let text = format!("dataDir=/d\ninitLimit=10\nsyncLimit=5\nserver.1={host}:1:2\nserver.2=[fd00::2]:1:2\n");
        let world = World::default().with("/c/zoo.cfg", &text).with("/d/myid", "1");
        let config = world.variable_is("JVMFLAGS", "-Djava.net.preferIPv4Stack=true").load().unwrap();
        assert_eq!(config.client.prefers_ipv4, expected, "{host}");
    }
}

#[test]
fn every_source_of_flags_can_prefer_ipv4() {
    const FLAG: &str = "-Djava.net.preferIPv4Stack=true";
    let world = || World::with_settings("");
    let in_script = world().with("/c/java.env", &format!("SERVER_JVMFLAGS={FLAG}"));
    for world in [world().variable_is("JVMFLAGS", FLAG), world().variable_is("JAVA_TOOL_OPTIONS", FLAG), in_script] {
        assert!(world.load().unwrap().client.prefers_ipv4);
    }
}
