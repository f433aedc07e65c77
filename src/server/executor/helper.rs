//! Threads that do blocking work for an executor. A [`Helper`] takes requests in order, and wakes the executor when it
//! has [`News`]. The journal's thread has no `Helper`: it takes its batches from a [`Queue`].

use std::collections::VecDeque;
use std::io;
use std::sync::{PoisonError, mpsc};

use super::sync::atomic::AtomicBool;
use super::sync::atomic::Ordering::{Acquire, Release};
use super::sync::{Arc, Condvar, Mutex, MutexGuard};
use super::wake::Wake;

/// The executor's handle of the thread. When it is dropped, the thread ends after the requests that it has got.
pub struct Helper<Request, Reply> {
    requests: mpsc::Sender<Request>,
    replies: Arc<News<Reply>>,
}

impl<Request: Send + 'static, Reply: Send + 'static> Helper<Request, Reply> {
    /// Starts the thread. `work` must return when the channel of requests is closed. No executor may call this,
    /// because the new thread inherits the caller's CPUs.
    ///
    /// Errors: the thread could not be started.
    pub fn start(
        name: &str,
        executor: Arc<Wake>,
        work: impl FnOnce(mpsc::Receiver<Request>, Arc<News<Reply>>) + Send + 'static,
    ) -> io::Result<Helper<Request, Reply>> {
        let replies = Arc::new(News::new(executor));
        let (requests, received) = mpsc::channel();
        let thread_replies = replies.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || work(received, thread_replies))?;
        Ok(Helper { requests, replies })
    }

    pub fn submit(&self, request: Request) {
        // The thread lives as long as this sender.
        let _ = self.requests.send(request);
    }

    pub(crate) fn has_news(&self) -> bool {
        self.replies.has_pending()
    }

    /// All news, oldest first.
    pub(crate) fn take_news(&self) -> Vec<Reply> {
        let mut news = Vec::new();
        self.replies.take(&mut news);
        news
    }
}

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
