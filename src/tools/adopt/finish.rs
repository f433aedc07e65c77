//! `finish`, the last step of `adopt`.
//!
//! Until this step, ringkeeper may read key stores in Apache's directories, and may run as Apache's user. The step
//! copies those files and switches the user, so that Apache can be uninstalled.
//!
//! The step does not need Apache's zoo.cfg. Apache's unit remains as a stand-in (`stand_in.rs`), so that dependent
//! units keep working.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::CommandError;
use ringkeeper_client::Answer;
use ringkeeper_config::Config;
use ringkeeper_sys::layout::HOW_TO_MOVE;
use ringkeeper_sys::outln;
use ringkeeper_wire::base::Zxid;

use super::account::Account;
use super::claims::is_ringkeeper_entry;
use super::client_port::{ClientPort, Quorum};
use super::copies::{Copies, read_config};
use super::disks::{self, is_inside, resolved};
use super::host::{await_ok_to_stop, lock_record, output, server_using_data_dir, write, write_as};
use super::installation::has_three_or_more_voters;
use super::process::{Launch, Process};
use super::record::{self, Phase, Record};
use super::units::{self, IGNORE_DEPENDENCIES, RINGKEEPER_UNIT, RINGKEEPER_USER, systemctl};
use super::{AdoptArgs, Outcome};

/// The settings whose files change while the server runs, so that a copy cannot replace them.
pub(super) const RUNTIME_PATH_KEYS: [&str; 4] = ["dataDir", "dataLogDir", "oraclePath", "ringkeeper.auditFile"];

struct Finish {
    args: AdoptArgs,
    /// The saved progress of the migration. Its `launch` describes Apache's former process, including its user.
    record: Record,
    current_user: Account,
    /// The server's user after Apache's removal.
    final_user: Account,
    paths_in_use: BTreeSet<PathBuf>,
    /// The paths that may be deleted with Apache. The server must start without them.
    paths_removed_with_apache: Vec<PathBuf>,
}

/// The directories that disappear with Apache's package, its unpacked archive or its user.
pub(super) fn removed_with_apache(zoo_cfg: &Path, launch: Option<&Launch>) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    // Debian's package has this script until it is purged, even after `apt remove`.
    if output(Command::new("dpkg-query").args(["--control-show", "zookeeper", "postrm"])).is_ok() {
        dirs.extend(["/var/lib/zookeeper", "/var/log/zookeeper", "/etc/zookeeper"].map(PathBuf::from));
    }
    let is_archive =
        |top: &&Path| ["bin/zkServer.sh", "bin/zookeeper-server-start.sh"].iter().any(|it| top.join(it).exists());
    dirs.extend(zoo_cfg.ancestors().find(is_archive).map(PathBuf::from));
    let user = launch.and_then(|it| Account::find(&it.user.to_string()));
    dirs.extend(user.filter(|it| it.user != 0 && it.name != RINGKEEPER_USER).map(|it| it.home));
    // Some system users have a home such as `/` or `/usr/sbin`. Removing Apache does not delete those directories.
    dirs.retain(|it| {
        it.is_absolute()
            && !["/usr/bin", "/usr/sbin", "/usr/local"].iter().any(|system_dir| is_inside(system_dir.as_ref(), it))
    });
    dirs
}

pub(super) fn finish(args: AdoptArgs) -> Outcome {
    let (_lock, record) = lock_record(&args)?;
    if record.phase != Phase::Finished {
        let (mut step, config) = Finish::open(args, record)?;
        step.check_paths_survive_removal()?;
        step.copy_files(&config)?;
        step.restart()?;
        step.keep_stand_in()?;
        step.print_what_to_keep();
        ringkeeper_convert::finish_migration(&step.args.data_dir)?;
        step.record.phase = Phase::Finished;
        step.record.save(&step.args.config_dir)?;
    } else {
        // Redo the stand-in. If release 0.6.0 wrote it, it still inherits settings from Apache's unit.
        record.unit.iter().filter(|it| it.is_stand_in()).try_for_each(|unit| unit.keep_stand_in())?;
        // A `back` that was given up has reopened the migration.
        if let Some([data_dir, _]) = disks::configured(&args.zoo_cfg()) {
            ringkeeper_convert::finish_migration(&data_dir)?;
        }
    }
    outln!("The migration of this host is finished. Apache can be removed. The step `back` works only until then.");
    Ok(())
}

