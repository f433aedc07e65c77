//! The engine of an executor: asks the kernel which descriptors are ready, and receives and sends clients' bytes.
//!
//! ```text
//!   epoll (poller.rs)    reports every descriptor: listeners, eventfds, members, clients that seldom send
//!   the ring (ring.rs)   io_uring: receives for clients that send often, and sends a turn's replies with one call
//!   sends.rs             io_uring for sends only, before Linux 6.1
//! ```
//!
//! The ring is an addition; it does not replace epoll. Every client is registered with epoll: it reports when a client
//! is gone, and when its socket has space again. While the ring receives for a client, epoll does not report its bytes.
//! So an idle client costs the kernel no more than without a ring. Where io_uring is refused, the server only needs
//! more system calls.

mod buffers;
mod poller;
mod ring;
mod sends;
#[cfg(test)]
mod tests;

use std::io;
use std::net::TcpStream;

pub use buffers::Buffers;
pub(crate) use poller::{Interest, Poller, Ready, Timer};
use ring::Ring;
use ringkeeper_config::EnginePreference;
use ringkeeper_wire::base::{ConnId, limits};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use sends::SendRing;

pub struct Engine {
    /// Used directly by listeners, timers and links to members, which need only readiness events.
    pub poller: Poller,
    ring: Option<Ring>,
    /// In place of a ring that the kernel is too old for.
    send_ring: Option<SendRing>,
    /// The buffer for bytes that are not received by the ring.
    scratch: Box<[u8]>,
}

/// The result of reading from a client's socket.
#[derive(PartialEq, Eq, Debug)]
pub enum Received<'a> {
    /// `more`: the socket may have further bytes.
    Bytes {
        bytes: &'a [u8],
        more: bool,
    },
    Nothing,
    /// The client has closed its side.
    End,
    Failed,
}

/// Replies to one client, as many bytes as are sent at a time.
pub struct Outgoing {
    pub conn: ConnId,
    /// The client's socket, which stays open until [`Engine::send`] returns.
    pub socket: std::os::fd::RawFd,
    pub bytes: Vec<u8>,
    /// The part of `bytes` that is to be sent.
    pub from: usize,
    pub to: usize,
    pub sent: Sent,
}

/// The result of sending an [`Outgoing`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sent {
    /// How many bytes were sent: all, or as many as the socket had space for.
    Bytes(usize),
    Failed,
}

impl Engine {
    /// Opens an engine for the calling thread, which alone may use it. Also returns why there is no ring, if the
    /// configuration would have allowed one.
    ///
    /// Errors: epoll cannot be opened, or the configuration demands a ring and there is none.
    pub fn open(preference: EnginePreference) -> io::Result<(Engine, Option<io::Error>)> {
        let poller = Poller::new()?;
        let (ring, missing) = match preference {
            EnginePreference::Epoll => (None, None),
            EnginePreference::Ring => (Some(Ring::open(&poller)?), None),
            EnginePreference::Auto => match Ring::open(&poller) {
                Ok(ring) => (Some(ring), None),
                Err(error) => (None, Some(error)),
            },
        };
        let is_too_old = missing.as_ref().is_some_and(|error| error.raw_os_error() == Some(libc::EINVAL));
        let send_ring = is_too_old.then(SendRing::open).flatten();
        Ok((Engine { poller, ring, send_ring, scratch: vec![0; limits::READ_CHUNK_BYTES].into_boxed_slice() }, missing))
    }

    /// Adds a client. Its events have this `token`, and its bytes are read with [`Engine::receive`].
    pub(crate) fn add_client(&self, stream: &TcpStream, token: u64) -> io::Result<()> {
        self.poller.register(stream, token, Interest::ReadWrite)
    }

