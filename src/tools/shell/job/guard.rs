//! The guard of a job. It is a subreaper: a process whose parent exits becomes the guard's child, also after `setsid`.
//! So the job is exactly the guard's descendants, and it has ended when the guard has no child.

use std::collections::HashSet;
use std::ffi::CString;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode, ExitStatus};
use std::sync::mpsc::{Receiver, Sender, channel};

use ringkeeper_sys::clock;
use ringkeeper_sys::process::{bind_to_parent, inherited_socket};
use ringkeeper_wire::base::Instant;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, setsid, wait};

use super::{Deadlines, Ending, GUARD_NAME, Order, Report, processes, receive, send};
use crate::shell::child::exit_code_of;
use crate::signals::{POLL_INTERVAL, SignalGuard};

/// After the user's signal has ended the program, its remaining processes get this long between SIGTERM and SIGKILL.
const LEFTOVER_GRACE_MS: u64 = 10_000;

/// The user is told about remaining processes once they have outlived the program by this time.
const LEFTOVER_NOTE_MS: u64 = 2000;

enum Event {
    Order(Order),
    OrdersEnded,
    ProgramEnded(ExitStatus),
    NoChildren,
}

/// Runs the guard if the binary was called as one.
pub fn run_as_guard() -> Option<ExitCode> {
    let mut words = std::env::args_os();
    words.next().filter(|name| name == GUARD_NAME)?;
    let socket = inherited_socket(words.next()?.to_str()?.parse().ok()?)?;
    Some(guard(socket).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

fn guard(mut shell: UnixStream) -> std::io::Result<()> {
    // The kernel has named this process after its path, `exe`.
    let _ = rustix::thread::set_name(&CString::new(GUARD_NAME)?);
    // A service manager signals every process of a service. Only the shell decides what a signal means.
    let _signal_guard = SignalGuard::all();
    set_child_subreaper(Some(getpid()))?;
    let (sender, events) = channel();
    let (for_orders, for_end) = (sender.clone(), sender.clone());
    receive(
        shell.try_clone()?,
        move |order| _ = for_orders.send(Event::Order(order)),
        move || _ = for_end.send(Event::OrdersEnded),
    );
    let Ok(Event::Order(Order::Start { program, is_at_terminal, deadlines })) = events.recv() else { return Ok(()) };
    let mut command = Command::new(&program[0]);
    bind_to_parent(&mut command).args(&program[1..]);
    if !is_at_terminal {
        command.process_group(0);
    }
    let ending = if clock::mono().0 >= deadlines.terminate_at {
        Ending::Overdue
    } else {
        match command.spawn() {
            Ok(child) => {
                // The program has inherited the shell's session and terminal. Leave them now, so that no signal for the
                // shell's process group reaches the guard.
                setsid()?;
                std::thread::spawn(move || reap(Pid::from_child(&child), &sender));
                Supervision::new(&mut shell, deadlines).run(&events)
            }
            Err(error) => Ending::NotStarted { errno: error.raw_os_error().unwrap_or(libc::EINVAL) },
        }
    };
    send(&mut shell, &Report::Ended(ending));
    Ok(())
}

fn reap(program: Pid, events: &Sender<Event>) {
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == program => {
                let _ = events.send(Event::ProgramEnded(ExitStatus::from_raw(status.as_raw())));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(_) => return drop(events.send(Event::NoChildren)),
        }
    }
}

struct Supervision<'a> {
    shell: &'a mut UnixStream,
    deadlines: Deadlines,
    /// The deadline for SIGTERM has passed. Later deadlines no longer count.
    is_overdue: bool,
    is_interrupted: bool,
    /// The program's exit code, and when it exited.
    exit: Option<(u8, Instant)>,
    /// Set once the job is being stopped: when its processes get SIGKILL.
    kill_at: Option<Instant>,
    /// The processes that have had SIGTERM. Many programs take a second one as the order to skip their cleanup.
    terminated: HashSet<Pid>,
    /// The processes that the user was told cannot be killed.
    unkillable: HashSet<Pid>,
    has_named_leftovers: bool,
}

