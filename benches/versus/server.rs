//! Configures, starts, pauses and stops one server process for a benchmark: Apache, ringkeeper or the dummy.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::options::{Kind, Options};
use crate::{generator, scoreboard};

const APACHE_MAIN: &str = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
/// The timeout for the four-letter word `srvr`.
const WORD_PATIENCE: Duration = Duration::from_secs(2);
/// How long a server may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The server settings that differ between measurements.
#[derive(Clone, Copy)]
pub(crate) struct Manner<'a> {
    /// The prefix of each server's directory name. The kind of server is appended.
    pub name: &'a str,
    /// Options of Apache's JVM.
    pub jvm: &'a str,
    /// Overrides ringkeeper's default number of shards.
    pub shards: Option<u32>,
}

impl<'a> Manner<'a> {
    /// The default settings.
    pub(crate) fn plain(name: &'a str, jvm: &'a str) -> Manner<'a> {
        Manner { name, jvm, shards: None }
    }
}

/// A running server; killed when dropped.
pub(crate) struct Server {
    pub kind: Kind,
    child: Option<Child>,
    port: u16,
    dir: PathBuf,
    command: Vec<String>,
    keep: bool,
}

impl Server {
    /// Creates an empty data directory and a zoo.cfg, but does not start the server. In an ensemble, `member` has the
    /// server's id and the zoo.cfg lines that all members share.
    pub(crate) fn prepare(
        options: &Options,
        kind: Kind,
        manner: &Manner,
        port: u16,
        member: Option<(usize, &str)>,
    ) -> Result<Server, String> {
        let number = member.map_or(String::new(), |(id, _)| id.to_string());
        let dir = options.dir.join(format!("{}-{kind:?}{number}", manner.name).to_lowercase());
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        }
        let data = dir.join("data");
        fs::create_dir_all(&data).map_err(|e| format!("{}: {e}", data.display()))?;
        let config = dir.join("zoo.cfg");
        let mut text = zoo_cfg(options, kind, manner, &data, port);
        if let Some((id, lines)) = member {
            fs::write(data.join("myid"), format!("{id}\n")).map_err(|e| format!("{}: {e}", data.display()))?;
            text.push_str(lines);
        }
        fs::write(&config, text).map_err(|e| format!("{}: {e}", config.display()))?;
        let command = command_line(options, kind, manner, &dir, port)?;
        Ok(Server { kind, child: None, port, dir, command, keep: options.keep })
    }

    /// Makes a dummy a member of an ensemble. It takes its role from the command line, because it reads no zoo.cfg.
    pub(crate) fn set_dummy_role(&mut self, leads: bool, quorum_port: u16) {
        let role = if leads { "leader" } else { "follower" };
        self.command.extend(["--role", role, "--quorum-port", &quorum_port.to_string()].map(String::from));
    }

    /// Starts the process and waits until it serves; returns how long that took.
    pub(crate) fn launch(&mut self) -> Result<Duration, String> {
        let start = Instant::now();
        self.spawn()?;
        self.wait_until_it_serves()?;
        Ok(start.elapsed())
    }

    /// Starts the process.
    pub(crate) fn spawn(&mut self) -> Result<(), String> {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.dir.join("server.log"))
            .map_err(|e| format!("{}: {e}", self.dir.display()))?;
        let errors = log.try_clone().map_err(|e| e.to_string())?;
        // setpriv makes the kernel kill the server when this process exits, even if the server is paused.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .args(&self.command)
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            .spawn()
            .map_err(|e| format!("cannot start {}: {e}", self.kind))?;
        self.child = Some(child);
        Ok(())
    }

    /// Waits until a session can be opened and a read is answered.
    pub(crate) fn wait_until_it_serves(&mut self) -> Result<(), String> {
        generator::first_read(self).map_err(|e| format!("{e}; see {}", self.dir.join("server.log").display()))
    }

    /// Whether the server reports that it is the leader.
    pub(crate) fn leads(&self) -> bool {
        self.says("Mode").is_some_and(|mode| mode == "leader")
    }

    /// Sends `srvr`, and returns the value of the field `name`.
    pub(crate) fn says(&self, name: &str) -> Option<String> {
        let mut options = ringkeeper_client::Options::new(&self.address()).ok()?;
        options.connect_timeout = WORD_PATIENCE;
        let answer = ringkeeper_client::ask(&options, &options.servers[0], "srvr").ok()?;
        ringkeeper_client::field(&answer, name).map(str::to_owned)
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().map_or(0, Child::id)
    }

    /// Whether the process is no longer running.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// Pauses the process, so that it uses no CPU time while another server is measured.
    pub(crate) fn pause(&self) -> Result<(), String> {
        self.signal(Signal::STOP)
    }

    pub(crate) fn resume(&self) -> Result<(), String> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<(), String> {
        let pid = Pid::from_raw(self.pid() as i32).ok_or(format!("{} does not run", self.kind))?;
        kill_process(pid, signal).map_err(|e| format!("{}: {e}", self.kind))
    }

    /// Sends SIGKILL, and waits until the process exits.
    pub(crate) fn kill(&mut self) -> Result<(), String> {
        self.signal(Signal::KILL)?;
        let start = Instant::now();
        while !self.has_ended() {
            if start.elapsed() > STOP_TIMEOUT {
                return Err(format!("{} does not stop", self.kind));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        self.child = None;
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        // Delete only the data. The log is needed to diagnose failures.
        if !self.keep && !std::thread::panicking() {
            let _ = fs::remove_dir_all(self.dir.join("data"));
        }
    }
}

/// Finds unused ports below the ephemeral range, so that no outgoing connection takes a restarting member's port.
pub(crate) fn free_ports(count: usize) -> Result<Vec<u16>, String> {
    // Never return a port twice. An Apache member's quorum port looks free until that member becomes the leader.
    static LAST: AtomicU16 = AtomicU16::new(0);
    let first = (12_000 + (std::process::id() % 10_000) as u16).max(LAST.load(Ordering::Relaxed) + 1);
    let found: Vec<u16> =
        (first..32_000).filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).take(count).collect();
    LAST.fetch_max(found.last().copied().unwrap_or(0), Ordering::Relaxed);
    if found.len() == count { Ok(found) } else { Err("no free ports".into()) }
}

