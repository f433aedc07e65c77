//! The steps of `adopt` that lead to ringkeeper: `prepare`, then either `move`, or `stop` and `start`.
//!
//! The saved phase goes from `Apache` through `Stopping` and `Stopped` to `Moved`. After the import, the *blocker file*
//! keeps Apache from starting with outdated data. It is an invalid log file. The import flag is written last
//! (`convert/adopted.rs`).

use std::process::Command;
use std::time::Duration;

use crate::error::CommandError;
use ringkeeper_client::Answer;
use ringkeeper_config::{Config, Request};
use ringkeeper_convert::Holdings;
use ringkeeper_convert::running::{self, Running};
use ringkeeper_sys::{errln, outln};
use ringkeeper_wire::base::Zxid;
use rustix::process::{Pid, Signal, kill_process};

use super::client_port::{ClientPort, Quorum, poll_until};
use super::host::{Host, copy_epochs_and_owner, output, set_aside, unused_timestamp_suffix, write};
use super::installation::client_port;
use super::process::{is_same_file, listeners};
use super::record::Phase;
use super::units::{self, ApacheUnit, RINGKEEPER_UNIT, RINGKEEPER_USER, systemctl};
use super::version::HOST_VERIFICATION_KEY;
use super::{Outcome, at, disks, plan, rehearsal};
use crate::check::{Findings, topology};

const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// The step `prepare`: writes ringkeeper's configuration and checks it, while Apache keeps serving. `Phase::Apache`
/// means that no step has touched Apache's service yet.
pub(super) fn prepare(host: &mut Host) -> Outcome {
    if host.has_moved()? {
        return Err("this host has moved to ringkeeper already, so `prepare` has changed nothing".to_owned().into());
    }
    refuse_foreign_data(host)?;
    plan::fail_on_obstacles(&plan::obstacles(&host.apache, &host.args, &host.record))?;
    let config_files = host.apache.generate_config_files(&host.args)?;
    disks::warnings(&host.args, &host.apache).iter().for_each(|warning| errln!("{warning}"));
    // Save the record first. After an interruption, it shows that the files in the directory belong to this migration.
    host.record.save(&host.args.config_dir)?;
    if host.record.phase == Phase::Apache {
        // Keep systemd from starting ringkeeper before its data exists.
        units::require_data(&host.ringkeeper_dirs()[0])?;
    }
    output(Command::new("install").args(["-d", "-m750"]).args(host.args.dirs()))?;
    // `record.copy` holds what the last `prepare` generated. Write a file only if it is missing or would now be
    // generated differently, so that the operator's edits survive. An edited file that must be replaced is saved first.
    for (file, bytes) in
        config_files.iter().filter(|(file, bytes)| !file.exists() || host.record.copy.get(*file) != Some(bytes))
    {
        if let Some((edited, _)) = std::fs::read(file).ok().zip(host.record.copy.get(file)).filter(|it| it.0 != *it.1) {
            let backup = std::path::PathBuf::from(format!("{}.edited", file.display()));
            write(&backup, &edited, 0o600)?;
            errln!(
                "{} is regenerated from Apache's configuration. Your edits are in {}.",
                file.display(),
                backup.display()
            );
        }
        write(file, bytes, 0o640)?;
    }
    host.record.copy = config_files;
    record_apache_state(host)?;
    configure_unit_and_check(host)
}

/// Fails if ringkeeper's directories exist. In `Phase::Stopped` they may hold this migration's own unfinished import.
fn refuse_foreign_data(host: &Host) -> Result<(), String> {
    match host.ringkeeper_dirs().iter().find(|it| it.exists() && host.record.phase != Phase::Stopped) {
        Some(dir) => Err(format!("{} exists: ringkeeper has run here before. Move it away", dir.display())),
        None => Ok(()),
    }
}

/// Records how Apache was started, its last zxid, and whether it requires a login.
fn record_apache_state(host: &mut Host) -> Result<(), String> {
    let Host { apache, record, args, .. } = host;
    if let Some(warning) = plan::not_inspected_warning(apache, record) {
        errln!("{warning}");
    }
    // Keep the earlier observation if a step has begun to stop Apache, or if Apache was seen before and is down now.
    if record.phase == Phase::Apache && (apache.process.is_some() || apache.launch.is_none()) {
        record.launch = apache.launch.clone();
        record.unit = ApacheUnit::find(apache.process, &args.unit);
        record.zxid = None;
        record.requires_login = !apache.config.auth.enforce_auth_schemes.is_empty();
    }
    let port = ClientPort::new(&apache.config, &args.member)?;
    if let Some(Answer::Serving { zxid, .. }) = apache.process.map(|_| port.ask()) {
        record.zxid = Some(zxid.0);
        record.requires_login = port.requires_login().unwrap_or(record.requires_login);
    }
    record.save(&args.config_dir)
}

