//! What a running server does for its history: it tells the purge what to spare, and looks after the indexes.

use ringkeeper_state::journal::{SegmentId, Spared};
use ringkeeper_state::snapshot;
use ringkeeper_wire::base::{WallMs, Zxid};

use crate::error::Error;
use crate::files::{Files, Folder};
use crate::timeline::Timeline;
use crate::{Source, index};

/// The history has about so many snapshots. It grows and shrinks by the distance between two of them.
const STEPS: u64 = 4;

struct Candidate {
    zxid: Zxid,
    time: WallMs,
    bytes: u64,
    /// Of the segments from this snapshot on.
    journal_bytes: u64,
}

impl Source<'_> {
    /// The snapshots that the history needs, with the journal behind them. The newest `retained` stay anyway, so they
    /// do not count against the bound.
    pub fn spared(&self, retained: usize) -> Result<Spared, Error> {
        let timeline = Timeline::survey(self)?;
        let mut all = Vec::from_iter(timeline.snapshots.iter().filter_map(|zxid| timeline.candidate(*zxid)));
        let seen = timeline.snapshots.last().copied().unwrap_or(Zxid(-1));
        all.iter_mut().rev().take(retained).for_each(|candidate| candidate.bytes = 0);
        let oldest = all.iter().rposition(|candidate| candidate.time <= self.bounds.horizon(self.now));
        all.drain(..oldest.unwrap_or(0));
        all.retain(|candidate| candidate.journal_bytes.saturating_add(candidate.bytes) <= self.bounds.bytes);
        all.dedup_by(|newer, older| {
            newer.time.0.abs_diff(older.time.0) < self.bounds.age_ms / STEPS
                && older.journal_bytes - newer.journal_bytes < self.bounds.bytes / STEPS
        });
        let fits = |from: &usize| {
            all[*from].journal_bytes + all[*from..].iter().map(|it| it.bytes).sum::<u64>() <= self.bounds.bytes
        };
        let from = (0..all.len()).find(fits).unwrap_or(all.len());
        Ok(Spared { snapshots: all[from..].iter().map(|candidate| candidate.zxid).collect(), seen })
    }

    /// Indexes the newest closed segment that has no index and at least `bytes_min` bytes, and that `is_wanted`. Returns
    /// it.
    pub fn index_one(
        &self,
        bytes_min: u64,
        mut is_wanted: impl FnMut(SegmentId) -> bool,
    ) -> Result<Option<SegmentId>, Error> {
        let timeline = Timeline::survey(self)?;
        let closed = &timeline.segments[..timeline.segments.len().saturating_sub(1)];
        let due = closed.iter().rposition(|it| it.index.get().is_none() && it.bytes >= bytes_min && is_wanted(it.id));
        due.map(|at| timeline.index(at).map(|_| closed[at].id)).transpose()
    }

    /// The oldest state that is shown.
    pub fn start(&self) -> Result<(Zxid, WallMs), Error> {
        Ok(Timeline::survey(self)?.start()?.0)
    }

    /// The time of [`Source::start`], without the indexing that its zxid may take.
    pub fn start_time(&self) -> Option<WallMs> {
        Timeline::survey(self).ok().filter(|_| self.bounds.is_on())?.start_time()
    }

    /// Deletes the indexes of segments that are gone, or beyond the bounds.
    pub fn drop_old_indexes(&self) -> Result<(), Error> {
        let names = indexes(self.files);
        if !names.is_empty() {
            let oldest = Timeline::survey(self)?.segments.first().map(|segment| index::file_name(segment.id));
            names
                .iter()
                .filter(|name| oldest.as_ref().is_none_or(|it| *name < it))
                .for_each(|it| self.files.remove(Folder::History, it));
        }
        Ok(())
    }
}

impl Timeline<'_> {
    fn candidate(&self, zxid: Zxid) -> Option<Candidate> {
        let bytes = self.source.files.open(Folder::Snapshots, &snapshot::file_name(zxid)).ok()?.length().ok()?;
        let first = self.segments.partition_point(|segment| segment.front.after < zxid).saturating_sub(1);
        // The open segment is there anyway.
        let journal_bytes = self.segments[first..].iter().rev().skip(1).map(|segment| segment.bytes).sum();
        Some(Candidate {
            zxid,
            time: self.head(zxid).filter(|head| head.floor == self.source.floor)?.wall,
            bytes,
            journal_bytes,
        })
    }
}

fn indexes(files: &dyn Files) -> Vec<String> {
    let mut names = files.names(Folder::History).unwrap_or_default();
    names.retain(|name| name.starts_with(index::PREFIX));
    names
}

/// For a disk that is short of room, or a history that is switched off.
pub fn drop_indexes(files: &dyn Files) {
    indexes(files).iter().for_each(|name| files.remove(Folder::History, name));
}
