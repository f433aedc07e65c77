//! Facts about the host and the configuration, for the answers to envi, conf and dirs and for two gauges.
//!
//! On a busy server it takes milliseconds to count descriptors and to add up file sizes. So a background thread does this
//! every few seconds, and writes the result to a [`Board`]. The replica's executor takes it from there at a tick, and
//! never waits for it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use ringkeeper_config::memory::{available, meminfo};
use ringkeeper_config::{Config, LIVE_KEYS, Machine};
use ringkeeper_state::mail::{HostFacts, SetAsideData};
use ringkeeper_wire::base::Zxid;
use rustix::process::{Resource, getrlimit, getuid};

use super::certificates::Certificates;
use super::drift::Differences;
use super::ensemble::ensemble_settings;
use crate::clients::accept::TlsMode;
use crate::disk::files::DataDirs;
use crate::disk::read_throttle::ReadThrottle;
use crate::disk::set_aside::SetAside;
use crate::executor::backend::IoBackend;

/// How often the sizes and counts are measured.
const REFRESH: Duration = Duration::from_secs(3);

/// ZooKeeper's version comes first, because tools derive a server's features from it (parity FL-46).
pub const VERSION: &str = concat!(
    "3.9.7-ringkeeper-",
    env!("CARGO_PKG_VERSION"),
    "-",
    env!("RINGKEEPER_COMMIT"),
    ", built on ",
    env!("RINGKEEPER_DATE"),
);

/// State that the replica's thread shares with background threads. Mainly it passes on the latest host facts.
#[derive(Default)]
pub struct Board {
    facts: Mutex<Option<HostFacts>>,
    /// The lines of `conf` as changed by a reload.
    reloaded_conf: Mutex<Vec<(&'static str, String)>>,
    /// How the files on disk differ from the configuration in force.
    differences: Mutex<Differences>,
    /// The history thread, which parks while the journal is idle.
    pub(super) history: OnceLock<thread::Thread>,
    /// With Kerberos between members. The links use the tickets, and the gauges report on them.
    pub(super) tickets: OnceLock<Arc<crate::peers::MemberTickets>>,
    last_durable_zxid: AtomicI64,
    /// The history's thread shares it with the disk's tasks.
    pub(crate) read_throttle: Arc<ReadThrottle>,
}

impl Board {
    /// Wakes the history thread if the journal has advanced.
    pub(crate) fn on_durable(&self, zxid: Zxid) {
        if self.last_durable_zxid.swap(zxid.0, Relaxed) != zxid.0 {
            self.history.get().inspect(|thread| thread.unpark());
        }
    }

    fn publish(&self, mut facts: HostFacts) {
        for (key, value) in self.reloaded_conf.lock().expect("no holder panics").iter() {
            facts.configuration.iter_mut().filter(|line| line.0 == *key).for_each(|line| line.1.clone_from(value));
        }
        let Differences { sentences, would_not_start } = self.differences.lock().expect("no holder panics").clone();
        (facts.configuration_differences, facts.would_not_start) = (sentences, would_not_start);
        *self.facts.lock().expect("no holder panics") = Some(facts);
    }

    pub(super) fn set_differences(&self, differences: Differences) {
        *self.differences.lock().expect("no holder panics") = differences;
    }

    /// The next facts show the live settings of `config`.
    pub(super) fn apply_reload(&self, config: &Config) {
        let mut lines = configuration(config, Path::new(""), Path::new(""));
        lines.retain(|(key, _)| LIVE_KEYS.contains(key));
        *self.reloaded_conf.lock().expect("no holder panics") = lines;
    }

