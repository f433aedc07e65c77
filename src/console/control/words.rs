//! Answers the four-letter words that list connections, watches or ephemerals, in place of the shard that was asked.

use std::sync::{Arc, OnceLock};

use axum::body::Bytes;
use ringkeeper_machines::shard::ListOrder;
use ringkeeper_state::mail::SurveyKind;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

use super::{Machines, aside};

/// So many lines take a few milliseconds.
const SHORT_LIST_LINES: u64 = 4096;

/// The executors' handle to this work. Orders are dropped until the control thread has started.
#[derive(Clone, Default)]
pub struct ListWords(Arc<OnceLock<Worker>>);

struct Worker {
    runtime: Handle,
    machines: Machines,
    /// Held while watches are listed. A list may take all free memory for clients, so there is one at a time.
    watches: Arc<Mutex<()>>,
}

impl ListWords {
    pub(super) fn connect(&self, runtime: Handle, machines: Machines) {
        self.0.get_or_init(|| Worker { runtime, machines, watches: Arc::default() });
    }

    /// A shard has one order of each kind under way.
    pub fn submit(&self, order: ListOrder) {
        if let Some(worker) = self.0.get() {
            worker.runtime.spawn(answer(order, worker.machines.clone(), worker.watches.clone()));
        }
    }
}

async fn answer(mut order: ListOrder, machines: Machines, watches: Arc<Mutex<()>>) {
    let _alone = match order.kind {
        SurveyKind::Watches | SurveyKind::WatchSummary => Some(watches.lock().await),
        _ => None,
    };
    if let Ok((report, _)) = machines.gather(order.kind).await {
        order = aside_if_long(ListOrder::line_count(&report), move || {
            order.render(&report, |text| Bytes::from_owner(Text { text, runtime: Handle::current() }));
            order
        })
        .await;
    }
    machines.tell_shard(usize::from(order.shard.0), Box::new(|shard, now, out| order.answer(shard, now, out)));
}

/// A short list waits for no other thread, because health checks ask for one.
pub(super) async fn aside_if_long<T: Send + 'static>(lines: u64, work: impl FnOnce() -> T + Send + 'static) -> T {
    if lines <= SHORT_LIST_LINES { work() } else { aside(work).await }
}

/// Returns to the control thread to be freed, which takes milliseconds for a long text.
struct Text {
    text: String,
    runtime: Handle,
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Drop for Text {
    fn drop(&mut self) {
        let text = std::mem::take(&mut self.text);
        self.runtime.spawn(async move { drop(text) });
    }
}
