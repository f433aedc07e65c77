//! The state of a configuration while it is being parsed, and the code that parses a single setting into that state.

use super::ensemble::MemberLines;
use super::error::{ConfigError, ConfigErrorKind, ConfigNotice, NoticeLevel, Place};
use super::http::HttpKeys;
use super::keys::{Class, Key, Origin, Reading};
use super::login::LoginKeys;
use super::{Config, value};

/// For these keys an empty value has a meaning, and is not the same as leaving the key out.
const KEYS_WITH_MEANINGFUL_EMPTY_VALUE: [&str; 3] =
    ["admin.serverAddress", "security.auth_to_local", "4lw.commands.whitelist"];

/// A value and where it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub key: String,
    pub value: String,
    pub place: Place,
}

impl Setting {
    pub fn new(key: impl Into<String>, value: impl Into<String>, place: Place) -> Self {
        Setting { key: key.into(), value: value.into(), place }
    }

    /// An error about this value.
    pub(crate) fn wrong(&self, problem: impl std::fmt::Display, remedy: impl Into<String>) -> ConfigError {
        let problem = format!("{}={} {problem}", self.key, self.shown());
        ConfigError {
            key: Some(self.key.as_str().into()),
            ..ConfigError::new(ConfigErrorKind::Value, self.place.clone(), problem, remedy)
        }
    }

    /// The value, unless it may be a secret.
    pub fn shown(&self) -> &str {
        if Key::hides(&self.key, &self.value) { "(hidden)" } else { &self.value }
    }
}

/// The `ssl.*` or `ssl.quorum.*` values that can only be interpreted together.
#[derive(Default)]
pub struct TlsOptions {
    /// `hostnameVerification`, without which `clientHostnameVerification` does nothing.
    pub names: Option<bool>,
    /// `clientHostnameVerification`.
    pub callers_names: Option<bool>,
    pub crl: Option<Setting>,
    pub ocsp: Option<Setting>,
}

/// The configuration, and the values that can be resolved only when every key is read.
pub struct Draft {
    pub config: Config,
    pub client_port: Option<(u16, Place)>,
    pub client_port_address: Option<Setting>,
    pub secure_client_port: Option<(u16, Place)>,
    pub secure_client_port_address: Option<Setting>,
    pub clients_tls: TlsOptions,
    pub members_tls: TlsOptions,
    /// `com.sun.net.ssl.checkRevocation`.
    pub revocation_flag: Option<Setting>,
    pub fips_mode: bool,
    /// -1 = from tickTime.
    pub min_session_timeout_ms: i64,
    /// -1 = from tickTime.
    pub max_session_timeout_ms: i64,
    /// `jute.maxbuffer.extrasize`.
    pub extra_size_bytes: Option<i64>,
    pub four_letter_words: String,
    pub http: HttpKeys,
    pub login: LoginKeys,
    /// `sessionRequireClientSASLAuth`, if it is on.
    pub requires_sasl: Option<Setting>,
    pub enforce_auth: Option<Setting>,
    pub enforce_auth_schemes: Option<Setting>,
    /// The system property that overrides `syncEnabled`.
    pub sync_enabled_property: Option<bool>,
    /// The `server.N`, `group` and `weight` lines of zoo.cfg. They are parsed into `members` later.
    pub member_settings: Vec<Setting>,
    pub dynamic_config_file: Option<Setting>,
    /// `ringkeeper.ownLine`: this server's server.N line while it is not in the member list.
    pub own_line: Option<Setting>,
    pub has_peer_type: bool,
    pub members: MemberLines,
    /// The keys whose values were wrong.
    pub failed: Vec<String>,
    /// Whether the previous line held a secret. An unknown key after it may be the rest of that secret.
    pub follows_secret: bool,
}

impl Draft {
    /// Warns of a value that may do the opposite of what it means. For example, only the exact `word` "no" turns
    /// `forceSync` off, so `forceSync=false` and `forceSync="no"` leave it on.
    fn warn_of_near_miss(&mut self, setting: &Setting, word: &str) {
        let given = setting.value.to_ascii_lowercase();
        let synonyms = [["yes", "true", "on", "1"], ["no", "false", "off", "0"]];
        let problem = match synonyms.iter().find(|words| words.contains(&&*given)) {
            _ if setting.value == word || given.is_empty() => return,
            Some(words) if !words.contains(&word) => return,
            Some(_) => "means the opposite".to_owned(),
            None => format!("means the opposite of {word}"),
        };
        let Setting { key, value, place } = setting;
        self.warn(
            place,
            format!("{key}={value} {problem}, because Apache and ringkeeper recognize only {word}; write {word}"),
        );
    }

    pub fn new(config: Config) -> Self {
        Draft {
            config,
            client_port: None,
            client_port_address: None,
            secure_client_port: None,
            secure_client_port_address: None,
            clients_tls: TlsOptions::default(),
            members_tls: TlsOptions::default(),
            revocation_flag: None,
            fips_mode: true,
            min_session_timeout_ms: -1,
            max_session_timeout_ms: -1,
            extra_size_bytes: None,
            four_letter_words: "srvr".to_owned(),
            http: HttpKeys::default(),
            login: LoginKeys::default(),
            requires_sasl: None,
            enforce_auth: None,
            enforce_auth_schemes: None,
            sync_enabled_property: None,
            member_settings: Vec::new(),
            dynamic_config_file: None,
            own_line: None,
            has_peer_type: false,
            members: MemberLines::default(),
            failed: Vec::new(),
            follows_secret: false,
        }
    }

    pub fn warn(&mut self, place: &Place, text: impl Into<String>) {
        self.notice(NoticeLevel::Warning, place, text);
    }

