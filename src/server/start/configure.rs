//! The server's entry point. It opens the keys, loads the data, and runs the server through `serve.rs`.

use std::cell::Cell;
use std::io::{self, Read};
use std::sync::Arc;

use ringkeeper_auth::sasl::Mechanism;
use ringkeeper_auth::tls;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{Config, Placement, rewrite};
use ringkeeper_http::ListWords;
use ringkeeper_machines::replica::{self, BootMedia, EmptyDisk, Epochs, Replica, StartTimes};
use ringkeeper_machines::shard::{self, Pool, Shard};
use ringkeeper_state::journal::{JournalProgress, SegmentId};
use ringkeeper_state::snapshot::{Loaded, SnapshotError};
use ringkeeper_state::tree::TreeRules;
use ringkeeper_sys::gssapi::Acceptor as KerberosAcceptor;
use ringkeeper_sys::{clock, durable, random};
use ringkeeper_wire::base::{Instant, Now, Zxid};

use super::certificates::Certificates;
use super::directories::{DataError, DirectoryState};
use super::ensemble::{client_listeners, peer_setup};
use super::host::{Gauge, Host, user_name};
use super::log::Log;
use super::reload::{Reloader, Source};
use super::serve::{Booted, ServeError, Setup, serve};
use super::settings::{peer_output_bytes_max, replica_settings, shard_settings};
use super::signals::StopSignals;
use super::{history, http, logins};
use crate::clients::accept::ConnectionLimits;
use crate::clients::keyring::Keyring;
use crate::clients::sockets::HandshakeRules;
use crate::disk::audit_log::AuditLog;
use crate::disk::direct_read::StartReader;
use crate::disk::files::DataDirs;
use crate::disk::room::SpaceMeter;
use crate::disk::{dynamic_config, epochs, identity};
use crate::executor::placement::Place;
use crate::housekeeping::Housekeeping;
use crate::listen::IpStack;

/// Runs a standalone server or a member until it is told to stop. The configuration must have been validated, and the
/// placement must fit this machine.
///
/// Errors: [`ServeError`], each saying what to change.
pub fn run_server(config: &Config, plan: &ThreadPlan, source: Source) -> Result<(), ServeError> {
    let placement = &plan.executors;
    let reloader = Reloader::new(source, config, plan)
        .map_err(|error| ServeError::Start(format!("cannot set up signal handling: {error}")))?;
    require_directories(config)?;
    let directory_state = DirectoryState::in_directories(config).map_err(ServeError::Boot)?;
    if !config.audit.is_on {
        return boot_and_serve(config, placement, reloader, &directory_state, None);
    }
    let file = config.journal.data_dir.join("zookeeper_audit.log");
    let audit_log =
        AuditLog::open(&config.audit, &file, user_name()).map_err(|error| ServeError::Start(error.to_string()))?;
    let ended = boot_and_serve(config, placement, reloader, &directory_state, Some(&audit_log));
    audit_log.on_stopped();
    ended
}

