//! The names of one parent's children: sorted by their bytes, encoded for the wire, and split into *pieces*, which are
//! small blocks of consecutive names.
//!
//! Replies and other shards share the pieces. A change edits one piece, and copies it first if it is shared.

use std::sync::Arc;

use ringkeeper_wire::codec::Writer;
use ringkeeper_wire::codec::frame::LENGTH_BYTES;

/// The memory overhead of a piece, without the content of its two vectors.
const PIECE_OVERHEAD: usize = 128;
const CACHE_LINE: usize = 64;

/// A block of consecutive names. Never empty while it is part of [`SortedNames`].
#[derive(Clone, Debug, Default)]
pub struct NamePiece {
    /// The names, each with a length prefix.
    bytes: Vec<u8>,
    /// The offset of each length prefix in `bytes`.
    starts: Vec<u32>,
}

impl NamePiece {
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.starts.len()
    }

    fn start(&self, index: usize) -> usize {
        self.starts.get(index).map_or(self.bytes.len(), |start| *start as usize)
    }

    fn name_from(&self, start: u32) -> &[u8] {
        let (length, rest) = self.bytes[start as usize..].split_first_chunk().expect("a name has its length");
        &rest[..u32::from_be_bytes(*length) as usize]
    }

    pub(super) fn name(&self, index: usize) -> &[u8] {
        self.name_from(self.starts[index])
    }

    pub(super) fn last(&self) -> &[u8] {
        self.name(self.count() - 1)
    }

    fn search(&self, name: &[u8]) -> Result<usize, usize> {
        // Load the piece into the CPU cache sequentially. That is faster than the random accesses of a binary search,
        // and a listing will read the whole piece anyway.
        std::hint::black_box(self.bytes.iter().step_by(CACHE_LINE).fold(0, |all, byte| all | byte));
        self.starts.binary_search_by(|start| self.name_from(*start).cmp(name))
    }

    fn push(&mut self, name: &[u8]) {
        self.starts.push(self.bytes.len() as u32);
        Writer(&mut self.bytes).buffer(Some(name));
    }

    fn insert(&mut self, index: usize, name: &[u8]) {
        let (start, added) = (self.start(index), LENGTH_BYTES + name.len());
        reserve(&mut self.bytes, added);
        reserve(&mut self.starts, 1);
        let end = self.bytes.len();
        self.bytes.resize(end + added, 0);
        self.bytes.copy_within(start..end, start + added);
        self.bytes[start..][..LENGTH_BYTES].copy_from_slice(&(name.len() as u32).to_be_bytes());
        self.bytes[start + LENGTH_BYTES..][..name.len()].copy_from_slice(name);
        self.starts[index..].iter_mut().for_each(|later| *later = later.wrapping_add(added as u32));
        self.starts.insert(index, start as u32);
    }

    fn remove(&mut self, index: usize) {
        let removed = self.bytes.drain(self.start(index)..self.start(index + 1)).len() as u32;
        self.starts.remove(index);
        self.starts[index..].iter_mut().for_each(|later| *later = later.wrapping_sub(removed));
        self.trim();
    }

    fn split_off(&mut self, index: usize) -> NamePiece {
        let start = self.starts[index];
        let starts = self.starts.drain(index..).map(|later| later - start).collect();
        let bytes = self.bytes.split_off(start as usize);
        self.trim();
        NamePiece { bytes, starts }
    }

    fn trim(&mut self) {
        trim(&mut self.bytes);
        trim(&mut self.starts);
    }
}

// These two functions keep a vector's spare capacity within a quarter of its length, as `memory_of` assumes.

fn reserve<T>(vector: &mut Vec<T>, additional: usize) {
    if vector.len() + additional > vector.capacity() {
        vector.reserve_exact(additional + vector.len() / 8);
    }
}

fn trim<T>(vector: &mut Vec<T>) {
    if vector.capacity() > vector.len() + vector.len() / 4 {
        vector.shrink_to_fit();
    }
}

#[derive(Clone, Debug)]
pub struct SortedNames {
    pieces: Vec<Arc<NamePiece>>,
    count: usize,
    bytes: usize,
    /// A piece that grows beyond this size is split.
    piece_bytes: usize,
}

impl SortedNames {
    pub fn count(&self) -> usize {
        self.count
    }

    /// The total length of all pieces, in bytes.
    pub fn wire_bytes(&self) -> usize {
        self.bytes
    }

