//! Runs a server: locks the data directories, binds the ports, loads the data, starts the executors, and stops them in
//! order when a signal arrives.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use ringkeeper_config::{CpuSet, EnginePreference};
use ringkeeper_http::{CallSender, ListWords, Machines};
use ringkeeper_machines::replica::{self, GuardSettings, PeerPort, Replica};
use ringkeeper_machines::shard::{self, Shard};
use ringkeeper_sys::clock;
use ringkeeper_sys::gssapi::Acceptor as KerberosAcceptor;
use ringkeeper_wire::base::{Now, Throttle, limits};
use rustix::event::{EventfdFlags, eventfd};

use super::descriptors;
use super::directories::DataError;
use super::heap::Trimmer;
use super::host::{Board, Host};
use super::signals::{StopSignals, Woken};
use crate::clients::accept::{Acceptor, Arrival, ClientListener, ConnectionLimits, Load, TlsMode};
use crate::clients::keyring::Keyring;
use crate::clients::sockets::{ClientSockets, HandshakeRules};
use crate::disk::audit_log::AuditLog;
use crate::disk::bulk::BulkTasks;
use crate::disk::effects::{DiskPort, DiskSettings};
use crate::disk::epochs;
use crate::disk::files::{DataDirs, Lock, LockError};
use crate::disk::loss_monitor::LossMonitor;
use crate::disk::ranges::{self, JournalReader};
use crate::disk::room::{RETRY_PAUSE, is_out_of_space};
use crate::disk::writer_log;
use crate::executor::backend::IoBackend;
use crate::executor::calls::MachineCalls;
use crate::executor::driver::{Driver, ReplicaSide, ShardMail, ShardSide};
use crate::executor::kerberos;
use crate::executor::mailbox::{Route, mailbox};
use crate::executor::meter::Meter;
use crate::executor::placement::{self, Place};
use crate::executor::queues::News;
use crate::executor::stop::{HaltReason, Phase, Stop};
use crate::executor::wake::Wake;
use crate::housekeeping::Housekeeping;
use crate::listen::IpStack;
use crate::peers::{
    self, Allowed, Allowlist, BindError, PeerListen, PeerTlsSettings, Peers, RETRY_PAUSE_MS, TlsHandshaker, Unbound,
    bind_all,
};

/// The settings for the server's threads, sockets and files.
pub(super) struct Setup {
    /// The executors. Exactly one hosts the replica. Shards are numbered from 0 without gaps, each on one executor.
    pub places: Vec<Place>,
    /// Client addresses, and the TLS mode of each; port 0 takes a free one.
    pub listen: Vec<(SocketAddr, TlsMode)>,
    pub stack: IpStack,
    /// For the plaintext and the TLS port: the operator has set its address. The log then repeats that address, because
    /// scripts wait for it.
    pub shows_as_written: [bool; 2],
    /// The keys for clients' TLS, or why no port can have TLS.
    pub keyring: Result<Arc<Keyring>, String>,
    /// Authenticates clients that come with Kerberos; `None` where none do.
    pub kerberos: Option<Arc<KerberosAcceptor>>,
    pub backlog: i32,
    pub keepalive: bool,
    /// Descriptors that clients must leave to the control thread.
    pub http_descriptors: usize,
    pub admission: Arc<ConnectionLimits>,
    pub data_dir: PathBuf,
    pub data_log_dir: PathBuf,
    pub force_sync: bool,
    /// `fsync.warningthresholdms`.
    pub slow_write_ms: u64,
    /// For each executor, how long it looks for news before it sleeps.
    pub spin_micros: Vec<Arc<AtomicU64>>,
    pub engine: EnginePreference,
    /// Passes facts about the host to the replica.
    pub board: Arc<Board>,
    /// `None`: there is no audit log.
    pub audit_log: Option<Arc<AuditLog>>,
    /// `None`: there are no other members.
    pub peers: Option<PeerSetup>,
    /// Replaces the stop signals for a server embedded in another program. Such a server unlocks its directories when
    /// it stops.
    pub stopper: Option<StopSignals>,
    pub handshake_rules: HandshakeRules,
    pub stop_delay_ms: i64,
    pub packs_journal: bool,
    pub history_settings: Option<ringkeeper_http::HistoryBounds>,
    pub journal_cpus: Option<CpuSet>,
    /// The source of the host facts that are published periodically on `board`.
    pub host: Option<Host>,
    /// Returns free heap memory to the kernel.
    pub trimmer: Option<Trimmer>,
    /// The limit on the queued output for another member.
    pub peer_output_bytes_max: usize,
    /// Receives the load of each executor.
    pub machines: Machines,
    /// Passes four-letter words with long listings to the control (HTTP) thread.
    pub list_words: ListWords,
}