impl Finish {
    /// Checks that the host has moved, and determines the final user and the paths that must stay.
    fn open(mut args: AdoptArgs, record: Record) -> Result<(Finish, Config), String> {
        // Take the directories from zoo.cfg. An earlier attempt of this step may have asked the operator to move them.
        if let Some([data, journal]) = disks::configured(&args.zoo_cfg()) {
            (args.data_dir, args.data_log_dir) = (data, Some(journal));
        }
        let has_data = [args.data_dir.join(ringkeeper_convert::adopted::FLAG), args.data_dir.join("ringkeeper")]
            .iter()
            .all(|it| it.exists());
        // Early releases did not save their progress. A host that they migrated still shows the initial phase,
        // `Apache`.
        if !has_data || !matches!(record.phase, Phase::Moved | Phase::Apache) {
            let data = args.data_dir.display();
            return Err(format!(
                "this host has not moved to {data}: first run the step `move`, or the steps `stop` and `start`"
            ));
        }
        let volume = ringkeeper_convert::Volume::of(&args.data_dir, args.journal_dir());
        volume.refuse_restore().map_err(|error| error.to_string())?;
        if let Some((process, _)) = Process::apache_with(&args.apache) {
            return Err(format!("Apache has been started, as process {}. Stop it, and repeat this step", process.0));
        }
        let current_user = Account::of_service(args.owner.as_deref().unwrap_or(RINGKEEPER_USER))?;
        let mut final_user = current_user.clone();
        if let Some(apache) = &record.launch {
            if apache.user == current_user.user && args.owner.is_none() {
                final_user =
                    Account::find(RINGKEEPER_USER).ok_or("the user ringkeeper does not exist: install the package")?;
            }
            final_user.groups.retain(|it| *it != apache.group);
        }
        let config = read_config(&args.zoo_cfg(), &current_user)?;
        let runtime_paths =
            config.effective.iter().filter(|it| RUNTIME_PATH_KEYS.contains(&&*it.key)).map(|it| &*it.value);
        let environment_files = units::property(RINGKEEPER_UNIT, "EnvironmentFiles");
        let paths =
            runtime_paths.chain(environment_files.split_whitespace()).map(PathBuf::from).filter(|it| it.is_absolute());
        let paths_in_use = paths.chain([args.config_dir.clone()]).collect();
        let paths_removed_with_apache = removed_with_apache(&args.apache, record.launch.as_ref());
        Ok((Finish { args, record, current_user, final_user, paths_in_use, paths_removed_with_apache }, config))
    }

    /// Fails if removing Apache would delete a path that ringkeeper uses, or would make it inaccessible.
    fn check_paths_survive_removal(&self) -> Result<(), String> {
        for path in &self.paths_in_use {
            if let Some(dir) = self.paths_removed_with_apache.iter().find(|it| is_inside(path, it)) {
                return Err(format!(
                    "do not remove Apache yet: that can delete {dir}, and ringkeeper uses {path}.\n\
                     1. Run: systemctl stop {IGNORE_DEPENDENCIES} {RINGKEEPER_UNIT}\n\
                     2. Move {path} out of {dir}, or mount its volume elsewhere and update /etc/fstab. {HOW_TO_MOVE}.\n\
                     3. Replace the old path in {}, or wherever it is set.\n\
                     4. Repeat this step, which starts the server",
                    self.args.zoo_cfg().display(),
                    dir = dir.display(),
                    path = path.display(),
                ));
            }
        }
        // The final user must be able to enter every parent of ringkeeper's directories. Report the topmost that is
        // closed.
        for dir in self.args.dirs() {
            let parents = dir
                .ancestors()
                .filter(|it| !self.args.dirs().iter().any(|ringkeeper_dir| it.starts_with(ringkeeper_dir)));
            if let Some(inaccessible) = parents.take_while(|it| !self.final_user.has_permission("-x", it)).last() {
                let (user, inaccessible) = (&self.final_user.name, inaccessible.display());
                return Err(format!(
                    "without Apache's user and group, {user} cannot enter {inaccessible}. Run `chmod o+x {inaccessible}`, and repeat this step"
                ));
            }
        }
        Ok(())
    }

