//! The committed transactions on a disk, within the bounds: where they begin, which are missing, and reading some.

use std::cell::{Cell, OnceCell};

use ringkeeper_state::journal::{SegmentId, Walk};
use ringkeeper_state::snapshot::SnapshotHead;
use ringkeeper_wire::base::{WallMs, Zxid};
use ringkeeper_wire::codec::txn::{self, Entry};
use ringkeeper_wire::marks::mark;

use crate::Source;
use crate::error::{Error, Gap, Start};
use crate::files::Folder;
use crate::index::{Block, Front, Index, Key};

/// The memory for indexes that cannot be saved.
const UNSAVED_BYTES_MAX: usize = 128 << 20;

/// Clocks of leaders differ a little. So much is no jump.
pub(crate) const JUMP_MS: i64 = 1000;

/// A state, and its time.
pub(crate) type Point = (Zxid, WallMs);

pub(crate) struct Segment {
    pub id: SegmentId,
    pub bytes: u64,
    pub front: Front,
    pub index: OnceCell<Index>,
}

pub(crate) struct Timeline<'a> {
    pub source: &'a Source<'a>,
    /// Oldest first, from one that a snapshot before the bounds leads to.
    pub segments: Vec<Segment>,
    /// Those that the segments continue, oldest first. Their heads are not checked.
    pub snapshots: Vec<Zxid>,
    /// The oldest segment that is shown, and why it is.
    cut: Option<(usize, Start)>,
    unsaved_bytes: Cell<usize>,
}

/// A stretch of the journal that a scan meets.
pub(crate) enum Piece<'a> {
    Block(SegmentId, &'a Block),
    Gap(Gap),
}