/// Opens keys and keytabs, and runs the server. `serve` gets three callbacks: one loads the data, one receives the
/// handles of the state machines, and one runs when clients are first served.
///
/// Before a purge, the replica asks the history thread which old snapshots to keep. If that thread cannot start,
/// `spare_history(false)` turns the question off.
fn boot_and_serve(
    config: &Config,
    placement: &Placement,
    mut reloader: Reloader,
    directory_state: &DirectoryState,
    audit_log: Option<&Arc<AuditLog>>,
) -> Result<(), ServeError> {
    let (shard_count, placer) = (placement.shard_count() as u16, reloader.placer.clone());
    let (config, keyring) = &with_clients_keyring(config)?;
    let clients_keys = keyring.clone().ok();
    reloader.has_clients_keys = keyring.is_ok();
    let members_keys = config.members_tls().map(open_keyring).transpose()?;
    let kerberos = open_logins(config)?;
    let peers = peer_setup(config, members_keys.clone());
    let dirs = DataDirs::new(&config.journal.data_dir, &config.journal.data_log_dir);
    let host_names = peers.as_ref().and_then(|it| it.manners.as_ref()?.host_names.clone());
    let failed_logins = shard::FailedLogins::default();
    let mut gauges = gauges(audit_log.cloned());
    gauges.extend(logins::client_gauges(config, &failed_logins));
    gauges.extend(logins::prepare_tickets(config, &reloader.board));
    let mut host = Host::new(config, &dirs, gauges);
    host.certificates = Certificates::new(clients_keys.iter().chain(&members_keys).cloned());
    let (boot_host, machines, effective) = (host.clone(), reloader.machines.clone(), reloader.effective.clone());
    let (board, bounds, list_words) = (reloader.board.clone(), reloader.history.clone(), ListWords::default());
    let setup = Setup {
        keyring: keyring.clone(),
        kerberos: kerberos.clone(),
        admission: reloader.admission.clone(),
        board: board.clone(),
        audit_log: audit_log.cloned(),
        peers,
        handshake_rules: HandshakeRules::new(config),
        stop_delay_ms: config.client.stop_delay_ms,
        packs_journal: config.journal.pack_journal,
        history_settings: Some(bounds.clone()),
        journal_cpus: placer.journal_cpus(),
        spin_micros: placer.spin_micros.clone(),
        host: Some(host),
        trimmer: super::heap::Trimmer::new(),
        machines: machines.clone(),
        list_words: list_words.clone(),
        ..plain_setup(config, placement.cores.iter().map(Place::of).collect())
    };
    let shard_settings = |shard| shard::Settings {
        failed_logins: failed_logins.clone(),
        ..shard_settings(config, kerberos.as_deref(), shard, shard_count)
    };
    serve(
        setup,
        |dirs, housekeeping, now| {
            // Start threads only now that the stop signals are blocked, so that no thread receives them.
            audit_log.map_or(Ok(()), AuditLog::start).map_err(|error| ServeError::Boot(error.to_string().into()))?;
            let certificates = &boot_host.certificates;
            http::start(config, &machines, &list_words, &effective, &bounds, certificates, housekeeping)?;
            if let Some(keyring) = members_keys.clone().filter(|_| config.quorum.secure.is_on) {
                certificates.start_test_handshakes(keyring, host_names.clone(), machines.clone(), housekeeping);
            }
            // Do not wait until clients are served: a member may need a new certificate to join the quorum.
            clients_keys.iter().for_each(|keyring| keyring.watch(config.client.secure.tls.clone(), housekeeping));
            members_keys.iter().for_each(|keyring| keyring.watch(config.quorum.secure.tls.clone(), housekeeping));
            let read = || boot(dirs, directory_state, config, shard_count, shard_settings, housekeeping, now);
            let mut booted = placer.with_executors_cpus(read).map_err(ServeError::Boot)?;
            if let Err(error) = history::start(config, &machines, &bounds, &board) {
                tracing::warn!(code = "RK1302", %error, "cannot start the history thread: a purge may delete history");
                booted.replica.spare_history(false);
            }
            // Provide the facts for `envi` and `conf` now, because a client may ask before their first refresh.
            booted.replica.on_host(boot_host.facts());
            Ok(booted)
        },
        |housekeeping, replica, shards| {
            machines.connect(replica, shards);
            machines.show_threads(placer.clone());
            placer.clone().start_checks(housekeeping);
            reloader.start(housekeeping);
        },
        |_, _| audit_log.into_iter().for_each(|audit_log| audit_log.on_started()),
    )
}

/// The present rules and the candidate rules.
pub(super) fn access_files(config: &Config) -> [Option<Arc<ringkeeper_state::access::AccessRules>>; 2] {
    [config.access.rules.clone(), config.access.candidate_rules.clone()]
}

