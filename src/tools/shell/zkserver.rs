//! Stands in for Apache's `zkServer.sh` when the binary is called by that name.
//! It starts, stops and queries a server, with the script's messages and exit codes.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringkeeper_client::Options;
use ringkeeper_server::VERSION;
use rustix::process::{Pid, Signal, kill_process};

use super::installation::{Installation, Properties, err, out, read_properties, tls_client};
use crate::error::{CommandError, Form};

/// A server that is still running after this time has accepted its configuration.
const STARTUP_CHECK_DELAY: Duration = Duration::from_secs(1);
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// `Ok(false)` is a failure that has been printed in Apache's wording. `Err` holds a message of our own.
type Outcome = Result<bool, String>;

struct Server {
    installation: Installation,
    file: PathBuf,
}

pub(super) fn run(installation: Installation, words: &[String]) -> ExitCode {
    let name = words.get(1).map(String::as_str).or(installation.variable("ZOOCFG")).unwrap_or("zoo.cfg");
    let file = if name.contains('/') { name.into() } else { installation.config_dir.join(name) };
    err(format!("Using config: {}", file.display()));
    let server = Server { installation, file };
    let outcome = match words.first().map_or("", String::as_str) {
        "start" => server.start(),
        "start-foreground" => server.command().and_then(|mut command| Err(format!("cannot start: {}", command.exec()))),
        "stop" => server.stop(),
        "restart" => server.stop().and_then(|_| server.start()),
        "status" => server.status(),
        "print-cmd" => server.command().and_then(|command| succeed(&format!("{command:?}"))),
        "version" => succeed(&format!("Apache ZooKeeper, version {}", VERSION.replace(", built on", ""))),
        _ => {
            err(
                "Usage: zkServer.sh [--config <conf-dir>] {start|start-foreground|stop|version|restart|status|print-cmd}",
            );
            return ExitCode::from(2);
        }
    };
    let outcome = outcome.inspect_err(|why| _ = CommandError::new("RK8010", why).report(Form::Text));
    ExitCode::from(u8::from(outcome != Ok(true)))
}

fn begin(what: &str) {
    ringkeeper_sys::out!("{what} zookeeper ... ");
}

fn succeed(line: &str) -> Outcome {
    out(line);
    Ok(true)
}

fn fail(line: &str) -> Outcome {
    out(line);
    Ok(false)
}

impl Server {
    fn command(&self) -> Result<Command, String> {
        let mut command =
            Command::new(std::env::current_exe().map_err(|error| format!("cannot find the binary: {error}"))?);
        // Set argv[0]. If this binary is a copy named zkServer.sh, it would otherwise act as the script again.
        command.arg0("ringkeeper").arg("serve").arg(&self.file);
        if self.installation.variable("ZOO_DATADIR_AUTOCREATE_DISABLE").is_some() && !self.data_dir()?.exists() {
            return Err(format!(
                "{} is missing, and ZOO_DATADIR_AUTOCREATE_DISABLE is set",
                self.data_dir()?.display()
            ));
        }
        Ok(command)
    }

    fn data_dir(&self) -> Result<PathBuf, String> {
        let dir = read_properties(&self.file)?.remove("dataDir");
        dir.map(PathBuf::from).ok_or_else(|| format!("{} has no dataDir", self.file.display()))
    }

    fn pid_file(&self) -> Result<PathBuf, String> {
        match self.installation.variable("ZOOPIDFILE") {
            Some(file) => Ok(file.into()),
            None => Ok(self.data_dir()?.join("zookeeper_server.pid")),
        }
    }

    fn log_file(&self) -> Result<PathBuf, String> {
        let Installation { prefix, config_dir, .. } = &self.installation;
        let dir = match self.installation.variable("ZOO_LOG_DIR") {
            Some(dir) => dir.into(),
            None if config_dir.starts_with(prefix) => prefix.join("logs"),
            // This is not the layout of Apache's tarball. The script may be a link in /usr/bin, and `prefix/logs` would
            // then be /usr/logs.
            None => self.data_dir()?,
        };
        let user = self.installation.variable("USER").unwrap_or_default();
        Ok(dir.join(format!("zookeeper-{user}-server-{}.out", crate::text::host_name())))
    }

    fn start(&self) -> Outcome {
        let (mut command, pid_file, log_file) = (self.command()?, self.pid_file()?, self.log_file()?);
        begin("Starting");
        if let Some(pid) = running_server_pid(&pid_file) {
            return fail(&format!("already running as process {}.", pid.as_raw_pid()));
        }
        let _ = fs::remove_file(&pid_file);
        command.stdin(Stdio::null()).stdout(append_to(&log_file)?).stderr(append_to(&log_file)?);
        let mut pid = append_to(&pid_file)?;
        let mut child =
            ringkeeper_sys::process::detach(&mut command).spawn().map_err(|error| format!("cannot start: {error}"))?;
        if write!(pid, "{}", child.id()).is_err() {
            return fail("FAILED TO WRITE PID");
        }
        sleep(STARTUP_CHECK_DELAY);
        if matches!(child.try_wait(), Ok(None)) {
            return succeed("STARTED");
        }
        out("FAILED TO START");
        Err(format!("the server has exited; the reason is in {}", log_file.display()))
    }

