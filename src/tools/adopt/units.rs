//! Manages the systemd units during `adopt`. `stand_in.rs` changes Apache's unit. If systemd is not the running init,
//! `systemctl` is an emulation, and is only used to enable and disable units.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use ringkeeper_config::{Config, LIVE_KEYS, Request};
use serde::{Deserialize, Serialize};

use super::host::{output, remove, write};
use super::process::{Launch, Process};
use super::{AdoptArgs, at};

pub(super) const CONFIG_DIR: &str = "/etc/ringkeeper";
pub(super) const RINGKEEPER_UNIT: &str = "ringkeeper";
pub(super) const RINGKEEPER_USER: &str = "ringkeeper";
/// `LimitNOFILE` in ringkeeper's packaged unit. Only a higher limit of Apache is carried over.
const PACKAGED_NOFILE_LIMIT: u64 = 1 << 20;

/// The drop-in with ringkeeper's directories, user and limits. The low number lets the operator's own drop-ins override
/// it.
const SETTINGS_DROP_IN: &str = "/etc/systemd/system/ringkeeper.service.d/10-adopted.conf";
/// The drop-in whose `ConditionPathExists` keeps ringkeeper from starting at the wrong time.
///
/// - After the steps `prepare` and `back`, it requires ringkeeper's data to exist ([`require_data`]).
/// - While data is converted in either direction, it is never true ([`stop_and_block_ringkeeper`]).
/// - The steps `start`, `move` and `finish` remove it ([`unblock_ringkeeper`]).
const START_CONDITION_DROP_IN: &str = "/etc/systemd/system/ringkeeper.service.d/zz-adopting.conf";

/// Drop-in lines that clear all commands of a unit, and turn off its restarts and watchdog.
pub(super) const WITHOUT_COMMANDS: &str = "[Service]\nType=oneshot\nRestart=no\nRestartForceExitStatus=\nWatchdogSec=0\nPIDFile=\n\
    ExecCondition=\nExecStartPre=\nExecStart=\nExecStartPost=\nExecReload=\nExecStop=\nExecStopPost=\n";

/// The first line of every unit file that the migration writes.
pub(super) const SIGNATURE: &str = "# Written by `ringkeeper adopt`.\n";

/// Keeps a `systemctl` command from starting or stopping any other unit.
pub(super) const IGNORE_DEPENDENCIES: &str = "--job-mode=ignore-dependencies";

pub(super) fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(super) fn systemctl(words: &[&str]) -> Result<String, String> {
    output(Command::new("systemctl").args(words))
        .map_err(|why| format!("`systemctl {}` failed: {why}", words.join(" ")))
}

/// A property from `systemctl show`. Empty if it cannot be read.
pub(super) fn property(unit: &str, name: &str) -> String {
    has_systemd().then(|| systemctl(&["show", "--value", "-p", name, "--", unit]).ok()).flatten().unwrap_or_default()
}

