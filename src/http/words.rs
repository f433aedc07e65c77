//! Answers the four-letter words that list connections, watches or ephemerals, such as `cons` and `wchp`.
//! A shard passes such a request (a `ListOrder`) to the control thread, so that a long list does not delay its clients.

use std::sync::{Arc, OnceLock};

use axum::body::Bytes;
use ringkeeper_machines::shard::ListOrder;
use ringkeeper_state::mail::SurveyKind;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::{Machines, aside};

/// Lists up to this length take a few milliseconds, and are rendered on the control thread itself.
const SHORT_LIST_LINES: u64 = 4096;

/// The executors' handle to this work. Orders are dropped until the control thread has started.
#[derive(Clone, Default)]
pub struct ListWords(Arc<OnceLock<Arc<Worker>>>);

struct Worker {
    runtime: Handle,
    machines: Machines,
    /// The orders for which no data has been collected yet. Orders of the same kind share one report.
    waiting: Mutex<Vec<ListOrder>>,
    /// Held while watches are listed. Such a list may use all free client memory, so only one is built at a time.
    watches: Mutex<()>,
}

impl ListWords {
    pub fn connect(&self, runtime: Handle, machines: Machines) {
        self.0.get_or_init(|| {
            Arc::new(Worker { runtime, machines, waiting: Mutex::default(), watches: Mutex::default() })
        });
    }

    /// Queues an order. Each shard has at most one pending order of each kind.
    pub fn submit(&self, order: ListOrder) {
        if let Some(worker) = self.0.get() {
            worker.runtime.spawn(worker.clone().answer(order));
        }
    }
}

impl Worker {
    async fn answer(self: Arc<Worker>, order: ListOrder) {
        let kind = order.kind;
        self.waiting.lock().await.push(order);
        let _watch_list_guard = match kind {
            SurveyKind::Watches | SurveyKind::WatchSummary => Some(self.watches.lock().await),
            _ => None,
        };
        let mut orders = Vec::from_iter(self.waiting.lock().await.extract_if(.., |order| order.kind == kind));
        // An earlier task has already answered this order together with its own.
        if orders.is_empty() {
            return;
        }
        match self.machines.gather(kind).await {
            Ok((report, _)) => {
                orders = offload_if_long(ListOrder::line_count(&report), move || {
                    let share = |text| Bytes::from_owner(DeferredDropText { text, runtime: Handle::current() });
                    orders.iter_mut().for_each(|order| order.render(&report, share));
                    orders
                })
                .await;
            }
            Err(why) => orders.iter_mut().for_each(|order| order.fail(&why.to_string())),
        }
        for order in orders {
            self.machines
                .send_to_shard(usize::from(order.shard.0), Box::new(|shard, now, out| order.answer(shard, now, out)));
        }
    }
}

/// Runs `work` on a worker thread only for a long list, so that health checks never wait for a free worker.
pub(crate) async fn offload_if_long<T: Send + 'static>(lines: u64, work: impl FnOnce() -> T + Send + 'static) -> T {
    if lines <= SHORT_LIST_LINES { work() } else { aside(work).await }
}

/// A text that is freed on the control thread. Freeing a long text would stall an executor for milliseconds.
struct DeferredDropText {
    text: String,
    runtime: Handle,
}

impl AsRef<[u8]> for DeferredDropText {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Drop for DeferredDropText {
    fn drop(&mut self) {
        let text = std::mem::take(&mut self.text);
        self.runtime.spawn(async move { drop(text) });
    }
}
