//! Inspects processes through /proc for `adopt`: finds Apache, how it was started, and which process listens on a port.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use ringkeeper_client::field;
use ringkeeper_convert::running::MAIN_CLASSES;
use serde::{Deserialize, Serialize};

use super::version::Version;

/// The programs that start a service again when it ends.
const SUPERVISORS: [&str; 4] = ["supervisord", "runsv", "s6-supervise", "supervise"];

/// A running process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Process(pub i32);

/// Everything needed to start an Apache server again. The flags and the environment may contain secrets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Launch {
    pub zoo_cfg: PathBuf,
    /// The JVM flags from all sources. Later flags override earlier ones.
    pub flags: Vec<String>,
    /// The working directory.
    pub directory: PathBuf,
    pub user: u32,
    pub group: u32,
    pub groups: Vec<String>,
    /// The hard limit of open files.
    pub descriptors: u64,
    /// The CPU affinity, as a list such as `0-3`.
    pub cpus: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Version>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    supervisor: Option<String>,
    /// The script that has started Apache has other children too, such as a broker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_siblings: bool,
    program: PathBuf,
    /// The command line, including the program's name.
    words: Vec<OsString>,
    environment: Vec<OsString>,
    /// The file that receives standard output, or /dev/null.
    output: PathBuf,
}

pub(super) fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

