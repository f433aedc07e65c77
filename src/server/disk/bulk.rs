//! Runs background ("bulk") disk work on a dedicated glommio executor, with one async task for each [`Job`]. It uses
//! three threads:
//!
//! ```text
//!   disk         the executor: a task queue for each job, files read and written through its ring (`bulk_file.rs`)
//!   disk-names   blocking calls of `Job::Maintenance` that io_uring lacks or that need a lock
//!   disk-idle    blocking calls of all other jobs, at a low priority
//! ```
//!
//! The tasks do not share the threads that serve clients, for two reasons:
//!
//! - glommio's file operations can block their thread. Opening a file calls `statfs` and reads sysfs. The kernel also
//!   starts an io_uring write on the submitting thread, where it may wait for the file system.
//! - A sleep in glommio's reactor takes a dozen system calls. The server's own event loop needs only one.
//!
//! glommio's own threads for blocking calls share one queue and one priority. Urgent work, such as creating the next
//! journal file, could wait there for a slow sync. They are therefore disabled, and the tasks call
//! [`TaskContext::unblock`].
//!
//! Without io_uring each task gets a thread of its own, and makes its calls there.

use std::pin::Pin;
use std::sync::{Arc, mpsc};
use std::task::{Poll, Wake as _, Waker};
use std::time::Duration;
use std::{future, io, thread};

use glommio::{Latency, Shares};
use ringkeeper_config::EnginePreference;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;

use super::idle::IdleWaker;
use crate::executor::helper::Helper;
use crate::executor::placement;
use crate::executor::queues::News;
use crate::executor::wake::Wake;

/// The interval at which another thread wakes the executor, to work around a glommio bug: if a timer expires just
/// before a ready task would run, glommio goes to sleep without running the task. The preemption timer is set never to
/// expire and tasks yield voluntarily, so this is rare.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);
/// While all tasks are idle, the executor is woken only for their timers.
const IDLE_WAKE_INTERVAL: Duration = Duration::from_secs(5);

/// A sleep that is long enough to make glommio poll for events.
const YIELD_SLEEP: Duration = Duration::from_micros(50);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Job {
    /// Segments, snapshots, deletions. The journal may be waiting for it.
    Maintenance,
    /// Reads the journal for learners.
    JournalRead,
    /// Verifies a new snapshot.
    SnapshotCheck,
    /// Rewrites closed journal segments in a compact form.
    Packing,
}

impl Job {
    /// The name of the job's task queue or thread.
    fn name(self) -> &'static str {
        match self {
            Job::Maintenance => "disk-chores",
            Job::JournalRead => "journal-reader",
            Job::SnapshotCheck => "snapshot-check",
            Job::Packing => "journal-packer",
        }
    }

    /// Of the tasks that are ready, the one that has used least of its share runs next.
    fn shares(self) -> Shares {
        Shares::Static(match self {
            Job::Maintenance => 1000,
            Job::JournalRead => 100,
            Job::SnapshotCheck | Job::Packing => 10,
        })
    }

    fn is_urgent(self) -> bool {
        self == Job::Maintenance
    }
}

type BlockingCall = Box<dyn FnOnce() + Send>;
type Task = Box<dyn FnOnce(TaskContext) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Lets a task block, sleep and yield, whether it runs on glommio or on its own thread.
#[derive(Clone)]
pub(crate) struct TaskContext {
    /// The thread for its blocking calls. `None`: it has a thread of its own.
    blocking_calls: Option<mpsc::Sender<BlockingCall>>,
    /// Tracks whether the task is idle, so that the executor's thread can park. `None` without glommio.
    idle_waker: Option<Arc<IdleWaker>>,
}

impl TaskContext {
    pub(crate) fn is_on_glommio(&self) -> bool {
        self.blocking_calls.is_some()
    }

    /// Makes a call that may block, without holding up other tasks.
    pub(crate) async fn unblock<T: Send + 'static>(&self, call: impl FnOnce() -> T + Send + 'static) -> T {
        let Some(blocking_calls) = &self.blocking_calls else { return call() };
        let (result, awaited) = oneshot::channel();
        let _ = blocking_calls.send(Box::new(move || drop(result.send(call()))));
        awaited.await.expect("the thread lives as long as this lane")
    }

    /// Awaits the task's next request. While all tasks wait here, their thread is parked. glommio's timers do not wake
    /// a parked thread, so a timer inside `next_request` may fire up to [`IDLE_WAKE_INTERVAL`] late.
    pub(crate) async fn idle<T>(&self, next_request: impl Future<Output = T>) -> T {
        match &self.idle_waker {
            Some(idle_waker) => idle_waker.idle(next_request).await,
            None => next_request.await,
        }
    }

    pub(crate) async fn sleep(&self, time: Duration) {
        if self.is_on_glommio() { glommio::timer::sleep(time).await } else { tokio::time::sleep(time).await }
    }

    /// Yields to other tasks. Call it between the steps of a long computation.
    pub(crate) async fn yield_now(&self) {
        if self.is_on_glommio() {
            glommio::timer::sleep(YIELD_SLEEP).await;
        }
    }
}

