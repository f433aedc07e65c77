//! Threads that do blocking work for an executor. A [`Helper`] takes requests in order, and wakes the executor when it
//! has [`News`]. The journal's thread has no `Helper`: it takes its batches from a [`Queue`](super::queues::Queue).

use std::io;
use std::sync::{Arc, mpsc};

use super::queues::News;
use super::wake::Wake;

/// The executor's handle of the thread. When it is dropped, the thread ends after the requests that it has got.
pub(crate) struct Helper<Request, Reply> {
    requests: mpsc::Sender<Request>,
    replies: Arc<News<Reply>>,
}

impl<Request: Send + 'static, Reply: Send + 'static> Helper<Request, Reply> {
    /// Starts the thread. `work` must return when the channel of requests is closed. No executor may call this,
    /// because the new thread inherits the caller's CPUs.
    ///
    /// Errors: the thread could not be started.
    pub(crate) fn start(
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

    pub(crate) fn submit(&self, request: Request) {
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