/// How a member of an ensemble is reached by the others.
pub(crate) struct PeerSetup {
    pub listen: Vec<PeerListen>,
    /// `None`: the listeners never change, nor does the list of servers.
    pub moving: Option<peers::RebindSetup>,
    /// The attempts to bind each port; 0 = forever (`electionPortBindRetry`).
    pub bind_attempts: u32,
    /// SO_KEEPALIVE on connections between members (`tcpKeepAlive`).
    pub keepalive: bool,
    /// From where members may connect.
    pub callers: Allowed,
    /// The list of servers at the start.
    pub servers: Vec<ringkeeper_zab::Member>,
    /// The file that says whether this one of two voters may go on without the other (`oraclePath`).
    pub oracle: Option<PathBuf>,
    /// The settings for SASL between members.
    pub guard: Option<GuardSettings>,
    /// The settings for TLS between members, if it is enabled.
    pub manners: Option<PeerTlsSettings>,
}

/// The state machines after the data has been loaded.
pub(super) struct Booted {
    pub replica: Replica,
    /// In the order of their numbers.
    pub shards: Vec<Shard>,
    /// The replica's first effects.
    pub effects: replica::Effects,
}

/// Why a server did not start, or did not go on.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("cannot listen on {address}: {}", why_not_listening(.error))]
    Listen { address: SocketAddr, error: io::Error },
    /// A port for the other members cannot be bound.
    #[error(
        "cannot listen on {}:{} for other members: {}; this server's own server.N line must name an address of this \
         machine and ports that are free (or set quorumListenOnAllIPs=true)",
        .0.listen.host.as_deref().unwrap_or("*"), .0.listen.number, .0.error
    )]
    PeerListen(Unbound),
    /// An HTTP port that the operator has asked for cannot be bound.
    #[error("{0}")]
    Http(String),
    #[error("{0}")]
    Lock(LockError),
    /// A key or a certificate cannot be loaded; the text names the file and the setting.
    #[error("{0}")]
    Tls(String),
    /// Clients could not log in; the text names what is missing.
    #[error("{0}")]
    Login(String),
    #[error("{}", .0.message)]
    Boot(DataError),
    /// An executor could not start.
    #[error("{0}")]
    Start(String),
    /// The server stopped itself: its disk failed.
    #[error("the server stopped: {0}")]
    Halted(String),
    /// The server stopped itself: its files vanished.
    #[error("the server stopped: {0}")]
    DataLost(String),
    /// The orderly stop hung; whatever was acknowledged is on disk.
    #[error("the orderly stop took longer than {} s and was aborted", STOP_TIMEOUT_MS / 1000)]
    StopTimedOut,
    /// A second signal during the orderly stop; whatever was acknowledged is on disk.
    #[error("a second signal aborted the orderly stop; whatever was acknowledged is on disk")]
    StopInterrupted,
}

impl From<HaltReason> for ServeError {
    fn from(reason: HaltReason) -> ServeError {
        match reason {
            HaltReason::Failure(why) => ServeError::Halted(why),
            HaltReason::DataLost(why) => ServeError::DataLost(why),
        }
    }
}

