//! Classifies the JVM flags of Apache's process for `adopt`. A flag is carried over, has no effect, or blocks the
//! migration. Messages never show the value of a flag, because it may be a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ringkeeper_config::jvm;
use ringkeeper_config::keys::{self, Class};

use super::process::{Launch, flags_file};

#[derive(Default)]
pub(super) struct Flags {
    /// The `-D` properties to carry over. Includes those that are not settings, because a JAAS file may refer to them.
    pub definitions: BTreeMap<String, String>,
    /// The names of the flags that ringkeeper reads as settings.
    pub settings: BTreeSet<String>,
    /// The names of the other flags.
    pub without_effect: BTreeSet<String>,
    /// Warnings about monitoring that stops working, such as JMX.
    pub lost_monitoring_warnings: Vec<String>,
    /// The reasons why the migration cannot proceed.
    pub obstacles: Vec<String>,
}

/// Whether ringkeeper knows this property, and does not ignore it as irrelevant.
pub(super) fn is_setting(name: &str) -> bool {
    keys::in_flags(name).is_some_and(|(key, ..)| !matches!(key.class, Class::Pointless(..)))
}

/// The absolute form of a setting that names a file by a relative path.
pub(super) fn absolute_file(key: &str, value: &str, directory: &Path) -> Option<String> {
    let names_file = [".location", "Path", "login.config", "krb5.conf"].iter().any(|ending| key.ends_with(ending));
    let file = directory.join(value);
    (names_file && !value.starts_with('/') && file.is_file()).then(|| file.display().to_string())
}

impl Flags {
    pub(super) fn of(launch: &Launch) -> Flags {
        let mut flags = Flags::default();
        for flag in &launch.flags {
            if let Some(loss) = jvm::lost_monitoring(flag) {
                flags.lost_monitoring_warnings.push(loss);
            } else if let Some((name, value)) = jvm::definition(flag) {
                flags.define(name, absolute_file(name, value, &launch.directory).as_deref().unwrap_or(value));
            } else if let Some(file) = flags_file(flag) {
                flags.obstacles.push(format!("Apache has taken flags from {file}, which cannot be read"));
            } else if flag.starts_with('-') {
                flags.without_effect.extend(flag.split('=').next().map(String::from));
            }
        }
        // Java prefers a krb5.conf in its own installation to /etc/krb5.conf. ringkeeper must be told of such a file.
        const KRB5_CONF: &str = "java.security.krb5.conf";
        if let Some(file) = launch.own_krb5_conf().filter(|_| !flags.definitions.contains_key(KRB5_CONF)) {
            flags.define(KRB5_CONF, &file.to_string_lossy());
        }
        flags
    }

    fn define(&mut self, name: &str, value: &str) {
        // ringkeeper has no equivalent of the security manager. These three values leave it turned off.
        if name == "java.security.manager" && !["false", "allow", "disallow"].contains(&value) {
            self.obstacles
                .push(format!("-D{name} restricts access, and cannot be carried over; restart Apache without it"));
        }
        let names = if is_setting(name) { &mut self.settings } else { &mut self.without_effect };
        // If the `=` was forgotten, the name may contain the secret.
        names.insert(if value.is_empty() && keys::Key::is_secret(name) {
            "-D(hidden)".into()
        } else {
            format!("-D{name}")
        });
        // Drop only the properties that ringkeeper knows to have no effect.
        if is_setting(name) || keys::in_flags(name).is_none() {
            self.definitions.insert(name.to_owned(), value.to_owned());
        }
    }

    /// The value of SERVER_JVMFLAGS.
    pub(super) fn line(&self) -> String {
        let words = self.definitions.iter().map(|(name, value)| format!("-D{name}={value}"));
        Vec::from_iter(words.filter(|flag| !flag.contains(char::is_whitespace))).join(" ")
    }

    /// The settings whose values contain whitespace, with their zoo.cfg keys. [`Flags::line`] cannot hold them.
    pub(super) fn settings_with_spaces(&self) -> impl Iterator<Item = (String, String)> {
        let settings_with_spaces = self.definitions.iter().filter(|(_, value)| value.contains(char::is_whitespace));
        settings_with_spaces.filter_map(|(name, value)| Some((keys::in_flags(name)?.1, value.clone())))
    }
}
