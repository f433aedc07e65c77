//! Knows, for `adopt`, how each version of Apache differs from ringkeeper: the defaults that the migration keeps, the
//! differences that it reports, and what could fail on the way back.

use std::fmt;

use ringkeeper_auth::sasl::Mechanism;
use ringkeeper_auth::tls::Protocol;
use ringkeeper_config::Config;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version(u32, u32, u32);

const OLDEST: Version = Version(3, 5, 0);
const V3_10: Version = Version(3, 10, 0);
/// The newest release that was compared with ringkeeper, of each series that Apache maintains.
const NEWEST: [Version; 3] = [Version(3, 8, 8), Version(3, 9, 7), V3_10];

pub(super) const HOST_VERIFICATION_KEY: &str = "ssl.quorum.hostnameVerification";

/// The settings that affect access, by the first Apache release that reads them. Each name is matched as a prefix.
const INTRODUCED: [(Version, &[&str]); 12] = [
    (Version(3, 5, 5), &["sslQuorum"]),
    (Version(3, 5, 7), &["client.portUnification"]),
    (Version(3, 5, 9), &["sessionRequireClientSASLAuth"]),
    (
        Version(3, 6, 0),
        &["admin.portUnification", "ensembleAuthName", "maxCnxns", "metricsProvider.", "observerMasterPort"],
    ),
    (Version(3, 6, 3), &["admin.forceHttps"]),
    (
        Version(3, 7, 0),
        &[
            "DigestAuthenticationProvider.digestAlg",
            "DigestAuthenticationProvider.enabled",
            "enforce.auth.",
            "enforceQuota",
            "superUser.",
        ],
    ),
    (Version(3, 8, 0), &["oraclePath"]),
    (Version(3, 8, 2), &["fips-mode"]),
    (Version(3, 9, 0), &["admin.needClientAuth"]),
    (Version(3, 9, 3), &["IPAuthenticationProvider.usexforwardedfor"]),
    (Version(3, 9, 4), &["ssl.clientHostnameVerification", "ssl.quorum.clientHostnameVerification"]),
    (
        V3_10,
        &[
            "com.sun.net.ssl.checkRevocation",
            "metricsProvider.httpsPort",
            "metricsProvider.ssl.",
            "ssl.client.keyStore.",
            "ssl.server.trustStore.",
            "ssl.quorum.client.keyStore.",
            "ssl.quorum.server.trustStore.",
        ],
    ),
];

/// A default of the running Apache that ringkeeper does not have. The new zoo.cfg gets it as a setting.
#[derive(Clone, Copy)]
pub(super) struct KeptDefault {
    pub key: &'static str,
    pub value: &'static str,
    /// What Apache does by default.
    behaviour: &'static str,
}

impl fmt::Display for KeptDefault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Apache {}, so the copy of zoo.cfg gets {}={}.", self.behaviour, self.key, self.value)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

fn value_of<'a>(config: &'a Config, key: &str) -> Option<&'a str> {
    config.effective.iter().find(|it| it.key == key && it.place.is_some()).map(|it| &*it.value)
}

fn is_set(config: &Config, key: &str) -> bool {
    value_of(config, key).is_some()
}

fn is_true(value: &str) -> bool {
    value.eq_ignore_ascii_case("true")
}

/// The items whose condition holds.
fn applying<T>(items: impl IntoIterator<Item = (bool, T)>) -> impl Iterator<Item = T> {
    items.into_iter().filter_map(|(applies, item)| applies.then_some(item))
}

