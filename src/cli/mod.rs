//! What is common to all commands: the list of subcommands, profiles, logging, help and the form of errors.
//! Each command's own flags and work are in the crate `tools`.

pub(crate) mod args;
pub(crate) mod error_form;
mod groups;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod profile;
pub(crate) mod suggest;
#[cfg(test)]
mod tests;

pub(crate) use args::{Cli, Command};

pub(crate) fn completions(shell: clap_complete::Shell) -> std::process::ExitCode {
    // Generate into a buffer, because the generator panics if a write fails, for example on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut profile::command(), "ringkeeper", &mut script);
    ringkeeper_sys::out!("{}", String::from_utf8_lossy(&script));
    std::process::ExitCode::SUCCESS
}
