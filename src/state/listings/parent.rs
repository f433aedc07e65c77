//! One entry in the cache of child names. It holds a parent's sorted names as of some version, and a queue of the
//! creates and deletes since then. The next listing applies the queue.

use std::collections::VecDeque;
use std::sync::Arc;

use ringkeeper_wire::base::Instant;

use super::exchange::Version;
use super::sorting::Sorting;
use super::{ParentPath, Slice, SortedNames};

/// The memory overhead of an entry, without its path and names.
const PARENT_BYTES: usize = 512;
/// The memory overhead of a queued change, without its name.
const CHANGE_BYTES: usize = 96;
/// Applying one change costs about as much as sorting this many names.
const CHANGE_COST: usize = 4;
/// A change is skipped if the same name changes again within this many changes. Many children are short-lived.
const LOOK_AHEAD: usize = 8;

pub(super) enum Names {
    Sorting(Box<Sorting>),
    Sorted(Arc<SortedNames>),
}

struct NameChange {
    name: Box<[u8]>,
    /// True for a create, false for a delete.
    exists: bool,
    /// The version of the parent's children after this change.
    version: Version,
}

pub(super) struct ListedParent {
    pub path: ParentPath,
    pub names: Names,
    /// The version of `names`. All later changes are in `changes`.
    pub version: Version,
    changes: VecDeque<NameChange>,
    /// The memory of `changes`.
    change_bytes: usize,
    /// How many changes were still queued when [`ListedParent::advance`] last ran out of budget. `None` if it finished.
    /// So `Some` means that a request is waiting for this entry.
    backlog: Option<usize>,
    /// When the cache drops this entry, unless it is used again.
    pub expires: Instant,
}

impl ListedParent {
    pub(super) fn new(path: ParentPath, names: Names, version: Version) -> ListedParent {
        let changes = VecDeque::new();
        ListedParent { path, names, version, changes, change_bytes: 0, backlog: None, expires: Instant(0) }
    }

    pub(super) fn memory(&self) -> usize {
        let names = match &self.names {
            Names::Sorting(sorting) => sorting.memory,
            Names::Sorted(names) => names.memory(),
        };
        PARENT_BYTES + self.path.len() + names + self.change_bytes
    }

    /// The names, if they are sorted and up to date.
    pub(super) fn current(&self) -> Option<&Arc<SortedNames>> {
        match &self.names {
            Names::Sorted(names) if self.changes.is_empty() => Some(names),
            _ => None,
        }
    }

    /// Queues a change, and returns its memory.
    #[inline]
    pub(super) fn queue_change(&mut self, name: &[u8], exists: bool, version: Version) -> usize {
        self.changes.push_back(NameChange { name: name.into(), exists, version });
        self.change_bytes += CHANGE_BYTES + name.len();
        CHANGE_BYTES + name.len()
    }

    /// Whether to drop this entry, because sorting again would be cheaper than applying the queue. That is assumed at
    /// about one queued change for every two names. An entry that a request waits for is kept.
    #[inline]
    pub(super) fn is_cheaper_to_resort(&self) -> bool {
        matches!(&self.names, Names::Sorted(names) if self.changes.len() > LOOK_AHEAD + names.count() / 2)
            && !self.is_awaited()
    }

    #[inline]
    pub(super) fn is_awaited(&self) -> bool {
        self.backlog.is_some()
    }

    /// Replaces the names by another shard's, which must not be older than `self.version`.
    pub(super) fn adopt(&mut self, version: Version, names: Arc<SortedNames>) {
        (self.version, self.names) = (version, Names::Sorted(names));
        while let Some(change) = self.changes.pop_front_if(|change| change.version <= version) {
            self.change_bytes -= CHANGE_BYTES + change.name.len();
        }
    }

    /// Sorts names or applies queued changes, until the work budget `slice` is used up.
    pub(super) fn advance(&mut self, slice: &mut Slice) {
        match &mut self.names {
            Names::Sorting(sorting) => {
                if let Some(names) = sorting.advance(slice) {
                    self.names = Names::Sorted(Arc::new(names));
                }
            }
            Names::Sorted(names) => {
                // Writers may add changes faster than one budget can apply them, and the listing would never finish. So
                // work is free until the queue is back at the length that the last call left (`previous_backlog`).
                let (previous_backlog, end) =
                    (self.backlog.unwrap_or(usize::MAX), slice.spent.saturating_add(slice.budget));
                while slice.spent < end
                    && let Some(NameChange { name, exists, version }) = self.changes.pop_front()
                {
                    (self.version, self.change_bytes) = (version, self.change_bytes - CHANGE_BYTES - name.len());
                    if self.changes.len() < previous_backlog {
                        slice.spent += CHANGE_COST * Slice::cost_of(&name);
                    }
                    match exists {
                        _ if self.changes.iter().take(LOOK_AHEAD).any(|later| later.name == name) => {}
                        true => Arc::make_mut(names).insert(&name),
                        false => Arc::make_mut(names).remove(&name),
                    }
                }
            }
        }
        self.backlog = self.current().is_none().then_some(self.changes.len());
        if self.backlog.is_none() {
            // The queue is empty. Free its capacity.
            self.changes = VecDeque::new();
        }
    }
}
