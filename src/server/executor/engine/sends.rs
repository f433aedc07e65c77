//! Sends the replies to many clients with one io_uring call. Before Linux 6.1, this is the only use of io_uring for
//! clients.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;

use io_uring::types::Fd;
use io_uring::{IoUring, opcode, squeue};

use super::{Outgoing, Sent, send_from, send_one};

/// The ring is small, because before Linux 5.12 a ring counts as locked memory, of which a user may have only 64 KiB.
const SUBMISSIONS: u32 = 64;

/// A ring that only sends.
pub(super) struct SendRing(IoUring);

impl SendRing {
    /// Returns `None` unless a send to a full socket fails immediately. If the kernel waited, one client could block
    /// all others.
    pub(super) fn open() -> Option<SendRing> {
        static FILLING: [u8; 4096] = [0; 4096];
        let mut ring = IoUring::new(SUBMISSIONS).ok()?;
        let (ours, _theirs) = UnixStream::pair().ok()?;
        ours.set_nonblocking(true).ok()?;
        while send_from(&ours, &FILLING) == Sent::Bytes(FILLING.len()) {}
        // SAFETY: the bytes are static.
        unsafe { ring.submission().push(&entry(ours.as_raw_fd(), &FILLING)) }.ok()?;
        ring.submit().ok()?;
        let result = ring.completion().next()?.result();
        (result == -libc::EAGAIN).then_some(SendRing(ring))
    }

    /// On return each entry has its result.
    pub(super) fn send(&mut self, outgoing: &mut [Outgoing]) {
        for jobs in outgoing.chunks_mut(SUBMISSIONS as usize) {
            for (number, job) in jobs.iter_mut().enumerate() {
                let Some(entry) = send_entry(job) else { continue };
                // SAFETY: the bytes and the socket stay until the loop below has seen the send complete.
                unsafe { self.0.submission().push(&entry.user_data(number as u64)) }.expect("the queue was empty");
            }
            let mut pending_sends = self.0.submission().len();
            while pending_sends > 0 {
                check_entered(self.0.submit_and_wait(1));
                for completion in self.0.completion() {
                    pending_sends -= 1;
                    finish(&mut jobs[completion.user_data() as usize], completion.result());
                }
            }
        }
    }
}

fn entry(socket: i32, bytes: &[u8]) -> squeue::Entry {
    let send = opcode::Send::new(Fd(socket), bytes.as_ptr(), bytes.len() as u32);
    send.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build()
}

/// `None` if there is nothing to send.
#[inline]
pub(super) fn send_entry(job: &mut Outgoing) -> Option<squeue::Entry> {
    job.sent = Sent::Bytes(0);
    (job.from < job.to).then(|| entry(job.socket, &job.bytes[job.from..job.to]))
}

/// Takes the result of io_uring_enter(2).
pub(super) fn check_entered(result: io::Result<usize>) {
    match result {
        Ok(_) => {}
        // A signal has come, completions must be taken first, or memory is short for a moment.
        Err(error) if [libc::EINTR, libc::EBUSY, libc::EAGAIN].map(Some).contains(&error.raw_os_error()) => {}
        Err(error) => panic!("io_uring_enter on our own ring: {error}"),
    }
}

/// Stores the `result` of an io_uring send in `job`. A partial send or a temporary error is continued with send(2).
#[inline]
pub(super) fn finish(job: &mut Outgoing, result: i32) {
    match usize::try_from(result) {
        Ok(count) if count == job.to - job.from => job.sent = Sent::Bytes(count),
        Ok(count) => {
            // Send the rest, because edge-triggered epoll reports a socket as writable only after a send has filled it.
            job.from += count;
            send_one(job);
            job.from -= count;
            if let Sent::Bytes(more) = &mut job.sent {
                *more += count;
            }
        }
        Err(_) if [libc::EAGAIN, libc::EINTR, libc::ENOMEM].contains(&-result) => send_one(job),
        Err(_) => job.sent = Sent::Failed,
    }
}