/// The tasks, before they are started.
#[derive(Default)]
pub(crate) struct BulkTasks {
    tasks: Vec<(Job, Task)>,
}

impl BulkTasks {
    pub(crate) fn add(&mut self, job: Job, work: impl AsyncFnOnce(TaskContext) + Send + 'static) {
        self.tasks.push((job, Box::new(move |context| Box::pin(work(context)))));
    }

    /// The directories stay locked until every task has ended.
    pub(crate) fn keep_locked(&mut self, lock: &Arc<super::files::Lock>) {
        for (job, task) in std::mem::take(&mut self.tasks) {
            let lock = lock.clone();
            self.add(job, async move |context| {
                task(context).await;
                drop(lock);
            });
        }
    }

    /// Adds a task that takes requests, and wakes `executor` when it has news. `work` must return when the channel is
    /// closed.
    pub(crate) fn serve<Request: Send + 'static, Reply: Send + 'static>(
        &mut self,
        job: Job,
        executor: Arc<Wake>,
        work: impl AsyncFnOnce(TaskContext, UnboundedReceiver<Request>, Arc<News<Reply>>) + Send + 'static,
    ) -> Helper<Request, Reply> {
        let (helper, requests, replies) = Helper::new(executor);
        self.add(job, async move |context| work(context, requests, replies).await);
        helper
    }

    /// Starts the tasks: on glommio if that may and can start. The new threads inherit the caller's CPUs.
    ///
    /// Errors: a thread could not be started.
    pub(crate) fn start(self, engine: EnginePreference) -> io::Result<()> {
        let ((urgent, urgent_calls), (low_priority, low_priority_calls)) =
            (mpsc::channel::<BlockingCall>(), mpsc::channel::<BlockingCall>());
        let Some((executor, main_waker)) = start_executor(engine, urgent.clone())? else {
            return self.tasks.into_iter().try_for_each(|(job, task)| start_thread(job, task));
        };
        spawn("disk-names", true, move || run_calls_and_wake(&urgent_calls, &main_waker))?;
        spawn("disk-idle", false, move || low_priority_calls.into_iter().for_each(|call| call()))?;
        let context_for = |job: Job| TaskContext {
            blocking_calls: Some(if job.is_urgent() { &urgent } else { &low_priority }.clone()),
            idle_waker: None,
        };
        let _ = executor.send(self.tasks.into_iter().map(|(job, task)| (job, task, context_for(job))).collect());
        Ok(())
    }
}

type TaskList = Vec<(Job, Task, TaskContext)>;

/// Starts the `disk` thread. Returns the channel on which it expects its tasks, and its waker. `None` if glommio cannot
/// start. `urgent_sender` leads to the `disk-names` thread, which wakes it periodically.
fn start_executor(
    engine: EnginePreference,
    urgent_sender: mpsc::Sender<BlockingCall>,
) -> io::Result<Option<(mpsc::Sender<TaskList>, Arc<IdleWaker>)>> {
    let (started, outcome) = mpsc::channel();
    thread::Builder::new().name("disk".into()).spawn(move || {
        let Some(executor) = placement::glommio_executor(None, engine) else { return };
        placement::confine_ring_workers();
        executor.run(async {
            let (sender, tasks) = mpsc::channel::<TaskList>();
            let main = leaked_waker().await;
            let main_waker = IdleWaker::new(main.clone(), main.clone());
            let _ = started.send((sender, main_waker.clone()));
            let mut running = Vec::new();
            for placed in tasks.recv().into_iter().flatten() {
                running.push(spawn_task(placed, main.clone()).await);
            }
            future::poll_fn(|context| {
                running.retain_mut(|(task, _)| Pin::new(task).poll(context).is_pending());
                if running.is_empty() {
                    return Poll::Ready(());
                }
                // Park while all tasks are idle. If `run_calls_and_wake` has switched to its long pause meanwhile, an
                // empty call returns it to the short pause.
                if main_waker.park_while_idle(running.iter().map(|(_, idle_waker)| &**idle_waker)) {
                    let _ = urgent_sender.send(Box::new(|| {}));
                }
                Poll::Pending
            })
            .await;
        });
    })?;
    Ok(outcome.recv().ok())
}

