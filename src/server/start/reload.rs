//! Handles SIGHUP. A task rereads the configuration and passes the reloadable settings to the replica and the shards,
//! so no executor waits for a file. Between two signals, the task watches for edits that are not in force.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{Config, NoticeLevel, Reloaded, Request, access};
use ringkeeper_console::Effective;
use ringkeeper_http::{HistoryBounds, Machines, Unanswered};
use tokio::io::AsyncReadExt;

use super::affinity::Placer;
use super::configure::access_files;
use super::drift::{Differences, Drift};
use super::host::Board;
use super::kerberos_files;
use super::settings::{replica_settings, shard_settings};
use super::signals::{ReloadSignal, SIGNAL_BYTES};
use crate::clients::accept::ConnectionLimits;
use crate::housekeeping::{Housekeeping, Workers};

/// How often the files are compared with the configuration in force.
const COMPARE_EVERY: Duration = Duration::from_secs(3);

/// Where a reload gets the configuration from.
pub struct Source {
    /// The sources of the configuration at the start.
    pub request: Request,
    /// Called with each new configuration, for settings that are not the server's own: the level of the log.
    pub on_taken: fn(&Config),
}

pub(crate) struct Reloader {
    reload_signal: ReloadSignal,
    source: Source,
    running: Config,
    shard_count: u16,
    drift: Drift,
    /// How the files differed at the last comparison.
    of_settings: Differences,
    of_kerberos: Differences,
    pub(super) placer: Arc<Placer>,
    /// The server has loaded keys for its clients. Their keyring then reports faults of the stores.
    pub(super) has_clients_keys: bool,
    /// Runs calls on the replica and the shards.
    pub machines: Machines,
    pub admission: Arc<ConnectionLimits>,
    /// The current settings, as the console shows them.
    pub effective: Effective,
    pub history: HistoryBounds,
    /// The source of the answer to `conf`.
    pub board: Arc<Board>,
}

impl Reloader {
    /// Blocks SIGHUP, so it must be called before any other thread exists.
    pub(crate) fn new(source: Source, config: &Config, plan: &ThreadPlan) -> io::Result<Reloader> {
        Ok(Reloader {
            reload_signal: ReloadSignal::take()?,
            source,
            running: config.clone(),
            shard_count: plan.executors.shard_count() as u16,
            drift: Drift::default(),
            of_settings: Differences::default(),
            of_kerberos: Differences::default(),
            placer: Placer::new(config, plan),
            has_clients_keys: false,
            machines: Machines::default(),
            admission: Arc::new(ConnectionLimits::new(config)),
            effective: Effective::of(config),
            history: Arc::new(config.history.clone().into()),
            board: Arc::default(),
        })
    }

    /// Starts the task. A signal that came during the start is taken now.
    pub(crate) fn start(self, housekeeping: &Housekeeping) {
        housekeeping.spawn(|workers| async move {
            let Err(error) = self.run(workers).await;
            tracing::warn!(code = "RK6020", %error, "cannot wait for SIGHUP: it is ignored");
        });
    }

    async fn run(mut self, workers: Workers) -> io::Result<Infallible> {
        let mut signals = self.reload_signal.stream()?;
        loop {
            if let Ok(signalled) = tokio::time::timeout(COMPARE_EVERY, signals.read(&mut [0; SIGNAL_BYTES])).await {
                signalled?;
                let read;
                (read, self) = workers.run(move || (self.read(), self)).await;
                self.reload(read).await;
                self.drift = Drift::default();
            }
            ((), self) = workers.run(move || (self.compare_files(), self)).await;
        }
    }

    fn compare_files(&mut self) {
        let reloaded = |new: &Config| Ok(self.placer.reloaded(&self.running, new)?.0);
        if let Some(found) = self.drift.check(&self.source.request, &self.effective, self.has_clients_keys, reloaded) {
            self.of_settings = found;
        }
        let earlier = std::mem::replace(&mut self.of_kerberos, kerberos_files::differences(&self.running));
        let Reloader { of_settings, of_kerberos, .. } = &*self;
        for difference in of_kerberos.sentences.iter().filter(|it| !earlier.sentences.contains(it)) {
            tracing::warn!(code = "RK6022", "{difference}");
        }
        self.board.set_differences(Differences {
            sentences: [&of_settings.sentences[..], &of_kerberos.sentences].concat(),
            would_not_start: of_settings.would_not_start || of_kerberos.would_not_start,
        });
    }

    async fn reload(&mut self, read: Result<(Reloaded, Option<ThreadPlan>), String>) {
        // Of the changed settings, `taken` apply now, and `waiting` need a restart.
        let (Reloaded { config, taken, waiting }, plan) = match read {
            Ok(reloaded) => reloaded,
            Err(why) => return tracing::error!(code = "RK6020", "SIGHUP: all settings stay as they are: {why}"),
        };
        // Some cores may have the new settings already, so there is no way back.
        while let Err(why) = self.apply(&config).await {
            tracing::warn!(code = "RK6020", "SIGHUP: {why}; trying again");
        }
        plan.into_iter().for_each(|plan| self.placer.apply_reload(&config, plan));
        if !waiting.is_empty() {
            tracing::warn!(code = "RK6021", "SIGHUP: these need a restart: {}", waiting.join(", "));
        }
        (self.source.on_taken)(&config);
        let nothing = if waiting.is_empty() { "nothing new" } else { "no change is in force yet" };
        tracing::info!("settings reloaded: {}", if taken.is_empty() { nothing.into() } else { taken.join(", ") });
        self.running = config;
    }

    fn read(&self) -> Result<(Reloaded, Option<ThreadPlan>), String> {
        kerberos_files::refresh(&self.running);
        let new = Config::load(&self.source.request).map_err(|error| error.to_string())?;
        let reloaded = self.placer.reloaded(&self.running, &new)?;
        let is_known = |text: &str| self.running.warnings.iter().any(|notice| notice.text == text);
        for notice in new.warnings.iter().filter(|it| it.level == NoticeLevel::Warning && !is_known(&it.text)) {
            tracing::warn!(code = "RK6021", "SIGHUP: {notice}");
        }
        if let Some(lost) = access::lost_protection(&self.running, &new) {
            tracing::warn!(code = "RK4011", "SIGHUP: {lost}");
        }
        Ok(reloaded)
    }

    async fn apply(&self, config: &Config) -> Result<(), Unanswered> {
        // `retune` takes only the reloadable fields, so the Kerberos acceptor and the shard number do not matter.
        let settings = shard_settings(config, None, 0, self.shard_count);
        self.machines.shards(move |shard, now, _| shard.retune(settings, now.mono)).await?;
        let (rules, mode) = (access_files(config), config.access.mode);
        self.machines.shards(move |shard, now, _| shard.load_access_rules(rules, mode, now)).await?;
        let settings = replica_settings(config, self.shard_count);
        self.machines.replica(move |replica, now, _| replica.apply_settings(settings, now)).await?;
        self.admission.apply_reload(config);
        self.board.apply_reload(config);
        self.history.lock().expect("no holder panics").clone_from(&config.history);
        self.effective.apply_reload(config);
        Ok(())
    }
}
