//! Lets the control thread query the replica and the shards, through machine calls and surveys.
//!
//! A *machine call* is a short closure that is sent to the machine's executor thread, and runs in its event loop.

use std::any::Any;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ringkeeper_config::Core;
use ringkeeper_machines::admin::ExecutorLoad;
use ringkeeper_machines::replica::{self, Replica};
use ringkeeper_machines::shard::{self, Lists, Shard};
use ringkeeper_state::mail::metrics::{Counter, Metrics};
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{Now, limits};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use super::Threads;
use super::words::offload_if_long;

/// Work for the machine `M`, whose effects are `E`. Clients of that executor wait while it runs.
pub type MachineCall<M, E> = Box<dyn FnOnce(&mut M, Now, &mut E) + Send>;

/// Delivers a machine call to the executor of its machine.
pub type CallSender<M, E> = Box<dyn Fn(MachineCall<M, E>) + Send + Sync>;

/// Why the machines gave no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unanswered {
    #[error("the server is still reading its data")]
    Starting,
    #[error("a core of the server has not answered for {} s", limits::MACHINE_CALL_MS / 1000)]
    Silent,
}

/// A handle to the replica and the shards of this server.
#[derive(Clone, Default)]
pub struct Machines(Arc<OnceLock<Executors>>);

struct Executors {
    replica: CallQueue<Replica, replica::Effects>,
    shards: Vec<CallQueue<Shard, shard::Effects>>,
    /// For each kind of survey in progress, the callers that wait for the next one.
    waiting: Mutex<Vec<(SurveyKind, Vec<Waiter>)>>,
    loads: OnceLock<Vec<Arc<Mutex<ExecutorLoad>>>>,
    threads: OnceLock<Arc<dyn Threads>>,
}

type Waiter = oneshot::Sender<Result<Arc<Report>, Unanswered>>;

struct CallQueue<M, E> {
    sender: CallSender<M, E>,
    /// Bounds the calls that wait for an executor.
    permits: Arc<Semaphore>,
}

type ErasedCall<M, E> = Box<dyn FnOnce(&mut M, Now, &mut E) -> Box<dyn Any + Send> + Send>;

impl<M: 'static, E: 'static> CallQueue<M, E> {
    fn new(sender: CallSender<M, E>) -> CallQueue<M, E> {
        CallQueue { sender, permits: Arc::new(Semaphore::new(limits::MACHINE_CALLS_MAX)) }
    }

    async fn ask<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut M, Now, &mut E) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        let answer = self.ask_erased(Box::new(|machine, now, out| Box::new(call(machine, now, out)))).await?;
        Ok(*answer.downcast().expect("`call` returns a T"))
    }

    /// With the types erased, the channel and the timer are compiled once, and not for each caller.
    async fn ask_erased(&self, call: ErasedCall<M, E>) -> Result<Box<dyn Any + Send>, Unanswered> {
        let answered = async {
            let permit = self.permits.clone().acquire_owned().await.ok()?;
            let (answer, receiver) = oneshot::channel();
            (self.sender)(Box::new(move |machine, now, out| {
                drop(permit);
                // Skip the call if the caller has timed out. A command that was reported as failed must not run later.
                if !answer.is_closed() {
                    let _ = answer.send(call(machine, now, out));
                }
            }));
            receiver.await.ok()
        };
        timeout(Duration::from_millis(limits::MACHINE_CALL_MS), answered).await.ok().flatten().ok_or(Unanswered::Silent)
    }
}

impl Machines {
    /// Connects this handle to the executors, once they have started. Until then, calls fail with `Starting`.
    pub fn connect(
        &self,
        replica: CallSender<Replica, replica::Effects>,
        shards: Vec<CallSender<Shard, shard::Effects>>,
    ) {
        let shards = shards.into_iter().map(CallQueue::new).collect();
        self.0.get_or_init(|| Executors {
            replica: CallQueue::new(replica),
            shards,
            waiting: Mutex::default(),
            loads: OnceLock::new(),
            threads: OnceLock::new(),
        });
    }

    /// Registers the load statistics that the executors update. Call it after [`Machines::connect`].
    pub fn show_loads(&self, loads: Vec<Arc<Mutex<ExecutorLoad>>>) {
        if let Some(executors) = self.0.get() {
            executors.loads.get_or_init(|| loads);
        }
    }

    pub fn loads(&self) -> Vec<ExecutorLoad> {
        let loads = self.0.get().and_then(|executors| executors.loads.get()).into_iter().flatten();
        let cores = self.threads().map(|threads| threads.actual().executors.cores).unwrap_or_default();
        let with_cpu = |(load, core): (&Arc<Mutex<ExecutorLoad>>, Core)| ExecutorLoad {
            cpu: core.cpu,
            ..load.lock().expect("no holder panics").clone()
        };
        loads.zip(cores).map(with_cpu).collect()
    }

    /// Call it after [`Machines::connect`].
    pub fn show_threads(&self, threads: Arc<dyn Threads>) {
        if let Some(executors) = self.0.get() {
            executors.threads.get_or_init(|| threads);
        }
    }

    /// `None` while the server starts.
    pub(crate) fn threads(&self) -> Option<Arc<dyn Threads>> {
        self.0.get()?.threads.get().cloned()
    }

    fn executors(&self) -> Result<&Executors, Unanswered> {
        self.0.get().ok_or(Unanswered::Starting)
    }