    /// New facts since the last call. Also `None` if they are being written at this moment.
    pub fn take(&self) -> Option<HostFacts> {
        self.facts.try_lock().ok()?.take()
    }
}

/// Returns the name and the current value of a metric that is measured outside the state machines.
pub(crate) type Gauge = Arc<dyn Fn() -> (&'static str, i64) + Send + Sync>;

/// The facts that do not change while the server runs.
#[derive(Clone)]
pub struct Host {
    environment: Vec<(&'static str, String)>,
    configuration: Vec<(&'static str, String)>,
    membership: Option<String>,
    snapshots: PathBuf,
    journal: PathBuf,
    gauges: Vec<Gauge>,
    pub(super) certificates: Certificates,
}

impl Host {
    pub fn new(config: &Config, dirs: &DataDirs, gauges: Vec<Gauge>) -> Host {
        let snapshots = absolute(dirs.snapshot_folder());
        let journal = absolute(dirs.journal_folder());
        let mut configuration = configuration(config, &snapshots, &journal);
        let mut membership = None;
        if let Some(ensemble) = ensemble_settings(config) {
            configuration.extend(ensemble.conf_lines());
            membership = Some(ensemble.view.to_text());
        }
        let certificates = Certificates::default();
        Host { environment: environment(), configuration, membership, snapshots, journal, gauges, certificates }
    }

    /// Sets the port that the kernel has chosen, if the configured one is 0.
    pub(crate) fn set_port(&mut self, tls_mode: TlsMode, port: u16) {
        let name = if tls_mode == TlsMode::Tls { "secureClientPort" } else { "clientPort" };
        let line = self.configuration.iter_mut().find(|(key, _)| *key == name);
        line.expect("conf has it").1 = port.to_string();
    }

    /// Adds the executors' engine and runtime to `envi`, after Apache's lines.
    pub(crate) fn set_ways(&mut self, backend: &IoBackend) {
        self.environment.extend(
            [("ringkeeper.engine", backend.engine), ("ringkeeper.host", backend.host)]
                .map(|(key, value)| (key, value.to_owned())),
        );
    }

    /// Collects all facts. Reads directories, so an executor that serves clients must not call it.
    pub fn facts(&self) -> HostFacts {
        let owned = |lines: &[(&'static str, String)]| -> Vec<(String, String)> {
            lines.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect()
        };
        let mut environment = owned(&self.environment);
        environment.extend(memory().map(|(key, bytes)| (key.to_owned(), in_megabytes(bytes))));
        self.certificates.add_to(HostFacts {
            environment,
            configuration: owned(&self.configuration),
            membership: self.membership.clone(),
            data_dir_size_bytes: directory_bytes(&self.snapshots),
            log_dir_size_bytes: directory_bytes(&self.journal),
            data_dir_free_bytes: free_bytes(&self.snapshots),
            log_dir_free_bytes: free_bytes(&self.journal),
            open_file_descriptor_count: open_descriptors(),
            max_file_descriptor_count: max_descriptors(),
            set_aside: self.set_aside(),
            gauges: self.gauges.iter().map(|gauge| gauge()).collect(),
            is_migrating: self.snapshots.join(ringkeeper_sys::layout::MIGRATING).exists(),
            version: VERSION.to_owned(),
            ..HostFacts::default()
        })
    }

    fn set_aside(&self) -> Vec<SetAsideData> {
        let [data_dir, log_dir] = [&self.snapshots, &self.journal].map(|it| it.parent().unwrap_or(it));
        SetAside::list(&DataDirs::new(data_dir, log_dir)).into_iter().map(SetAside::describe).collect()
    }

    /// A function that updates `board` if the facts are old, for a thread that looks at the disks anyway.
    pub(super) fn publisher(self, board: Arc<Board>) -> Box<dyn FnMut() + Send> {
        let mut published_at: Option<Instant> = None;
        Box::new(move || {
            if published_at.is_none_or(|at| at.elapsed() >= REFRESH) {
                board.publish(self.facts());
                published_at = Some(Instant::now());
            }
        })
    }
}

/// The lines of conf that every server has, without the two sizes (parity FL-40).
fn configuration(config: &Config, snapshots: &Path, journal: &Path) -> Vec<(&'static str, String)> {
    let client = &config.client;
    let or_minus_one = |value: Option<String>| value.unwrap_or_else(|| "-1".to_owned());
    let port = |address: Option<SocketAddr>| or_minus_one(address.map(|address| address.port().to_string()));
    vec![
        ("clientPort", port(client.client_addr)),
        ("secureClientPort", port(client.secure.addr)),
        ("dataDir", snapshots.display().to_string()),
        ("dataLogDir", journal.display().to_string()),
        ("tickTime", client.tick_time_ms.to_string()),
        ("maxClientCnxns", client.max_client_cnxns.to_string()),
        ("minSessionTimeout", client.min_session_timeout_ms.to_string()),
        ("maxSessionTimeout", client.max_session_timeout_ms.to_string()),
        ("clientPortListenBacklog", or_minus_one(client.listen_backlog.map(|backlog| backlog.to_string()))),
        // On a standalone server it is always 0.
        ("serverId", config.ensemble.as_ref().map_or(0, |ensemble| ensemble.my_id).to_string()),
    ]
}

/// The lines of envi in ZooKeeper's order (parity FL-24, with the keys of 3.9). There is no Java, so its lines are
/// empty and shown as `<NA>`. Lines about the system and the user have the same values as with Java.
fn environment() -> Vec<(&'static str, String)> {
    let system = rustix::system::uname();
    let text = |part: &std::ffi::CStr| part.to_string_lossy().into_owned();
    let folder = |path: io::Result<PathBuf>| path.map(|path| path.display().to_string()).unwrap_or_default();
    let (user, home) = user();
    vec![
        ("host.name", text(system.nodename())),
        ("java.version", String::new()),
        ("java.vendor", String::new()),
        ("java.home", String::new()),
        ("java.class.path", String::new()),
        ("java.library.path", String::new()),
        ("java.io.tmpdir", std::env::temp_dir().display().to_string()),
        ("java.compiler", String::new()),
        ("os.name", text(system.sysname())),
        ("os.arch", java_arch(std::env::consts::ARCH).to_owned()),
        ("os.version", text(system.release())),
        ("user.name", user),
        ("user.home", home),
        ("user.dir", folder(std::env::current_dir())),
    ]
}

/// Java's name for a processor architecture.
fn java_arch(arch: &str) -> &str {
    match arch {
        "x86_64" => "amd64",
        other => other,
    }
}

/// The name and the home directory of this process' user; empty if unknown.
fn user() -> (String, String) {
    let uid = getuid().as_raw().to_string();
    let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
    account(&accounts, &uid).unwrap_or_else(|| (variable("USER"), variable("HOME")))
}

/// The name of this process's user, as Java reports it.
pub(crate) fn user_name() -> String {
    let (name, _) = user();
    if name.is_empty() { "<NA>".to_owned() } else { name }
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Finds a user id in the text of passwd(5).
fn account(accounts: &str, uid: &str) -> Option<(String, String)> {
    accounts.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        (fields.get(2) == Some(&uid)).then(|| (fields[0].to_owned(), fields.get(5).copied().unwrap_or("").to_owned()))
    })
}

/// The three lines about memory, in bytes. In Java they are about its heap. Here `total` is the machine's memory, `max`
/// the limit of this process (of its control group), and `free` the memory that it could still get.
fn memory() -> [(&'static str, Option<u64>); 3] {
    let table = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = meminfo(&table, "MemTotal");
    let max = available(&Machine);
    let free = meminfo(&table, "MemAvailable").map(|free| max.map_or(free, |max| free.min(max)));
    [("os.memory.free", free), ("os.memory.max", max), ("os.memory.total", total)]
}

fn in_megabytes(bytes: Option<u64>) -> String {
    bytes.map(|bytes| format!("{}MB", bytes >> 20)).unwrap_or_default()
}

/// The size of all files below a directory, in bytes. A file that is deleted meanwhile counts as 0: segments may be
/// purged at any time.
fn directory_bytes(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else { return 0 };
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(facts) if facts.is_dir() => directory_bytes(&entry.path()),
        Ok(facts) => facts.len(),
        Err(_) => 0,
    };
    entries.flatten().map(size).sum()
}

/// The bytes that a user without privileges may still write to the file system of this directory.
fn free_bytes(folder: &Path) -> Option<u64> {
    rustix::fs::statvfs(folder).ok().map(|system| system.f_bavail.saturating_mul(system.f_frsize))
}

/// How many file descriptors are open; -1 if there is no /proc.
fn open_descriptors() -> i64 {
    // One of them is the directory being read.
    fs::read_dir("/proc/self/fd").map_or(-1, |entries| entries.count() as i64 - 1)
}

/// How many file descriptors this process may have; without a limit, the largest number.
fn max_descriptors() -> i64 {
    getrlimit(Resource::Nofile).current.map_or(i64::MAX, |limit| i64::try_from(limit).unwrap_or(i64::MAX))
}

/// The absolute path. A relative one starts at the server's working directory.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_starts_with_a_number_of_zookeepers() {
        let (number, rest) = VERSION.split_once('-').unwrap();
        let parts: Vec<u32> = number.split('.').map(|part| part.parse().unwrap()).collect();
        assert_eq!(parts, [3, 9, 7]);
        let (ours, date) = rest.split_once(", built on ").unwrap();
        assert!(ours.starts_with(concat!("ringkeeper-", env!("CARGO_PKG_VERSION"), "-")), "{ours}");
        assert!(!date.is_empty());
    }

    #[test]
    fn sizes_are_added_up_through_folders() {
        let temp = tempfile::tempdir().unwrap();
        let root = temp.path().to_owned();
        fs::create_dir_all(root.join("deeper")).unwrap();
        fs::write(root.join("a"), [0; 10]).unwrap();
        fs::write(root.join("deeper/b"), [0; 300]).unwrap();
        assert_eq!(directory_bytes(&root), 310);
        temp.close().unwrap();
        assert_eq!(directory_bytes(&root), 0);
    }

    #[test]
    fn descriptors_are_counted() {
        // Other tests open and close files, too, but not all the time.
        let is_counted = (0..1000).any(|_| {
            let before = open_descriptors();
            let held: Vec<fs::File> = (0..50).map(|_| fs::File::open("/dev/null").unwrap()).collect();
            open_descriptors() == before + held.len() as i64
        });
        assert!(is_counted);
        assert!(max_descriptors() >= open_descriptors());
    }

    #[test]
    fn users_and_memory_are_read_from_their_tables() {
        let accounts = "root:x:0:0:root:/root:/bin/sh\nkeeper:x:2181:2181::/var/lib/keeper:/bin/false\nodd:x:7\n";
        assert_eq!(account(accounts, "2181").unwrap(), ("keeper".to_owned(), "/var/lib/keeper".to_owned()));
        assert_eq!(account(accounts, "7").unwrap(), ("odd".to_owned(), String::new()));
        assert_eq!(account(accounts, "1"), None);
        let table = "MemTotal:        8000 kB\nMemAvailable:    5000 kB\n";
        assert_eq!(meminfo(table, "MemAvailable"), Some(5000 * 1024));
        assert_eq!(meminfo(table, "Mem"), None);
        assert_eq!((in_megabytes(Some(3 << 20)), in_megabytes(None)), ("3MB".to_owned(), String::new()));
    }

    #[test]
    fn a_board_gives_its_facts_once() {
        let board = Arc::new(Board::default());
        assert_eq!(board.take(), None);
        let host = Host {
            environment: environment(),
            configuration: Vec::new(),
            membership: None,
            snapshots: "/nowhere".into(),
            journal: "/nowhere".into(),
            gauges: vec![Arc::new(|| ("seven", 7))],
            certificates: Certificates::default(),
        };
        board.publish(host.facts());
        let facts = board.take().unwrap();
        assert_eq!(facts.environment.len(), 17);
        assert_eq!((&*facts.version, &*facts.gauges), (VERSION, &[("seven", 7)][..]));
        assert_eq!(board.take(), None);
    }
}
