//! One connection of the client loop: sends requests, and matches the replies to the requests in flight.
//!
//! It avoids allocations while it runs: its buffers are kept, and replies are parsed where they were read.

use std::collections::VecDeque;
use std::io::{ErrorKind, Write};

use mio::{Interest, Registry, Token};

use super::plan::{Kind, RequestInfo};
use super::session::Opened;
use super::wire::{self, FrameWriter, LENGTH_BYTES, op};

pub(crate) enum Message<'a> {
    Reply(Reply<'a>),
    /// The frame of a watch event.
    Event(&'a [u8]),
}

pub(crate) struct Reply<'a> {
    /// `op` and `kind` are those of the request's [`RequestInfo`].
    pub op: i32,
    pub kind: Kind,
    /// When the request was sent, or with `--rate` when it was due.
    pub start_ns: u64,
    pub error: i32,
    /// What follows the header. Its end may be missing: see [`PartialFrame`].
    pub body: &'a [u8],
}

impl Reply<'_> {
    pub(crate) fn must_succeed(&self) -> Result<(), String> {
        match self.error {
            0 => Ok(()),
            error => Err(format!("a request of type {} was answered with {}", self.op, wire::error_name(error))),
        }
    }

    /// The number of children in a listing.
    pub(crate) fn count(&self) -> Result<usize, String> {
        let count = self.body.first_chunk().ok_or("a listing is truncated")?;
        Ok(u32::from_be_bytes(*count) as usize)
    }
}

pub(crate) struct Conn {
    pub session: Opened,
    next_xid: i32,
    /// The xid of the oldest request in flight, which the next reply must have.
    expected_xid: i32,
    /// The requests in flight, oldest first, each with the time from which its latency counts.
    pub in_flight: VecDeque<(u64, RequestInfo)>,
    /// Encoded requests. It is empty once the socket has accepted all of them.
    pub out: Vec<u8>,
    /// How many bytes of `out` the socket has accepted.
    written: usize,
    /// Whether the socket was full, so that epoll has been asked to report when it is writable again.
    wants_writable: bool,
    pub last_flush_ns: u64,
    /// Whether a read has failed, or has met the end of the stream.
    pub is_lost: bool,
}

/// The next xid. Skips zero and the negative xids, which are reserved.
#[inline]
fn xid_after(xid: i32) -> i32 {
    if xid == i32::MAX { 1 } else { xid + 1 }
}

impl Conn {
    pub(crate) fn new(session: Opened) -> Conn {
        let (in_flight, out, written, wants_writable, last_flush_ns, is_lost) = Default::default();
        Conn { session, next_xid: 1, expected_xid: 1, in_flight, out, written, wants_writable, last_flush_ns, is_lost }
    }

    /// Queues the request that `encode` writes with the given xid. `start_ns` is what its latency counts from.
    #[inline]
    pub(crate) fn issue(&mut self, start_ns: u64, encode: impl FnOnce(i32, &mut Vec<u8>) -> RequestInfo) {
        let request = encode(self.next_xid, &mut self.out);
        self.in_flight.push_back((start_ns, request));
        self.next_xid = xid_after(self.next_xid);
    }

    /// As [`Conn::issue`], but the caller fills and finishes the request afterwards.
    pub(crate) fn request(&mut self, start_ns: u64, op: i32) -> FrameWriter<'_> {
        let xid = self.next_xid;
        self.issue(start_ns, |_, _| RequestInfo { op, multi: op == op::MULTI, ..RequestInfo::READ });
        FrameWriter::request(&mut self.out, xid, op)
    }

    /// Writes as much of the output buffer as the socket accepts.
    pub(crate) fn flush(&mut self, registry: &Registry, token: Token) -> Result<(), String> {
        while self.written < self.out.len() {
            match self.session.stream.write(&self.out[self.written..]) {
                Ok(0) => return Err("lost a connection while writing: the socket accepted 0 bytes".into()),
                Ok(count) => self.written += count,
                Err(e) if e.kind() == ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(format!("lost a connection while writing: {e}")),
            }
        }
        let is_full = self.written < self.out.len();
        if !is_full {
            self.out.clear();
            self.written = 0;
        } else if self.in_flight.len() > 1 && self.written > self.out.len() / 2 {
            // The buffer of a socket that is always full would grow without a limit.
            self.out.drain(..std::mem::take(&mut self.written));
        }
        if std::mem::replace(&mut self.wants_writable, is_full) != is_full {
            let interest = if is_full { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
            self.session.stream.reregister(registry, token, interest).map_err(|e| format!("epoll: {e}"))?;
        }
        Ok(())
    }

    /// Takes the next reply or watch event from `frames`. Skips the replies to pings.
    #[inline(always)]
    pub(crate) fn next_message<'a>(&mut self, frames: &mut Frames<'a>) -> Result<Option<Message<'a>>, String> {
        loop {
            let frame = match frames.first.take() {
                Some(frame) => frame,
                None => match wire::take_frame(&mut frames.rest)? {
                    Some(frame) => frame,
                    None => return Ok(None),
                },
            };
            let xid = wire::int_at(frame, 0);
            if xid == self.expected_xid
                && let Some((start_ns, RequestInfo { op, kind, multi })) = self.in_flight.pop_front()
            {
                self.expected_xid = xid_after(xid);
                let (mut error, body) = (wire::int_at(frame, wire::REPLY_ERROR_AT), &frame[wire::HEADER_BYTES..]);
                // A failed multi has 0 in its header, and its error in the body.
                if multi && error == 0 {
                    error = wire::multi_error(body).unwrap_or(0);
                }
                return Ok(Some(Message::Reply(Reply { op, kind, start_ns, error, body })));
            }
            let expected = self.expected_xid;
            match xid {
                wire::XID_PING => {}
                wire::XID_EVENT => return Ok(Some(Message::Event(frame))),
                _ => return Err(format!("the server replied out of order: got xid {xid}, expected {expected}")),
            }
        }
    }
}

