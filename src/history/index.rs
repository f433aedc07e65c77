//! The index of one journal segment. It lets a history query skip the blocks that do not concern a given path, subtree
//! or session. An index is only a cache, and can be rebuilt from its segment.
//!
//! ```text
//!   file   = | head | blocks | buckets | crc32c of these u32 | the entries of each bucket |        little-endian
//!   bucket = where its entries end u32, their crc32c u32
//!   entry  = the low half of a key's hash u16, a block's number u16
//! ```
//!
//! A *block* is a series of whole batches. The high bits of a key's hash choose the bucket, so a lookup reads about a
//! kilobyte.

use ringkeeper_state::journal::packed::Stored;
use ringkeeper_state::journal::{SegmentId, Walk, starts_after};
use ringkeeper_wire::base::{SessionId, WallMs, Zxid, limits, path};
use ringkeeper_wire::codec::txn::{self, Entry, Txn};
use zerocopy::little_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::Source;
use crate::error::{Error, Gap};
use crate::files::{Files, Folder};
use crate::writes::{UnlistedEnds, each_write};

pub(crate) const PREFIX: &str = "index.";
const MAGIC: [u8; 8] = *b"rkindx\0\x02";

/// A block ends when its records total this many bytes. Batches are padded on disk, so a block of small batches also
/// ends when it spans eight times this size in the file.
pub(crate) const BLOCK_BYTES: usize = 128 << 10;
const BLOCKS_MAX: usize = 1 << 16;
const ENTRIES_PER_BUCKET: usize = 256;

/// After so many failed reads the rest of a damaged segment is given up.
const UNREADABLE_BLOCKS_MAX: usize = 1024;

/// Deeper subtrees are found by their ancestor at this depth. So a path has few keys, however long it is.
const DEPTH_MAX: usize = 8;

/// The hash of a path, a subtree or a session. The index maps each key to the blocks that contain it.
/// The three constants are not hashes, but arbitrary numbers that each stand for a kind of transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key(u32);

impl Key {
    /// Any setACL.
    pub(crate) const ACLS: Key = Key(0x5e7a_c1a1);
    /// Any closeSession. A replay needs all of them, because they may not list the ephemeral znodes that they delete.
    pub(crate) const CLOSES: Key = Key(0xc105_e5e5);
    /// A closeSession that may have deleted ephemeral znodes without listing them.
    pub(crate) const UNLISTED_CLOSES: Key = Key(0x0471_57ed);

    /// The seed gives different keys to a path, a session and a subtree with the same bytes.
    fn of(seed: u32, bytes: &[u8]) -> Key {
        // The high bits of a CRC differ little between similar names. The multiplication mixes them.
        Key(crc32c::crc32c_append(seed, bytes).wrapping_mul(0x9e37_79b1))
    }

    pub(crate) fn path(path: &str) -> Key {
        Key::of(1, path.as_bytes())
    }

    pub(crate) fn session(session: SessionId) -> Key {
        Key::of(2, &session.0.to_le_bytes())
    }

    /// The keys that match `top` and its descendants. Returns `None` for the root, which matches every block.
    pub(crate) fn subtree(top: &str) -> Option<Vec<Key>> {
        Some(vec![Key::path(top), Key::ancestors(top).last()?])
    }

    /// The subtree keys of `parent` and its ancestors. A write to a child of `parent` is indexed under all of them.
    fn ancestors(parent: &str) -> impl Iterator<Item = Key> {
        let ends = parent.match_indices('/').map(|(at, _)| at).chain([parent.len()]).filter(|end| *end > 1);
        ends.take(DEPTH_MAX).map(|end| Key::of(3, &parent.as_bytes()[..end]))
    }

