//! Translates the environment variables of the official, Bitnami and Confluent images into a zoo.cfg.
//! Files are read only through [`Outside`].
//!
//! ```text
//! table.rs    variables that map to one setting each    written.rs    builds the zoo.cfg
//! logins.rs   users and passwords as a JAAS file        confluent.rs  the variables of Confluent's image
//! ```

mod confluent;
mod logins;
mod table;
#[cfg(test)]
mod tests;
mod written;

use std::collections::BTreeMap;
use std::path::Path;

pub use confluent::confluent_variables;
use ringkeeper_wire::base::saved;
pub use table::VARIABLES;
pub use written::{Places, Written};

use super::{Config, ConfigError, ConfigErrorKind, Outside};

/// The variables of a container. Reading a variable removes it, so those in `unused` at the end have had no effect.
pub struct Environment<'a> {
    unused: BTreeMap<String, String>,
    outside: &'a dyn Outside,
}

impl<'a> Environment<'a> {
    /// Drops empty variables. Also drops Kubernetes service links such as `ZOOKEEPER_CLIENT_PORT=tcp://...`, which a
    /// Service named `zookeeper-client` would cause.
    pub fn new(variables: impl Iterator<Item = (String, String)>, outside: &'a dyn Outside) -> Environment<'a> {
        let is_service_link = |name: &str, value: &str| name.contains("_PORT") && value.starts_with("tcp://");
        let is_set = |(name, value): &(String, String)| !value.is_empty() && !is_service_link(name, value);
        Environment { unused: variables.filter(is_set).collect(), outside }
    }

    /// The value of `name`, or the content of the file in `name_FILE`. Errors: that file cannot be read.
    pub fn take(&mut self, name: &str) -> Result<Option<String>, ConfigError> {
        let value = self.unused.remove(name);
        let Some(file) = self.unused.remove(&format!("{name}_FILE")) else { return Ok(value) };
        let bytes = self.outside.read(Path::new(&file)).map_err(|error| {
            let problem = format!("{name}_FILE names {file}, which cannot be read ({error})");
            ConfigError::new(ConfigErrorKind::Unreadable, None, problem, "mount it, and let this user read it")
        })?;
        saved::value(&bytes).map(Some).map_err(|why| value_error(format!("{name}_FILE names {file}"), &why.to_string()))
    }

    /// An unknown value is an error, so that a misspelt "yes" cannot leave TLS or logins off.
    fn take_bool(&mut self, name: &str) -> Result<Option<bool>, ConfigError> {
        match self.take(name)?.map(|value| value.to_lowercase()).as_deref() {
            None => Ok(None),
            Some("yes" | "true" | "1") => Ok(Some(true)),
            Some("no" | "false" | "0") => Ok(Some(false)),
            Some(other) => Err(value_error(format!("{name}={other} is not a boolean"), "write yes or no")),
        }
    }

    /// Whether `ZOO_CFG_EXTRA` or a `ZOO_CFG_*` variable lists members.
    fn has_extra_members(&self) -> bool {
        let is_list = |text: &str| ["server.", "server_", "dynamicConfigFile"].iter().any(|key| text.starts_with(key));
        let extra = self.unused.get("ZOO_CFG_EXTRA").into_iter().flat_map(|text| text.split_whitespace());
        self.unused.keys().filter_map(|name| name.strip_prefix("ZOO_CFG_")).chain(extra).any(is_list)
    }

    fn number(&mut self, name: &str) -> Result<Option<u32>, ConfigError> {
        let remedy = match name {
            "RINGKEEPER_FIRST_ID" => "write a number",
            _ => "write a number; in a StatefulSet, remove it and set RINGKEEPER_FIRST_ID=1",
        };
        let parse = |text: String| {
            text.parse().map_err(|_| value_error(format!("{name}={text} is not a valid server id"), remedy))
        };
        self.take(name)?.map(parse).transpose()
    }

    /// This server's id, if a variable sets it. In a StatefulSet it is `RINGKEEPER_FIRST_ID` plus the ordinal in
    /// `host`.
    pub fn server_id(&mut self, host: &str) -> Result<Option<u64>, ConfigError> {
        let given = self.number("ZOO_MY_ID")?.or(self.number("ZOO_SERVER_ID")?).or(self.number("ZOOKEEPER_SERVER_ID")?);
        let has = |name: &str| self.unused.contains_key(name);
        if given.is_none() && has("ZOOKEEPER_SERVERS") && !has("ZOO_SERVERS") && !has("RINGKEEPER_FIRST_ID") {
            return Err(value_error("ZOOKEEPER_SERVERS is set without a server id", "set ZOOKEEPER_SERVER_ID"));
        }
        let (None, Some(first)) = (given, self.number("RINGKEEPER_FIRST_ID")?) else { return Ok(given.map(u64::from)) };
        match host.split('.').next().and_then(|name| name.rsplit_once('-')?.1.parse::<u32>().ok()) {
            Some(ordinal) => Ok(Some(u64::from(first) + u64::from(ordinal))),
            None => Err(value_error(
                format!("RINGKEEPER_FIRST_ID needs a host name like zk-0, not {host}"),
                "set ZOO_MY_ID",
            )),
        }
    }

    /// Fails if a variable asks for a security feature that the mounted zoo.cfg lacks. That file overrides the
    /// variables.
    pub fn check_protections(&mut self, config: &Config) -> Result<(), ConfigError> {
        // Each variable, and whether the configuration has its feature. `quorum.guard` is SASL between members.
        let protections = [
            ("ZOO_ENABLE_AUTH", config.auth.login.is_some()),
            ("ZOO_ENABLE_QUORUM_AUTH", config.ensemble.is_none() || config.quorum.guard.is_some()),
            ("ZOO_TLS_CLIENT_ENABLE", config.client.secure.is_on()),
            ("ZOO_TLS_QUORUM_ENABLE", config.ensemble.is_none() || config.quorum.secure.needs_keys()),
            ("RINGKEEPER_ACCESS_FILE", config.access.file.is_some()),
        ];
        // Confluent's names for TLS between members and TLS with clients.
        let confluent_protections =
            [("ZOOKEEPER_SSL_QUORUM", protections[3].1), ("ZOOKEEPER_SECURE_CLIENT_PORT", protections[2].1)];
        for (name, is_configured) in protections.into_iter().chain(confluent_protections) {
            let has_value = name.ends_with("PORT") || name.ends_with("FILE");
            let is_requested = if has_value { self.take(name)?.is_some() } else { self.take_bool(name)? == Some(true) };
            if is_requested && !is_configured {
                let problem = format!("{name} enables a security feature that the mounted zoo.cfg lacks");
                let remedy = "write its settings into that file, which overrides the variables, or remove the variable";
                return Err(ConfigError::new(ConfigErrorKind::Contradiction, None, problem, remedy));
            }
        }
        let mode = config.access.mode.name();
        if self.take("RINGKEEPER_ACCESS_MODE")?.is_some_and(|asked| !asked.eq_ignore_ascii_case(mode)) {
            let problem = format!("RINGKEEPER_ACCESS_MODE differs from the mounted zoo.cfg, whose mode is {mode}");
            let remedy =
                "set ringkeeper.accessMode in that file, which overrides the variables, and remove the variable";
            return Err(ConfigError::new(ConfigErrorKind::Contradiction, None, problem, remedy));
        }
        Ok(())
    }

    /// The variables that look like ZooKeeper settings but have not been used.
    pub fn ignored(&self) -> Vec<&str> {
        const PREFIXES: [&str; 7] = ["ZOO_", "ZOOKEEPER_", "ZK_", "KAFKA_", "CONFLUENT_", "BITNAMI_", "JMX"];
        // Kubernetes sets such names for each service.
        let is_service_link =
            |name: &str| ["_SERVICE_HOST", "_SERVICE_PORT", "_TCP_"].iter().any(|it| name.contains(it));
        let looks_like_setting = |name: &&str| PREFIXES.iter().any(|it| name.starts_with(it)) && !is_service_link(name);
        self.unused.keys().map(String::as_str).filter(looks_like_setting).collect()
    }
}

fn value_error(problem: impl Into<String>, remedy: &str) -> ConfigError {
    ConfigError::new(ConfigErrorKind::Value, None, problem, remedy)
}

/// The items of one of Bitnami's lists.
fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ';', ' ', '\n']).filter(|item| !item.is_empty())
}
