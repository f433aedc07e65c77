//! Prints the plan of `adopt`. The script's comments list what keeps working, what differs, and what blocks the
//! migration.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use crate::error::CommandError;
use ringkeeper_config::{Config, Machine, Place, jvm};
use ringkeeper_convert::{BACKUP_ADVICE, Holdings};
use ringkeeper_sys::{out, outln};
use ringkeeper_wire::base::PeerAddress;

use super::flags::is_setting;
use super::installation::{Installation, client_port};
use super::process::{Process, is_same_file};
use super::record::{Phase, Record};
use super::units::{self, ApacheUnit};
use super::version::{self, Version};
use super::{AdoptArgs, Outcome, claims, disks, quoted};
use crate::check::{self, Findings};
use crate::health::local_address;

const NOT_CHECKED: &str = "No running Apache was found. So its flags, user, limits and unit could not be checked, nor whether it\n\
    requires a login. Only zoo.cfg, java.env and zookeeper-env.sh are used. If you can, start Apache and repeat this as root.";

const NOT_CHECKED_AGAIN: &str = "No running Apache was found. Its flags, user, limits and login requirement could\n\
    not be checked, so those recorded by an earlier step are used. If they may have changed, start Apache and repeat this.";

const STEPS: &str = r#"case ${1:-} in
prepare | move | stop | start | back | finish) ;;
*) echo "usage: sh $0 prepare|move|stop|start|back|finish" >&2 && exit 2 ;;
esac
exec ringkeeper adopt "$apache_cfg" --unit="$apache_unit" --config-dir="$conf" --data-dir="$data" --data-log-dir="$journal" \
    ${owner:+"--owner=$owner"} ${ignore_digest:+--ignore-digest} --member="$server" --plan="$0" --step="$1"
"#;

/// Prints the findings and the script. If anything blocks the migration, omits the steps and returns the obstacles.
pub(super) fn print(args: &AdoptArgs) -> Outcome {
    let record = Record::load(&args.config_dir).unwrap_or_default();
    let last_seen = record.launch.clone();
    let apache = Installation::find(&args.apache, last_seen.filter(|it| is_same_file(&it.zoo_cfg, &args.apache)));
    let apache = apache.map_err(|why| record.explain_missing_apache(why))?;
    let args = &disks::choose(args, &apache, &record);
    crate::kerberos::apply(&apache.config)?;
    let mut found = Findings::of(&apache.config, &check::topology()?);
    found.errors.append(&mut found.login_errors);
    let obstacles =
        [found.errors, obstacles(&apache, args, &record), Vec::from_iter(claims::service_conflict(args, &record))]
            .concat();
    outln!("#!/bin/sh\n# From Apache ZooKeeper to ringkeeper, on this host.");
    print_section("Works as it is", &[unchanged_settings(&apache), carried_over(&apache, args)].concat());
    print_section(
        "Differs",
        &[
            found.warnings,
            lost_flags_and_drift(&apache, args, &record),
            disks::warnings(args, &apache),
            differences(&apache),
        ]
        .concat(),
    );
    if !obstacles.is_empty() {
        print_section("Stands in the way", &obstacles);
        outln!("exit 1");
    }
    fail_on_obstacles(&obstacles)?;
    print_section("The plan, as root", &instructions(&apache, args));
    out!("\n{}\n{STEPS}", variables(&apache, args));
    Ok(())
}

pub(super) fn fail_on_obstacles(obstacles: &[String]) -> Outcome {
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(CommandError::new("RK1601", obstacles.join("\n  and ")).about("this installation cannot be taken over yet"))
}

fn print_section(title: &str, items: &[String]) {
    outln!("#\n# {title}");
    // A value with a line break must not become a command.
    items.iter().for_each(|item| outln!("#   - {}", item.replace('\n', "\n#     ")));
}

/// Formats `title` and the names, four to a line. Returns `None` if there are no names.
fn listing(title: &str, names: impl IntoIterator<Item = String>) -> Option<String> {
    let lines = Vec::from_iter(Vec::from_iter(names).chunks(4).map(|some| some.join(", ")));
    (!lines.is_empty()).then(|| format!("{title} {}.", lines.join(",\n")))
}

