//! The command line: turns the binary's arguments into requests to the library.
//!
//! Nothing is decided here that a config file could not decide too: a flag is a setting with the highest precedence.

pub mod adopt;
pub mod args;
pub mod cert;
pub mod check;
pub mod container;
pub mod health;
pub mod log;
pub mod manual;
pub mod super_user;

pub use args::{Cli, Command};

/// A password or secret that nobody has chosen.
fn new_secret() -> Result<String, String> {
    let mut random = [0_u8; 24];
    getrandom::fill(&mut random).map_err(|error| format!("the system gives no random numbers: {error}"))?;
    Ok(random.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Seconds since 1970, by this machine's clock.
fn seconds_now() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}

pub fn completions(shell: clap_complete::Shell) -> std::process::ExitCode {
    use std::io::Write;
    // The generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut <Cli as clap::CommandFactory>::command(), "ringkeeper", &mut script);
    u8::from(std::io::stdout().write_all(&script).is_err()).into()
}

/// An error with the code of its kind, unless its text ends with a more exact one.
pub fn coded(error: &dyn std::fmt::Display, code: &str) -> String {
    let text = error.to_string();
    let has_code = text.rsplit_once(" [RK").is_some_and(|(_, rest)| rest.len() == 5 && rest.ends_with(']'));
    if has_code { text } else { format!("{text} [{code}]") }
}