/// Spawns a task in its own queue. Its [`IdleWaker`] wraps the task's own waker, so the task creates it and sends it
/// back.
async fn spawn_task(
    (job, task, context): (Job, Task, TaskContext),
    main: Waker,
) -> (glommio::Task<()>, Arc<IdleWaker>) {
    let (waker_sender, idle_waker) = oneshot::channel();
    let queue = glommio::executor().create_task_queue(job.shares(), Latency::NotImportant, job.name());
    let task = async move {
        let idle_waker = IdleWaker::new(leaked_waker().await, main);
        let _ = waker_sender.send(idle_waker.clone());
        task(TaskContext { idle_waker: Some(idle_waker), ..context }).await;
    };
    let task = glommio::spawn_local_into(task, queue).expect("the queue has just been made");
    (task, idle_waker.await.expect("a task sends its alarm first"))
}

/// The calling task's waker. One copy is never dropped, because glommio may free a task that ends while another
/// thread is dropping the last.
async fn leaked_waker() -> Waker {
    let waker = future::poll_fn(|context| context.waker().clone().into()).await;
    std::mem::forget(waker.clone());
    waker
}

/// The body of `disk-names`: runs blocking calls, and wakes the executor between them (see [`WAKE_INTERVAL`]).
fn run_calls_and_wake(blocking_calls: &mpsc::Receiver<BlockingCall>, executor: &Arc<IdleWaker>) {
    let mut pause = WAKE_INTERVAL;
    loop {
        match blocking_calls.recv_timeout(std::mem::replace(&mut pause, WAKE_INTERVAL)) {
            Ok(call) => call(),
            // The executor has just parked because all tasks are idle, so wake it less often.
            Err(mpsc::RecvTimeoutError::Timeout) if executor.take_newly_parked() => pause = IDLE_WAKE_INTERVAL,
            Err(mpsc::RecvTimeoutError::Timeout) => executor.wake_by_ref(),
            Err(mpsc::RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn start_thread(job: Job, task: Task) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    spawn(job.name(), job.is_urgent(), move || {
        runtime.block_on(task(TaskContext { blocking_calls: None, idle_waker: None }))
    })
}

fn spawn(name: &str, is_urgent: bool, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let thread = thread::Builder::new().name(name.into()).spawn(move || {
        if !is_urgent {
            ringkeeper_sys::priority::lower();
        }
        work();
    });
    thread.map(drop)
}

/// Runs a test as a task: without a ring, and with one where this machine has it.
#[cfg(test)]
pub(crate) fn with_and_without_io_uring(test: impl AsyncFnOnce(TaskContext) + Clone + Send + 'static) {
    use futures_lite::FutureExt;

    for engine in [EnginePreference::Epoll, EnginePreference::Auto] {
        let (mut bulk, (sender, outcome), test) = (BulkTasks::default(), mpsc::channel(), test.clone());
        bulk.add(Job::Packing, async move |context| {
            if engine == EnginePreference::Auto && !context.is_on_glommio() {
                crate::skip::skip("glommio cannot start");
            }
            sender.send(std::panic::AssertUnwindSafe(test(context)).catch_unwind().await.is_ok()).unwrap();
        });
        bulk.start(engine).unwrap();
        assert_eq!(outcome.recv_timeout(Duration::from_secs(120)), Ok(true), "{engine:?}");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::SeqCst;

    use super::*;

    #[test]
    fn chores_go_on_beside_a_call_that_hangs_and_a_task_that_computes() {
        for engine in [EnginePreference::Epoll, EnginePreference::Auto] {
            let (mut bulk, (hangs, hanging), (release, held)) =
                (BulkTasks::default(), mpsc::channel(), mpsc::channel::<()>());
            let is_over = Arc::new(AtomicBool::new(false));
            let has_ended = is_over.clone();
            bulk.add(Job::Packing, async move |context| {
                let _ = context.unblock(move || hangs.send(()).map(|()| held.recv())).await;
            });
            bulk.add(Job::SnapshotCheck, async move |context| {
                while !has_ended.load(SeqCst) {
                    context.yield_now().await;
                }
            });
            let (done, results) = mpsc::channel();
            let chores =
                bulk.serve::<u8, ()>(Job::Maintenance, Wake::new().unwrap(), async move |context, mut requests, _| {
                    while let Some(number) = context.idle(requests.recv()).await {
                        context.sleep(Duration::from_millis(1)).await;
                        done.send(context.unblock(move || number).await).unwrap();
                    }
                });
            bulk.start(engine).unwrap();
            hanging.recv().unwrap();
            for number in 0..20 {
                chores.submit(number);
                assert_eq!(results.recv_timeout(Duration::from_secs(60)), Ok(number));
            }
            is_over.store(true, SeqCst);
            drop((release, chores));
            assert_eq!(results.recv_timeout(Duration::from_secs(60)), Err(mpsc::RecvTimeoutError::Disconnected));
        }
    }
}