/// Lists the settings and logins that work unchanged.
fn unchanged_settings(apache: &Installation) -> Vec<String> {
    let (config, version) = (&apache.config, apache.version());
    let mut found = vec![match &config.ensemble {
        Some(ensemble) => format!("Server {} of {} members.", ensemble.my_id, ensemble.members.len()),
        None => "A standalone server.".to_owned(),
    }];
    // A setting that causes a warning is listed under "Differs" instead.
    let differs = |place: &Place| {
        matches!(place, Place::Line { file, .. } if Some(file) == config.config_file.as_ref())
            && config.warnings.iter().any(|it| it.place.as_ref() == Some(place))
    };
    let keys =
        config.effective.iter().filter(|it| it.place.as_ref().is_some_and(|it| !differs(it))).map(|it| it.key.clone());
    let keys = keys.filter(|key| !version.is_some_and(|it| it.ignores(key)));
    let keys = keys.filter(|key| apache.kept_defaults.iter().all(|it| it.key != key));
    found
        .extend(listing("The settings", keys.filter(|key| key != "admin.enableServer" || config.http.admin.is_some())));
    found.extend(config.auth.login.as_ref().map(|login| login.line()));
    found.extend(config.quorum.guard.as_ref().map(|guard| guard.line()));
    found
}

/// Describes Apache's process, and the flags, limits and dependent units that ringkeeper takes over.
fn carried_over(apache: &Installation, args: &AdoptArgs) -> Vec<String> {
    let unit = ApacheUnit::find(apache.process, &args.unit);
    let mut found = Vec::new();
    if let (Some(process), Some(launch)) = (apache.process, &apache.launch) {
        let how = match (unit.as_ref().filter(|it| it.ran_apache), units::service_of(process)) {
            (Some(unit), _) => format!("in {}", unit.name),
            _ if launch.supervisor().is_some() => format!("under {}", launch.supervisor().unwrap_or_default()),
            (None, Some(other)) => {
                format!("started by hand in {other}. If that unit is Apache's own, give it as --unit")
            }
            (None, None) => "started by hand".to_owned(),
        };
        found.push(format!("Apache is process {} of user {}, {how}.", process.0, launch.user));
    }
    found.extend(apache.version().map(|it| format!("This plan compares ringkeeper with Apache {it}.")));
    found.extend(apache.kept_defaults.iter().map(ToString::to_string));
    found.extend(listing("The flags", apache.flags.settings.clone()));
    found.extend(listing("The limits", units::limits(unit.as_ref(), apache.launch.as_ref())));
    found.extend(listing(
        "These units keep running, and will depend on ringkeeper:",
        unit.iter().flat_map(|it| units::dependents(&it.name)),
    ));
    found
}

/// Warns that Apache could not be inspected. Returns `None` if Apache runs, or if a step inspected and then stopped it.
pub(super) fn not_inspected_warning(apache: &Installation, record: &Record) -> Option<&'static str> {
    match (apache.process, &apache.launch, record.phase) {
        (None, None, _) => Some(NOT_CHECKED),
        (None, Some(_), Phase::Apache) => Some(NOT_CHECKED_AGAIN),
        _ => None,
    }
}

/// Lists the flags of Apache's process that are lost, and the differences between that process and its files.
fn lost_flags_and_drift(apache: &Installation, args: &AdoptArgs, record: &Record) -> Vec<String> {
    let mut found = Vec::from_iter(not_inspected_warning(apache, record).map(String::from));
    if apache.launch.is_none() {
        return found;
    }
    found.extend_from_slice(&apache.flags.lost_monitoring_warnings);
    found.extend(listing("These flags have no effect here:", apache.flags.without_effect.clone()));
    let script_flags = jvm::flags(apache.zoo_cfg.parent(), &Machine).definitions.into_iter().map(|it| it.key);
    let unused = script_flags.filter(|name| is_setting(name) && !apache.flags.definitions.contains_key(name));
    found.extend(listing(
        "These flags are in scripts or variables, but not in Apache's process, so they are left out:",
        unused,
    ));
    if !is_same_file(&apache.zoo_cfg, &args.apache) {
        found.push(format!(
            "The process on the client port has read {}, so that file is used.",
            apache.zoo_cfg.display()
        ));
    }
    let age = std::fs::metadata(&apache.zoo_cfg).ok().and_then(|it| it.modified().ok()?.elapsed().ok());
    if age.zip(apache.process.and_then(Process::age)).is_some_and(|(file, process)| file < process) {
        found.push(format!(
            "{} has changed since Apache started. The changes will take effect.",
            apache.zoo_cfg.display()
        ));
    }
    found
}

