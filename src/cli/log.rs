//! Sets up logging to standard error, as text or JSON.
//! The filter comes from `--log-level`, `RUST_LOG` or `ringkeeper.logLevel`, in that order of precedence.

use std::fmt;
use std::io::IsTerminal;
use std::sync::OnceLock;

use ringkeeper_config::Config;
use ringkeeper_server::Log;
use ringkeeper_tools::error::{CommandError, Outcome};
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{MakeVisitor, VisitFmt, VisitOutput};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, DefaultVisitor, Writer};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, reload};

use super::args::{LogArgs, LogFormat};

/// The handle for changing the filter. Set only if neither `--log-level` nor `RUST_LOG` is given.
static FILTER_HANDLE: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// Starts logging. Fails if the filter is invalid.
pub(crate) fn start(args: &LogArgs) -> Outcome {
    let option = args.log_level.clone().map(|text| ("--log-level", text));
    let given = option.or_else(|| Some(("RUST_LOG", std::env::var("RUST_LOG").ok()?)));
    let uses_zoo_cfg_level = given.is_none();
    let (source, text) = given.unwrap_or(("the default", "info".to_owned()));
    let filter = text.parse::<Targets>().map_err(|reason| {
        let error = CommandError::new("RK1007", format!("{source} {text}: {reason}")).with_exit_code(2);
        error.hint("write error, warn, info, debug or trace")
    })?;
    let (filter, handle) = reload::Layer::new(filter);
    if uses_zoo_cfg_level {
        FILTER_HANDLE.get_or_init(|| handle);
    }
    let lines = tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal()).with_writer(|| Log);
    let filtered = tracing_subscriber::registry().with(filter);
    match args.log_format {
        LogFormat::Text => filtered.with(lines.fmt_fields(OmitZeroLeftOut(DefaultFields::new()))).init(),
        LogFormat::Json => filtered.with(lines.json()).init(),
    }
    Ok(())
}

/// Formats fields as usual, but omits `left_out` (the count of rate-limited lines) when it is 0.
struct OmitZeroLeftOut<T>(T);

impl<'a> MakeVisitor<Writer<'a>> for OmitZeroLeftOut<DefaultFields> {
    type Visitor = OmitZeroLeftOut<DefaultVisitor<'a>>;

    fn make_visitor(&self, target: Writer<'a>) -> Self::Visitor {
        OmitZeroLeftOut(self.0.make_visitor(target))
    }
}

impl Visit for OmitZeroLeftOut<DefaultVisitor<'_>> {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if (field.name(), value) != ("left_out", 0) {
            self.0.record_u64(field, value);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.record_str(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.record_debug(field, value);
    }
}

impl VisitOutput<fmt::Result> for OmitZeroLeftOut<DefaultVisitor<'_>> {
    fn finish(self) -> fmt::Result {
        self.0.finish()
    }
}

impl VisitFmt for OmitZeroLeftOut<DefaultVisitor<'_>> {
    fn writer(&mut self) -> &mut dyn fmt::Write {
        self.0.writer()
    }
}

/// Applies `ringkeeper.logLevel`. Called at startup and on SIGHUP.
pub(crate) fn follow(config: &Config) {
    if let Some(filter) = FILTER_HANDLE.get() {
        filter.reload(Targets::new().with_default(config.log_level)).expect("the log lives as long as the process");
    }
}
