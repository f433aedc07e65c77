//! Asks the host about the package's systemd unit and about users.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringkeeper_config::assemble::assemble_all;
use ringkeeper_config::{Machine, Request};
use ringkeeper_sys::layout::is_same_directory;

/// `ringkeeper.service`, with its drop-ins.
pub(super) struct Unit {
    pub uid: u32,
    /// `None` if the unit names no file that this user can see.
    zoo_cfg: Option<PathBuf>,
}

impl Unit {
    /// `None` if the host has no systemd, or no such unit.
    pub(super) fn find() -> Option<Unit> {
        let shown = output("systemctl", &["show", "--property=ExecStart,User", "ringkeeper.service"])?;
        let property = |key| shown.lines().find_map(|line| line.strip_prefix(key)).filter(|it| !it.is_empty());
        let arguments = property("ExecStart=")?.split_once(" serve ")?.1.split(" ; ").next()?;
        // systemd does not quote a path that contains spaces. So try the whole text as one path, and then each word.
        let mut paths = [arguments].into_iter().chain(arguments.split(' ')).map(Path::new);
        let zoo_cfg = paths.find(|path| path.is_absolute() && path.is_file()).and_then(|it| it.canonicalize().ok());
        let uid = property("User=").map_or(Some(0), |user| output("id", &["-u", user])?.parse().ok())?;
        Some(Unit { uid, zoo_cfg })
    }

    /// Whether `config_or_dir` is the unit's zoo.cfg or its data directory.
    pub(super) fn serves(&self, config_or_dir: &Path) -> bool {
        let Some(zoo_cfg) = &self.zoo_cfg else { return false };
        if config_or_dir.is_dir() {
            // The configuration may still be incomplete, for example without myid.
            return is_same_directory(
                config_or_dir,
                &assemble_all(&Request::file(zoo_cfg), &Machine).0.journal.data_dir,
            );
        }
        config_or_dir.canonicalize().is_ok_and(|config_or_dir| config_or_dir == *zoo_cfg)
    }
}

/// What `systemctl show` says about the unit. Empty unless the unit runs the server of this zoo.cfg.
pub(crate) fn unit_properties(zoo_cfg: &Path) -> BTreeMap<String, String> {
    let unit = Unit::find().filter(|unit| unit.serves(zoo_cfg));
    let shown = unit.and_then(|_| output("systemctl", &["show", "--all", "ringkeeper.service"])).unwrap_or_default();
    shown.lines().filter_map(|line| line.split_once('=')).map(|(key, value)| (key.into(), value.into())).collect()
}

/// The user's name, or the number if the user has no name.
pub(super) fn user_name(uid: u32) -> String {
    let number = uid.to_string();
    output("id", &["-nu", &number]).unwrap_or(number)
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let done = Command::new(program).args(arguments).output().ok().filter(|done| done.status.success())?;
    Some(String::from_utf8_lossy(&done.stdout).trim().to_owned())
}