    pub fn pieces(&self) -> &[Arc<NamePiece>] {
        &self.pieces
    }

    pub(super) fn memory(&self) -> usize {
        memory_of(self.count, self.bytes) + self.pieces.len() * PIECE_OVERHEAD
    }

    /// The names that are greater than `name`, in order.
    pub fn behind<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = &'a str> + use<'a> {
        let (piece, found) = self.search(name);
        let names = self.pieces[piece..].iter().flat_map(|it| it.starts.iter().map(|start| it.name_from(*start)));
        let names = names.skip(found.map_or_else(|index| index, |index| index + 1));
        names.map(|name| std::str::from_utf8(name).expect("paths are made from text"))
    }

    /// The index of the piece that the name belongs in, and the result of a binary search in that piece.
    fn search(&self, name: &[u8]) -> (usize, Result<usize, usize>) {
        let piece = self.pieces.get(1..).map_or(0, |later| later.partition_point(|it| it.name_from(0) <= name));
        (piece, self.pieces.get(piece).map_or(Err(0), |it| it.search(name)))
    }

    /// Does nothing if the name is there.
    pub(super) fn insert(&mut self, name: &[u8]) {
        let (at, Err(index)) = self.search(name) else { return };
        if self.pieces.is_empty() {
            self.pieces.push(Arc::default());
        }
        (self.count, self.bytes) = (self.count + 1, self.bytes + LENGTH_BYTES + name.len());
        let piece = Arc::make_mut(&mut self.pieces[at]);
        piece.insert(index, name);
        if piece.bytes.len() > self.piece_bytes && piece.count() > 1 {
            let second = piece.split_off(piece.count() / 2);
            self.pieces.insert(at + 1, Arc::new(second));
        }
    }

    /// Does nothing if the name is missing.
    pub(super) fn remove(&mut self, name: &[u8]) {
        let (at, Ok(index)) = self.search(name) else { return };
        (self.count, self.bytes) = (self.count - 1, self.bytes - LENGTH_BYTES - name.len());
        if self.pieces[at].count() == 1 {
            self.pieces.remove(at);
        } else {
            Arc::make_mut(&mut self.pieces[at]).remove(index);
            self.join_if_short(at);
        }
        self.join_if_short(at.saturating_sub(1));
    }

    /// Merges the pieces `first` and `first + 1`, if together they fill at most half a piece.
    fn join_if_short(&mut self, first: usize) {
        if let Some([one, other]) = self.pieces.get_mut(first..first + 2)
            && one.bytes.len() + other.bytes.len() <= self.piece_bytes / 2
        {
            let joined = Arc::make_mut(one);
            (0..other.count()).for_each(|index| joined.push(other.name(index)));
            joined.trim();
            self.pieces.remove(first + 1);
        }
    }
}

/// The memory for `count` names: their bytes and offsets, plus a quarter for spare capacity.
pub(super) fn memory_of(count: usize, wire_bytes: usize) -> usize {
    (wire_bytes + count * size_of::<u32>()) / 4 * 5
}

/// Builds [`SortedNames`] from names that are added in ascending order.
pub(super) struct Appender {
    /// The finished pieces.
    closed: SortedNames,
    /// The piece that is being filled.
    open: NamePiece,
}

impl Appender {
    pub(super) fn new(piece_bytes: usize) -> Appender {
        let closed = SortedNames { pieces: Vec::new(), count: 0, bytes: 0, piece_bytes };
        Appender { closed, open: NamePiece::default() }
    }

    pub(super) fn push(&mut self, name: &[u8]) {
        if self.open.bytes.len() + LENGTH_BYTES + name.len() > self.closed.piece_bytes {
            self.close();
        }
        self.open.push(name);
    }

    pub(super) fn push_piece(&mut self, piece: Arc<NamePiece>) {
        self.close();
        self.add(piece);
    }

    fn add(&mut self, piece: Arc<NamePiece>) {
        self.closed.count += piece.count();
        self.closed.bytes += piece.bytes.len();
        self.closed.pieces.push(piece);
    }

    fn close(&mut self) {
        if self.open.count() > 0 {
            self.add(Arc::new(self.open.clone()));
            self.open.bytes.clear();
            self.open.starts.clear();
        }
    }

    pub(super) fn finish(&mut self) -> SortedNames {
        self.close();
        std::mem::replace(self, Appender::new(self.closed.piece_bytes)).closed
    }
}
