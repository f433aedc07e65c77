//! Where the shards of one server find each other's names, so that the pieces are in memory only once.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use ringkeeper_wire::base::Zxid;

use super::{ParentPath, SortedNames};

/// `Listings::generation` and the parent's pzxid. Every transaction that changes the children raises one of them.
pub(super) type Version = (u64, Zxid);

type Offers = BTreeMap<ParentPath, (Version, Weak<SortedNames>)>;

/// The newest names of each parent. A shard comes here only to list a parent that has changed, or that is new to it.
#[derive(Clone, Debug, Default)]
pub struct NameExchange(Arc<Mutex<Offers>>);

impl NameExchange {
    fn offers(&self) -> MutexGuard<'_, Offers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, path: &[u8], wanted: RangeInclusive<Version>) -> Option<(Version, Arc<SortedNames>)> {
        let offers = self.offers();
        let (version, names) = offers.get(path).filter(|(version, _)| wanted.contains(version))?;
        Some((*version, names.upgrade()?))
    }

    /// Returns another shard's names, if that has offered the same version first.
    pub(super) fn offer(
        &self,
        path: &ParentPath,
        version: Version,
        names: &Arc<SortedNames>,
    ) -> Option<Arc<SortedNames>> {
        let mut offers = self.offers();
        let (known, theirs) = offers.entry(path.clone()).or_insert((version, Weak::new()));
        if *known < version || theirs.strong_count() == 0 {
            (*known, *theirs) = (version, Arc::downgrade(names));
        }
        (*known == version).then(|| theirs.upgrade())?
    }

    /// A shard has dropped its names of this parent.
    pub(super) fn forget_if_unused(&self, path: &[u8]) {
        let mut offers = self.offers();
        if offers.get(path).is_some_and(|(_, names)| names.strong_count() == 0) {
            offers.remove(path);
        }
    }
}
