//! From a path to its slot: hash tables of slot numbers, the paths themselves being the payloads'.
//!
//! In a large tree every look at a znode waits for memory. So an entry has 32 bits of its path's hash beside the slot:
//! a search reads one cache line and then only the right znode, and a table grows without reading any. The entries of a
//! table are sorted by those bits (an ordered hash table, Amble and Knuth 1974). That ends a search for a missing path
//! early, needs no tombstones, and makes growing one pass from front to back, cheap enough to be done in small steps.
//!
//! There are many small tables instead of one, so that no step stops a core for long. The table of watches finds its
//! paths in the same way.

use std::hint::black_box;

use ringkeeper_wire::base::{HashSecret, KeyedHash};

/// No slot.
pub const NIL: u32 = u32::MAX;

const PARTS: usize = 256;

/// A path's hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PathHash(u64);

impl PathHash {
    #[inline]
    fn part(self) -> usize {
        self.0 as usize % PARTS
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

/// The entries ascend, with free places between them. Each lies at its home or behind it, with no free place between.
#[derive(Clone, Default)]
struct Table {
    /// A little longer than `homes`, for those that are pushed over the end.
    places: Vec<Entry>,
    homes: u32,
    len: u32,
}

impl Table {
    /// Places beyond the homes are added so many at a time.
    const OVERFLOW: usize = 8;

    /// The homes with which a table of `len` entries is full, at four fifths.
    fn homes_for(len: usize) -> usize {
        len + len.div_ceil(4)
    }

    #[inline]
    fn home(&self, entry: Entry) -> usize {
        (((entry.0 >> 32) * u64::from(self.homes)) >> 32) as usize
    }

    /// The place of `entry`, or of the first one above it, or the free one at which a search for it ends.
    #[inline]
    fn place_of(&self, entry: Entry) -> usize {
        let mut at = self.home(entry);
        while self.places.get(at).is_some_and(|other| *other < entry) {
            at += 1;
        }
        at
    }

    /// The slots whose paths may have this hash.
    #[inline]
    fn candidates(&self, hash: PathHash) -> impl Iterator<Item = u32> {
        let behind = self.places.get(self.place_of(hash.entry(0))..).unwrap_or_default();
        behind.iter().take_while(move |entry| **entry < hash.entry(NIL)).map(|entry| entry.slot())
    }

    #[inline]
    fn insert(&mut self, mut entry: Entry) {
        self.len += 1;
        if Table::homes_for(self.len as usize) > self.homes as usize {
            let homes = self.homes as usize;
            self.resize(homes + (homes / 4).max(Table::OVERFLOW));
        }
        let at = self.place_of(entry);
        for place in &mut self.places[at..] {
            entry = std::mem::replace(place, entry);
            if entry == Entry::FREE {
                return;
            }
        }
        self.overflow(entry);
    }

    #[cold]
    fn overflow(&mut self, entry: Entry) {
        self.places.reserve_exact(Table::OVERFLOW);
        self.places.push(entry);
        self.places.extend([Entry::FREE; Table::OVERFLOW - 1]);
    }

    fn remove(&mut self, entry: Entry) {
        let mut at = self.place_of(entry);
        assert!(self.places.get(at) == Some(&entry), "a slot in use is named");
        while let Some(&next) = self.places.get(at + 1).filter(|next| **next != Entry::FREE && self.home(**next) <= at)
        {
            self.places[at] = next;
            at += 1;
        }
        self.places[at] = Entry::FREE;
        self.len -= 1;
    }

    #[cold]
    fn resize(&mut self, homes: usize) {
        let old = std::mem::replace(&mut self.places, vec![Entry::FREE; homes + Table::OVERFLOW]);
        self.homes = u32::try_from(homes).expect("a table has a small part of all slots");
        let mut next = 0;
        for entry in old.into_iter().filter(|entry| *entry != Entry::FREE) {
            next = next.max(self.home(entry));
            match self.places.get_mut(next) {
                Some(place) => *place = entry,
                None => self.overflow(entry),
            }
            next += 1;
        }
    }

    fn reserve(&mut self, more: usize) {
        let homes = Table::homes_for(self.len as usize + more);
        if homes > self.homes as usize {
            self.resize(homes);
        }
    }
}

#[derive(Clone)]
pub(crate) struct Names {
    hash: KeyedHash,
    parts: Box<[Table; PARTS]>,
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Names").finish_non_exhaustive()
    }
}

impl Names {
    pub fn new(secret: HashSecret) -> Names {
        Names { hash: KeyedHash::new(secret), parts: Box::new(std::array::from_fn(|_| Table::default())) }
    }

