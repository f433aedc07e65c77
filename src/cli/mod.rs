//! The command line: turns the binary's arguments into calls of the other crates.
//!
//! A flag of the server, such as `--client-port`, is treated as a zoo.cfg setting with the highest precedence.

pub(crate) mod access;
pub(crate) mod adopt;
pub(crate) mod args;
pub(crate) mod cert;
pub(crate) mod check;
pub(crate) mod container;
pub(crate) mod error_form;
mod groups;
pub(crate) mod health;
pub(crate) mod huge_pages;
pub(crate) mod kerberos;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod profile;
pub(crate) mod suggest;
pub(crate) mod super_user;
#[cfg(test)]
mod tests;
pub(crate) mod tune;

pub(crate) use args::{Cli, Command};
use ringkeeper_tools::error::CommandError;

/// Adds to a refused export the flag with which the operator confirms that Apache keeps TTL znodes.
pub(crate) fn with_ttl_hint(error: CommandError) -> CommandError {
    match error.code() {
        Some("RK2320") => error.hint("then repeat this command with --extended-types-enabled"),
        _ => error,
    }
}

/// A random password or secret: 24 bytes as hexadecimal digits.
fn new_secret() -> String {
    ringkeeper_sys::random::secret()[..24].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Seconds since 1970, by this machine's clock.
fn seconds_now() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

pub(crate) fn completions(shell: clap_complete::Shell) -> std::process::ExitCode {
    // Generate into a buffer, because the generator panics if a write fails, for example on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut profile::command(), "ringkeeper", &mut script);
    ringkeeper_sys::out!("{}", String::from_utf8_lossy(&script));
    std::process::ExitCode::SUCCESS
}