impl ServeError {
    /// The code that the manual explains.
    pub fn code(&self) -> &'static str {
        match self {
            ServeError::Listen { .. } => "RK1101",
            ServeError::Http(_) => "RK5001",
            ServeError::PeerListen(_) => "RK1102",
            ServeError::Tls(_) => "RK1201",
            ServeError::Login(_) => "RK1204",
            ServeError::Start(_) => "RK1303",
            ServeError::StopTimedOut | ServeError::StopInterrupted => "RK1304",
            ServeError::Lock(_) => "RK2001",
            ServeError::Boot(error) => error.code.unwrap_or("RK2002"),
            ServeError::DataLost(_) => "RK2012",
            ServeError::Halted(_) => "RK2003",
        }
    }

    /// The exit code, as in Apache (parity PX-01): 3 for an unusable data directory, 4 for an HTTP port, and 14 for a
    /// port for members (CF-52). TLS and login errors give 2, and other errors 1, never 0 (UB-19).
    pub fn exit_code(&self) -> u8 {
        match self {
            ServeError::Lock(_) | ServeError::Boot(_) => 3,
            ServeError::Http(_) => 4,
            ServeError::PeerListen(_) => 14,
            ServeError::Tls(_) | ServeError::Login(_) => 2,
            _ => 1,
        }
    }
}

fn why_not_listening(error: &io::Error) -> String {
    let why = match error.kind() {
        io::ErrorKind::AddrInUse => "another program listens there (clientPort, clientPortAddress)",
        io::ErrorKind::AddrNotAvailable => "this machine does not have that address (clientPortAddress)",
        io::ErrorKind::PermissionDenied => "ports below 1024 need CAP_NET_BIND_SERVICE",
        _ => return error.to_string(),
    };
    why.to_owned()
}

/// An orderly stop that takes longer is hung (a disk that does not answer).
const STOP_TIMEOUT_MS: u64 = 15_000;

/// After `STOP_TIMEOUT_MS`, the executors get this much time to close their sockets.
const ABANDON_TIMEOUT_MS: u64 = 1_000;

