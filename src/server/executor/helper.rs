//! An executor's handle of a thread or task that does slow work for it.

use std::io;
use std::sync::Arc;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::queues::News;
use super::wake::Wake;

/// A helper takes requests in order, and wakes the executor when it has [`News`]. When the handle is dropped, the
/// helper ends after the requests that it has got.
pub(crate) struct Helper<Request, Reply> {
    requests: UnboundedSender<Request>,
    replies: Arc<News<Reply>>,
}

impl<Request: Send + 'static, Reply: Send + 'static> Helper<Request, Reply> {
    /// Also returns the helper's own ends of both queues. It must end when that of the requests is closed.
    pub(crate) fn new(executor: Arc<Wake>) -> (Self, UnboundedReceiver<Request>, Arc<News<Reply>>) {
        let (replies, (requests, received)) = (Arc::new(News::new(executor)), unbounded_channel());
        (Helper { requests, replies: replies.clone() }, received, replies)
    }

    /// Runs `work` on a thread of its own. No executor may call this, because the new thread inherits the caller's
    /// CPUs.
    ///
    /// Errors: the thread could not be started.
    pub(crate) fn start(
        name: &str,
        executor: Arc<Wake>,
        work: impl FnOnce(UnboundedReceiver<Request>, Arc<News<Reply>>) + Send + 'static,
    ) -> io::Result<Self> {
        let (helper, requests, replies) = Helper::new(executor);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || work(requests, replies))?;
        Ok(helper)
    }

    pub(crate) fn submit(&self, request: Request) {
        // The helper lives as long as this sender.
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