    pub fn notice(&mut self, level: NoticeLevel, place: &Place, text: impl Into<String>) {
        self.config.warnings.push(ConfigNotice { level, place: Some(place.clone()), text: text.into() });
    }

    /// Records what the server uses of the file that `setting` names, so that a reload reports a change in it.
    pub fn note_content(&mut self, setting: &Setting, content: String) {
        if let Some(listed) = self.config.effective.iter_mut().find(|it| it.key == setting.key) {
            listed.content.0 = content;
        }
    }

    /// Parses and applies a setting as `key`, its row in the table of keys, specifies.
    pub fn take(&mut self, key: &Key, setting: &Setting) -> Result<(), ConfigError> {
        match &key.class {
            Class::Honoured(reading) | Class::Ensemble(reading) => self.read(key, reading, setting),
            Class::Pointless(reading, why) => {
                self.notice(
                    NoticeLevel::Info,
                    &setting.place,
                    format!("{} is accepted and has no effect: {why}", setting.key),
                );
                self.read(key, reading, setting)
            }
            Class::NotYet(reading, why) => {
                if !setting.value.eq_ignore_ascii_case(key.default) {
                    self.warn(&setting.place, format!("{} has no effect yet: {why}", setting.key));
                }
                self.read(key, reading, setting)
            }
            Class::Refused(leaves_feature_off, why, remedy) => {
                // An unsupported setting is harmless if its value leaves the feature off.
                if leaves_feature_off(&setting.value) {
                    return Ok(());
                }
                let problem = format!("{}={} cannot be honoured: {why}", setting.key, setting.shown());
                let refusal = ConfigError::new(ConfigErrorKind::Unsupported, setting.place.clone(), problem, *remedy);
                self.config.refusals.push(refusal);
                Ok(())
            }
        }
    }

    /// Parses and stores a value. `Native` and `NativeBool` are strict, like ZooKeeper's parser of zoo.cfg. `Number`,
    /// `Real` and `Flag` are lenient, like Java's system properties, and only warn. `Judged` has a custom parser.
    fn read(&mut self, key: &Key, reading: &Reading, setting: &Setting) -> Result<(), ConfigError> {
        let text = setting.value.as_str();
        match reading {
            Reading::Native(min, max, set) => {
                let number =
                    value::parse_long(text).ok_or_else(|| setting.wrong("is not a whole number", example(key)))?;
                if !(*min..=*max).contains(&number) {
                    return Err(setting.wrong("is out of range", format!("write a number from {min} to {max}")));
                }
                set(self, number);
            }
            Reading::NativeBool(set) => {
                let boolean =
                    value::strict_bool(text).ok_or_else(|| setting.wrong("is not a boolean", "write true or false"))?;
                set(self, boolean);
            }
            Reading::Number(min, max, set) => {
                match value::decode_long(text).filter(|number| (*min..=*max).contains(number)) {
                    Some(number) => set(self, number),
                    None => self.warn_of_fallback(key, setting, &format!("a whole number from {min} to {max}")),
                }
            }
            Reading::Real(min, max, set) => {
                match text.parse::<f64>().ok().filter(|real| (*min..=*max).contains(real)) {
                    Some(real) => set(self, real),
                    None => self.warn_of_fallback(key, setting, &format!("a number no larger than {max}")),
                }
            }
            Reading::Flag(set) => {
                let boolean = value::strict_bool(text);
                if boolean.is_none() {
                    self.warn(
                        &setting.place,
                        format!("{}={text} is read as false, as ZooKeeper does; write true or false", setting.key),
                    );
                }
                set(self, boolean.unwrap_or(false));
            }
            Reading::Unless(word, set) => {
                self.warn_of_near_miss(setting, word);
                set(self, text != *word);
            }
            Reading::Exactly(word, set) => {
                self.warn_of_near_miss(setting, word);
                set(self, text == *word);
            }
            Reading::Text(set) => set(self, text),
            // Treat an empty value as unset, because a template has probably left it empty. The keys of Apache's own
            // zoo.cfg parser (`Origin::Native`), such as `dataDir`, handle an empty value in their custom parsers.
            Reading::Kept(_) | Reading::Judged(_)
                if text.is_empty()
                    && key.origin != Origin::Native
                    && !KEYS_WITH_MEANINGFUL_EMPTY_VALUE.contains(&key.name) =>
            {
                self.notice(NoticeLevel::Info, &setting.place, format!("{} is empty, so it is not set", setting.key));
            }
            Reading::Kept(keep) => keep(self, setting),
            Reading::Judged(parse) => return parse(self, setting),
        }
        Ok(())
    }

    fn warn_of_fallback(&mut self, key: &Key, setting: &Setting, wanted: &str) {
        let default = if key.default.is_empty() { "its default" } else { key.default };
        let text = format!("{}={} is not {wanted}; {default} {FALLBACK_SUFFIX}", setting.key, setting.shown());
        self.warn(&setting.place, text);
    }
}

/// The last words of the warning about an invalid value: "...; DEFAULT is used instead".
pub(crate) const FALLBACK_SUFFIX: &str = "is used instead";

/// Removes "; DEFAULT is used instead" from a warning.
pub(crate) fn without_fallback(warning: &str) -> &str {
    warning.strip_suffix(FALLBACK_SUFFIX).and_then(|rest| rest.rsplit_once("; ")).map_or(warning, |(cause, _)| cause)
}

fn example(key: &Key) -> String {
    match key.default {
        "" if key.name.ends_with("Port") => format!("write decimal digits, for example {}=2181", key.name),
        "" => format!("write only decimal digits, without a unit: {}", key.doc),
        default => format!("write decimal digits, for example {}={default}", key.name),
    }
}
