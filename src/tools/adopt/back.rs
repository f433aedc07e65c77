//! The step `back` of `adopt`, which returns to Apache:
//!
//! 1. Stop ringkeeper, and export its data in Apache's format. The saved phase becomes `Exported`.
//! 2. Replace Apache's data with the export. The phase becomes `Stopping`.
//! 3. Start Apache. The phase becomes `Apache`, as before the migration.
//!
//! The old directories of both servers are kept, with a timestamp as a suffix.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringkeeper_config::{Config, Request};
use ringkeeper_convert::{ExportOptions, Volume, check_export, mark_as_migrating, secret_in_force};
use ringkeeper_server::DataDirs;
use ringkeeper_sys::durable;
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::Zxid;

use super::account::Account;
use super::client_port::{ClientPort, Quorum};
use super::host::{
    Host, copy_epochs_and_owner, copy_owner, remove, set_aside, unused_timestamp_suffix, with_suffix, write,
};
use super::process::Launch;
use super::record::Phase;
use super::units::{self, IGNORE_DEPENDENCIES, RINGKEEPER_UNIT, systemctl};
use super::{Outcome, at};

/// A running member notices within seconds that its migration has been reopened.
const SUSPENSION_WAIT: Duration = Duration::from_secs(30);

/// Java's client may pause for 2 s before it reconnects.
const RECONNECTION_WAIT: Duration = Duration::from_secs(3);

/// Returns this host to Apache from any phase of the migration. An interrupted attempt continues at the recorded phase.
pub(super) fn back(host: &mut Host) -> Outcome {
    let mut quorum = Quorum::MayBeMissing;
    if !matches!(host.record.phase, Phase::Exported(_)) {
        let has_moved = host.has_moved()?;
        let [snapshot_dir, _] = host.ringkeeper_dirs();
        if snapshot_dir.exists() && has_moved {
            quorum = export(host)?;
        } else if snapshot_dir.exists() && host.record.phase != Phase::Stopped {
            // ringkeeper has data, but no import has completed. Only in the phase `Stopped` could this be an
            // interrupted import of this migration.
            return Err(format!("{} was not created by this migration: move it away", snapshot_dir.display()).into());
        } else if has_moved || host.record.phase != Phase::Apache {
            // There is nothing to export: the import did not complete, or the operator has moved its result away.
            units::stop_and_block_ringkeeper()?;
            set_ringkeeper_dirs_aside(host, unused_timestamp_suffix(&host.ringkeeper_dirs()))?;
        }
    }
    if let Phase::Exported(suffix) = host.record.phase {
        replace_apache_dirs(host, suffix)?;
        set_ringkeeper_dirs_aside(host, suffix)?;
    }
    host.adopted().unblock()?;
    start_apache(host)?;
    units::reset_ringkeeper_unit(&host.ringkeeper_dirs()[0])?;
    for unit in units::dependents(RINGKEEPER_UNIT) {
        outln!("{unit} still depends on {RINGKEEPER_UNIT}.service: change that dependency to Apache's unit.");
    }
    let mode = ClientPort::new(&host.apache.config, &host.args.member)?
        .await_serving(|| host.apache_process(), host.record.zxid.map(Zxid), quorum)
        .map_err(|why| {
            format!("the data is back in Apache's directories, but Apache does not serve: {why}. See Apache's log")
        })?;
    host.save_phase(Phase::Apache)?;
    if let Some(mode) = mode {
        outln!("Apache is serving as {mode}");
    }
    Ok(())
}

/// Fails if Apache has run since the import, or its files were restored. Each server may then have data that the other
/// lacks.
pub(super) fn fail_if_apache_ran_again(host: &Host) -> Result<(), String> {
    if host.adopted().has_new_data() {
        let ours = Volume::of(&host.args.data_dir, host.args.journal_dir());
        return Err(ours.unimported([&host.apache.data_dir, &host.apache.log_dir]).to_string());
    }
    if host.adopted().has_later_file() {
        let flag = host.import_flag();
        return Err(format!(
            "Apache has run since the import, or its files were copied. The files have no new data. To go on, run `touch {}`",
            flag.display()
        ));
    }
    match host.apache_process() {
        Some(process) => {
            Err(format!("Apache has been started, as process {}. Stop it, and repeat this step", process.0))
        }
        None => Ok(()),
    }
}

