//! `ringkeeper status`: the whole ensemble on one screen, with or without a quorum.
//!
//! ```text
//!   verdict.rs  what is wrong, and the next step       screen.rs   the table, and JSON
//!   backups.rs  the age of backups and history         bundle.rs   the files of a report; archive.rs packs them
//!   sample.rs   two scrapes of each member, for `tune`
//! ```

mod archive;
mod backups;
mod bundle;
pub(crate) mod sample;
mod screen;
mod verdict;

use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringkeeper_sys::{errln, output};

use self::verdict::{Condition, Verdict};
use crate::ensemble::observe::{Observed, observe};
use crate::ensemble::{Ensemble, EnsembleArgs};
use crate::error::{CommandError, Outcome};
use crate::operate::with_progress;

#[derive(Clone, Debug, clap::Args)]
#[command(
    mut_arg("connect_timeout", |arg| arg.default_value("3s").help("How long a member has to answer")),
    after_help = "Exit codes: 0 good, 3 degraded, 4 no quorum, 5 nobody answers; 1 a file cannot be written, 2 wrong usage."
)]
pub struct StatusArgs {
    /// Print one JSON object.
    #[arg(long)]
    json: bool,

    /// Wait up to this long for the status to become GOOD, like 30s or 5m.
    #[arg(long, default_value = "0s", value_parser = ringkeeper_remote::time_flags::seconds::<u64>, value_name = "TIME")]
    wait: u64,

    /// Also write a support bundle (.tar.gz): settings, metrics and health, without znode values or secrets.
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,

    #[command(flatten)]
    ensemble: EnsembleArgs,
}

/// An ensemble that is not in good condition gives a silent error, with the condition's exit code.
pub fn run(args: &StatusArgs) -> Outcome {
    let usage = |why: String| CommandError::new("RK6040", why).with_exit_code(2);
    let unwritten = |why: String| CommandError::new("RK6041", why);
    let mut ensemble = args.ensemble.open().map_err(usage)?;
    ensemble.options.chroot.clear();
    args.bundle.as_deref().map(bundle::check_target).transpose().map_err(unwritten)?;
    let (observed, verdict) = with_progress("asking the members", || until_good(&ensemble, args.wait));
    let has_colour = output::is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty());
    let text = match args.json {
        true => format!("{}\n", screen::json(&observed, &verdict)),
        false => screen::text(&observed, &verdict, has_colour),
    };
    output::ignore_closed_pipe(output::Stream.write_all(text.as_bytes()))
        .map_err(|error| unwritten(format!("standard output: {error}")))?;
    if let Some(file) = &args.bundle {
        let message =
            with_progress("collecting the bundle", || bundle::write(file, &ensemble.options, &observed, &verdict));
        errln!("{}", message.map_err(unwritten)?);
    }
    match verdict.condition.exit_code() {
        0 => Ok(()),
        code => Err(CommandError::silent(code)),
    }
}

fn until_good(ensemble: &Ensemble, seconds: u64) -> (Observed, Verdict) {
    let began = Instant::now();
    loop {
        let observed = observe(ensemble);
        let verdict = verdict::evaluate(&observed);
        if verdict.condition == Condition::Good || began.elapsed().as_secs() >= seconds {
            return (observed, verdict);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}
