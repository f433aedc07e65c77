//! Runs the user's program for the shell command `watch`. The program does not outlive the shell.

use std::io::{self, IsTerminal};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{self, Command, ExitStatus};

use ringkeeper_sys::process::bind_to_parent;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use crate::error::{CommandError, Kind, Outcome};
use crate::signals;

pub(super) struct Child {
    process: process::Child,
    /// The program has its own process group, so that signals also reach its children.
    /// This is false on a terminal, because a background group cannot read the terminal.
    has_group: bool,
    /// The shell has received SIGINT, SIGTERM or SIGHUP while the program ran.
    pub user_asked_to_stop: bool,
}

impl Child {
    pub(super) fn start(words: &[String], variables: &[(&str, &str)]) -> Outcome<Child> {
        let (mut command, has_group) = (Command::new(&words[0]), !io::stdin().is_terminal());
        bind_to_parent(&mut command).args(&words[1..]).envs(variables.iter().copied());
        if has_group {
            command.process_group(0);
            // Ignore SIGTSTP. It would suspend only the shell, whose session would then expire while the program runs
            // on.
            signals::ignore_sigtstp();
        }
        let process = command.spawn().map_err(|error| cannot_run(&words[0], &error))?;
        Ok(Child { process, has_group, user_asked_to_stop: false })
    }

    /// Forwards the shell's signals to the program. Returns the program's result once it has exited.
    pub(super) fn poll_exit(&mut self) -> Option<Outcome> {
        if let Some(signal) = signals::take().and_then(Signal::from_named_raw) {
            self.user_asked_to_stop = true;
            // A program in the shell's own process group has already received Ctrl-C from the terminal.
            if self.has_group || signal != Signal::INT {
                self.signal(signal);
            }
        }
        let ended = self.process.try_wait().transpose()?.map_err(CommandError::from);
        Some(ended.and_then(|status| outcome_of(exit_code_of(status))))
    }

    fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.process);
        // The program may have ended already.
        let _ = if self.has_group { kill_process_group(pid, signal) } else { kill_process(pid, signal) };
    }
}

/// The error has the exit code that sh uses for "not found" or "not executable".
pub(super) fn cannot_run(program: &str, error: &io::Error) -> CommandError {
    let exit_code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    Kind::Other.because(format!("cannot run {program}: {error}")).with_exit_code(exit_code)
}

/// The exit code that sh would report.
pub(super) fn exit_code_of(status: ExitStatus) -> u8 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0)) as u8
}

pub(super) fn outcome_of(exit_code: u8) -> Outcome {
    if exit_code == 0 { Ok(()) } else { Err(CommandError::silent(exit_code)) }
}
