//! `serve`: runs a server. A flag such as `--client-port` is treated as a zoo.cfg setting with the highest precedence.

use std::io::Write;

use clap::Args;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{Config, ConfigError, ConfigErrorKind, ConfigNotice, NoticeLevel, Place, Request, Setting};
use ringkeeper_server::{Log, ServeError};
use ringkeeper_sys::output::Stream;

use crate::check;
use crate::error::{CommandError, Explain, Outcome};
use crate::service::{self, RootServer};

#[derive(Clone, Debug, Default, Args)]
pub struct ServeArgs {
    /// A zoo.cfg, or the arguments of Apache's standalone server: PORT DATA_DIR [TICK_TIME] [MAX_CLIENT_CNXNS].
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are for --help")]
    #[arg(num_args = 0..=4, value_name = "ZOO_CFG | PORT DATA_DIR")]
    pub positional: Vec<String>,

    /// Port of the client listener (clientPort).
    #[arg(long, value_name = "PORT")]
    pub client_port: Option<String>,

    /// Directory for snapshots, and for the journal unless zoo.cfg sets dataLogDir (dataDir).
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,

    /// Number of shards, the threads that serve clients (ringkeeper.shards).
    #[arg(long, value_name = "COUNT")]
    pub shards: Option<String>,

    /// CPUs of the shards, for example 1-7 (ringkeeper.shardCpus).
    #[arg(long, value_name = "CPUS")]
    pub shard_cpus: Option<String>,

    /// CPU of the thread that orders and replicates writes, for example 0 (ringkeeper.replicationCpu).
    #[arg(long, value_name = "CPU")]
    pub replication_cpu: Option<String>,
}

#[derive(Debug, Args)]
pub struct ServeCommand {
    #[command(flatten)]
    pub configured: ServeArgs,
    /// Start an empty server for tests on a free port, print its address, and delete its data when it stops.
    #[arg(long, conflicts_with = "ServeArgs")]
    pub temporary: bool,
}

pub fn run_temporary() -> Outcome {
    let print = |address: &str| Stream.write_all(format!("{address}\n").as_bytes());
    ringkeeper_server::run_temporary(print).map_err(|error| CommandError::new("RK1303", error).about("--temporary"))
}

impl ServeArgs {
    /// The configuration to load. Fails unless the arguments are a zoo.cfg or Apache's `PORT DATA_DIR ...` form
    /// (CF-06).
    pub fn request(&self) -> Result<Request, ConfigError> {
        let mut request = match self.positional.as_slice() {
            [] => Request::without_file(),
            [zoo_cfg] => Request::file(zoo_cfg),
            [port, data_dir, optional @ ..] if optional.len() <= 2 => parse_positional_form(port, data_dir, optional),
            _ => {
                let place = Place::CommandLine("arguments".to_owned());
                let problem = format!("{} arguments are too many", self.positional.len());
                let remedy = "give one zoo.cfg, or PORT DATA_DIR [TICK_TIME] [MAX_CLIENT_CNXNS]";
                return Err(ConfigError::new(ConfigErrorKind::CommandLine, place, problem, remedy));
            }
        };
        let flags = [
            ("--client-port", "clientPort", &self.client_port),
            ("--data-dir", "dataDir", &self.data_dir),
            ("--shards", "ringkeeper.shards", &self.shards),
            ("--shard-cpus", "ringkeeper.shardCpus", &self.shard_cpus),
            ("--replication-cpu", "ringkeeper.replicationCpu", &self.replication_cpu),
        ];
        for (flag, key, value) in flags {
            let place = Place::CommandLine(flag.to_owned());
            request.overrides.extend(value.as_ref().map(|value| Setting::new(key, value.trim(), place)));
        }
        Ok(request)
    }
}

/// Parses Apache's positional form. Connections are unlimited unless a limit is given (ZK: `ServerConfig.parse`).
fn parse_positional_form(port: &str, data_dir: &str, optional: &[String]) -> Request {
    let given = |key: &str, value: &str, name: &str| Setting::new(key, value, Place::CommandLine(name.to_owned()));
    let mut defaults = vec![given("clientPort", port, "PORT"), given("dataDir", data_dir, "DATA_DIR")];
    defaults.extend(optional.first().map(|tick| given("tickTime", tick, "TICK_TIME")));
    defaults.push(given("maxClientCnxns", optional.get(1).map_or("0", String::as_str), "MAX_CLIENT_CNXNS"));
    Request { defaults, ..Request::default() }
}

