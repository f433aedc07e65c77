//! The client loop: drives a thread's connections with epoll, and pings those that are idle. A [`Load`] decides what
//! they send, and what is measured.
//!
//! The loop calls its load once for each read, not for each reply, so that it needs only one copy of its code. It reads
//! the clock once in each pass. Times of type `u64` are in nanoseconds since [`Clients::start`].

use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};

use super::conn::{Conn, Frames, PartialFrame};
use super::session::{self, Opened};
use super::wire::{self, FrameWriter, op};

/// The longest sleep of the loop, which delays Ctrl-C and timeouts.
pub(crate) const SLEEP_MAX: Duration = Duration::from_millis(100);
/// The longest interval between two searches for idle connections.
const KEEP_ALIVE_INTERVAL_NS: u64 = 500_000_000;
/// It is large, so that one system call returns many replies.
const READ_BYTES: usize = 256 << 10;

/// An error of a method ends the loop.
pub(crate) trait Load {
    /// Begins each pass. Returns how long the loop may sleep, or `None` to end it.
    fn before_sleep(&mut self, clients: &mut Clients) -> Result<Option<Duration>, String>;

    /// Must take all messages of a read, with [`Conn::next_message`].
    fn on_read(&mut self, clients: &mut Clients, client: usize, frames: &mut Frames<'_>) -> Result<(), String>;

    /// The client's socket is empty now. The loop then writes the queued requests.
    fn after_reads(&mut self, _clients: &mut Clients, _client: usize) {}
}

pub(crate) struct ClientLoop {
    pub clients: Clients,
    events: Events,
    /// All connections share this buffer, which therefore stays in the CPU cache.
    inbuf: Vec<u8>,
    /// By client.
    partial_frames: Vec<PartialFrame>,
    next_keep_alive_ns: u64,
}

/// The connections of a loop. A *client* is an index into them.
pub(crate) struct Clients {
    pub conns: Vec<Conn>,
    pub start: Instant,
    /// The result of the latest [`Clients::read_clock`].
    pub now: u64,
    /// The clients that may have bytes to send.
    needs_flush: Vec<usize>,
    poll: Poll,
}

impl ClientLoop {
    /// The load needs only the first `kept_body_bytes` of each reply's body.
    pub(crate) fn new(sessions: Vec<Opened>, kept_body_bytes: usize) -> Result<ClientLoop, String> {
        let poll = Poll::new().map_err(|e| format!("epoll: {e}"))?;
        let mut conns = Vec::from_iter(sessions.into_iter().map(Conn::new));
        for (client, conn) in conns.iter_mut().enumerate() {
            conn.session.stream.register(poll.registry(), Token(client)).map_err(|e| format!("epoll: {e}"))?;
        }
        Ok(ClientLoop {
            events: Events::with_capacity(1024),
            inbuf: vec![0; READ_BYTES],
            partial_frames: conns.iter().map(|_| PartialFrame::new(kept_body_bytes)).collect(),
            next_keep_alive_ns: 0,
            clients: Clients {
                needs_flush: Vec::with_capacity(conns.len()),
                conns,
                start: Instant::now(),
                now: 0,
                poll,
            },
        })
    }

    /// Runs until the load ends the loop. Fails on a lost connection, and on a reply out of order.
    pub(crate) fn run(&mut self, load: &mut dyn Load) -> Result<(), String> {
        let ClientLoop { clients, events, inbuf, partial_frames, next_keep_alive_ns } = self;
        loop {
            clients.read_clock();
            let Some(sleep) = load.before_sleep(clients)? else { return Ok(()) };
            if clients.now >= *next_keep_alive_ns {
                *next_keep_alive_ns = clients.now + clients.ping_idle();
            }
            clients.flush()?;
            match clients.poll.poll(events, Some(sleep)) {
                Err(e) if e.kind() != ErrorKind::Interrupted => return Err(format!("epoll: {e}")),
                _ => {}
            }
            for event in &*events {
                let Token(client) = event.token();
                if event.is_writable() && !clients.conns[client].out.is_empty() {
                    clients.needs_flush.push(client);
                    clients.flush()?;
                }
                if !event.is_readable() {
                    continue;
                }
                while let Some(count) = clients.receive(client, inbuf)? {
                    partial_frames[client].split(&inbuf[..count], |frames| load.on_read(clients, client, frames))?;
                    // A short read has emptied the socket, and epoll reports later bytes again. It reports nothing
                    // further if the server has closed its side, so that stream must be read to its end.
                    if count < inbuf.len() && !event.is_read_closed() {
                        break;
                    }
                }
                load.after_reads(clients, client);
                clients.flush()?;
            }
        }
    }

