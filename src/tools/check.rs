//! `check-config`: reports the effective settings, and whether a server would start on this machine. Starts no server.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use crate::error::{CommandError, Form, Outcome};
use ringkeeper_auth::tls::{Context, unlike_java};
use ringkeeper_config::assemble::assemble_all;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::topology::Topology;
use ringkeeper_config::{
    Config, ConfigError, EffectiveSetting, LIVE_KEYS, Machine, NoticeLevel, Outside, Place, Request,
};
use ringkeeper_machines::replica::{OldPurge, check_old_purge};
use ringkeeper_server::{DataDirs, IoBackend, check_directories};
use ringkeeper_state::journal::PROGRESS_FILE;
use ringkeeper_state::tree::TreeRules;
use ringkeeper_sys::{errln, gssapi, outln, output};
use rustix::fs::Access;

use ringkeeper_wire::base::{Acl, Perms};

use super::kerberos;
use crate::serve::ServeArgs;

#[derive(Clone, Debug, clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    pub serve: ServeArgs,

    /// Treat warnings as errors (exit code 2).
    #[arg(long)]
    pub strict: bool,

    /// Also list settings that have their default value; always on when the output is piped.
    #[arg(long)]
    pub all: bool,

    /// With Kerberos between members, also fetch a ticket for another member from the KDC; waits up to 15 s.
    #[arg(long)]
    pub kdc: bool,

    /// Only print the user name that this Kerberos principal gets; may be repeated.
    #[arg(long, value_name = "PRINCIPAL", conflicts_with_all = ["strict", "all", "kdc"])]
    pub principal: Vec<String>,
}

pub fn check_config(args: &CheckArgs) -> Outcome<std::process::ExitCode> {
    let mut serve = args.serve.clone();
    if serve.positional.is_empty() {
        serve.positional.extend(crate::container::own_zoo_cfg().map(|file| file.display().to_string()));
    }
    Ok(run(args, &serve.request()?, &topology()?).into())
}

/// The CPUs that this process may use.
pub fn topology() -> Outcome<Topology> {
    let unknown = |error| {
        CommandError::new("RK1301", format!("cannot read the CPU affinity of this process: {error}"))
            .hint("allow sched_getaffinity")
    };
    Ok(Topology::read(&ringkeeper_sys::affinity::mask().map_err(unknown)?, &Machine))
}

/// The results of checking a configuration against this machine: CPUs, key stores, addresses and directories.
#[derive(Default)]
pub(crate) struct Findings {
    /// Lines that are only informative.
    pub facts: Vec<String>,
    pub warnings: Vec<String>,
    /// Each error would keep the server from starting.
    pub errors: Vec<String>,
    /// The server would start, but its Kerberos logins would fail.
    pub login_errors: Vec<String>,
}

impl Findings {
    /// Checks everything but the directories.
    pub(crate) fn of(config: &Config, topology: &Topology) -> Findings {
        let mut findings = Findings::default();
        // If the threads do not fit this process's CPU affinity, try again with the host's isolated CPUs added. The
        // server may be started with those.
        let retry_with_isolated_cpus = |error| {
            let host = Topology::of_host(topology.select(|_| true).as_slice(), &Machine);
            let thread_plan = host.and_then(|host| ThreadPlan::new(&host, config).ok()).ok_or(error)?;
            findings.facts.push(
                "the configuration uses isolated CPUs outside this process's affinity: include them when you start the server (CPUAffinity=, taskset)"
                    .into(),
            );
            Ok::<_, ringkeeper_config::ConfigError>(thread_plan)
        };
        match ThreadPlan::new(topology, config).or_else(retry_with_isolated_cpus) {
            Ok(thread_plan) => findings.facts.extend(thread_plan_lines(&thread_plan)),
            Err(error) => findings.errors.push(error.to_string()),
        }
        match IoBackend::probe(config.cores.engine) {
            Ok(backend) => findings.facts.extend([backend.to_string()].into_iter().chain(backend.advice())),
            Err(error) => findings.errors.push(error.to_string()),
        }
        findings.check_stores_and_logins(config);
        findings.check_listen_addresses(config);
        findings.facts.extend(rule_lines(config));
        findings.facts.extend(without_admin_port(config));
        findings.warnings.extend(config.out_of_reach().map(|warning| format!("{warning} [RK3008]")));
        findings
    }