/// Lists the changes in behaviour that the operator will notice after the migration.
fn differences(apache: &Installation) -> Vec<String> {
    let config = &apache.config;
    // Apache runs without its AdminServer if Jetty is not installed.
    let admin = config.http.admin.as_ref().map(|it| it.address).filter(|it| it.port() != 0);
    let lacks_admin_port =
        apache.process.is_some() && admin.is_some_and(|it| Process::listening_on(it) != apache.process);
    let remarks = [
        (
            apache.launch.as_ref().is_some_and(|it| it.supervisor().is_some()),
            "ringkeeper will run under systemd. Keep Apache's supervisor from starting it again, also after a reboot.",
        ),
        (
            config.ensemble.is_some() && config.quorum.peer_networks.is_some(),
            "Without TLS or SASL, members must connect from the addresses of their server.N lines: `ringkeeper help network`.",
        ),
        (
            config.http.admin.as_ref().is_some_and(|port| port.address.ip().is_loopback()),
            "The AdminServer answers on this host only: `ringkeeper help http`.",
        ),
        (config.audit.is_on, "The audit log goes to ringkeeper.auditFile, whatever logback.xml says."),
        (
            true,
            "There is no JMX, and the log goes to journald. What clients can notice: `ringkeeper help differences`.",
        ),
    ];
    let remarks = remarks.into_iter().filter(|(applies, _)| *applies).map(|(_, remark)| remark.to_owned());
    let remarks = version::differences(apache.version(), config, lacks_admin_port).into_iter().chain(remarks);
    config.warnings.iter().map(ToString::to_string).chain(check::without_admin_port(config)).chain(remarks).collect()
}

/// The reasons why the migration cannot proceed. Apache's process is checked only until the data has been imported.
pub(super) fn obstacles(apache: &Installation, args: &AdoptArgs, record: &Record) -> Vec<String> {
    let mut found: Vec<String> = apache.config.refusals.iter().map(ToString::to_string).collect();
    found.extend_from_slice(&apache.flags.obstacles);
    if !args.data_dir.join("imported").exists() {
        found.extend(apache.version().and_then(Version::obstacle));
        found.extend(process_config_mismatch(apache));
        let unit = record.unit.as_ref().map_or(&args.unit, |it| &it.name);
        found.extend(not_inspected_warning(apache, record).and_then(|_| unread_flags(apache, unit)));
        // An interrupted step may have left the unit stopping. Its wrapper is then gone before Apache is.
        let confirmed = if record.phase == Phase::Apache { &args.unit } else { unit };
        found.extend(apache.process.and_then(|it| units::service_needing_confirmation(it, confirmed)).map(|unit| {
            format!("Apache runs in {unit} beside other programs. If all of them may be stopped, give --unit {unit}. Otherwise start Apache outside that unit")
        }));
    }
    let (data, log) = (&apache.data_dir, &apache.log_dir);
    match Holdings::of(data, log) {
        Ok(Holdings { apache: true, .. }) => {}
        Ok(_) => {
            found.push(format!("{} contains no Apache ZooKeeper data; run this on the server's host", data.display()))
        }
        Err(error) => found.push(format!("{error}; run this as root")),
    }
    found.extend(claims::directory_conflicts(args, apache));
    found
}

/// Reports a running process whose client port or log directory does not match the configuration.
fn process_config_mismatch(apache: &Installation) -> Option<String> {
    let port = client_port(&apache.config)?;
    let owner = Process::listening_on(port);
    let Some(process) = apache.process else {
        let (pid, name) = owner.map(|it| (it.0, it.status("Name")))?;
        return Some(format!("{port} belongs to process {pid} ({name}), which is not an Apache server with a zoo.cfg"));
    };
    let what = if owner != Some(process) {
        format!("listen on {port}")
    } else {
        // There is no mismatch if the process has no log open, or has it open in the configured directory.
        process.open_log_dir().filter(|it| !is_same_file(it, &apache.log_dir.join("version-2")))?;
        format!("write to {}", apache.log_dir.display())
    };
    Some(format!("Apache does not {what}: it is still starting, or its zoo.cfg has changed since"))
}