/// `follow_log_level` applies the log level of zoo.cfg, at the start and after each reload.
pub fn run(request: Request, follow_log_level: fn(&Config)) -> Outcome {
    let config = Config::load_to_start(&request)?;
    follow_log_level(&config);
    if config.cores.has_huge_pages
        && let Err(why) = crate::huge_pages::turn_on(config.config_file.as_deref())
    {
        tracing::warn!(code = "RK1306", "ringkeeper.hugePages has no effect: {why}");
    }
    crate::kerberos::apply(&config).or_code("RK1204")?;
    Log::detach().map_err(|error| CommandError::new("RK1303", error).about("cannot start the logging thread"))?;
    if config.config_file.is_none() {
        let (address, data) = (config.client.client_addr, config.journal.data_dir.display());
        tracing::info!(
            "no config file: standalone on {}, data in {data}",
            address.map_or("no port".to_owned(), |at| at.to_string())
        );
    }
    log_notices(&config.warnings);
    crate::kerberos::unusable_keys(&config).iter().for_each(|why| tracing::error!(code = "RK1204", "{why}"));
    let thread_plan = ThreadPlan::new(&check::topology()?, &config)?;
    check::thread_plan_lines(&thread_plan).into_iter().for_each(|line| tracing::info!("{line}"));
    // SIGHUP loads `request` again, and `on_taken` then applies the new log level.
    let source = ringkeeper_server::Source { request, on_taken: follow_log_level };
    // If root runs the server on the systemd service's data, return the files to the service's user afterwards.
    let as_root = RootServer::detect(&config).inspect(|it| tracing::warn!(code = "RK2115", "{}", it.warning()));
    let outcome = ringkeeper_server::run_server(&config, &thread_plan, source);
    if let Some(Err(why)) = as_root.map(|it| it.give_files_back()) {
        tracing::warn!(code = "RK2115", "{why}");
    }
    outcome.map(|()| _ = Log::finish("")).map_err(|error| {
        let is_about_data = matches!(error, ServeError::Lock(_) | ServeError::Boot(_));
        let advice = is_about_data.then(|| service::ownership_advice(&config)).flatten();
        CommandError::from(error).after(advice.map(|advice| format!("{advice}. The error was: ")).unwrap_or_default())
    })
}

/// Logs the notices and warnings from loading the configuration.
fn log_notices(notices: &[ConfigNotice]) {
    for notice in notices {
        match notice.level {
            NoticeLevel::Info => tracing::info!("{notice}"),
            NoticeLevel::Warning => tracing::warn!(code = "RK1010", "{notice}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;
    use ringkeeper_config::{Nowhere, assemble};

    use super::*;

    fn serve(arguments: &str) -> Result<Config, ConfigError> {
        let words = ["serve"].into_iter().chain(arguments.split_whitespace());
        let matches = ServeArgs::augment_args(clap::Command::new("serve")).get_matches_from(words);
        assemble(&ServeArgs::from_arg_matches(&matches).unwrap().request()?, &Nowhere)
    }

    #[test]
    fn the_positional_form_of_apache_is_understood() {
        let short = serve("2182 /d").unwrap();
        assert_eq!(short.client.client_addr.unwrap().to_string(), "0.0.0.0:2182");
        assert_eq!((short.client.max_client_cnxns, short.client.tick_time_ms), (0, 3000));
        let long = serve("2182 /d 500 7").unwrap();
        assert_eq!((long.client.max_client_cnxns, long.client.tick_time_ms), (7, 500));
        assert_eq!(long.journal.data_dir.to_str(), Some("/d"));
        let wrong = serve("port /d").unwrap_err().to_string();
        assert!(wrong.starts_with("command line PORT: clientPort: \"port\" is not a port"), "{wrong}");
    }

    #[test]
    fn flags_override_and_are_named_in_errors() {
        let config = serve("--client-port 0 --shards 3 --shard-cpus 1-2 --replication-cpu 0 --data-dir /d").unwrap();
        assert_eq!(config.client.client_addr.unwrap().to_string(), "127.0.0.1:0");
        assert_eq!((config.cores.shards, config.cores.replication_cpu), (Some(3), Some(0)));
        let wrong = serve("--shard-cpus 2-1").unwrap_err().to_string();
        assert!(wrong.starts_with("command line --shard-cpus: ringkeeper.shardCpus=2-1"), "{wrong}");
        assert!(serve("zoo.cfg").unwrap_err().to_string().starts_with("zoo.cfg: cannot be read"));
    }
}
