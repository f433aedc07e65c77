//! The queues between an executor and its helpers: [`News`] for their results, and the [`Queue`] from which the
//! journal's thread takes its batches.

use std::collections::VecDeque;
use std::sync::PoisonError;

use super::sync::atomic::AtomicBool;
use super::sync::atomic::Ordering::{Acquire, Release};
use super::sync::{Arc, Condvar, Mutex, MutexGuard};
use super::wake::Wake;

/// Results for an executor: a list behind a lock, and a flag that shows without the lock whether the list is empty.
pub struct News<T> {
    list: Mutex<Vec<T>>,
    is_nonempty: AtomicBool,
    executor: Arc<Wake>,
}

impl<T> News<T> {
    /// `executor` is woken when there is news.
    pub fn new(executor: Arc<Wake>) -> News<T> {
        News { list: Mutex::new(Vec::new()), is_nonempty: AtomicBool::new(false), executor }
    }

    pub fn send(&self, news: impl IntoIterator<Item = T>) {
        // A poisoned lock means a thread died while it appended; the process is aborting anyway.
        let mut list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
        list.extend(news);
        self.is_nonempty.store(true, Release);
        drop(list);
        self.executor.wake();
    }

    /// Whether there is news.
    pub fn has_pending(&self) -> bool {
        self.is_nonempty.load(Acquire)
    }

    /// Moves all news to the end of `out`, oldest first.
    pub fn take(&self, out: &mut Vec<T>) {
        if self.has_pending() {
            let mut list = self.list.lock().unwrap_or_else(PoisonError::into_inner);
            self.is_nonempty.store(false, Release);
            out.append(&mut list);
        }
    }
}

/// Work for a thread, which blocks until there is some.
pub struct Queue<T> {
    state: Mutex<QueueState<T>>,
    /// Notified when `state` has changed.
    changed: Condvar,
}

struct QueueState<T> {
    items: VecDeque<T>,
    ended: bool,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue { state: Mutex::new(QueueState { items: VecDeque::new(), ended: false }), changed: Condvar::new() }
    }
}

impl<T> Queue<T> {
    pub fn push(&self, item: T) {
        self.lock().items.push_back(item);
        self.changed.notify_one();
    }

    /// Ends the queue: no items will follow. The thread still gets those that are in it.
    pub fn end(&self) {
        self.lock().ended = true;
        self.changed.notify_one();
    }

    /// Waits for the oldest item and returns it; `None` after the end.
    pub fn next(&self) -> Option<T> {
        let mut state = self.lock();
        loop {
            if let Some(item) = state.items.pop_front() {
                return Some(item);
            }
            if state.ended {
                return None;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState<T>> {
        // A poisoned lock means a thread died while appending; the process is aborting anyway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
