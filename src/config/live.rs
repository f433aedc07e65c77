//! Reloads the configuration on SIGHUP. *Live* settings take effect at once, and all others at the next start.
//! `live_placement.rs` has the settings for CPUs.
//!
//! A secret is compared like any other setting, and only its key is reported. The server watches key stores, their
//! password files and keytabs by itself, so their contents are not compared here.

use std::collections::BTreeSet;

use ringkeeper_machines::replica::{EnsembleSettings, SnapshotSettings};

use super::draft::without_fallback;
use super::{ClientConfig, Config, EffectiveSetting, NoticeLevel, Nowhere, Place, Request, Setting, access, assemble};

/// The live settings. None of them has to be the same on all members, and none holds a secret.
pub const LIVE_KEYS: &[&str] = &[
    "4lw.commands.whitelist",
    "autopurge.purgeInterval",
    "autopurge.snapRetainCount",
    "connection_throttle_decrease_ratio",
    "connection_throttle_drop_decrease",
    "connection_throttle_drop_increase",
    "connection_throttle_fill_count",
    "connection_throttle_fill_time",
    "connection_throttle_freeze_time",
    "connection_throttle_global_session_weight",
    "connection_throttle_local_session_weight",
    "connection_throttle_renew_session_weight",
    "connection_throttle_tokens",
    "connection_throttle_weight_enabled",
    "enforceQuota",
    "globalOutstandingLimit",
    "largeRequestMaxBytes",
    "maxClientCnxns",
    "maxCnxns",
    "maxSessionTimeout",
    "minSessionTimeout",
    "multiRead.maxOps",
    "multiRead.maxResponseBytes",
    "request_throttle_max_requests",
    "ringkeeper.accessCandidateFile",
    "ringkeeper.accessFile",
    "ringkeeper.accessMode",
    "ringkeeper.clientMemoryMb",
    "ringkeeper.historyForget",
    "ringkeeper.historyHours",
    "ringkeeper.historyMb",
    "ringkeeper.logLevel",
    "ringkeeper.maxClientIdentities",
    "ringkeeper.maxClientWatches",
    "ringkeeper.maxMultiOperations",
    "ringkeeper.maxWatches",
    "ringkeeper.purgeWhenFull",
    "ringkeeper.refuseOversizedWrites",
    "ringkeeper.slowRequestMs",
    "ringkeeper.treeFullError",
    "ringkeeper.treeMemoryMb",
    "snapCount",
    "snapSizeLimitInKb",
    "throttled_op_wait_time",
];

/// These settings need a restart, but live settings depend on them. For example, the default session timeouts are
/// multiples of `tickTime`. A reload uses the values that the server started with.
const RESTART_ONLY_INPUTS: [&str; 2] = ["tickTime", "readonlymode.enabled"];

/// The result of a reload.
#[derive(Debug)]
pub struct Reloaded {
    /// The configuration in effect from now on.
    pub config: Config,
    /// The applied changes, each as `key=value (was value)`.
    pub taken: Vec<String>,
    /// The changed keys that take effect only at the next start.
    pub waiting: Vec<String>,
}

fn is_live(key: &str) -> bool {
    LIVE_KEYS.contains(&key)
}

