//! The names of the parents that clients list, ready for the wire. Listings and pages are copied from here.
//!
//! The first listing of a parent sorts its children (`sorting`) into pieces (`sorted`). From then on a create or a
//! delete only notes its name, and the next listing edits the pieces (`parent`). Shards share them (`exchange`). So a
//! parent that nobody lists costs neither time nor memory, and no write pays for the number of its siblings.

mod exchange;
mod parent;
mod sorted;
mod sorting;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use exchange::NameExchange;
use hashbrown::HashTable;
use parent::{ListedParent, Names};
use ringkeeper_wire::base::{HashSecret, Instant, KeyedHash, Zxid, path};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
pub use sorted::{NamePiece, SortedNames};
use sorting::Sorting;

use crate::tree::{Node, Tree};

/// Names that nobody has listed for so long are dropped.
const IDLE_MS: u64 = 600_000;
/// The same for unfinished names. A sorting keeps old versions of znodes alive.
const ABANDONED_MS: u64 = 5_000;
/// Names that were listed within this time do not give way to another listing. Where more parents are listed in turn
/// than fit, each would otherwise be sorted every time.
const BUSY_MS: u64 = 60_000;
const EXPIRED_AT_ONCE: usize = 256;

type ParentPath = Arc<[u8]>;

/// The bound of one call's work, and the work done. The unit is the sorting of one short name.
pub struct Slice {
    names: usize,
    pub spent: usize,
}

impl Slice {
    const BYTES: usize = 512 << 10;

    pub fn of(names: usize) -> Slice {
        Slice { names, spent: 0 }
    }

    fn cost_of(name: &[u8]) -> usize {
        1 + name.len() / 128
    }

    /// Tests have short slices, and so get many pieces from few names.
    fn piece_bytes(&self) -> usize {
        (2 * self.names.min(4096)).max(16)
    }
}

/// What a request may do if a parent's names are not kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Nothing: the request has begun them before, so they were dropped for lack of memory.
    Continue,
    /// Begin them in memory that is free, or that idle parents have.
    Spare,
    /// Begin them, and drop other parents' names if need be.
    Evict,
}

pub enum Listed<'a> {
    Ready(&'a SortedNames),
    /// The caller asks again in a later slice.
    Unfinished,
    /// The parent has fewer than `children_min` children.
    Few,
    NoRoom,
}

/// Lives on: every shard core.
pub struct Listings {
    /// Fewer children are listed straight from the tree.
    pub children_min: usize,
    hash: KeyedHash,
    /// Never iterated, so its order has no effect.
    parents: HashTable<ListedParent>,
    by_expiry: BTreeSet<(Instant, ParentPath)>,
    /// Pieces count in each shard that has them.
    memory: usize,
    memory_max: usize,
    exchange: Option<NameExchange>,
    /// Counts the changes that no pzxid shows: a replaced tree, or a create at which Apache's counter is full.
    generation: u64,
}

impl Listings {
    pub fn new(secret: HashSecret, memory_max: usize) -> Listings {
        let (hash, parents, by_expiry) = (KeyedHash::new(secret), HashTable::new(), BTreeSet::new());
        Listings { children_min: 16, hash, parents, by_expiry, memory: 0, memory_max, exchange: None, generation: 0 }
    }

    /// All users of the exchange must get the same changes and the same trees.
    pub fn share_through(&mut self, exchange: NameExchange) {
        self.exchange = Some(exchange);
    }

    #[inline]
    pub fn are_many(&self, children: usize) -> bool {
        children >= self.children_min
    }

    #[inline]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// The znode `child` was created or deleted at `zxid`. `pzxid`: that of its parent afterwards.
    #[inline]
    pub fn on_changed(&mut self, child: &[u8], exists: bool, zxid: Zxid, pzxid: Zxid) {
        if pzxid != zxid {
            self.generation += 1;
        }
        if !self.parents.is_empty() {
            self.note(child, exists, pzxid);
        }
    }

    fn note(&mut self, child: &[u8], exists: bool, pzxid: Zxid) {
        let Some(path) = path::parent_of_bytes(child) else { return };
        let Some(listed) = self.parents.find_mut(self.hash.of_bytes(path), |it| *it.path == *path) else { return };
        self.memory += listed.note(&child[path.len() + usize::from(path != b"/")..], exists, (self.generation, pzxid));
        if listed.is_outdated() {
            self.remove(path);
        }
    }

    pub fn on_tree_replaced(&mut self, is_equal: bool) {
        self.generation += 1;
        while !is_equal && self.drop_first(Instant(u64::MAX)) {}
    }

    /// Drops idle parents, and then the oldest ones until the others fit into `memory_max`.
    pub fn trim(&mut self, memory_max: usize, now: Instant) {
        self.memory_max = memory_max;
        (0..EXPIRED_AT_ONCE).all(|_| self.drop_first(now));
        self.make_room(0, Instant(u64::MAX));
    }