/// For a stopped Apache: lists the flags in its unit and in Debian's files that the migration would lose.
fn unread_flags(apache: &Installation, unit: &str) -> Option<String> {
    let [variables, command, files] =
        ["Environment", "ExecStart", "EnvironmentFiles"].map(|it| units::property(unit, it));
    let debian_env_file = apache.zoo_cfg.with_file_name("environment");
    let defaults = debian_env_file.exists().then_some(Path::new("/etc/default/zookeeper"));
    let files = files.split_whitespace().map(Path::new).chain([&*debian_env_file]).chain(defaults);
    let text = Vec::from_iter(files.flat_map(std::fs::read_to_string).chain([variables, command])).join("\n");
    let script_flags = jvm::flags(apache.zoo_cfg.parent(), &Machine).definitions;
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let flags = lines.flat_map(|line| line.split("-D").skip(1)).filter_map(|rest| rest.split_once('='));
    // Compare with the flags that an earlier step recorded, or else with those in the scripts beside zoo.cfg.
    let (title, unread) = if apache.launch.is_some() {
        // A flag counts as seen if its name was recorded. A recorded `true` or `false` must match too. Other values are
        // not compared, because the files may write them with shell variables.
        let is_seen = |(name, rest): &(&str, &str)| {
            apache
                .flags
                .definitions
                .get(*name)
                .is_some_and(|seen| !["true", "false"].contains(&&**seen) || rest.starts_with(seen))
        };
        let flags = flags.chain(script_flags.iter().map(|it| (&*it.key, &*it.value)));
        (
            "Apache does not run, and was not seen with these flags. Start it, so that they can be checked:",
            Vec::from_iter(flags.filter(|it| !is_seen(it))),
        )
    } else {
        let title = "Apache does not run. Start it, or copy these flags of its service to JVMFLAGS in java.env:";
        (title, flags.filter(|(name, _)| script_flags.iter().all(|it| it.key != *name)).collect())
    };
    listing(
        title,
        BTreeSet::from_iter(unread.iter().filter(|it| is_setting(it.0)).map(|(name, _)| format!("-D{name}"))),
    )
}

/// The instructions for the operator. A rolling migration needs at least three voters.
fn instructions(apache: &Installation, args: &AdoptArgs) -> Vec<String> {
    let steps: &[&str] = match apache.has_three_or_more_voters() {
        false => &[
            "`sh PLAN prepare` copies and checks the configuration, and rehearses the import. Apache keeps serving.",
            "`sh PLAN stop`, then `sh PLAN start`. With fewer than three voters, clients must wait meanwhile.",
        ],
        true => &[
            "`sh PLAN prepare` on every member, each with its own plan. Apache keeps serving.",
            "Under load: `sh PLAN move` on one member after the other, the leader last. Sessions are kept.",
            "Or with downtime: `sh PLAN stop` on all members, then `sh PLAN start` on all.",
        ],
    };
    let back = "`sh PLAN back` returns this host to Apache, with all that was written since.";
    let finish = "`sh PLAN finish` ends the migration, and may restart ringkeeper. Then Apache can be removed. `back` works only until then.";
    let places =
        format!("The data goes to {}, and the journal to {}.", args.data_dir.display(), args.journal_dir().display());
    let backups = format!("{}.", BACKUP_ADVICE.replace(". ", ".\n"));
    steps.iter().chain([&back, &finish]).map(|step| (*step).to_owned()).chain([places, backups]).collect()
}

/// The address at which `ok-to-stop` reaches this member. A TLS-only server is reached by its server.N name, because
/// certificates seldom include the loopback address.
fn own_client_address(config: &Config) -> Option<String> {
    let host = config.ensemble.as_ref().map(|ensemble| ensemble.own.addresses[0].host.clone());
    let host = host.filter(|host| !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
    match (config.client.client_addr, config.client.secure.addr, host) {
        (None, Some(secure), Some(host)) if secure.ip().is_unspecified() => {
            Some(PeerAddress { host, port: secure.port() }.to_string())
        }
        (plain, secure, _) => plain.or(secure).map(|port| local_address(port).to_string()),
    }
}

/// The variables that [`STEPS`] needs.
fn variables(apache: &Installation, args: &AdoptArgs) -> String {
    let path = |path: &Path| path.display().to_string();
    let variables = [
        ("apache_unit", args.unit.clone()),
        ("apache_cfg", path(&apache.zoo_cfg)),
        ("conf", path(&args.config_dir)),
        ("data", path(&args.data_dir)),
        ("journal", path(args.journal_dir())),
        ("owner", args.owner.clone().unwrap_or_default()),
        ("ignore_digest", if args.ignore_digest { "yes" } else { "" }.to_owned()),
        ("server", own_client_address(&apache.config).unwrap_or_default()),
    ];
    variables.map(|(name, value)| format!("{name}={}\n", quoted(&value))).concat()
}