    /// Scales the hash to the range `0..count`.
    fn bucket(self, count: usize) -> usize {
        ((u64::from(self.0) * count as u64) >> 32) as usize
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
struct IndexHeader {
    magic: [u8; 8],
    journal: U64,
    segment: U64,
    first_batch: U64,
    last_batch: U64,
    /// The segment has the zxids above `after`, up to `last`.
    after: I64,
    last: I64,
    /// The time of the first transaction, or `i64::MIN` if there is none.
    first_time: I64,
    blocks: U32,
    buckets: U32,
}

impl IndexHeader {
    fn is_contiguous_with(&self, next: &SegmentStart) -> bool {
        self.last_batch.get().checked_add(1) == Some(next.first_batch) && self.last.get() <= next.after.0
    }
}

/// A block's position in the segment, its first and last zxid, and the range of its times.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
pub(crate) struct Block {
    offset: U64,
    first: I64,
    last: I64,
    earliest: I64,
    latest: I64,
}

impl Block {
    pub(crate) fn offset(&self) -> u64 {
        self.offset.get()
    }

    pub(crate) fn first(&self) -> Zxid {
        Zxid(self.first.get())
    }

    pub(crate) fn last(&self) -> Zxid {
        Zxid(self.last.get())
    }

    pub(crate) fn earliest(&self) -> WallMs {
        WallMs(self.earliest.get())
    }

    pub(crate) fn latest(&self) -> WallMs {
        WallMs(self.latest.get())
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy)]
#[repr(C)]
struct Bucket {
    end: U32,
    crc: U32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentStart {
    /// The sequence number of its first batch.
    pub first_batch: u64,
    /// All transactions in the segment have higher zxids than this.
    pub after: Zxid,
    /// The time of the segment's first transaction.
    pub time: Option<WallMs>,
}

impl SegmentStart {
    /// `None`: the file has nothing of this journal that can be read.
    pub(crate) fn read(files: &dyn Files, journal: u64, segment: SegmentId) -> Option<SegmentStart> {
        let (mut walk, mut segment_start) = (Walk::new(journal, vec![segment]), None);
        while let Ok(Some(batch)) = walk.next(&mut |id, at, length, into| files.read_segment(id, at, length, into)) {
            let segment_start = segment_start.get_or_insert(SegmentStart {
                first_batch: batch.number().0,
                after: batch.starts_after(),
                time: None,
            });
            if let Some((_, record)) = batch.records().next() {
                segment_start.time = txn::decode(record).ok().map(|entry| entry.header.time);
                break;
            }
        }
        segment_start
    }
}

pub(crate) struct Index {
    header: IndexHeader,
    pub blocks: Vec<Block>,
    buckets: Vec<Bucket>,
    /// The damaged ranges between blocks. An index with such gaps is not saved.
    pub gaps: Vec<Gap>,
    /// The contents of the index file, while it is not saved on disk.
    unsaved_file: Option<Vec<u8>>,
}

pub(crate) fn file_name(segment: SegmentId) -> String {
    format!("{PREFIX}{:016x}", segment.0)
}

impl Index {
    pub(crate) fn load(files: &dyn Files, journal: u64, segment: SegmentId) -> Option<Index> {
        let index = Index::decode(&*files.open(Folder::History, &file_name(segment)).ok()?)?;
        (index.header.journal.get() == journal && index.header.segment.get() == segment.0).then_some(index)
    }

    fn decode(file: &dyn Stored) -> Option<Index> {
        let mut bytes = Vec::new();
        file.read_at(0, size_of::<IndexHeader>(), &mut bytes).ok()?;
        let header = IndexHeader::read_from_bytes(&bytes)
            .ok()
            .filter(|header| header.magic == MAGIC && header.buckets.get() > 0)?;
        file.read_at(0, entries_offset(&header), &mut bytes).ok()?;
        let (checked, crc) = bytes.split_last_chunk()?;
        let rest = checked.get(size_of::<IndexHeader>()..).filter(|_| crc32c::crc32c(checked).to_le_bytes() == *crc)?;
        let (blocks, rest) = <[Block]>::ref_from_prefix_with_elems(rest, header.blocks.get() as usize).ok()?;
        let buckets = <[Bucket]>::ref_from_bytes_with_elems(rest, header.buckets.get() as usize).ok()?;
        Some(Index { header, blocks: blocks.to_vec(), buckets: buckets.to_vec(), gaps: Vec::new(), unsaved_file: None })
    }

    /// Builds the index by reading the segment. The segment is damaged if it ends before `next` begins, or before the
    /// end of the history. In that case indexing resumes at the next intact batch.
    pub(crate) fn build(
        source: &Source<'_>,
        segment: SegmentId,
        segment_start: SegmentStart,
        next: Option<SegmentStart>,
    ) -> Result<Index, Error> {
        let mut builder = Builder::new(source.journal, segment, segment_start);
        let mut offset = builder.read(source, 0)?;
        while !next
            .map_or(builder.header.last.get() >= source.through.0, |next| builder.header.is_contiguous_with(&next))
        {
            let Some((resume_offset, found)) = find_intact_batch(source, &builder.header, offset)? else { break };
            builder.close_block();
            let (after, file) = (Zxid(builder.header.last.get()), Some(segment.file_name()));
            // A read also fails if the server packs the segment at that moment. No batch is missing then, so there is
            // no gap.
            if !builder.header.is_contiguous_with(&found) && after < found.after {
                builder.gaps.push(Gap { after, through: found.after, file });
                builder.header.last = found.after.0.into();
            }
            offset = builder.read(source, resume_offset)?;
            // Stop if nothing could be read, or if the 16-bit block numbers are running out.
            if offset == resume_offset || builder.blocks.len() + 2 >= BLOCKS_MAX {
                break;
            }
        }
        Ok(builder.finish())
    }

    /// Writes the index to disk, unless it has gaps. Frees the copy in memory if the write succeeds.
    pub(crate) fn save(&mut self, files: &dyn Files) {
        let name = file_name(SegmentId(self.header.segment.get()));
        self.unsaved_file.take_if(|bytes| self.gaps.is_empty() && files.put(&name, bytes));
    }

    pub(crate) fn unsaved_bytes(&self) -> usize {
        self.unsaved_file.as_ref().map_or(0, Vec::len)
    }

    /// Frees the memory of the keys. Queries must then read every block.
    pub(crate) fn drop_keys(&mut self) {
        (self.unsaved_file, self.buckets) = (None, Vec::new());
    }

    pub(crate) fn segment_start(&self) -> SegmentStart {
        let time = Some(WallMs(self.header.first_time.get())).filter(|time| time.0 != i64::MIN);
        SegmentStart { first_batch: self.header.first_batch.get(), after: Zxid(self.header.after.get()), time }
    }

    /// The last zxid that could be read.
    pub(crate) fn last(&self) -> Zxid {
        Zxid(self.header.last.get())
    }

    /// Whether no batch is missing between this segment and `next`.
    pub(crate) fn is_contiguous_with(&self, next: &SegmentStart) -> bool {
        self.header.is_contiguous_with(next)
    }

    /// For each block, whether it may have one of the keys. `None`: the file is gone or damaged.
    pub(crate) fn look_up(&self, files: &dyn Files, keys: &[Key]) -> Option<Vec<bool>> {
        let name = file_name(SegmentId(self.header.segment.get()));
        let saved;
        let file: &dyn Stored = match &self.unsaved_file {
            Some(bytes) => bytes,
            None => {
                saved = files.open(Folder::History, &name).ok()?;
                &*saved
            }
        };
        let (mut may_match, mut bytes) = (vec![false; self.blocks.len()], Vec::new());
        for key in keys {
            let bucket_index = key.bucket(self.buckets.len());
            let bucket = self.buckets.get(bucket_index)?;
            let start = bucket_index.checked_sub(1).map_or(0, |before| self.buckets[before].end.get() as usize);
            let length = (bucket.end.get() as usize).checked_sub(start)?;
            file.read_at((entries_offset(&self.header) + 4 * start) as u64, 4 * length, &mut bytes).ok()?;
            if crc32c::crc32c(&bytes) != bucket.crc.get() {
                files.remove(Folder::History, &name);
                return None;
            }
            for entry in bytes.as_chunks().0.iter().map(|entry| u32::from_le_bytes(*entry)) {
                if entry as u16 == key.0 as u16 {
                    *may_match.get_mut((entry >> 16) as usize)? = true;
                }
            }
        }
        Some(may_match)
    }
}

/// The file offset of the first entry. Each entry has 4 bytes, as has the checksum before them.
fn entries_offset(header: &IndexHeader) -> usize {
    let (blocks, buckets) = (header.blocks.get() as usize, header.buckets.get() as usize);
    size_of::<IndexHeader>() + blocks * size_of::<Block>() + buckets * size_of::<Bucket>() + 4
}

/// Searches past damage. Returns the offset and start of the first intact batch, from `offset` on, that is newer than
/// everything indexed in `header`.
fn find_intact_batch(
    source: &Source<'_>,
    header: &IndexHeader,
    mut offset: u64,
) -> Result<Option<(u64, SegmentStart)>, Error> {
    let (files, segment) = (source.files, SegmentId(header.segment.get()));
    let (mut window, mut failures) = (Vec::new(), 0);
    while failures < UNREADABLE_BLOCKS_MAX {
        source.check_time_limit()?;
        // `limits::BLOCK_BYTES` is the disk block to which batches are aligned, not a block of the index. Read 64 at a
        // time, or singly near damage.
        if files.read_segment(segment, offset, 64 * limits::BLOCK_BYTES, &mut window).is_err()
            && files.read_segment(segment, offset, limits::BLOCK_BYTES, &mut window).is_err()
        {
            (offset, failures) = (offset + limits::BLOCK_BYTES as u64, failures + 1);
            continue;
        }
        if window.is_empty() {
            break;
        }
        for block in window.chunks(limits::BLOCK_BYTES) {
            let mut walk = Walk::from_offset(source.journal, segment, offset);
            if starts_after(segment, block).is_some_and(|after| after.0 >= header.last.get())
                && let Ok(Some(batch)) = walk.next(&mut |id, at, length, into| files.read_segment(id, at, length, into))
            {
                return Ok(Some((
                    offset,
                    SegmentStart { first_batch: batch.number().0, after: batch.starts_after(), time: None },
                )));
            }
            offset += block.len() as u64;
        }
    }
    Ok(None)
}

struct Builder {
    header: IndexHeader,
    gaps: Vec<Gap>,
    blocks: Vec<Block>,
    /// The keys of the closed blocks, each with its block's number.
    entries: Vec<(Key, u16)>,
    open_block: Option<Block>,
    /// The size of the records in the open block.
    open_block_bytes: usize,
    open_block_keys: Vec<Key>,
    /// Consecutive writes often share their parent and session, so those keys are added once.
    previous_parent: String,
    previous_session: Option<SessionId>,
    /// Detects a closeSession that deleted ephemeral znodes without listing them.
    close_detector: UnlistedEnds,
}

impl Builder {
    fn new(journal: u64, segment: SegmentId, segment_start: SegmentStart) -> Builder {
        let header = IndexHeader {
            magic: MAGIC,
            journal: journal.into(),
            segment: segment.0.into(),
            first_batch: segment_start.first_batch.into(),
            last_batch: segment_start.first_batch.saturating_sub(1).into(),
            after: segment_start.after.0.into(),
            last: segment_start.after.0.into(),
            first_time: segment_start.time.map_or(i64::MIN, |time| time.0).into(),
            blocks: 0.into(),
            buckets: 0.into(),
        };
        let (gaps, blocks, entries, open_block_keys, previous_parent, close_detector) = Default::default();
        Builder {
            header,
            gaps,
            blocks,
            entries,
            open_block: None,
            open_block_bytes: 0,
            open_block_keys,
            previous_parent,
            previous_session: None,
            close_detector,
        }
    }

    /// Adds the batches from `offset` on, and returns where they end.
    fn read(&mut self, source: &Source<'_>, mut offset: u64) -> Result<u64, Error> {
        let mut walk = Walk::from_offset(source.journal, SegmentId(self.header.segment.get()), offset);
        while let Ok(Some(batch)) =
            walk.next(&mut |id, at, length, into| source.files.read_segment(id, at, length, into))
        {
            for (zxid, record) in batch.records() {
                let Ok(entry) = txn::decode(record) else { return Ok(offset) };
                self.add(&entry, record.len(), offset);
                self.header.last = zxid.0.into();
            }
            self.header.last_batch = batch.number().0.into();
            offset += batch.disk_bytes() as u64;
            let is_full = |open: Block| {
                self.open_block_bytes >= source.block_bytes || offset - open.offset() >= 8 * source.block_bytes as u64
            };
            if self.open_block.is_some_and(is_full) && self.blocks.len() + 2 < BLOCKS_MAX {
                self.close_block();
                source.check_time_limit()?;
            }
        }
        Ok(offset)
    }

    /// `offset` is the position of the record's batch in the segment.
    fn add(&mut self, entry @ Entry { header, txn, .. }: &Entry<'_>, bytes: usize, offset: u64) {
        let (zxid, time) = (I64::new(header.zxid.0), I64::new(header.time.0));
        let new = Block { offset: offset.into(), first: zxid, last: zxid, earliest: time, latest: time };
        let block = self.open_block.get_or_insert(new);
        (block.last, block.earliest, block.latest) = (zxid, block.earliest.min(time), block.latest.max(time));
        self.open_block_bytes += bytes;
        if self.previous_session.replace(header.session) != Some(header.session) {
            self.open_block_keys.push(Key::session(header.session));
        }
        // `None` means that the closeSession may have deleted unlisted znodes, so it gets the key too.
        if self.close_detector.check(entry) != Some(false) {
            self.open_block_keys.push(Key::UNLISTED_CLOSES);
        }
        if matches!(txn, Txn::CloseSession { .. }) {
            self.open_block_keys.push(Key::CLOSES);
        }
        each_write(txn, &mut |write| {
            self.open_block_keys.push(Key::path(write.path));
            if matches!(write.txn, Txn::SetAcl { .. }) {
                self.open_block_keys.push(Key::ACLS);
            }
            if let Some(parent) = path::parent(write.path).filter(|parent| *parent != self.previous_parent) {
                self.open_block_keys.extend(Key::ancestors(parent));
                parent.clone_into(&mut self.previous_parent);
            }
        });
    }

    fn close_block(&mut self) {
        let Some(block) = self.open_block.take() else { return };
        self.open_block_keys.sort_unstable();
        self.open_block_keys.dedup();
        self.entries.extend(self.open_block_keys.drain(..).map(|key| (key, self.blocks.len() as u16)));
        self.blocks.push(block);
        self.previous_parent.clear();
        (self.open_block_bytes, self.previous_session) = (0, None);
    }

    fn finish(mut self) -> Index {
        self.close_block();
        let mut header = self.header;
        let mut bucket_entries = vec![Vec::<u8>::new(); self.entries.len() / ENTRIES_PER_BUCKET + 1];
        let count = bucket_entries.len();
        for (key, block) in self.entries {
            bucket_entries[key.bucket(count)].extend((u32::from(block) << 16 | key.0 & 0xffff).to_le_bytes());
        }
        let mut end = 0;
        let buckets = Vec::from_iter(bucket_entries.iter().map(|list| {
            end += list.len() as u32 / 4;
            Bucket { end: end.into(), crc: crc32c::crc32c(list).into() }
        }));
        (header.blocks, header.buckets) = ((self.blocks.len() as u32).into(), (count as u32).into());
        let mut file = [header.as_bytes(), self.blocks.as_bytes(), buckets.as_bytes()].concat();
        file.extend(crc32c::crc32c(&file).to_le_bytes());
        bucket_entries.iter().for_each(|list| file.extend_from_slice(list));
        Index { header, blocks: self.blocks, buckets, gaps: self.gaps, unsaved_file: Some(file) }
    }
}