impl Supervision<'_> {
    fn new(shell: &mut UnixStream, deadlines: Deadlines) -> Supervision<'_> {
        Supervision {
            shell,
            deadlines,
            is_overdue: false,
            is_interrupted: false,
            exit: None,
            kill_at: None,
            terminated: HashSet::new(),
            unkillable: HashSet::new(),
            has_named_leftovers: false,
        }
    }

    fn run(mut self, events: &Receiver<Event>) -> Ending {
        loop {
            let event = events.recv_timeout(POLL_INTERVAL);
            let now = clock::mono();
            match event {
                Ok(Event::Order(Order::Extend(deadlines))) => self.deadlines = deadlines,
                Ok(Event::Order(Order::Interrupt { signal })) => {
                    self.is_interrupted = true;
                    signal.and_then(Signal::from_named_raw).into_iter().for_each(|signal| self.signal(signal));
                }
                Ok(Event::OrdersEnded) => self.stop(now),
                Ok(Event::ProgramEnded(status)) => {
                    self.exit = Some((exit_code_of(status), now));
                    // A script that was killed may have left its current command at work.
                    if status.code().is_some() {
                        send(self.shell, &Report::ProgramExited);
                    }
                }
                Ok(Event::Order(Order::LeaveDaemons)) => {
                    if let (Some((code, _)), None) = (self.exit, self.kill_at) {
                        return Ending::Exited { code };
                    }
                }
                Ok(Event::NoChildren) => {
                    return match self.exit {
                        Some((code, _)) if !self.is_overdue => Ending::Exited { code },
                        // The kernel discards the status of a child if SIGCHLD is ignored.
                        None if !self.is_overdue => Ending::Exited { code: u8::MAX },
                        _ => Ending::Overdue,
                    };
                }
                Ok(Event::Order(Order::Start { .. })) | Err(_) => {}
            }
            self.enforce_deadlines(now);
        }
    }

    fn enforce_deadlines(&mut self, now: Instant) {
        if now.0 >= self.deadlines.terminate_at && !self.is_overdue {
            self.is_overdue = true;
            self.stop(Instant(self.deadlines.kill_at));
        }
        match self.exit {
            Some(_) if self.kill_at.is_some() => {}
            Some(_) if self.is_interrupted => self.stop(now.plus_ms(LEFTOVER_GRACE_MS)),
            Some((_, exited_at)) if now.millis_since(exited_at) > LEFTOVER_NOTE_MS => self.name_leftovers(),
            _ => {}
        }
        // Repeated in each turn, because a process may have forked since the last list was read.
        if self.kill_at.is_some_and(|kill_at| now >= kill_at) {
            self.signal(Signal::KILL);
        }
    }

    /// Sends SIGTERM if there is time before `kill_at`. An earlier time for SIGKILL stays in force.
    fn stop(&mut self, kill_at: Instant) {
        self.kill_at = Some(self.kill_at.map_or(kill_at, |earlier| earlier.min(kill_at)));
        if clock::mono() < kill_at {
            for pid in processes::descendants().into_iter().filter(|pid| self.terminated.insert(*pid)) {
                let _ = kill_process(pid, Signal::TERM);
            }
        }
    }

    fn signal(&mut self, signal: Signal) {
        for pid in processes::descendants() {
            if signal == Signal::TERM {
                self.terminated.insert(pid);
            }
            if kill_process(pid, signal) == Err(Errno::PERM) && signal == Signal::KILL && self.unkillable.insert(pid) {
                let line = format!("Cannot kill process {pid}, which belongs to another user. Waiting for it to exit.");
                send(self.shell, &Report::Note(line));
            }
        }
    }

    fn name_leftovers(&mut self) {
        if !std::mem::replace(&mut self.has_named_leftovers, true)
            && let Some(pid) = processes::descendants().first()
        {
            let line = format!(
                "The program has exited. Waiting for the processes that it started, such as {pid}. See --leave-daemons."
            );
            send(self.shell, &Report::Note(line));
        }
    }
}