    #[inline]
    pub fn hash(&self, path: &[u8]) -> PathHash {
        PathHash(self.hash.of_bytes(path))
    }

    /// The slots whose paths may have this hash.
    #[inline]
    pub fn candidates(&self, hash: PathHash) -> impl Iterator<Item = u32> {
        self.parts[hash.part()].candidates(hash)
    }

    /// Builds the tables for the slots from 1 on, whose paths have these hashes, with room for `more`. Each table gets
    /// its final size at once and is filled before the next, so the writes stay in the cache.
    ///
    /// Errors: the slot of a path that is there twice.
    pub fn fill<'a>(&mut self, path_of: impl Fn(u32) -> &'a [u8], hashes: &[PathHash], more: usize) -> Result<(), u32> {
        let mut counts = [0; PARTS];
        hashes.iter().for_each(|hash| counts[hash.part()] += 1);
        let mut by_part = counts.map(Vec::with_capacity);
        (1..).zip(hashes).for_each(|(slot, hash)| by_part[hash.part()].push(hash.entry(slot)));
        for (part, entries) in self.parts.iter_mut().zip(by_part) {
            // With an eighth to spare, so that not all tables grow at the first creations.
            part.reserve(entries.len() + (entries.len() / 8).max(more.div_ceil(PARTS)));
            for entry in entries {
                if part.candidates(PathHash(entry.0)).any(|other| path_of(other) == path_of(entry.slot())) {
                    return Err(entry.slot());
                }
                part.insert(entry);
            }
        }
        Ok(())
    }

    /// Memory taken, in bytes.
    pub fn memory(&self) -> usize {
        self.parts.iter().map(|part| size_of_val(part) + part.places.capacity() * size_of::<Entry>()).sum()
    }

    /// Fetches the place where a search for this hash begins, and the next few, which [`Names::insert`] may move.
    #[inline]
    pub fn prefetch(&self, hash: PathHash) {
        let part = &self.parts[hash.part()];
        if let Some([first, .., last]) = part.places.get(part.home(hash.entry(0))..).and_then(<[_]>::first_chunk::<6>) {
            black_box(first.0 ^ last.0);
        }
    }

    /// The first slot whose path may have this hash. No znode is read for it.
    #[inline]
    pub fn guess(&self, hash: PathHash) -> Option<u32> {
        self.candidates(hash).next()
    }

    /// Adds the path of `slot`, which must be new.
    #[inline]
    pub fn insert(&mut self, hash: PathHash, slot: u32) {
        self.parts[hash.part()].insert(hash.entry(slot));
    }

    /// Makes room for `more` paths, so that hardly a table grows on the way there.
    pub fn reserve(&mut self, more: usize) {
        self.parts.iter_mut().for_each(|part| part.reserve(more.div_ceil(PARTS)));
    }

    /// Gives back the room in tables that are larger than growing would have made them.
    pub fn trim(&mut self) {
        for part in self.parts.iter_mut() {
            let homes = Table::homes_for(Table::homes_for(part.len as usize));
            if part.homes as usize > homes + Table::OVERFLOW {
                part.resize(homes);
            }
        }
    }

    pub fn remove(&mut self, hash: PathHash, slot: u32) {
        self.parts[hash.part()].remove(hash.entry(slot));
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

    /// With hashes that are spread, that are often equal, and that all want the first or the last place.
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
                    assert!(table.places.iter().filter(|entry| **entry != Entry::FREE).eq(&model));
                    assert!(model.iter().all(|entry| table.places[table.place_of(*entry)] == *entry));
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
