//! Detects an Apache ZooKeeper that is running on a data directory. Apache takes no lock, so this looks for its traces:
//!
//! - Its newest log is open for writing. That shows an Apache in any container on this host, but only after its first
//!   write.
//! - /proc lists its process, and its zoo.cfg names the directory.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ringkeeper_config::value_in;
use ringkeeper_sys::layout::is_same_directory;
use ringkeeper_sys::{file_lease, mounts};

use super::{ConvertError, files};

/// The Java classes that start a server.
pub const MAIN_CLASSES: [&str; 2] =
    ["org.apache.zookeeper.server.quorum.QuorumPeerMain", "org.apache.zookeeper.server.ZooKeeperServerMain"];

/// The sign that Apache is using a directory.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Running {
    #[error("Apache still runs, as process {0}")]
    Process(u32),
    #[error("Apache still runs: a process has {0} open for writing")]
    OpenLog(PathBuf),
    #[error("Apache still runs: its files have changed while they were read")]
    Changed,
    /// An Apache runs as the owner of the files, and this user may not see which directories it uses.
    #[error("Apache runs as process {0}, and only its user or root can see whether it uses these files")]
    Hidden(u32),
}

/// Looks for an Apache that uses this `dataDir` or `dataLogDir`. Each may also be the `version-2` inside.
pub fn find(data_dir: &Path, log_dir: &Path) -> Option<Running> {
    let folders = [data_dir, log_dir].map(files::apache_dir);
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes = pids.filter_map(|entry| inspect(entry.file_name().to_str()?.parse().ok()?, &folders));
    let newest_log = files::without_copies(&folders[1], "log").ok().and_then(|[mut logs, _]| logs.pop());
    let open_log = newest_log.map(|(_, log)| log).filter(|log| file_lease::has_writer(log)).map(Running::OpenLog);
    // Prefer a proof to a suspicion.
    processes.chain(open_log).min_by_key(|sign| matches!(sign, Running::Hidden(_)))
}

/// Fails if [`find`] finds an Apache.
pub(super) fn refuse(data_dir: &Path, log_dir: &Path) -> Result<(), ConvertError> {
    find(data_dir, log_dir).map_or(Ok(()), |sign| Err(ConvertError::ApacheRuns { dir: data_dir.into(), sign }))
}

/// Runs `read` on Apache's files, and fails if Apache runs before, during or after it.
pub(super) fn while_stopped<T>(
    data_dir: &Path,
    log_dir: &Path,
    read: impl FnOnce() -> Result<T, ConvertError>,
) -> Result<T, ConvertError> {
    refuse(data_dir, log_dir)?;
    let before = versions(data_dir, log_dir)?;
    let result = read();
    // This also shows a busy Apache on another host. It comes first, because a change can make `read` fail.
    if versions(data_dir, log_dir)? != before {
        return Err(ConvertError::ApacheRuns { dir: data_dir.into(), sign: Running::Changed });
    }
    refuse(data_dir, log_dir).and(result)
}

/// The snapshots and logs, each with the time of its last change.
fn versions(data_dir: &Path, log_dir: &Path) -> Result<Vec<(PathBuf, Option<SystemTime>)>, ConvertError> {
    let list = |dir, kind| files::numbered(&files::apache_dir(dir), kind);
    let all = [list(data_dir, "snapshot")?, list(log_dir, "log")?].concat();
    Ok(all.into_iter().map(|(_, file)| (file.clone(), files::modified(&file))).collect())
}

/// Whether this process is a JVM that uses one of these `version-2` directories.
fn inspect(pid: u32, folders: &[PathBuf; 2]) -> Option<Running> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let line = fs::read(process.join("cmdline")).ok()?;
    let line = String::from_utf8_lossy(&line);
    let mut words = line.split_terminator('\0');
    words.next().filter(|program| Path::new(program).ends_with("java"))?;
    let arguments = Vec::from_iter(words.skip_while(|word| !MAIN_CLASSES.contains(word)).skip(1));
    let is_source = |dir: &Path| folders.iter().any(|it| is_same_directory(it, dir));
    // A server that is embedded in another program has no known main class.
    let is_log_in_source = |descriptor: fs::DirEntry| {
        let file = fs::read_link(descriptor.path()).ok().filter(|it| it.file_stem() == Some("log".as_ref()));
        file.and_then(|it| seen_by(&process, it.parent()?)).is_some_and(|dir| is_source(&dir))
    };
    if fs::read_dir(process.join("fd")).into_iter().flatten().flatten().any(is_log_in_source) {
        return Some(Running::Process(pid));
    }
    match configured_dirs(&process, &arguments) {
        Some(dirs) => dirs.iter().any(|dir| is_source(&files::apache_dir(dir))).then_some(Running::Process(pid)),
        None => {
            let owner = |path: &Path| path.metadata().ok().map(|it| it.uid());
            (is_hidden(&process) && owner(&process)? == owner(&folders[0])?).then_some(Running::Hidden(pid))
        }
    }
}

/// The data directories that the arguments of a server's main class name. `None` if they cannot be determined.
fn configured_dirs(process: &Path, arguments: &[&str]) -> Option<Vec<PathBuf>> {
    let dirs = match arguments {
        [] => Vec::new(),
        [zoo_cfg] => {
            let text = fs::read(seen_by(process, zoo_cfg.as_ref())?).ok()?;
            ["dataDir", "dataLogDir"].iter().filter_map(|key| value_in(&text, key)).collect()
        }
        [_port, data_dir, ..] => vec![(*data_dir).to_owned()],
    };
    dirs.iter().map(|dir| seen_by(process, dir.trim().as_ref())).collect()
}

/// Whether this user may not follow the process's links in /proc.
fn is_hidden(process: &Path) -> bool {
    fs::read_link(process.join("root")).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Our name for the file that the process calls `path`. The process may have other mounts.
fn seen_by(process: &Path, path: &Path) -> Option<PathBuf> {
    if is_hidden(process) {
        let has_our_mounts = fs::read_to_string(process.join("mountinfo")).is_ok_and(|it| it == mounts::table());
        return (has_our_mounts && path.is_absolute()).then(|| path.into());
    }
    Some(path.strip_prefix("/").map_or_else(|_| process.join("cwd").join(path), |it| process.join("root").join(it)))
}