impl Process {
    pub(super) fn all() -> impl Iterator<Item = Process> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok().map(Process))
    }

    /// The Apache server that was started with this file in our network namespace. It may not be listening yet.
    pub(super) fn apache_with(zoo_cfg: &Path) -> Option<(Process, Launch)> {
        let in_our_namespace =
            Process::all().filter(|it| is_same_file(&it.path("ns/net"), "/proc/self/ns/net".as_ref()));
        in_our_namespace
            .filter_map(|it| Some((it, it.launch()?)))
            .find(|(it, launch)| is_same_file(&it.path_in_namespace(&launch.zoo_cfg), zoo_cfg))
    }

    pub(super) fn listening_on(address: SocketAddr) -> Option<Process> {
        let sockets = listeners(address);
        Process::all()
            .take_while(|_| !sockets.is_empty())
            .find(|it| it.open_files().any(|file| sockets.contains(&file)))
    }

    pub(super) fn path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.0).into()
    }

    /// Translates `path` to the file that this process sees. The process may have its own mount namespace.
    fn path_in_namespace(self, path: &Path) -> PathBuf {
        self.path("root").join(path.strip_prefix("/").unwrap_or(path))
    }

    pub(super) fn text(self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub(super) fn status(self, name: &str) -> String {
        field(&self.text("status"), name).unwrap_or_default().to_owned()
    }

    /// Whether the process has exited. State `Z` alone only shows that its main thread has, so check the thread count.
    pub(super) fn has_exited(self) -> bool {
        let state = self.status("State");
        state.is_empty() || state.starts_with('Z') && self.status("Threads") == "1"
    }

    /// A lower bound of the time since the process started.
    pub(super) fn age(self) -> Option<Duration> {
        const MS_PER_TICK: u64 = 10;
        // Field 22 of /proc/PID/stat is the start time since boot. It is rounded down, so one tick is added below.
        let ticks: u64 = self.text("stat").rsplit(')').next()?.split_whitespace().nth(19)?.parse().ok()?;
        Duration::from_micros(ringkeeper_sys::clock::mono().0)
            .checked_sub(Duration::from_millis((ticks + 1) * MS_PER_TICK))
    }

    fn open_files(self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(self.path("fd")).into_iter().flatten().flatten().filter_map(|it| fs::read_link(it.path()).ok())
    }

    pub(super) fn has_open(self, file: &Path) -> bool {
        fs::read_dir(self.path("fd")).into_iter().flatten().flatten().any(|it| is_same_file(&it.path(), file))
    }

    /// The `version-2` directory of the transaction log that the process has open.
    pub(super) fn open_log_dir(self) -> Option<PathBuf> {
        let is_log = |file: &PathBuf| {
            file.file_stem() == Some("log".as_ref()) && file.parent().is_some_and(|it| it.ends_with("version-2"))
        };
        Some(self.path_in_namespace(self.open_files().find(is_log)?.parent()?))
    }

    /// The version in the name of the process's open ZooKeeper jar. `None` if its jars have different versions.
    pub(super) fn jar_version(self) -> Option<Version> {
        let of_jar = |file: PathBuf| {
            let name = file.file_name()?.to_str().filter(|it| it.contains(".jar"))?;
            Version::parse(name.strip_prefix("zookeeper-")?)
        };
        // Debian has the version only in the name of a link to the jar.
        let of_link = |jar: &Path| {
            let dir = jar.parent().filter(|_| jar.ends_with("zookeeper.jar"))?;
            dir.read_dir().ok()?.flatten().map(|it| it.path()).filter(|it| is_same_file(it, jar)).find_map(of_jar)
        };
        let mut versions = self.open_files().filter_map(|file| of_link(&file).or_else(|| of_jar(file)));
        versions.next().filter(|first| versions.all(|it| it == *first))
    }

    fn ancestors(self) -> impl Iterator<Item = Process> {
        let parent = |it: &Process| it.status("PPid").parse().ok().map(Process);
        std::iter::successors(parent(&self), parent)
    }

    /// The supervisor that started this process, directly or through wrappers such as a shell.
    fn supervisor(self) -> Option<String> {
        let ancestor = self.ancestors().find(|it| !super::units::is_wrapper(*it))?;
        Some(ancestor.status("Name")).filter(|name| SUPERVISORS.contains(&&**name))
    }

    /// Whether one of its wrappers has a second child.
    fn has_siblings(self) -> bool {
        let child_count = |parent: Process| Process::all().filter(|it| it.ancestors().next() == Some(parent)).count();
        self.ancestors().take_while(|it| super::units::is_wrapper(*it)).any(|wrapper| child_count(wrapper) > 1)
    }

    fn read_nul_separated(self, name: &str) -> Option<Vec<OsString>> {
        let bytes = fs::read(self.path(name)).ok()?;
        let items = bytes.split_inclusive(|byte| *byte == 0).map(|item| item.strip_suffix(b"\0").unwrap_or(item));
        Some(items.map(|item| OsStr::from_bytes(item).into()).collect())
    }

    /// How the process was started. `None` if it is not an Apache server with a zoo.cfg, or if we may not inspect it.
    pub(super) fn launch(self) -> Option<Launch> {
        // An upgrade of Java may have replaced the file.
        let program = PathBuf::from(fs::read_link(self.path("exe")).ok()?.to_str()?.trim_end_matches(" (deleted)"));
        if !program.ends_with("java") {
            return None;
        }
        let words = self.read_nul_separated("cmdline")?;
        let environment = self.read_nul_separated("environ")?;
        let directory = fs::read_link(self.path("cwd")).ok()?;
        let variable = |name: &str| {
            let values = environment.iter().filter_map(|it| it.to_str()?.strip_prefix(name)?.strip_prefix('='));
            Vec::from_iter(values.flat_map(split))
        };
        let arguments = words.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        // Java puts these two variables before its command line. `_JAVA_OPTIONS`, added below, comes after it.
        let line = [variable("JAVA_TOOL_OPTIONS"), variable("JDK_JAVA_OPTIONS"), arguments].concat();
        let line = Vec::from_iter(line.into_iter().flat_map(|word| self.expand_flags_file(word, &directory)));
        let [flags @ .., class, zoo_cfg] = &line[..] else { return None };
        let effective = |name| self.status(name).split_whitespace().nth(1)?.parse().ok();
        let limits = self.text("limits");
        let descriptors = limits.lines().find_map(|it| it.strip_prefix("Max open files")?.split_whitespace().nth(1));
        MAIN_CLASSES.contains(&&**class).then_some(Launch {
            zoo_cfg: directory.join(zoo_cfg),
            flags: [flags, &variable("_JAVA_OPTIONS")].concat(),
            user: effective("Uid")?,
            group: effective("Gid")?,
            groups: self.status("Groups").split_whitespace().map(String::from).collect(),
            descriptors: descriptors?.parse().ok()?,
            cpus: self.status("Cpus_allowed_list"),
            output: fs::read_link(self.path("fd/1")).ok().filter(|it| it.is_file()).unwrap_or("/dev/null".into()),
            version: None,
            supervisor: self.supervisor(),
            has_siblings: self.supervisor().is_some() && self.has_siblings(),
            directory,
            program,
            words,
            environment,
        })
    }

    /// Expands an argument such as `@file` to the flags in that file. Keeps any other argument, and an unreadable file.
    fn expand_flags_file(self, word: String, directory: &Path) -> Vec<String> {
        let text =
            flags_file(&word).and_then(|file| fs::read_to_string(self.path_in_namespace(&directory.join(file))).ok());
        let Some(text) = text else { return vec![word] };
        text.lines().filter(|line| !line.trim_start().starts_with('#')).flat_map(split).collect()
    }
}

