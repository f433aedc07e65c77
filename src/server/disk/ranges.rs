//! The background task that reads a DIFF from the journal, for learners that are too far behind to be served from
//! memory. Each learner has one reader, a [`JournalRange`], for the range of zxids that it lacks.
//!
//! A reader makes two passes, so that the range never has to be held in memory:
//!
//! 1. `Read` checks that the range is complete, and cheaper to send than a snapshot. Nothing is sent before that is
//!    known, because the learner gets a snapshot otherwise.
//! 2. Each `ReadOn` encodes the next chunk of packets, after the learner has taken the previous chunk.
//!
//! The readers take turns, a few megabytes at a time. They use blocking, buffered reads on a helper thread, and not
//! io_uring with direct I/O. So the second pass comes from the page cache, and a step need not know in advance which
//! bytes it will read.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_machines::replica::{JournalRange, RangeEffect, RangeNews};
use ringkeeper_wire::base::LinkId;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::mpsc::error::TryRecvError;

use super::bulk::{BulkTasks, Job, TaskContext};
use super::files::DataDirs;
use crate::executor::helper::Helper;
use crate::executor::queues::News;
use crate::executor::wake::Wake;

pub(crate) type JournalReader = Helper<RangeEffect, RangeNews>;

pub(crate) fn add(bulk: &mut BulkTasks, dirs: DataDirs, executor: Arc<Wake>) -> JournalReader {
    bulk.serve(Job::JournalRead, executor, async move |context, requests, replies| {
        serve_requests(&context, &dirs, requests, &replies).await
    })
}

async fn serve_requests(
    context: &TaskContext,
    dirs: &DataDirs,
    mut requests: UnboundedReceiver<RangeEffect>,
    replies: &News<RangeNews>,
) {
    let mut readers: BTreeMap<LinkId, JournalRange> = BTreeMap::new();
    loop {
        // Requests go first. Reading continues when no request waits.
        let has_reading_to_do = readers.values().any(JournalRange::is_busy);
        let next = if has_reading_to_do {
            requests.try_recv()
        } else {
            context.idle(requests.recv()).await.ok_or(TryRecvError::Disconnected)
        };
        match next {
            Ok(RangeEffect::Read(order)) => {
                readers.insert(order.link, JournalRange::new(order));
            }
            Ok(RangeEffect::ReadOn { link }) => {
                if let Some(reader) = readers.get_mut(&link) {
                    reader.read_on();
                }
            }
            Ok(RangeEffect::Forget { link }) => {
                readers.remove(&link);
            }
            Err(TryRecvError::Disconnected) => return,
            Err(TryRecvError::Empty) => {
                let dirs = dirs.clone();
                let results: Vec<_>;
                let step = move || (readers.values_mut().filter_map(|reader| reader.step(&dirs)).collect(), readers);
                (results, readers) = context.unblock(step).await;
                readers.retain(|_, reader| !reader.is_over());
                if !results.is_empty() {
                    replies.send(results);
                }
            }
        }
    }
}
