//! Visits the changes of a subtree from newest to oldest, for the search of `ringkeeper undo`.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use ringkeeper_wire::base::{SessionId, Zxid};
use ringkeeper_wire::codec::txn::{CreateKind, Entry, Txn};

use crate::answers::{Change, Op, ZxidSpan};
use crate::bounds::is_within;
use crate::error::Error;
use crate::index::Key;
use crate::timeline::{BlockOrGap, Timeline};
use crate::writes::each_write;

/// Only its creation shows that a deleted znode was ephemeral. The search for the creation covers this many changes.
const DELAYED_MAX: usize = 20_000;

/// A change that the walk has visited.
pub(super) struct Visited {
    pub change: Change,
    pub op: Op,
    pub path_hash: u64,
    /// The change creates or deletes an ephemeral znode.
    pub is_ephemeral: bool,
}

impl Visited {
    /// Returns `None` for a change that no client asked for, such as the removal of an empty container.
    fn of(change: Change) -> Option<Visited> {
        Some(Visited {
            op: Op::parse(&change.op).filter(|_| change.session != SessionId::NONE)?,
            path_hash: BuildHasherDefault::<DefaultHasher>::default().hash_one(&change.path),
            is_ephemeral: false,
            change,
        })
    }
}

/// A queue that delays changes, newest in front. A deletion does not say whether its znode was ephemeral. So the
/// deletion waits here, with all older changes behind it, until the walk reaches the znode's creation or gives up.
#[derive(Default)]
struct DelayQueue {
    delayed: VecDeque<Visited>,
    /// Also the position of `delayed[0]` in the walk.
    released_count: usize,
    /// The deletions whose creation has not been seen yet: the path's hash, and the deletion's position in the walk.
    unmatched_deletions: BTreeMap<u64, usize>,
}

impl DelayQueue {
    fn push(&mut self, visited: Visited) {
        if visited.op == Op::Delete {
            self.unmatched_deletions.insert(visited.path_hash, self.released_count + self.delayed.len());
        } else if visited.op == Op::Create
            && let Some(position) = self.unmatched_deletions.remove(&visited.path_hash)
        {
            self.delayed[position - self.released_count].is_ephemeral = visited.is_ephemeral;
        }
        self.delayed.push_back(visited);
    }

    /// Releases the newest change, unless it is a deletion whose creation may still be found.
    fn pop(&mut self) -> Option<Visited> {
        let newest = self.delayed.front()?;
        if self.unmatched_deletions.get(&newest.path_hash) == Some(&self.released_count) {
            if self.delayed.len() < DELAYED_MAX {
                return None;
            }
            self.unmatched_deletions.remove(&newest.path_hash);
        }
        self.released_count += 1;
        self.delayed.pop_front()
    }
}

pub(super) struct Walk<'a> {
    pub timeline: &'a Timeline<'a>,
    pub path: &'a str,
    /// The oldest state in the history. The walk stops there.
    pub oldest_zxid: Zxid,
    /// The unreadable ranges of the journal that the walk has passed.
    pub gaps: Vec<ZxidSpan>,
}

impl Walk<'_> {
    /// Calls `visit` with each change, newest first, until it returns false. Skips the creations and deletions of
    /// ephemeral znodes.
    pub(super) fn visit_newest_first(&mut self, visit: &mut dyn FnMut(Visited) -> bool) -> Result<(), Error> {
        let mut visit = |visited: Visited| visited.is_ephemeral || visit(visited);
        let (timeline, keys, mut queue) = (self.timeline, Key::subtree(self.path), DelayQueue::default());
        let through = timeline.source.through;
        for segment_index in timeline.segments_covering(self.oldest_zxid, through).rev() {
            for piece in
                timeline.blocks_and_gaps(segment_index, self.oldest_zxid, through, keys.as_deref())?.into_iter().rev()
            {
                for visited in self.read(piece)?.into_iter().rev() {
                    queue.push(visited);
                    if !std::iter::from_fn(|| queue.pop()).all(&mut visit) {
                        return Ok(());
                    }
                }
            }
        }
        queue.delayed.into_iter().all(visit);
        Ok(())
    }

    /// Returns the subtree's changes in one block of the journal, except those that `ringkeeper.historyForget` hides.
    /// An unreadable range is added to `gaps`.
    fn read(&mut self, piece: BlockOrGap<'_>) -> Result<Vec<Visited>, Error> {
        let (source, mut found) = (self.timeline.source, Vec::new());
        let zxid_range = ZxidSpan { after: self.oldest_zxid, through: source.through };
        let read = match piece {
            BlockOrGap::Gap(gap) => Err(Error::Damaged(gap)),
            BlockOrGap::Block(segment, block) => {
                self.timeline.read(segment, block, &mut |Entry { header, txn, .. }| {
                    each_write(txn, &mut |write| {
                        if is_within(write.path, self.path)
                            && !source.bounds.forgets(write.path)
                            && zxid_range.contains(header.zxid)
                        {
                            let is_ephemeral = matches!(
                                write.txn,
                                Txn::Create { kind: CreateKind::Plain { ephemeral: true, .. }, .. }
                            );
                            found.extend(Visited::of(write.change(header)).map(|it| Visited { is_ephemeral, ..it }));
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
        Ok(found)
    }
}
