//! A hash index from a path to its *slot*, which is a position in the caller's array. The tree and the watch table use
//! it. It stores no paths, so the caller compares the path of each candidate slot.
//!
//! In a large tree, every access to a znode is a cache miss. So each entry holds 32 bits of the hash next to the slot.
//! A lookup then reads one cache line and only the right znode, and resizing reads no znodes.
//!
//! The entries are sorted by those bits (an ordered hash table, Amble and Knuth 1974). A search for a missing path ends
//! early, and deletion needs no tombstones. Resizing is one sequential pass, so a table can afford to grow in small
//! steps.
//!
//! The index consists of many small tables, so that no single resize blocks a core for long.

use std::hint::black_box;

use ringkeeper_wire::base::{HashSecret, KeyedHash};

/// No slot.
pub(crate) const NIL: u32 = u32::MAX;

/// The number of tables. The low bits of a hash select the table.
const TABLE_COUNT: usize = 256;

/// A path's hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PathHash(u64);

impl PathHash {
    #[inline]
    fn table_index(self) -> usize {
        self.0 as usize % TABLE_COUNT
    }

    #[inline]
    fn entry(self, slot: u32) -> Entry {
        Entry(self.0 & !u64::from(u32::MAX) | u64::from(slot))
    }
}

/// The upper half of a path's hash, and its slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Entry(u64);

impl Entry {
    /// Above every other entry, because no slot is [`NIL`].
    const FREE: Entry = Entry(u64::MAX);

    #[inline]
    fn slot(self) -> u32 {
        self.0 as u32
    }
}

/// A table with linear probing, whose entries are in ascending order. An entry's *home* is the position that its hash
/// maps to. Each entry is at or after its home, with no free position in between.
#[derive(Clone, Default)]
struct Table {
    /// The array of entries. It is a little longer than `home_count`, because probing does not wrap around.
    cells: Vec<Entry>,
    /// The number of positions that hashes map to.
    home_count: u32,
    len: u32,
}

impl Table {
    /// The overflow area at the end grows by this many positions at a time.
    const OVERFLOW_STEP: usize = 8;

    /// The number of homes that `len` entries need at the maximum load factor of 4/5.
    fn homes_for(len: usize) -> usize {
        len + len.div_ceil(4)
    }

    /// Scales the 32 hash bits to `0..home_count`. Unlike a remainder, this keeps the order of the hashes.
    #[inline]
    fn home(&self, entry: Entry) -> usize {
        (((entry.0 >> 32) * u64::from(self.home_count)) >> 32) as usize
    }

    /// The position of `entry`, or the position at which it would be inserted.
    #[inline]
    fn position_of(&self, entry: Entry) -> usize {
        let mut at = self.home(entry);
        while self.cells.get(at).is_some_and(|other| *other < entry) {
            at += 1;
        }
        at
    }

    /// The slots whose paths may have this hash.
    #[inline]
    fn candidates(&self, hash: PathHash) -> impl Iterator<Item = u32> {
        // Entries with the same hash bits are adjacent, and lie between the lowest (0) and highest (`NIL`) slot number.
        let following = self.cells.get(self.position_of(hash.entry(0))..).unwrap_or_default();
        following.iter().take_while(move |entry| **entry < hash.entry(NIL)).map(|entry| entry.slot())
    }

    #[inline]
    fn insert(&mut self, mut entry: Entry) {
        self.len += 1;
        if Table::homes_for(self.len as usize) > self.home_count as usize {
            let home_count = self.home_count as usize;
            self.resize(home_count + (home_count / 4).max(Table::OVERFLOW_STEP));
        }
        let at = self.position_of(entry);
        // Shift the following entries one position up, as far as the first free position.
        for cell in &mut self.cells[at..] {
            entry = std::mem::replace(cell, entry);
            if entry == Entry::FREE {
                return;
            }
        }
        self.overflow(entry);
    }

