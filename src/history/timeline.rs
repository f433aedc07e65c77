//! Finds and reads committed transactions on disk, by zxid or by time. Every history query starts with a [`Timeline`].
//!
//! A timeline covers the current journal, and the earlier journals that synchronizations with the leader replaced.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::iter::successors;

use ringkeeper_state::journal::{Reach, SegmentId, Walk};
use ringkeeper_state::snapshot::SnapshotHead;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::txn::{self, Entry};
use ringkeeper_wire::marks::mark;

use crate::error::{Error, Gap, Start};
use crate::files::Folder;
use crate::index::{Block, Index, Key, SegmentStart};
use crate::moment::Moment;
use crate::{Source, earlier};

/// The memory for indexes that cannot be saved.
const UNSAVED_BYTES_MAX: usize = 128 << 20;

/// The clocks of successive leaders differ a little. Only a larger difference than this counts as a clock jump.
pub(crate) const CLOCK_JUMP_MS: i64 = 1000;

pub(crate) type ZxidAndTime = (Zxid, WallMs);

pub(crate) struct Segment {
    pub id: SegmentId,
    pub bytes: u64,
    /// `start.after` is the zxid before the segment's first transaction.
    pub start: SegmentStart,
    pub index: OnceCell<Index>,
    /// The committed part of its journal.
    journal_range: Reach,
}

impl Segment {
    /// Reads how a segment begins. `next` is the following segment. Returns `None` if the segment is unreadable, or
    /// lies beyond the committed part of an earlier journal.
    fn read(source: &Source<'_>, id: SegmentId, journal_range: Reach, next: Option<&Segment>) -> Option<Segment> {
        let is_earlier = journal_range.floor != source.floor;
        let folder = if is_earlier { Folder::EarlierJournal } else { Folder::Journal };
        // If the segment is not in its journal's directory, it was deleted. A file of that name in the other directory
        // must not be used: it is a link from an abandoned synchronization, or awaits reuse.
        let file = match source.files.open(folder, &id.file_name()) {
            Err(_) if mark("a segment counts only in its own folder") => return None,
            found => found.or_else(|_| source.files.open_segment(id)),
        };
        let bytes = file.and_then(|file| file.length()).ok()?;
        let saved = Index::load(source.files, journal_range.journal, id)
            .filter(|index| is_complete_index(index, journal_range, next));
        let mut start = saved
            .as_ref()
            .map(Index::segment_start)
            .or_else(|| SegmentStart::read(source.files, journal_range.journal, id))?;
        // The first transaction is not known to be committed, so its time must not be used.
        start.time.take_if(|_| is_earlier && start.after == journal_range.through);
        let index = saved.map(OnceCell::from).unwrap_or_default();
        (!is_earlier || start.after <= journal_range.through).then_some(Segment {
            id,
            bytes,
            start,
            index,
            journal_range,
        })
    }

    /// Whether this is its journal's first segment. A server's first journal has the floor 0 and starts with batch 1.
    fn begins_journal(&self) -> bool {
        if self.journal_range.floor.0 == 0 { self.start.first_batch == 1 } else { self.id == self.journal_range.floor }
    }
}

/// Whether the segment is closed, and the index covers all of its committed transactions.
fn is_complete_index(index: &Index, journal_range: Reach, next: Option<&Segment>) -> bool {
    next.is_some_and(|next| match next.journal_range.floor == journal_range.floor {
        true => index.is_contiguous_with(&next.start),
        false => index.last() >= journal_range.through,
    })
}

pub(crate) struct Timeline<'a> {
    pub source: &'a Source<'a>,
    /// The present journal, and those that it has replaced, back to that of the oldest segment.
    pub journals: Vec<Reach>,
    /// Oldest first. The list extends beyond the bounds, back to the snapshot that a replay needs.
    pub segments: Vec<Segment>,
    /// The snapshots from which the segments can be replayed, oldest first. Their headers are not checked yet.
    pub snapshots: Vec<Zxid>,
    /// The index of the oldest segment within the bounds, and the limit that applies there.
    oldest_shown: Option<(usize, Start)>,
    /// The total size of the indexes that were built but not saved.
    unsaved_bytes: Cell<usize>,
}

pub(crate) enum BlockOrGap<'a> {
    Block(SegmentId, &'a Block),
    Gap(Gap),
}