impl Version {
    /// Reads the first three numbers of a text such as `3.8.0-5a02a05`.
    pub(super) fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.split(|it: char| !it.is_ascii_digit()).map(|it| it.parse().ok());
        Some(Version(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    pub(super) fn obstacle(self) -> Option<String> {
        (self < OLDEST)
            .then(|| format!("Apache {self} is not supported; first upgrade it to a version from 3.5 to 3.10"))
    }

    /// Whether this version has a change that Apache made both in 3.8.`in_3_8` and in 3.9.`in_3_9`.
    fn has_fix(self, in_3_8: u32, in_3_9: u32) -> bool {
        self >= Version(3, 9, in_3_9) || (Version(3, 8, in_3_8)..Version(3, 9, 0)).contains(&self)
    }

    fn limits_multi_read(self) -> bool {
        self.has_fix(8, 7)
    }

    /// Whether this version has no such setting.
    pub(super) fn ignores(self, key: &str) -> bool {
        INTRODUCED.iter().any(|(since, names)| self < *since && names.iter().any(|it| key.starts_with(it)))
            // 3.7.0 was released before 3.6.3, which introduced this setting.
            || self == Version(3, 7, 0) && key == "admin.forceHttps"
            || key.starts_with("multiRead.") && !self.limits_multi_read()
    }

    fn is_in_fips_mode(self, config: &Config) -> bool {
        !self.ignores("fips-mode") && value_of(config, "fips-mode").map_or(self >= Version(3, 9, 0), is_true)
    }

    /// Says that this version is newer than ringkeeper's knowledge, if it is.
    fn too_new(self) -> Option<String> {
        let known = NEWEST.into_iter().rfind(|it| (it.0, it.1) <= (self.0, self.1)).filter(|it| *it < self)?;
        Some(format!(
            "Apache {self} is newer than this ringkeeper knows, so it is treated as {known}. Later defaults and protections\n\
             are neither kept nor reported. Use a newer ringkeeper, or read Apache's release notes since {known}."
        ))
    }

    /// The defaults of this version that `config` relies on.
    pub(super) fn kept_defaults(self, config: &Config) -> Vec<KeptDefault> {
        let kept = |key, value, behaviour| KeptDefault { key, value, behaviour };
        let unless_set = |applies: bool, it: KeptDefault| (applies && !is_set(config, it.key), it);
        let (is_3_10, limits_multi_read) = (self >= V3_10, self.limits_multi_read());
        Vec::from_iter(applying([
            (
                lacks_host_verification(config) && (!self.is_in_fips_mode(config) || self.has_fix(7, 6)),
                kept(HOST_VERIFICATION_KEY, "true", "verifies the members' host names"),
            ),
            // For 3.10, every value but `true` means off. For ringkeeper, only `false` does.
            (
                is_3_10 && config.http.admin.is_some() && !value_of(config, "admin.enableServer").is_some_and(is_true),
                kept("admin.enableServer", "false", "has no admin port by default"),
            ),
            unless_set(
                is_3_10,
                kept("znode.container.maxNeverUsedIntervalMs", "300000", "deletes containers that never had a child"),
            ),
            unless_set(
                is_3_10 && !config.http.metrics.is_empty(),
                kept("ringkeeper.countersEndWithTotal", "true", "ends the names of counters with _total"),
            ),
            unless_set(limits_multi_read, kept("multiRead.maxOps", "1000", "limits the reads in a multiRead")),
            unless_set(
                limits_multi_read,
                kept("multiRead.maxResponseBytes", "67108864", "limits the reply to a multiRead"),
            ),
        ]))
    }

    /// What works with ringkeeper, and could fail after a return to this version.
    pub(super) fn risks_of_going_back(self, config: &Config) -> Vec<String> {
        let is_fips_since_3_9_6 = self >= Version(3, 9, 6) && self.is_in_fips_mode(config);
        let clients = config.auth.login.iter().map(|it| &it.mechanism);
        let mut mechanisms = clients.chain(config.quorum.guard.iter().map(|it| &it.callers));
        let members_tls = config.members_tls().filter(|it| it.protocols.contains(&Protocol::Tls12));
        let names_members_tls = is_set(config, "ssl.quorum.protocol") || is_set(config, "ssl.quorum.enabledProtocols");
        let risks = applying([
            (
                !self.has_fix(8, 7),
                "cannot start if znodes are nested thousands of levels deep, or if a quota is malformed.",
            ),
            (
                self < V3_10 && config.ensemble.is_some() && config.quorum.reconfig_enabled,
                "cannot read a list of servers to which a reconfig has added a TLS port.",
            ),
            (
                members_tls.is_some() && !names_members_tls && (self < Version(3, 9, 2) || is_fips_since_3_9_6),
                "speaks only TLS 1.2 between members. Keep that version enabled on the other members.",
            ),
            (
                is_fips_since_3_9_6 && mechanisms.any(|it| matches!(it, Mechanism::DigestMd5(_))),
                "refuses the DIGEST-MD5 logins that ringkeeper accepts, unless it has fips-mode=false.",
            ),
            (self.limits_multi_read(), "applies its own multiRead limits, even if you have raised ringkeeper's."),
            (
                self >= V3_10 && config.znode.reaper.max_never_used_ms.is_some(),
                "deletes containers that never had a child, even if you have turned that off in ringkeeper.",
            ),
        ]);
        Vec::from_iter(risks.map(|risk| format!("After `back`, Apache {self} {risk}")))
    }
}

/// Whether members use TLS without host name verification (`dialled_are_named`), and the operator has not set
/// [`HOST_VERIFICATION_KEY`].
fn lacks_host_verification(config: &Config) -> bool {
    config.members_tls().is_some_and(|it| !it.dialled_are_named) && !is_set(config, HOST_VERIFICATION_KEY)
}

/// Lists the security restrictions that the migration would lose. If the version is unknown, lists all that may apply.
/// `lacks_admin_port` means that the running Apache does not listen on its configured admin port.
pub(super) fn differences(version: Option<Version>, config: &Config, lacks_admin_port: bool) -> Vec<String> {
    let may_precede = |release| version.is_none_or(|it| it < release);
    let http = &config.http;
    let has_admin = http.admin.is_some();
    let names_no_tls_versions = config.client.secure.is_on() && !is_set(config, "ssl.enabledProtocols");
    let has_protocol = is_set(config, "ssl.protocol");
    let remarks = [
        (
            version.is_none(),
            "Apache's version is unknown. Versions 3.5 to 3.10 are supported, but their own defaults are not kept.\n\
             For example, 3.10 has no admin port unless it is enabled: `ringkeeper help from-zookeeper`.",
        ),
        (
            version.is_none() && lacks_host_verification(config),
            "Before 3.9, Apache verifies the host names in members' certificates.\n\
             To have that check from the start, add ssl.quorum.hostnameVerification=true.",
        ),
        (
            has_admin && lacks_admin_port,
            "Apache does not listen on the admin port, but ringkeeper will. To prevent that, add admin.enableServer=false.",
        ),
        (
            has_admin
                && (http.snapshot_enabled || http.restore_enabled)
                && (lacks_admin_port || may_precede(Version(3, 9, 0))),
            "The admin port gains the commands snapshot and restore, which Apache has only from 3.9 on.\n\
             They serve the super user, and local users who can read the data directory.\n\
             To disable them, and `backup` with them, add admin.snapshot.enabled=false and admin.restore.enabled=false.",
        ),
        (
            has_admin && may_precede(Version(3, 6, 0)),
            "Unlike Apache 3.5, the admin port shows zoo.cfg and the flags without a login. It hides their secrets.",
        ),
        (
            has_admin,
            "The admin port gains a console and a history of past values, subject to ACLs: `ringkeeper help history`.\n\
             The super user, or a local user who can read the data directory, can also disconnect clients and move the leadership.",
        ),
        (
            names_no_tls_versions
                && !has_protocol
                && version.is_none_or(|it| (Version(3, 9, 2)..Version(3, 9, 6)).contains(&it)),
            "Clients may use TLS 1.2, which Apache 3.9.2 to 3.9.5 refuse. To refuse it, add ssl.enabledProtocols=TLSv1.3.",
        ),
        (
            names_no_tls_versions && has_protocol && version >= Some(Version(3, 9, 6)),
            "Clients may use only the TLS version in ssl.protocol, but this Apache accepts 1.3 and 1.2.\n\
             To accept both, add ssl.enabledProtocols=TLSv1.3,TLSv1.2.",
        ),
        (
            version == Some(V3_10) && http.metrics.len() > 1,
            "Apache 3.10.0 opens only metricsProvider.httpsPort. ringkeeper also opens httpPort, unless you remove that line.",
        ),
        (
            !is_set(config, "extendedTypesEnabled"),
            "Once no member runs Apache, clients may create TTL znodes. To refuse them, add extendedTypesEnabled=false.",
        ),
    ];
    let ignored = config.effective.iter().filter(|it| it.place.is_some()).filter_map(|setting| {
        let version = version.filter(|it| it.ignores(&setting.key))?;
        Some(format!("{} takes effect here, but Apache {version} ignores it.", setting.key))
    });
    let way_back = version.into_iter().flat_map(|it| it.risks_of_going_back(config));
    let too_new = version.and_then(Version::too_new);
    too_new.into_iter().chain(applying(remarks).map(str::to_owned)).chain(ignored).chain(way_back).collect()
}

#[cfg(test)]
mod tests {
    use ringkeeper_config::Request;

    use super::*;

    const PROMETHEUS: &str =
        "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";

    fn member(settings: &str) -> Config {
        let dir = tempfile::tempdir().unwrap();
        let (data, file) = (dir.path().display(), dir.path().join("zoo.cfg"));
        let members = "initLimit=5\nsyncLimit=5\nserver.1=127.0.0.1:2881:3881\nserver.2=127.0.0.1:2882:3882";
        std::fs::write(dir.path().join("myid"), "1").unwrap();
        std::fs::write(&file, format!("dataDir={data}\nclientPort=2181\nsslQuorum=true\n{members}\n{settings}"))
            .unwrap();
        Config::inspect(&Request::file(file)).unwrap()
    }

    #[test]
    fn versions_are_compared_as_numbers() {
        let is_refused = |text| Version::parse(text).map(|it| it.obstacle().is_some());
        assert_eq!(["3.4.14-4c25d", "3.10.0", "jute-3.9.5"].map(is_refused), [Some(true), Some(false), None]);
    }

    /// The settings that the new zoo.cfg gets.
    fn kept(version: &str, settings: &str) -> Vec<String> {
        let kept = Version::parse(version).unwrap().kept_defaults(&member(settings));
        Vec::from_iter(kept.iter().map(|it| format!("{}={}", it.key, it.value)))
    }

    fn says(version: &str, settings: &str, words: &str) -> bool {
        differences(Version::parse(version), &member(settings), false).concat().contains(words)
    }

    #[test]
    fn the_host_check_is_added_only_where_apache_has_it() {
        let versions = ["3.8.1", "3.8.2", "3.8.7", "3.9.0", "3.9.6", "3.10.0"];
        let needs = |settings| versions.map(|it| kept(it, settings).concat().contains(HOST_VERIFICATION_KEY));
        assert_eq!(needs(""), [true, true, true, false, true, true]);
        assert_eq!(needs("fips-mode=true"), [true, false, true, false, true, true]);
        assert_eq!(needs("ssl.quorum.hostnameVerification=false"), [false; 6]);
    }

    #[test]
    fn each_version_keeps_its_own_defaults() {
        let settings = format!("{HOST_VERIFICATION_KEY}=true\n{PROMETHEUS}");
        let limits = ["multiRead.maxOps=1000", "multiRead.maxResponseBytes=67108864"];
        for version in ["3.5.10", "3.8.7", "3.9.0", "3.9.6"] {
            assert_eq!(kept(version, &settings), [""; 0], "{version}");
        }
        for version in ["3.8.8", "3.9.7"] {
            assert_eq!(kept(version, &settings), limits, "{version}");
        }
        let of_3_10 = [
            "admin.enableServer=false",
            "znode.container.maxNeverUsedIntervalMs=300000",
            "ringkeeper.countersEndWithTotal=true",
        ];
        for version in ["3.10.0", "4.0.0"] {
            assert_eq!(kept(version, &settings), [&of_3_10[..], &limits].concat(), "{version}");
        }
        let own =
            "admin.enableServer=TRUE\nznode.container.maxNeverUsedIntervalMs=0\nringkeeper.countersEndWithTotal=false";
        assert_eq!(kept("3.10.0", &format!("{settings}\n{own}")), limits);
    }

    #[test]
    fn the_closed_admin_port_of_3_10_stays_closed() {
        for settings in ["", "admin.serverPort=9090", "admin.enableServer=yes", "admin.enableServer=FALSE"] {
            assert!(kept("3.10.0", settings).contains(&"admin.enableServer=false".to_owned()), "{settings}");
        }
    }

    #[test]
    fn a_version_is_too_new_within_its_series() {
        for known in ["3.7.3", "3.8.8", "3.9.6", "3.9.7", "3.10.0"] {
            assert!(!says(known, "", "is newer"), "{known}");
        }
        for (new, known) in [("3.8.9", "3.8.8"), ("3.9.8", "3.9.7"), ("3.10.1", "3.10.0"), ("4.0.0", "3.10.0")] {
            assert!(says(new, "", &format!("{new} is newer than this ringkeeper knows, so it is treated as {known}")));
        }
    }

    #[test]
    fn only_four_releases_refuse_clients_with_tls_1_2() {
        let versions = ["3.9.1", "3.9.2", "3.9.5", "3.9.6", "3.10.0"];
        let all = |settings, words| versions.map(|it| says(it, &format!("secureClientPort=2281\n{settings}"), words));
        assert_eq!(all("", "Clients may use TLS 1.2"), [false, true, true, false, false]);
        assert_eq!(all("ssl.protocol=TLSv1.3", "accepts 1.3 and 1.2"), [false, false, false, true, true]);
        assert_eq!(all("ssl.enabledProtocols=TLSv1.3", "Clients may use"), [false; 5]);
    }

    #[test]
    fn the_risks_of_going_back_depend_on_the_version() {
        let versions = ["3.8.0", "3.8.8", "3.9.5", "3.9.6", "3.9.7", "3.10.0"];
        let all = |settings: &str, words| versions.map(|it| says(it, settings, words));
        assert_eq!(all("", "levels deep"), [true, false, true, true, false, false]);
        assert_eq!(all("reconfigEnabled=true", "a TLS port"), [true, true, true, true, true, false]);
        assert_eq!(all("", "only TLS 1.2"), [true, true, false, true, true, true]);
        assert_eq!(all("fips-mode=false", "only TLS 1.2"), [true, true, false, false, false, false]);
        let sasl = concat!(
            "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n",
            "java.security.auth.login.config=",
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/logins/server.conf\n"
        );
        assert_eq!(all(sasl, "DIGEST-MD5"), [false, false, false, true, true, true]);
        assert_eq!(all(&format!("{sasl}fips-mode=false"), "DIGEST-MD5"), [false; 6]);
    }

    #[test]
    fn the_differences_depend_on_the_version() {
        let config = member("ssl.quorum.clientHostnameVerification=false");
        let versions = [Some(Version(3, 8, 6)), Some(Version(3, 9, 5)), None];
        let names = |word: &str| versions.map(|it| differences(it, &config, false).concat().contains(word));
        assert_eq!(names("snapshot"), [true, false, true]);
        assert_eq!(names("clientHostnameVerification"), [true, false, false]);
        assert_eq!(names(HOST_VERIFICATION_KEY), [false, false, true]);
    }
}