impl<'a> Timeline<'a> {
    /// Reads the beginning of each segment that the bounds need, and no more.
    pub fn survey(source: &'a Source<'a>) -> Result<Timeline<'a>, Error> {
        let Source { files, journal, floor, through, bounds, now, .. } = *source;
        let mut snapshots = files.snapshots()?;
        snapshots.retain(|zxid| *zxid <= through);
        let (mut segments, mut cut, mut bytes_so_far) = (Vec::<Segment>::new(), None, 0u64);
        for id in files.segments()?.into_iter().take_while(|id| *id >= floor) {
            source.go_on()?;
            let Ok(bytes) = files.open(Folder::Journal, &id.file_name()).and_then(|file| file.length()) else {
                continue;
            };
            let saved = Index::load(files, journal, id)
                .filter(|it| segments.last().is_some_and(|next| it.leads_to(&next.front)));
            let Some(front) = saved.as_ref().map(Index::front).or_else(|| Front::read(files, journal, id)) else {
                continue;
            };
            bytes_so_far = bytes_so_far.saturating_add(bytes);
            // The newest is mostly empty, so the one before it is always shown.
            if cut.is_none() && bytes_so_far > bounds.bytes && segments.len() >= 2 {
                cut = Some((segments.len() - 1, Start::Bytes));
            }
            if cut.is_none() && front.after < through && front.time.is_some_and(|time| time <= bounds.horizon(now)) {
                cut = Some((segments.len(), Start::Age));
            }
            segments.push(Segment { id, bytes, front, index: saved.map(OnceCell::from).unwrap_or_default() });
            let needed = cut.map(|(at, _)| front.after..=segments[at].front.after);
            if needed.is_some_and(|range| snapshots.iter().any(|zxid| range.contains(zxid))) {
                break;
            }
        }
        segments.reverse();
        let cut = cut.map(|(at, why)| (segments.len() - 1 - at, why));
        let mut timeline = Timeline { source, segments, snapshots, cut, unsaved_bytes: Cell::new(0) };
        match timeline.segments.first() {
            Some(_) if timeline.is_complete() => {}
            Some(first) => timeline.snapshots.retain(|zxid| *zxid >= first.front.after),
            None => timeline.snapshots.retain(|zxid| *zxid == through),
        }
        Ok(timeline)
    }

    /// Whether the segments begin where this history does.
    fn is_complete(&self) -> bool {
        let floor = self.source.floor;
        self.segments.first().is_some_and(|first| if floor.0 == 0 { first.front.batch == 1 } else { first.id == floor })
    }

    /// Whether the segments begin with the tree of a new server, which needs no snapshot.
    pub fn begins_empty(&self) -> bool {
        self.source.floor.0 == 0 && self.is_complete() && self.segments[0].front.after == Zxid::ZERO
    }

    /// `None`: it is damaged, or of another history.
    pub fn head(&self, snapshot: Zxid) -> Option<SnapshotHead> {
        let Source { files, journal, floor, .. } = *self.source;
        files.snapshot_head(snapshot).filter(|head| head.floor == floor && [0, journal].contains(&head.journal))
    }

    /// The oldest state that is shown.
    pub fn start(&self) -> Result<(Point, Start), Error> {
        let first_time = self.segments.iter().find_map(|segment| segment.front.time);
        let oldest = self.snapshots.iter().find_map(|zxid| self.head(*zxid)).map(|head| (head.zxid, head.wall));
        let base = match oldest {
            Some((Zxid::ZERO, time)) => (Zxid::ZERO, first_time.map_or(time, |first| first.min(time))),
            _ if self.begins_empty() => (Zxid::ZERO, first_time.unwrap_or(self.source.now)),
            _ => oldest.ok_or(Error::Empty)?,
        };
        let why = match (self.is_complete(), self.source.floor.0) {
            (false, _) => Start::Purged,
            (true, 0) => Start::Created,
            (true, _) => Start::Replaced,
        };
        let horizon = self.source.bounds.horizon(self.source.now);
        let bound = match self.cut {
            Some((at, Start::Age)) => {
                let last = match self.last_at(at, horizon) {
                    Err(Error::Damaged(gap)) => gap.after,
                    found => found?.map_or(self.segments[at].front.after, |(zxid, _)| zxid),
                };
                Some(((last, horizon), Start::Age))
            }
            Some((at, why)) => {
                let time = self.segments[at..].iter().find_map(|segment| segment.front.time);
                Some(((self.segments[at].front.after.min(self.source.through), time.unwrap_or(self.source.now)), why))
            }
            None => None,
        };
        Ok(match bound.filter(|((zxid, _), _)| *zxid >= base.0).unwrap_or((base, why)) {
            ((zxid, time), _) if time < horizon => ((zxid, horizon), Start::Age),
            start => start,
        })
    }

    pub fn index(&self, at: usize) -> Result<&Index, Error> {
        let (Segment { id, front, index, .. }, source) = (&self.segments[at], self.source);
        if let Some(index) = index.get() {
            return Ok(index);
        }
        let next = self.segments.get(at + 1).map(|next| next.front);
        let mut built = Index::build(source, *id, *front, next)?;
        if next.is_some_and(|next| built.leads_to(&next)) {
            built.save(source.files);
        }
        self.unsaved_bytes.set(self.unsaved_bytes.get() + built.unsaved_bytes());
        if self.unsaved_bytes.get() > UNSAVED_BYTES_MAX && built.unsaved_bytes() > 0 {
            built.drop_keys();
        }
        Ok(index.get_or_init(|| built))
    }

    /// What is missing in a segment, and between it and the next one.
    fn gaps(&self, at: usize) -> Result<Vec<Gap>, Error> {
        let index = self.index(at)?;
        let through = match self.segments.get(at + 1) {
            Some(next) if index.leads_to(&next.front) => index.last(),
            Some(next) => next.front.after,
            None => self.source.through,
        };
        let behind = Gap { after: index.last(), through, file: self.segments[at].id.file_name() };
        let committed = |gap: Gap| Gap { through: gap.through.min(self.source.through), ..gap };
        Ok(index.gaps.iter().cloned().chain([behind]).map(committed).filter(|gap| gap.after < gap.through).collect())
    }

    /// The places of the segments that may have transactions after `after`, up to `through`.
    pub fn covering(&self, after: Zxid, through: Zxid) -> std::ops::Range<usize> {
        let start = self.segments.partition_point(|segment| segment.front.after <= after).saturating_sub(1);
        let end = self.segments.partition_point(|segment| segment.front.after < through);
        if after < through { start..end.max(start) } else { 0..0 }
    }

    /// What a segment has of that range, oldest first. `keys`: only blocks that may have one of these.
    pub fn pieces(&self, at: usize, after: Zxid, through: Zxid, keys: Option<&[Key]>) -> Result<Vec<Piece<'_>>, Error> {
        self.source.go_on()?;
        let index = self.index(at)?;
        let found = keys.and_then(|keys| index.look_up(self.source.files, keys));
        let is_wanted = |(number, block): &(usize, &Block)| {
            block.last() > after && block.first() <= through && found.as_ref().is_none_or(|found| found[*number])
        };
        let blocks = index.blocks.iter().enumerate().filter(is_wanted);
        let gaps = self.gaps(at)?.into_iter().filter(|gap| gap.through > after && gap.after < through);
        let blocks = blocks.map(|(_, block)| Piece::Block(self.segments[at].id, block));
        let mut pieces = Vec::from_iter(blocks.chain(gaps.map(Piece::Gap)));
        pieces.sort_by_key(|piece| match piece {
            Piece::Block(_, block) => block.last(),
            Piece::Gap(gap) => gap.through,
        });
        Ok(pieces)
    }

    /// Shows the committed transactions of a block, oldest first. Errors: also [`Error::Damaged`], for the rest of it.
    pub fn read(&self, segment: SegmentId, block: &Block, visit: &mut dyn FnMut(&Entry<'_>)) -> Result<(), Error> {
        self.source.go_on()?;
        let (files, through) = (self.source.files, block.last().min(self.source.through));
        let mut seen = Zxid(block.first().0 - 1);
        // Twice, because it may have been packed during a read.
        for _ in 0..2 {
            let mut walk = Walk::from_offset(self.source.journal, segment, block.offset());
            let mut is_first = true;
            'batches: while let Ok(Some(batch)) = walk.next(&mut |id, at, n, into| files.read_segment(id, at, n, into))
            {
                for (zxid, record) in batch.records() {
                    if std::mem::take(&mut is_first) && zxid != block.first() {
                        break 'batches;
                    }
                    if zxid > seen && zxid <= through {
                        let Ok(entry) = txn::decode(record) else { break 'batches };
                        visit(&entry);
                        seen = zxid;
                    }
                    if zxid >= through {
                        return Ok(());
                    }
                }
            }
        }
        Err(Error::Damaged(Gap { after: seen, through, file: segment.file_name() }))
    }

    /// Shows transactions after `after` up to `through`, oldest first: at least those with one of the keys.
    pub fn scan(
        &self,
        (after, through): (Zxid, Zxid),
        keys: Option<&[Key]>,
        visit: &mut dyn FnMut(&Entry<'_>),
    ) -> Result<(), Error> {
        for at in self.covering(after, through) {
            for piece in self.pieces(at, after, through, keys)? {
                let mut within = |entry: &Entry<'_>| {
                    if after < entry.header.zxid && entry.header.zxid <= through {
                        visit(entry);
                    }
                };
                let read = match piece {
                    Piece::Block(segment, block) => self.read(segment, block, &mut within),
                    Piece::Gap(gap) => Err(Error::Damaged(gap)),
                };
                match read {
                    Err(Error::Damaged(gap)) if gap.after >= through => {}
                    read => read?,
                }
            }
        }
        Ok(())
    }

    /// The last transaction of a segment that has this time or an earlier one.
    fn last_at(&self, at: usize, time: WallMs) -> Result<Option<Point>, Error> {
        let is_candidate = |block: &&Block| block.earliest() <= time && block.first() <= self.source.through;
        for block in self.index(at)?.blocks.iter().rev().filter(is_candidate) {
            let mut found = None;
            self.read(self.segments[at].id, block, &mut |Entry { header, .. }| {
                found = (header.time <= time).then_some((header.zxid, header.time)).or(found);
            })?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The last transaction after `after` that has this time or an earlier one. With it comes a sentence if an earlier
    /// transaction has a later time, or if later ones cannot be read.
    pub fn at_time(&self, time: WallMs, after: Zxid) -> Result<(Option<Point>, Option<String>), Error> {
        let mut doubt = None;
        for at in self.covering(after, self.source.through).rev() {
            let found = self.last_at(at, time)?.filter(|(zxid, _)| *zxid > after);
            let last = found.map_or(after, |(zxid, _)| zxid);
            for gap in self.gaps(at)?.into_iter().filter(|gap| last < gap.through) {
                if gap.after <= last {
                    return Err(Error::Damaged(gap));
                }
                if mark("a gap may hide the same time") {
                    doubt = Some(format!("The {gap}. If a clock went back there, this time may have occurred again."));
                }
            }
            if found.is_some() {
                let doubts = self.jump_before(at, last, time)?.into_iter().chain(doubt);
                return Ok((found, doubts.reduce(|one, other| format!("{one} {other}"))));
            }
        }
        Ok((None, doubt))
    }

    fn jump_before(&self, at: usize, zxid: Zxid, time: WallMs) -> Result<Option<String>, Error> {
        let later = WallMs(time.0.saturating_add(JUMP_MS));
        let mut found =
            self.segments[..at].iter().find(|it| it.front.time > Some(later)).map(|it| it.front.after.next());
        for at in at.saturating_sub(1)..=at {
            let blocks = &self.index(at)?.blocks;
            let Some(block) = blocks.iter().find(|block| block.first() < zxid && block.latest() > later) else {
                continue;
            };
            // Damage here hides a warning, not the answer.
            let _ = self.read(self.segments[at].id, block, &mut |Entry { header, .. }| {
                found = found.or((header.zxid < zxid && header.time > later).then_some(header.zxid));
            });
        }
        Ok(found.map(|first| {
            format!(
                "A clock went back, so this time occurred twice: once before zxid {first}, and again at {zxid}, which is shown. \
                 Name a zxid to be exact."
            )
        }))
    }

    /// The last transaction after `after`, up to `zxid`.
    pub fn at_zxid(&self, zxid: Zxid, after: Zxid) -> Result<Option<Point>, Error> {
        for at in self.covering(after, zxid).rev() {
            let mut found = None;
            let read = match self.pieces(at, after, zxid, None)?.pop() {
                Some(Piece::Block(segment, block)) => self.read(segment, block, &mut |Entry { header, .. }| {
                    found = (header.zxid <= zxid).then_some((header.zxid, header.time)).or(found);
                }),
                Some(Piece::Gap(gap)) => Err(Error::Damaged(gap)),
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
