//! The last accident at a path: what `ringkeeper undo` takes back if no moment is named.
//!
//! It is the newest deletion at or below the path, or a newer value or ACL of the path itself. Locks that are given up,
//! and the values of a znode that is written all the time, are ordinary work.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{SessionId, WallMs, Zxid};
use ringkeeper_wire::codec::txn::{CreateKind, Entry, Txn};

use crate::Source;
use crate::access::{AccessFilter, Asker};
use crate::answers::{Accident, Change, Known, LastAccident, Stretch};
use crate::bounds::is_within;
use crate::error::{Error, Start};
use crate::index::Key;
use crate::timeline::{Piece, Timeline};
use crate::undo::upwards;
use crate::writes::each_write;

/// Deletions of one session that are closer than this belong together, as in the console.
const PAUSE_MS: i64 = 10_000;
/// A znode that is written so often within that time is busy.
const BUSY_WRITES: usize = 10;

/// Only its creation shows that a deleted znode was ephemeral. It is looked for so far back, for so many deletions.
const LOOK_BACK_MS: i64 = 600_000;
const CANDIDATES_MAX: usize = 1000;

struct Search<'a> {
    timeline: &'a Timeline<'a>,
    path: &'a str,
    from: Zxid,
    gaps: Vec<Stretch>,
}