impl Config {
    /// This configuration with the live settings of `new`.
    ///
    /// Fails if a live setting has an invalid value. A start would fall back to the default, but a running server keeps
    /// its current value.
    pub fn reloaded(&self, new: &Config) -> Result<Reloaded, String> {
        let keys: BTreeSet<&str> = self.effective.iter().chain(&new.effective).map(|it| it.key.as_str()).collect();
        let (taken, mut waiting): (Vec<_>, Vec<_>) =
            keys.into_iter().filter(|key| self.differs(new, key)).partition(|key| is_live(key));
        // Do not report the keys that a reconfig rewrites by itself.
        let had_wildcard = self.ensemble.as_ref().is_some_and(|ensemble| ensemble.own.has_wildcard());
        let lists_tls_port = new.ensemble.as_ref().is_some_and(|ensemble| ensemble.own.secure_client.is_some());
        let is_rewritten = |key| {
            super::rewrite::names_members(key)
                || super::rewrite::PLAIN_PORT_KEYS.contains(&key)
                || lists_tls_port && super::rewrite::TLS_PORT_KEYS.contains(&key)
                || had_wildcard && key == super::rewrite::LISTEN_ON_ALL_IPS_KEY
        };
        waiting.retain(|key| !(self.quorum.reconfig_enabled && is_rewritten(*key)));

        // Build a configuration from the new live settings and the old `RESTART_ONLY_INPUTS`. A warning about a changed
        // setting fails the reload. Unchanged settings get `Place::BuiltIn`, so that their warnings can be recognized
        // and ignored.
        let live = || new.effective.iter().filter(|it| is_live(&it.key));
        let fixed_inputs = self.effective.iter().filter(|it| RESTART_ONLY_INPUTS.contains(&it.key.as_str()));
        let to_override = |it: &EffectiveSetting| {
            let place = it.place.clone()?;
            Some(Setting::new(
                &it.key,
                &it.value,
                if taken.contains(&it.key.as_str()) { place } else { Place::BuiltIn },
            ))
        };
        let request = Request {
            overrides: live().chain(fixed_inputs).filter_map(to_override).collect(),
            ..Request::without_file()
        };
        let live_config = assemble(&request, &Nowhere).map_err(|error| error.to_string())?;
        let mut warnings = live_config.warnings.iter().filter(|notice| notice.level == NoticeLevel::Warning);
        if let Some(warning) = warnings.find(|notice| notice.place != Some(Place::BuiltIn)) {
            return Err(without_fallback(&warning.to_string()).to_owned());
        }
        let mut config = self.with_live(live_config);
        config.copy_effective(new, is_live);
        // The access rules come from a file of their own, and are compared and copied separately.
        let rules = access::reload::take(&mut config, new)?;
        let candidate = access::reload::take_candidate(&mut config, new);
        let taken = taken.iter().map(|key| format!("{key}={} (was {})", new.value(key), self.value(key)));
        Ok(Reloaded {
            config,
            taken: taken.chain(rules).chain(candidate).collect(),
            waiting: waiting.into_iter().map(str::to_owned).collect(),
        })
    }

    /// Whether `snapCount` is unset. The interval between snapshots then grows with the size of the tree.
    pub fn snapshots_by_bytes(&self) -> bool {
        self.journal.snapshots.snap_count == SnapshotSettings::default().snap_count && !self.is_set("snapCount")
    }

    /// The rate at which a stopping member disconnects clients. With TLS the default is lower: the number of handshakes
    /// that one core can sign per second with the slowest common key type.
    pub fn drain_per_second(&self) -> u64 {
        let rate = self.quorum.member.drain_per_second;
        let is_explicit =
            rate != EnsembleSettings::default().drain_per_second || self.is_set("ringkeeper.drainPerSecond");
        if self.client.secure.is_on() && !is_explicit { 200 } else { rate }
    }

    /// Whether the operator has given the setting, even with its default value.
    pub fn is_set(&self, key: &str) -> bool {
        self.effective.iter().any(|it| it.key == key && it.place.is_some())
    }

    pub(super) fn copy_effective(&mut self, new: &Config, is_copied: impl Fn(&str) -> bool) {
        for setting in self.effective.iter_mut().filter(|it| is_copied(&it.key)) {
            if let Some(updated) = new.setting(&setting.key) {
                setting.clone_from(updated);
            }
        }
    }

    fn setting(&self, key: &str) -> Option<&EffectiveSetting> {
        self.effective.iter().find(|setting| setting.key == key)
    }

    /// The value to show.
    pub(super) fn value(&self, key: &str) -> &str {
        self.setting(key).map_or("", |setting| &setting.value)
    }

