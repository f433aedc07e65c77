//! Runs a server's occasional work, such as reloads and periodic checks, as tasks on the thread `housekeeping`.
//!
//! A task itself must not block. It hands each call that waits for a disk or the network to the [`Workers`], one call at
//! a time. So a hung disk or name server holds up only the tasks that ask it, and costs at most one thread for each.
//!
//! The tasks are not on the control thread, because elections need some of them, and anybody can keep an HTTP port busy.
//! tokio's own threads for blocking calls are not used, because tokio panics if it cannot start the first one.

use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{sleep, timeout};

/// How long a call waits for the lasting worker, before it gets a thread of its own.
const PATIENCE: Duration = Duration::from_millis(50);

/// Dropping it ends the tasks and the threads. It does not wait for a call that hangs.
pub(crate) struct Housekeeping {
    runtime: Handle,
    workers: Workers,
    _keeps_running: oneshot::Sender<()>,
}

impl Housekeeping {
    /// All its threads inherit the caller's CPUs, priority and blocked signals, whoever adds a task later.
    pub(crate) fn start() -> io::Result<Housekeeping> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (_keeps_running, dropped) = oneshot::channel();
        let workers = Workers { lasting: Arc::new(Mutex::new(start_worker()?)) };
        let housekeeping = Housekeeping { runtime: runtime.handle().clone(), workers, _keeps_running };
        thread::Builder::new().name("housekeeping".to_owned()).spawn(move || runtime.block_on(dropped))?;
        Ok(housekeeping)
    }

    pub(crate) fn spawn<Task: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Workers) -> Task) {
        self.runtime.spawn(task(self.workers.clone()));
    }

    /// Makes a call that may block after each `pause`, until it breaks.
    pub(crate) fn repeat(&self, pause: Duration, mut call: impl FnMut() -> ControlFlow<()> + Send + 'static) {
        self.spawn(|workers| async move {
            let mut flow = ControlFlow::Continue(());
            while flow.is_continue() {
                sleep(pause).await;
                (flow, call) = workers.run(move || (call(), call)).await;
            }
        });
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> &'static Housekeeping {
        static SHARED: std::sync::OnceLock<Housekeeping> = std::sync::OnceLock::new();
        SHARED.get_or_init(|| Housekeeping::start().unwrap())
    }
}

type Worker = mpsc::Sender<Box<dyn FnOnce() + Send>>;

/// The threads `blocking-calls`. While all calls are quick, there is only one.
#[derive(Clone)]
pub(crate) struct Workers {
    /// Locked while it makes a call.
    lasting: Arc<Mutex<Worker>>,
}

impl Workers {
    pub(crate) async fn run<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> T {
        let mut has_warned = false;
        let (worker, _lock) = loop {
            match timeout(PATIENCE, self.lasting.lock()).await {
                Ok(lasting) => break (lasting.clone(), Some(lasting)),
                // If the system denies a thread, the lasting worker may still become free.
                Err(_) => match start_worker() {
                    Ok(extra) => break (extra, None),
                    Err(_) if std::mem::replace(&mut has_warned, true) => {}
                    Err(error) => tracing::warn!(code = "RK1302", %error, "a reload or a check waits for a slow call"),
                },
            }
        };
        let (result, awaited) = oneshot::channel();
        let _ = worker.send(Box::new(move || drop(result.send(call()))));
        awaited.await.expect("a panic ends the process")
    }
}

/// The thread ends when the sender is dropped.
fn start_worker() -> io::Result<Worker> {
    let (worker, calls): (Worker, _) = mpsc::channel();
    thread::Builder::new()
        .name("blocking-calls".to_owned())
        .spawn(move || calls.into_iter().for_each(|call| call()))?;
    Ok(worker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_hang_hold_up_neither_another_task_nor_the_end() {
        let housekeeping = Housekeeping::start().unwrap();
        let ((hangs, hanging), (ticks, ticked)) = (mpsc::channel(), mpsc::channel());
        for _ in 0..10 {
            let hangs = hangs.clone();
            housekeeping.repeat(Duration::ZERO, move || {
                let (release, held) = mpsc::channel::<()>();
                hangs.send(release).unwrap();
                let _ = held.recv();
                ControlFlow::Break(())
            });
        }
        let next = || hanging.recv_timeout(Duration::from_secs(60)).unwrap();
        let _releases = Vec::from_iter(std::iter::repeat_with(next).take(10));
        housekeeping.repeat(Duration::ZERO, move || ControlFlow::Continue(_ = ticks.send(())));
        (0..3).for_each(|_| ticked.recv_timeout(Duration::from_secs(60)).unwrap());
        assert!(hanging.try_recv().is_err(), "a task whose call hangs makes no other");
        drop(housekeeping);
        let mut rest = std::iter::repeat_with(|| ticked.recv_timeout(Duration::from_secs(60))).take(100);
        assert_eq!(rest.find_map(Result::err), Some(mpsc::RecvTimeoutError::Disconnected));
    }
}