/// Configures ringkeeper's unit with the fewest privileges under which `check-config` passes. It tries the service's
/// own user, then that user with read access to home directories, and then Apache's user.
/// If Apache has not been stopped yet, it also runs a trial import in memory.
fn configure_unit_and_check(host: &Host) -> Outcome {
    let owner = host.args.owner.as_deref().unwrap_or(RINGKEEPER_USER);
    // Each attempt holds the owner for `chown`, the lines for the unit, and a remark for the operator.
    let mut attempts = vec![(format!("{owner}:"), units::unit_lines_for_user(owner, false), "")];
    if units::has_systemd() {
        attempts.push((format!("{owner}:"), units::unit_lines_for_user(owner, true), " It may read home directories."));
        attempts.extend(host.record.launch.iter().filter(|_| host.args.owner.is_none()).map(|apache| {
            let (user, group, lines) = (apache.user, apache.group, units::unit_lines_for_apache_user(apache));
            let remark = match user {
                0 => " It runs as root, like Apache: only root can read some of its files. To list those files, run `adopt` with `--owner ringkeeper`.",
                _ => " It runs as Apache's user, who alone can read some of its files.",
            };
            (format!("{user}:{group}"), lines, remark)
        }));
    }
    let zoo_cfg = host.zoo_cfg();
    let check_config = |flags: &[&str]| match units::has_systemd() {
        true => units::check_in_sandbox(&host.args, flags, &[]),
        false => output(
            Command::new("runuser").args(["-u", owner, "--", "ringkeeper", "check-config"]).args(flags).arg(&zoo_cfg),
        ),
    };
    let mut report = String::new();
    for (account, access, remark) in attempts {
        output(Command::new("chown").arg(&account).args(host.args.dirs()))?;
        output(Command::new("chown").args(["-h", &account]).args(host.record.copy.keys().filter(|it| it.exists())))?;
        if units::has_systemd() {
            let limits = units::limits(host.record.unit.as_ref(), host.record.launch.as_ref());
            units::configure(&host.args, &[limits, vec![access]].concat())?;
            if let Some(other) = units::served_config().filter(|it| !is_same_file(it, &zoo_cfg)) {
                return Err(format!(
                    "{RINGKEEPER_UNIT}.service is set to serve {}. See `systemctl cat {RINGKEEPER_UNIT}`",
                    other.display()
                )
                .into());
            }
        }
        let Ok(settings) = check_config(&[]).map_err(|why| report = why) else { continue };
        // Print the Kerberos warnings. The plan may have missed them, because root may see another Kerberos
        // configuration than the server's user.
        let of_kerberos = settings.lines().filter(|it| it.starts_with("# Warning") && it.ends_with("[RK1204]"));
        of_kerberos.for_each(|warning| errln!("{}", warning.trim_start_matches("# ")));
        let config = load_ringkeeper_config(host)?;
        if host.record.phase == Phase::Apache {
            check_certificate_host_name(host, &config)?;
            // Test the KDC login only with the chosen user. A KDC may lock the account after a few failed logins.
            if config.calling_keytab().is_some() {
                let report = check_config(&["--kdc"])
                    .map_err(|why| CommandError::from_server(units::failed_check_message(&host.args, &why)))?;
                report
                    .lines()
                    .filter_map(|it| it.strip_prefix("# ")?.strip_prefix(crate::check::KDC_FACT))
                    .for_each(|it| outln!("The KDC{it}."));
            }
            rehearsal::run_trial_import(host, &config, &settings)?;
        }
        outln!("A server would start with {}.{remark}", zoo_cfg.display());
        return Ok(());
    }
    Err(CommandError::from_server(units::failed_check_message(&host.args, &report)))
}

/// Checks that this member's certificate passes the host name verification that the new zoo.cfg turns on.
/// A certificate may work with Apache and fail here, because Apache also accepts a name from reverse DNS.
fn check_certificate_host_name(host: &Host, config: &Config) -> Outcome {
    if !host.apache.needs_host_verification() {
        return Ok(());
    }
    // Check with and without host name verification. Any additional warning comes from that verification.
    let (mut unchecked, cpus) = (config.clone(), topology()?);
    let tls = &mut unchecked.quorum.secure.tls;
    (tls.dialled_are_named, tls.callers_are_named) = (false, false);
    let [warnings_with_check, warnings_without] = [config, &unchecked].map(|it| Findings::of(it, &cpus).warnings);
    match warnings_with_check
        .iter()
        .find(|it| warnings_with_check.len() > warnings_without.len() && !warnings_without.contains(it))
    {
        Some(why) => Err(format!(
            "{why}\nUse the certificates' names in the server.N lines, or set {HOST_VERIFICATION_KEY}=false in {}",
            host.zoo_cfg().display()
        )
        .into()),
        None => Ok(()),
    }
}

