//! A standalone server inside the caller's process, for the caller's tests.

use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, io};

use ringkeeper_config::{Config, Machine, Nowhere, Outside, Request, Setting, assemble, keys};
use ringkeeper_http::CallSender;
use ringkeeper_machines::replica::{Effects, EndAt, Ending, Replica};
use ringkeeper_wire::base::{AuthIds, Now, SessionId};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;

use super::configure::run_embedded;
use super::serve::ServeError;
use super::signals::{ReloadSignal, StopSignals};

/// Session timeouts from 0.2 to 60 s, and a small journal that needs no fast disk.
const DEFAULTS: [(&str, &str); 7] = [
    ("tickTime", "100"),
    ("maxSessionTimeout", "60000"),
    ("maxClientCnxns", "0"),
    ("preAllocSize", "4096"),
    ("forceSync", "no"),
    ("extendedTypesEnabled", "true"),
    ("4lw.commands.whitelist", "*"),
];

/// The prefixes of settings that a test server does not support.
const UNSUPPORTED_PREFIXES: [&str; 6] =
    ["server.", "admin.", "metricsProvider.", "ringkeeper.shard", "ringkeeper.history", "ringkeeper.stopDelayMs"];

/// A real server on a free port of 127.0.0.1, with its data in a temporary directory.
///
/// Dropping it stops the server and deletes the data. It takes no signals, pins no threads and reads no environment
/// variables, so many servers can run in one process. It does raise the process's soft limit of open files.
pub struct TestServer {
    config: Config,
    address: SocketAddr,
    running: Option<Running>,
    /// Keeps the port while the server is stopped.
    _port: Socket,
    _directory: TempDir,
}

struct Running {
    /// The server stops at the first byte on this.
    stopper: UnixStream,
    thread: JoinHandle<Result<(), ServeError>>,
    replica: CallSender<Replica, Effects>,
}

/// The machine's variables and files must not change a test. Only the access file is read through `read_start`.
struct OnlyAccessFile;

impl Outside for OnlyAccessFile {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Nowhere.read(path)
    }
    fn read_start(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        Machine.read_start(path, limit)
    }
}

/// Runs a [`TestServer`] until the process gets SIGINT, SIGTERM or SIGHUP. `on_ready` gets its connect string.
pub fn run_temporary(on_ready: impl FnOnce(&str) -> io::Result<()>) -> io::Result<()> {
    // SIGHUP would end the process, and leave the data behind.
    let (signals, hangup) = (StopSignals::take()?, ReloadSignal::take()?);
    let mut server = TestServer::start()?;
    on_ready(&server.connect_string())?;
    signals.wait(hangup, None)?;
    server.stop()
}

impl TestServer {
    /// Returns when the server accepts clients.
    pub fn start() -> io::Result<TestServer> {
        TestServer::with_settings(&[])
    }

    /// As [`TestServer::start`], with keys and values of `zoo.cfg`, such as `("jute.maxbuffer", "4000000")`.
    ///
    /// The server chooses its port and directory, and has one shard, no history and no HTTP port. Unknown keys are
    /// refused, as are settings for an ensemble, TLS or the audit log.
    pub fn with_settings(settings: &[(&str, &str)]) -> io::Result<TestServer> {
        let directory = TempDir::with_prefix("ringkeeper-")?;
        let port = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        port.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        // This socket never listens. With SO_REUSEADDR the server can bind the same port beside it.
        port.set_reuse_address(true)?;
        let address = port.local_addr()?.as_socket().expect("it is bound to an IP address");
        let (number, data) = (address.port().to_string(), directory.path().to_string_lossy());
        let own =
            [("clientPort", &*number), ("clientPortAddress", "127.0.0.1"), ("dataDir", &data), ("dataLogDir", &data)];
        let invalid = |why: String| io::Error::new(io::ErrorKind::InvalidInput, why);
        let is_unsupported = |name: &str| {
            own.iter().any(|it| it.0 == name) || UNSUPPORTED_PREFIXES.iter().any(|it| name.starts_with(it))
        };
        if let Some((key, _)) = settings.iter().find(|(key, _)| keys::in_file(key).is_none() || is_unsupported(key)) {
            return Err(invalid(format!("a TestServer does not take the setting {key}")));
        }
        let setting = |(key, value): &(&str, &str)| {
            Setting::new(*key, *value, ringkeeper_config::Place::CommandLine("TestServer".into()))
        };
        let (defaults, overrides) =
            (DEFAULTS.iter().chain(&own).map(setting).collect(), settings.iter().map(setting).collect());
        let config = assemble(&Request { config_file: None, defaults, overrides }, &OnlyAccessFile);
        let config = config.and_then(|it| it.startable().map(|()| it)).map_err(|why| invalid(why.to_string()))?;
        if config.client.secure.is_on() || config.audit.is_on {
            return Err(invalid("a TestServer has neither TLS nor an audit log: run `ringkeeper serve`".into()));
        }
        let mut server = TestServer { config, address, running: None, _port: port, _directory: directory };
        server.restart()?;
        Ok(server)
    }

    /// `127.0.0.1:PORT`. It stays the same after a restart.
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// Disconnects all clients, and refuses them until [`TestServer::restart`]. Data and sessions stay.
    pub fn stop(&mut self) -> io::Result<()> {
        let Some(Running { stopper, thread, .. }) = self.running.take() else { return Ok(()) };
        // The write fails if the server has halted. `join` then returns the reason.
        let _ = io::Write::write_all(&mut &stopper, &[0]);
        join(thread)
    }

    /// Stops the server if it runs, and starts it with the same port, data and sessions.
    pub fn restart(&mut self) -> io::Result<()> {
        self.stop()?;
        let ((stopper, stop), (ready, is_ready), config) = (UnixStream::pair()?, mpsc::channel(), self.config.clone());
        let run = move || run_embedded(&config, stop.into(), move |replica| _ = ready.send(replica));
        let thread = thread::Builder::new().name("test-server".into()).spawn(run)?;
        let Ok(replica) = is_ready.recv() else { return join(thread).and(Err(stopped())) };
        self.running = Some(Running { stopper, thread, replica });
        Ok(())
    }

    /// Ends a session as its timeout would, and returns when its ephemeral znodes are deleted. Its client is disconnected,
    /// and learns of the expiry when it reconnects.
    ///
    /// Errors: [`io::ErrorKind::NotFound`] if there is no such session.
    pub fn expire_session(&self, id: i64) -> io::Result<()> {
        let (session, nobody): (_, AuthIds) = (SessionId(id), Arc::new([]));
        let end = move |replica: &mut Replica, now, out: &mut _| {
            (replica.end_session(session, &nobody, EndAt::Once, now, out), replica.last_proposed())
        };
        let (Ending::Begun { .. }, zxid) = self.call_replica(end)? else {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("the server has no session {session}")));
        };
        while self.call_replica(|replica, _, _| replica.last_committed())? < zxid {
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    fn call_replica<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Replica, Now, &mut Effects) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (running, (answer, answered)) = (self.running.as_ref().ok_or_else(stopped)?, mpsc::channel());
        (running.replica)(Box::new(move |replica, now, out| _ = answer.send(call(replica, now, out))));
        answered.recv_timeout(Duration::from_secs(60)).map_err(|_| stopped())
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the server is stopped")
}

fn join(thread: JoinHandle<Result<(), ServeError>>) -> io::Result<()> {
    thread.join().map_err(|_| io::Error::other("the server has panicked"))?.map_err(io::Error::other)
}

impl Drop for TestServer {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

impl fmt::Debug for TestServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestServer").field("address", &self.address).finish_non_exhaustive()
    }
}
