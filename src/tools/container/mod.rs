//! `container`: the image's entry point. Like the scripts of other ZooKeeper images, it generates zoo.cfg and myid from
//! environment variables. It then imports any Apache data on the volumes, and starts the server.
//!
//! ```text
//! layout.rs       finds zoo.cfg
//! directories.rs  finds the data directories
//! volumes.rs      tells how long each volume lasts
//! give_back.rs    converts the volumes back to Apache's format
//! owners.rs       restricts the root ACL of a new tree to the configured users
//! copied.rs       detects a volume that was copied from other pods
//! commands.rs     default options for commands that run in the server's container
//! change.rs       checks new settings before a rolling upgrade
//! secrets.rs      fills the Helm chart's Secrets
//! ```

mod change;
mod commands;
mod copied;
mod directories;
mod give_back;
mod layout;
mod owners;
mod secrets;
mod volumes;

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{CommandError, Explain, Form, Outcome};
pub use commands::{connection, own_zoo_cfg};
pub use copied::detach;
use layout::Layout;
use ringkeeper_config::environment::{Environment, Written};
use ringkeeper_config::thread_plan::{DEFAULT_SHARDS_MAX, names_cpus};
use ringkeeper_config::{Config, ConfigError, Machine, Place, Request, Setting};
use ringkeeper_convert::{ConvertError, ExportOptions, Holdings, ImportOptions, Volume, Warning};
use ringkeeper_server::DataDirs;
use ringkeeper_sys::durable::Draft;
use ringkeeper_sys::layout::check_roles;
use ringkeeper_wire::base::saved;
use volumes::{Lifetime, Volumes};

