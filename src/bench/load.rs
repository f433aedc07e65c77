//! The load threads. Each thread drives its share of the connections with one client loop.
//!
//! Only the period is measured. There are two modes:
//!
//! - Closed loop: each reply triggers the next request on its connection. The replies of one read cause one write.
//! - Open loop (`--rate`): requests are due at fixed times, and latency counts from the due time. A stall of the server
//!   therefore does not look like a single slow request (coordinated omission). A request that is due in the period
//!   counts even if it is answered later or never sent.
//!
//! Times of type `u64` are in nanoseconds since the start of the benchmark run.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::beside::{Disturbance, DisturbanceReport};
use super::clients::{ClientLoop, Clients, Load, SLEEP_MAX};
use super::conn::{Frames, Message};
use super::mix::ConnState;
use super::pauses::Pauses;
use super::plan::Plan;
use super::session::Opened;
use super::tally::{Counted, Tally};
use super::{Run, endpoint, interrupt, session, system};
use ringkeeper_wire::base::SplitMix64;

/// The benchmark run fails if requests are in flight and no reply arrives for this long.
const REPLY_TIMEOUT_NS: u64 = 30_000_000_000;
/// How long after the end of the period the last answers may come.
const DRAIN_TIMEOUT_NS: u64 = 30_000_000_000;
/// If a pass of the loop takes this much longer than its sleep allowed, the generator has paused.
const PASS_NS_MAX: u64 = 2_000_000;

/// The settings and shared state of a load thread.
struct Task {
    plan: Arc<Plan>,
    /// The end of the period; nothing is sent after it.
    period_end_ns: u64,
    /// The maximum number of requests in flight on each connection.
    outstanding: usize,
    /// Open loop: nanoseconds between two requests of this thread.
    interval_ns: Option<f64>,
    /// Open loop: when this thread's first request is due.
    first_due: f64,
    cpu: Option<usize>,
    shares_cpu_with_beside: bool,
    seed: u64,
    /// The count of replies for the progress line.
    answered: Arc<AtomicU64>,
    /// Set after a failure, to end the benchmark run early.
    stop: Arc<AtomicBool>,
    cpu_time: Arc<ThreadCpuTime>,
}

/// Lets the main thread read a load thread's CPU time, even after that thread has ended.
#[derive(Default)]
struct ThreadCpuTime {
    /// The thread's id, once it runs.
    id: AtomicU32,
    /// The thread often ends before the last sample is taken, and then has no entry in `/proc`.
    at_exit: OnceLock<f64>,
}

impl ThreadCpuTime {
    fn seconds(&self) -> f64 {
        let running = system::thread_cpu_seconds(self.id.load(Ordering::Relaxed)).ok();
        running.or_else(|| self.at_exit.get().copied()).unwrap_or_default()
    }
}

/// The result of a benchmark run.
pub(crate) struct Outcome {
    pub tally: Tally,
    /// Length of the period in seconds.
    pub seconds: f64,
    /// The servers' (average number of busy CPUs in the period, resident bytes at its end). `None` without
    /// `--server-pid`.
    pub server: Option<(f64, u64)>,
    /// CPU seconds per second of the load threads, over the period.
    pub generator_cpu: f64,
    pub beside: Option<DisturbanceReport>,
}