    /// Opens the TLS stores and Kerberos keytabs, and describes the logins of clients and members.
    fn check_stores_and_logins(&mut self, config: &Config) {
        let (secure, error_count) = (&config.client.secure, self.errors.len());
        let https = config.http.admin.iter().chain(&config.http.metrics).filter_map(|port| port.tls.as_ref());
        // Do not report twice on stores that an HTTPS port shares with the client port.
        let https = https.filter(|tls| !secure.is_on() || **tls != secure.tls);
        for tls in secure.is_on().then_some(&secure.tls).into_iter().chain(config.members_tls()).chain(https) {
            match Context::open(tls, &|path| std::fs::read(path)) {
                Ok(tls_context) => {
                    for (is_healthy, what) in tls_context.lines(super::seconds_now()) {
                        if is_healthy { &mut self.facts } else { &mut self.warnings }.push(what);
                    }
                    self.warnings.extend_from_slice(tls_context.weaknesses());
                    if config.members_tls() == Some(tls) {
                        self.warnings.extend(rejected_by_members(&tls_context, config));
                    }
                }
                Err(error) => self.errors.push(error),
            }
        }
        // The server does not need the stores for calling, but commands and the console call its ports with them.
        let is_called = secure.tls.client_key_store.location.is_some() || config.client.client_addr.is_none();
        let admin = config.http.admin.iter().filter(|it| !it.speaks_plain && config.ensemble.is_some());
        let called =
            (secure.is_on() && is_called).then_some(&secure.tls).into_iter().chain(admin.flat_map(|it| &it.tls));
        for tls in called.filter(|_| self.errors.len() == error_count) {
            self.warnings.extend(crate::health::client_with_server_stores(tls).err());
        }
        if secure.stands_by {
            let why = secure.obstacle.clone().or_else(|| Context::open(&secure.tls, &|path| std::fs::read(path)).err());
            self.facts.extend(why.map(|why| format!("a reconfig could not open a TLS port here: {why} [RK3209]")));
        }
        // With TLS, also report how its implementation differs from Java's.
        self.facts.extend((secure.is_on() || config.members_tls().is_some()).then(unlike_java));
        self.facts.extend(config.auth.login.as_ref().map(|login| login.line()));
        self.facts.extend(config.quorum.guard.as_ref().map(|quorum_sasl| quorum_sasl.line()));
        let keytabs = config.keytabs();
        // Ignore errors of the Kerberos library here. `run` reports them, from `kerberos::apply`.
        if !keytabs.is_empty()
            && let (Ok(files), Ok(realm)) = (gssapi::check_config(), gssapi::default_realm())
        {
            self.facts.push(format!(
                "Kerberos: the default realm is {realm:?}, by {}; --principal shows a client's user name",
                if files.is_empty() { "no krb5.conf".to_owned() } else { listed(&files) }
            ));
            self.errors.extend(keytabs.into_iter().filter_map(|it| gssapi::Acceptor::open(it).err()));
            self.login_errors.extend(kerberos::unusable_keys(config).iter().map(|why| format!("{why} [RK1204]")));
            self.warnings.extend(kerberos::missing_short_name(config, &realm));
        }
    }

    fn check_kdc(&mut self, config: &Config) {
        match kerberos::fetch_ticket(config) {
            Ok(Some(service)) => self.facts.push(format!("{KDC_FACT} has issued a ticket for {service}")),
            Ok(None) => {
                self.facts.push("no KDC was asked, because this server logs in to no member by Kerberos".to_owned())
            }
            Err(why) => self.login_errors.push(why),
        }
    }