/// For a standalone server without keys, and without the threads that would outlive it.
fn plain_setup(config: &Config, places: Vec<Place>) -> Setup {
    Setup {
        spin_micros: places.iter().map(|_| Arc::default()).collect(),
        places,
        listen: Vec::from_iter(client_listeners(config).into_iter().filter_map(|(at, mode)| Some((at?, mode)))),
        stack: IpStack::of(config),
        shows_as_written: ["clientPortAddress", "secureClientPortAddress"].map(|key| config.is_set(key)),
        keyring: Err("this server has no TLS".to_owned()),
        kerberos: None,
        backlog: config.client.listen_backlog.map_or(DEFAULT_BACKLOG, |backlog| backlog as i32),
        keepalive: config.client.tcp_keep_alive,
        http_descriptors: http::descriptors(config),
        admission: Arc::new(ConnectionLimits::new(config)),
        data_dir: config.journal.data_dir.clone(),
        data_log_dir: config.journal.data_log_dir.clone(),
        force_sync: config.journal.force_sync,
        slow_write_ms: config.journal.fsync_warning_threshold_ms,
        engine: config.cores.engine,
        board: Arc::default(),
        audit_log: None,
        peers: None,
        stopper: None,
        handshake_rules: HandshakeRules::default(),
        stop_delay_ms: 0,
        packs_journal: false,
        history_settings: None,
        journal_cpus: None,
        host: None,
        trimmer: None,
        peer_output_bytes_max: peer_output_bytes_max(config),
        machines: Default::default(),
        list_words: Default::default(),
    }
}

/// Runs a server with one executor until a byte comes on `stopper`. It starts no thread that outlives it.
pub(super) fn run_embedded(
    config: &Config,
    stopper: std::os::fd::OwnedFd,
    ready: impl FnOnce(ringkeeper_http::CallSender<Replica, replica::Effects>),
) -> Result<(), ServeError> {
    let (directory_state, calls) = (DirectoryState::in_directories(config).map_err(ServeError::Boot)?, Cell::new(None));
    let setup = plain_setup(config, vec![Place { cpu: None, replica: true, shard: Some(0) }]);
    serve(
        Setup { stopper: Some(StopSignals::from_socket(stopper)), ..setup },
        |dirs, housekeeping, now| {
            // There is no control thread.
            let shard_settings =
                |shard| shard::Settings { delegates_lists: false, ..shard_settings(config, None, shard, 1) };
            let mut booted =
                boot(dirs, &directory_state, config, 1, shard_settings, housekeeping, now).map_err(ServeError::Boot)?;
            // There is no history thread, so the purge must not wait for it.
            booted.replica.spare_history(false);
            booted.replica.on_host(Host::new(config, dirs, Vec::new()).facts());
            Ok(booted)
        },
        |_, replica, _| calls.set(Some(replica)),
        |_, _| ready(calls.take().expect("the machines are connected first")),
    )
}

/// Opens every keytab, to report errors at startup. Returns the acceptor for clients if they use Kerberos.
fn open_logins(config: &Config) -> Result<Option<Arc<KerberosAcceptor>>, ServeError> {
    let kerberos = match config.auth.login.as_ref().map(|login| &login.mechanism) {
        Some(Mechanism::Kerberos(keytab)) => Some(Arc::new(KerberosAcceptor::open(keytab).map_err(ServeError::Login)?)),
        _ => None,
    };
    if let Some(login) = &config.auth.login {
        tracing::info!("{}", login.line());
    }
    if let Some(guard) = &config.quorum.guard {
        guard.keytabs().try_for_each(|keytab| KerberosAcceptor::open(keytab).map(drop)).map_err(ServeError::Login)?;
        tracing::info!("{}", guard.line());
    }
    Ok(kerberos)
}

/// The metrics that only the driver knows.
fn gauges(audit_log: Option<Arc<AuditLog>>) -> Vec<Gauge> {
    let lost = audit_log.map(|audit_log| -> Gauge { Arc::new(move || ("audit_lost", audit_log.lost() as i64)) });
    let dropped: Gauge = Arc::new(|| ("log_lines_dropped", Log::dropped() as i64));
    lost.into_iter().chain([dropped]).collect()
}

fn open_keyring(tls: &tls::Settings) -> Result<Arc<Keyring>, ServeError> {
    Keyring::open(tls).map(Arc::new).map_err(ServeError::Tls)
}