    fn copy_files(&mut self, config: &Config) -> Result<(), String> {
        let mut copies =
            Copies::new(&self.args.config_dir, &self.current_user, &self.final_user, self.record.launch.as_ref());
        let changed = copies.make(config)?;
        self.paths_in_use.extend(copies.still_used_in_place);
        self.paths_removed_with_apache
            .extend(copies.copy_by_original.into_keys().filter(|it| !is_inside(it, &self.args.config_dir)));
        // A running server goes on reading its stores and keytabs at their old paths.
        self.record.needs_restart |= !changed.is_empty() || self.current_user.user != self.final_user.user;
        self.record.save(&self.args.config_dir)?;
        for (file, bytes) in changed {
            let backup = file.with_added_extension("before-finish");
            if let Some(old) = self.current_user.read(&file).ok().filter(|it| !it.is_empty() && !backup.exists()) {
                write(&backup, &old, 0o600)?;
            }
            write_as(&self.current_user, &file, &bytes, 0o640)?;
        }
        Ok(())
    }

    /// Checks that the unit would start if Apache's files were gone.
    fn check_starts_without_apache(&self) -> Outcome {
        if !units::has_systemd() {
            return Ok(());
        }
        let explain = |report: String| {
            CommandError::from_server(units::failed_check_message(&self.args, &report))
                .after("without Apache's files, ")
        };
        units::check_in_sandbox(&self.args, &[], &self.paths_removed_with_apache).map(drop).map_err(explain)
    }

    /// Restarts the server if its files or user have changed, and waits until it serves. With three or more voters,
    /// it first waits until the quorum can do without this member. With fewer, it does not wait, and stopping a voter
    /// interrupts the service. The server is started again even if the switch to the final user fails.
    fn restart(&self) -> Outcome {
        let config = read_config(&self.args.zoo_cfg(), &self.current_user)?;
        let running_server = || server_using_data_dir(&self.args.data_dir);
        if running_server().is_some() {
            self.check_starts_without_apache()?;
            if self.record.needs_restart {
                if has_three_or_more_voters(&config) {
                    await_ok_to_stop(&self.args.member, ".".as_ref())?;
                }
                outln!("Restarting ringkeeper as the user {}.", self.final_user.name);
                if units::has_systemd() {
                    systemctl(&["stop", IGNORE_DEPENDENCIES, RINGKEEPER_UNIT])
                } else {
                    systemctl(&["stop", RINGKEEPER_UNIT])
                }?;
            }
        }
        let mut configured = Ok(());
        if units::has_systemd() && running_server().is_none() {
            // The unit may be waiting to restart a server that has failed.
            systemctl(&["stop", IGNORE_DEPENDENCIES, RINGKEEPER_UNIT])?;
            configured = self.configure_unit();
        }
        units::unblock_ringkeeper()?;
        if units::has_systemd() || running_server().is_none() {
            systemctl(&["enable", "--now", RINGKEEPER_UNIT])?;
        }
        configured?;
        let port = ClientPort::new(&config, &self.args.member)?;
        match port.await_serving(running_server, self.record.zxid.map(Zxid), Quorum::MayBeMissing) {
            // `Ok(None)`: the server runs, but it could not be confirmed to serve.
            Ok(None) if matches!(port.ask(), Answer::NotServing) => Err("ringkeeper has no leader yet".into()),
            Ok(_) => Ok(()),
            Err(why) => Err(format!("ringkeeper does not serve: {why}. See `journalctl -u {RINGKEEPER_UNIT}`").into()),
        }
    }

