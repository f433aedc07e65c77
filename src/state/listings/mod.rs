//! A cache of sorted, wire-encoded child names for znodes with many children. Replies to getChildren and paginated
//! listings are built from it.
//!
//! - The first listing of a parent sorts its children (`sorting.rs`) into small pieces (`sorted.rs`). The work is split
//!   into bounded [`Slice`]s, and the shard serves other clients between them.
//! - A later create or delete only records the name. The next listing applies these changes (`parent.rs`).
//! - Shards share the pieces (`exchange.rs`).
//!
//! So a parent that is never listed costs nothing, and the cost of a write does not depend on the number of siblings.
//!
//! Each use of an entry renews its expiry time. When memory is short, entries are evicted in order of expiry, so the
//! least recently used go first. Entries that a request is waiting for go last.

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

/// A complete entry expires this long after its last use.
const SORTED_EXPIRY_MS: u64 = 600_000;
/// An unfinished entry expires sooner, because a sort in progress keeps old versions of znodes in memory.
const UNFINISHED_EXPIRY_MS: u64 = 5_000;
/// [`Claim::Spare`] does not evict entries that were used within this time. Otherwise, clients that cycle through more
/// parents than fit would cause a new sort for every listing.
const RECENT_USE_MS: u64 = 60_000;
const EXPIRED_PER_TRIM_MAX: usize = 256;

type ParentPath = Arc<[u8]>;

/// The work limit of one call, and the work done. One unit is the cost of sorting one short name.
pub struct Slice {
    budget: usize,
    pub spent: usize,
}

impl Slice {
    /// The most bytes of names that one call sorts.
    const BYTES: usize = 512 << 10;

    pub fn of(budget: usize) -> Slice {
        Slice { budget, spent: 0 }
    }

    fn cost_of(name: &[u8]) -> usize {
        1 + name.len() / 128
    }

    /// The size of a piece in bytes: 8 KiB with the server's slices of 4096 names. Tests use shorter slices, and so get
    /// many pieces from few names.
    fn piece_bytes(&self) -> usize {
        (2 * self.budget.min(4096)).max(16)
    }
}

/// How a request may obtain memory if its parent is not in the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Claim {
    /// Create no entry. The request is continuing after [`Listed::Unfinished`]. If its entry was evicted meanwhile, it
    /// gets [`Listed::NoRoom`], and does not start to sort again.
    Continue,
    /// Use free memory, or evict entries that were not used recently.
    Spare,
    /// Also evict recently used entries, if necessary.
    Evict,
}

pub enum Listed<'a> {
    Ready(&'a SortedNames),
    /// More work is needed. The caller must call again with a new slice.
    Unfinished,
    /// The parent has fewer than `children_min` children.
    Few,
    /// The names do not fit into the cache.
    NoRoom,
}

/// The cache of one shard.
pub struct Listings {
    /// Parents with fewer children are not cached. They are listed directly from the tree.
    pub children_min: usize,
    hash: KeyedHash,
    /// The entries. The table is never iterated, so its order cannot affect determinism.
    parents: HashTable<ListedParent>,
    /// The expiry time and path of each entry in `parents`.
    by_expiry: BTreeSet<(Instant, ParentPath)>,
    /// The memory of all entries. Shared pieces count in every shard that holds them.
    memory: usize,
    memory_max: usize,
    /// Where the shards publish their sorted names for each other. `None` if this shard does not share.
    exchange: Option<NameExchange>,
    /// A version of a parent's children is the pair (generation, pzxid). The pzxid alone misses two kinds of change: a
    /// replaced tree, and a create after Apache's cversion counter has overflowed. Each raises this counter instead.
    generation: u64,
}

impl Listings {
    pub fn new(secret: HashSecret, memory_max: usize) -> Listings {
        let (hash, parents, by_expiry) = (KeyedHash::new(secret), HashTable::new(), BTreeSet::new());
        Listings {
            children_min: ringkeeper_wire::base::limits::CACHED_CHILDREN_MIN,
            hash,
            parents,
            by_expiry,
            memory: 0,
            memory_max,
            exchange: None,
            generation: 0,
        }
    }

    /// Starts sharing names with other shards. All of them must see the same sequence of changes and trees.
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

    /// Records that `child` was created (`exists`) or deleted at `zxid`. `pzxid` is the parent's pzxid after the
    /// change.
    #[inline]
    pub fn on_changed(&mut self, child: &[u8], exists: bool, zxid: Zxid, pzxid: Zxid) {
        if pzxid != zxid {
            self.generation += 1;
        }
        if !self.parents.is_empty() {
            self.queue_change(child, exists, pzxid);
        }
    }

    /// Queues the change in the parent's entry, if there is one. Drops the entry once sorting again would be cheaper.
    fn queue_change(&mut self, child: &[u8], exists: bool, pzxid: Zxid) {
        let Some(path) = path::parent_of_bytes(child) else { return };
        let Some(listed) = self.parents.find_mut(self.hash.of_bytes(path), |it| *it.path == *path) else { return };
        self.memory +=
            listed.queue_change(&child[path.len() + usize::from(path != b"/")..], exists, (self.generation, pzxid));
        if listed.is_cheaper_to_resort() {
            self.remove(path);
        }
    }

