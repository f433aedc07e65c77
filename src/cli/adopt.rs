//! `adopt`: checks an Apache installation and writes the plan that replaces it, as a shell script. It changes nothing
//! itself.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use ringkeeper_config::{Config, Machine, Place, Request, Role, jvm};
use ringkeeper_convert::Holdings;
use ringkeeper_sys::layout::is_same_directory;
use ringkeeper_wire::base::{PeerAddress, saved};

use super::check::{self, Findings};
use super::health::from_here;

#[derive(Clone, Debug, Args)]
pub struct AdoptArgs {
    /// Apache's zoo.cfg, or its directory.
    pub apache: PathBuf,

    /// Apache's systemd unit.
    #[arg(long, value_name = "NAME", default_value = "zookeeper")]
    pub unit: String,

    /// Directory for the copy of the configuration.
    #[arg(long, value_name = "DIR", default_value = "/etc/ringkeeper")]
    pub config_dir: PathBuf,

    /// Directory for the converted data.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/ringkeeper")]
    pub data_dir: PathBuf,

    /// Directory for the journal [default: --data-dir].
    #[arg(long, value_name = "DIR")]
    pub data_log_dir: Option<PathBuf>,

    /// The user who will run the server.
    #[arg(long, value_name = "NAME", default_value = "ringkeeper")]
    pub owner: String,
}

/// Prints the findings, and the plan if there can be one. Errors: what stands in the way.
pub fn run(args: &AdoptArgs) -> Result<(), String> {
    let zoo_cfg = absolute(&if args.apache.is_dir() { zoo_cfg_in(&args.apache) } else { args.apache.clone() });
    let config = Config::inspect(&Request::file(&zoo_cfg)).map_err(|error| format!("{error} [{}]", error.code()))?;
    let found = Findings::of(&config, &check::topology()?);
    let obstacles = [found.errors, obstacles(&config, &zoo_cfg, args)].concat();
    println!("#!/bin/sh\n# From Apache ZooKeeper to ringkeeper, on this host.");
    chapter("Works as it is", &working(&config));
    chapter("Differs", &[found.warnings, differences(&config, &zoo_cfg, args)].concat());
    if !obstacles.is_empty() {
        chapter("Stands in the way", &obstacles);
        println!("exit 1");
        return Err(format!("this installation cannot be taken over yet: {} [RK1601]", obstacles.join("\n  and ")));
    }
    chapter("The plan, as root", &order(&config));
    print!("\n{}\n{}", variables(&config, &zoo_cfg, args), include_str!("adopt.sh"));
    Ok(())
}

/// The file that `zkServer.sh` takes.
fn zoo_cfg_in(folder: &Path) -> PathBuf {
    let name = jvm::assigned(folder, &Machine).remove("ZOOCFG").or_else(|| std::env::var("ZOOCFG").ok());
    folder.join(name.filter(|name| !name.is_empty()).unwrap_or_else(|| "zoo.cfg".to_owned()))
}