/// Opens the connections, runs warm-up and period, and returns what was measured.
/// The plan's znodes must have been prepared below `root`.
pub(crate) fn run(args: &Run, root: &str, plan: Plan) -> Result<Outcome, String> {
    let servers = endpoint::resolve(args)?;
    let cpus = args.cpus()?;
    let plan = Arc::new(plan);
    let disturbance = args.beside.map(|what| Disturbance::prepare(what, args, root)).transpose()?;
    let shares = share_out(session::open_for_load(args, &servers)?, args, &plan)?;
    let (period_start_ns, period_end_ns) =
        (args.warmup().as_nanos() as u64, (args.warmup() + args.duration()).as_nanos() as u64);
    // An open loop measures the requests that were due in the period, and a closed loop those answered in it.
    let by = if args.rate.is_some() { Counted::ByDue } else { Counted::ByAnswer };
    let answered = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let run_start = Instant::now();
    let mut threads = Vec::new();
    let mut cpu_times = Vec::new();
    for (number, (mut client_loop, states)) in shares.into_iter().enumerate() {
        client_loop.clients.start = run_start;
        let interval_ns = args.rate.map(|rate| 1e9 * args.threads as f64 / rate);
        let task = Task {
            plan: plan.clone(),
            period_end_ns,
            outstanding: args.outstanding(),
            interval_ns,
            // Stagger the threads, so that their requests are evenly spaced.
            first_due: interval_ns.unwrap_or(0.0) * number as f64 / args.threads as f64,
            cpu: (!cpus.is_empty()).then(|| cpus[number % cpus.len()]),
            shares_cpu_with_beside: disturbance.is_some(),
            seed: (args.round << 32) + number as u64 + 1,
            answered: answered.clone(),
            stop: stop.clone(),
            cpu_time: Arc::default(),
        };
        cpu_times.push(task.cpu_time.clone());
        let mut tally = Tally::new(period_start_ns, period_end_ns, by);
        threads.push(std::thread::spawn(move || {
            let outcome = run_load_thread(client_loop, states, &task, &mut tally);
            task.stop.fetch_or(outcome.is_err(), Ordering::Relaxed);
            task.cpu_time.at_exit.get_or_init(|| task.cpu_time.seconds());
            outcome.map(|()| tally)
        }));
    }
    let period = (run_start + args.warmup(), run_start + args.warmup() + args.duration());
    let beside = disturbance.map(|disturbance| disturbance.start(period.0, period.1, stop.clone()));
    let samples = supervise(args, run_start, &threads, &cpu_times, &answered);
    // If sampling has failed, for example because of a wrong pid, stop the load threads early.
    stop.fetch_or(samples.is_err(), Ordering::Relaxed);
    let mut total = Tally::new(period_start_ns, period_end_ns, by);
    let tallies: Vec<_> = threads.into_iter().map(JoinHandle::join).collect();
    stop.store(true, Ordering::Relaxed);
    let beside = beside.map(JoinHandle::join);
    for tally in tallies {
        total.merge(&tally.map_err(|_| "a load thread died")??);
    }
    let beside = beside.map(|done| done.map_err(|_| "the thread of --beside panicked")?).transpose()?;
    let (first, last) = samples?;
    let seconds = total.period_seconds();
    if seconds == 0.0 {
        return Err(interrupt::INTERRUPTED.into());
    }
    let span = (last.at - first.at).as_secs_f64();
    let server = first.server.zip(last.server).map(|(a, b)| ((b.0 - a.0) / span, b.1));
    Ok(Outcome {
        tally: total,
        seconds,
        server,
        generator_cpu: (last.generator_cpu - first.generator_cpu) / span,
        beside,
    })
}

/// Deals the sessions out to the threads. Returns each thread's loop, and the plan's state for each of its clients.
fn share_out(sessions: Vec<Opened>, args: &Run, plan: &Plan) -> Result<Vec<(ClientLoop, Vec<ConnState>)>, String> {
    let mut shares = Vec::from_iter((0..args.threads).map(|_| (Vec::new(), Vec::new())));
    for (id, session) in sessions.into_iter().enumerate() {
        let (sessions, states) = &mut shares[id % args.threads];
        sessions.push(session);
        states.push(plan.new_conn_state(id as u32));
    }
    let with_loop = |(sessions, states)| {
        // Only the body of a failed multi is read, at 13 bytes for each operation.
        // Copying large values would slow the load.
        let mut client_loop = ClientLoop::new(sessions, 64 << 10)?;
        // No request shall wait for an allocation.
        for conn in &mut client_loop.clients.conns {
            conn.in_flight.reserve_exact(args.outstanding());
            conn.out.reserve_exact(args.outstanding() * plan.request_bytes_max() + 64);
        }
        Ok((client_loop, states))
    };
    shares.into_iter().map(with_loop).collect()
}

/// The CPU seconds used up to the time `at`. `generator_cpu` is the sum over the load threads.
struct Sample {
    at: Instant,
    /// CPU seconds and resident bytes of the servers.
    server: Option<(f64, u64)>,
    generator_cpu: f64,
}

impl Sample {
    fn take(args: &Run, cpu_times: &[Arc<ThreadCpuTime>]) -> Result<Sample, String> {
        let pids = &args.server_pid;
        let server = match pids.is_empty() {
            true => None,
            false => Some((system::cpu_seconds(pids)?, system::resident_bytes(pids)?)),
        };
        let generator_cpu = cpu_times.iter().map(|time| time.seconds()).sum();
        Ok(Sample { at: Instant::now(), server, generator_cpu })
    }
}

