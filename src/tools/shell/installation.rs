//! Finds the settings that Apache's scripts (such as `zkCli.sh`) would use, for when this binary stands in for them:
//! the configuration directory, environment variables, and a Java client's properties.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{env, fs};

use ringkeeper_auth::sasl::User;
use ringkeeper_auth::tls;
use ringkeeper_client::{Login, Options, open_store, read_password};
use ringkeeper_config::{Machine, jvm, properties};
use ringkeeper_sys::{errln, outln};

pub(super) type Properties = BTreeMap<String, String>;

/// The system's CA certificates on Debian and on Red Hat. They are used if no trust store is configured.
const SYSTEM_AUTHORITIES: [&str; 2] = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];

pub(super) struct Installation {
    /// The installation prefix: the parent of the directory from which the script was called.
    pub prefix: PathBuf,
    pub config_dir: PathBuf,
    /// The environment, and the assignments of `zookeeper-env.sh` and `java.env`.
    variables: Properties,
}

impl Installation {
    /// Locates the installation of the script `called_as`. The configuration directory is the first of:
    /// 1. `--config DIR` at the start of `words`, which is then removed from `words`
    /// 2. `ZOOCFGDIR`
    /// 3. `fallback`
    /// 4. `conf` or `etc/zookeeper` below the prefix, if it exists
    /// 5. `/etc/ringkeeper`
    pub(super) fn find(called_as: &Path, words: &mut &[String], fallback: Option<PathBuf>) -> Installation {
        let bin = match called_as.parent().filter(|dir| *dir != Path::new("")) {
            Some(dir) => std::path::absolute(dir).ok(),
            None => env::split_paths(&env::var_os("PATH").unwrap_or_default()).find(|dir| dir.join(called_as).exists()),
        };
        let prefix = bin.unwrap_or_default().join("..");
        let usual = [prefix.join("conf"), prefix.join("etc/zookeeper")].into_iter().find(|dir| dir.exists());
        let config_dir = match *words {
            [option, dir, rest @ ..] if option == "--config" => {
                *words = rest;
                dir.into()
            }
            _ => env::var_os("ZOOCFGDIR")
                .map(PathBuf::from)
                .or(fallback)
                .or(usual)
                .unwrap_or_else(|| "/etc/ringkeeper".into()),
        };
        let environment =
            env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let variables = environment.chain(jvm::assigned(&config_dir, &Machine)).collect();
        Installation { prefix, config_dir, variables }
    }

    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The `-D` definitions that a Java client would get.
    pub(super) fn definitions(&self) -> Properties {
        let flags = ["CLIENT_JVMFLAGS", "JVMFLAGS"].into_iter().filter_map(|name| self.variable(name));
        flags.flat_map(jvm::definitions).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Builds the TLS and SASL options from the `-D` definitions and the properties in `file`.
    /// The first call must happen before any thread starts, because it sets environment variables.
    /// If a Kerberos login has no ticket, `without_ticket` gets the reason, and the options have no login.
    pub(super) fn client_options(
        &self,
        servers: &str,
        file: Option<&Path>,
        without_ticket: impl FnOnce(&str),
    ) -> Result<Options, String> {
        let mut all = self.definitions();
        all.extend(file.map(read_properties).transpose()?.unwrap_or_default());
        let tls = is(&all, "zookeeper.client.secure", "true").then(|| tls_client(&all)).transpose()?;
        // Without a JAAS login, use the login variables of Bitnami's ZooKeeper image.
        let of_container = self
            .variable("ZOO_ENABLE_AUTH")
            .filter(|it| matches!(*it, "yes" | "true" | "1"))
            .filter(|_| !is(&all, "zookeeper.sasl.client", "false"))
            .and(self.variable("ZOO_CLIENT_USER").zip(self.variable("ZOO_CLIENT_PASSWORD")));
        let login = super::java_login::read(&all, without_ticket)?
            .or(of_container.map(|(name, password)| Login::Sasl(User::new(name, password))));
        Ok(Options { tls, login, ..Options::new(servers)? })
    }
}

pub(super) fn is(all: &Properties, key: &str, value: &str) -> bool {
    all.get(key).is_some_and(|found| found.eq_ignore_ascii_case(value))
}

pub(super) fn tls_client(all: &Properties) -> Result<tls::Client, String> {
    const VERIFIES: &str = "zookeeper.ssl.hostnameVerification";
    let file = |which: &str| {
        let get = |key: &str| all.get(&format!("zookeeper.ssl.{which}.{key}")).filter(|value| !value.is_empty());
        tls::StoreFile {
            location: get("location").map(PathBuf::from),
            password: tls::Secret(get("password").cloned().unwrap_or_default()),
            password_path: get("passwordPath").map(PathBuf::from),
            kind: None,
        }
    };
    let settings = tls::Settings {
        key_store: file("keyStore"),
        client_key_store: file("client.keyStore"),
        trust_store: file("trustStore"),
        ..tls::Settings::default()
    };
    let open = |(store, _): (&tls::StoreFile, &str)| {
        let Some(location) = &store.location else { return Ok(None) };
        let password = store.password_path.as_deref().map(read_password).transpose()?;
        open_store(location, password.as_ref().unwrap_or(&store.password.0)).map(Some)
    };
    let trusted = open(settings.trust_store_of(tls::Side::Client))?;
    let trusted = match (trusted, SYSTEM_AUTHORITIES.iter().map(Path::new).find(|file| file.exists())) {
        (Some(store), _) => store,
        (None, Some(file)) => open_store(file, "")?,
        (None, None) => return Err("TLS needs zookeeper.ssl.trustStore.location".to_owned()),
    };
    // `Some` turns host name verification on, and names the setting for the error message.
    tls::Client::new(
        trusted,
        open(settings.key_store_of(tls::Side::Client))?,
        (!is(all, VERIFIES, "false")).then_some(VERIFIES),
    )
}

/// Reads a Java properties file. Errors have Java's form, `FILE (REASON)`.
pub(super) fn read_properties(file: &Path) -> Result<Properties, String> {
    let failed = |why: &str| format!("{} ({})", file.display(), why.split(" (os error").next().unwrap_or(why));
    let bytes = fs::read(file).map_err(|error| failed(&error.to_string()))?;
    let entries = properties::parse(&bytes).map_err(|bad| failed(&format!("bad escape on line {}", bad.line)))?;
    Ok(entries.into_iter().map(|entry| (entry.key, entry.value.trim().to_owned())).collect())
}

/// Prints a line. As in Apache's scripts, a failed write does not change the exit code.
pub(super) fn out(line: impl Display) {
    outln!("{line}");
}

/// As [`out`], on standard error.
pub(super) fn err(line: impl Display) {
    errln!("{line}");
}
