//! The way to start a real server in a Rust test: the binary, a free port and a directory of its own.

#![allow(unsafe_code)]
// Every test file uses some of it.
#![allow(dead_code)]

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use zookeeper_client as zk;

pub(super) static OPEN: &zk::CreateOptions<'static> = &zk::CreateMode::Persistent.with_acls(zk::Acls::anyone_all());

/// The bound of every wait, and the timeout of sessions. It only tells a hang from a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// `quiet` where speed is judged (`RINGKEEPER_FIGURES=1`), else `busy`.
pub(super) fn figure<T>(quiet: T, busy: T) -> T {
    if std::env::var("RINGKEEPER_FIGURES").is_ok_and(|value| value == "1") { quiet } else { busy }
}

/// Says that the running test cannot check what it is for. libtest has no such verdict and captures `eprintln!`, so this writes to the
/// stream itself; these lines fail continuous integration.
pub(super) fn skip(reason: &str) {
    let line = format!("\nSKIPPED: {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    io::stderr().write_all(line.as_bytes()).expect("stderr takes a line");
}

pub(super) fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(super) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    wait_for(what, || is_so().then_some(()));
}

/// Called in a new process before it becomes a server.
pub(super) type Limit = fn() -> io::Result<()>;

/// A running server; killed and cleaned away when dropped.
pub(super) struct Server {
    pub child: Child,
    pub port: u16,
    pub admin_port: u16,
    /// Holds zoo.cfg and the log.
    pub directory: PathBuf,
    pub data: PathBuf,
}

impl Server {
    /// A server whose data directory is in its own directory; `extra` are lines of zoo.cfg.
    pub(super) fn start(name: &str, extra: &str) -> Server {
        let directory = scratch(name);
        let data = directory.join("data");
        Server::launch_in(directory, data, extra, Command::spawn).listening()
    }

    /// Three members that are electing a leader.
    pub(super) fn ensemble(name: &str) -> [Server; 3] {
        let members = [1, 2, 3].map(|id| format!("server.{id}=127.0.0.1:{}:{}\n", free_port(), free_port())).concat();
        let admin_ports = [(); 3].map(|()| free_port());
        let consoles = [1, 2, 3].map(|id| format!("{id}=127.0.0.1:{}", admin_ports[id - 1])).join(",");
        let settings = format!("{members}initLimit=120\nsyncLimit=120\nringkeeper.consoleMembers={consoles}");
        [1, 2, 3].map(|id| {
            let directory = scratch(&format!("{name}-{id}"));
            let data = directory.join("data");
            std::fs::create_dir(&data).unwrap();
            std::fs::write(data.join("myid"), id.to_string()).unwrap();
            Server::launch_at(admin_ports[id - 1], directory, data, &settings, Command::spawn).listening()
        })
    }

    /// A server in a process that `limit` has put under some limit before it began.
    pub(super) fn start_within(name: &str, extra: &str, limit: Limit) -> Server {
        Server::launch_within(name, extra, limit).listening()
    }

    /// The same without waiting for it: it may be about to fail.
    pub(super) fn launch_within(name: &str, extra: &str, limit: Limit) -> Server {
        let directory = scratch(name);
        let data = directory.join("data");
        Server::launch_in(directory, data, extra, |command| {
            // SAFETY: a limit is a system call or two, which a child may make before it becomes another program.
            unsafe { command.pre_exec(limit) }.spawn()
        })
    }

    /// A server whose data directory is elsewhere.
    pub(super) fn start_on(data: &Path, name: &str, extra: &str) -> Server {
        Server::launch_on(data, name, extra).listening()
    }

    /// The same without waiting for it: it may be about to fail.
    pub(super) fn launch_on(data: &Path, name: &str, extra: &str) -> Server {
        Server::launch_in(scratch(name), data.to_path_buf(), extra, Command::spawn)
    }

    /// `spawn` may change the command, or run it in another way.
    pub(super) fn launch_in(
        directory: PathBuf,
        data: PathBuf,
        extra: &str,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
    ) -> Server {
        Server::launch_at(free_port(), directory, data, extra, spawn)
    }

    fn launch_at(
        admin: u16,
        directory: PathBuf,
        data: PathBuf,
        extra: &str,
        spawn: impl FnOnce(&mut Command) -> io::Result<Child>,
    ) -> Server {
        let port = free_port();
        let patience = TIMEOUT.as_millis();
        // A pause of a busy machine must not cause an election.
        let calm = if extra.contains("syncLimit=") { "ringkeeper.leaderTimeoutMs=60000\n" } else { "" };
        let settings = format!(
            "clientPort={port}\nclientPortAddress=127.0.0.1\nadmin.serverPort={admin}\nadmin.serverAddress=127.0.0.1\n\
             tickTime=500\nmaxSessionTimeout={patience}\nfsync.warningthresholdms={patience}\ndataDir={}\n{calm}{extra}\n",
            data.display()
        );
        std::fs::write(directory.join("zoo.cfg"), settings).unwrap();
        let child = launch(&directory, spawn);
        Server { child, port, admin_port: admin, directory, data }
    }