    /// Closes the sessions on which no request or reply is under way. The others are abandoned.
    pub(crate) fn close(self) -> Result<(), String> {
        let idle = self.clients.conns.into_iter().zip(self.partial_frames).filter(|(conn, partial)| {
            conn.in_flight.is_empty() && conn.out.is_empty() && partial.is_empty() && !conn.is_lost
        });
        session::close_all(idle.map(|(conn, _)| conn.session).collect())
    }
}

impl Clients {
    pub(crate) fn count(&self) -> usize {
        self.conns.len()
    }

    #[inline]
    pub(crate) fn read_clock(&mut self) -> u64 {
        self.now = self.start.elapsed().as_nanos() as u64;
        self.now
    }

    /// The client's connection, for queueing requests. The next [`Clients::flush`] writes them.
    #[inline]
    pub(crate) fn sender(&mut self, client: usize) -> &mut Conn {
        let conn = &mut self.conns[client];
        // A client with bytes is in `needs_flush` already, or epoll will report when its full socket can take more.
        if conn.out.is_empty() {
            self.needs_flush.push(client);
        }
        conn
    }

    /// Begins a request, which the caller fills and finishes. Its latency counts from `now`.
    pub(crate) fn request(&mut self, client: usize, op: i32) -> FrameWriter<'_> {
        let now = self.now;
        self.sender(client).request(now, op)
    }

    pub(crate) fn read(&mut self, client: usize, op: i32, path: &str, watch: bool) {
        self.request(client, op).buffer(path.as_bytes()).flag(watch).finish();
    }

    pub(crate) fn create_ephemeral(&mut self, client: usize, path: &str, is_sequential: bool) {
        self.request(client, op::CREATE).ephemeral(path, is_sequential).finish();
    }

    pub(crate) fn delete(&mut self, client: usize, path: &str) {
        self.request(client, op::DELETE).buffer(path.as_bytes()).int(-1).finish();
    }

    #[inline]
    pub(crate) fn flush(&mut self) -> Result<(), String> {
        for &client in &self.needs_flush {
            let conn = &mut self.conns[client];
            conn.last_flush_ns = self.now;
            conn.flush(self.poll.registry(), Token(client))?;
        }
        self.needs_flush.clear();
        Ok(())
    }

    /// Returns the number of bytes read, or `None` if the socket is empty.
    #[inline]
    fn receive(&mut self, client: usize, inbuf: &mut [u8]) -> Result<Option<usize>, String> {
        let conn = &mut self.conns[client];
        let why = loop {
            match conn.session.stream.read(inbuf) {
                Ok(0) => break "the server closed a connection".into(),
                Ok(count) => return Ok(Some(count)),
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => break format!("lost a connection while reading: {e}"),
            }
        };
        conn.is_lost = true;
        Err(why)
    }

    /// Queues a ping for each session that has been silent for a third of its timeout. Returns how long the next call
    /// can wait.
    fn ping_idle(&mut self) -> u64 {
        let mut interval_ns = KEEP_ALIVE_INTERVAL_NS;
        for client in 0..self.count() {
            let conn = &self.conns[client];
            let timeout_ns = u64::from(conn.session.timeout_ms) * 1_000_000;
            interval_ns = interval_ns.min(timeout_ns / 4);
            if self.now.saturating_sub(conn.last_flush_ns) >= timeout_ns / 3 && conn.out.is_empty() {
                wire::header_only(&mut self.sender(client).out, wire::XID_PING, op::PING);
            }
        }
        interval_ns
    }
}