    #[cold]
    fn overflow(&mut self, entry: Entry) {
        self.cells.reserve_exact(Table::OVERFLOW_STEP);
        self.cells.push(entry);
        self.cells.extend([Entry::FREE; Table::OVERFLOW_STEP - 1]);
    }

    fn remove(&mut self, entry: Entry) {
        let mut at = self.position_of(entry);
        assert!(self.cells.get(at) == Some(&entry), "a slot in use is in the index");
        // Close the hole: shift the following entries down, but never to a position before their home.
        while let Some(&next) = self.cells.get(at + 1).filter(|next| **next != Entry::FREE && self.home(**next) <= at) {
            self.cells[at] = next;
            at += 1;
        }
        self.cells[at] = Entry::FREE;
        self.len -= 1;
    }

    #[cold]
    fn resize(&mut self, home_count: usize) {
        let old = std::mem::replace(&mut self.cells, vec![Entry::FREE; home_count + Table::OVERFLOW_STEP]);
        self.home_count = u32::try_from(home_count).expect("a table has a small part of all slots");
        let mut next = 0;
        for entry in old.into_iter().filter(|entry| *entry != Entry::FREE) {
            next = next.max(self.home(entry));
            match self.cells.get_mut(next) {
                Some(cell) => *cell = entry,
                None => self.overflow(entry),
            }
            next += 1;
        }
    }

    fn reserve(&mut self, additional: usize) {
        let home_count = Table::homes_for(self.len as usize + additional);
        if home_count > self.home_count as usize {
            self.resize(home_count);
        }
    }
}

#[derive(Clone)]
pub(crate) struct Names {
    hash: KeyedHash,
    tables: Box<[Table; TABLE_COUNT]>,
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

impl Names {
    pub(crate) fn new(secret: HashSecret) -> Names {
        Names { hash: KeyedHash::new(secret), tables: Box::new(std::array::from_fn(|_| Table::default())) }
    }

    #[inline]
    pub(crate) fn hash(&self, path: &[u8]) -> PathHash {
        PathHash(self.hash.of_bytes(path))
    }

    /// The slots whose paths may have this hash.
    #[inline]
    pub(crate) fn candidates(&self, hash: PathHash) -> impl Iterator<Item = u32> {
        self.tables[hash.table_index()].candidates(hash)
    }

    /// Builds the index in bulk. `hashes` belong to slots 1, 2, and so on. Reserves capacity for `additional` further
    /// paths. Each table is sized and filled before the next, so the writes stay in the CPU cache.
    ///
    /// On a duplicate path, returns its slot as the error.
    pub(crate) fn fill<'a>(
        &mut self,
        path_of: impl Fn(u32) -> &'a [u8],
        hashes: &[PathHash],
        additional: usize,
    ) -> Result<(), u32> {
        let mut counts = [0; TABLE_COUNT];
        hashes.iter().for_each(|hash| counts[hash.table_index()] += 1);
        let mut by_table = counts.map(Vec::with_capacity);
        (1..).zip(hashes).for_each(|(slot, hash)| by_table[hash.table_index()].push(hash.entry(slot)));
        for (table, entries) in self.tables.iter_mut().zip(by_table) {
            // With an eighth to spare, so that not all tables grow at the first creations.
            table.reserve(entries.len() + (entries.len() / 8).max(additional.div_ceil(TABLE_COUNT)));
            for entry in entries {
                if table.candidates(PathHash(entry.0)).any(|other| path_of(other) == path_of(entry.slot())) {
                    return Err(entry.slot());
                }
                table.insert(entry);
            }
        }
        Ok(())
    }

    /// Memory taken, in bytes.
    #[cfg(test)]
    pub(crate) fn memory(&self) -> usize {
        self.tables.iter().map(|table| size_of_val(table) + table.cells.capacity() * size_of::<Entry>()).sum()
    }