    /// The next bytes of a readable client. It is one chunk, so that no client delays the others by more.
    pub fn receive(&mut self, stream: &TcpStream, token: u64) -> Received<'_> {
        let Some(ring) = &mut self.ring else { return read(stream, &mut self.scratch) };
        if ring.receives_for(token) {
            return ring.take(token);
        }
        let received = read(stream, &mut self.scratch);
        if let Received::Bytes { bytes, more: false } = &received {
            ring.on_epoll_read(stream, token, bytes.len(), &self.poller);
        }
        received
    }

    /// Sends to all clients in `outgoing`. On return each entry has its result.
    pub fn send(&mut self, outgoing: &mut [Outgoing]) {
        match (&mut self.ring, &mut self.send_ring) {
            // A ring sends all of them with one system call. For a single one, `send` is faster.
            (Some(ring), _) if outgoing.len() > 1 => ring.send(outgoing, &self.poller),
            (_, Some(ring)) if outgoing.len() > 1 => ring.send(outgoing),
            _ => outgoing.iter_mut().for_each(send_one),
        }
    }

    /// Forgets a client. Must be called before its socket is closed.
    pub(crate) fn remove_client(&mut self, token: u64) {
        if let Some(ring) = &mut self.ring {
            ring.remove_client(token, &self.poller);
        }
    }

    /// The ring stops receiving for clients that have become idle. The driver calls this with each tick.
    pub fn on_tick(&mut self) {
        if let Some(ring) = &mut self.ring {
            ring.on_tick();
        }
    }

    /// Appends the ready descriptors, without waiting. Returns whether these were all.
    pub fn poll(&mut self, out: &mut Vec<Ready>) -> io::Result<bool> {
        match &mut self.ring {
            Some(ring) if ring.is_used() => ring.poll(&mut self.poller, out),
            _ => self.poller.poll(out),
        }
    }

    /// Blocks the thread until a descriptor is ready. [`Engine::take_events`] returns the events.
    pub fn wait(&mut self) -> io::Result<()> {
        match &mut self.ring {
            Some(ring) if ring.is_used() => {
                ring.wait(&self.poller);
                Ok(())
            }
            _ => self.poller.wait(),
        }
    }

    /// Whether the last wait has found events that have not been taken yet.
    pub(crate) fn has_events(&self) -> bool {
        self.poller.has_events() || self.ring.as_ref().is_some_and(Ring::has_events)
    }

    /// Appends the events that the last wait has found.
    pub(crate) fn take_events(&mut self, out: &mut Vec<Ready>) -> io::Result<()> {
        self.poller.take_events(out);
        match &mut self.ring {
            Some(ring) => ring.take_events(&mut self.poller, out),
            None => Ok(()),
        }
    }

    pub(crate) fn has_send_ring(&self) -> bool {
        self.send_ring.is_some()
    }

    /// The engine's name in the log.
    pub fn name(&self) -> &'static str {
        if self.ring.is_some() { "ring" } else { "epoll" }
    }
}

fn read<'a>(stream: &TcpStream, scratch: &'a mut [u8]) -> Received<'a> {
    loop {
        match recv(stream, &mut *scratch, RecvFlags::DONTWAIT) {
            Ok((0, _)) => return Received::End,
            // A read that does not fill the buffer has emptied the socket. Epoll reports the next bytes.
            Ok((count, _)) => return Received::Bytes { more: count == scratch.len(), bytes: &scratch[..count] },
            Err(Errno::AGAIN) => return Received::Nothing,
            Err(Errno::INTR) => {}
            Err(_) => return Received::Failed,
        }
    }
}

fn send_one(job: &mut Outgoing) {
    // SAFETY: the caller of `Engine::send` keeps the socket open until it returns.
    let socket = unsafe { std::os::fd::BorrowedFd::borrow_raw(job.socket) };
    job.sent = send_from(socket, &job.bytes[job.from..job.to]);
}

/// Sends as many bytes as the socket has space for.
pub(crate) fn send_from(socket: impl std::os::fd::AsFd, bytes: &[u8]) -> Sent {
    let mut sent = 0;
    while sent < bytes.len() {
        match send(&socket, &bytes[sent..], SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
            Ok(count) => sent += count,
            Err(Errno::AGAIN) => break,
            Err(Errno::INTR) => {}
            Err(_) => return Sent::Failed,
        }
    }
    Sent::Bytes(sent)
}