    /// Switches the stopped server's files and unit to the final user. Reverts to Apache's user if the check then
    /// fails.
    fn configure_unit(&self) -> Outcome {
        let limits = units::limits(self.record.unit.as_ref(), self.record.launch.as_ref());
        let configure = |access| units::configure(&self.args, &[limits.clone(), vec![access]].concat());
        let uses_home =
            self.paths_in_use.iter().any(|path| ["/home", "/root"].iter().any(|it| is_inside(path, it.as_ref())));
        let apache = self.record.launch.as_ref().filter(|it| it.user != self.final_user.user);
        let changes_user = self.current_user.user != self.final_user.user;
        // Give the files of Apache's user to the final user. Skip this if Apache ran as root and ringkeeper keeps its
        // user, because root's files then do not stem from running as Apache's user.
        if let Some(apache) = apache.filter(|it| changes_user || it.user != 0) {
            self.change_owner(apache.user, &self.final_user)?;
        }
        configure(units::unit_lines_for_user(&self.final_user.name, uses_home))?;
        let checked = self.check_starts_without_apache();
        if let Some(apache) = apache.filter(|_| changes_user && checked.is_err()) {
            configure(units::unit_lines_for_apache_user(apache))?;
            self.change_owner(self.final_user.user, &self.current_user)?;
        }
        checked
    }

    /// Gives ringkeeper's files that user id `old_uid` owns to `new_owner`. The migration record must stay with root.
    fn change_owner(&self, old_uid: u32, new_owner: &Account) -> Result<(), String> {
        let chown = |paths: &[PathBuf], depth: &[&str]| {
            let mut find = Command::new("find");
            find.args(paths).args(depth).args(["-uid", &old_uid.to_string(), "!", "-name", record::NAME]);
            // Unlike -exec, -execdir is safe if a parent directory is replaced by a symbolic link meanwhile.
            // It refuses to run if PATH has relative entries, so set PATH.
            find.args(["-execdir", "chown", "-h", &format!("{}:{}", new_owner.user, new_owner.group), "{}", "+"]);
            output(find.env("PATH", "/usr/bin:/bin"))
        };
        // An earlier release may have chosen a data directory that also holds another program's files.
        // So change only the data directories themselves and ringkeeper's entries in them.
        let [config_dir, data_dirs @ ..] = self.args.dirs().map(resolved);
        let entries = data_dirs.iter().flat_map(|it| it.read_dir()).flatten().flatten();
        let is_file_in_use = |path: &Path| path.is_file() && self.paths_in_use.iter().any(|it| resolved(it) == path);
        let ringkeeper_entries =
            entries.filter(|it| is_ringkeeper_entry(&it.file_name().to_string_lossy()) || is_file_in_use(&it.path()));
        chown(&Vec::from_iter(ringkeeper_entries.map(|it| it.path()).chain([config_dir])), &[])?;
        chown(&data_dirs, &["-maxdepth", "0"])?;
        output(Command::new("sync").arg("-f").args(self.args.dirs())).map(drop)
    }

    /// Makes the stand-in survive the removal of Apache's package. A failure matters only if other units depend on it.
    fn keep_stand_in(&self) -> Result<(), String> {
        let Some(unit) = &self.record.unit else { return Ok(()) };
        let (name, dependents) = (&unit.name, units::dependents(&unit.name).join(", "));
        let result = unit.keep_stand_in();
        if !dependents.is_empty() {
            result.map_err(|why| format!("{why}. Replace {name} by {RINGKEEPER_UNIT}.service in {dependents}"))?;
            outln!("{name} stays as a stand-in. Do not stop or mask it while these units depend on it: {dependents}.");
        }
        Ok(())
    }

    fn print_what_to_keep(&self) {
        let apache_dirs = disks::configured(&self.args.apache);
        for path in &self.paths_in_use {
            outln!("Keep {}: ringkeeper uses it.", path.display());
            if let Some(dir) = apache_dirs.iter().flatten().find(|it| it.is_absolute() && is_inside(path, it)) {
                outln!("Warning: do not delete Apache's directory {}. Delete only version-2 in it.", dir.display());
            }
        }
        if self.record.launch.as_ref().is_none_or(|it| it.user == self.final_user.user) {
            outln!("Keep the user {}: ringkeeper runs as that user.", self.final_user.name);
        }
    }
}
