//! The TCP connection between the leader and a follower of three dummies. Messages are queued, so that several share
//! one send and a stopped member blocks nobody.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// How long a follower waits before it tries again to reach the leader.
const RETRY: Duration = Duration::from_millis(20);
/// The least free space for a receive.
const RECEIVE_BYTES: usize = 64 << 10;
/// A member that is this far behind is disconnected, so that its queue does not take all memory.
const BACKLOG_BYTES_MAX: usize = 256 << 20;

/// An acknowledgement or a commit also covers all earlier zxids.
#[derive(Clone, Copy)]
pub(super) enum Message<'a> {
    /// A batch of writes from a follower's clients. Each follower numbers its batches from 1.
    Forward {
        number: u64,
        writes: &'a [u8],
    },
    /// `forwarded` is the last of the receiver's forwarded batches among `writes`.
    Proposal {
        zxid: u64,
        forwarded: Option<u64>,
        writes: &'a [u8],
    },
    Ack {
        zxid: u64,
    },
    Commit {
        zxid: u64,
    },
}

/// Precedes a message's writes. All members run on one host, so the byte order is the native one.
#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Header {
    kind: u64,
    zxid: u64,
    /// The number of a forwarded batch, or 0.
    forwarded: u64,
    length: usize,
}

const FORWARD: u64 = 1;
const PROPOSAL: u64 = 2;
const ACK: u64 = 3;
const COMMIT: u64 = 4;

impl<'a> Message<'a> {
    fn encode(self, out: &mut Vec<u8>) {
        let (kind, zxid, forwarded, writes) = match self {
            Message::Forward { number, writes } => (FORWARD, 0, number, writes),
            Message::Proposal { zxid, forwarded, writes } => (PROPOSAL, zxid, forwarded.unwrap_or(0), writes),
            Message::Ack { zxid } => (ACK, zxid, 0, &[][..]),
            Message::Commit { zxid } => (COMMIT, zxid, 0, &[][..]),
        };
        out.extend_from_slice(Header { kind, zxid, forwarded, length: writes.len() }.as_bytes());
        out.extend_from_slice(writes);
    }

    /// Returns the first message and the bytes after it, or `None` if that message is incomplete.
    fn decode(bytes: &'a [u8]) -> io::Result<Option<(Message<'a>, &'a [u8])>> {
        let Ok((Header { kind, zxid, forwarded, length }, rest)) = Header::read_from_prefix(bytes) else {
            return Ok(None);
        };
        let Some((writes, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        let message = match kind {
            FORWARD => Message::Forward { number: forwarded, writes },
            PROPOSAL => Message::Proposal { zxid, forwarded: (forwarded > 0).then_some(forwarded), writes },
            ACK => Message::Ack { zxid },
            COMMIT => Message::Commit { zxid },
            _ => return Err(io::Error::other("something other than a dummy is on the quorum port")),
        };
        Ok(Some((message, rest)))
    }
}

#[derive(Default)]
pub(super) struct Link {
    /// `None` once the other member is gone. It cannot return, because there is no recovery.
    socket: Option<TcpStream>,
    /// The start of a message that has not arrived completely.
    inbox: Vec<u8>,
    outbox: Vec<u8>,
    /// Bytes of `outbox` that have been sent.
    sent: usize,
    /// The send buffer is full. An event reports when it has space again.
    full: bool,
    awaited: bool,
}

impl Link {
    fn new(socket: TcpStream) -> io::Result<Link> {
        socket.set_nodelay(true)?;
        Ok(Link { socket: Some(socket), ..Link::default() })
    }

    /// Waits until `count` followers have connected to `port`.
    pub(super) fn accept(port: u16, count: usize) -> io::Result<Vec<Link>> {
        TcpListener::bind(("127.0.0.1", port))?.incoming().take(count).map(|socket| Link::new(socket?)).collect()
    }

    /// Connects to the leader, and waits for it if it does not listen yet.
    pub(super) fn connect(port: u16) -> io::Result<Link> {
        loop {
            match TcpStream::connect(("127.0.0.1", port)) {
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => std::thread::sleep(RETRY),
                socket => return Link::new(socket?),
            }
        }
    }

    pub(super) fn socket(&self) -> Option<&TcpStream> {
        self.socket.as_ref()
    }

    /// Passes all available messages to `handle`. `ended` says that the other member has closed the connection.
    pub(super) fn receive(
        &mut self,
        ended: bool,
        mut handle: impl FnMut(Message<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        while let Some(socket) = &self.socket {
            self.inbox.reserve(RECEIVE_BYTES);
            match recv(socket, spare_capacity(&mut self.inbox), RecvFlags::DONTWAIT) {
                Ok((0, _)) => self.close("it closed the connection"),
                Ok(_) => {
                    let is_short = self.inbox.len() < self.inbox.capacity();
                    let mut rest = &self.inbox[..];
                    while let Some((message, after)) = Message::decode(rest)? {
                        handle(message)?;
                        rest = after;
                    }
                    self.inbox.drain(..self.inbox.len() - rest.len());
                    // A short read has emptied the socket, but no further event would report the end of the stream.
                    if is_short && !ended {
                        break;
                    }
                }
                Err(Errno::AGAIN) => break,
                Err(Errno::INTR) => {}
                Err(error) => self.close(&error.to_string()),
            }
        }
        Ok(())
    }

    pub(super) fn queue(&mut self, message: Message<'_>) {
        if self.outbox.len() - self.sent > BACKLOG_BYTES_MAX {
            self.close("it is too far behind");
        }
        if self.socket.is_some() {
            message.encode(&mut self.outbox);
        }
    }

    /// Notes that some client waits for the queued messages, so they should be sent before anything else.
    pub(super) fn hurry(&mut self) {
        self.awaited = true;
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.awaited
    }

    /// Call when the send buffer has space.
    pub(super) fn note_room(&mut self) {
        self.full = false;
    }

    /// Sends as much of the queue as the socket takes.
    pub(super) fn flush(&mut self) {
        self.awaited = false;
        let Some(socket) = &self.socket else { return };
        while !self.full && self.sent < self.outbox.len() {
            match send(socket, &self.outbox[self.sent..], SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(count) => self.sent += count,
                Err(Errno::INTR) => {}
                // A later event reports that the socket is writable again or closed.
                Err(_) => self.full = true,
            }
        }
        // Waiting for half of the queue keeps the cost of moving the rest linear.
        if 2 * self.sent >= self.outbox.len() {
            self.outbox.drain(..self.sent);
            self.sent = 0;
        }
    }

    fn close(&mut self, why: &str) {
        eprintln!("dummy: lost a member: {why}");
        *self = Link::default();
    }
}
