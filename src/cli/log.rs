//! Where log lines go: standard error, as text or JSON, filtered by `--log-level`, else RUST_LOG, else `ringkeeper.logLevel`.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::OnceLock;

use ringkeeper::config::{Config, ConfigNotice, NoticeLevel};
use ringkeeper::runtime::Log;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use super::args::{LogArgs, LogFormat};

/// The filter, if it is left to the configuration.
static CONFIGURED: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Starts logging. Errors: exit code 2, said on standard error, for a filter that cannot be read.
pub fn start(args: &LogArgs) -> Result<(), ExitCode> {
    let option = args.log_level.clone().map(|text| ("--log-level", text));
    let given = option.or_else(|| Some(("RUST_LOG", std::env::var("RUST_LOG").ok()?)));
    let is_configured = given.is_none();
    let (what, text) = given.unwrap_or(("the default", "info".to_owned()));
    let filter = text.parse::<Targets>().map_err(|reason| {
        eprintln!("ringkeeper: {what} {text}: {reason}; write error, warn, info, debug or trace [RK1007]");
        ExitCode::from(2)
    })?;
    let (filter, handle) = reload::Layer::new(filter);
    if is_configured {
        CONFIGURED.get_or_init(|| handle);
    }
    let lines = tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal()).with_writer(|| Log);
    let filtered = tracing_subscriber::registry().with(filter);
    match args.log_format {
        LogFormat::Text => filtered.with(lines).init(),
        LogFormat::Json => filtered.with(lines.json()).init(),
    }
    Ok(())
}

/// Takes the level of a server's configuration, at its start and on SIGHUP.
pub fn follow(config: &Config) {
    if let Some(filter) = CONFIGURED.get() {
        filter.reload(Targets::new().with_default(config.log_level)).expect("the log lives as long as the process");
    }
}

/// Logs what the configuration made worth a line.
pub fn notices(notices: &[ConfigNotice]) {
    for notice in notices {
        match notice.level {
            NoticeLevel::Info => tracing::info!("{notice}"),
            NoticeLevel::Warning => tracing::warn!(code = "RK1010", "{notice}"),
        }
    }
}