/// Loads ringkeeper's zoo.cfg. Fails if it lacks Apache's login requirement, or has other directories than the plan.
fn load_ringkeeper_config(host: &Host) -> Result<Config, String> {
    let zoo_cfg = host.zoo_cfg();
    let config = Config::inspect(&Request::file(&zoo_cfg)).map_err(|error| error.to_string())?;
    if host.record.requires_login && config.auth.enforce_auth_schemes.is_empty() {
        return Err(at(&zoo_cfg)(
            "this configuration lets anonymous clients in, but Apache refuses them; add sessionRequireClientSASLAuth=true",
        ));
    }
    host.check_directories(&config)?;
    Ok(config)
}

/// Runs the checks that are possible while Apache is still serving.
fn check_before_stop(host: &mut Host) -> Outcome {
    if host.record.copy.is_empty() {
        return Err("run the step prepare first".to_owned().into());
    }
    refuse_foreign_data(host)?;
    plan::fail_on_obstacles(&plan::obstacles(&host.apache, &host.args, &host.record))?;
    if host.apache.generate_config_files(&host.args)? != host.record.copy {
        return Err("Apache's configuration or flags have changed: run the step prepare again".to_owned().into());
    }
    record_apache_state(host)?;
    configure_unit_and_check(host)
}

/// Whether the import is complete. Fails if a return to Apache is half done.
fn has_moved(host: &Host) -> Result<bool, String> {
    if matches!(host.record.phase, Phase::Exported(_)) {
        return Err("the step `back` was interrupted: run it again first".to_owned());
    }
    host.has_moved()
}

pub(super) fn stop(host: &mut Host) -> Outcome {
    if has_moved(host)? {
        outln!("This host has moved.");
        return Ok(());
    }
    check_before_stop(host)?;
    stop_apache(host)
}

/// The step `move`: like `stop` and `start`, but first waits until the quorum can do without this member.
pub(super) fn move_member(host: &mut Host) -> Outcome {
    if !has_moved(host)? {
        if !host.apache.has_three_or_more_voters() {
            return Err("`move` needs at least three voters: run the steps `stop` and `start` instead"
                .to_owned()
                .into());
        }
        check_before_stop(host)?;
        if host.apache_process().is_some() {
            host.await_ok_to_stop()?;
        }
        stop_apache(host)?;
    }
    start(host, Quorum::Exists)
}

fn stop_apache(host: &mut Host) -> Outcome {
    if host.record.phase == Phase::Apache {
        host.save_phase(Phase::Stopping)?;
    }
    units::stop_and_block_ringkeeper()?;
    let process = host.apache_process();
    match host.record.unit.as_ref().filter(|it| units::is_loaded(&it.name)) {
        // The unit stays active but runs nothing, so that units which depend on it keep running.
        Some(unit) => unit.become_stand_in()?,
        None if units::has_systemd() => {}
        None => units::disable_if_active(&host.args.unit)?,
    }
    // A supervisor would restart Apache after a signal, so ask the supervisor to stop it.
    let launch = host.record.launch.as_ref().filter(|it| it.supervisor().is_some());
    let stopped = launch.filter(|it| it.is_whole_program()).and_then(|it| it.supervisorctl("stop"));
    match &stopped {
        Some(Ok(program)) => outln!("supervisord has stopped {program}. Set autostart=false for it, or remove it."),
        Some(Err(why)) => errln!("Warning: {why}"),
        None => {}
    }
    let may_be_restarted = launch.is_some() && !matches!(stopped, Some(Ok(_)));
    if let Some(process) = process.filter(|it| !it.has_exited()) {
        let _ = Pid::from_raw(process.0).map(|pid| kill_process(pid, Signal::TERM));
        poll_until(STOP_TIMEOUT, || process.has_exited());
        // See whether a supervisor restarts Apache. A start script can take several seconds to reach Java.
        poll_until(Duration::from_millis(if may_be_restarted { 10_000 } else { 1500 }), || {
            host.apache_process().is_some()
        });
    }
    refuse_running_apache(host, "If a supervisor starts it, turn that off. Then repeat this step")?;
    host.save_phase(Phase::Stopped)?;
    outln!("Apache has stopped.");
    Ok(())
}

fn refuse_running_apache(host: &Host, advice: &str) -> Result<(), String> {
    let process = host.apache_process().map(|it| Running::Process(it.0.cast_unsigned()));
    if let Some(sign) = process.or_else(|| running::find(&host.apache.data_dir, &host.apache.log_dir)) {
        return Err(format!("{sign}. {advice}"));
    }
    match client_port(&host.apache.config).filter(|port| !listeners(*port).is_empty()) {
        Some(port) => Err(format!("a program still listens on {port}. {advice}")),
        None => Ok(()),
    }
}