    /// Checks that this machine has each listen address. The ports are not bound, because the server may be running.
    fn check_listen_addresses(&mut self, config: &Config) {
        let clients =
            [("clientPortAddress", config.client.client_addr), ("secureClientPortAddress", config.client.secure.addr)];
        let clients = clients.into_iter().filter_map(|(key, address)| Some((key, address?, true)));
        let http =
            config.http.admin.iter().chain(&config.http.metrics).map(|port| (port.key, port.address, port.is_required));
        // A missing server.N address is only a warning: a member keeps retrying, because the address may appear later.
        let quorum_addresses =
            config.ensemble.iter().filter(|_| !config.quorum.quorum_listen_on_all_ips).flat_map(|it| &it.own.addresses);
        let quorum_addresses = quorum_addresses.filter_map(|at| {
            Some(("this member's server.N line", SocketAddr::new(at.host.parse().ok()?, at.quorum_port), false))
        });
        for (key, address, is_required) in clients.chain(http).chain(quorum_addresses) {
            if UdpSocket::bind((address.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
                let why = format!("cannot listen on {address} ({key}): this machine does not have that address");
                if is_required { &mut self.errors } else { &mut self.warnings }.push(why);
            }
        }
    }

    /// Checks that the data, journal and audit directories are usable. For a missing one, checks its nearest existing
    /// parent.
    fn check_data_dirs(&mut self, config: &Config) {
        self.errors.extend(check_directories(config).err().map(|error| CommandError::from(error).line()));
        let (journal, audit) = (&config.journal, config.audit.file.as_deref().filter(|_| config.audit.is_on));
        self.errors.extend(
            audit
                .filter(|file| file.is_dir())
                .map(|file| format!("ringkeeper.auditFile: {} is a directory", file.display())),
        );
        if journal.data_dir.join("ringkeeper").is_dir() {
            self.facts.push(
                "the contents of the data directory are not verified; `ringkeeper inspect` checks them".to_owned(),
            );
            let rules = TreeRules { extended_types: config.znode.keeps_ttl_znodes(), ..TreeRules::default() };
            // The purge of releases 0.1 and 0.2 could delete one journal file too many. This release may take that for
            // lost data, so warn before the upgrade.
            let damage = check_old_purge(&DataDirs::new(&journal.data_dir, &journal.data_log_dir), rules);
            self.warnings.extend(damage.map(|OldPurge { damage: why, is_only_unverifiable }| {
                let mut text = format!("a server would treat the data as damaged: {why} [RK2004]");
                // If the advice is to delete the progress files, append the exact command.
                if is_only_unverifiable {
                    let paths = [&journal.data_dir, &journal.data_log_dir]
                        .map(|dir| format!("{}/ringkeeper/{PROGRESS_FILE}", dir.display()));
                    text.extend(
                        shlex::try_join(paths.iter().map(String::as_str))
                            .map(|paths| format!(". The command: rm -f -- {paths}")),
                    );
                }
                text
            }));
        }
        let log_dir = Some(&*journal.data_log_dir).filter(|dir| **dir != journal.data_dir);
        for (key, dir) in [
            ("dataDir", Some(&*journal.data_dir)),
            ("dataLogDir", log_dir),
            ("ringkeeper.auditFile", audit.and_then(Path::parent)),
        ] {
            let exists = |it: &&Path| it.symlink_metadata().is_ok();
            let Some(nearest) = dir.and_then(|dir| dir.ancestors().find(exists)) else { continue };
            let (name, is_pseudo_fs) = (nearest.display(), ["/proc", "/sys"].iter().any(|it| nearest.starts_with(it)));
            match rustix::fs::access(nearest, Access::WRITE_OK) {
                _ if !nearest.exists() => self.errors.push(format!("{key}: {name} is a link whose target is missing")),
                _ if !nearest.is_dir() || is_pseudo_fs => {
                    self.errors.push(format!("{key}: {name} is not a directory that can hold data"))
                }
                Ok(()) => {}
                // Only a warning: the server may run as another user, and systemd may create the directory.
                Err(why) => self.warnings.push(format!("{key}: {CANNOT_WRITE} {name}: {why}")),
            }
        }
    }
}

// `adopt` runs `check-config` as the server's user, in another process, and looks for these words in its report.
pub(crate) const KDC_FACT: &str = "Kerberos: the KDC";
pub(crate) const LOGINS_WOULD_FAIL: &str = "Kerberos logins would fail";

const CANNOT_WRITE: &str = "this user cannot write to";

pub(crate) fn without_admin_port(config: &Config) -> Option<String> {
    let cost = "`undo`, `history`, `backup` and the console cannot reach this server";
    config.http.admin.is_none().then(|| format!("{cost}. {}", crate::OPEN_ADMIN_PORT))
}

/// Checks this member's certificates against its own trust stores. Only a warning: other members may have other stores.
fn rejected_by_members(tls_context: &Context, config: &Config) -> Option<String> {
    let mut names = Vec::new();
    for host in config.ensemble.as_ref()?.own.addresses.iter().map(|at| &at.host) {
        let ips = Vec::from_iter((&**host, 0).to_socket_addrs().into_iter().flatten().map(|at| at.ip()));
        // A wildcard address in the server.N line is not a name by which others know this member.
        if !ips.iter().any(|ip| ip.is_unspecified()) {
            names.push(host.clone());
            names.extend(ips.iter().map(ToString::to_string).filter(|ip| ip != host));
        }
    }
    let (label, why) = tls_context.rejects_itself(&names)?;
    Some(format!("members with these TLS settings would reject this server ({label}): {why} [RK1203]"))
}

/// Prints the report, and returns the exit code. `errors` are invalid settings, and end the report early.
/// `config.refusals` also keep a server from starting, but leave the configuration usable for the other checks.
pub fn run(args: &CheckArgs, request: &Request, topology: &Topology) -> u8 {
    let machine = FilesRead::default();
    let (mut config, mut errors) = assemble_all(request, &machine);
    let kerberos_result =
        if args.principal.is_empty() { kerberos::apply(&config) } else { kerberos::copy_config(&config) };
    config.warnings.sort_by_key(|notice| Place::order(notice.place.as_ref()));
    let notices = config.warnings.iter().map(|notice| match notice.level {
        NoticeLevel::Info => format!("Info: {notice}"),
        NoticeLevel::Warning => format!("Warning: {notice}"),
    });
    let mut remarks: Vec<String> = notices.collect();
    if let Some(code) = errors.first().map(ConfigError::exit_code) {
        errors.append(&mut config.refusals);
        errors.sort_by_key(|error| Place::order(error.place.as_ref()));
        remarks.iter().for_each(|remark| outln!("# {remark}"));
        errors.into_iter().for_each(|error| _ = CommandError::from(error).report(Form::Text));
        // If parsing got as far as dataDir, report errors in stores and directories too.
        if !config.journal.data_dir.as_os_str().is_empty() {
            let mut findings = Findings::default();
            findings.check_stores_and_logins(&config);
            findings.check_data_dirs(&config);
            let errors =
                kerberos_result.as_ref().err().into_iter().chain(&findings.errors).chain(&findings.login_errors);
            errors.for_each(|error| outln!("# error: {error}"));
        }
        return code;
    }
    if !args.principal.is_empty() {
        let warnings = config.warnings.iter().filter(|it| matches!(it.level, NoticeLevel::Warning));
        warnings.for_each(|warning| errln!("Warning: {warning}"));
        if let Err(why) = kerberos_result.and_then(|()| kerberos::print_names(&config, &args.principal)) {
            return CommandError::new("RK1204", why).with_exit_code(2).report(Form::Text);
        }
        for refusal in config.refusals {
            CommandError::from(refusal).about("a server would not start").report(Form::Text);
        }
        return 0;
    }
    let mut findings = Findings::of(&config, topology);
    findings.errors.extend(kerberos_result.err());
    if args.kdc && findings.errors.is_empty() {
        findings.check_kdc(&config);
    }
    findings.check_data_dirs(&config);
    config.refusals.sort_by_key(|error| Place::order(error.place.as_ref()));
    remarks.extend(findings.warnings.iter().map(|warning| format!("Warning: {warning}")));
    let has_warnings =
        !findings.warnings.is_empty() || config.warnings.iter().any(|it| it.level == NoticeLevel::Warning);
    remarks.extend(findings.errors.iter().chain(&findings.login_errors).map(|error| format!("error: {error}")));
    remarks.extend(config.refusals.iter().map(|refusal| format!("refused: {refusal}")));
    remarks.push(what_was_read(request, &machine.0.borrow()));
    let (verdict, code) = match findings.errors.is_empty() && config.refusals.is_empty() {
        true if !findings.login_errors.is_empty() => (LOGINS_WOULD_FAIL, 2),
        true if args.strict && has_warnings => ("a server would start, but --strict allows no warning", 2),
        true => ("a server would start", 0),
        false => ("a server would not start", 2),
    };
    let mut text = settings(&config, args);
    findings.facts.iter().chain(&remarks).for_each(|line| text += &format!("# {line}\n"));
    outln!("{text}# {verdict}");
    code
}

/// Reads from this machine, and records which files the configuration was read from.
#[derive(Default)]
struct FilesRead(RefCell<Vec<PathBuf>>);

impl FilesRead {
    fn note(&self, path: &Path, content: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
        let mut files = self.0.borrow_mut();
        let is_kernels = ["/proc", "/sys"].iter().any(|it| path.starts_with(it));
        if content.is_ok() && !is_kernels && !files.iter().any(|it| it == path) {
            files.push(path.to_owned());
        }
        content
    }
}

impl Outside for FilesRead {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.note(path, Machine.read(path))
    }