pub(super) fn flags_file(word: &str) -> Option<&str> {
    word.strip_prefix('@').or_else(|| word.strip_prefix("-XX:VMOptionsFile="))
}

/// Java splits at blanks outside quotes.
fn split(text: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for letter in text.chars() {
        match (quote, letter) {
            (None, '"' | '\'') => quote = Some(letter),
            (None, _) if letter.is_ascii_whitespace() => words.push(String::new()),
            _ if quote == Some(letter) => quote = None,
            _ => words.last_mut().expect("never empty").push(letter),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

impl Launch {
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.environment.iter().find_map(|it| it.to_str()?.strip_prefix(name)?.strip_prefix('='))
    }

    pub(super) fn supervisor(&self) -> Option<&str> {
        self.variable("SUPERVISOR_PROCESS_NAME").map(|_| "supervisord").or(self.supervisor.as_deref())
    }

    /// Whether the supervised program consists only of Apache, so that stopping it stops nothing else. The supervisor's
    /// environment variables do not show this, because every descendant inherits them.
    pub(super) fn is_whole_program(&self) -> bool {
        self.supervisor.is_some() && !self.has_siblings
    }

    /// Asks supervisord to `start` or `stop` Apache, and returns the program's name. `None` without supervisord.
    pub(super) fn supervisorctl(&self, action: &str) -> Option<Result<String, String>> {
        let name = self.variable("SUPERVISOR_PROCESS_NAME")?;
        let program = format!("{}:{name}", self.variable("SUPERVISOR_GROUP_NAME").unwrap_or(name));
        let mut command = Command::new("supervisorctl");
        // supervisorctl looks for its configuration in the working directory. This process has changed to Apache's
        // directory, so run it elsewhere.
        command.current_dir("/");
        if let Some(socket) = self.variable("SUPERVISOR_SERVER_URL").filter(|it| it.starts_with("unix://")) {
            command.args(["-s", socket]);
        }
        let done = super::host::output(command.args([action, &program]));
        Some(done.map(|_| program).map_err(|why| format!("supervisorctl failed: {why}")))
    }

    /// Checks that Apache's class path still has a server. An upgrade may have moved Java, or renamed single jars, so
    /// those need not be there.
    pub(super) fn check_class_path(&self) -> Result<(), String> {
        let after_flag = self.words.iter().skip_while(|it| *it != "-cp" && *it != "-classpath").nth(1);
        let Some(class_path) = after_flag.and_then(|it| it.to_str()).or(self.variable("CLASSPATH")) else {
            return Ok(());
        };
        let is_server_jar =
            |name: &OsStr| name.to_str().is_some_and(|it| it.starts_with("zookeeper") && it.ends_with(".jar"));
        let has_server = |entry: &str| {
            let folder = self.directory.join(entry).parent().and_then(|it| it.read_dir().ok());
            folder.into_iter().flatten().flatten().any(|it| is_server_jar(&it.file_name()) && it.path().exists())
        };
        // The server's jar may have another name. So also accept a class path without wildcards whose entries exist.
        let is_complete = class_path.split(':').all(|entry| self.directory.join(entry.trim_end_matches('*')).exists());
        let has_wildcard = class_path.contains('*');
        (class_path.split(':').any(has_server) || is_complete && !has_wildcard)
            .then_some(())
            .ok_or_else(|| "its class path has no ZooKeeper jar".to_owned())
    }

    /// A `krb5.conf` in the JVM's installation, which Java prefers to the system's.
    pub(super) fn own_krb5_conf(&self) -> Option<PathBuf> {
        let home = self.program.parent()?.parent()?;
        ["conf", "lib", "jre/lib"].iter().map(|it| home.join(it).join("security/krb5.conf")).find(|file| file.is_file())
    }

    /// Starts the server as it ran before, detached from this terminal. Its environment and output file are applied
    /// only after the switch to its user.
    pub(super) fn start(&self) -> std::io::Result<()> {
        let mut command = Command::new("prlimit");
        command.args([&format!("--nofile={}", self.descriptors), "taskset", "-c", &self.cpus, "setpriv"]);
        command.args([format!("--reuid={}", self.user), format!("--regid={}", self.group)]);
        command.arg(if self.groups.is_empty() {
            "--clear-groups".into()
        } else {
            format!("--groups={}", self.groups.join(","))
        });
        // The shell gets the variables on its input: other users can read a command line.
        let mut script = Vec::new();
        let join = |words: &[OsString]| {
            shlex::bytes::try_join(words.iter().map(|word| word.as_bytes())).map_err(std::io::Error::other)
        };
        for variable in self.environment.chunks(1) {
            script.extend([&b"command export "[..], &join(variable)?, b"\n"].concat());
        }
        let line = [&[self.program.clone().into()], &self.words[1..]].concat();
        script.extend([&b"exec "[..], &join(&line)?, b" </dev/null 2>&1\n"].concat());
        // Append the output to the file `$0` if it is writable. Then run `script` with an empty environment.
        command.args(["sh", "-c", r#"[ ! -w "$0" ] || exec >>"$0"; exec env -i /bin/sh"#]).arg(&self.output);
        command.current_dir(&self.directory).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = ringkeeper_sys::process::detach(&mut command).spawn()?;
        std::io::Write::write_all(&mut child.stdin.take().expect("piped"), &script)
    }
}

/// The listening sockets that overlap with this address, in the form `socket:[INODE]` that /proc/PID/fd uses.
pub(super) fn listeners(address: SocketAddr) -> Vec<PathBuf> {
    let tables = ["tcp", "tcp6"].map(|it| fs::read_to_string(format!("/proc/net/{it}")).unwrap_or_default()).concat();
    let overlaps =
        |ip: IpAddr| ip.is_unspecified() || address.ip().is_unspecified() || ip == address.ip().to_canonical();
    let all = tables
        .lines()
        .filter_map(parse_listener_row)
        .filter(|(at, _)| at.port() == address.port() && overlaps(at.ip()));
    all.map(|(_, inode)| format!("socket:[{inode}]").into()).collect()
}

/// Parses a row of /proc/net/tcp or tcp6 into its address and inode, if the state is LISTEN (`0A`). The kernel prints
/// the address as 32-bit words in native byte order.
fn parse_listener_row(row: &str) -> Option<(SocketAddr, &str)> {
    let [_, local, _, "0A", _, _, _, _, _, inode, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
    let (digits, port) = local.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..digits.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(digits.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => IpAddr::from(v4),
        Err(v6) => IpAddr::from(<[u8; 16]>::try_from(v6).ok()?).to_canonical(),
    };
    Some((SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?), inode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_join_words_and_a_backslash_is_a_letter() {
        assert_eq!(split(r#" -Da="CN=x, O='y'"  -Db=c\d#e "#), ["-Da=CN=x, O='y'", r"-Db=c\d#e"]);
    }

    #[test]
    fn a_port_leads_to_its_process_only_on_its_address() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let owner =
            |ip: [u8; 4]| Process::listening_on((ip, socket.local_addr().unwrap().port()).into()).map(|it| it.0);
        assert!(owner([127, 0, 0, 1]).is_some() && owner([0; 4]).is_some());
        assert_eq!(owner([127, 9, 9, 9]), None);
    }
}