/// The step `start`: imports the data if necessary, starts ringkeeper, and waits until it serves. `quorum` says whether
/// the other members are known to be running.
pub(super) fn start(host: &mut Host, quorum: Quorum) -> Outcome {
    if has_moved(host)? && is_restore_chosen(host)? {
        refuse_running_apache(host, "Stop it, and repeat this step")?;
        // The restored data may end before the zxid that Apache had reached. The record and the flag are saved only
        // after the import, so that a failed one leaves the host as it was.
        (host.record.zxid, host.record.phase) = (None, Phase::Moved);
        let imported = import(host);
        host.adopted().block()?;
        imported?;
    } else if has_moved(host)? {
        outln!("This host has moved.");
        super::back::fail_if_apache_ran_again(host)?;
    } else {
        refuse_running_apache(host, "Run the step stop first")?;
        if host.record.phase != Phase::Stopped {
            stop(host)?;
        }
        import(host)?;
    }
    if host.record.phase != Phase::Finished {
        // The operator may have discarded a restore, and the blocker with it.
        host.adopted().block()?;
        host.adopted().record()?;
        host.save_phase(Phase::Moved)?;
    }
    let config = load_ringkeeper_config(host)?;
    units::unblock_ringkeeper()?;
    if units::has_systemd() || host.ringkeeper_process().is_none() {
        systemctl(&["enable", "--now", RINGKEEPER_UNIT])?;
    }
    let port = ClientPort::new(&config, &host.args.member)?;
    let mode = port
        .await_serving(|| host.ringkeeper_process(), host.record.zxid.map(Zxid), quorum)
        .map_err(|why| format!("ringkeeper does not serve: {why}. See `journalctl -u {RINGKEEPER_UNIT}`"))?;
    let Some(mode) = mode else { return Ok(()) };
    // If Apache refused anonymous clients, verify that ringkeeper does too. `Some(None)` means that the test connection
    // gave no clear answer.
    match host.record.requires_login.then(|| port.requires_login()) {
        Some(Some(false)) => {
            units::stop_and_block_ringkeeper()?;
            return Err("ringkeeper let an anonymous client in, unlike Apache, and has been stopped".to_owned().into());
        }
        Some(None) => outln!("A login is configured as required, but no session could be opened to verify that."),
        Some(Some(true)) | None => {}
    }
    outln!("serving as {mode}");
    Ok(())
}

/// Whether Apache's directories have new data, and the operator has moved ringkeeper's data away (RK1604).
fn is_restore_chosen(host: &Host) -> Outcome<bool> {
    let has_data = Holdings::of(&host.args.data_dir, host.args.journal_dir())?.ours;
    Ok(!has_data && host.ringkeeper_process().is_none() && host.adopted().has_new_data())
}

/// Converts Apache's data, and writes the blocker file. The result of an interrupted import is renamed first.
fn import(host: &Host) -> Outcome {
    let Host { apache, args, .. } = host;
    let ringkeeper_dirs = host.ringkeeper_dirs();
    let suffix = unused_timestamp_suffix(&ringkeeper_dirs);
    ringkeeper_dirs.iter().try_for_each(|unfinished| set_aside(unfinished, suffix))?;
    host.adopted().unblock()?;
    let started_at = std::time::SystemTime::now();
    let options = rehearsal::import_options(host);
    let progress = &mut |line: &str| errln!("{line}");
    let report = ringkeeper_convert::import(
        &apache.data_dir,
        Some(&apache.log_dir),
        &args.data_dir,
        Some(args.journal_dir()),
        &options,
        progress,
    )?;
    outln!("{report}");
    // Only a standalone server is checked. A member may report a commit that is not yet in its own log, and will get
    // that transaction from its leader.
    if let Some(reported_zxid) =
        host.record.zxid.map(Zxid).filter(|it| apache.config.ensemble.is_none() && report.last_zxid < *it)
    {
        return Err(
            format!("Apache had reached zxid {reported_zxid}, but its files end at {}", report.last_zxid).into()
        );
    }
    ringkeeper_convert::mark_as_migrating(&args.data_dir)?;
    copy_epochs_and_owner(&ringkeeper_dirs[0], &host.apache_dirs()[0], &args.data_dir)?;
    host.adopted().block()?;
    let advice = "Apache was started during the import: run the step stop again";
    let unchanged =
        refuse_running_apache(host, advice).and_then(|()| match host.adopted().has_changed_since(started_at) {
            true => Err(format!("Apache's files have changed. {advice}")),
            false => Ok(()),
        });
    if unchanged.is_err() {
        host.adopted().unblock()?;
    }
    Ok(unchanged?)
}
