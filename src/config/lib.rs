//! The operator's settings: zoo.cfg, system properties and flags, read into one plain [`Config`].
//!
//! ```text
//! keys.rs              the table of all settings
//! load.rs              access to files, variables and DNS
//! properties.rs        the syntax of zoo.cfg
//! jvm.rs, script/      -D flags from the environment and from java.env
//! lost_flags.rs        warns of -D flags that do not reach the server
//! environment/         generates a zoo.cfg from a container's variables
//! gather.rs            picks the value with the highest precedence
//! draft.rs, value.rs   parse a single value
//! remarks.rs           warns of a comment behind a value
//! parsers.rs, secure.rs, login.rs            parse special values, TLS and SASL settings
//! http.rs, console.rs, history.rs            parse the settings of those features
//! cpuset.rs            parses lists of CPUs
//! ensemble.rs          the server.N, group and weight lines
//! access/              the access file
//! assemble.rs, membership.rs, ports.rs       values and checks that depend on several keys
//! model.rs, quorum.rs, http.rs               the resulting structs
//! live.rs              reloads on SIGHUP
//! live_placement.rs    placements that running threads can take
//! rewrite.rs           rewrites zoo.cfg after a reconfig
//! memory.rs            defaults that depend on the available memory
//! topology.rs, cgroup.rs                     the host's CPUs and limits
//! placement.rs, thread_plan.rs               assign threads to CPUs
//! history_files.rs     disk access for the history of znodes
//! error.rs             errors and notices
//! ```
//!
//! Where a state machine has a struct of settings, `Config` contains that struct, and takes its defaults. This crate does
//! not know whether the host can honour a setting.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
pub mod assemble;
mod cgroup;
mod console;
pub mod cpuset;
mod draft;
pub mod ensemble;
pub mod environment;
pub mod error;
mod gather;
mod history;
pub mod history_files;
mod http;
pub mod jvm;
pub mod kept_lists;
pub mod keys;
mod live;
pub mod live_placement;
mod load;
mod login;
mod lost_flags;
mod membership;
pub mod memory;
pub mod model;
mod parsers;
pub mod placement;
mod ports;
pub mod properties;
pub mod quorum;
mod remarks;
pub mod rewrite;
mod script;
mod secure;
pub mod thread_plan;
pub mod topology;
mod value;

use std::borrow::Cow;
use std::path::PathBuf;

pub use assemble::{Nowhere, Outside, Request, assemble};
pub use console::{ConsoleConfig, ConsoleMode};
pub use cpuset::CpuSet;
pub use draft::Setting;
pub use ensemble::{EnsembleConfig, Role};
pub use error::{ConfigError, ConfigErrorKind, ConfigNotice, NoticeLevel, Place};
pub use http::{HttpConfig, HttpPort};
pub use live::{LIVE_KEYS, Reloaded};
pub use load::Machine;
pub use login::LoginSection;
pub use model::{
    AccessConfig, AuditConfig, AuthConfig, ClientConfig, CoresConfig, EnginePreference, JournalConfig,
    RequestThrottleConfig, SecureConfig, ZnodeConfig,
};
pub use placement::{Core, Placement, placement};
pub use properties::{replace_settings, value_in};
pub use quorum::QuorumConfig;
use ringkeeper_auth::tls;

/// The whole configuration of a server. Plain data; made by [`Config::load`] or [`Config::default_for_dev`].
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The file it came from; `None` without one.
    pub config_file: Option<PathBuf>,
    /// That file's text, verbatim, secrets included ("initial configuration" of Apache's admin commands); empty without
    /// one.
    pub config_text: String,
    /// Every file that was read, such as zoo.cfg, `myid` and the secrets. Only [`Config::load_to_start`] fills this.
    pub files_read: Vec<PathBuf>,
    /// `<dataDir>/myid`; a standalone server does not use it (CF-12).
    pub server_id: Option<i64>,
    pub client: ClientConfig,
    pub auth: AuthConfig,
    pub znode: ZnodeConfig,
    pub journal: JournalConfig,
    pub audit: AuditConfig,
    pub http: HttpConfig,
    pub console: ConsoleConfig,
    pub cores: CoresConfig,
    pub access: AccessConfig,
    /// Limits the past changes that `ringkeeper history` and `undo` can read.
    pub history: ringkeeper_history::Bounds,
    /// Knobs of replication; a standalone server does not use them.
    pub quorum: QuorumConfig,
    /// The member list. `None` for a standalone server.
    pub ensemble: Option<EnsembleConfig>,
    /// The least level that is logged, unless the command line or the environment name one.
    pub log_level: tracing::Level,
    /// Notices for the log.
    pub warnings: Vec<ConfigNotice>,
    /// Errors that keep a server from starting. Other commands can still use the configuration.
    pub refusals: Vec<ConfigError>,
    /// Every key that takes effect, with its value (secrets hidden) and where it was set.
    pub effective: Vec<EffectiveSetting>,
}

