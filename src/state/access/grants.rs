//! Indexes the entries of one access rule by identity, so that a permission check is fast.

use std::collections::BTreeMap;

use ringkeeper_wire::base::{Acl, Id};

use super::Requester;
use crate::tree::ip::{Network, Networks};

/// Unlike an ACL, an empty list grants nothing. The numbers are permission bits.
#[derive(Clone, Debug)]
pub(super) struct Grants {
    /// The permissions of `world:anyone`.
    world: i32,
    /// The entries of all schemes except `world` and `ip`, sorted by [`sort_key`].
    named: Box<[(Id, i32)]>,
    /// The entries of the scheme `ip`.
    networks: Networks,
}

/// Up to this many entries, a linear scan is faster than a binary search.
const LINEAR_SCAN_MAX: usize = 3;

/// The sort key of an identity. It starts with the length, which is cheapest to compare.
#[inline]
fn sort_key(id: &Id) -> (usize, &str, &str) {
    (id.id.len(), &id.id, &id.scheme)
}

impl Grants {
    pub(super) fn new<'a>(entries: impl IntoIterator<Item = &'a Acl>) -> Grants {
        let (mut world, mut named, mut networks) = (0, BTreeMap::new(), BTreeMap::new());
        for Acl { perms, id } in entries {
            match (&*id.scheme, &*id.id) {
                ("world", "anyone") => world |= perms,
                ("ip", text) => {
                    Network::parse(text).into_iter().for_each(|it| *networks.entry(it).or_default() |= perms)
                }
                _ => named.entry(sort_key(id)).or_insert_with(|| (id.clone(), 0)).1 |= perms,
            }
        }
        Grants { world, named: named.into_values().collect(), networks: Networks::new(networks) }
    }

    /// Whether the requester has any of the `wanted` permissions.
    #[inline]
    pub(super) fn allow_any(&self, requester: &Requester<'_>, wanted: i32) -> bool {
        let has_grant = |id| {
            if self.named.len() <= LINEAR_SCAN_MAX {
                return self.named.iter().any(|(entry, perms)| perms & wanted != 0 && sort_key(entry) == sort_key(id));
            }
            let found = self.named.binary_search_by(|(entry, _)| sort_key(entry).cmp(&sort_key(id)));
            found.is_ok_and(|at| self.named[at].1 & wanted != 0)
        };
        // Search in reverse, because the first identity is the address, which never matches a named entry.
        self.world & wanted != 0
            || requester.ids.iter().rev().any(has_grant)
            || self.networks.allow_any(requester.address, wanted)
    }
}
