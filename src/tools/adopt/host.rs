//! The state and helpers that the steps of `adopt` share.

use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringkeeper_config::Config;
use ringkeeper_convert::adopted::{self, Adopted};
use ringkeeper_sys::durable::{self, Draft};

use super::account::Account;
use super::installation::Installation;
use super::process::Process;
use super::record::{Phase, Record};
use super::{AdoptArgs, Outcome, Step, absolute, at};

pub(super) struct Host {
    pub args: AdoptArgs,
    pub apache: Installation,
    /// The progress of the migration, saved between steps.
    pub record: Record,
    /// The directory in which the operator started the step. This process changes to Apache's directory, but must run
    /// `ok-to-stop` here, because the operator's environment variables may hold relative paths.
    pub working_directory: PathBuf,
    _config_dir_lock: File,
}

impl Host {
    pub(super) fn open(mut args: AdoptArgs) -> Outcome<Host> {
        let (lock, record) = lock_record(&args)?;
        // `start` is allowed too, because it brings ringkeeper back after a failed `back`.
        if record.phase == Phase::Finished && !matches!(args.step, Some(Step::Back | Step::Start)) {
            return Err("the migration of this host is finished, so only the step `back` is left".to_owned().into());
        }
        // `finish` may have asked the operator to move the data since the plan was written.
        if let Some([data, journal]) = super::disks::configured(&args.zoo_cfg())
            && data.join(adopted::FLAG).exists()
            && !args.data_dir.join(adopted::FLAG).exists()
        {
            (args.data_dir, args.data_log_dir) = (data, Some(journal));
        }
        let working_directory = absolute(".".as_ref());
        let last_seen = record.launch.clone().filter(|it| super::process::is_same_file(&it.zoo_cfg, &args.apache));
        let apache = Installation::find(&args.apache, last_seen).map_err(|why| record.explain_missing_apache(why))?;
        Ok(Host { args, apache, record, working_directory, _config_dir_lock: lock })
    }

    pub(super) fn save_phase(&mut self, phase: Phase) -> Result<(), String> {
        self.record.phase = phase;
        self.record.save(&self.args.config_dir)
    }

    /// The command with which the operator runs `step` of the plan.
    pub(super) fn command(&self, step: &str) -> String {
        let plan = self.args.plan.as_deref().unwrap_or_default();
        format!("sh {} {step}", shlex::try_quote(plan).unwrap_or_default())
    }

    pub(super) fn zoo_cfg(&self) -> PathBuf {
        self.args.zoo_cfg()
    }

    pub(super) fn check_directories(&self, Config { journal, .. }: &Config) -> Result<(), String> {
        if journal.data_dir == self.args.data_dir && journal.data_log_dir == self.args.journal_dir() {
            return Ok(());
        }
        Err(at(&self.zoo_cfg())(
            "dataDir or dataLogDir differs from the plan; pass these directories to `adopt` as --data-dir and --data-log-dir",
        ))
    }

    /// The directories of ringkeeper's snapshots and of its journal. They may be the same.
    pub(super) fn ringkeeper_dirs(&self) -> [PathBuf; 2] {
        [&*self.args.data_dir, self.args.journal_dir()].map(|it| it.join("ringkeeper"))
    }

    pub(super) fn apache_dirs(&self) -> [PathBuf; 2] {
        self.apache.dirs()
    }

    pub(super) fn adopted(&self) -> Adopted {
        Adopted::new(&self.args.data_dir, &absolute(&self.apache.data_dir), &absolute(&self.apache.log_dir))
    }

    /// The file that shows that ringkeeper has the newest data. It is created after the import, and removed on a return
    /// to Apache. All releases use the same name.
    pub(super) fn import_flag(&self) -> PathBuf {
        self.args.data_dir.join(adopted::FLAG)
    }

    /// Whether the data has been imported. Fails if the record says that it has, but the flag file is missing.
    pub(super) fn has_moved(&self) -> Result<bool, String> {
        let is_marked = self.import_flag().exists();
        if matches!(self.record.phase, Phase::Moved | Phase::Finished) && !is_marked {
            let flag_file = self.import_flag();
            return Err(format!(
                "this host has moved, but {} is missing: mount its disk, or create the file",
                flag_file.display()
            ));
        }
        Ok(is_marked)
    }

    pub(super) fn apache_process(&self) -> Option<Process> {
        Process::apache_with(&self.apache.zoo_cfg).map(|(process, _)| process)
    }

    pub(super) fn ringkeeper_process(&self) -> Option<Process> {
        server_using_data_dir(&self.args.data_dir)
    }

    pub(super) fn has_stopped_apache(&self) -> bool {
        ![Phase::Apache, Phase::Finished].contains(&self.record.phase) && self.apache_process().is_none()
    }