/// Prints progress until the period ends. Returns the CPU and memory samples from its start and its end.
fn supervise<T>(
    args: &Run,
    run_start: Instant,
    threads: &[JoinHandle<T>],
    cpu_times: &[Arc<ThreadCpuTime>],
    answered: &AtomicU64,
) -> Result<(Sample, Sample), String> {
    let wait_until = |when: Duration| {
        let mut last_report = (run_start.elapsed(), answered.load(Ordering::Relaxed));
        while run_start.elapsed() < when && !threads.iter().any(JoinHandle::is_finished) {
            std::thread::sleep((when - run_start.elapsed().min(when)).min(Duration::from_millis(200)));
            let now = run_start.elapsed();
            if now - last_report.0 >= Duration::from_secs(2) {
                let count = answered.load(Ordering::Relaxed);
                let rate = (count - last_report.1) as f64 / (now - last_report.0).as_secs_f64();
                let phase = if now < args.warmup() { "warming up" } else { "measuring" };
                let total_seconds = (args.warmup() + args.duration()).as_secs();
                args.progress(&format!("{phase}, {} s of {total_seconds}: {rate:.0} operations/s", now.as_secs()));
                last_report = (now, count);
            }
        }
    };
    wait_until(args.warmup());
    let first = Sample::take(args, cpu_times)?;
    wait_until(args.warmup() + args.duration());
    Ok((first, Sample::take(args, cpu_times)?))
}

fn run_load_thread(
    mut client_loop: ClientLoop,
    states: Vec<ConnState>,
    task: &Task,
    tally: &mut Tally,
) -> Result<(), String> {
    task.cpu_time.id.store(system::thread_id(), Ordering::Relaxed);
    if let Some(cpu) = task.cpu {
        system::pin_to(cpu)?;
    }
    let clients = &mut client_loop.clients;
    let open_loop = task.interval_ns.map(|interval_ns| OpenLoop::new(interval_ns, task, clients.count()));
    let mut requests = Requests { plan: &task.plan, rng: SplitMix64(task.seed), states, issued: 0 };
    let now = clients.read_clock();
    if open_loop.is_none() {
        for client in 0..clients.count() {
            requests.issue(clients, client, task.outstanding, now);
            clients.flush()?;
        }
    }
    let mut load = LoadThread {
        task,
        tally,
        requests,
        open_loop,
        published: 0,
        released: 0,
        silent_since: now,
        last_pass: now,
        drain_deadline: None,
    };
    client_loop.run(&mut load)?;
    if let Some(open_loop) = &mut load.open_loop {
        open_loop.count_unsent(task, client_loop.clients.read_clock().min(task.period_end_ns), load.tally);
    }
    load.drain_deadline = Some(client_loop.clients.read_clock() + DRAIN_TIMEOUT_NS);
    client_loop.run(&mut load)?;
    // The measurement is over, so an error no longer matters.
    let _ = client_loop.close();
    Ok(())
}

/// Draws the requests of one thread from the plan.
struct Requests<'a> {
    plan: &'a Plan,
    rng: SplitMix64,
    /// The workload's state for each client, such as the znodes that it has created.
    states: Vec<ConnState>,
    issued: u64,
}

impl Requests<'_> {
    /// Queues the client's next `count` requests. `start_ns` is what their latency counts from.
    #[inline]
    fn issue(&mut self, clients: &mut Clients, client: usize, count: usize, start_ns: u64) {
        let (conn, state) = (clients.sender(client), &mut self.states[client]);
        for _ in 0..count {
            conn.issue(start_ns, |xid, out| self.plan.next(&mut self.rng, state, xid, out));
            state.step += 1;
        }
        self.issued += count as u64;
    }
}

struct LoadThread<'a> {
    task: &'a Task,
    tally: &'a mut Tally,
    requests: Requests<'a>,
    open_loop: Option<OpenLoop>,
    /// This thread's part of `task.answered`, which all threads share.
    published: u64,
    /// The number of replies whose slots have been given to new requests.
    released: u64,
    /// The time of the last reply, or the last time at which none was owed.
    silent_since: u64,
    last_pass: u64,
    /// Set after the period, while the thread only waits for the remaining replies.
    drain_deadline: Option<u64>,
}

