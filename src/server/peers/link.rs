//! A link is a connection to another member. This file has its output queue, its socket state and its graceful close.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::{Shutdown, TcpStream};

use bytes::{Buf, Bytes, BytesMut};
use ringkeeper_wire::base::Instant;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, sendmsg};

use super::learner_ids::IdCheck;
use super::transport::Transport;

/// The output queue of a link. Small messages are joined, because one buffer is cheaper to send than many. Large
/// messages are never copied, so a proposal for four members is in memory only once.
#[derive(Default)]
pub(super) struct Output {
    pieces: VecDeque<Bytes>,
    /// Small messages that follow `pieces`.
    tail: BytesMut,
    queued_bytes: usize,
}

pub(super) enum Sent {
    All,
    /// Output remains, and the socket may accept more.
    Some,
    /// The socket is full; the poller will tell when it no longer is.
    Full,
    Failed,
}

/// Pieces handed to the kernel with one call (IOV_MAX is 1024).
const PIECES_MAX: usize = 128;

/// One send takes about a quarter of a turn's budget.
const SEND_BYTES: usize = 256 << 10;

/// A piece of at least this size is not copied.
const LARGE_BYTES: usize = 4096;

impl Output {
    pub(super) fn push(&mut self, bytes: Bytes) {
        self.queued_bytes += bytes.len();
        if bytes.len() < LARGE_BYTES {
            return self.tail.extend_from_slice(&bytes);
        }
        self.end_tail();
        self.pieces.push_back(bytes);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(self.tail.split().freeze());
        }
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn clear(&mut self) {
        *self = Output::default();
    }

    /// Removes up to `max` contiguous bytes from the front. `None` if the queue is empty or `max` is 0.
    pub(super) fn split_front(&mut self, max: usize) -> Option<Bytes> {
        self.end_tail();
        let front = self.pieces.front_mut().filter(|_| max > 0)?;
        let bytes = front.split_to(front.len().min(max));
        if front.is_empty() {
            self.pieces.pop_front();
        }
        self.queued_bytes -= bytes.len();
        Some(bytes)
    }

    /// Sends from the front with one system call.
    pub(super) fn send(&mut self, stream: &TcpStream) -> Sent {
        self.end_tail();
        if self.pieces.is_empty() {
            return Sent::All;
        }
        let mut slices = [IoSlice::new(&[]); PIECES_MAX];
        let mut offered = 0;
        let mut count = 0;
        // A long queue gets longer sends, so that the link keeps up with the writes.
        let limit = SEND_BYTES.max(self.queued_bytes / 4);
        for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
            *slice = IoSlice::new(&piece[..piece.len().min(limit - offered)]);
            offered += slice.len();
            count += 1;
            if offered == limit {
                break;
            }
        }
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        match sendmsg(stream, &slices[..count], &mut SendAncillaryBuffer::default(), flags) {
            Ok(sent) => {
                self.advance(sent);
                match sent {
                    _ if self.pieces.is_empty() => Sent::All,
                    // The kernel took less than it was offered only because its buffer is full.
                    _ if sent < offered => Sent::Full,
                    _ => Sent::Some,
                }
            }
            Err(Errno::AGAIN) => Sent::Full,
            Err(Errno::INTR) => Sent::Some,
            Err(_) => Sent::Failed,
        }
    }

    fn advance(&mut self, mut sent: usize) {
        self.queued_bytes -= sent;
        while let Some(front) = self.pieces.front_mut() {
            if sent < front.len() {
                front.advance(sent);
                return;
            }
            sent -= front.len();
            self.pieces.pop_front();
        }
    }
}

/// An established link.
pub(super) struct Conn {
    pub transport: Transport,
    /// The serial number in the socket's poller token.
    pub serial: u32,
    /// Bytes, or the end, may be waiting in the socket.
    pub readable: bool,
    pub in_ready_queue: bool,
    /// The link is in `Peers::dirty`.
    pub dirty: bool,
    /// The peer may have closed its side. The poller does not report that twice, so reading continues even after a
    /// short read.
    pub ended: bool,
    pub is_socket_full: bool,
    /// Nothing can be sent any more; what the peer sent before is still worth reading.
    pub write_failed: bool,
    /// `None`: the peer need not name a listed server, or has done so.
    pub id_check: Option<IdCheck>,
}

impl Conn {
    /// A new link counts as readable and ended, so that the first turn reads it: the poller may have reported bytes or
    /// the end before the link existed.
    pub(super) fn new(transport: Transport, serial: u32) -> Conn {
        Conn {
            transport,
            serial,
            readable: true,
            in_ready_queue: false,
            dirty: false,
            ended: true,
            is_socket_full: false,
            write_failed: false,
            id_check: None,
        }
    }
}

/// A link that was closed here, until the peer has all that was queued and closes too.
///
/// Closing at once, with bytes of the peer unread, would be a reset, which can overtake our own last bytes.
pub(super) struct Lingering {
    pub transport: Transport,
    pub output: Output,
    pub since: Instant,
    pub is_write_shut_down: bool,
}

/// Limits the reads per call that discard the peer's data after the close.
const DISCARDS_PER_CALL: usize = 16;
const DISCARD_BYTES: usize = 16 << 10;

impl Lingering {
    /// Sends the remaining output, then waits for the peer to close. Returns whether the socket can be dropped.
    pub(super) fn work(&mut self) -> bool {
        let mut scratch = [0; DISCARD_BYTES];
        while !self.is_write_shut_down {
            match self.transport.send(&mut self.output) {
                // `end` has queued TLS's close_notify, which the next iteration sends.
                Sent::All if self.transport.end() => {}
                Sent::All => {
                    if self.transport.stream.shutdown(Shutdown::Write).is_err() {
                        return true;
                    }
                    self.is_write_shut_down = true;
                }
                Sent::Some => {}
                Sent::Full => break,
                Sent::Failed => return true,
            }
        }
        for _ in 0..DISCARDS_PER_CALL {
            match recv(&self.transport.stream, &mut scratch[..], RecvFlags::DONTWAIT) {
                // A peer that has closed its own direction may still be reading ours.
                Ok((0, _)) => return self.is_write_shut_down,
                Ok(_) | Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return false,
                Err(_) => return true,
            }
        }
        false
    }
}
