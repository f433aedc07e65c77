//! Asks the machines. An errand is a short function that an executor runs on its machine, within a turn.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ringkeeper_machines::replica::{self, Replica};
use ringkeeper_machines::shard::{self, Shard, WatchList};
use ringkeeper_state::mail::metrics::{Counter, Metrics};
use ringkeeper_state::mail::{Report, ShardReport, SurveyKind};
use ringkeeper_wire::base::{Now, limits};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

/// Work for the machine `M`, whose effects are `E`. Clients of that executor wait while it runs.
pub type MachineCall<M, E> = Box<dyn FnOnce(&mut M, Now, &mut E) + Send>;

/// Brings an errand to the executor of its machine.
pub type CallSender<M, E> = Box<dyn Fn(MachineCall<M, E>) + Send + Sync>;

/// Why the machines gave no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unanswered {
    Starting,
    Silent,
}

impl fmt::Display for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unanswered::Starting => f.write_str("the server is still reading its data"),
            Unanswered::Silent => write!(f, "a core of the server has not answered for {} s", limits::ERRAND_MS / 1000),
        }
    }
}

/// The way to the replica and the shards of this server.
#[derive(Clone, Default)]
pub struct Machines(Arc<OnceLock<Reach>>);

struct Reach {
    replica: Way<Replica, replica::Effects>,
    shards: Vec<Way<Shard, shard::Effects>>,
    /// For each kind of survey that is asked for at the moment, those who wait for the next one.
    waiting: Mutex<Vec<(SurveyKind, Vec<Asker>)>>,
}

type Asker = oneshot::Sender<Result<Arc<Report>, Unanswered>>;

struct Way<M, E> {
    courier: CallSender<M, E>,
    /// Bounds the errands that wait for an executor.
    room: Arc<Semaphore>,
}

impl<M, E> Way<M, E> {
    fn new(courier: CallSender<M, E>) -> Way<M, E> {
        Way { courier, room: Arc::new(Semaphore::new(limits::ERRANDS_MAX)) }
    }

    async fn ask<T: Send + 'static>(
        &self,
        errand: impl FnOnce(&mut M, Now, &mut E) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        let answered = async {
            let place = self.room.clone().acquire_owned().await.ok()?;
            let (answer, hear) = oneshot::channel();
            (self.courier)(Box::new(move |machine, now, out| {
                drop(place);
                // A caller that was told of a failure must not see its command carried out later.
                if !answer.is_closed() {
                    let _ = answer.send(errand(machine, now, out));
                }
            }));
            hear.await.ok()
        };
        timeout(Duration::from_millis(limits::ERRAND_MS), answered).await.ok().flatten().ok_or(Unanswered::Silent)
    }
}

impl Machines {
    /// The machines exist from now on. The driver calls this once.
    pub fn connect(
        &self,
        replica: CallSender<Replica, replica::Effects>,
        shards: Vec<CallSender<Shard, shard::Effects>>,
    ) {
        let shards = shards.into_iter().map(Way::new).collect();
        self.0.get_or_init(|| Reach { replica: Way::new(replica), shards, waiting: Mutex::default() });
    }

    fn reach(&self) -> Result<&Reach, Unanswered> {
        self.0.get().ok_or(Unanswered::Starting)
    }

    /// Runs `errand` on the replica. The driver carries out its effects in the same turn.
    pub async fn replica<T: Send + 'static>(
        &self,
        errand: impl FnOnce(&mut Replica, Now, &mut replica::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.reach()?.replica.ask(errand).await
    }