#[derive(Clone, Debug, clap::Args)]
pub struct ContainerArgs {
    #[command(subcommand)]
    task: Option<Task>,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Task {
    /// Start no server, so that other commands can use the volumes.
    Wait {
        /// Write zoo.cfg first, and start the server once this file is gone.
        #[arg(long = "while", value_name = "FILE")]
        flag_file: Option<PathBuf>,
    },
    /// Convert the volumes back to Apache's format, with the newest data; the server must be stopped.
    GiveBack {
        /// Confirm that Apache runs with extendedTypesEnabled=true; needed if the data has TTL znodes.
        #[arg(long)]
        extended_types_enabled: bool,
    },
    /// End this member's migration from Apache. Session passwords become unguessable once all members have done so.
    Finish,
    /// Used by the Helm chart: validate the environment variables, without a volume.
    Check {
        /// The member connection settings that new pods can join; RUNNING_LINKS, if set, must match one of them.
        links: Vec<String>,
    },
    /// Used by the Helm chart: generate missing passwords and certificates in this namespace's Secrets.
    Secrets {
        /// A description of the contents of each Secret, as rendered by the chart.
        recipes: String,
    },
}

pub fn run(args: &ContainerArgs, serve: fn(Request) -> Outcome) -> Outcome {
    match &args.task {
        None => serve(prepare()?),
        Some(Task::GiveBack { extended_types_enabled }) => {
            give_back::run(ExportOptions { apache_keeps_ttl_znodes: *extended_types_enabled })
        }
        Some(Task::Finish) => give_back::finish(),
        Some(Task::Check { links }) => change::check(links),
        Some(Task::Secrets { recipes }) => secrets::fill(recipes).or_code("RK1509"),
        Some(Task::Wait { flag_file }) => {
            // Report a configuration error but keep waiting, because the operator may be here to fix it.
            flag_file.as_ref().and_then(|_| configure(&mut environment()).err()).map(|error| error.report(Form::Text));
            tracing::info!("this container only waits: no server runs");
            Err(serve_after(|| flag_file.as_ref().is_some_and(|it| it.try_exists().is_ok_and(|exists| !exists))))
        }
    }
}

/// Waits until `is_ready`, then re-executes `ringkeeper container`. Returns only if the `exec` fails.
fn serve_after(is_ready: impl Fn() -> bool) -> CommandError {
    // In a container this is process 1, which ignores signals by default. Make these two end the process.
    for signal in [signal_hook::consts::SIGTERM, signal_hook::consts::SIGINT] {
        signal_hook::flag::register_conditional_shutdown(signal, 0, Arc::new(true.into())).expect("it can be handled");
    }
    while !is_ready() {
        std::thread::sleep(Duration::from_secs(1));
    }
    let arguments = std::env::args_os().skip(1).take_while(|word| word != "wait");
    let error =
        std::env::current_exe().map_or_else(|error| error, |program| Command::new(program).args(arguments).exec());
    CommandError::new("RK1303", format!("cannot start the server: {error}"))
}

/// Writes zoo.cfg and myid. Returns the layout, the configuration generated from the variables (empty if
/// zoo.cfg is mounted), and the settings from the JVM flags in Confluent's `KAFKA_*` variables.
fn configure(variables: &mut Environment<'_>) -> Outcome<(Layout, Written, Vec<Setting>)> {
    let layout = Layout::find(variables)??;
    let zoo_cfg = layout.zoo_cfg();
    let id = variables.server_id(&crate::text::host_name())?;
    let (mut generated, flags) = (Written::default(), variables.kafka_flags());
    if let Layout::Written(places, _) = &layout {
        check_roles(&places.data, &places.journal).map_err(ConvertError::Layout)?;
        generated = Written::of(variables, places)?;
        generated.secrets.iter().try_for_each(|(file, text)| write(file, text.as_bytes(), 0o600))?;
        write(&zoo_cfg, &generated.zoo_cfg(&read(&zoo_cfg)?.unwrap_or_default()), 0o600)?;
    }
    let source = if matches!(layout, Layout::Mounted(_)) {
        "which overrides the variables"
    } else {
        "written from the variables"
    };
    tracing::info!("the configuration is {}, {source}", zoo_cfg.display());
    let ignored = variables.ignored();
    if !ignored.is_empty() {
        tracing::warn!(code = "RK1501", "these variables are ignored: {}", ignored.join(", "));
    }
    if fs::read_dir("/docker-entrypoint.d").is_ok_and(|mut scripts| scripts.next().is_some()) {
        tracing::warn!(code = "RK1501", "the scripts in /docker-entrypoint.d are ignored: there is no shell");
    }
    // A member's configuration cannot be loaded before it has its id.
    if let Some(data) = ringkeeper_config::value_in(&read(&zoo_cfg)?.unwrap_or_default(), "dataDir") {
        ensure_myid(&Path::new(&data).join("myid"), id)?;
    }
    Ok((layout, generated, flags))
}

/// Writes the configuration, and imports any Apache data. Returns the configuration that the server should load.
fn prepare() -> Outcome<Request> {
    let variables = &mut environment();
    let (layout, generated, flags) = configure(variables)?;
    let zoo_cfg = layout.zoo_cfg();
    if let Some(origin) = copied::foreign_member(&zoo_cfg, &generated) {
        tracing::error!(
            code = "RK2007",
            "the configuration and the data list different servers: this volume lists members such as {origin}, and none \
             of ZOO_SERVERS. The server waits, and connects to no member. Either go back \
             to those names and ports, or run `ringkeeper detach` in every pod, to make them an ensemble of their own"
        );
        return Err(serve_after(|| copied::foreign_member(&zoo_cfg, &generated).is_none()));
    }
    let mut request = Request { defaults: flags.clone(), ..Request::file(zoo_cfg) };
    let config = Config::load_to_start(&request)?;
    // Refuse to start if a variable asks for a protection that the configuration lacks.
    variables.check_protections(&config)?;
    // Keep the default of the image that this one replaces.
    let (key, value) = match generated.is_bitnami {
        true => ("4lw.commands.whitelist", "srvr,mntr"),
        false => ("admin.enableServer", "true"),
    };
    request.defaults = cpu_defaults(&config);
    request.defaults.push(Setting::new(key, value, Place::BuiltIn));
    request.defaults.extend(flags);
    let (data, journal) = (&config.journal.data_dir, &config.journal.data_log_dir);
    check_volumes(data, journal)?;
    if matches!(layout, Layout::Written(..)) && environment().take("ZOO_DATA_LOG_DIR")?.is_none() {
        explain_guessed_journal(data, journal);
    }
    let options = ImportOptions { trust_empty: config.journal.trust_empty, ..ImportOptions::default() };
    let (apache_log_dir, media) = (layout.apache_log_dir().unwrap_or(journal), &DataDirs::new(data, journal));
    let volume = Volume { data_dir: data, journal_dir: journal, apache_log_dir };
    let warning = ringkeeper_convert::take_over(&volume, media, &options, &mut |line| tracing::info!("{line}"))?;
    if let Some(Warning { code, text }) = warning {
        tracing::warn!(code, "{text}");
    }
    // If the tree is new, restrict its root ACL to the configured users once the server is up.
    owners::spawn_if_needed(&config, &generated.owners, !Holdings::of(data, journal)?.ours)?;
    Ok(request)
}

/// Warns if the snapshots would outlive the journal, and so the newest writes. If the journal is on no volume at all,
/// that is an error before an import of Apache's data.
fn check_volumes(data: &Path, journal: &Path) -> Result<(), ConvertError> {
    let volumes = Volumes::find();
    if volumes.would_lose_journal(data, journal) {
        let lifetime = volumes.lifetime(journal);
        let text = format!(
            "{} is {}, but {}, the directory of the transaction logs, is {}, and can be lost with the container: \
             mount the volume with the logs there, or set its path in ZOO_DATA_LOG_DIR",
            data.display(),
            volumes.lifetime(data).describe(),
            journal.display(),
            lifetime.describe()
        );
        if lifetime == Lifetime::Container && Holdings::of(data, journal)? == (Holdings { apache: true, ours: false }) {
            return Err(ConvertError::Refused(text));
        }
        tracing::warn!(code = "RK1506", "{text}");
    }
    for other in directories::unused(data) {
        tracing::warn!(
            code = "RK1507",
            "a second directory, {other}, also contains data; only dataDir {} is served",
            data.display()
        );
    }
    Ok(())
}

/// Says how to decide what the table of mounts leaves open.
fn explain_guessed_journal(data: &Path, journal: &Path) {
    let volumes = Volumes::find();
    let is_unknown = |dir: &&Path| volumes.lifetime(dir) == Lifetime::Unknown && !volumes.share_a_mount(data, dir);
    if is_unknown(&journal) {
        tracing::warn!(
            code = "RK1510",
            "the journal is in {0}, and this runtime does not show whether that volume outlasts the container. If it \
             does, set ZOO_DATA_LOG_DIR={0}",
            journal.display()
        );
    } else if let Some(dir) = directories::known_log_dirs().find(is_unknown) {
        tracing::info!(
            "the journal is in {0}, because this runtime does not show whether {1} outlasts the container. To use that \
             volume, stop the container, move ringkeeper/journal.* there, and set ZOO_DATA_LOG_DIR={1}",
            journal.display(),
            dir.display()
        );
    }
}

/// The configuration that the server in this container has loaded; `None` if there is none.
pub fn request() -> Result<Option<Request>, ConfigError> {
    let variables = &mut environment();
    let zoo_cfg =
        Layout::find(variables)?.ok().map(|layout| layout.zoo_cfg()).filter(|file| file.try_exists().unwrap_or(true));
    Ok(zoo_cfg.map(|file| Request { defaults: variables.kafka_flags(), ..Request::file(file) }))
}

/// Defaults for a container, which sees all CPUs of a machine and may use a small part. The operator's settings win.
fn cpu_defaults(config: &Config) -> Vec<Setting> {
    // The DNS may learn a container's name only after it has started, so retry without limit (0).
    let mut defaults = vec![("electionPortBindRetry", "0".to_owned())];
    if !names_cpus(config) {
        // The operator has assigned no CPUs. Count one CPU of the quota for replication, and each further CPU for a
        // shard.
        let quota = std::thread::available_parallelism().map_or(1, usize::from);
        defaults.push(("ringkeeper.pin", "false".to_owned()));
        defaults.push(("ringkeeper.shards", (quota - 1).clamp(1, DEFAULT_SHARDS_MAX).to_string()));
    }
    defaults.into_iter().map(|(key, value)| Setting::new(key, value, Place::BuiltIn)).collect()
}

fn environment() -> Environment<'static> {
    let all = std::env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string()));
    Environment::new(all, &Machine)
}

