//! Accounts for the memory of large values and child listings that unsent replies refer to.
//!
//! Each version of a value or listing counts once, however many clients are reading it. If it counted once per reply,
//! many readers of one znode would reach the client memory limit without really using that memory.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use ringkeeper_wire::base::Zxid;

/// Identifies one copy in memory of a znode's value or child names.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Version {
    /// Includes `aversion`, because a setACL also makes a new copy of the value.
    Value { mzxid: Zxid, aversion: i32 },
    /// `last_piece` is a memory address. It distinguishes names that were evicted from the cache and sorted again.
    Children { pzxid: Zxid, last_piece: usize },
}

#[derive(Default)]
pub(crate) struct SharedBodies {
    by_path: BTreeMap<(Version, Arc<str>), Weak<SharedBody>>,
    /// The total size of all live [`SharedBody`] values.
    bytes: Arc<AtomicUsize>,
}

/// A guard that keeps `bytes` counted in `total` until the last reply drops it.
#[derive(Debug)]
pub(crate) struct SharedBody {
    pub path: Arc<str>,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl SharedBody {
    /// The size divided by the number of replies that share the body.
    pub(crate) fn share(self: &Arc<SharedBody>) -> usize {
        self.bytes / Arc::strong_count(self)
    }
}

impl Drop for SharedBody {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Relaxed);
    }
}

impl SharedBodies {
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Returns the guard for this version. Only its first holder adds `bytes` to the total.
    pub(crate) fn hold(&mut self, path: &str, version: Version, bytes: usize) -> Arc<SharedBody> {
        if self.bytes() == 0 {
            self.by_path.clear();
        }
        let path = Arc::<str>::from(path);
        let known = self.by_path.entry((version, path.clone())).or_default();
        known.upgrade().unwrap_or_else(|| {
            let body = Arc::new(SharedBody { bytes: bytes + path.len(), path, total: self.bytes.clone() });
            self.bytes.fetch_add(body.bytes, Relaxed);
            *known = Arc::downgrade(&body);
            body
        })
    }

    pub(crate) fn forget_unused(&mut self) {
        self.by_path.retain(|_, body| body.strong_count() > 0);
    }
}
