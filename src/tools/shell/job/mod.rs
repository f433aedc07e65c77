//! Runs the program of `lock` and `elect`. The *job* is that program with all of its descendants.
//!
//! The shell may be killed or stopped at any time, so it does not start the program itself. It starts a *guard*: a
//! second process of this binary, which is the parent of the program and outlives the whole job.
//!
//! ```text
//!   shell --- orders: the program, deadlines, signals ---> guard ---> program ---> its descendants
//!         <-- reports: how the job has ended -------------
//! ```
//!
//! The guard kills the job when the orders end, whether the shell has closed them or has died. If the guard dies
//! instead, the shell inherits the job's processes, and kills them. Both signal single processes, and never a process
//! group, which may include the other commands of the user's pipeline.

mod guard;
mod processes;

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{self, Command};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

pub use guard::run_as_guard;
use ringkeeper_sys::process::pass_socket;
use ringkeeper_wire::base::Instant;
use rustix::process::{Pid, getpid, set_child_subreaper};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

use super::child::{cannot_run, outcome_of};
use crate::error::{Kind, Outcome};
use crate::output::note;
use crate::signals;

/// The guard's name in the process list. It lacks "ringkeeper", so that killing by that name spares the guard.
const GUARD_NAME: &str = "lock-guard";

/// When the job gets SIGTERM and SIGKILL, unless later deadlines replace these. They are microseconds of the clock
/// that all processes share.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Deadlines {
    terminate_at: u64,
    kill_at: u64,
}

impl Deadlines {
    pub(super) fn new(terminate_at: Instant, kill_at: Instant) -> Deadlines {
        Deadlines { terminate_at: terminate_at.0, kill_at: kill_at.0 }
    }
}

#[derive(Serialize, Deserialize)]
enum Order {
    /// The first order. At a terminal, the program stays in the shell's process group, because a background group
    /// cannot read the terminal.
    Start {
        program: Vec<String>,
        is_at_terminal: bool,
        deadlines: Deadlines,
    },
    Extend(Deadlines),
    /// The user wants the job to end. `signal` is `None` if the terminal has already sent it to the job.
    Interrupt {
        signal: Option<i32>,
    },
    /// The answer to [`Report::ProgramExited`] that ends the job, and lets its remaining processes run.
    LeaveDaemons,
}

#[derive(Serialize, Deserialize)]
enum Report {
    /// A line for the user. The guard has no terminal.
    Note(String),
    /// The program has exited, and was not killed by a signal.
    ProgramExited,
    /// The last report. No process of the job remains, unless the shell has ordered otherwise.
    Ended(Ending),
}

#[derive(Serialize, Deserialize)]
enum Ending {
    NotStarted { errno: i32 },
    Exited { code: u8 },
    Overdue,
}

/// How a job has ended.
pub(super) enum End {
    /// The result of the program.
    Program(Outcome),
    /// The job was stopped at its deadlines.
    Overdue,
}

/// Dropping it kills what remains of the job, and waits for that.
pub(super) struct Job {
    program_name: String,
    guard: process::Child,
    orders: UnixStream,
    reports: Receiver<Report>,
    signals: SignalsInfo<WithRawSiginfo>,
    is_at_terminal: bool,
    leaves_daemons: bool,
    /// The children that the shell had before the job, which are not part of it.
    earlier_children: Vec<Pid>,
    /// The shell has received SIGINT, SIGTERM or SIGHUP while the job ran.
    pub user_asked_to_stop: bool,
}