    /// Runs `call` on the replica. The executor carries out its effects in the same turn.
    pub async fn replica<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Replica, Now, &mut replica::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.executors()?.replica.ask(call).await
    }

    /// Runs `call` on the first shard. Every shard has the whole committed tree.
    pub async fn shard<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.shard_at(0, call).await
    }

    /// Runs `call` on the shard of a number below [`Machines::shard_count`].
    pub async fn shard_at<T: Send + 'static>(
        &self,
        number: usize,
        call: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.executors()?.shards[number].ask(call).await
    }

    /// Sends `call` to a shard, without a timeout or a result. The caller must limit the number of such calls.
    pub(crate) fn send_to_shard(&self, number: usize, call: MachineCall<Shard, shard::Effects>) {
        if let Ok(executors) = self.executors() {
            (executors.shards[number].sender)(call);
        }
    }

    pub fn shard_count(&self) -> Result<usize, Unanswered> {
        Ok(self.executors()?.shards.len())
    }

    /// Runs `call` on one shard after the other.
    pub async fn shards<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, Unanswered> {
        let mut answers = Vec::new();
        for shard in &self.executors()?.shards {
            answers.push(shard.ask(call.clone()).await?);
        }
        Ok(answers)
    }

    /// Changes the replica's metrics, if it answers.
    pub async fn note(&self, change: impl FnOnce(&mut Metrics) + Send + 'static) {
        let _ = self.replica(|replica, _, _| change(replica.metrics())).await;
    }

    pub async fn count(&self, counter: Counter) {
        self.note(move |metrics| metrics.count(counter)).await;
    }

    /// Returns a report that was started after this call. Concurrent callers share one report. Surveys of one kind are
    /// separated by a pause in proportion to their cost, so more callers do not take more of an executor's time.
    pub async fn survey(&self, kind: SurveyKind) -> Result<Arc<Report>, Unanswered> {
        let (waiter, receiver) = oneshot::channel();
        {
            let mut waiting = self.executors()?.waiting.lock().expect("no holder panics");
            if let Some((_, waiters)) = waiting.iter_mut().find(|(other, _)| *other == kind) {
                waiters.retain(|waiter| !waiter.is_closed());
                waiters.push(waiter);
            } else {
                waiting.push((kind, vec![waiter]));
                tokio::spawn(self.clone().survey_while_asked(kind));
            }
        }
        receiver.await.unwrap_or(Err(Unanswered::Silent))
    }

    /// Makes reports of this kind until no caller waits. It pauses after each report: if the report cost an executor 1
    /// ms of CPU time, the pause is `SURVEY_REST_FACTOR` ms.
    async fn survey_while_asked(self, kind: SurveyKind) {
        while let Some(waiters) = self.take_waiters(kind) {
            let gathered = self.gather(kind).await;
            let cost = gathered.as_ref().map_or(Duration::ZERO, |(_, cost)| *cost);
            let pause_end = Instant::now()
                + (cost * limits::SURVEY_REST_FACTOR).min(Duration::from_millis(limits::SURVEY_REST_MS_MAX));
            let report = gathered.map(|(report, _)| Arc::new(report));
            for waiter in waiters {
                let _ = waiter.send(report.clone());
            }
            drop(report);
            sleep_until(pause_end).await;
        }
    }

    /// Takes the callers that wait for a survey of this kind. If there are none, removes the kind from `waiting` and
    /// returns `None`. The survey task then ends, and the next caller starts a new task.
    fn take_waiters(&self, kind: SurveyKind) -> Option<Vec<Waiter>> {
        let mut waiting = self.0.get()?.waiting.lock().expect("no holder panics");
        waiting.retain(|(other, waiters)| *other != kind || !waiters.is_empty());
        waiting.iter_mut().find(|(other, _)| *other == kind).map(|(_, waiters)| std::mem::take(waiters))
    }

    /// Collects one report, and returns it with its cost in CPU time. The cost is that of the replica plus that of the
    /// slowest shard, because one executor may run both.
    pub async fn gather(&self, kind: SurveyKind) -> Result<(Report, Duration), Unanswered> {
        let (mut shards, mut costs) = (Vec::new(), Vec::new());
        for number in 0..if kind.needs_shards() { self.shard_count()? } else { 0 } {
            let (part, cost) = self.gather_part(number, kind).await?;
            shards.push(part);
            costs.push(cost);
        }
        let (replica, cost) = self.replica(move |replica, now, _| with_cpu_time(|| replica.report(kind, now))).await?;
        Ok((Report { shards, replica }, cost + costs.into_iter().max().unwrap_or_default()))
    }

    /// Collects one shard's report and its cost in CPU time. The cost includes the console's own work, which may run on
    /// an executor's CPU.
    async fn gather_part(&self, number: usize, kind: SurveyKind) -> Result<(ShardReport, Duration), Unanswered> {
        let (mut lists, mut cost) =
            self.shard_at(number, move |shard, _, _| with_cpu_time(|| Lists::begin(shard, kind))).await?;
        // Copy long lists in slices, so that the shard serves its clients in between.
        while let Some(cursor) = lists.cursor() {
            let (slice, copy_cost) =
                self.shard_at(number, move |shard, _, _| with_cpu_time(|| cursor.copy_slice(shard))).await?;
            let ((), add_cost) = with_cpu_time(|| lists.add(slice));
            cost += copy_cost + add_cost;
        }
        let (part, finish_cost) = offload_if_long(lists.line_count(), || with_cpu_time(|| lists.finish())).await;
        Ok((part, cost + finish_cost))
    }
}

/// The result of `work`, and the processor time that it took.
fn with_cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = clock::thread_cpu_time();
    (work(), clock::thread_cpu_time().saturating_sub(before))
}
