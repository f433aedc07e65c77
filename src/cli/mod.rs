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
use ringkeeper_tools::error::{CommandError, Form, Outcome};

pub(crate) fn completions(shell: clap_complete::Shell) -> std::process::ExitCode {
    // Generate into a buffer, because the generator panics if a write fails, for example on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut profile::command(), "ringkeeper", &mut script);
    ringkeeper_sys::out!("{}", String::from_utf8_lossy(&script));
    std::process::ExitCode::SUCCESS
}

/// Prints what `ringkeeper shell COMMAND --help` prints.
pub(crate) fn help_of_shell(command: &[String]) -> Outcome {
    let words = ["ringkeeper", "shell"].into_iter().chain(command.iter().map(String::as_str)).chain(["--help"]);
    profile::command()
        .try_get_matches_from(words)
        .map(drop)
        .or_else(|message| show(ringkeeper_tools::shell::with_zkcli_hint(message), Form::Text))
}

/// Prints clap's help or error. After the help, returns a silent error with exit code 0.
pub(crate) fn show<T>(message: clap::Error, form: Form) -> Outcome<T> {
    if !message.use_stderr() {
        ringkeeper_sys::output::record(message.print());
        return Err(CommandError::silent(0));
    }
    if form == Form::Text {
        message.exit();
    }
    let text = message.to_string();
    Err(CommandError::new("RK1007", text.trim_start_matches("error: ").trim_end()).with_exit_code(2))
}