impl<'a> Timeline<'a> {
    /// Reads the beginning of each segment that the bounds need, and no more.
    pub(crate) fn load(source: &'a Source<'a>) -> Result<Timeline<'a>, Error> {
        let Source { files, journal, floor, through, bounds, now, .. } = *source;
        let previous_journal = |newer: &Reach| earlier::previous_journal(files, newer.floor);
        let mut journals = Vec::from_iter(successors(Some(Reach { journal, floor, through }), previous_journal));
        let (mut snapshots, mut ids) = (files.snapshots(Folder::Snapshots)?, files.segments(Folder::Journal)?);
        ids.retain(|id| *id >= floor);
        if journals.len() > 1 {
            snapshots = BTreeSet::from_iter([snapshots, files.snapshots(Folder::EarlierSnapshots)?].concat())
                .into_iter()
                .collect();
            ids.extend(files.segments(Folder::EarlierJournal)?.into_iter().filter(|id| *id < floor));
        }
        snapshots.retain(|zxid| *zxid <= through);
        let (mut segments, mut oldest_shown, mut bytes_so_far) = (Vec::<Segment>::new(), None, 0u64);
        for id in ids {
            source.check_time_limit()?;
            let Some(journal_range) = journals.iter_mut().find(|it| it.floor <= id) else { break };
            // The ids are sorted newest first. An earlier journal counts only up to the start of its successor.
            let newer = segments.last().filter(|it| it.journal_range.floor != journal_range.floor);
            journal_range.through = newer.map_or(through, |it| it.start.after.min(through)).min(journal_range.through);
            let Some(segment) = Segment::read(source, id, *journal_range, segments.last()) else { continue };
            let Segment { bytes, start, .. } = segment;
            bytes_so_far = bytes_so_far.saturating_add(bytes);
            // Apply the size limit only from the third segment on. The newest segment may hold almost no transactions
            // yet.
            if oldest_shown.is_none() && bytes_so_far > bounds.bytes && segments.len() >= 2 {
                oldest_shown = Some((segments.len() - 1, Start::Bytes));
            }
            if oldest_shown.is_none()
                && start.after < through
                && start.time.is_some_and(|time| time <= bounds.horizon(now))
            {
                oldest_shown = Some((segments.len(), Start::Age));
            }
            segments.push(segment);
            // Beyond the bounds, go back only to a snapshot from which the oldest shown segment can be replayed.
            let needed = oldest_shown.map(|(segment_index, _)| start.after..=segments[segment_index].start.after);
            if needed.is_some_and(|range| snapshots.iter().any(|zxid| range.contains(zxid))) {
                break;
            }
        }
        segments.reverse();
        let oldest_shown =
            oldest_shown.map(|(segment_index, start_reason)| (segments.len() - 1 - segment_index, start_reason));
        journals.retain(|it| it.floor >= segments.first().map_or(floor, |first| first.journal_range.floor));
        let mut timeline =
            Timeline { source, journals, segments, snapshots, oldest_shown, unsaved_bytes: Cell::new(0) };
        // Drop the snapshots that are older than the first segment, because the transactions after them are gone.
        match timeline.segments.first() {
            Some(_) if timeline.has_first_segment() => {}
            Some(first) => timeline.snapshots.retain(|zxid| *zxid >= first.start.after),
            None => timeline.snapshots.retain(|zxid| *zxid == through),
        }
        Ok(timeline)
    }

    fn oldest_floor(&self) -> SegmentId {
        self.journals[self.journals.len() - 1].floor
    }

    /// Whether the segments begin where their journal does.
    fn has_first_segment(&self) -> bool {
        self.segments.first().is_some_and(Segment::begins_journal)
    }

    /// Whether the snapshot's own journal has lost the segments that follow the snapshot.
    pub(crate) fn lacks_segments_after(&self, head: &SnapshotHead) -> bool {
        let first = self.segments.iter().find(|it| it.journal_range.floor == head.floor);
        first.is_some_and(|first| !first.begins_journal() && head.zxid < first.start.after)
    }

    /// Whether the segments begin with the tree of a new server, which needs no snapshot.
    pub(crate) fn starts_from_empty_tree(&self) -> bool {
        self.oldest_floor().0 == 0 && self.has_first_segment() && self.segments[0].start.after == Zxid::ZERO
    }

    /// Reads a snapshot's header. Returns `None` if it is damaged, or is not in the committed part of these journals.
    pub(crate) fn snapshot_header(&self, snapshot: Zxid) -> Option<SnapshotHead> {
        let head = self.source.files.snapshot_head(snapshot)?;
        let journal_range = self.journals.iter().find(|it| it.floor == head.floor)?;
        // A snapshot with the journal id 0 fits any journal.
        ([0, journal_range.journal].contains(&head.journal) && snapshot <= journal_range.through).then_some(head)
    }

    /// The time of [`Timeline::start`]. Skips the search for the zxid at the age limit, which needs an index.
    pub(crate) fn start_time(mut self) -> Option<WallMs> {
        self.oldest_shown.take_if(|(_, start_reason)| *start_reason == Start::Age);
        self.start().ok().map(|((_, time), _)| time)
    }

    /// Returns the oldest state that queries may see, and the reason why the history starts there.
    pub(crate) fn start(&self) -> Result<(ZxidAndTime, Start), Error> {
        let first_time = self.segments.iter().find_map(|segment| segment.start.time);
        let oldest =
            self.snapshots.iter().find_map(|zxid| self.snapshot_header(*zxid)).map(|head| (head.zxid, head.wall));
        let oldest_on_disk = match oldest {
            Some((Zxid::ZERO, time)) => (Zxid::ZERO, first_time.map_or(time, |first| first.min(time))),
            _ if self.starts_from_empty_tree() => (Zxid::ZERO, first_time.unwrap_or(self.source.now)),
            // The snapshot has no time. Use the time of the oldest transaction on disk.
            Some((zxid, WallMs(0))) => (zxid, first_time.unwrap_or(self.source.now)),
            _ => oldest.ok_or(Error::Empty)?,
        };
        let start_reason = match (self.has_first_segment(), self.oldest_floor().0) {
            (false, _) => Start::Purged,
            (true, 0) => Start::Created,
            (true, _) => Start::Replaced,
        };
        let age_limit_time = self.source.bounds.horizon(self.source.now);
        let oldest_allowed = match self.oldest_shown {
            Some((segment_index, Start::Age)) => {
                let last = match self.last_txn_in_segment_by(segment_index, age_limit_time) {
                    Err(Error::Damaged(gap)) => gap.after,
                    found => found?.map_or(self.segments[segment_index].start.after, |(zxid, _)| zxid),
                };
                Some(((last, age_limit_time), Start::Age))
            }
            Some((segment_index, start_reason)) => {
                let time = self.segments[segment_index..].iter().find_map(|segment| segment.start.time);
                Some((
                    (
                        self.segments[segment_index].start.after.min(self.source.through),
                        time.unwrap_or(self.source.now),
                    ),
                    start_reason,
                ))
            }
            None => None,
        };
        // Take the later of the configured bound and the oldest state on disk. No time before the age limit is shown.
        Ok(
            match oldest_allowed
                .filter(|((zxid, _), _)| *zxid >= oldest_on_disk.0)
                .unwrap_or((oldest_on_disk, start_reason))
            {
                ((zxid, time), _) if time < age_limit_time => ((zxid, age_limit_time), Start::Age),
                start => start,
            },
        )
    }

    /// Returns the index of a segment, and builds it if necessary.
    pub(crate) fn index(&self, segment_index: usize) -> Result<&Index, Error> {
        let (Segment { id, start, index, journal_range, .. }, source) = (&self.segments[segment_index], self.source);
        if let Some(index) = index.get() {
            return Ok(index);
        }
        let journal_source = Source { journal: journal_range.journal, through: journal_range.through, ..*source };
        let mut built =
            Index::build(&journal_source, *id, *start, self.next_in_journal(segment_index).map(|next| next.start))?;
        if is_complete_index(&built, *journal_range, self.segments.get(segment_index + 1)) {
            built.save(source.files);
        }
        self.unsaved_bytes.set(self.unsaved_bytes.get() + built.unsaved_bytes());
        // Over the memory limit, drop the lookup table. Queries then read every block of this segment.
        if self.unsaved_bytes.get() > UNSAVED_BYTES_MAX.min(source.answer_bytes_max / 4) && built.unsaved_bytes() > 0 {
            built.drop_keys();
        }
        Ok(index.get_or_init(|| built))
    }

    fn next_in_journal(&self, segment_index: usize) -> Option<&Segment> {
        self.segments
            .get(segment_index + 1)
            .filter(|next| next.journal_range.floor == self.segments[segment_index].journal_range.floor)
    }

    fn sync_gap_after(&self, segment_index: usize) -> Option<Gap> {
        let (after, newest_zxid) = (self.segments[segment_index].journal_range.through, self.source.through);
        let through =
            self.segments.get(segment_index + 1).map_or(newest_zxid, |next| next.start.after.min(newest_zxid));
        (self.next_in_journal(segment_index).is_none() && after < through).then_some(Gap { after, through, file: None })
    }

    /// The ranges that synchronizations with the leader have skipped, oldest first.
    pub(crate) fn sync_gaps(&self) -> impl Iterator<Item = Gap> {
        (0..self.segments.len()).filter_map(|segment_index| self.sync_gap_after(segment_index))
    }

    /// Considers only the gaps that end at or before `zxid`.
    pub(crate) fn last_sync_gap_end(&self, zxid: Zxid) -> Zxid {
        self.sync_gaps().map(|gap| gap.through).filter(|end| *end <= zxid).last().unwrap_or(Zxid::NONE)
    }

    /// The zxid and time of the leader's snapshot that ends a skipped range.
    fn snapshot_after_gap(&self, gap: &Gap) -> Option<ZxidAndTime> {
        gap.file.is_none().then(|| self.snapshot_header(gap.through))?.map(|head| (head.zxid, head.wall))
    }

    /// What is missing in a segment, and between it and the next one.
    fn gaps(&self, segment_index: usize) -> Result<Vec<Gap>, Error> {
        let (index, newest_zxid) = (self.index(segment_index)?, self.segments[segment_index].journal_range.through);
        let through = match self.next_in_journal(segment_index) {
            Some(next) if index.is_contiguous_with(&next.start) => index.last(),
            Some(next) => next.start.after,
            None => newest_zxid,
        };
        let trailing_gap =
            Gap { after: index.last(), through, file: Some(self.segments[segment_index].id.file_name()) };
        let committed = |gap: Gap| Gap { through: gap.through.min(newest_zxid), ..gap };
        let damage =
            index.gaps.iter().cloned().chain([trailing_gap]).map(committed).filter(|gap| gap.after < gap.through);
        Ok(damage.chain(self.sync_gap_after(segment_index)).collect())
    }

    /// The indexes of the segments that may have transactions after `after`, up to `through`.
    pub(crate) fn segments_covering(&self, after: Zxid, through: Zxid) -> std::ops::Range<usize> {
        let start = self.segments.partition_point(|segment| segment.start.after <= after).saturating_sub(1);
        let end = self.segments.partition_point(|segment| segment.start.after < through);
        if after < through { start..end.max(start) } else { 0..0 }
    }

    /// The blocks and gaps of a segment in this range, oldest first. With `keys`, only blocks that may match a key.
    pub(crate) fn blocks_and_gaps(
        &self,
        segment_index: usize,
        after: Zxid,
        through: Zxid,
        keys: Option<&[Key]>,
    ) -> Result<Vec<BlockOrGap<'_>>, Error> {
        self.source.check_time_limit()?;
        let (index, newest_zxid) = (self.index(segment_index)?, self.segments[segment_index].journal_range.through);
        let found = keys.and_then(|keys| index.look_up(self.source.files, keys));
        let is_wanted = |(number, block): &(usize, &Block)| {
            block.last() > after
                && block.first() <= through.min(newest_zxid)
                && found.as_ref().is_none_or(|found| found[*number])
        };
        let blocks = index.blocks.iter().enumerate().filter(is_wanted);
        let gaps = self.gaps(segment_index)?.into_iter().filter(|gap| gap.through > after && gap.after < through);
        let blocks = blocks.map(|(_, block)| BlockOrGap::Block(self.segments[segment_index].id, block));
        let mut pieces = Vec::from_iter(blocks.chain(gaps.map(BlockOrGap::Gap)));
        pieces.sort_by_key(|piece| match piece {
            BlockOrGap::Block(_, block) => block.last().min(newest_zxid),
            BlockOrGap::Gap(gap) => gap.through,
        });
        Ok(pieces)
    }

    /// Visits the committed transactions of a block, oldest first. [`Error::Damaged`] names the unreadable rest.
    pub(crate) fn read(
        &self,
        segment: SegmentId,
        block: &Block,
        visit: &mut dyn FnMut(&Entry<'_>),
    ) -> Result<(), Error> {
        self.source.check_time_limit()?;
        let journal_range = self.segments[self.segments.partition_point(|it| it.id < segment)].journal_range;
        let (files, through) = (self.source.files, block.last().min(journal_range.through));
        let mut last_visited_zxid = Zxid(block.first().0 - 1);
        // Try twice, because the segment may be packed during a read.
        for _ in 0..2 {
            let mut walk = Walk::from_offset(journal_range.journal, segment, block.offset());
            let mut is_first = true;
            'batches: while let Ok(Some(batch)) =
                walk.next(&mut |id, offset, n, into| files.read_segment(id, offset, n, into))
            {
                for (zxid, record) in batch.records() {
                    // The file does not match the index.
                    if std::mem::take(&mut is_first) && zxid != block.first() {
                        break 'batches;
                    }
                    if zxid > last_visited_zxid && zxid <= through {
                        let Ok(entry) = txn::decode(record) else { break 'batches };
                        visit(&entry);
                        last_visited_zxid = zxid;
                    }
                    if zxid >= through {
                        return Ok(());
                    }
                }
            }
        }
        Err(Error::Damaged(Gap { after: last_visited_zxid, through, file: Some(segment.file_name()) }))
    }

    /// Visits the transactions after `after` up to `through`, oldest first. May skip those that match none of the
    /// `keys`.
    pub(crate) fn scan(
        &self,
        (after, through): (Zxid, Zxid),
        keys: Option<&[Key]>,
        visit: &mut dyn FnMut(&Entry<'_>),
    ) -> Result<(), Error> {
        for segment_index in self.segments_covering(after, through) {
            for piece in self.blocks_and_gaps(segment_index, after, through, keys)? {
                let mut visit_in_range = |entry: &Entry<'_>| {
                    if after < entry.header.zxid && entry.header.zxid <= through {
                        visit(entry);
                    }
                };
                let read = match piece {
                    BlockOrGap::Block(segment, block) => self.read(segment, block, &mut visit_in_range),
                    BlockOrGap::Gap(gap) => Err(Error::Damaged(gap)),
                };
                match read {
                    // Damage after the requested range does not matter.
                    Err(Error::Damaged(gap)) if gap.after >= through => {}
                    read => read?,
                }
            }
        }
        Ok(())
    }

    /// The last transaction of a segment that has this time or an earlier one.
    fn last_txn_in_segment_by(&self, segment_index: usize, time: WallMs) -> Result<Option<ZxidAndTime>, Error> {
        let is_candidate = |block: &&Block| {
            block.earliest() <= time && block.first() <= self.segments[segment_index].journal_range.through
        };
        for block in self.index(segment_index)?.blocks.iter().rev().filter(is_candidate) {
            let mut found = None;
            self.read(self.segments[segment_index].id, block, &mut |Entry { header, .. }| {
                found = (header.time <= time).then_some((header.zxid, header.time)).or(found);
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Finds the last transaction after `after` whose time is at most `time`.
    /// Also returns a warning if the clock went back, or if later transactions cannot be read.
    pub(crate) fn last_txn_at_time(
        &self,
        time: WallMs,
        after: Zxid,
    ) -> Result<(Option<ZxidAndTime>, Option<String>), Error> {
        let mut gap_warning = None;
        for segment_index in self.segments_covering(after, self.source.through).rev() {
            // If the leader's snapshot follows this segment and is old enough, that snapshot is the answer.
            let end = self.sync_gap_after(segment_index).and_then(|gap| self.snapshot_after_gap(&gap));
            if end.is_some_and(|(_, snapshot_time)| snapshot_time <= time) {
                return Ok((end, gap_warning));
            }
            let found = self.last_txn_in_segment_by(segment_index, time)?.filter(|(zxid, _)| *zxid > after);
            let last = found.map_or(after, |(zxid, _)| zxid);
            for gap in self.gaps(segment_index)?.into_iter().filter(|gap| last < gap.through) {
                // The gap directly follows the transaction found, so the true answer may lie inside the gap.
                if gap.after <= last {
                    return Err(Error::Damaged(gap));
                }
                // A later gap can contain `time` only if a clock went back, so a warning is enough.
                if mark("a gap may hide the same time") {
                    gap_warning =
                        Some(format!("The {gap}. If a clock went back there, this time may have occurred again."));
                }
            }
            if found.is_some() {
                let warnings = self.clock_warning(segment_index, last, time)?.into_iter().chain(gap_warning);
                return Ok((found, warnings.reduce(|one, other| format!("{one} {other}"))));
            }
        }
        Ok((None, gap_warning))
    }

    /// Returns a warning if a transaction before `zxid` has a clearly later time than `time`. Checks this segment and
    /// the previous one fully, and older segments only by their first transaction.
    fn clock_warning(&self, segment_index: usize, zxid: Zxid, time: WallMs) -> Result<Option<String>, Error> {
        let threshold_time = WallMs(time.0.saturating_add(CLOCK_JUMP_MS));
        let mut found = self.segments[..segment_index]
            .iter()
            .find(|it| it.start.time > Some(threshold_time))
            .map(|it| it.start.after.next());
        for segment_index in segment_index.saturating_sub(1)..=segment_index {
            let blocks = &self.index(segment_index)?.blocks;
            let Some(block) = blocks.iter().find(|block| block.first() < zxid && block.latest() > threshold_time)
            else {
                continue;
            };
            // Ignore a read error. At worst, the warning is omitted.
            let _ = self.read(self.segments[segment_index].id, block, &mut |Entry { header, .. }| {
                found = found.or((header.zxid < zxid && header.time > threshold_time).then_some(header.zxid));
            });
        }
        Ok(found.map(|first| {
            format!(
                "A clock went back, so the requested time occurred twice: before zxid {first}, and again at zxid {zxid}. \
                 The later one is used. To choose exactly, give a zxid instead of a time."
            )
        }))
    }

    /// The tree's digest before the transaction `zxid`.
    pub(crate) fn digest_before(&self, zxid: Zxid) -> Option<i64> {
        let ((last, _), mut found) = (self.last_txn_at_zxid(Zxid(zxid.0 - 1), Zxid::ZERO).ok()??, None);
        let _ = self.scan((Zxid(last.0 - 1), last), None, &mut |entry| found = entry.digest.map(|it| it.tree));
        found.or_else(|| Some(self.snapshot_header(last)?.digest))
    }

    /// The last transaction after `after`, up to `zxid`.
    pub(crate) fn last_txn_at_zxid(&self, zxid: Zxid, after: Zxid) -> Result<Option<ZxidAndTime>, Error> {
        for segment_index in self.segments_covering(after, zxid).rev() {
            let mut found = None;
            let read = match self.blocks_and_gaps(segment_index, after, zxid, None)?.pop() {
                Some(BlockOrGap::Block(segment, block)) => {
                    self.read(segment, block, &mut |Entry { header, .. }| {
                        found = (header.zxid <= zxid).then_some((header.zxid, header.time)).or(found);
                    })
                }
                Some(BlockOrGap::Gap(gap)) if gap.through <= zxid && self.snapshot_after_gap(&gap).is_some() => {
                    return Ok(self.snapshot_after_gap(&gap));
                }
                Some(BlockOrGap::Gap(gap)) => Err(Error::Damaged(gap)),
                None => continue,
            };
            return match read {
                Err(Error::Damaged(gap)) if gap.after >= zxid => Ok(found),
                read => read.map(|()| found),
            };
        }
        Ok(None)
    }
}

impl Timeline<'_> {
    /// Whether the state `zxid` was reached by this time.
    pub(crate) fn was_reached_by(&self, zxid: Zxid, time: WallMs) -> bool {
        self.snapshot_header(zxid).is_some_and(|head| head.wall <= time)
            || self.last_txn_at_time(time, zxid).is_ok_and(|(found, _)| found.is_some())
    }

    /// Converts a moment into a zxid. A moment before the history is an error, unless the history starts at zxid 0.
    pub(crate) fn zxid_of(&self, asked: Moment) -> Result<Zxid, Error> {
        let (oldest_state, start_reason) = self.start()?;
        match asked {
            Moment::Zxid(zxid) if zxid >= oldest_state.0 => Ok(zxid.min(self.source.through)),
            Moment::Time(time) if time >= oldest_state.1 => {
                Ok(self.last_txn_at_time(time, oldest_state.0)?.0.unwrap_or(oldest_state).0)
            }
            _ if oldest_state.0 == Zxid::ZERO => Ok(Zxid::ZERO),
            _ => Err(Error::TooOld { asked, from: oldest_state, why: start_reason }),
        }
    }
}