impl Search<'_> {
    /// Shows the changes up to `through`, newest first, each with whether it creates an ephemeral, while `goes_on`.
    fn walk_back(&mut self, through: Zxid, goes_on: &mut dyn FnMut(Change, bool) -> bool) -> Result<(), Error> {
        let (timeline, keys, asked) = (self.timeline, Key::subtree(self.path), Stretch { after: self.from, through });
        for at in timeline.covering(self.from, through).rev() {
            for piece in timeline.pieces(at, self.from, through, keys.as_deref())?.into_iter().rev() {
                let mut found = Vec::new();
                let read = match piece {
                    Piece::Gap(gap) => Err(Error::Damaged(gap)),
                    Piece::Block(segment, block) => {
                        timeline.read(segment, block, &mut |Entry { header, txn, .. }| {
                            each_write(txn, &mut |write| {
                                let is_shown =
                                    is_within(write.path, self.path) && !timeline.source.bounds.forgets(write.path);
                                if is_shown && asked.contains(header.zxid) {
                                    let is_ephemeral = matches!(
                                        write.txn,
                                        Txn::Create { kind: CreateKind::Plain { ephemeral: true, .. }, .. }
                                    );
                                    found.push((write.change(header), is_ephemeral));
                                }
                            });
                        })
                    }
                };
                match read {
                    Err(Error::Damaged(gap)) if self.gaps.contains(&(&gap).into()) => {}
                    Err(Error::Damaged(gap)) => self.gaps.push((&gap).into()),
                    read => read?,
                }
                if !found.into_iter().rev().all(|(change, is_ephemeral)| goes_on(change, is_ephemeral)) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn newest(&mut self, only_deletions: bool) -> Result<Option<Change>, Error> {
        // The candidates in the order in which they are met, and those that still may have been ephemeral.
        let (mut candidates, mut doubted) = (BTreeMap::<u64, Change>::new(), BTreeMap::new());
        let (path, mut number) = (self.path, 0);
        self.walk_back(self.timeline.source.through, &mut |change, is_ephemeral| {
            let time = change.time;
            number += 1;
            match &*change.op {
                "delete" if change.session != SessionId::NONE => {
                    doubted.insert(change.path.clone(), number);
                    candidates.insert(number, change);
                }
                "setData" | "setACL" if change.path == path && !only_deletions => _ = candidates.insert(number, change),
                "create" => _ = doubted.remove(&change.path).filter(|_| is_ephemeral).map(|it| candidates.remove(&it)),
                _ => {}
            }
            candidates.first_key_value().is_none_or(|(number, newest)| {
                let is_near = newest.time.0.saturating_sub(time.0) < LOOK_BACK_MS && candidates.len() < CANDIDATES_MAX;
                doubted.get(&newest.path) == Some(number) && is_near
            })
        })?;
        Ok(candidates.into_values().next())
    }

    fn is_busy(&mut self, last: &Change) -> Result<bool, Error> {
        let mut count = 0;
        self.walk_back(last.zxid, &mut |change, _| {
            let is_near = last.time.0.saturating_sub(change.time.0) <= PAUSE_MS;
            count += usize::from(is_near && change.path == last.path);
            is_near && count < BUSY_WRITES
        })?;
        Ok(count >= BUSY_WRITES)
    }

    /// Most clients delete a subtree znode by znode. `is_all`: nothing happened before the history's beginning.
    fn ending_with(&mut self, last: Change, is_all: bool) -> Result<Accident, Error> {
        let (mut first, mut top, mut changes, mut deleted_before) = ((last.zxid, last.time), &*last.path, 0, 0);
        // The change that shows where the deletions begin.
        let mut before = Some(last.zxid).filter(|_| last.op != "delete");
        if before.is_none() {
            self.walk_back(last.zxid, &mut |change, _| {
                let is_earlier_life = change.op == "create"
                    && change.zxid < first.0
                    && is_within(&change.path, top)
                    && (change.session == last.session || change.path == top);
                if first.1.0.saturating_sub(change.time.0) > PAUSE_MS || is_earlier_life {
                    before = Some(change.zxid);
                } else if change.op == "delete" && change.session == last.session {
                    top = upwards(top).find(|it| is_within(&change.path, it)).unwrap_or("/");
                    (first, changes, deleted_before) = ((change.zxid, change.time), changes + 1, 0);
                } else {
                    deleted_before += usize::from(change.op == "delete");
                }
                before.is_none()
            })?;
        }
        let gap = self.gaps.iter().map(|gap| gap.through).filter(|end| *end < last.zxid).max();
        let is_cut = match gap.or(Some(self.from).filter(|_| !is_all)).filter(|end| before <= Some(*end)) {
            Some(end) => !self.was_reached_by(end, WallMs(first.1.0.saturating_sub(PAUSE_MS))),
            None => false,
        };
        Ok(Accident { first: first.0, top: top.to_owned(), changes: changes.max(1), deleted_before, is_cut, last })
    }

    /// Whether the state `zxid` was reached by this time.
    fn was_reached_by(&self, zxid: Zxid, time: WallMs) -> bool {
        self.timeline.head(zxid).is_some_and(|head| head.wall <= time)
            || self.timeline.at_time(time, zxid).is_ok_and(|(found, _)| found.is_some())
    }
}

impl Source<'_> {
    /// `asker`: `None` sees all.
    pub fn last_accident(
        &self,
        path: &str,
        only_deletions: bool,
        asker: Option<&dyn Asker>,
    ) -> Result<LastAccident, Error> {
        let timeline = self.timeline_for(path)?;
        let (from, why) = timeline.start()?;
        let mut search = Search { timeline: &timeline, path, from: from.0, gaps: Vec::new() };
        let mut last = search.newest(only_deletions)?;
        if let Some(write) = last.as_ref().filter(|it| it.op == "setData")
            && search.is_busy(write)?
        {
            last = search.newest(true)?.or(last);
        }
        let mut shown = Vec::from_iter(last.clone());
        asker.map_or(Ok(()), |asker| AccessFilter { timeline: &timeline, asker }.hide_changes(&mut shown, path))?;
        if shown.is_empty() && last.is_some() {
            return Err(Error::Hidden(path.to_owned()));
        }
        self.name_writers(&mut shown);
        let accident = shown.pop().map(|last| search.ending_with(last, why == Start::Created)).transpose()?;
        Ok(LastAccident { accident, known: Known { from: Some(from), caveats: Vec::new(), gaps: search.gaps } })
    }
}
