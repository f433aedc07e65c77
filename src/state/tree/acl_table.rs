//! Interned ACL lists: most znodes share a handful (parity ZN-69, disk formats 3.4).
//!
//! Each server has its own ids. The replica's tree counts how many znodes use a list; a shard's copy is told when a
//! list comes and goes.

use std::collections::BTreeMap;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry as Place;
use ringkeeper_wire::base::{Acl, AclList, HashSecret, Id, KeyedHash, open_acl};

use super::weight;
use super::znode::AclId;

#[derive(Clone, Debug)]
pub(super) struct InternedAcl {
    pub list: AclList,
    pub users: u64,
}

#[derive(Clone)]
pub(super) struct AclTable {
    entries: BTreeMap<AclId, InternedAcl>,
    hash: KeyedHash,
    /// The ids by their lists.
    ids: HashTable<AclId>,
    next: u32,
    open: AclList,
    /// The list of a znode whose id is not in the table (in a fuzzy snapshot, disk formats 4): nothing is allowed.
    sealed: AclList,
    /// The memory of all lists.
    bytes: u64,
    /// The length of all lists in a snapshot.
    stored_bytes: u64,
}

fn stored_bytes(list: &[Acl]) -> u64 {
    12 + list.iter().map(|it| (12 + it.id.scheme.len() + it.id.id.len()) as u64).sum::<u64>()
}

impl AclTable {
    pub fn new(secret: HashSecret) -> AclTable {
        AclTable {
            entries: BTreeMap::new(),
            hash: KeyedHash::new(secret),
            ids: HashTable::new(),
            next: 1,
            open: open_acl(),
            sealed: [Acl { perms: 0, id: Id::new("world", "anyone") }].into(),
            bytes: 0,
            stored_bytes: 0,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub fn list_count(&self) -> u64 {
        self.entries.len() as u64
    }

    pub fn list(&self, id: AclId) -> &AclList {
        if id == AclId::OPEN {
            return &self.open;
        }
        self.entries.get(&id).map_or(&self.sealed, |entry| &entry.list)
    }

    pub fn iter(&self) -> impl Iterator<Item = (AclId, &AclList)> {
        self.entries.iter().map(|(id, entry)| (*id, &entry.list))
    }

    pub fn entry(&self, id: AclId) -> Option<&InternedAcl> {
        self.entries.get(&id)
    }

    /// The id of a list that is in the table, or is open to everybody. An empty list means open.
    pub fn id_of(&self, list: &[Acl]) -> Option<AclId> {
        if list.is_empty() || std::ptr::eq(list, &ringkeeper_wire::base::OPEN_ACL) || *list == *self.open {
            return Some(AclId::OPEN);
        }
        self.ids.find(self.hash.of(list), |id| *self.entries[id].list == *list).copied()
    }

    /// A new id.
    pub fn fresh_id(&self) -> AclId {
        let mut id = self.next;
        while id == AclId::OPEN.0 || self.entries.contains_key(&AclId(id)) {
            id = id.wrapping_add(1);
        }
        AclId(id)
    }

    /// Sets the counter that [`AclTable::fresh_id`] starts from; returns the one before.
    pub fn set_next(&mut self, next: u32) -> u32 {
        std::mem::replace(&mut self.next, next)
    }

    pub fn next(&self) -> u32 {
        self.next
    }

    /// Notes an id that a znode has though the table has no list for it: it is never given to another list.
    pub fn skip(&mut self, id: AclId) {
        self.next = self.next.max(id.0.wrapping_add(1));
    }

    /// Puts a list (or a count) in place, or takes it out.
    pub fn set(&mut self, id: AclId, entry: Option<InternedAcl>) {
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
                    // Two ids may carry the same list (an imported table); the other one keeps the name.
                    if let Ok(place) = self.ids.find_entry(self.hash.of(&*entry.list), |other| *other == id) {
                        place.remove();
                    }
                }
            }
        }
    }

    /// Changes the number of a list's users. Returns the new number; `None` for an unknown id.
    pub fn count(&mut self, id: AclId, by: i64) -> Option<u64> {
        let entry = self.entries.get_mut(&id)?;
        entry.users = entry.users.saturating_add_signed(by);
        Some(entry.users)
    }

    /// Drops the lists nobody uses.
    pub fn sweep(&mut self) {
        let idle: Vec<AclId> = self.entries.iter().filter(|(_, e)| e.users == 0).map(|(id, _)| *id).collect();
        for id in idle {
            self.set(id, None);
        }
    }
}
