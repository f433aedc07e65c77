//! Helps offline commands on a host where the server runs as its own user, and the operator works as root.
//!
//! - Files that root writes for the server are given to the server's user (`owner.rs`).
//! - Advice on starting the server names the package's systemd unit, if that unit runs the server (`unit.rs`). The
//!   advice never suggests running the server as root on another user's data.

mod owner;
mod unit;

use std::path::{Path, PathBuf};

use ringkeeper_config::Config;
use ringkeeper_convert::files::{OURS, names};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::geteuid;

pub(crate) use owner::ServerFiles;
use owner::owner_of;
pub(crate) use unit::unit_properties;
use unit::{Unit, user_name};

const START_UNIT: &str = "`sudo systemctl start ringkeeper`";

/// Sentences that say how to start a server. `config_or_dir` is its zoo.cfg or its data directory.
pub(crate) fn start_advice(config_or_dir: &Path, data_dir: &Path, log_dir: &Path) -> String {
    if let Some(unit) = Unit::find().filter(|unit| unit.serves(config_or_dir)) {
        let is_foreign = |dir: &&Path| unit.uid != 0 && owner_of(&dir.join(OURS)).is_some_and(|uid| uid != unit.uid);
        let mut foreign = Vec::from_iter([data_dir, log_dir].into_iter().filter(is_foreign).map(quoted));
        foreign.dedup();
        if foreign.is_empty() {
            return format!("Start the server with {START_UNIT}.");
        }
        let (dirs, user) = (foreign.join(" and "), user_name(unit.uid));
        return format!("Make user {user} the owner of the data in {dirs}. Then start the server with {START_UNIT}.");
    }
    let serve =
        format!("ringkeeper serve {}", if config_or_dir.is_dir() { "ZOO_CFG".into() } else { quoted(config_or_dir) });
    match other_owner(data_dir).map(user_name) {
        Some(user) => format!("Start the server through its service, or run `{serve}` as user {user}, not as root."),
        None => format!("Start the server with `{serve}`."),
    }
}

/// If this process runs as root and another user owns the data, returns that user.
fn other_owner(data_dir: &Path) -> Option<u32> {
    let mut owners = [owner_of(&data_dir.join(OURS)), owner_of(data_dir)].into_iter().flatten();
    owners.find(|uid| *uid != 0 && geteuid().is_root())
}

/// Makes the systemd unit's user the owner of new secret files, such as private keys. This applies only to files that
/// root has written into a directory of that user. If that user does not own all files afterwards, returns advice on
/// how to install them.
pub(crate) fn give_secrets(files: &[PathBuf]) -> Option<String> {
    let unit = Unit::find().filter(|unit| unit.uid != 0)?;
    let not_owned = Vec::from_iter(files.iter().filter(|file| !owner::chown_one(file, unit.uid).unwrap_or(false)));
    let (file, user) = (quoted(not_owned.first()?), user_name(unit.uid));
    Some(format!(
        "The service runs as user {user}, who does not own {file}. \
         Install each file that a server needs with `sudo install -o {user} -m 600 FILE /etc/ringkeeper/`."
    ))
}

/// A server that root has started by hand on the data of the package's unit.
pub(crate) struct RootServer<'a>(&'a Config);

impl<'a> RootServer<'a> {
    pub(crate) fn detect(config: &'a Config) -> Option<RootServer<'a>> {
        let data_dir = &config.journal.data_dir;
        let owner = other_owner(data_dir)?;
        Unit::find().filter(|unit| unit.uid == owner && unit.serves(data_dir)).map(|_| RootServer(config))
    }

    pub(crate) fn warning(&self) -> String {
        format!("this server runs as root on the data of ringkeeper.service; stop it, and run {START_UNIT}")
    }

    /// Gives the files that the server has written to the unit's user. Call it after the server has stopped.
    pub(crate) fn give_files_back(&self) -> Result<(), String> {
        let Config { journal, audit, .. } = self.0;
        let directories = [&journal.data_dir, &journal.data_log_dir].map(|dir| dir.join(OURS));
        // Include these only if they are regular files. The unit's user could replace one with a link or a directory,
        // to make root give away other files.
        let files = rewritten_files(self.0).into_iter().chain(audit.file.clone());
        let paths =
            directories.into_iter().chain(files.filter(|it| it.symlink_metadata().is_ok_and(|it| it.is_file())));
        ServerFiles::at(paths).give_to_server()
    }
}

/// zoo.cfg and the files that a reconfiguration writes beside it.
fn rewritten_files(config: &Config) -> Vec<PathBuf> {
    let list = || {
        let zoo_cfg = config.config_file.as_ref().filter(|_| config.quorum.reconfig_enabled)?.canonicalize().ok()?;
        let (dir, name) = (zoo_cfg.parent()?, zoo_cfg.file_name()?.to_str()?);
        Some(names(dir).ok()?.iter().filter(|it| it.starts_with(name)).map(|it| dir.join(it)).collect())
    };
    list().unwrap_or_default()
}

/// For a server that could not open its data: names a file of another user that it cannot use, and the remedy.
pub(crate) fn ownership_advice(config: &Config) -> Option<String> {
    let me = geteuid().as_raw();
    let mut directories = vec![config.journal.data_dir.join(OURS), config.journal.data_log_dir.join(OURS)];
    directories.dedup();
    directories.retain(|folder| folder.exists());
    let foreign = |path: PathBuf| {
        let is_denied = access(&path, Access::READ_OK | Access::WRITE_OK) == Err(Errno::ACCESS);
        (is_denied && owner_of(&path)? != me).then_some(path)
    };
    let files =
        directories.iter().flat_map(|dir| names(dir).unwrap_or_default().into_iter().map(|name| dir.join(name)));
    let file = directories.iter().cloned().chain(files).find_map(foreign)?;
    let paths = directories.into_iter().chain(rewritten_files(config).into_iter().filter_map(foreign));
    Some(format!(
        "{} belongs to another user. Delete nothing: run `sudo chown -R {} {}`, and start the server again",
        file.display(),
        user_name(me),
        Vec::from_iter(paths.map(|path| quoted(&path))).join(" ")
    ))
}

/// A path as one word of a shell command.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    shlex::try_quote(&text).map_or_else(|_| text.to_string(), String::from)
}