    /// Runs `errand` on the first shard. Its tree has what is committed, as that of every shard.
    pub async fn shard<T: Send + 'static>(
        &self,
        errand: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.shard_at(0, errand).await
    }

    /// Runs `errand` on the shard of a number below [`Machines::shard_count`].
    pub async fn shard_at<T: Send + 'static>(
        &self,
        number: usize,
        errand: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Send + 'static,
    ) -> Result<T, Unanswered> {
        self.reach()?.shards[number].ask(errand).await
    }

    pub fn shard_count(&self) -> Result<usize, Unanswered> {
        Ok(self.reach()?.shards.len())
    }

    /// Runs `errand` on one shard after the other.
    pub async fn shards<T: Send + 'static>(
        &self,
        errand: impl FnOnce(&mut Shard, Now, &mut shard::Effects) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, Unanswered> {
        let mut answers = Vec::new();
        for shard in &self.reach()?.shards {
            answers.push(shard.ask(errand.clone()).await?);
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

    /// A report that was begun after this call. Callers that wait at the same time share one, and after each survey
    /// its kind rests in proportion to what it cost. So more callers do not take more of an executor's time.
    pub async fn survey(&self, kind: SurveyKind) -> Result<Arc<Report>, Unanswered> {
        let (asker, hear) = oneshot::channel();
        {
            let mut waiting = self.reach()?.waiting.lock().expect("no holder panics");
            if let Some((_, askers)) = waiting.iter_mut().find(|(other, _)| *other == kind) {
                askers.retain(|asker| !asker.is_closed());
                askers.push(asker);
            } else {
                waiting.push((kind, vec![asker]));
                tokio::spawn(self.clone().survey_while_asked(kind));
            }
        }
        hear.await.unwrap_or(Err(Unanswered::Silent))
    }

    async fn survey_while_asked(self, kind: SurveyKind) {
        while let Some(askers) = self.take_askers(kind) {
            let gathered = self.gather(kind).await;
            let cost = gathered.as_ref().map_or(Duration::ZERO, |(_, cost)| *cost);
            let rested = Instant::now()
                + (cost * limits::SURVEY_REST_FACTOR).min(Duration::from_millis(limits::SURVEY_REST_MS_MAX));
            let report = gathered.map(|(report, _)| Arc::new(report));
            for asker in askers {
                let _ = asker.send(report.clone());
            }
            drop(report);
            sleep_until(rested).await;
        }
    }

    /// `None` if nobody waits. The next caller then starts a task of its own.
    fn take_askers(&self, kind: SurveyKind) -> Option<Vec<Asker>> {
        let mut waiting = self.0.get()?.waiting.lock().expect("no holder panics");
        waiting.retain(|(other, askers)| *other != kind || !askers.is_empty());
        waiting.iter_mut().find(|(other, _)| *other == kind).map(|(_, askers)| std::mem::take(askers))
    }

    /// The report, and the most processor time that one executor may have spent on it.
    async fn gather(&self, kind: SurveyKind) -> Result<(Report, Duration), Unanswered> {
        let (mut shards, mut costs) = (Vec::new(), Vec::new());
        for number in 0..if kind.needs_shards() { self.shard_count()? } else { 0 } {
            let (part, cost) = self.gather_part(number, kind).await?;
            shards.push(part);
            costs.push(cost);
        }
        let (replica, cost) = self.replica(move |replica, now, _| priced(|| replica.report(kind, now))).await?;
        Ok((Report { shards, replica }, cost + costs.into_iter().max().unwrap_or_default()))
    }

    /// One shard's part, and its processor time. Between two slices of its watches the shard serves its clients.
    async fn gather_part(&self, number: usize, kind: SurveyKind) -> Result<(ShardReport, Duration), Unanswered> {
        let (mut part, mut cost) =
            self.shard_at(number, move |shard, _, _| priced(|| shard.report_without_watches(kind))).await?;
        let Some(mut list) = WatchList::of(kind) else { return Ok((part, cost)) };
        loop {
            let slice =
                move |shard: &mut Shard, _, _: &mut shard::Effects| (priced(|| shard.list_watches(&mut list)), list);
            let ((has_more, took), longer) = self.shard_at(number, slice).await?;
            (list, cost) = (longer, cost + took);
            if !has_more {
                list.fill(&mut part);
                return Ok((part, cost));
            }
        }
    }
}

/// The result of `work`, and the processor time that it took.
fn priced<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let before = used();
    (work(), used().saturating_sub(before))
}
