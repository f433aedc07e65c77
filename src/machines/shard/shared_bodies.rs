//! The memory of values and listings that unsent replies hold. Each version counts once, however many clients read it:
//! otherwise a herd would use up the memory for clients with bytes that do not exist.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use ringkeeper_wire::base::Zxid;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Version {
    /// A setACL copies the value, too.
    Value { mzxid: Zxid, aversion: i32 },
    /// Names that were dropped and sorted again lie at another address.
    Children { pzxid: Zxid, last_piece: usize },
}

#[derive(Default)]
pub struct SharedBodies {
    by_path: BTreeMap<(Version, Arc<str>), Weak<SharedBody>>,
    bytes: Arc<AtomicUsize>,
}

/// Counts until the last reply drops it.
#[derive(Debug)]
pub struct SharedBody {
    pub path: Arc<str>,
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl SharedBody {
    /// One reply's part.
    pub fn share(self: &Arc<SharedBody>) -> usize {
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
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub fn hold(&mut self, path: &str, version: Version, bytes: usize) -> Arc<SharedBody> {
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

    pub fn forget_unused(&mut self) {
        self.by_path.retain(|_, body| body.strong_count() > 0);
    }
}