/// Runs a server until SIGINT, SIGTERM or a fault. Call it from the first thread, before any other exists. The
/// directories stay locked until the process ends.
///
/// - `boot` loads the data and creates the state machines.
/// - `connect` receives the handles for running calls on them.
/// - `ready` receives the bound addresses and the I/O backend, once clients are served.
pub(super) fn serve(
    mut setup: Setup,
    boot: impl FnOnce(&DataDirs, &Housekeeping, Now) -> Result<Booted, ServeError>,
    connect: impl FnOnce(&Housekeeping, CallSender<Replica, replica::Effects>, Vec<CallSender<Shard, shard::Effects>>),
    ready: impl FnOnce(&[(SocketAddr, TlsMode)], &IoBackend),
) -> Result<(), ServeError> {
    let is_embedded = setup.stopper.is_some();
    let signals = setup.stopper.take().map_or_else(StopSignals::take, Ok);
    let signals = signals.map_err(|error| ServeError::Start(format!("cannot set up signal handling: {error}")))?;
    let descriptors = descriptors::make_room();
    let dirs = DataDirs::new(&setup.data_dir, &setup.data_log_dir);
    let Some(lock) = lock_directories(&dirs, &signals)? else { return Ok(()) };
    let cannot_start = |error: io::Error| ServeError::Start(error.to_string());
    let monitor = LossMonitor::new(&dirs).map_err(cannot_start)?;
    let listeners = bind_for_clients(&setup)?;
    let addresses: Vec<(SocketAddr, TlsMode)> =
        listeners.iter().filter_map(|(listener, tls_mode)| Some((listener.local_addr().ok()?, *tls_mode))).collect();
    let Some(peer_listeners) = bind_for_peers(&setup, &signals)? else { return Ok(()) };
    if !setup.force_sync && !is_embedded {
        tracing::warn!(
            code = "RK2107",
            "forceSync=no: writes are acknowledged without fsync, and a power failure may lose them"
        );
    }
    let housekeeping = Housekeeping::start().map_err(cannot_start)?;
    let mut booted = boot(&dirs, &housekeeping, clock::now())?;
    let writer_log = setup.history_settings.take().map(|it| writer_log::start(&mut booted.replica, &dirs, it));
    let writer_log = writer_log.transpose().map_err(cannot_start)?;
    // Do not unlock the directories when this function returns, because another thread may still be writing. The kernel
    // releases the lock when the process exits.
    let lock = std::mem::ManuallyDrop::new(Arc::new(lock));
    let slow_write = Duration::from_millis(setup.slow_write_ms);
    let disk = DiskSettings {
        dirs,
        force_sync: setup.force_sync,
        slow_write,
        open_segment: monitor.open_segment(),
        read_throttle: setup.board.read_throttle.clone(),
        packs: setup.packs_journal,
        journal_cpus: setup.journal_cpus.take(),
    };
    let listeners = (listeners, peer_listeners);
    let mut plan =
        Plan::build(&setup, booted, listeners, disk, &lock, descriptors, &housekeeping).map_err(cannot_start)?;
    plan.assignments.iter_mut().flat_map(|it| &mut it.replica).for_each(|it| it.writer_log.clone_from(&writer_log));
    let stop = plan.stop.clone();
    let monitor_handle = monitor.start(stop.clone()).map_err(cannot_start)?;
    connect_calls(&plan, |replica, shards| connect(&housekeeping, replica, shards));
    setup.machines.show_loads(plan.assignments.iter().map(|it| it.meter.published()).collect());
    let (threads, backend) = plan.start()?;
    let (host, trimmer) = (setup.host.take(), setup.trimmer.take());
    let ended = wait_for_end(&signals, &stop, setup.stop_delay_ms, trimmer, || {
        log_banner(&setup, &addresses, &backend);
        ready(&addresses, &backend);
        if let Some(mut host) = host {
            // Complete the facts for `envi` and `conf`. The monitor's thread then refreshes them periodically.
            host.set_ways(&backend);
            addresses.iter().for_each(|(address, tls_mode)| host.set_port(*tls_mode, address.port()));
            monitor_handle.add_periodic_task(host.publisher(setup.board.clone()));
        }
    });
    if matches!(ended, Err(ServeError::StopTimedOut | ServeError::StopInterrupted)) {
        abandon(&stop, &threads);
        return ended;
    }
    for thread in threads {
        let _ = thread.join();
    }
    writer_log.iter().for_each(|log| log.finish());
    monitor_handle.finish();
    if is_embedded {
        unlock(std::mem::ManuallyDrop::into_inner(lock));
    }
    // The monitor's last check may have found the cause of a halt.
    stop.halt_reason().map_or(ended, |halt| Err(halt.into())).inspect(|()| tracing::info!("stopped"))
}

/// Hands out the senders of calls to the replica and to each shard.
fn connect_calls(
    plan: &Plan,
    connect: impl FnOnce(CallSender<Replica, replica::Effects>, Vec<CallSender<Shard, shard::Effects>>),
) {
    let replica = plan
        .assignments
        .iter()
        .find_map(|assignment| assignment.replica.as_ref())
        .expect("one place hosts the replica");
    let shards = plan.assignments.iter().filter_map(|assignment| assignment.shard.as_ref());
    connect(replica.calls.sender(), shards.map(|shard| shard.calls.sender()).collect());
}

/// Locks the data directories. If the disk is too full to create them, waits for space. Returns `None` on a stop
/// signal.
fn lock_directories(dirs: &DataDirs, signals: &StopSignals) -> Result<Option<Lock>, ServeError> {
    // `wait` needs a second descriptor. This one never becomes readable.
    let never_ready = eventfd(0, EventfdFlags::CLOEXEC).map_err(|error| ServeError::Start(error.to_string()))?;
    let mut log_throttle = Throttle::new(1, 10_000);
    loop {
        let path = match dirs.lock() {
            Err(LockError::Io { path, error }) if is_out_of_space(&error) => path,
            taken => return taken.map(Some).map_err(ServeError::Lock),
        };
        if log_throttle.allow(clock::now().mono).is_some() {
            let file = path.display();
            tracing::error!(
                code = "RK2112",
                %file,
                "the disk is full: free some space, and the server starts by itself"
            );
        }
        if !matches!(signals.wait(&never_ready, Some(RETRY_PAUSE.as_millis() as i64)), Ok(Woken::TimedOut)) {
            return Ok(None);
        }
    }
}