/// Runs the checks that are possible while ringkeeper is still serving.
fn check_before_stop(host: &Host) -> Outcome {
    fail_if_apache_ran_again(host)?;
    if host.record.phase == Phase::Finished {
        check_still_installed(host).map_err(|why| host.record.explain_missing_apache(why.into()))?;
        errln!(
            "Warning: Apache reads its original key stores and keytabs. If you have renewed their copies in {}, copy those back.",
            host.args.config_dir.display()
        );
    }
    // Skip this check if ringkeeper's zoo.cfg cannot be loaded. That may be the very reason for going back.
    if let Ok(config) = Config::inspect(&Request::file(host.zoo_cfg())) {
        host.check_directories(&config)?;
    }
    check_export(&data_dirs(host), export_options(host))?;
    for risk in host.apache.version().iter().flat_map(|it| it.risks_of_going_back(&host.apache.config)) {
        errln!("{risk}");
    }
    match host.record.unit.as_ref().filter(|it| it.ran_apache && !units::is_loaded(&it.name)) {
        Some(unit) => {
            Err(format!("Apache's unit {} is missing or masked: reinstall or unmask it first", unit.name).into())
        }
        None => Ok(restore_data_dir(host)?),
    }
}

/// After `finish`, the operator may have removed any part of Apache.
fn check_still_installed(host: &Host) -> Result<(), String> {
    let unit = host.record.unit.as_ref().filter(|it| it.ran_apache);
    if let Some(unit) = unit.filter(|it| !it.has_original()) {
        return Err(format!("its unit {} is missing", unit.name));
    }
    let Some(launch) = &host.record.launch else { return Ok(()) };
    // A reinstallation may have given the unit's user a new uid. So also accept the owner of Apache's data.
    let owner = unit.and(fs::metadata(&host.apache.data_dir).ok()).map(|it| it.uid()).filter(|it| *it != 0);
    if [launch.user].into_iter().chain(owner).all(|user| Account::find(&user.to_string()).is_none()) {
        return Err(format!("its user {} is missing, or does not own {}", launch.user, host.apache.data_dir.display()));
    }
    launch.check_class_path()
}

/// Recreates Apache's dataDir and myid if they are gone. Kafka's default dataDir is below /tmp, so a reboot may have
/// deleted it.
fn restore_data_dir(host: &Host) -> Result<(), String> {
    let dir = &host.apache.data_dir;
    if !dir.exists() {
        fs::create_dir_all(dir).map_err(at(dir))?;
        let (user, group) = host.record.launch.as_ref().map(|it| (it.user, it.group)).unzip();
        std::os::unix::fs::chown(dir, user, group).map_err(at(dir))?;
    }
    match fs::read(host.args.data_dir.join("myid")) {
        Ok(id) if dir.join("myid").symlink_metadata().is_err() => write(&dir.join("myid"), &id, 0o644),
        _ => Ok(()),
    }
}

fn data_dirs(host: &Host) -> DataDirs {
    DataDirs::new(&host.args.data_dir, host.args.journal_dir())
}

/// Apache starts with its own zoo.cfg and flags, so ringkeeper's settings do not count.
fn export_options(host: &Host) -> ExportOptions {
    ExportOptions { apache_keeps_ttl_znodes: host.apache.config.znode.apache_keeps_ttl_znodes() }
}

fn export_dir(host: &Host) -> PathBuf {
    host.apache.data_dir.join("export.ringkeeper")
}

/// After `finish`, clients have passwords that Apache refuses. Reopening the migration makes an ensemble replace them.
fn return_to_apaches_passwords(host: &Host) -> Outcome {
    let is_in_force = || secret_in_force(&host.args.data_dir).is_some();
    if is_in_force() && host.apache.config.ensemble.is_some() && host.ringkeeper_process().is_some() {
        errln!(
            "Clients now reconnect to get Apache's session passwords. To undo that, run: {}",
            host.command("finish")
        );
        mark_as_migrating(&host.args.data_dir)?;
        let deadline = Instant::now() + SUSPENSION_WAIT;
        while is_in_force() && Instant::now() < deadline {
            sleep(Duration::from_millis(100));
        }
        sleep(RECONNECTION_WAIT);
    }
    if is_in_force() {
        errln!("Warning: clients whose passwords come from the session secret will lose their sessions at Apache.");
    }
    Ok(())
}