impl Load for LoadThread<'_> {
    fn before_sleep(&mut self, clients: &mut Clients) -> Result<Option<Duration>, String> {
        let (task, now, answered) = (self.task, clients.now, self.tally.total);
        let unanswered = self.requests.issued - answered;
        if let Some(deadline) = self.drain_deadline {
            let is_waiting = unanswered > 0 && !task.stop.load(Ordering::Relaxed);
            if is_waiting && now > deadline {
                return Err(format!("{unanswered} requests were never answered"));
            }
            return Ok(is_waiting.then_some(SLEEP_MAX));
        }
        task.answered.fetch_add(answered - std::mem::replace(&mut self.published, answered), Ordering::Relaxed);
        // Silence counts only up to the last pass, because this process may have been paused since then.
        let last_pass = std::mem::replace(&mut self.last_pass, now);
        if unanswered == 0 {
            self.silent_since = now;
        } else if last_pass > self.silent_since + REPLY_TIMEOUT_NS {
            return Err("the server has answered nothing for 30 s".into());
        }
        if let Some(open_loop) = &mut self.open_loop {
            open_loop.issue_due(clients, task, &mut self.requests, self.tally)?;
        }
        if now >= task.period_end_ns || task.stop.load(Ordering::Relaxed) || interrupt::is_requested() {
            self.tally.end_early(now);
            return Ok(None);
        }
        let sleep = self.open_loop.as_mut().map_or(SLEEP_MAX, |open_loop| open_loop.poll_timeout(clients.read_clock()));
        // This thread is about to spin, so let the thread of `--beside` run.
        if task.shares_cpu_with_beside && sleep.is_zero() {
            std::thread::yield_now();
        }
        Ok(Some(sleep))
    }

    fn on_read(&mut self, clients: &mut Clients, client: usize, frames: &mut Frames<'_>) -> Result<(), String> {
        let (now, conn) = (clients.read_clock(), &mut clients.conns[client]);
        while let Some(message) = conn.next_message(frames)? {
            if let Message::Reply(reply) = message {
                if reply.error != 0 {
                    self.tally.error(reply.error);
                }
                self.tally.answered(reply.kind, reply.start_ns, now);
            }
        }
        self.tally.flush(now);
        Ok(())
    }

    fn after_reads(&mut self, clients: &mut Clients, client: usize) {
        let count = (self.tally.total - std::mem::replace(&mut self.released, self.tally.total)) as usize;
        if count == 0 || self.drain_deadline.is_some() {
            return;
        }
        let now = clients.read_clock();
        self.silent_since = now;
        match &mut self.open_loop {
            Some(open_loop) => (0..count).for_each(|_| open_loop.free_slots.push_back(client as u32)),
            None if now < self.task.period_end_ns => self.requests.issue(clients, client, count, now),
            None => {}
        }
    }
}

/// The timetable of an open loop.
struct OpenLoop {
    interval_ns: f64,
    next_due: f64,
    /// Whether the last `issue_due` used up the slots. Later requests then wait for the server, not for the generator.
    was_full: bool,
    /// When the next call of `issue_due` is expected at the latest.
    expected_at: u64,
    pauses: Pauses,
    /// The free request slots, oldest first. Each entry is a client that can send one more request.
    free_slots: VecDeque<u32>,
}

impl OpenLoop {
    fn new(interval_ns: f64, task: &Task, conns: usize) -> Self {
        let free_slots = (0..task.outstanding).flat_map(|_| 0..conns as u32).collect();
        OpenLoop {
            interval_ns,
            next_due: task.first_due,
            was_full: false,
            expected_at: 0,
            pauses: Pauses::default(),
            free_slots,
        }
    }

    /// Sends the requests that are due, while slots are free.
    fn issue_due(
        &mut self,
        clients: &mut Clients,
        task: &Task,
        requests: &mut Requests<'_>,
        tally: &mut Tally,
    ) -> Result<(), String> {
        let now = clients.now;
        if !self.was_full {
            self.pauses.add(self.next_due as u64, now);
        } else if now > self.expected_at + PASS_NS_MAX {
            self.pauses.add(self.expected_at, now);
        }
        while self.next_due <= now.min(task.period_end_ns - 1) as f64 {
            let Some(client) = self.free_slots.pop_front() else { break };
            requests.issue(clients, client as usize, 1, self.next_due as u64);
            tally.delayed(self.next_due as u64, self.pauses.since(self.next_due as u64));
            self.next_due += self.interval_ns;
        }
        self.was_full = self.free_slots.is_empty();
        clients.flush()
    }

    /// How long epoll may sleep. Its resolution is a millisecond, so the thread spins for the remainder.
    fn poll_timeout(&mut self, now: u64) -> Duration {
        // Without a free slot nothing can be sent before a reply arrives. The short sleep lets a pause show.
        let ahead = if self.free_slots.is_empty() { PASS_NS_MAX } else { (self.next_due - now as f64).max(0.0) as u64 };
        let timeout = Duration::from_millis(ahead / 1_000_000).min(SLEEP_MAX);
        self.expected_at = now + timeout.as_nanos() as u64;
        timeout
    }

    /// Counts the requests that were due before `end`, and never found a free connection.
    fn count_unsent(&mut self, task: &Task, end: u64, tally: &mut Tally) {
        while self.next_due < end as f64 {
            let due = self.next_due as u64;
            tally.delayed(due, self.pauses.since(due));
            tally.never_sent(task.plan.predominant_kind(), due);
            self.next_due += self.interval_ns;
        }
    }
}