fn chapter(title: &str, items: &[String]) {
    println!("#\n# {title}");
    // A value with a line break must not become a command.
    items.iter().for_each(|item| println!("#   - {}", item.replace('\n', "\n#     ")));
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn working(config: &Config) -> Vec<String> {
    let mut found = vec![match &config.ensemble {
        Some(ensemble) => format!("Server {} of {} members.", ensemble.my_id, ensemble.members.len()),
        None => "A standalone server.".to_owned(),
    }];
    // A line with a notice is listed among the differences.
    let works = |place: &Place| !matches!(place, Place::Line { file, .. } if Some(file) == config.config_file.as_ref() && config.warnings.iter().any(|it| it.place.as_ref() == Some(place)));
    let keys =
        Vec::from_iter(config.effective.iter().filter(|it| it.place.as_ref().is_some_and(works)).map(|it| &*it.key));
    let lines: Vec<String> = keys.chunks(5).map(|some| some.join(", ")).collect();
    found.push(format!("The settings {}.", lines.join(",\n")));
    found.extend(config.auth.login.as_ref().map(|login| login.line()));
    found.extend(config.quorum.guard.as_ref().map(|guard| guard.line()));
    found
}

fn differences(config: &Config, zoo_cfg: &Path, args: &AdoptArgs) -> Vec<String> {
    let journal = &config.journal;
    let has_flags = fs::read(zoo_cfg.with_file_name("environment")).is_ok_and(|bytes| {
        saved::text(&bytes).lines().any(|line| line.starts_with("JAVA_OPTS") && line.contains("-D"))
    });
    let is_elsewhere = |dir: &PathBuf| !dir.starts_with("/var/lib/ringkeeper");
    let notes = [
        (
            has_flags,
            "JAVA_OPTS in the file `environment` has -D flags, which are not read: move them to JVMFLAGS in java.env.",
        ),
        (true, "Flags in Apache's unit or start script are not seen here: move them to JVMFLAGS in java.env."),
        (
            !is_same_directory(&journal.data_log_dir, &journal.data_dir) && args.data_log_dir.is_none(),
            "Apache's log has a directory of its own. Give the journal one with --data-log-dir.",
        ),
        (
            is_elsewhere(&args.data_dir) || args.data_log_dir.as_ref().is_some_and(is_elsewhere),
            "The unit writes only to /var/lib/ringkeeper: add ReadWritePaths= with `systemctl edit ringkeeper`.",
        ),
        (
            config.ensemble.is_some() && config.quorum.peer_networks.is_some(),
            "Without TLS or SASL, members must call from the addresses of their server.N lines: `ringkeeper help network`.",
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
    let notes = notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned());
    config.warnings.iter().map(ToString::to_string).chain(notes).collect()
}

fn obstacles(config: &Config, zoo_cfg: &Path, args: &AdoptArgs) -> Vec<String> {
    let mut found: Vec<String> = config.refusals.iter().map(ToString::to_string).collect();
    let (data, log) = (&config.journal.data_dir, &config.journal.data_log_dir);
    match Holdings::of(data, log) {
        Ok(Holdings { apache: true, .. }) => {}
        Ok(_) => found.push(format!("{} has no data of Apache's; run this on the server's host", data.display())),
        Err(error) => found.push(format!("{error}; run this as root")),
    }
    let theirs = [absolute(data), absolute(log), zoo_cfg.with_file_name("")];
    for ours in [&args.config_dir, &args.data_dir].into_iter().chain(&args.data_log_dir) {
        if theirs.iter().any(|theirs| theirs.starts_with(absolute(ours))) {
            found.push(format!("{} holds Apache's files, which are to stay as they are; name another", ours.display()));
        }
    }
    found
}

/// Whether the others go on while this server is down.
fn can_be_spared(config: &Config) -> bool {
    config.ensemble.iter().flat_map(|it| it.members.values()).filter(|it| it.role == Role::Participant).count() > 2
}

fn order(config: &Config) -> Vec<String> {
    let steps: &[&str] = match can_be_spared(config) {
        false => &[
            "`sh PLAN prepare` copies and checks the configuration. Apache goes on.",
            "`sh PLAN stop`, then `sh PLAN start`. No voter can be spared, so clients wait meanwhile.",
        ],
        true => &[
            "`sh PLAN prepare` on every member, each with its own plan. Apache goes on.",
            "Under load: `sh PLAN move` on one member after the other, the leader last. Sessions stay.",
            "Or stopped: `sh PLAN stop` on all members, then `sh PLAN start` on all.",
        ],
    };
    let back = "`sh PLAN back` returns this host to Apache, with all that was written since.";
    steps.iter().chain([&back]).map(|step| (*step).to_owned()).collect()
}

/// A certificate names the host as the other members know it, and seldom the loopback address.
fn own_client_address(config: &Config) -> Option<String> {
    let host = config.ensemble.as_ref().map(|ensemble| ensemble.own.addresses[0].host.clone());
    let host = host.filter(|host| !host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()));
    match (config.client.client_addr, config.client.secure.addr, host) {
        (None, Some(secure), Some(host)) if secure.ip().is_unspecified() => {
            Some(PeerAddress { host, port: secure.port() }.to_string())
        }
        (plain, secure, _) => plain.or(secure).map(|port| from_here(port).to_string()),
    }
}

/// The variables that `adopt.sh` needs.
fn variables(config: &Config, zoo_cfg: &Path, args: &AdoptArgs) -> String {
    let path = |path: &Path| absolute(path).display().to_string();
    let variables = [
        ("apache_unit", args.unit.clone()),
        ("apache_cfg", path(zoo_cfg)),
        ("apache_data", path(&config.journal.data_dir)),
        ("apache_log", path(&config.journal.data_log_dir)),
        ("conf", path(&args.config_dir)),
        ("data", path(&args.data_dir)),
        ("journal", path(args.data_log_dir.as_ref().unwrap_or(&args.data_dir))),
        ("can_be_spared", can_be_spared(config).to_string()),
        ("import_option", if config.journal.trust_empty { "--trust-empty" } else { "" }.to_owned()),
        ("owner", args.owner.clone()),
        ("server", own_client_address(config).unwrap_or_default()),
    ];
    variables.map(|(name, value)| format!("{name}='{}'\n", value.replace('\'', r"'\''"))).concat()
}
