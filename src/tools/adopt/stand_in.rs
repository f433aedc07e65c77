//! Turns Apache's unit into a *stand-in*, which runs nothing and requires ringkeeper. Dependent units then need not be
//! edited or stopped.
//!
//! Until `finish`, the stand-in is a drop-in that overrides Apache's unit. A drop-in cannot clear settings that it does
//! not know, and those may name files that are removed with Apache. So `finish` replaces the whole unit.

use std::fs;
use std::path::{Path, PathBuf};

use ringkeeper_sys::{durable, outln};

use super::at;
use super::host::remove;
use super::units::{
    ApacheUnit, IGNORE_DEPENDENCIES, RINGKEEPER_UNIT, SIGNATURE, WITHOUT_COMMANDS, has_systemd, property,
    set_unit_file, systemctl,
};

const OPERATORS_UNITS: &str = "/etc/systemd/system";
/// The final stand-in goes here. It then hides a package's unit, and survives the removal of Apache's own files.
const LOCAL_UNITS: &str = "/usr/local/lib/systemd/system";
const PACKAGED_UNITS: [&str; 3] = ["/run/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// systemd ignores a file with this extension.
const SET_ASIDE: &str = "before-finish";

fn is_ours(file: &Path) -> bool {
    fs::read(file).is_ok_and(|text| text.starts_with(SIGNATURE.as_bytes()))
}

fn is_present(file: &Path) -> bool {
    file.symlink_metadata().is_ok()
}

/// Renames a file of Apache's, if it exists.
fn set_aside(file: &Path) -> Result<(), String> {
    if is_present(file) && !is_ours(file) {
        let aside = file.with_added_extension(SET_ASIDE);
        durable::rename(file, &aside).map_err(at(file))?;
        outln!("Renamed {} to {}.", file.display(), aside.display());
    }
    Ok(())
}

/// Undoes [`set_aside`], and removes the file that has taken its place. A file that was installed since stays.
fn put_back(file: &Path) -> Result<(), String> {
    let aside = file.with_added_extension(SET_ASIDE);
    if is_ours(file) {
        remove(file)?;
    }
    if is_present(&aside) && !is_present(file) { durable::rename(&aside, file).map_err(at(file)) } else { Ok(()) }
}

impl ApacheUnit {
    fn drop_in_dir(&self) -> PathBuf {
        format!("{OPERATORS_UNITS}/{}.d", self.name).into()
    }

    fn drop_in(&self) -> PathBuf {
        self.drop_in_dir().join("zz-ringkeeper.conf")
    }

    fn unit_files(&self) -> [PathBuf; 2] {
        [LOCAL_UNITS, OPERATORS_UNITS].map(|dir| Path::new(dir).join(&self.name))
    }

    pub(super) fn is_stand_in(&self) -> bool {
        self.drop_in().exists()
    }

    /// Stops the unit's processes by restarting it as the stand-in. A plain stop would also stop units bound to it.
    pub(super) fn become_stand_in(&self) -> Result<(), String> {
        set_unit_file(self.drop_in(), Some(&stand_in()))?;
        systemctl(&["restart", IGNORE_DEPENDENCIES, &self.name]).map(drop)
    }

    /// Replaces Apache's unit and drop-ins by a stand-in that inherits nothing. Our own drop-in stays, in case a
    /// configuration tool installs Apache's unit again.
    pub(super) fn keep_stand_in(&self) -> Result<(), String> {
        if !has_systemd() {
            return Ok(());
        }
        let [local, operators] = self.unit_files();
        set_unit_file(self.drop_in(), Some(&stand_in()))?;
        set_aside(&local)?;
        set_unit_file(&local, Some(&stand_in()))?;
        set_aside(&operators)?;
        // Skip drop-ins that apply to all services. Also skip empty ones, which only mask another drop-in.
        let drop_ins = property(&self.name, "DropInPaths");
        let is_apaches = |file: &&Path| {
            !file.parent().is_some_and(|it| it.ends_with("service.d")) && file.metadata().is_ok_and(|it| it.len() > 0)
        };
        for file in drop_ins.split(' ').map(Path::new).filter(is_apaches).filter(|it| !is_ours(it)) {
            // Mask the drop-in by a file of the same name in /etc. This also works for a package's or template's.
            let hiding = self.drop_in_dir().join(file.file_name().unwrap_or_default());
            set_aside(&hiding)?;
            set_unit_file(&hiding, Some("# This hides a drop-in of Apache's unit.\n"))?;
        }
        systemctl(&["daemon-reload"]).map(drop)
    }

    /// Whether [`ApacheUnit::restore`] would leave a unit of this name.
    pub(super) fn has_original(&self) -> bool {
        let template = self.name.split_once('@').map(|(prefix, _)| format!("{prefix}@.service"));
        let names = [self.name.clone(), format!("{}.{SET_ASIDE}", self.name)].into_iter().chain(template);
        let dirs = [&[OPERATORS_UNITS, LOCAL_UNITS][..], &PACKAGED_UNITS].concat();
        let files = names.flat_map(|name| dirs.iter().map(move |dir| Path::new(dir).join(&name)));
        let init_script = Path::new("/etc/init.d").join(self.name.trim_end_matches(".service"));
        !has_systemd() || files.chain([init_script]).any(|file| file.is_file() && !is_ours(&file))
    }

    /// Removes the stand-in, and starts nothing.
    pub(super) fn restore(&self) -> Result<(), String> {
        // Apache will be started outside this unit, so the unit must not stay active.
        if !self.ran_apache && self.is_stand_in() {
            systemctl(&["stop", IGNORE_DEPENDENCIES, &self.name])?;
        }
        let entries = Vec::from_iter(self.drop_in_dir().read_dir().into_iter().flatten().flatten().map(|it| it.path()));
        let original_name =
            |file: PathBuf| if file.extension() == Some(SET_ASIDE.as_ref()) { file.with_extension("") } else { file };
        let drop_ins = entries.into_iter().map(original_name).filter(|it| *it != self.drop_in());
        // Restore the unit in /etc before removing the stand-in in /usr/local, so that the unit always exists.
        self.unit_files().into_iter().rev().chain(drop_ins).try_for_each(|file| put_back(&file))?;
        set_unit_file(self.drop_in(), None)
    }
}

/// The text of the stand-in. It clears `User=`, because Apache's user may be deleted. It also clears the directory
/// settings, because systemd would give those directories to root.
fn stand_in() -> String {
    format!(
        "[Unit]\nDescription=Stand-in for Apache ZooKeeper, which ringkeeper has replaced\n\
         Requires={RINGKEEPER_UNIT}.service\nAfter={RINGKEEPER_UNIT}.service\nConditionPathExists=\nAssertPathExists=\nStartLimitIntervalSec=0\n\n\
         {WITHOUT_COMMANDS}ExecStart=/bin/true\nRemainAfterExit=yes\nKillMode=control-group\nSuccessExitStatus=143\n\
         User=\nGroup=\nSupplementaryGroups=\nEnvironmentFile=\nWorkingDirectory=/\n\
         StateDirectory=\nLogsDirectory=\nCacheDirectory=\nRuntimeDirectory=\nConfigurationDirectory=\n"
    )
}
