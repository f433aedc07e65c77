//! Waits for SIGINT and SIGTERM, and for SIGHUP.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::net::unix::pipe;

pub(super) const SIGNAL_BYTES: usize = size_of::<libc::signalfd_siginfo>();

/// Receives the stop signals of the whole process. Make it before any other thread starts, because threads inherit the
/// signal mask.
pub(crate) struct StopSignals {
    signals: OwnedFd,
}

/// Why a wait has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Woken {
    Signal,
    /// The other descriptor became readable.
    Other,
    TimedOut,
}

impl StopSignals {
    pub(crate) fn take() -> io::Result<StopSignals> {
        Ok(StopSignals { signals: block_into_signalfd(&[libc::SIGINT, libc::SIGTERM])? })
    }

    /// Treats each byte on `socket` as a stop signal, and leaves the process's signals alone.
    pub(crate) fn from_socket(socket: OwnedFd) -> StopSignals {
        StopSignals { signals: socket }
    }

    /// Waits until a signal arrives or `other` is readable. Consumes the signal.
    pub(crate) fn wait(&self, other: impl AsFd, timeout_ms: Option<i64>) -> io::Result<Woken> {
        let timeout = timeout_ms.map(|ms| Timespec { tv_sec: ms / 1000, tv_nsec: ms % 1000 * 1_000_000 });
        loop {
            let mut fds = [PollFd::new(&self.signals, PollFlags::IN), PollFd::new(&other, PollFlags::IN)];
            match poll(&mut fds, timeout.as_ref()) {
                Ok(0) => return Ok(Woken::TimedOut),
                Ok(_) if fds[1].revents().is_empty() => {
                    let mut info = [0; SIGNAL_BYTES];
                    let _ = rustix::io::read(&self.signals, &mut info);
                    return Ok(Woken::Signal);
                }
                Ok(_) => return Ok(Woken::Other),
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Receives SIGHUP. Create it before any other thread starts.
pub(crate) struct ReloadSignal(OwnedFd);

impl AsFd for ReloadSignal {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl ReloadSignal {
    pub(crate) fn take() -> io::Result<ReloadSignal> {
        block_into_signalfd(&[libc::SIGHUP]).map(ReloadSignal)
    }

    /// For a task, which reads [`SIGNAL_BYTES`] for each signal. Signals that have come since its last read count as one.
    pub(crate) fn stream(&self) -> io::Result<pipe::Receiver> {
        // tokio has no type for a signalfd, which is polled and read like a pipe.
        pipe::Receiver::from_owned_fd_unchecked(self.0.try_clone()?)
    }
}

/// Blocks the signals, and returns a descriptor from which they are read.
fn block_into_signalfd(signals: &[i32]) -> io::Result<OwnedFd> {
    // SAFETY: `set` is written by sigemptyset before it is read. All pointers point to it, and are used only during
    // the call. A null old mask is allowed. The returned descriptor is new, has no other owner, and is checked
    // first.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        for signal in signals {
            libc::sigaddset(&mut set, *signal);
        }
        let errno = libc::pthread_sigmask(libc::SIG_BLOCK, &set, std::ptr::null_mut());
        if errno != 0 {
            return Err(io::Error::from_raw_os_error(errno));
        }
        let fd = libc::signalfd(-1, &set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK);
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(OwnedFd::from_raw_fd(fd))
    }
}

/// Starts a thread before the server starts. It first blocks the server's signals, so that the new thread cannot
/// receive them.
pub fn spawn_without_signals(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    StopSignals::take()?;
    ReloadSignal::take()?;
    std::thread::Builder::new().name(name.to_owned()).spawn(work).map(drop)
}