/// Gives Apache and ringkeeper the same settings: those of Apache's sample file, without a connection limit. The dummy
/// ignores the file.
fn zoo_cfg(options: &Options, kind: Kind, manner: &Manner, data: &Path, port: u16) -> String {
    let mut lines = vec![
        "tickTime=2000".to_string(),
        format!("dataDir={}", data.display()),
        format!("clientPort={port}\nclientPortAddress=127.0.0.1"),
        "maxClientCnxns=0".to_string(),
        "forceSync=yes".to_string(),
        "admin.enableServer=false".to_string(),
    ];
    if kind.is_ours() {
        lines.extend(manner.shards.map(|count| format!("ringkeeper.shards={count}")));
        lines.extend((kind == Kind::RingkeeperEpoll).then(|| "ringkeeper.engine=epoll".to_owned()));
        lines.extend(options.candidate_cfg.iter().cloned());
    }
    lines.join("\n") + "\n"
}

fn command_line(options: &Options, kind: Kind, manner: &Manner, dir: &Path, port: u16) -> Result<Vec<String>, String> {
    let config = dir.join("zoo.cfg").display().to_string();
    let mut command = vec!["taskset".to_string(), "-c".to_string(), options.server_cpu.clone()];
    match (kind, &options.candidate_cmd) {
        (Kind::Apache, _) => {
            command.push("java".into());
            command.extend(manner.jvm.split_whitespace().map(String::from));
            let class_path = scoreboard::apache::class_path()?;
            command.extend(["-cp", &class_path, APACHE_MAIN, &config].map(String::from));
        }
        (Kind::DummyEpoll | Kind::DummyUring, _) => {
            let ourselves = std::env::current_exe().map_err(|e| format!("where is this program? {e}"))?;
            let engine = if kind == Kind::DummyEpoll { "epoll" } else { "uring" };
            let (file, port) = (dir.join("data/log"), port.to_string());
            command.extend([ourselves.display().to_string(), "dummy".into(), "--engine".into(), engine.into()]);
            command.extend(["--port".into(), port, "--file".into(), file.display().to_string()]);
        }
        (Kind::Before, _) => {
            let binary = options.before.as_ref().expect("only --before adds this party");
            command.extend([Path::new(".").join(binary).display().to_string(), "serve".into(), config]);
        }
        (Kind::Ringkeeper | Kind::RingkeeperEpoll, Some(given)) => {
            command.extend(given.split_whitespace().map(|word| word.replace("{cfg}", &config)));
        }
        (Kind::Ringkeeper | Kind::RingkeeperEpoll, None) => {
            let binary = Path::new(".").join(options.bin.as_deref().unwrap_or(Path::new(generator::binary())));
            command.extend([binary.display().to_string(), "serve".into(), config]);
        }
    }
    Ok(command)
}
