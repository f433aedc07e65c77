//! Caches expensive results for all browsers. The longer a result took to compute, the longer it stays fresh.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use ringkeeper_http::Failure;

/// How many results of one kind are kept.
const ENTRIES_MAX: usize = 4;

/// A result stays fresh for ten times as long as it took to compute, limited by `FRESH_MIN` and `FRESH_MAX`. For
/// example, a scan of 200 ms is reused for 2 s.
const FRESHNESS_FACTOR: u32 = 10;
const FRESH_MIN: Duration = Duration::from_millis(900);
const FRESH_MAX: Duration = Duration::from_secs(5);

/// A result that has been stale for this long is freed.
const EVICT_AFTER: Duration = Duration::from_secs(20);

/// The cached results, newest first. The lock is held while a result is computed, so that concurrent callers wait for
/// that result instead of computing it again.
pub(super) struct Cache<K, T>(Mutex<VecDeque<Entry<K, T>>>);

struct Entry<K, T> {
    key: K,
    /// When the computation began, if it was started by `get_current(true, ..)`. Otherwise `None`: the computation may
    /// have used other cached results, so the age of its data is unknown.
    as_of: Option<Instant>,
    fresh_until: Instant,
    result: Arc<T>,
}

impl<K, T> Default for Cache<K, T> {
    fn default() -> Self {
        Cache(Mutex::default())
    }
}

impl<K: PartialEq, T> Cache<K, T> {
    /// Returns the cached result for `key` if it is fresh. Otherwise runs `make`, and caches its result.
    pub(crate) async fn get(&self, key: K, make: impl Future<Output = Result<T, Failure>>) -> Result<Arc<T>, Failure> {
        self.get_or_revalidate(key, |_| false, make).await
    }

    /// Like [`Cache::get`], but also returns an expired result if `is_still_true` confirms it.
    pub(crate) async fn get_or_revalidate(
        &self,
        key: K,
        is_still_true: impl FnOnce(&T) -> bool,
        make: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        self.find(key, None, is_still_true, make).await
    }

    /// Like [`Cache::get`]. If `is_current`, accepts only a result whose computation began after this call. `make` must
    /// then not use older cached results either.
    pub(crate) async fn get_current(
        &self,
        is_current: bool,
        key: K,
        make: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        self.find(key, is_current.then(Instant::now), |_| false, make).await
    }

    async fn find(
        &self,
        key: K,
        as_of: Option<Instant>,
        is_still_true: impl FnOnce(&T) -> bool,
        make: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        let mut entries = self.0.lock().await;
        let started_at = Instant::now();
        // `None` is less than any `Some`. So an ordinary caller accepts every entry.
        if let Some(entry) = entries.iter_mut().find(|it| it.key == key && it.as_of >= as_of)
            && (started_at < entry.fresh_until || is_still_true(&entry.result))
        {
            // Mark a revalidated entry as used now, so that `sweep` keeps it.
            entry.fresh_until = started_at.max(entry.fresh_until);
            return Ok(entry.result.clone());
        }
        entries.retain(|it| it.key != key);
        entries.truncate(ENTRIES_MAX - 1);
        let result = Arc::new(make.await?);
        let fresh_until = Instant::now() + (started_at.elapsed() * FRESHNESS_FACTOR).clamp(FRESH_MIN, FRESH_MAX);
        entries.push_front(Entry { key, as_of: as_of.and(Some(started_at)), fresh_until, result: result.clone() });
        Ok(result)
    }

    /// Frees unused results. Does nothing while a result is being computed.
    pub(crate) fn sweep(&self) {
        if let Ok(mut entries) = self.0.try_lock() {
            entries.retain(|it| it.fresh_until.elapsed() < EVICT_AFTER);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_callers_share_one_result_for_each_key() {
        let cache = Cache::default();
        let ask = |key, result| {
            cache.get(key, async move {
                tokio::task::yield_now().await;
                Ok(result)
            })
        };
        let results: [_; 3] = tokio::join!(ask("a", 1), ask("a", 2), ask("b", 3)).into();
        assert_eq!(results.map(|it| *it.unwrap()), [1, 1, 3]);
    }

    #[tokio::test]
    async fn callers_who_want_a_current_result_share_the_next_one() {
        let cache = Cache::default();
        let ask = |is_current, result| {
            cache.get_current(is_current, (), async move {
                tokio::task::yield_now().await;
                Ok(result)
            })
        };
        let results: [_; 4] = tokio::join!(ask(false, 1), ask(true, 2), ask(true, 3), ask(false, 4)).into();
        assert_eq!(results.map(|it| *it.unwrap()), [1, 2, 2, 2]);
        assert_eq!(*ask(true, 5).await.unwrap(), 5);
    }
}