    pub(super) fn await_ok_to_stop(&self) -> Result<(), String> {
        await_ok_to_stop(&self.args.member, &self.working_directory)
    }
}

/// Locks the configuration directory and loads the record of progress. The lock lasts while the returned file is open.
pub(super) fn lock_record(args: &AdoptArgs) -> Result<(File, Record), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("run the steps of the plan as root".to_owned());
    }
    let dir = &args.config_dir;
    let lock = fs::create_dir_all(dir).and_then(|()| File::open(dir)).map_err(at(dir))?;
    lock.try_lock().map_err(|_| "another step of the plan is running".to_owned())?;
    let record = Record::load(dir)?;
    // Fail if ringkeeper's unit or zoo.cfg already belongs to another server.
    super::claims::service_conflict(args, &record).map_or(Ok((lock, record)), Err)
}

/// Finds the ringkeeper process that has this data directory's lock file open, even if it is not serving.
pub(super) fn server_using_data_dir(data_dir: &Path) -> Option<Process> {
    let lock = data_dir.join("ringkeeper/lock");
    Process::all().find(|it| it.has_open(&lock))
}

/// Waits until the ensemble would keep its quorum without `member`, by running `ringkeeper ok-to-stop`.
pub(super) fn await_ok_to_stop(member: &str, working_directory: &Path) -> Result<(), String> {
    let mut command = Command::new("/proc/self/exe");
    command.args(["ok-to-stop", "--wait", "--server", member]).current_dir(working_directory);
    match ringkeeper_sys::process::bind_to_parent(&mut command).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(_) => Err("ok-to-stop did not confirm that the quorum is safe, so this member keeps running".to_owned()),
        Err(error) => Err(format!("cannot run ok-to-stop: {error}")),
    }
}

/// Runs a command and returns its standard output. If the command fails, the error holds both of its output streams.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let done = command.output().map_err(|error| format!("cannot run {}: {error}", command.get_program().display()))?;
    let [text, errors] = [done.stdout, done.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    if done.status.success() { Ok(text.trim().to_owned()) } else { Err((text + &errors).trim().to_owned()) }
}

pub(super) fn write(path: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let draft = Draft::fresh(path).map_err(at(path))?;
    draft.file().set_permissions(Permissions::from_mode(mode)).and_then(|()| draft.finish_with(bytes)).map_err(at(path))
}

/// As [`write()`], for a file that must never be seen with another owner.
pub(super) fn write_as(owner: &Account, path: &Path, bytes: &[u8], mode: u32) -> Result<(), String> {
    let draft = Draft::fresh(path).map_err(at(path))?;
    std::os::unix::fs::fchown(draft.file(), Some(owner.user), Some(owner.group)).map_err(at(path))?;
    draft.file().set_permissions(Permissions::from_mode(mode)).and_then(|()| draft.finish_with(bytes)).map_err(at(path))
}

pub(super) fn remove(file: &Path) -> Result<(), String> {
    match durable::remove(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(at(file)(error)),
        _ => Ok(()),
    }
}

pub(super) fn with_suffix(dir: &Path, suffix: i64) -> PathBuf {
    dir.with_extension(suffix.to_string())
}

/// A suffix that is unused for all of these directories: the Unix time in seconds, incremented if necessary.
pub(super) fn unused_timestamp_suffix(dirs: &[PathBuf]) -> i64 {
    let now = ringkeeper_sys::clock::now().wall.0 / 1000;
    (now..i64::MAX).find(|it| dirs.iter().all(|dir| !with_suffix(dir, *it).exists())).unwrap_or(now)
}

/// Renames a directory by adding `suffix`, unless an earlier attempt has done so.
pub(super) fn set_aside(dir: &Path, suffix: i64) -> Result<(), String> {
    let renamed = with_suffix(dir, suffix);
    if dir.exists() && !renamed.exists() { durable::rename(dir, &renamed).map_err(at(dir)) } else { Ok(()) }
}

/// Completes a directory that an import or export has written. Copies the epoch files from the old directory `source`,
/// so that the member does not forget which epoch it has accepted. Then gives the files to the owner of
/// `owner_reference`.
pub(super) fn copy_epochs_and_owner(dir: &Path, source: &Path, owner_reference: &Path) -> Result<(), String> {
    ringkeeper_convert::copy_epochs(source, dir).map_err(|error| error.to_string())?;
    copy_owner(dir, owner_reference)?;
    File::open(dir).and_then(|it| Ok(rustix::fs::syncfs(it)?)).map_err(at(dir))
}

/// Gives `dir` and its contents the owner and group of `owner_reference`.
pub(super) fn copy_owner(dir: &Path, owner_reference: &Path) -> Result<(), String> {
    output(Command::new("chown").args(["-R", "--reference"]).args([owner_reference, dir])).map(drop)
}
