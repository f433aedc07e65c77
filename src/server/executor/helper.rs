//! A thread that works for an executor. It gets orders one after the other, and wakes the executor when there is news.
//! A function of the caller carries out the orders.

use std::io;
use std::sync::{Arc, mpsc};

use super::news::News;
use super::wake::Wake;

/// The executor's handle of the thread. When it is dropped, the thread ends after the orders that it has got.
pub struct Helper<Order, Told> {
    orders: mpsc::Sender<Order>,
    told: Arc<News<Told>>,
}

impl<Order: Send + 'static, Told: Send + 'static> Helper<Order, Told> {
    /// Starts the thread. `work` must return when the channel of orders is closed. Call this from a thread that may run
    /// on every CPU of the process, because the new thread inherits its CPUs. Blocking work must not have to wait for
    /// the executor's CPU.
    ///
    /// Errors: the thread could not be started.
    pub fn start(
        name: &str,
        executor: Arc<Wake>,
        work: impl FnOnce(mpsc::Receiver<Order>, Arc<News<Told>>) + Send + 'static,
    ) -> io::Result<Helper<Order, Told>> {
        let told = Arc::new(News::new(executor));
        let (orders, hear) = mpsc::channel();
        let theirs = told.clone();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || work(hear, theirs))?;
        Ok(Helper { orders, told })
    }

    pub fn submit(&self, order: Order) {
        // The thread lives as long as this sender.
        let _ = self.orders.send(order);
    }

    pub fn has_news(&self) -> bool {
        self.told.are_there()
    }

    /// All news, oldest first.
    pub fn take_news(&self) -> Vec<Told> {
        let mut news = Vec::new();
        self.told.take(&mut news);
        news
    }
}
