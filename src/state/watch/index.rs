//! A hash table of places in a vector, made of many small ones. A table that is full visits all its entries: one table of two
//! million watches would stop its core for half a second.

use hashbrown::HashTable;

const PARTS: usize = 256;

/// Never iterated, so its order has no effect.
#[derive(Debug)]
pub struct Index(Box<[HashTable<u32>; PARTS]>);

/// From bits that the table itself does not use first.
fn part(hash: u64) -> usize {
    (hash >> 40) as usize % PARTS
}

impl Index {
    pub fn new() -> Index {
        Index(Box::new([const { HashTable::new() }; PARTS]))
    }

    pub fn find(&self, hash: u64, is_it: impl Fn(&u32) -> bool) -> Option<u32> {
        self.0[part(hash)].find(hash, is_it).copied()
    }

    pub fn insert(&mut self, place: u32, hash_of: impl Fn(&u32) -> u64) {
        let hash = hash_of(&place);
        self.0[part(hash)].insert_unique(hash, place, hash_of);
    }

    pub fn remove(&mut self, hash: u64, place: u32) {
        if let Ok(entry) = self.0[part(hash)].find_entry(hash, |other| *other == place) {
            entry.remove();
        }
    }
}
