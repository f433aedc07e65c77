//! Lists, for `adopt`, how the running version of Apache differs from ringkeeper, which has the defaults of 3.9.5.

use std::fmt;

use ringkeeper_config::Config;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version(u32, u32, u32);

const OLDEST: Version = Version(3, 5, 0);
const NEWEST: Version = Version(3, 9, 5);

pub(super) const HOST_VERIFICATION_KEY: &str = "ssl.quorum.hostnameVerification";

/// The settings that affect access, by the first Apache release that reads them. Each name is matched as a prefix.
const INTRODUCED: [(Version, &[&str]); 11] = [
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
];

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

fn is_set(config: &Config, key: &str) -> bool {
    config.effective.iter().any(|it| it.key == key && it.place.is_some())
}

impl Version {
    /// Reads the first three numbers of a text such as `3.8.0-5a02a05`.
    pub(super) fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.split(|it: char| !it.is_ascii_digit()).map(|it| it.parse().ok());
        Some(Version(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    pub(super) fn obstacle(self) -> Option<String> {
        (self < OLDEST)
            .then(|| format!("Apache {self} is not supported; first upgrade it to a version from 3.5 to 3.9"))
    }

    /// Whether this version has no such setting.
    pub(super) fn ignores(self, key: &str) -> bool {
        INTRODUCED.iter().any(|(since, names)| self < *since && names.iter().any(|it| key.starts_with(it)))
            // 3.7.0 was released before 3.6.3, which introduced this setting.
            || self == Version(3, 7, 0) && key == "admin.forceHttps"
    }

    /// Whether Apache verifies members' host names, while ringkeeper would not without [`HOST_VERIFICATION_KEY`].
    pub(super) fn needs_host_verification(self, config: &Config) -> bool {
        // Before 3.9.6, Apache does not verify host names in FIPS mode, the default from 3.9 on. If `fips-mode` is
        // set, it can be taken as true, because `fips-mode=false` turns on ringkeeper's verification as well.
        let has_fips_mode = self >= Version(3, 9, 0) || is_set(config, "fips-mode") && !self.ignores("fips-mode");
        lacks_host_verification(config) && (!has_fips_mode || self >= Version(3, 9, 6))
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
    let has_default_tls =
        config.client.secure.is_on() && !is_set(config, "ssl.protocol") && !is_set(config, "ssl.enabledProtocols");
    let remarks = [
        (version.is_none(), "Apache's version is unknown. Versions 3.5 to 3.9 are supported."),
        (version > Some(NEWEST), "This Apache is newer than 3.9.5. Protections that it has added are not compared."),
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
            has_default_tls && version.is_none_or(|it| it >= Version(3, 9, 2)),
            "Clients may use TLS 1.2, which Apache refuses from 3.9.2 on. To refuse it, add ssl.enabledProtocols=TLSv1.3.",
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
    remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark.to_owned()).chain(ignored).collect()
}

#[cfg(test)]
mod tests {
    use ringkeeper_config::Request;

    use super::*;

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

    #[test]
    fn the_host_check_is_added_only_where_apache_has_it() {
        let versions = [Version(3, 8, 1), Version(3, 8, 2), Version(3, 9, 0), Version(3, 9, 6)];
        let needs = |settings| versions.map(|it| it.needs_host_verification(&member(settings)));
        assert_eq!(needs(""), [true, true, false, true]);
        assert_eq!(needs("fips-mode=true"), [true, false, false, true]);
        assert_eq!(needs("ssl.quorum.hostnameVerification=false"), [false; 4]);
    }

    #[test]
    fn the_differences_depend_on_the_version() {
        let config = member("ssl.quorum.clientHostnameVerification=false");
        let versions = [Some(Version(3, 8, 6)), Some(NEWEST), None];
        let names = |word: &str| versions.map(|it| differences(it, &config, false).concat().contains(word));
        assert_eq!(names("snapshot"), [true, false, true]);
        assert_eq!(names("clientHostnameVerification"), [true, false, false]);
        assert_eq!(names(HOST_VERIFICATION_KEY), [false, false, true]);
    }
}
