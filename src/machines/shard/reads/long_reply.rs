//! Holds a reply of any length as a list of pieces. A piece is either owned bytes or a reference to a value or to
//! cached child names. The pieces move to the connection's output as fast as the client reads, so no single turn copies
//! the whole reply.

use std::collections::VecDeque;
use std::sync::Arc;

use ringkeeper_state::listings::{NamePiece, SortedNames};
use ringkeeper_state::tree::Znode;
use ringkeeper_wire::base::{ErrorCode, Xid, Zxid};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::{Writer, reply};

use super::shared_bodies::SharedBody;
use crate::shard::reports::slow::AnsweredRead;

/// The approximate size of an owned piece, and the most bytes that are moved to the output at once.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A value of at least this length is referenced instead of copied.
const SHARED_BYTES_MIN: usize = 1024;

#[derive(Debug)]
enum Piece {
    Bytes(Vec<u8>),
    Value(Znode),
    Names(Arc<NamePiece>),
}

impl Piece {
    fn bytes(&self) -> &[u8] {
        match self {
            Piece::Bytes(bytes) => bytes,
            Piece::Names(names) => names.bytes(),
            Piece::Value(znode) => znode.data().unwrap_or_default(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// The finished pieces, in sending order.
    finished: VecDeque<Piece>,
    /// The total length of the pieces in `finished`.
    finished_bytes: usize,
    /// How many bytes of the first piece in `finished` are already consumed. 0 if `finished` is empty.
    consumed_bytes: usize,
    /// The piece that is being written. It follows all of `finished`.
    current: Vec<u8>,
    /// If set, the memory of `finished` is counted once for all replies that share this body.
    pub shared: Option<Arc<SharedBody>>,
}

impl From<Vec<u8>> for Pieces {
    fn from(bytes: Vec<u8>) -> Pieces {
        let mut pieces = Pieces::default();
        pieces.push(Piece::Bytes(bytes));
        pieces
    }
}

impl Pieces {
    /// The total length of the pieces, including all of a partly consumed piece. This also serves as their memory
    /// usage. A referenced value counts in full, because the reply keeps it alive even if the znode is deleted.
    pub(crate) fn len(&self) -> usize {
        self.finished_bytes + self.current.len()
    }

    #[inline]
    pub(crate) fn writer(&mut self) -> Writer<'_> {
        if self.current.len() >= PIECE_BYTES {
            self.finish_piece();
        }
        Writer(&mut self.current)
    }

    /// Writes the znode's value as a buffer. Returns how many bytes were copied.
    pub(crate) fn value(&mut self, znode: &Znode) -> usize {
        // Copy a short value. Also copy a value that is shorter than its path: a reference would keep the path in
        // memory too, and only the value is counted.
        if znode.data_len() < SHARED_BYTES_MIN.max(znode.path_bytes().len()) {
            self.writer().buffer(znode.data());
            return znode.data_len();
        }
        self.writer().i32(znode.data_len() as i32);
        self.finish_piece();
        self.push(Piece::Value(znode.clone()));
        0
    }

    /// Writes the names as a vector of strings. Returns how many bytes of names or references were copied.
    pub(crate) fn names(&mut self, names: &SortedNames) -> usize {
        self.writer().i32(names.count() as i32);
        if names.wire_bytes() < SHARED_BYTES_MIN {
            names.pieces().iter().for_each(|piece| self.current.extend_from_slice(piece.bytes()));
            return names.wire_bytes();
        }
        self.finish_piece();
        self.finished.extend(names.pieces().iter().cloned().map(Piece::Names));
        self.finished_bytes += names.wire_bytes();
        names.pieces().len() * size_of::<Piece>()
    }

    /// Appends the length and header for a reply with this body. Returns the length of the whole frame.
    pub(crate) fn write_head(&self, output: &mut Vec<u8>, xid: Xid, zxid: Zxid, error: Option<ErrorCode>) -> usize {
        let (start, bytes) = (output.len(), reply::HEAD_BYTES + self.len());
        reply::reply(output, xid, zxid, error, |_| {});
        output[start..][..LENGTH_BYTES].copy_from_slice(&((bytes - LENGTH_BYTES) as i32).to_be_bytes());
        bytes
    }

    /// The next unconsumed bytes, at most `bytes_max` of them.
    pub(crate) fn front(&self, mut bytes_max: usize) -> impl Iterator<Item = &[u8]> {
        let mut consumed_bytes = self.consumed_bytes;
        let finished = self.finished.iter().map(move |piece| &piece.bytes()[std::mem::take(&mut consumed_bytes)..]);
        finished.chain([&self.current[..]]).filter(|bytes| !bytes.is_empty()).map_while(move |bytes| {
            let taken = bytes.len().min(bytes_max);
            bytes_max -= taken;
            (taken > 0).then(|| &bytes[..taken])
        })
    }

    /// Drops `count` bytes at the front. Returns whether those were the last.
    pub(crate) fn skip(&mut self, count: usize) -> bool {
        self.consumed_bytes += count;
        while let Some(piece) = self.finished.pop_front_if(|piece| piece.bytes().len() <= self.consumed_bytes) {
            self.consumed_bytes -= piece.bytes().len();
            self.finished_bytes -= piece.bytes().len();
        }
        if self.finished.is_empty() {
            debug_assert_eq!(self.finished_bytes, 0, "closed_bytes is the length of the closed pieces");
            self.current.drain(..std::mem::take(&mut self.consumed_bytes));
        }
        self.len() == 0
    }

    pub(crate) fn append(&mut self, other: Pieces) {
        if !other.finished.is_empty() {
            self.finish_piece();
            self.finished.extend(other.finished);
            self.finished_bytes += other.finished_bytes;
        }
        self.writer().0.extend_from_slice(&other.current);
    }

    /// Finishes the current piece, and starts an empty piece.
    fn finish_piece(&mut self) {
        self.push(Piece::Bytes(self.current.clone()));
        self.current.clear();
    }

    fn push(&mut self, piece: Piece) {
        self.finished_bytes += piece.bytes().len();
        self.finished.push_back(piece);
    }

    /// Moves up to [`PIECE_BYTES`] from the front to `output`. Returns whether those were the last.
    fn move_to(&mut self, output: &mut Vec<u8>) -> bool {
        let start = output.len();
        self.front(PIECE_BYTES).for_each(|bytes| output.extend_from_slice(bytes));
        self.skip(output.len() - start)
    }
}

/// The unsent part of a completely built reply.
#[derive(Debug)]
pub(crate) struct LongReply {
    pub rest: Pieces,
    /// Watch events for changes after the read. They are sent after the reply.
    pub events: Vec<u8>,
    /// The request and its times, for detecting slow reads.
    pub read: AnsweredRead,
}

impl LongReply {
    pub(crate) fn memory(&self) -> usize {
        let Pieces { finished, finished_bytes, current, shared, .. } = &self.rest;
        let unshared_bytes = if shared.is_some() { finished.capacity() * size_of::<Piece>() } else { *finished_bytes };
        unshared_bytes + current.len() + self.events.capacity()
    }

    /// Gives `output` the next piece. Returns the reply if it has more.
    pub(crate) fn send_piece(mut self, output: &mut Vec<u8>) -> Option<LongReply> {
        if !self.rest.move_to(output) {
            return Some(self);
        }
        output.extend_from_slice(&self.events);
        None
    }
}
