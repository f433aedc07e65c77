//! Stores each distinct ACL list once, under an id, because most znodes share a few lists (parity ZN-69, disk formats
//! 3.4).
//!
//! The ids are local to a server. The replica's tree counts the znodes that use each list. A shard's tree keeps no
//! counts, and is notified when a list is added or removed.

use std::collections::BTreeMap;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Place;
use ringkeeper_wire::base::{Acl, AclList, HashSecret, Id, KeyedHash, open_acl};

use super::weight;
use super::znode::AclId;

#[derive(Clone, Debug)]
pub(super) struct InternedAcl {
    pub list: AclList,
    /// The number of znodes with this list.
    pub ref_count: u64,
}

#[derive(Clone)]
pub(super) struct AclTable {
    entries: BTreeMap<AclId, InternedAcl>,
    hash: KeyedHash,
    /// The reverse index, which finds the id of a list.
    ids: HashTable<AclId>,
    /// Where the search for an unused id starts.
    next: u32,
    /// The list `world:anyone` with all permissions. It has the fixed id `AclId::OPEN`, and is not in `entries`.
    open: AclList,
    /// A list that allows nothing. It stands in for an unknown id, which a fuzzy snapshot can contain (disk formats 4).
    deny_all: AclList,
    /// The memory of all lists.
    bytes: u64,
    /// The length of all lists in a snapshot.
    stored_bytes: u64,
}

/// The length in Apache's format: id and count (12 bytes), and for each entry permissions and two lengths (12 bytes)
/// plus the texts.
fn stored_bytes(list: &[Acl]) -> u64 {
    12 + list.iter().map(|it| (12 + it.id.scheme.len() + it.id.id.len()) as u64).sum::<u64>()
}

impl AclTable {
    pub(super) fn new(secret: HashSecret) -> AclTable {
        AclTable {
            entries: BTreeMap::new(),
            hash: KeyedHash::new(secret),
            ids: HashTable::new(),
            next: 1,
            open: open_acl(),
            deny_all: [Acl { perms: 0, id: Id::new("world", "anyone") }].into(),
            bytes: 0,
            stored_bytes: 0,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub(super) fn list_count(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(super) fn list(&self, id: AclId) -> &AclList {
        if id == AclId::OPEN {
            return &self.open;
        }
        self.entries.get(&id).map_or(&self.deny_all, |entry| &entry.list)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (AclId, &AclList)> {
        self.entries.iter().map(|(id, entry)| (*id, &entry.list))
    }

    pub(super) fn entry(&self, id: AclId) -> Option<&InternedAcl> {
        self.entries.get(&id)
    }

    /// The id of a list that is in the table, or is open to everybody. An empty list means open.
    pub(super) fn id_of(&self, list: &[Acl]) -> Option<AclId> {
        if list.is_empty() || std::ptr::eq(list, &ringkeeper_wire::base::OPEN_ACL) || *list == *self.open {
            return Some(AclId::OPEN);
        }
        self.ids.find(self.hash.of(list), |id| *self.entries[id].list == *list).copied()
    }

    pub(super) fn fresh_id(&self) -> AclId {
        let mut id = self.next;
        while id == AclId::OPEN.0 || self.entries.contains_key(&AclId(id)) {
            id = id.wrapping_add(1);
        }
        AclId(id)
    }

    /// Sets the counter that [`AclTable::fresh_id`] starts from; returns the one before.
    pub(super) fn set_next(&mut self, next: u32) -> u32 {
        std::mem::replace(&mut self.next, next)
    }

    pub(super) fn next(&self) -> u32 {
        self.next
    }

    /// Reserves an id, so that it is not assigned to a new list. A znode from a fuzzy snapshot may use an id that the
    /// table lacks, and must not get an unrelated list through it.
    pub(super) fn reserve_id(&mut self, id: AclId) {
        self.next = self.next.max(id.0.wrapping_add(1));
    }

    /// Inserts or replaces the entry for `id`. `None` removes it.
    pub(super) fn set(&mut self, id: AclId, entry: Option<InternedAcl>) {
        match entry {
            Some(entry) => {
                if self.entries.get(&id).is_some_and(|before| before.list != entry.list) {
                    self.set(id, None);
                }
                let list = entry.list.clone();
                if self.entries.insert(id, entry).is_none() {
                    self.bytes += weight::of_list(&list);
                    self.stored_bytes += stored_bytes(&list);
                }
                let list_of = |id: &AclId| &self.entries[id].list;
                let hash = |id: &AclId| self.hash.of(&**list_of(id));
                match self.ids.entry(self.hash.of(&*list), |other| *list_of(other) == list, hash) {
                    Place::Occupied(mut place) => *place.get_mut() = id,
                    Place::Vacant(place) => _ = place.insert(id),
                }
            }
            None => {
                if let Some(entry) = self.entries.remove(&id) {
                    self.bytes -= weight::of_list(&entry.list);
                    self.stored_bytes -= stored_bytes(&entry.list);
                    // In an imported table, two ids may have the same list. Keep the index entry if it points to the
                    // other id.
                    if let Ok(place) = self.ids.find_entry(self.hash.of(&*entry.list), |other| *other == id) {
                        place.remove();
                    }
                }
            }
        }
    }

    /// Changes the number of a list's users. Returns the new number; `None` for an unknown id.
    pub(super) fn add_refs(&mut self, id: AclId, delta: i64) -> Option<u64> {
        let entry = self.entries.get_mut(&id)?;
        entry.ref_count = entry.ref_count.saturating_add_signed(delta);
        Some(entry.ref_count)
    }

    pub(super) fn remove_unused(&mut self) {
        let unused: Vec<AclId> = self.entries.iter().filter(|(_, e)| e.ref_count == 0).map(|(id, _)| *id).collect();
        for id in unused {
            self.set(id, None);
        }
    }
}
