//! Stands in for Apache's `zkCleanup.sh` when the binary is called by that name. It translates the script's arguments,
//! and runs `ringkeeper purge`.
//!
//! The behaviour follows ZooKeeper's `zkCleanup.sh` and `PurgeTxnLog`.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use super::installation::{Installation, read_properties};
use crate::error::{CommandError, Form};

pub(super) fn run(installation: Installation, words: &[String]) -> ExitCode {
    let Err(why) = purge(&installation, words);
    CommandError::new("RK2114", why).report(Form::Text).into()
}

fn purge(installation: &Installation, words: &[String]) -> Result<std::convert::Infallible, String> {
    let (snap_dir, count) = match words {
        [option, count] if option == "-n" => (None, count),
        [snap_dir, option, count] if option == "-n" => (Some(snap_dir), count),
        _ => return Err("Usage: zkCleanup.sh [--config <conf-dir>] [snapDir] -n count".into()),
    };
    if !count.parse::<u32>().is_ok_and(|count| count >= 3) {
        return Err("count should be greater than or equal to 3".into());
    }
    let file = installation.config_dir.join(installation.variable("ZOOCFG").unwrap_or("zoo.cfg"));
    let settings = read_properties(&file)?;
    let data_dir = settings.get("dataDir").ok_or_else(|| format!("{} has no dataDir", file.display()))?;
    let mut command =
        Command::new(std::env::current_exe().map_err(|error| format!("cannot find the binary: {error}"))?);
    // Set argv[0]. If this binary is a copy named zkCleanup.sh, it would otherwise act as the script again.
    command.arg0("ringkeeper").args(["purge", "-n", count, "--data-log-dir"]);
    command.arg(settings.get("dataLogDir").unwrap_or(data_dir)).arg(snap_dir.unwrap_or(data_dir));
    Err(format!("cannot start: {}", command.exec()))
}