    pub(super) fn listening(mut self) -> Server {
        self.wait_until_listening();
        self
    }

    /// Starts it again, after it ended.
    pub(super) fn launch(&mut self) {
        self.child = launch(&self.directory, Command::spawn);
    }

    /// As [`Server::launch`], and waits until it listens.
    pub(super) fn start_again(&mut self) {
        self.launch();
        self.wait_until_listening();
    }

    pub(super) fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.wait_for_end(TIMEOUT);
    }

    /// Starts it again, behind a command that runs its arguments.
    pub(super) fn launch_behind(&mut self, mut outer: Command) {
        self.child = launch(&self.directory, |inner| {
            outer.arg(inner.get_program()).args(inner.get_args()).stderr(open_log(&self.directory)).spawn()
        });
    }

    /// Returns when the server has taken a connection. By then all its ports are open.
    pub(super) fn wait_until_listening(&mut self) {
        let deadline = Instant::now() + TIMEOUT;
        while knock(self.port).is_err() {
            assert!(Instant::now() < deadline, "no server after {TIMEOUT:?}: {}", self.log());
            assert!(self.child.try_wait().unwrap().is_none(), "the server ended: {}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// How it ended; panics if it does not within `patience`.
    pub(super) fn wait_for_end(&mut self, patience: Duration) -> ExitStatus {
        let deadline = Instant::now() + patience;
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(Instant::now() < deadline, "still running after {patience:?}: {}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub(super) fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    pub(super) fn wait_for_log(&self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.log().contains(text) {
            assert!(Instant::now() < deadline, "no {text:?} in {}", self.log());
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub(super) async fn client(&self) -> zk::Client {
        self.connector().connect(&self.address()).await.expect("a client connects")
    }

    pub(super) fn connector(&self) -> zk::Connector {
        zk::Client::connector().with_session_timeout(TIMEOUT)
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends a signal. For SIGSTOP, also waits until every thread has stopped. On a busy machine, the threads can
    /// otherwise still handle the test's next request.
    pub(super) fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).expect("the server is there");
        if signal == Signal::STOP {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
            wait_for("the server stops", || waitid(WaitId::Pid(pid), options).expect("the server is a child"));
        }
    }

    /// Asks a four-letter word, and does not read the answer.
    pub(super) fn call(&self, word: &str) -> TcpStream {
        let mut link = TcpStream::connect(self.address()).unwrap();
        link.set_read_timeout(Some(TIMEOUT)).unwrap();
        link.write_all(word.as_bytes()).unwrap();
        link
    }

    pub(super) fn word(&self, word: &str) -> String {
        io::read_to_string(self.call(word)).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

/// Connects, says nothing, and waits until the other side closes, too.
fn knock(port: u16) -> io::Result<()> {
    let mut link = TcpStream::connect(("127.0.0.1", port))?;
    link.set_read_timeout(Some(TIMEOUT))?;
    link.shutdown(Shutdown::Write)?;
    link.read_to_end(&mut Vec::new()).map(drop)
}

/// A port that no other test gets: it is below those of the Python tests, and below those of outgoing connections.
pub(super) fn free_port() -> u16 {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let next = || 9000 + ((std::process::id() * 101 + TRIED.fetch_add(1, Ordering::Relaxed)) % 3000) as u16;
    std::iter::repeat_with(next)
        .take(3000)
        .find(|port| claim(*port) && TcpListener::bind(("0.0.0.0", *port)).is_ok())
        .expect("a free port")
}

/// Keeps other test processes off a port until this one ends: its server may not listen yet, or be down for a while.
fn claim(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("ringkeeper-test-port-{port}")).unwrap();
    UnixDatagram::bind_addr(&name).map(std::mem::forget).is_ok()
}

/// A new directory. It outlives a test that fails, to be looked at.
pub(super) fn scratch(name: &str) -> PathBuf {
    let mut folder = tempfile::Builder::new();
    // Some servers run as another user.
    folder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o755));
    folder.prefix(&format!("ringkeeper-test-{name}-")).tempdir().unwrap().keep()
}

/// The program, without the profile and login of an operator who runs the tests.
pub(super) fn binary() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    for variable in include_str!("../../lib/operator_variables.txt").lines() {
        command.env_remove(variable);
    }
    command
}

fn open_log(directory: &Path) -> std::fs::File {
    std::fs::File::options().create(true).append(true).open(directory.join("log")).unwrap()
}

fn launch(directory: &Path, spawn: impl FnOnce(&mut Command) -> io::Result<Child>) -> Child {
    let mut command = binary();
    command.arg("serve").arg(directory.join("zoo.cfg")).stdin(Stdio::null());
    spawn(command.stdout(open_log(directory)).stderr(open_log(directory))).expect("the binary starts")
}