/// Opens the keys for clients, or says why there are none. That stops the start only if a port needs them already.
/// Also returns the configuration with that cause, because only now are the faults of the stores known.
fn with_clients_keyring(config: &Config) -> Result<(Config, Result<Arc<Keyring>, String>), ServeError> {
    let mut config = config.clone();
    let secure = &mut config.client.secure;
    let keyring = if secure.is_on() {
        Ok(open_keyring(&secure.tls)?)
    } else if secure.stands_by {
        let spare = secure.obstacle.clone().map_or_else(|| Keyring::open_spare(&secure.tls).map(Arc::new), Err);
        spare.inspect_err(|why| tracing::warn!(code = "RK3209", "a reconfig could not open a TLS port here: {why}"))
    } else {
        Err("ssl.keyStore.location is not set".to_owned())
    };
    secure.obstacle = keyring.clone().err();
    Ok((config, keyring))
}

/// ZK: FileTxnSnapLog refuses a directory that is missing where it may not create one.
fn require_directories(config: &Config) -> Result<(), ServeError> {
    let journal = &config.journal;
    let missing = [(&journal.data_dir, "dataDir"), (&journal.data_log_dir, "dataLogDir")]
        .into_iter()
        .find(|(directory, _)| !journal.datadir_autocreate && !directory.is_dir());
    match missing {
        None => Ok(()),
        Some((directory, key)) => Err(ServeError::Boot(
            format!(
                "{key} {} does not exist and datadir.autocreate=false: create it, or mount the disk it is on",
                directory.display()
            )
            .into(),
        )),
    }
}

/// Enough for a burst of clients that reconnect at once; Java's own default of 50 makes them time out.
const DEFAULT_BACKLOG: i32 = 1024;

/// Makes the files outside the data durable on which a restart depends, such as zoo.cfg, `myid`, the lists of servers
/// and the secrets. They may be on a file system that the server cannot sync, so a failure does not stop it.
fn sync_configuration(config: &Config) {
    let beside = config.config_file.iter().flat_map(|it| [rewrite::next_file(it), dynamic_config::key_file(it)]);
    for file in config.files_read.iter().cloned().chain(beside) {
        if let Err(error) = durable::sync_existing([file]) {
            tracing::warn!(code = "RK2140", %error, "cannot sync a configuration file; a power failure may lose it");
        }
    }
}

/// Loads the data, and creates the replica and the shards.
fn boot(
    dirs: &DataDirs,
    directory_state: &DirectoryState,
    config: &Config,
    shard_count: u16,
    shard_settings: impl Fn(u16) -> shard::Settings,
    housekeeping: &Housekeeping,
    now: Now,
) -> Result<Booted, DataError> {
    let mut settings = replica_settings(config, shard_count);
    // A member with an empty disk may vote only if it is new. The file `initialize` says that it is. Signs of earlier
    // data override that below.
    if let Some(ensemble) = &mut settings.ensemble
        && dirs.take_initialize()?
    {
        ensemble.empty_disk = EmptyDisk::IsNew;
    }
    // The label records which ensemble the data belongs to. `identity::adopt` checks and rewrites it.
    let label = if config.ensemble.is_some() { dirs.label()? } else { identity::read_for_standalone(dirs)? };
    if let Some(ensemble) = settings.ensemble.as_mut().filter(|_| directory_state.had_data_before()) {
        ensemble.empty_disk = EmptyDisk::IsNotNew;
    }
    // Log what the directories contained, and mark Apache's files as leftovers.
    directory_state.record(housekeeping);
    sync_configuration(config);
    let media = TimedMedia {
        dirs,
        reader: StartReader::new(dirs),
        snapshot_read: Cell::new(false),
        snapshot_loaded_at: Cell::new(None),
    };
    let mut booted = replica::boot(&media, settings, random::seed(), now).map_err(|error| error.to_string())?;
    identity::adopt(dirs, label, &mut booted)?;
    if booted.damaged.is_none() {
        dirs.withdraw_unused_copies();
    }
    booted.replica.on_started(&media.times(now.mono, booted.replayed));
    // Give the replica the free disk space, so that its first segment fits.
    booted.replica.begin_with_room(
        SpaceMeter::new(dirs.clone()).carry_out(Default::default()),
        now,
        &mut booted.effects,
    );
    if booted.replayed > 0 {
        tracing::info!(transactions = booted.replayed, "journal replayed");
    }
    if let Some((segment, offset)) = booted.torn {
        tracing::info!(
            segment = segment.file_name(),
            offset,
            "an unfinished write at the journal's end was truncated; nothing in it was acknowledged"
        );
    }
    warn_of_long_values(&booted.replica, config);
    let applied = booted.replica.last_committed();
    let passwords = super::session_secret::passwords(config, dirs, &mut booted.replica);
    let pool = Pool::default();
    let shards = (0..shard_count)
        .map(|shard| {
            let settings =
                shard::Settings { passwords: passwords.clone(), pool: Some(pool.clone()), ..shard_settings(shard) };
            let mut shard = Shard::new(settings, booted.replica.tree().replicate(), applied, now.mono);
            shard.load_access_rules(access_files(config), config.access.mode, now);
            shard
        })
        .collect();
    Ok(Booted { replica: booted.replica, shards, effects: booted.effects })
}