    /// Returns when the process has ended.
    fn stop(&self) -> Outcome {
        let pid_file = self.pid_file()?;
        begin("Stopping");
        if !pid_file.exists() {
            return succeed(&format!("no zookeeper to stop (could not find file {})", pid_file.display()));
        }
        if let Some(pid) = running_server_pid(&pid_file) {
            let (began, number) = (Instant::now(), pid.as_raw_pid());
            kill_process(pid, Signal::TERM).map_err(|error| format!("cannot stop process {number}: {error}"))?;
            while has_threads(pid) {
                if began.elapsed() > STOP_TIMEOUT {
                    return Err(format!("process {number} still runs a minute after SIGTERM"));
                }
                sleep(Duration::from_millis(20));
            }
        }
        fs::remove_file(&pid_file).map_err(|error| format!("cannot remove {}: {error}", pid_file.display()))?;
        succeed("STOPPED")
    }

    fn status(&self) -> Outcome {
        let settings = read_properties(&self.file)?;
        let host = |key: &str| settings.get(key).map_or("localhost", String::as_str);
        let listed = settings.get("clientPort").cloned().or_else(|| self.own_client_ports(&settings));
        let mut listed = listed.iter().flat_map(|it| it.split(';')).map(|it| Some(it).filter(|it| !it.is_empty()));
        let (plain, listed_tls) = (listed.next().flatten(), listed.next().flatten());
        if plain.is_none() {
            out("Client port not found. Looking for secureClientPort in the static config.");
        }
        let (host, port) = match (plain, listed_tls.or(settings.get("secureClientPort").map(String::as_str))) {
            (Some(address), _) => address.rsplit_once(':').unwrap_or((host("clientPortAddress"), address)),
            (None, Some(address)) => address.rsplit_once(':').unwrap_or((host("secureClientPortAddress"), address)),
            (None, None) => {
                return fail("Unable to find either secure or unsecure client port in any configs. Terminating.");
            }
        };
        let (host, is_secure) = (host.trim_matches(['[', ']']), plain.is_none());
        out(format!("Client port found: {port}. Client address: {host}. Client SSL: {is_secure}."));
        // As in Apache 3.9, skip host name verification, because a server's certificate rarely names `localhost`.
        let mut definitions = self.installation.definitions();
        definitions.insert("zookeeper.ssl.hostnameVerification".to_owned(), "false".to_owned());
        let tls = is_secure.then(|| tls_client(&definitions)).transpose()?;
        let options = Options { tls, ..Options::new(&format!("[{host}]:{port}"))? };
        let answer =
            ringkeeper_client::ask(&options, &options.servers[0], "srvr").unwrap_or_else(|error| error.to_string());
        if let Some(mode) = ringkeeper_client::field(&answer, "Mode") {
            return succeed(&format!("Mode: {mode}"));
        }
        let advice = if is_secure { "; CLIENT_JVMFLAGS must name the client's key store and trust store" } else { "" };
        err(format!("ringkeeper: {}{advice}", answer.trim()));
        fail("Error contacting service. It is probably not running.")
    }

    /// The text after the first semicolon of this member's `server.N` line.
    fn own_client_ports(&self, settings: &Properties) -> Option<String> {
        let Some(id) = self
            .data_dir()
            .ok()
            .and_then(|dir| fs::read(dir.join("myid")).ok())
            .map(|id| ringkeeper_wire::base::saved::text(&id))
        else {
            out("myid could not be determined, will not able to locate clientPort in the server configs.");
            return None;
        };
        let port =
            |lines: &Properties| Some(lines.get(&format!("server.{}", id.trim()))?.split_once(';')?.1.to_owned());
        let found = port(settings).or_else(|| {
            out("Client port not found in static config file. Looking in dynamic config file.");
            port(&read_properties(Path::new(settings.get("dynamicConfigFile")?)).ok()?)
        });
        if found.is_none() {
            out("Client port not found in the server configs");
        }
        found
    }
}

fn append_to(file: &Path) -> Result<File, String> {
    let opened = file
        .parent()
        .map_or(Ok(()), fs::create_dir_all)
        .and_then(|()| File::options().create(true).append(true).open(file));
    opened.map_err(|error| format!("cannot write {}: {error}", file.display()))
}

/// Returns the pid in the file if it belongs to a ringkeeper or Apache server. After a crash, the pid may have been
/// reused.
fn running_server_pid(pid_file: &Path) -> Option<Pid> {
    let pid = fs::read_to_string(pid_file).ok()?.trim().parse().ok().filter(|pid| *pid > 0)?;
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let line = String::from_utf8_lossy(&line);
    Pid::from_raw(pid).filter(|_| line.contains("ringkeeper\0serve\0") || line.contains("org.apache.zookeeper.server."))
}

/// Whether the process still has a running thread, and so may hold its ports and files. The state "zombie" alone does
/// not settle that, because it describes only the main thread.
fn has_threads(pid: Pid) -> bool {
    fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())).is_ok_and(|status| {
        ringkeeper_client::field(&status, "State") != Some("Z (zombie)")
            || ringkeeper_client::field(&status, "Threads") != Some("1")
    })
}