/// Creates myid. An existing file is kept, because the id belongs to the data on the volume.
fn ensure_myid(file: &Path, requested_id: Option<u64>) -> Outcome {
    let Some(stored_id) = read(file)? else {
        return write(file, format!("{}\n", requested_id.unwrap_or(1)).as_bytes(), 0o644);
    };
    let stored_id = saved::text(&stored_id);
    let stored_id = stored_id.trim();
    if let Some(requested_id) = requested_id.filter(|requested_id| requested_id.to_string() != stored_id) {
        tracing::warn!(
            code = "RK1502",
            "the volume belongs to another member: starting as server {stored_id}, as {} says, instead of {requested_id}",
            file.display()
        );
    }
    Ok(())
}

/// `None` if there is no such file.
fn read(file: &Path) -> Outcome<Option<Vec<u8>>> {
    match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| file_error(file, &error)),
    }
}

/// Replaces a file atomically. An unchanged file is not rewritten, so that a server can start on a full disk.
fn write(file: &Path, bytes: &[u8], mode: u32) -> Outcome {
    if read(file)?.as_deref() == Some(bytes) {
        return Ok(());
    }
    let (dir, temporary) = (file.parent().expect("it was joined to one"), file.with_added_extension("tmp"));
    let replace = || {
        DirBuilder::new().recursive(true).mode(0o770).create(dir)?;
        Draft::open(file, temporary, File::options().write(true).create(true).truncate(true).mode(mode))?
            .finish_with(bytes)
    };
    replace().map_err(|error| file_error(file, &error))
}

fn file_error(file: &Path, error: &io::Error) -> CommandError {
    let (file, user) = (file.display(), rustix::process::geteuid().as_raw());
    CommandError::new("RK1503", format!("cannot use {file}: {error}"))
        .hint(&format!("mount a volume there that user {user} may write to (`ringkeeper help containers`)"))
        .with_exit_code(3)
}