/// The frames that one read has completed.
pub(crate) struct Frames<'a> {
    /// The frame that began in an earlier read.
    first: Option<&'a [u8]>,
    rest: &'a [u8],
    /// The size of the read.
    pub read_bytes: usize,
}

/// A frame whose end has not come yet. Only its first bytes are kept, which saves the copying of a long reply.
pub(crate) struct PartialFrame {
    /// Begins with the frame's length.
    kept: Vec<u8>,
    kept_max: usize,
    /// How many bytes of the frame have arrived, including the discarded bytes.
    received: usize,
}

impl PartialFrame {
    pub(crate) fn new(kept_body_bytes: usize) -> PartialFrame {
        let kept_max = LENGTH_BYTES + wire::HEADER_BYTES + kept_body_bytes;
        PartialFrame { kept: Vec::with_capacity(kept_max.min(4096)), kept_max, received: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.received == 0
    }

    /// Passes the frames that `bytes` completes to `take_all`, and keeps the beginning of the next frame.
    #[inline]
    pub(crate) fn split(
        &mut self,
        mut bytes: &[u8],
        take_all: impl FnOnce(&mut Frames<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let read_bytes = bytes.len();
        let is_complete = !self.is_empty() && self.fill(&mut bytes)?;
        let first = if is_complete { Some(&self.kept[LENGTH_BYTES..]) } else { None };
        let mut frames = Frames { first, rest: bytes, read_bytes };
        take_all(&mut frames)?;
        bytes = &bytes[bytes.len() - frames.rest.len()..];
        if is_complete {
            self.kept.clear();
            self.received = 0;
        }
        if !bytes.is_empty() {
            self.fill(&mut bytes)?;
        }
        Ok(())
    }

    /// Takes this frame's bytes from the front of `bytes`. Returns whether the frame is complete.
    fn fill(&mut self, bytes: &mut &[u8]) -> Result<bool, String> {
        loop {
            // Until the length is known, take only the length.
            let end = LENGTH_BYTES + self.kept.first_chunk().map_or(Ok(0), |length| wire::frame_length(*length))?;
            if self.received == end || bytes.is_empty() {
                return Ok(self.received == end);
            }
            let piece;
            (piece, *bytes) = bytes.split_at(bytes.len().min(end - self.received));
            self.kept.extend_from_slice(&piece[..piece.len().min(self.kept_max - self.kept.len())]);
            self.received += piece.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_arrive_in_the_read_of_their_last_byte_with_at_least_the_kept_bytes() {
        let (mut stream, mut ends) = (Vec::new(), Vec::new());
        for (xid, body) in [(1, &[][..]), (2, &[7; 40]), (3, &[8; 3])] {
            FrameWriter::bare(&mut stream).int(xid).long(0).int(0).buffer(body).finish();
            ends.push(stream.len());
        }
        for read_bytes in 1..=stream.len() {
            let (mut partial, mut seen) = (PartialFrame::new(6), Vec::new());
            for (read, bytes) in stream.chunks(read_bytes).enumerate() {
                let take_all = |frames: &mut Frames<'_>| {
                    while let Some(frame) = frames.first.take().or_else(|| wire::take_frame(&mut frames.rest).unwrap())
                    {
                        seen.push((wire::int_at(frame, 0), frame[wire::HEADER_BYTES + 4..].get(1).copied(), read));
                    }
                    Ok(())
                };
                partial.split(bytes, take_all).unwrap();
            }
            let read = |frame: usize| (ends[frame] - 1) / read_bytes;
            assert_eq!(seen, [(1, None, read(0)), (2, Some(7), read(1)), (3, Some(8), read(2))], "{read_bytes}");
            assert!(partial.is_empty());
        }
    }
}