    /// Empties the cache, unless the new tree has the same content as the old tree.
    pub fn on_tree_replaced(&mut self, is_equal: bool) {
        self.generation += 1;
        while !is_equal && self.evict_first(Instant(u64::MAX)) {}
    }

    /// Removes expired entries, and then evicts entries until the cache fits into `memory_max`.
    pub fn trim(&mut self, memory_max: usize, now: Instant) {
        self.memory_max = memory_max;
        (0..EXPIRED_PER_TRIM_MAX).all(|_| self.evict_first(now));
        self.evict_until_fits(0, Instant(u64::MAX));
    }

    /// The length of the parent's names on the wire, as of their last listing.
    pub fn wire_bytes(&self, parent: &Node<'_>) -> Option<usize> {
        match &self.find(parent.znode().path_bytes())?.names {
            Names::Sorted(names) => Some(names.wire_bytes()),
            Names::Sorting(_) => None,
        }
    }

    /// Returns the current child names of `parent`, after doing at most one slice of work to bring them up to date.
    pub fn get(&mut self, tree: &Tree, parent: &Node<'_>, claim: Claim, slice: &mut Slice, now: Instant) -> Listed<'_> {
        if !self.are_many(parent.num_children()) {
            return Listed::Few;
        }
        let path = parent.znode().path_bytes();
        if self.find(path).is_none() && !self.create_entry(tree, parent, claim, slice, now) {
            return Listed::NoRoom;
        }
        let listed = self.parents.find_mut(self.hash.of_bytes(path), |it| *it.path == *path).expect("found or begun");
        // The entry is outdated. Adopt another shard's newer names if possible, catch up, and publish the result.
        if listed.current().is_none() {
            self.memory -= listed.memory();
            let version = (self.generation, parent.pzxid());
            if let Some((shared_version, names)) =
                self.exchange.as_ref().and_then(|it| it.get(path, listed.version..=version))
            {
                listed.adopt(shared_version, names);
            }
            listed.advance(slice);
            if let Some(names) =
                self.exchange.as_ref().and_then(|it| it.publish(&listed.path, version, listed.current()?))
            {
                listed.adopt(version, names);
            }
            self.memory += listed.memory();
        }
        // Renew the expiry. Rounding to seconds keeps a busy entry from moving in `by_expiry` at every call.
        let second = Instant(now.0 - now.0 % 1_000_000);
        let expires = second.plus_ms(if listed.current().is_some() { SORTED_EXPIRY_MS } else { UNFINISHED_EXPIRY_MS });
        if listed.expires != expires {
            self.by_expiry.remove(&(std::mem::replace(&mut listed.expires, expires), listed.path.clone()));
            self.by_expiry.insert((expires, listed.path.clone()));
        }
        // The entry may have grown. Evict others, with this entry taken out of `by_expiry` to protect it. If it still
        // does not fit, remove it.
        if self.memory > self.memory_max {
            let (expiry_key, fits_alone) = ((expires, listed.path.clone()), listed.memory() <= self.memory_max);
            self.by_expiry.remove(&expiry_key);
            match fits_alone && self.evict_until_fits(0, Instant(u64::MAX)) {
                true => _ = self.by_expiry.insert(expiry_key),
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

    /// Creates the entry for `parent`, if `claim` can obtain enough memory. Returns whether it did.
    fn create_entry(&mut self, tree: &Tree, parent: &Node<'_>, claim: Claim, slice: &mut Slice, now: Instant) -> bool {
        let latest_expiry = match claim {
            Claim::Continue => return false,
            // An entry that expires by this time was last used at least `RECENT_USE_MS` ago.
            Claim::Spare => now.plus_ms(SORTED_EXPIRY_MS - RECENT_USE_MS),
            Claim::Evict => Instant(u64::MAX),
        };
        // Estimate the memory as if all names were as short as the shortest of the first eight.
        let (count, name_bytes) = (parent.num_children(), tree.children(parent).take(8).map(str::len).min());
        let estimate = sorted::memory_of(count, count * (LENGTH_BYTES + name_bytes.unwrap_or(0)));
        if estimate > self.memory_max || !self.evict_until_fits(estimate, latest_expiry) {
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

    /// Evicts entries that expire by `latest` until `additional` bytes fit. Returns whether they fit.
    fn evict_until_fits(&mut self, additional: usize, latest: Instant) -> bool {
        while self.memory + additional > self.memory_max {
            // An entry that a request waits for is evicted only to get back under the limit, never for a new entry.
            let mut victims = self.by_expiry.iter().take_while(|(expires, _)| *expires <= latest);
            match victims.find(|(_, path)| self.find(path).is_some_and(|it| !it.is_awaited())).cloned() {
                Some((_, path)) => self.remove(&path),
                None if additional == 0 && self.evict_first(latest) => {}
                None => return false,
            }
        }
        true
    }

    /// Removes the entry that expires first, if it expires by `latest`. Returns whether it removed an entry.
    fn evict_first(&mut self, latest: Instant) -> bool {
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