    fn read_start(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        self.note(path, Machine.read_start(path, limit))
    }

    fn resolve(&self, host: &str) -> Option<IpAddr> {
        Machine.resolve(host)
    }

    fn variable(&self, name: &str) -> Option<String> {
        Machine.variable(name)
    }

    fn why_unresolved(&self, host: &str) -> &'static str {
        Machine.why_unresolved(host)
    }
}

fn listed(files: &[PathBuf]) -> String {
    Vec::from_iter(files.iter().map(|it| it.display().to_string())).join(", ")
}

fn what_was_read(request: &Request, files: &[PathBuf]) -> String {
    const PACKAGED: &str = "/etc/ringkeeper/zoo.cfg";
    if request.config_file.is_some() {
        return format!("read {}", listed(files));
    }
    // A user who may not enter the directory gets another error than NotFound.
    let advice = match std::fs::metadata(PACKAGED) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            "To check a file, run `ringkeeper check-config ZOO_CFG`".to_owned()
        }
        _ => format!("To check this host's server, run `ringkeeper check-config {PACKAGED}`"),
    };
    format!("no zoo.cfg was read, so this checks only the defaults and flags. {advice}")
}

fn settings(config: &Config, args: &CheckArgs) -> String {
    let shows_defaults = args.all || !output::is_terminal();
    let line = |setting: &EffectiveSetting| {
        let place = setting.place.as_ref().map_or("default".to_owned(), |place| place.to_string());
        format!("{}={}  # {place}: {}\n", setting.key, setting.value, setting.doc)
    };
    let lines: String = config.effective.iter().filter(|it| shows_defaults || it.place.is_some()).map(line).collect();
    match shows_defaults {
        true => format!(
            "{lines}# reloaded on SIGHUP, without a restart: the CPUs of the threads, and {}\n",
            LIVE_KEYS.join(" ")
        ),
        false => format!("{lines}# --all lists the defaults, too\n"),
    }
}