    /// The length of the parent's names on the wire, as of their last listing.
    pub fn wire_bytes(&self, parent: &Node<'_>) -> Option<usize> {
        match &self.find(parent.znode().path_bytes())?.names {
            Names::Sorted(names) => Some(names.wire_bytes()),
            Names::Sorting(_) => None,
        }
    }

    /// The present children of `parent`, if one slice of work is enough to have them.
    pub fn get(&mut self, tree: &Tree, parent: &Node<'_>, claim: Claim, slice: &mut Slice, now: Instant) -> Listed<'_> {
        if !self.are_many(parent.num_children()) {
            return Listed::Few;
        }
        let path = parent.znode().path_bytes();
        if self.find(path).is_none() && !self.begin(tree, parent, claim, slice, now) {
            return Listed::NoRoom;
        }
        let listed = self.parents.find_mut(self.hash.of_bytes(path), |it| *it.path == *path).expect("found or begun");
        if listed.current().is_none() {
            self.memory -= listed.memory();
            let version = (self.generation, parent.pzxid());
            if let Some((theirs, names)) = self.exchange.as_ref().and_then(|it| it.get(path, listed.version..=version))
            {
                listed.adopt(theirs, names);
            }
            listed.advance(slice);
            if let Some(names) =
                self.exchange.as_ref().and_then(|it| it.offer(&listed.path, version, listed.current()?))
            {
                listed.adopt(version, names);
            }
            self.memory += listed.memory();
        }
        // In whole seconds, so that a busy parent seldom moves in the set.
        let second = Instant(now.0 - now.0 % 1_000_000);
        let expires = second.plus_ms(if listed.current().is_some() { IDLE_MS } else { ABANDONED_MS });
        if listed.expires != expires {
            self.by_expiry.remove(&(std::mem::replace(&mut listed.expires, expires), listed.path.clone()));
            self.by_expiry.insert((expires, listed.path.clone()));
        }
        if self.memory > self.memory_max {
            let (own, fits_alone) = ((expires, listed.path.clone()), listed.memory() <= self.memory_max);
            self.by_expiry.remove(&own);
            match fits_alone && self.make_room(0, Instant(u64::MAX)) {
                true => _ = self.by_expiry.insert(own),
                false => self.remove(path),
            }
        }
        match self.find(path).map(ListedParent::current) {
            Some(Some(names)) => Listed::Ready(names),
            Some(None) => Listed::Unfinished,
            None => Listed::NoRoom,
        }
    }

    fn find(&self, path: &[u8]) -> Option<&ListedParent> {
        self.parents.find(self.hash.of_bytes(path), |it| *it.path == *path)
    }

    /// Returns whether the parent is kept now.
    fn begin(&mut self, tree: &Tree, parent: &Node<'_>, claim: Claim, slice: &mut Slice, now: Instant) -> bool {
        let victims = match claim {
            Claim::Continue => return false,
            Claim::Spare => now.plus_ms(IDLE_MS - BUSY_MS),
            Claim::Evict => Instant(u64::MAX),
        };
        let (count, name_bytes) = (parent.num_children(), tree.children(parent).take(8).map(str::len).min());
        let estimate = sorted::memory_of(count, count * (LENGTH_BYTES + name_bytes.unwrap_or(0)));
        if estimate > self.memory_max || !self.make_room(estimate, victims) {
            return false;
        }
        let (path, version) = (parent.znode().path_bytes(), (self.generation, parent.pzxid()));
        let names = match self.exchange.as_ref().and_then(|it| it.get(path, version..=version)) {
            Some((_, names)) => Names::Sorted(names),
            None => Names::Sorting(Box::new(Sorting::begin(tree, parent, slice))),
        };
        let listed = ListedParent::new(path.into(), names, version);
        self.memory += listed.memory();
        self.parents.insert_unique(self.hash.of_bytes(path), listed, |it| self.hash.of_bytes(&it.path));
        true
    }

    /// Drops parents that expire by `latest` until `more` bytes fit. Returns whether they fit.
    fn make_room(&mut self, more: usize, latest: Instant) -> bool {
        while self.memory + more > self.memory_max {
            // Requests wait for the unfinished ones.
            let mut victims = self.by_expiry.iter().take_while(|(expires, _)| *expires <= latest);
            match victims.find(|(_, path)| self.find(path).is_some_and(|it| !it.is_awaited())).cloned() {
                Some((_, path)) => self.remove(&path),
                None if more == 0 && self.drop_first(latest) => {}
                None => return false,
            }
        }
        true
    }

    fn drop_first(&mut self, latest: Instant) -> bool {
        let first = self.by_expiry.first().filter(|(expires, _)| *expires <= latest).cloned();
        first.map(|(_, path)| self.remove(&path)).is_some()
    }

    #[cold]
    fn remove(&mut self, path: &[u8]) {
        if let Ok(entry) = self.parents.find_entry(self.hash.of_bytes(path), |it| *it.path == *path) {
            let (listed, _) = entry.remove();
            self.memory -= listed.memory();
            self.by_expiry.remove(&(listed.expires, listed.path));
        }
        self.exchange.iter().for_each(|exchange| exchange.forget_if_unused(path));
    }
}
