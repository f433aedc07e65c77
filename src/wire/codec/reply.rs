//! Encodes the messages to clients: replies, the answer to the handshake, and watch events (parity X-02, H-04, X-13).

use zerocopy::big_endian::{I32, I64};
use zerocopy::{Immutable, IntoBytes, Unaligned};

use super::Writer;
use super::frame::LENGTH_BYTES;
use super::jute::STAT_BYTES;
use crate::base::{ErrorCode, SessionId, Stat, Xid, Zxid};

/// The start of every reply and event: the length of the rest, and the reply header.
#[derive(IntoBytes, Immutable, Unaligned)]
#[repr(C)]
struct Head {
    length: I32,
    xid: I32,
    zxid: I64,
    error: I32,
}

/// The fields before the data in the reply to a getData.
#[derive(IntoBytes, Immutable, Unaligned)]
#[repr(C)]
struct DataHead {
    head: Head,
    data_bytes: I32,
}

/// The bytes in front of a reply's record.
pub const HEAD_BYTES: usize = size_of::<Head>();

/// Appends one framed reply: the header, then `body` if there is not an error.
#[inline]
pub fn reply(out: &mut Vec<u8>, xid: Xid, zxid: Zxid, error: Option<ErrorCode>, body: impl FnOnce(&mut Writer<'_>)) {
    let _ = reply_or_error(out, xid, zxid, |w| match error {
        Some(error) => Err(error),
        None => {
            body(w);
            Ok(())
        }
    });
}

/// As [`reply`], but keeps `body` after an error too. Only a refused multi has both.
#[cold]
pub fn reply_with_body(
    out: &mut Vec<u8>,
    xid: Xid,
    zxid: Zxid,
    error: Option<ErrorCode>,
    body: impl FnOnce(&mut Writer<'_>),
) {
    let start = begin(out);
    body(&mut Writer(out));
    write_head(out, start, xid, zxid, error);
}

/// Appends one framed reply. `body` writes the record in place; if it returns an error, the record is removed again.
///
/// The header is written last, over a placeholder, so everything is encoded exactly once.
#[inline]
pub fn reply_or_error(
    out: &mut Vec<u8>,
    xid: Xid,
    zxid: Zxid,
    body: impl FnOnce(&mut Writer<'_>) -> Result<(), ErrorCode>,
) -> Result<(), ErrorCode> {
    let start = begin(out);
    let outcome = body(&mut Writer(out));
    end(out, start, xid, zxid, outcome);
    outcome
}

/// Appends the framed reply to a getData.
#[inline(always)]
pub fn data_and_stat(out: &mut Vec<u8>, xid: Xid, zxid: Zxid, data: Option<&[u8]>, stat: &Stat) {
    let bytes = data.unwrap_or_default();
    let length = size_of::<DataHead>() - LENGTH_BYTES + bytes.len() + STAT_BYTES;
    let head = Head { length: (length as i32).into(), xid: xid.0.into(), zxid: zxid.0.into(), error: 0.into() };
    let head = DataHead { head, data_bytes: data.map_or(-1, |bytes| bytes.len() as i32).into() };
    out.reserve(LENGTH_BYTES + length);
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(bytes);
    Writer(out).stat(stat);
}

/// Begins a reply: reserves space for the header, and returns its offset.
#[inline]
pub fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; HEAD_BYTES]);
    start
}

/// Ends the reply that began at `start`: writes its header. If `outcome` is an error, the record is removed.
#[inline]
pub fn end(out: &mut Vec<u8>, start: usize, xid: Xid, zxid: Zxid, outcome: Result<(), ErrorCode>) {
    if outcome.is_err() {
        out.truncate(start + HEAD_BYTES);
    }
    write_head(out, start, xid, zxid, outcome.err());
}

#[inline(always)]
fn write_head(out: &mut [u8], start: usize, xid: Xid, zxid: Zxid, error: Option<ErrorCode>) {
    let head = Head {
        length: length_since(out, start).into(),
        xid: xid.0.into(),
        zxid: zxid.0.into(),
        error: error.map_or(0, ErrorCode::code).into(),
    };
    out[start..start + HEAD_BYTES].copy_from_slice(head.as_bytes());
}

/// Appends one frame with the bytes that `content` writes.
pub fn framed(out: &mut Vec<u8>, content: impl FnOnce(&mut Writer<'_>)) {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    content(&mut Writer(out));
    let length = length_since(out, start);
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// The value of the length word at `start`.
fn length_since(out: &[u8], start: usize) -> i32 {
    (out.len() - start - LENGTH_BYTES) as i32
}

/// The answer to the handshake. For a refused session all fields are zero (parity H-14).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectResponse {
    pub timeout_ms: i32,
    pub session: SessionId,
    pub password: [u8; 16],
    /// `None` if the client did not send this byte: then it does not expect one (parity H-04).
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// The size of the response, including its length field and the read-only flag.
    const BYTES: usize = 41;

    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(Self::BYTES);
        framed(out, |w| {
            w.i32(0);
            w.i32(self.timeout_ms);
            w.i64(self.session.0);
            w.buffer(Some(&self.password));
            if let Some(read_only) = self.read_only {
                w.bool(read_only);
            }
        });
    }
}

/// The change that a watch event reports (parity WA-01).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(i32)]
pub enum EventKind {
    NodeCreated = 1,
    NodeDeleted = 2,
    NodeDataChanged = 3,
    NodeChildrenChanged = 4,
}

/// Appends one framed watch event. Its state is always SyncConnected (parity ).
pub fn event(out: &mut Vec<u8>, zxid: Zxid, kind: EventKind, path: &str) {
    const SYNC_CONNECTED: i32 = 3;
    reply(out, Xid::NOTIFICATION, zxid, None, |w| {
        w.i32(kind as i32);
        w.i32(SYNC_CONNECTED);
        w.string(path);
    });
}

/// The header of one result in the reply to a multi (parity MU-07): the operation's number, or -1 with an error.
pub fn multi_header(w: &mut Writer<'_>, op: i32, error: i32) {
    w.i32(op);
    w.bool(false);
    w.i32(error);
}

/// The end of the reply to a multi.
pub fn multi_end(w: &mut Writer<'_>) {
    w.i32(-1);
    w.bool(true);
    w.i32(-1);
}

/// Appends the results of a failed multi, without the terminator. Operations before the failed one get code 0, and
/// later ones get RuntimeInconsistency (parity MU-09).
pub fn failed_multi(slots: &mut Vec<u8>, failed_at: usize, code: ErrorCode, count: usize) {
    let w = &mut Writer(slots);
    for slot in 0..count {
        let code = match slot.cmp(&failed_at) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => code.code(),
            std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency.code(),
        };
        multi_header(w, super::opcode::OpCode::Error.code(), code);
        w.i32(code);
    }
}