/// Writes a unit file, or removes it if `text` is `None`, and reloads systemd.
pub(super) fn set_unit_file(file: impl AsRef<Path>, text: Option<&str>) -> Result<(), String> {
    if !has_systemd() {
        return Ok(());
    }
    let file = file.as_ref();
    let dir = file.parent().expect("an absolute path");
    if let Some(text) = text {
        fs::create_dir_all(dir).map_err(at(dir))?;
        write(file, format!("{SIGNATURE}{text}").as_bytes(), 0o644)?;
    } else {
        remove(file)?;
        let _ = fs::remove_dir(dir);
    }
    systemctl(&["daemon-reload"]).map(drop)
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ApacheUnit {
    pub name: String,
    /// False if Apache was started by hand, beside this unit.
    pub ran_apache: bool,
    /// The resource limits of this unit, as lines for ringkeeper's unit, such as `MemoryMax=1024`.
    pub limits: Vec<String>,
}

/// The control group of a service's process, in whichever hierarchy systemd uses.
fn cgroup_of(process: Process) -> Option<String> {
    let text = process.text("cgroup");
    let groups = text.lines().filter_map(|line| line.strip_prefix("0::").or(line.split(":name=systemd:").nth(1)));
    groups.map(String::from).find(|group| group.contains(".service"))
}

/// The service in which a process runs. That may be cron's or a supervisor's.
pub(super) fn service_of(process: Process) -> Option<String> {
    cgroup_of(process)?.split('/').find(|name| name.ends_with(".service")).filter(|_| has_systemd()).map(String::from)
}

fn main_process(service: &str) -> Process {
    Process(property(service, "MainPID").parse().unwrap_or(0))
}

/// Whether the process is a shell, su, sudo or runuser. Such a wrapper normally exits with its command.
pub(super) fn is_wrapper(process: Process) -> bool {
    let program = fs::read_link(process.path("exe")).unwrap_or_default();
    ["sh", "/su", "/sudo", "/runuser"].iter().any(|it| program.to_string_lossy().ends_with(it))
}

/// Whether the service's main process is this one, or a wrapper that runs nothing else.
fn is_sole_program_of(process: Process, service: &str) -> bool {
    let (main, group) = (main_process(service), cgroup_of(process));
    // The two processes are the wrapper and Apache.
    main == process || is_wrapper(main) && Process::all().filter(|it| cgroup_of(*it) == group).count() == 2
}

/// Returns the service that Apache runs in, if the operator must confirm that it may be stopped.
///
/// No confirmation is needed if `--unit` has `named` the service, or if it runs only Apache. A service that also runs
/// other programs may be unrelated, like cron. It is reported if it could still be Apache's own: its main process is a
/// wrapper, or other units depend on it.
pub(super) fn service_needing_confirmation(process: Process, named: &str) -> Option<String> {
    let service = service_of(process).filter(|it| *it != property(named, "Id") && !is_sole_program_of(process, it))?;
    (is_wrapper(main_process(&service)) || !dependents(&service).is_empty()).then_some(service)
}

/// The units that depend on `unit`, except targets.
pub(super) fn dependents(unit: &str) -> Vec<String> {
    let lists = ["RequiredBy", "RequisiteOf", "BoundBy", "WantedBy", "ConsistsOf"].map(|it| property(unit, it));
    let names = lists.iter().flat_map(|it| it.split_whitespace()).filter(|it| !it.ends_with(".target"));
    Vec::from_iter(std::collections::BTreeSet::from_iter(names.map(String::from)))
}

pub(super) fn is_loaded(unit: &str) -> bool {
    property(unit, "LoadState") == "loaded"
}

impl ApacheUnit {
    /// Finds Apache's unit. This is the service of `process`, if that service is the `named` one or runs only Apache.
    /// Otherwise it is the `named` unit, provided that this unit exists and has no process.
    pub(super) fn find(process: Option<Process>, named: &str) -> Option<ApacheUnit> {
        let named = property(named, "Id");
        let apache_service = process
            .and_then(|it| service_of(it).filter(|service| *service == named || is_sole_program_of(it, service)));
        // Without a process to inspect, assume that Apache normally runs in the named unit.
        let ran_apache = apache_service.is_some() || process.is_none();
        let is_idle = |unit: &String| is_loaded(unit) && Process::all().all(|it| service_of(it).as_ref() != Some(unit));
        let name = apache_service.or(Some(named).filter(is_idle))?;
        let mut limits = Vec::new();
        for key in ["MemoryMax", "AllowedCPUs", "IPAddressAllow", "IPAddressDeny"].iter().filter(|_| ran_apache) {
            let value = property(&name, key);
            limits.extend((!["", "infinity"].contains(&&*value)).then(|| format!("{key}={value}")));
        }
        limits.extend(cpu_quota(&name).map(|percent| format!("CPUQuota={percent}%")));
        Some(ApacheUnit { name, ran_apache, limits })
    }
}

/// The unit's CPU quota, in percent of one CPU.
fn cpu_quota(unit: &str) -> Option<u64> {
    let group = Some(property(unit, "ControlGroup")).filter(|it| !it.is_empty())?;
    let text = fs::read_to_string(format!("/sys/fs/cgroup{group}/cpu.max")).ok()?;
    let (quota, period) = text.trim().split_once(' ')?;
    Some((quota.parse::<u64>().ok()? * 100).div_ceil(period.parse().ok()?))
}

/// The lines that give ringkeeper's unit the limits of Apache's unit and process.
pub(super) fn limits(unit: Option<&ApacheUnit>, launch: Option<&Launch>) -> Vec<String> {
    let mut lines = unit.map(|it| it.limits.clone()).unwrap_or_default();
    if let Some(Launch { descriptors, cpus, .. }) = launch {
        lines.extend((*descriptors > PACKAGED_NOFILE_LIMIT).then(|| format!("LimitNOFILE={descriptors}")));
        // Process 1 has the default affinity. Anything else was set for Apache.
        lines.extend((*cpus != Process(1).status("Cpus_allowed_list")).then(|| format!("CPUAffinity={cpus}")));
    }
    lines
}

/// Quotes a path for a unit file.
fn quote_path(path: &Path) -> String {
    format!("{:?}", path.to_string_lossy()).replace('%', "%%")
}

/// The line that runs a subcommand of the unit's binary on the adopted zoo.cfg.
fn exec_start(subcommand: &str, args: &AdoptArgs) -> Result<String, String> {
    let line = property(RINGKEEPER_UNIT, "ExecStart");
    let program = line.split([' ', '=']).find(|it| it.ends_with("/ringkeeper"));
    let program = program.ok_or("ringkeeper.service is missing or does not run ringkeeper: install the package")?;
    Ok(format!(
        "ExecStart={program} {subcommand} {}\n",
        quote_path(&args.config_dir.join("zoo.cfg")).replace('$', "$$")
    ))
}

/// The zoo.cfg on the command line of ringkeeper's unit, if that file exists.
pub(super) fn served_config() -> Option<PathBuf> {
    let line = property(RINGKEEPER_UNIT, "ExecStart");
    let arguments = line.split_once(" serve ")?.1.split(" ; ").next()?;
    // systemd does not quote a path with spaces, so first try the whole text as one path.
    [arguments].into_iter().chain(arguments.split(' ')).map(PathBuf::from).find(|it| it.is_absolute() && it.is_file())
}

/// The lines that run ringkeeper's unit as this user.
pub(super) fn unit_lines_for_user(user: &str, reads_homes: bool) -> String {
    format!("User={user}{}", if reads_homes { "\nProtectHome=read-only" } else { "" })
}

/// The lines that run ringkeeper's unit with the rights of Apache's process.
pub(super) fn unit_lines_for_apache_user(Launch { user, group, groups, .. }: &Launch) -> String {
    let groups = groups.join(" ");
    format!(
        "User={user}\nGroup={group}\nSupplementaryGroups={RINGKEEPER_USER} {groups}\nProtectHome=read-only\nRemoveIPC=no"
    )
}

/// Writes the drop-in of ringkeeper's unit, with access to its directories and the additional `lines`.
pub(super) fn configure(args: &AdoptArgs, lines: &[String]) -> Result<(), String> {
    let dirs = args.dirs().map(quote_path).join(" ");
    let mut text = format!("[Unit]\nRequiresMountsFor={dirs}\n\n[Service]\nReadWritePaths={dirs}\n");
    if args.config_dir != Path::new(CONFIG_DIR) {
        text += &format!("ExecStart=\n{}", exec_start("serve", args)?);
    }
    set_unit_file(SETTINGS_DROP_IN, Some(&(text + &lines.join("\n") + "\n")))
}

/// An `ExecStart` line that fails if the unit cannot write to the server's directories. `check-config` only warns of
/// that.
fn exec_write_test(args: &AdoptArgs) -> String {
    const SCRIPT: &str = r#"for it; do [ -w "$$it" ] || { echo "the server cannot write to $$it"; exit 1; }; done"#;
    let audit = Config::inspect(&Request::file(args.zoo_cfg())).ok().map(|it| it.audit).filter(|it| it.is_on);
    let audit_dir = audit.as_ref().and_then(|it| it.file.as_ref()?.ancestors().skip(1).find(|it| it.exists()));
    let dirs = Vec::from_iter([&*args.data_dir, args.journal_dir()].into_iter().chain(audit_dir).map(quote_path));
    format!("ExecStart=/bin/sh -c '{SCRIPT}' sh {}\n", dirs.join(" ").replace('$', "$$"))
}

/// The message for a failed `check-config`, without the lists of settings.
pub(super) fn failed_check_message(args: &AdoptArgs, report: &str) -> String {
    let live_keys = LIVE_KEYS.join(" ");
    // `check-config` prints each setting as `key=value  # origin`, and then one line with the reloadable keys.
    let remarks = Vec::from_iter(report.lines().filter(|line| !line.contains("  # ") && !line.ends_with(&live_keys)));
    format!(
        "ringkeeper's unit would not {} with {}:\n{}",
        if report.contains(&format!("# {}", crate::check::LOGINS_WOULD_FAIL)) { "work" } else { "start" },
        args.zoo_cfg().display(),
        remarks.join("\n")
    )
}

/// Runs `check-config` in a copy of ringkeeper's unit that cannot see the paths in `hidden`. Returns the command's
/// output, as `Ok` if the check passed and as `Err` if it failed.
pub(super) fn check_in_sandbox(args: &AdoptArgs, flags: &[&str], hidden: &[PathBuf]) -> Result<String, String> {
    const NAME: &str = "ringkeeper-check.service";
    const REPORT: &str = "/run/ringkeeper-check.txt";
    let unit = Path::new("/run/systemd/system").join(NAME);
    let drop_in = unit.with_extension("service.d").join("zz-check.conf");
    let mut text = format!(
        "[Unit]\nConditionPathExists=\n{WITHOUT_COMMANDS}{}{}StandardOutput=file:{REPORT}\nStandardError=inherit\n",
        exec_write_test(args),
        exec_start(&[&["check-config"], flags].concat().join(" "), args)?
    );
    for path in hidden {
        text += &format!(
            "InaccessiblePaths={}\n",
            quote_path(format!("-{}", super::disks::resolved(path).display()).as_ref())
        );
    }
    write(REPORT.as_ref(), b"", 0o600)?;
    write(&unit, systemctl(&["cat", RINGKEEPER_UNIT])?.as_bytes(), 0o600)?;
    set_unit_file(&drop_in, Some(&text))?;
    let checked = systemctl(&["restart", IGNORE_DEPENDENCIES, NAME]);
    let report = fs::read_to_string(REPORT).unwrap_or_default();
    let _ = systemctl(&["reset-failed", NAME]);
    remove(REPORT.as_ref())?;
    remove(&unit)?;
    set_unit_file(&drop_in, None)?;
    match checked {
        Ok(_) => Ok(report),
        Err(why) if report.is_empty() => Err(format!("ringkeeper: {why}")),
        Err(_) => Err(report),
    }
}

/// Stops ringkeeper, and keeps any dependency or reboot from starting it.
pub(super) fn stop_and_block_ringkeeper() -> Result<(), String> {
    set_unit_file(START_CONDITION_DROP_IN, Some("# The step `start` removes it.\n[Unit]\nConditionPathExists=!/\n"))?;
    if has_systemd() {
        systemctl(&["stop", IGNORE_DEPENDENCIES, RINGKEEPER_UNIT])?;
        systemctl(&["disable", "--no-reload", RINGKEEPER_UNIT]).map(drop)
    } else {
        disable_if_active(RINGKEEPER_UNIT)
    }
}

pub(super) fn disable_if_active(unit: &str) -> Result<(), String> {
    match systemctl(&["is-active", "--quiet", unit]) {
        Ok(_) => systemctl(&["disable", "--now", unit]).map(drop),
        Err(_) => Ok(()),
    }
}

/// Allows ringkeeper's unit to start again. Does not start it.
pub(super) fn unblock_ringkeeper() -> Result<(), String> {
    set_unit_file(START_CONDITION_DROP_IN, None)
}

/// Lets ringkeeper's unit start only if `data` exists. Otherwise a dependency could start an empty server on Apache's
/// port.
pub(super) fn require_data(data: &Path) -> Result<(), String> {
    set_unit_file(
        START_CONDITION_DROP_IN,
        Some(&format!("[Unit]\nConditionPathExists={}\n", data.to_string_lossy().replace('%', "%%"))),
    )
}

/// After a return to Apache, removes the adopted settings from ringkeeper's unit, and lets it start only if `data`
/// exists.
pub(super) fn reset_ringkeeper_unit(data: &Path) -> Result<(), String> {
    require_data(data)?;
    set_unit_file(SETTINGS_DROP_IN, None)
}