/// One line of `check-config`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    pub key: String,
    /// The value to show. All secrets look alike here, so only [`EffectiveSetting::is_same`] can tell a change.
    pub value: String,
    /// `None` = default.
    pub place: Option<Place>,
    pub doc: &'static str,
    /// The value as it is written.
    written: tls::Secret,
    /// What the server uses of the file that the value names, if it reads that file only at its start.
    content: tls::Secret,
}

impl EffectiveSetting {
    /// Whether both are the same setting with the same effect.
    pub fn is_same(&self, other: &EffectiveSetting) -> bool {
        (&self.key, &self.written, &self.content) == (&other.key, &other.written, &other.content)
    }

    /// The value for a caller who may not read zoo.cfg: a comment behind it is hidden.
    pub fn served_value(&self) -> Cow<'_, str> {
        remarks::hidden(&self.value)
    }
}

impl Config {
    /// The configuration without a zoo.cfg: standalone on 127.0.0.1:2181, with data in `./ringkeeper-data`.
    /// Reads no file or variable. To include those, load [`Request::without_file`].
    pub fn default_for_dev() -> Config {
        assemble(&Request::without_file(), &Nowhere).expect("built-in settings are valid")
    }

    /// Checks that a server may start. Returns the first of [`Config::refusals`] otherwise.
    pub fn startable(&self) -> Result<(), ConfigError> {
        self.refusals.first().cloned().map_or(Ok(()), Err)
    }

    /// The settings of zoo.cfg as they are written, without secrets and comments.
    pub fn text_without_secrets(&self) -> String {
        let text = self.config_text.replace("\r\n", "\n").replace('\r', "\n");
        let entries = properties::parse(text.as_bytes()).unwrap_or_default();
        let mut served = String::new();
        for (at, line) in text.split_inclusive('\n').enumerate() {
            let Some(properties::Entry { key, value, .. }) = entries.iter().find(|entry| entry.line == at + 1) else {
                // A comment, an empty line, or the continuation of a setting.
                served.extend((line == "\n").then_some(line));
                continue;
            };
            served += &match remarks::hidden(value) {
                // An unknown key may be a misspelt secret, the rest of a password, or a comment in another syntax.
                _ if keys::in_file(key).is_none() => "(hidden)\n".to_owned(),
                _ if keys::Key::hides(key, value) => format!("{key}=(hidden)\n"),
                Cow::Borrowed(_) if !line.ends_with("\\\n") => line.to_owned(),
                value => properties::line(key, &value),
            };
        }
        served
    }

    /// The settings for TLS between members; `None` where no member speaks TLS.
    pub fn members_tls(&self) -> Option<&tls::Settings> {
        let secure = &self.quorum.secure;
        (self.ensemble.is_some() && secure.needs_keys()).then_some(&secure.tls)
    }

    /// Every default and nothing else; without directories and ports it is not usable yet.
    pub(crate) fn blank() -> Config {
        Config {
            config_file: None,
            config_text: String::new(),
            files_read: Vec::new(),
            server_id: None,
            client: ClientConfig::default(),
            auth: AuthConfig::default(),
            znode: ZnodeConfig::default(),
            journal: JournalConfig::default(),
            audit: AuditConfig::default(),
            http: HttpConfig::default(),
            console: ConsoleConfig::default(),
            cores: CoresConfig::default(),
            access: AccessConfig::default(),
            history: ringkeeper_history::Bounds { age_ms: 24 * 3_600_000, bytes: 1024 << 20, forgotten: Vec::new() },
            quorum: QuorumConfig::default(),
            ensemble: None,
            log_level: tracing::Level::INFO,
            warnings: Vec::new(),
            refusals: Vec::new(),
            effective: Vec::new(),
        }
    }
}

impl Request {
    /// A zoo.cfg and nothing else.
    pub fn file(path: impl Into<PathBuf>) -> Request {
        Request { config_file: Some(path.into()), ..Request::default() }
    }

    /// No zoo.cfg: a standalone server on 127.0.0.1:2181.
    pub fn without_file() -> Request {
        let built_in = |key: &str, value: &str| Setting::new(key, value, Place::BuiltIn);
        let defaults = vec![
            built_in("clientPort", "2181"),
            built_in("clientPortAddress", "127.0.0.1"),
            built_in("dataDir", "./ringkeeper-data"),
        ];
        Request { defaults, ..Request::default() }
    }
}