/// One line for each executor, and one for the other threads.
pub(crate) fn thread_plan_lines(thread_plan: &ThreadPlan) -> Vec<String> {
    let describe = |(index, core): (usize, &ringkeeper_config::Core)| {
        let work = match (core.replica, core.shard) {
            (true, Some(shard)) => format!("replication and shard {shard}"),
            (true, None) => "replication".to_owned(),
            (false, Some(shard)) => format!("shard {shard}"),
            (false, None) => "nothing".to_owned(),
        };
        let cpu = core.cpu.map_or("any CPU".to_owned(), |cpu| format!("CPU {cpu}"));
        format!("executor {index} on {cpu}: {work}")
    };
    let helpers = thread_plan
        .helpers
        .iter()
        .map(|it| format!("journal on CPUs {}, background threads on CPUs {}", it.journal, it.background));
    thread_plan.executors.cores.iter().enumerate().map(describe).chain(helpers).collect()
}

/// The rules for `check-config`, without hashes.
fn rule_lines(config: &Config) -> Vec<String> {
    let entry = |Acl { perms, id }: &Acl| {
        let name = id.id.split_once(':').filter(|_| id.scheme == "digest").map_or(&*id.id, |(user, _)| user);
        format!("{}:{name}:{}", id.scheme, Perms::letters(*perms))
    };
    let access = &config.access;
    let mut lines = Vec::from_iter(access.rules.as_ref().map(|_| format!("access mode: {}", access.mode.name())));
    for (file, rules) in [("access", &access.rules), ("candidate", &access.candidate_rules)] {
        let Some(rules) = rules else { continue };
        lines.extend(rules.users().map(|users| format!("{file} users: {:?}", Vec::from_iter(users.keys()))));
        for (path, entries) in rules.subtrees() {
            lines.push(format!("{file} rule: {path:?} = {:?}", Vec::from_iter(entries.iter().map(entry))));
        }
    }
    lines
}