impl Job {
    /// If it `leaves_daemons`, the job ends when the program exits by itself.
    pub(super) fn start(
        program: &[String],
        variables: &[(&str, &str)],
        deadlines: Deadlines,
        leaves_daemons: bool,
    ) -> Outcome<Job> {
        let signals = signals::with_senders()?;
        signals::check()?;
        // A program whose input is redirected can still ask for a password on `/dev/tty`.
        let is_at_terminal = io::stdin().is_terminal() || File::open("/dev/tty").is_ok();
        if !is_at_terminal {
            // SIGTSTP would suspend only the shell, and the job would then be stopped at its deadlines.
            signals::ignore_sigtstp();
        }
        let cannot_guard =
            |error| Kind::Other.because(format!("cannot start the process that guards the job: {error}"));
        let earlier_children = processes::children().map_err(cannot_guard)?;
        let (mut orders, guards_end) = UnixStream::pair()?;
        let (sender, reports) = channel();
        receive(orders.try_clone()?, move |report| _ = sender.send(report), || ());
        set_child_subreaper(Some(getpid())).map_err(|errno| cannot_guard(errno.into()))?;
        // This path works even if an upgrade has replaced the binary.
        let mut command = Command::new("/proc/self/exe");
        let descriptor = pass_socket(&mut command, guards_end);
        command.arg0(GUARD_NAME).arg(descriptor.to_string()).envs(variables.iter().copied());
        let guard = command.spawn().map_err(cannot_guard)?;
        send(&mut orders, &Order::Start { program: program.to_vec(), is_at_terminal, deadlines });
        let program_name = program[0].clone();
        Ok(Job {
            program_name,
            guard,
            orders,
            reports,
            signals,
            is_at_terminal,
            leaves_daemons,
            earlier_children,
            user_asked_to_stop: false,
        })
    }

    pub(super) fn extend(&mut self, deadlines: Deadlines) {
        send(&mut self.orders, &Order::Extend(deadlines));
    }

    /// Forwards the shell's signals to the job. Returns its end, if it has ended.
    pub(super) fn poll(&mut self) -> Option<End> {
        // Look at the signals after the report, so that an exit because of Ctrl-C is known as such.
        let report = self.reports.try_recv();
        for signal in self.signals.pending() {
            self.user_asked_to_stop = true;
            let is_ctrl_c = self.is_at_terminal && signal.si_signo == libc::SIGINT && signal.si_code == libc::SI_KERNEL;
            send(&mut self.orders, &Order::Interrupt { signal: (!is_ctrl_c).then_some(signal.si_signo) });
        }
        let outcome = match report {
            Err(TryRecvError::Empty) => return None,
            Ok(Report::Note(line)) => {
                note(&line);
                return None;
            }
            Ok(Report::ProgramExited) => {
                if self.leaves_daemons && !self.user_asked_to_stop {
                    // Otherwise the daemons would become the shell's children when the guard exits.
                    let _ = set_child_subreaper(None);
                    send(&mut self.orders, &Order::LeaveDaemons);
                }
                return None;
            }
            Ok(Report::Ended(Ending::Overdue)) => return Some(End::Overdue),
            Ok(Report::Ended(Ending::Exited { code })) => outcome_of(code),
            Ok(Report::Ended(Ending::NotStarted { errno })) => {
                Err(cannot_run(&self.program_name, &io::Error::from_raw_os_error(errno)))
            }
            Err(TryRecvError::Disconnected) => {
                self.kill();
                Err(Kind::Other.because(format!("the process {GUARD_NAME} was killed, so the program was stopped")))
            }
        };
        Some(End::Program(outcome))
    }

    /// Returns when no process of the job remains.
    fn kill(&mut self) {
        let _ = self.orders.shutdown(Shutdown::Write);
        for report in &self.reports {
            if let Report::Note(line) = report {
                note(&line);
            }
        }
        if !self.guard.wait().is_ok_and(|status| status.success()) {
            processes::kill_and_reap_all_but(&self.earlier_children);
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.kill();
        let _ = set_child_subreaper(None);
    }
}

/// A failure means that the other process has ended, which the receiving side notices.
fn send(socket: &mut UnixStream, message: &impl Serialize) {
    let line = serde_json::to_string(message).expect("orders and reports are plain data") + "\n";
    let _ = socket.write_all(line.as_bytes());
}

/// Starts a thread that passes each message to `on_message`, and then calls `on_end`.
fn receive<T: DeserializeOwned>(
    socket: UnixStream,
    on_message: impl FnMut(T) + Send + 'static,
    on_end: impl FnOnce() + Send + 'static,
) {
    std::thread::spawn(move || {
        BufReader::new(socket).lines().map_while(|line| serde_json::from_str(&line.ok()?).ok()).for_each(on_message);
        on_end();
    });
}