    pub(super) fn differs(&self, new: &Config, key: &str) -> bool {
        match (self.setting(key), new.setting(key)) {
            (Some(old), Some(new)) => !old.is_same(new),
            // A key such as `superUser.a` is listed only while it is set.
            (old, new) => old.or(new).is_some_and(|it| !it.written.0.is_empty()),
        }
    }

    fn with_live(&self, Config { client, auth, znode, journal, log_level, history, access, .. }: Config) -> Config {
        let mut config = Config { log_level, ..self.clone() };
        config.client = ClientConfig {
            min_session_timeout_ms: client.min_session_timeout_ms,
            max_session_timeout_ms: client.max_session_timeout_ms,
            max_client_cnxns: client.max_client_cnxns,
            max_cnxns: client.max_cnxns,
            global_outstanding_limit: client.global_outstanding_limit,
            large_request_max_bytes: client.large_request_max_bytes,
            connection_throttle: client.connection_throttle,
            local_session_weight: client.local_session_weight,
            request_throttle: client.request_throttle,
            four_letter_words: client.four_letter_words,
            allowance: client.allowance,
            slow_request_ms: client.slow_request_ms,
            refuses_oversized_writes: client.refuses_oversized_writes,
            ..config.client
        };
        config.auth.enforce_quota = auth.enforce_quota;
        config.znode.multi_ops_max = znode.multi_ops_max;
        config.znode.tree_memory_bytes = znode.tree_memory_bytes;
        config.znode.tree_full_error = znode.tree_full_error;
        config.journal.snapshots = journal.snapshots;
        config.journal.purge_when_full = journal.purge_when_full;
        config.history = history;
        config.access.mode = access.mode;
        config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(key: &str, value: &str) -> Option<Config> {
        let overrides = vec![Setting::new(key, value, Place::CommandLine(key.into()))];
        assemble(&Request { overrides, ..Request::without_file() }, &Nowhere).ok()
    }

    #[test]
    fn a_live_key_has_the_effect_that_it_has_at_a_start() {
        let running = Config::default_for_dev();
        // The access files need a file, and have tests of their own.
        for key in LIVE_KEYS.iter().filter(|key| ![access::FILE_KEY, access::CANDIDATE_KEY].contains(key)) {
            let mut tried = ["7000", "0.5", "true", "false", "debug", "mntr", "QuotaExceeded", "/a", "report"]
                .into_iter()
                .filter_map(|value| with(key, value));
            let has_effect = |new: &Config| Config { effective: running.effective.clone(), ..new.clone() } != running;
            let new = tried.find(|new| new.warnings == running.warnings && has_effect(new)).expect(key);
            let reloaded = running.reloaded(&new).unwrap();
            assert_eq!((&reloaded.config, reloaded.taken.len(), reloaded.waiting.len()), (&new, 1, 0), "{key}");
            assert_eq!(new.reloaded(&running).unwrap().config, running, "{key} is taken out again");
        }
    }

    #[test]
    fn a_refused_reload_names_no_default() {
        let why = Config::default_for_dev().reloaded(&with("snapCount", "many").unwrap()).err().unwrap();
        assert!(why.contains("snapCount=many") && !why.contains("instead"), "{why}");
    }

    #[test]
    fn snapshots_go_by_bytes_while_no_count_is_set() {
        let (unset, set) = (Config::default_for_dev(), with("snapCount", "100000").unwrap());
        assert!(unset.snapshots_by_bytes() && !set.snapshots_by_bytes());
        assert!(!unset.reloaded(&set).unwrap().config.snapshots_by_bytes());
        assert!(set.reloaded(&unset).unwrap().config.snapshots_by_bytes());
    }

    #[test]
    fn other_keys_wait_and_nonsense_is_refused() {
        let running = Config::default_for_dev();
        let reloaded = running.reloaded(&with("tickTime", "100").unwrap()).unwrap();
        assert_eq!((&reloaded.config, reloaded.waiting), (&running, vec!["tickTime".to_owned()]));
        assert!(running.reloaded(&with("maxCnxns", "many").unwrap()).unwrap_err().contains("maxCnxns"));
    }
}