/// Stops ringkeeper, and exports its data into a subdirectory of Apache's dataDir.
fn export(host: &mut Host) -> Outcome<Quorum> {
    check_before_stop(host)?;
    return_to_apaches_passwords(host)?;
    let mut quorum = Quorum::MayBeMissing;
    if host.apache.has_three_or_more_voters() && host.ringkeeper_process().is_some() {
        let advice = format!(
            "To go back regardless of the quorum, first run: systemctl stop {IGNORE_DEPENDENCIES} {RINGKEEPER_UNIT}"
        );
        host.await_ok_to_stop().map_err(|why| format!("{why}. {advice}"))?;
        quorum = Quorum::Exists;
    }
    units::stop_and_block_ringkeeper()?;
    let target = export_dir(host);
    let [ringkeeper_dirs, apache_dirs] = [host.ringkeeper_dirs(), host.apache_dirs()];
    let convert = || -> Outcome {
        if target.exists() {
            fs::remove_dir_all(&target).map_err(at(&target))?;
        }
        let (directories, progress) = (data_dirs(host), &mut |line: &str| errln!("{line}"));
        let report =
            ringkeeper_convert::export(&host.args.data_dir, &directories, &target, export_options(host), progress)?;
        outln!("{report}");
        let owner_reference = if apache_dirs[0].exists() { &apache_dirs[0] } else { &host.apache.data_dir };
        Ok(copy_epochs_and_owner(&target.join("version-2"), &ringkeeper_dirs[0], owner_reference)?)
    };
    convert().inspect_err(|_| errln!("To have ringkeeper serve again, run: {}", host.command("start")))?;
    host.save_phase(Phase::Exported(unused_timestamp_suffix(&[ringkeeper_dirs, apache_dirs].concat())))?;
    Ok(quorum)
}

/// Moves the export into place. The blocker file is removed last, with the old logs, so that Apache cannot start early.
fn replace_apache_dirs(host: &Host, suffix: i64) -> Result<(), String> {
    let [snapshots, logs] = host.apache_dirs();
    let exported = export_dir(host).join("version-2");
    if exported.exists() {
        set_aside(&snapshots, suffix)?;
        durable::rename(&exported, &snapshots).map_err(at(&exported))?;
    }
    let _ = fs::remove_dir(export_dir(host));
    if !super::process::is_same_file(&snapshots, &logs) {
        set_aside(&logs, suffix)?;
        fs::create_dir_all(&logs).map_err(at(&logs))?;
        copy_owner(&logs, &snapshots)?;
    }
    ringkeeper_convert::blocker::remove(&with_suffix(&logs, suffix)).map_err(|error| error.to_string())
}

fn set_ringkeeper_dirs_aside(host: &mut Host, suffix: i64) -> Result<(), String> {
    host.ringkeeper_dirs().iter().try_for_each(|dir| set_aside(dir, suffix))?;
    remove(&host.import_flag())?;
    // Despite its name, the phase `Stopping` fits here too: Apache's directories hold the newest data, but Apache's
    // systemd unit may still be overridden to run nothing.
    host.save_phase(Phase::Stopping)
}

/// Starts Apache through its supervisor. A process started directly would not be restarted after a crash, and would
/// block the process that the supervisor starts.
fn start_in_supervisor(launch: &Launch) -> Result<(), String> {
    let supervisor = launch.supervisor().unwrap_or_default();
    let advice = format!("the data is ready for Apache. Enable and start it in {supervisor}, and repeat this step");
    let Some(started) = launch.supervisorctl("start") else { return Err(advice) };
    let program = started.map_err(|why| format!("{why}\n{advice}"))?;
    outln!("supervisord has started {program}. If you turned off its autostart or autorestart, turn them on again.");
    Ok(())
}

/// Starts Apache in the way it ran before the migration: in a unit, under a supervisor, or directly.
fn start_apache(host: &Host) -> Result<(), String> {
    host.record.unit.iter().try_for_each(|unit| unit.restore())?;
    if host.apache_process().is_some() {
        return Ok(());
    }
    match (&host.record.unit, &host.record.launch) {
        (Some(unit), launch) if unit.ran_apache => {
            // There is no record of Apache's process. An earlier release may then have done the migration, and those
            // releases disabled Apache's unit.
            if launch.is_none() {
                systemctl(&["enable", &unit.name])?;
            }
            let _ = systemctl(&["reset-failed", &unit.name]);
            systemctl(&["restart", IGNORE_DEPENDENCIES, &unit.name]).map(drop)
        }
        (_, Some(launch)) if launch.supervisor().is_some() => start_in_supervisor(launch),
        (_, Some(launch)) if units::has_systemd() => {
            launch.start().map_err(|error| format!("cannot start Apache: {error}"))
        }
        // Nothing usable is recorded, as after a migration by an earlier release. Use the unit that `--unit` names.
        _ => systemctl(&["enable", "--now", &host.args.unit]).map(drop),
    }
}
