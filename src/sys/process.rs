//! The shell's calls to the system that need `unsafe`: local time, and the setup of child processes.

use std::ffi::CStr;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use ringkeeper_wire::base::WallMs;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Signal, set_parent_process_death_signal, setsid};

/// Formats a time in the user's zone with `strftime`. A time that the calendar cannot hold stays a number.
///
/// The C library does it, so that formats, `TZ` and zone names mean what they mean to `date`. The `time` crate knows no
/// zone names.
pub fn local_time(time: WallMs, format: &CStr) -> String {
    let (seconds, mut text) = (time.0.div_euclid(1000), [0u8; 64]);
    // SAFETY: zeros are a valid `tm`. All pointers are valid during the calls, and strftime gets the buffer's length.
    let length = unsafe {
        let mut parts: libc::tm = std::mem::zeroed();
        if libc::localtime_r(&seconds, &mut parts).is_null() {
            return time.0.to_string();
        }
        libc::strftime(text.as_mut_ptr().cast(), text.len(), format.as_ptr(), &parts)
    };
    String::from_utf8_lossy(&text[..length]).into_owned()
}

/// Has the kernel kill the child when the thread that started it ends.
pub fn bind_to_parent(command: &mut Command) -> &mut Command {
    // SAFETY: the closure makes one system call. It takes no lock and no memory.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) }
}

/// Puts the child into a session of its own, so that it gets no signal from the terminal.
pub fn detach(command: &mut Command) -> &mut Command {
    // SAFETY: as above.
    unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) }
}

/// Lets the child inherit `socket`. Returns the descriptor, which the child passes to [`inherited_socket`].
pub fn pass_socket(command: &mut Command, socket: UnixStream) -> RawFd {
    let descriptor = socket.as_raw_fd();
    // SAFETY: as above.
    unsafe { command.pre_exec(move || Ok(fcntl_setfd(&socket, FdFlags::empty())?)) };
    descriptor
}

/// Takes the socket of [`pass_socket`]. This process's own children do not inherit it. `None` if `descriptor` is not an
/// inherited socket.
pub fn inherited_socket(descriptor: RawFd) -> Option<UnixStream> {
    let is_socket = std::fs::metadata(format!("/proc/self/fd/{descriptor}")).ok()?.file_type().is_socket();
    // SAFETY: the call only reads the flags of a descriptor.
    if !is_socket || descriptor <= libc::STDERR_FILENO || unsafe { libc::fcntl(descriptor, libc::F_GETFD) } != 0 {
        return None;
    }
    // SAFETY: the descriptor is open. Nothing else owns it: every socket that this process opens has FD_CLOEXEC, and so
    // has this one after the first call.
    let socket = unsafe { UnixStream::from_raw_fd(descriptor) };
    fcntl_setfd(&socket, FdFlags::CLOEXEC).ok().map(|()| socket)
}
