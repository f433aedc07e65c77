//! The sorted names of the children of large znodes, for as long as clients page through them.
//!
//! The tree keeps children in the order of their creation, so that writes pay nothing for pages. An index is built in
//! slices from one moment of the tree, follows every change from that moment on, and is freed in slices, too.

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::ops::Bound;

use ringkeeper_state::tree::{Listing, Node, Tree};
use ringkeeper_wire::base::{Instant, path};

/// The memory of a name beside its bytes: its place in the set, and the allocator's share.
pub const NAME_BYTES: usize = 48;

/// An index that no page has used for so long is dropped.
const IDLE_MS: u64 = 60_000;

type Names = BTreeSet<Box<str>>;

#[derive(Default)]
pub struct NameIndexes {
    /// By the parent's path.
    all: BTreeMap<Box<str>, NameIndex>,
    dropped: Vec<btree_set::IntoIter<Box<str>>>,
    /// The memory of `all`, in bytes.
    bytes: usize,
}

pub struct NameIndex {
    names: Names,
    /// The names that are still to be added, and those among them that have gone since.
    rest: Option<(Listing, Names)>,
    bytes: usize,
    used: Instant,
}

impl NameIndex {
    pub fn is_whole(&self) -> bool {
        self.rest.is_none()
    }

    pub fn behind<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.names.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).map(|name| &**name)
    }
}

fn add(names: &mut Names, name: &str) -> usize {
    usize::from(names.insert(name.into())) * (NAME_BYTES + name.len())
}

impl NameIndexes {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, parent: &str) -> Option<&NameIndex> {
        self.all.get(parent)
    }

    /// Begins the index of this znode, or adds up to `count` names to it. Returns how many were looked at.
    pub fn build(&mut self, tree: &Tree, parent: &Node<'_>, count: usize, now: Instant) -> usize {
        let index = self.all.entry(parent.path().into()).or_insert_with(|| {
            let rest = Some((tree.list_children(parent), Names::new()));
            NameIndex { names: Names::new(), rest, bytes: 0, used: now }
        });
        index.used = now;
        let Some((listing, gone)) = &mut index.rest else { return 0 };
        let (mut seen, mut bytes) = (0, 0);
        let has_more = listing.next(count, |name| {
            seen += 1;
            if !gone.contains(name) {
                bytes += add(&mut index.names, name);
            }
        });
        let freed = index.rest.take_if(|_| !has_more).map_or(0, |(_, gone)| {
            let bytes = gone.iter().map(|name| NAME_BYTES + name.len()).sum();
            self.dropped.push(gone.into_iter());
            bytes
        });
        (index.bytes, self.bytes) = (index.bytes + bytes - freed, self.bytes + bytes - freed);
        seen
    }

    pub fn on_inserted(&mut self, child: &str) {
        let Some((index, name)) = index_of(&mut self.all, child) else { return };
        let bytes = add(&mut index.names, name);
        (index.bytes, self.bytes) = (index.bytes + bytes, self.bytes + bytes);
    }

    pub fn on_removed(&mut self, child: &str) {
        self.remove(child);
        let Some((index, name)) = index_of(&mut self.all, child) else { return };
        let freed = usize::from(index.names.remove(name)) * (NAME_BYTES + name.len());
        let bytes = index.rest.as_mut().map_or(0, |(_, gone)| add(gone, name));
        (index.bytes, self.bytes) = (index.bytes + bytes - freed, self.bytes + bytes - freed);
    }

    fn remove(&mut self, parent: &str) {
        let Some(index) = self.all.remove(parent) else { return };
        self.bytes -= index.bytes;
        self.dropped.extend([index.names].into_iter().chain(index.rest.map(|(_, gone)| gone)).map(Names::into_iter));
    }

    /// Drops the index that was used longest ago, if `may_go` says so of that time.
    pub fn drop_oldest(&mut self, may_go: impl Fn(Instant) -> bool) -> bool {
        let oldest = self.all.iter().min_by_key(|(_, index)| index.used).filter(|(_, index)| may_go(index.used));
        oldest.map(|(parent, _)| parent.clone()).map(|parent| self.remove(&parent)).is_some()
    }

    /// Drops idle indexes, and frees up to `count` names.
    pub fn tidy(&mut self, mut count: usize, now: Instant) {
        while self.drop_oldest(|used| now.millis_since(used) > IDLE_MS) {}
        while let Some(names) = self.dropped.last_mut().filter(|_| count > 0) {
            count -= names.take(count).count();
            self.dropped.pop_if(|names| names.len() == 0);
        }
    }

    #[cfg(test)]
    pub fn garbage_count(&self) -> usize {
        self.dropped.iter().map(ExactSizeIterator::len).sum()
    }

    #[inline]
    pub fn has_garbage(&self) -> bool {
        !self.dropped.is_empty()
    }
}

/// The index of the znode's parent, and the znode's name.
fn index_of<'a, 'p>(
    all: &'a mut BTreeMap<Box<str>, NameIndex>,
    child: &'p str,
) -> Option<(&'a mut NameIndex, &'p str)> {
    Some((all.get_mut(path::parent(child)?)?, child.rsplit_once('/')?.1))
}
