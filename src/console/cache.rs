//! A cache of results for all browsers. The first caller makes a result, and the longer that takes, the longer it is
//! used.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;

use crate::control::Failure;

/// How many results of one kind are kept.
const ENTRIES_MAX: usize = 4;

/// A result is used for this many times as long as it took, within these bounds.
const REST_FACTOR: u32 = 10;
const FRESH_MIN: Duration = Duration::from_millis(900);
const FRESH_MAX: Duration = Duration::from_secs(5);

/// A result that has been stale for this long is freed.
const UNUSED: Duration = Duration::from_secs(20);

/// Results by their keys, each with the time until which it is fresh. Only one is being made at a time.
pub(super) struct Cache<K, T>(Mutex<VecDeque<(K, Instant, Arc<T>)>>);

impl<K, T> Default for Cache<K, T> {
    fn default() -> Self {
        Cache(Mutex::default())
    }
}

impl<K: PartialEq, T> Cache<K, T> {
    pub async fn get(&self, key: K, make: impl Future<Output = Result<T, Failure>>) -> Result<Arc<T>, Failure> {
        self.get_or_revalidate(key, |_| false, make).await
    }

    /// As [`Cache::get`]; a result that is known to be still true is used at any age.
    pub async fn get_or_revalidate(
        &self,
        key: K,
        is_still_true: impl FnOnce(&T) -> bool,
        make: impl Future<Output = Result<T, Failure>>,
    ) -> Result<Arc<T>, Failure> {
        let mut entries = self.0.lock().await;
        let began = Instant::now();
        if let Some((_, until, result)) = entries.iter_mut().find(|(other, ..)| *other == key)
            && (began < *until || is_still_true(result))
        {
            *until = began.max(*until);
            return Ok(result.clone());
        }
        entries.retain(|(other, ..)| *other != key);
        entries.truncate(ENTRIES_MAX - 1);
        let result = Arc::new(make.await?);
        let fresh = (began.elapsed() * REST_FACTOR).clamp(FRESH_MIN, FRESH_MAX);
        entries.push_front((key, Instant::now() + fresh, result.clone()));
        Ok(result)
    }

    pub fn sweep(&self) {
        if let Ok(mut entries) = self.0.try_lock() {
            entries.retain(|(_, until, _)| until.elapsed() < UNUSED);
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
}
