//! The thread that reads parts ("stretches") of the journal for learners that are behind.
//!
//! It is not urgent, because no client waits for it, so it gives way to other threads. Several stretches are read in
//! turn, a few megabytes at a time. Only one chunk of each is in memory: the next one is read when the learner has
//! taken the last.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, mpsc};

use ringkeeper_machines::replica::{Stretch, StretchEffect, StretchNews};
use ringkeeper_wire::base::LinkId;

use super::files::DataDirs;
use crate::executor::helper::{Helper, News};
use crate::executor::wake::Wake;

/// The nice value of the thread: other threads get more of a shared CPU.
const NICE: i32 = 10;

pub type Stretches = Helper<StretchEffect, StretchNews>;

/// Starts the thread; see [`Helper::start`].
pub fn start(dirs: DataDirs, executor: Arc<Wake>) -> io::Result<Stretches> {
    Helper::start("journal-reader", executor, move |requests, replies| {
        // On Linux this changes only the calling thread. If it fails, the thread only takes more of a shared CPU.
        let _ = rustix::process::setpriority_process(None, NICE);
        read(&dirs, &requests, &replies);
    })
}

fn read(dirs: &DataDirs, requests: &mpsc::Receiver<StretchEffect>, replies: &News<StretchNews>) {
    let mut stretches: BTreeMap<LinkId, Stretch> = BTreeMap::new();
    loop {
        let is_busy = stretches.values().any(Stretch::is_busy);
        let next = if is_busy { requests.try_recv() } else { requests.recv().map_err(Into::into) };
        match next {
            Ok(StretchEffect::Read(order)) => {
                stretches.insert(order.link, Stretch::new(order));
            }
            Ok(StretchEffect::ReadOn { link }) => {
                if let Some(stretch) = stretches.get_mut(&link) {
                    stretch.read_on();
                }
            }
            Ok(StretchEffect::Forget { link }) => {
                stretches.remove(&link);
            }
            Err(mpsc::TryRecvError::Disconnected) => return,
            Err(mpsc::TryRecvError::Empty) => {
                let news = stretches.values_mut().filter_map(|stretch| stretch.step(dirs)).collect::<Vec<_>>();
                stretches.retain(|_, stretch| !stretch.is_over());
                if !news.is_empty() {
                    replies.send(news);
                }
            }
        }
    }
}