    /// Loads the home of this hash into the CPU cache, with the next few entries, which [`Names::insert`] may move.
    #[inline]
    pub(crate) fn prefetch(&self, hash: PathHash) {
        let table = &self.tables[hash.table_index()];
        if let Some([first, .., last]) = table.cells.get(table.home(hash.entry(0))..).and_then(<[_]>::first_chunk::<6>)
        {
            black_box(first.0 ^ last.0);
        }
    }

    /// The first slot whose path may have this hash. No znode is read for it.
    #[inline]
    pub(crate) fn guess(&self, hash: PathHash) -> Option<u32> {
        self.candidates(hash).next()
    }

    /// Adds the path of `slot`, which must be new.
    #[inline]
    pub(crate) fn insert(&mut self, hash: PathHash, slot: u32) {
        self.tables[hash.table_index()].insert(hash.entry(slot));
    }

    /// Reserves capacity for `additional` paths, so that few tables resize while they are inserted.
    pub(crate) fn reserve(&mut self, additional: usize) {
        self.tables.iter_mut().for_each(|table| table.reserve(additional.div_ceil(TABLE_COUNT)));
    }

    /// Shrinks the tables that have more spare capacity than normal growth would give them.
    pub(crate) fn trim(&mut self) {
        for table in self.tables.iter_mut() {
            // Applied twice: once for the load factor, and once for a growth step, which also adds a quarter.
            let home_count = Table::homes_for(Table::homes_for(table.len as usize));
            if table.home_count as usize > home_count + Table::OVERFLOW_STEP {
                table.resize(home_count);
            }
        }
    }

    pub(crate) fn remove(&mut self, hash: PathHash, slot: u32) {
        self.tables[hash.table_index()].remove(hash.entry(slot));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ringkeeper_wire::base::SplitMix64;

    use super::*;

    fn slots_of(model: &BTreeSet<Entry>, hash: PathHash) -> Vec<u32> {
        model.range(hash.entry(0)..hash.entry(NIL)).map(|entry| entry.slot()).collect()
    }

    /// Uses hashes that are uniform, that often collide, and that all map to the first or the last position.
    #[test]
    fn a_table_has_what_a_set_has() {
        for (seed, (fixed, free)) in
            [(0, !0), (0, 0xf0f << 52), (0, 7 << 32), (!0 << 35, 7 << 32)].into_iter().enumerate()
        {
            let (mut rng, mut table, mut model) = (SplitMix64(seed as u64), Table::default(), BTreeSet::new());
            for slot in 0..6_000 {
                let hash = PathHash(fixed | rng.next_u64() & free);
                let victim = model.range(hash.entry(0)..).next().copied();
                match victim.filter(|_| rng.chance(if slot < 3_000 { 300 } else { 700 })) {
                    Some(entry) => {
                        table.remove(entry);
                        model.remove(&entry);
                    }
                    None => {
                        table.insert(hash.entry(slot));
                        model.insert(hash.entry(slot));
                    }
                }
                if slot % 500 == 0 {
                    table.resize(Table::homes_for(model.len()) + rng.below(50) as usize);
                }
                assert_eq!(table.candidates(hash).collect::<Vec<_>>(), slots_of(&model, hash));
                if slot % 100 == 0 {
                    assert!(table.cells.iter().filter(|entry| **entry != Entry::FREE).eq(&model));
                    assert!(model.iter().all(|entry| table.cells[table.position_of(*entry)] == *entry));
                }
            }
        }
    }

    #[test]
    fn a_name_takes_at_most_thirteen_bytes_at_any_size() {
        let mut names = Names::new(HashSecret(1));
        for slot in 1..400_000u32 {
            names.insert(names.hash(&slot.to_be_bytes()), slot);
            if slot >= 100_000 && slot % 10_000 == 0 {
                assert!(names.memory() <= 13 * slot as usize, "{} bytes for {slot}", names.memory());
            }
        }
    }
}