/// Ends the executors without a wait for the disk. They close their sockets, which the kernel would keep open for as
/// long as any thread of the process hangs.
fn abandon(stop: &Stop, threads: &[JoinHandle<()>]) {
    stop.enter(Phase::Halted);
    let since = clock::now().mono;
    while !threads.iter().all(JoinHandle::is_finished) && clock::now().mono.millis_since(since) < ABANDON_TIMEOUT_MS {
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn bind_for_clients(setup: &Setup) -> Result<Vec<ClientListener>, ServeError> {
    let bind = |&(address, tls_mode): &(SocketAddr, TlsMode)| {
        let listener = setup.stack.listen(address, setup.backlog, setup.keepalive.into());
        Ok((listener.map_err(|error| ServeError::Listen { address, error })?, tls_mode))
    };
    setup.listen.iter().map(bind).collect()
}

/// Unlocks the directories of an embedded server. Each disk task holds a clone of `lock`, so this waits up to
/// `STOP_TIMEOUT_MS` for the tasks to exit.
fn unlock(lock: Arc<Lock>) {
    let since = clock::mono();
    while Arc::strong_count(&lock) > 1 && clock::mono().millis_since(since) < STOP_TIMEOUT_MS {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Binds the ports for other members; `None` when a signal came first.
fn bind_for_peers(setup: &Setup, signals: &StopSignals) -> Result<Option<PeerListeners>, ServeError> {
    let Some(peers) = &setup.peers else { return Ok(Some(Vec::new())) };
    let never_ready = eventfd(0, EventfdFlags::CLOEXEC).map_err(|error| ServeError::Start(error.to_string()))?;
    let pause = || matches!(signals.wait(&never_ready, Some(RETRY_PAUSE_MS)), Ok(Woken::TimedOut));
    match bind_all(&peers.listen, setup.stack, peers.bind_attempts, pause) {
        Ok(peer_listeners) => {
            for (port, listener) in &peer_listeners {
                if let Ok(address) = listener.local_addr() {
                    tracing::info!("listening for members on {address} ({port})");
                }
            }
            Ok(Some(peer_listeners))
        }
        Err(BindError::Interrupted) => Ok(None),
        Err(BindError::Failed(unbound)) => Err(ServeError::PeerListen(unbound)),
    }
}

/// Waits until the server has stopped. Calls `on_serving` once if the server gets as far as serving clients.
fn wait_for_end(
    signals: &StopSignals,
    stop: &Stop,
    delay_ms: i64,
    mut trimmer: Option<Trimmer>,
    on_serving: impl FnOnce(),
) -> Result<(), ServeError> {
    let failed = |error: io::Error| ServeError::Halted(format!("cannot wait for signals: {error}"));
    let mut on_serving = Some(on_serving);
    while !stop.has_ended() {
        let pause_ms = trimmer.as_mut().map(|it| it.trim_if_needed() as i64);
        if signals.wait(&stop.bell, pause_ms).map_err(failed)? == Woken::Signal {
            // `on_serving` is `None` once clients are served. Before that, a delay would help nobody.
            if delay_ms > 0 && on_serving.is_none() {
                tracing::info!(delay_ms, "told to stop; serving until ringkeeper.stopDelayMs is over");
                signals.wait(&stop.bell, Some(delay_ms)).map_err(failed)?;
            }
            tracing::info!("stopping: refusing new connections, and finishing pending writes");
            // A running member first hands over its leadership and clients (`Leaving`). `Quiescing` finishes the
            // writes.
            stop.enter(if stop.phase() == Phase::Running { Phase::Leaving } else { Phase::Quiescing });
            wait_for_executors(signals, stop)?;
            break;
        }
        stop.clear_bell();
        if stop.phase() == Phase::Running
            && let Some(on_serving) = on_serving.take()
        {
            on_serving();
        }
    }
    Ok(())
}

/// Waits until the last executor has ended, [`STOP_TIMEOUT_MS`] has passed, or a second signal arrives.
fn wait_for_executors(signals: &StopSignals, stop: &Stop) -> Result<(), ServeError> {
    let failed = |error: io::Error| ServeError::Halted(format!("cannot wait for signals: {error}"));
    let since = clock::now().mono;
    while !stop.has_ended() {
        let left_ms = STOP_TIMEOUT_MS.saturating_sub(clock::now().mono.millis_since(since));
        match signals.wait(&stop.bell, Some(left_ms as i64)).map_err(failed)? {
            Woken::Other => stop.clear_bell(),
            Woken::Signal => return Err(ServeError::StopInterrupted),
            Woken::TimedOut => return Err(ServeError::StopTimedOut),
        }
    }
    Ok(())
}

fn log_banner(setup: &Setup, addresses: &[(SocketAddr, TlsMode)], backend: &IoBackend) {
    let shown = |((bound, tls_mode), (written, _)): (&(SocketAddr, TlsMode), &(SocketAddr, TlsMode))| {
        let ip = if setup.shows_as_written[usize::from(*tls_mode == TlsMode::Tls)] { written.ip() } else { bound.ip() };
        tls_mode.describe(SocketAddr::new(ip, bound.port()))
    };
    let addresses = addresses.iter().zip(&setup.listen).map(shown).collect::<Vec<_>>().join(", ");
    let places = setup.places.iter().map(Place::name).collect::<Vec<_>>().join(" ");
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        data = %setup.data_dir.display(),
        cores = %places,
        engine = backend.engine,
        host = backend.host,
        "serving clients on {addresses}"
    );
    if let Some(advice) = backend.advice() {
        tracing::info!("{advice}");
    }
}

/// The state machines and mailboxes, assigned to executors before their threads start.
struct Plan {
    stop: Arc<Stop>,
    assignments: Vec<Assignment>,
    initial_effects: replica::Effects,
}

/// The listeners for other members.
type PeerListeners = Vec<(PeerPort, TcpListener)>;

/// Starts what only a member has: connections to the others, and a reader of the journal for them.
fn join_ensemble(
    setup: &Setup,
    (peer_listeners, client_listeners): (PeerListeners, peers::Rebound),
    wake: &Arc<Wake>,
    dirs: &DataDirs,
    bulk: &mut BulkTasks,
    housekeeping: &Housekeeping,
) -> io::Result<Option<(Peers, JournalReader)>> {
    let (backlog, keepalive, stack) = (setup.backlog, setup.keepalive.into(), setup.stack);
    let options = peers::ClientOptions { backlog, keepalive, keyring: setup.keyring.clone() };
    let tickets = setup.board.tickets.get().cloned();
    let Some(setup) = &setup.peers else { return Ok(None) };
    let start = |it| {
        let (clients, lookup) = ((options, client_listeners), peers::resolve::system);
        peers::Rebinder::start(it, &peer_listeners, stack, clients, wake.clone(), lookup, housekeeping)
    };
    let rebinder = setup.moving.clone().map(start).transpose()?;
    let oracle = setup.oracle.clone().map(|path| peers::oracle::start(path, wake.clone())).transpose()?;
    let handshaker = setup.manners.clone().map(|tls| TlsHandshaker::start(tls, wake.clone(), housekeeping));
    let mut allowlist = Allowlist::new(setup.callers.clone());
    allowlist.list(setup.servers.clone());
    let peers = Peers::new(
        peer_listeners,
        peers::resolve::start(wake.clone(), peers::resolve::system, housekeeping),
        allowlist,
        handshaker,
        epochs::start(dirs.snapshot_folder().to_path_buf(), wake.clone())?,
        oracle,
        setup.keepalive.into(),
    )
    .with_local_users(peers::LocalUsers::read())
    .with_rebinder(rebinder)
    .with_sasl(setup.guard.as_ref().map(|settings| peers::SaslGuard::start(settings, tickets, wake)).transpose()?);
    Ok(Some((peers, ranges::add(bulk, dirs.clone(), wake.clone()))))
}

/// The parts that move to one executor's thread.
struct Assignment {
    place: Place,
    shard: Option<ShardSide>,
    replica: Option<ReplicaSide>,
    wake: Arc<Wake>,
    spin_micros: Arc<AtomicU64>,
    engine: EnginePreference,
    meter: Meter,
}

impl Assignment {
    fn empty(index: usize, wake: Arc<Wake>, setup: &Setup) -> Assignment {
        let (place, spin_micros) = (setup.places[index], setup.spin_micros[index].clone());
        Assignment {
            place,
            shard: None,
            replica: None,
            wake,
            spin_micros,
            engine: setup.engine,
            meter: Meter::new(&place),
        }
    }
}

impl Plan {
    /// Connects each shard to the replica and to the acceptor, which runs beside shard 0. Parts on different executors
    /// get mailboxes. Also starts the helper threads and the background (`bulk`) disk tasks.
    ///
    /// `replica_at` and `shard_at[shard]` are indexes of executors. `client_listeners` brings the acceptor a new
    /// listener when a client port moves.
    fn build(
        setup: &Setup,
        booted: Booted,
        (listeners, peer_listeners): (Vec<ClientListener>, PeerListeners),
        disk: DiskSettings,
        lock: &Arc<Lock>,
        descriptors: u64,
        housekeeping: &Housekeeping,
    ) -> io::Result<Plan> {
        let places = &setup.places;
        let shard_count = booted.shards.len();
        let (replica_at, shard_at) = executor_indexes(places, shard_count);
        let wakes = places.iter().map(|_| Wake::new()).collect::<io::Result<Vec<_>>>()?;
        let stop = Stop::new(wakes.clone(), shard_count)?;
        let loads: Vec<Arc<Load>> = shard_at.iter().map(|_| Arc::new(Load::new(descriptors, shard_at.len()))).collect();

        let mut assignments: Vec<Assignment> =
            wakes.iter().enumerate().map(|(index, wake)| Assignment::empty(index, wake.clone(), setup)).collect();
        let (mut from_shards, mut to_shards) = (Vec::new(), Vec::new());
        let mut routes = Vec::new();
        for (shard, machine) in booted.shards.into_iter().enumerate() {
            let index = shard_at[shard];
            let (to_replica, from_replica) = if index == replica_at {
                to_shards.push(Route::Local);
                (Route::Local, None)
            } else {
                let (up, up_inbox) = mailbox(limits::MAILBOX_MESSAGES, &wakes[index], &wakes[replica_at]);
                let (down, down_inbox) = mailbox(limits::MAILBOX_MESSAGES, &wakes[replica_at], &wakes[index]);
                from_shards.push(up_inbox);
                to_shards.push(Route::Remote(down));
                (Route::Remote(up), Some(down_inbox))
            };
            let arrivals = if index == shard_at[0] {
                routes.push(Route::Local);
                None
            } else {
                let (out, end) = mailbox::<Arrival>(limits::MAILBOX_MESSAGES, &wakes[shard_at[0]], &wakes[index]);
                routes.push(Route::Remote(out));
                Some(end)
            };
            let acceptor_side = setup.kerberos.clone().map(kerberos::Side::Accepts);
            assignments[index].shard = Some(ShardSide {
                machine,
                calls: MachineCalls::new(&wakes[index]),
                sockets: client_sockets(setup, loads[shard].clone())?,
                arrivals,
                acceptor: None,
                to_replica,
                from_replica,
                logins: acceptor_side.map(|side| kerberos::start(side, wakes[index].clone())).transpose()?,
                audit_log: setup.audit_log.clone(),
                list_words: setup.list_words.clone(),
            });
        }
        let client_listeners = Arc::new(News::new(wakes[shard_at[0]].clone()));
        let mut acceptor =
            Acceptor::new((listeners, client_listeners.clone()), routes, loads, setup.admission.clone(), descriptors)?;
        acceptor.reserve_descriptors(own_descriptors(setup));
        assignments[shard_at[0]].shard.as_mut().expect("placed above").acceptor = Some(acceptor);
        let (wake, dirs, mut bulk) = (&wakes[replica_at], disk.dirs.clone(), BulkTasks::default());
        let ensemble = join_ensemble(setup, (peer_listeners, client_listeners), wake, &dirs, &mut bulk, housekeeping)?;
        let (mut peers, journal_reader) = ensemble.unzip();
        peers.iter_mut().for_each(|peers| peers.limit_output(setup.peer_output_bytes_max));
        assignments[replica_at].replica = Some(ReplicaSide {
            machine: booted.replica,
            calls: MachineCalls::new(wake),
            from_shards,
            to_shards: ShardMail::new(to_shards),
            disk: DiskPort::start(disk, &mut bulk, housekeeping, wake)?,
            host: setup.board.clone(),
            peers,
            journal_reader,
            audit_log: setup.audit_log.clone(),
            writer_log: None,
        });
        bulk.keep_locked(lock);
        bulk.start(setup.engine)?;
        Ok(Plan { stop, assignments, initial_effects: booted.effects })
    }

    /// Starts every executor and waits until each runs. Returns the threads and the backend to report, which is one
    /// without io_uring if any executor lacks it.
    fn start(mut self) -> Result<(Vec<JoinHandle<()>>, IoBackend), ServeError> {
        let (started, backends) = mpsc::channel();
        let count = self.assignments.len();
        let mut threads = Vec::new();
        for assignment in self.assignments {
            let boot = if assignment.replica.is_some() {
                std::mem::take(&mut self.initial_effects)
            } else {
                replica::Effects::default()
            };
            let (stop, started, place) = (self.stop.clone(), started.clone(), assignment.place);
            let thread = placement::start(&place, assignment.engine, move |host| {
                run_executor(assignment, boot, &stop, host, started)
            });
            threads
                .push(thread.map_err(|error| {
                    ServeError::Start(format!("cannot start the thread {}: {error}", place.name()))
                })?);
        }
        drop(started);
        // Each executor sends its backend when it runs; one that fails drops its end of the channel instead.
        let all: Vec<IoBackend> = backends.iter().take(count).collect();
        if all.len() < count {
            return Err(ServeError::Start(self.stop.why().unwrap_or_default()));
        }
        let reported =
            all.into_iter().max_by_key(|backend| backend.missing.is_some()).expect("a server has an executor");
        Ok((threads, reported))
    }
}

fn client_sockets(setup: &Setup, load: Arc<Load>) -> io::Result<ClientSockets> {
    let mut sockets = ClientSockets::new(setup.admission.clone(), load, setup.keyring.clone().ok())?;
    sockets.set_handshake_rules(setup.handshake_rules.clone());
    Ok(sockets)
}

/// The indexes in `places` of the replica and of each shard.
fn executor_indexes(places: &[Place], shard_count: usize) -> (usize, Vec<usize>) {
    assert_eq!(places.iter().filter(|place| place.replica).count(), 1, "one place hosts the replica");
    let replica_at = places.iter().position(|place| place.replica).expect("counted above");
    let host = |shard| places.iter().position(|place| place.shard == Some(shard)).expect("every shard has a place");
    (replica_at, (0..shard_count as u16).map(host).collect())
}

/// The file descriptors that clients must leave to the executors and to the other ports.
fn own_descriptors(setup: &Setup) -> usize {
    let for_peers = if setup.peers.is_some() { peers::DESCRIPTORS_MAX } else { 0 };
    setup.places.len() * limits::EXECUTOR_DESCRIPTORS + setup.http_descriptors + for_peers
}

/// The main function of an executor's thread.
fn run_executor(
    assignment: Assignment,
    boot: replica::Effects,
    stop: &Arc<Stop>,
    host: &'static str,
    started: mpsc::Sender<IoBackend>,
) {
    let driver = IoBackend::open(assignment.engine, host).and_then(|(engine, backend)| {
        let driver = Driver::new(
            assignment.shard,
            assignment.replica,
            assignment.wake,
            stop.clone(),
            assignment.spin_micros,
            engine,
        );
        Ok((driver.map_err(|error| error.to_string())?, backend))
    });
    match driver {
        Ok((driver, backend)) => {
            let _ = started.send(backend);
            drop(started);
            driver.run(boot, assignment.meter);
        }
        Err(why) => stop.halt(format!("an executor did not start: {why}")),
    }
    stop.executor_ended();
}