fn warn_of_long_values(replica: &Replica, config: &Config) {
    let bytes_max = config.client.jute_max_buffer_bytes as usize;
    if let Some(node) = replica.tree().longest_value_above(bytes_max) {
        tracing::warn!(
            code = "RK4009",
            path = node.path(),
            bytes = node.znode().data_len(),
            bytes_max,
            "a value is longer than jute.maxbuffer: it is served, but no client can write such a value here"
        );
    }
}

/// Reads the data directories at startup, and measures how long the snapshot and the journal take to load.
struct TimedMedia<'a> {
    dirs: &'a DataDirs,
    reader: StartReader<'a>,
    snapshot_read: Cell<bool>,
    /// When the first journal segment was wanted, which is when the snapshot was loaded.
    snapshot_loaded_at: Cell<Option<Instant>>,
}

impl TimedMedia<'_> {
    /// To be called when the boot is over.
    fn times(&self, began: Instant, replayed: u64) -> StartTimes {
        let ended = clock::now().mono;
        let snapshot_loaded_at = self.snapshot_loaded_at.get().unwrap_or(ended);
        StartTimes {
            all_ms: ended.millis_since(began),
            snapshot_ms: snapshot_loaded_at.millis_since(began),
            replayed: self.snapshot_read.get().then(|| (replayed, ended.millis_since(snapshot_loaded_at))),
        }
    }
}

impl BootMedia for TimedMedia<'_> {
    fn sync(&self) -> io::Result<()> {
        self.dirs.sync()
    }
    fn load_snapshot(
        &self,
        file: Box<dyn Read>,
        rules: TreeRules,
        extra_znodes: usize,
    ) -> Result<Loaded, SnapshotError> {
        self.dirs.load_snapshot(file, rules, extra_znodes)
    }
    fn snapshots(&self) -> io::Result<Vec<Zxid>> {
        self.dirs.snapshots()
    }
    fn read_snapshot(&self, zxid: Zxid) -> io::Result<Box<dyn Read>> {
        self.snapshot_read.set(true);
        self.reader.read_snapshot(zxid)
    }
    fn segments(&self) -> io::Result<Vec<SegmentId>> {
        self.dirs.segments()
    }
    fn commit_in_history(&self, journal: u64) -> Option<Zxid> {
        self.dirs.commit_in_history(journal)
    }
    fn read_segment(&self, segment: SegmentId, bytes: &mut Vec<u8>) -> io::Result<()> {
        if self.snapshot_loaded_at.get().is_none() {
            self.snapshot_loaded_at.set(Some(clock::now().mono));
        }
        self.reader.read_segment(segment, bytes)
    }
    fn read_segment_at(&self, segment: SegmentId, offset: u64, length: usize, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.dirs.read_segment_at(segment, offset, length, bytes)
    }
    fn epochs(&self) -> io::Result<Epochs> {
        epochs::read_leniently(self.dirs.snapshot_folder())
    }
    fn progress_files(&self) -> io::Result<Vec<JournalProgress>> {
        self.dirs.progress_files()
    }
}
