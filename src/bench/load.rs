//! The load threads. Each thread drives its share of the connections with one epoll loop.
//!
//! Only the period is measured. There are two modes:
//!
//! - Closed loop: each reply triggers the next request on its connection. The replies of one read cause one write.
//! - Open loop (`--rate`): requests are due at fixed times, and latency counts from the due time. A stall of the server
//!   therefore does not look like a single slow request (coordinated omission). A request that is due in the period
//!   counts even if it is answered later or never sent.
//!
//! Times of type `u64` are in nanoseconds.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::beside::{Disturbance, DisturbanceReport};
use super::conn::{Conn, READ_BYTES_MIN};
use super::pauses::Pauses;
use super::plan::Plan;
use super::tally::{Counted, Tally};
use super::{Run, endpoint, interrupt, session, system};
use mio::{Events, Poll, Token};
use ringkeeper_wire::base::SplitMix64;

/// The benchmark run fails if requests are in flight and no reply arrives for this long.
const REPLY_TIMEOUT_NS: u64 = 30_000_000_000;
/// How long after the end of the period the last answers may come.
const DRAIN_TIMEOUT_NS: u64 = 30_000_000_000;
/// The interval for pinging idle connections and checking `REPLY_TIMEOUT_NS`.
const KEEP_ALIVE_INTERVAL_NS: u64 = 500_000_000;
/// If a pass of the loop takes this much longer than its sleep allowed, the generator has paused.
const PASS_NS_MAX: u64 = 2_000_000;

/// The settings and shared state of a load thread.
struct Task {
    plan: Arc<Plan>,
    /// The start of the benchmark run, from which all times count.
    run_start: Instant,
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
    let opened = session::open_many(&servers, args.connections(), args.session_timeout_ms(), |_| {})?;
    let mut conns: Vec<Vec<Conn>> = (0..args.threads).map(|_| Vec::new()).collect();
    for (id, one) in opened.into_iter().enumerate() {
        let one = if args.requests.linearizable { session::linearize(one)? } else { one };
        let conn = Conn::new(one, id as u32, args.outstanding(), &plan);
        conns[id % args.threads].push(conn);
    }
    let (period_start_ns, period_end_ns) =
        (args.warmup().as_nanos() as u64, (args.warmup() + args.duration()).as_nanos() as u64);
    // An open loop measures the requests that were due in the period, and a closed loop those answered in it.
    let by = if args.rate.is_some() { Counted::ByDue } else { Counted::ByAnswer };
    let answered = Arc::new(AtomicU64::new(0));
    let stop = Arc::new(AtomicBool::new(false));
    let run_start = Instant::now();
    let mut threads = Vec::new();
    let mut cpu_times = Vec::new();
    for (number, conns) in conns.into_iter().enumerate() {
        let interval_ns = args.rate.map(|rate| 1e9 * args.threads as f64 / rate);
        let task = Task {
            plan: plan.clone(),
            run_start,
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
            let outcome = run_load_thread(conns, &task, &mut tally);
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

fn run_load_thread(mut conns: Vec<Conn>, task: &Task, tally: &mut Tally) -> Result<(), String> {
    task.cpu_time.id.store(system::thread_id(), Ordering::Relaxed);
    if let Some(cpu) = task.cpu {
        system::pin_to(cpu)?;
    }
    let run_start = task.run_start;
    let clock = || run_start.elapsed().as_nanos() as u64;
    let mut poll = Poll::new().map_err(|e| format!("epoll: {e}"))?;
    let mut events = Events::with_capacity(1024);
    let mut inbuf = vec![0; 4 * READ_BYTES_MIN];
    let mut rng = SplitMix64(task.seed);
    for (number, conn) in conns.iter_mut().enumerate() {
        conn.register(poll.registry(), Token(number))?;
    }
    let mut open_loop = task.interval_ns.map(|interval_ns| OpenLoop::new(interval_ns, task, conns.len()));
    if open_loop.is_none() {
        let now = clock();
        for conn in &mut conns {
            for _ in 0..task.outstanding {
                conn.issue(&task.plan, &mut rng, now);
            }
            conn.flush(poll.registry(), now)?;
        }
    }
    // This thread's part of `task.answered`, which all threads share.
    let mut published = 0;
    let (mut last_answer, mut next_housekeeping) = (clock(), 0);
    loop {
        let mut now = clock();
        if let Some(open_loop) = &mut open_loop {
            open_loop.issue_due(now, &mut conns, task, &mut rng, poll.registry(), tally)?;
        }
        if now >= task.period_end_ns || task.stop.load(Ordering::Relaxed) || interrupt::is_requested() {
            tally.end_early(now);
            break;
        }
        let timeout =
            open_loop.as_mut().map_or(Duration::from_millis(100), |open_loop| open_loop.poll_timeout(clock()));
        // This thread is about to spin, so let the thread of `--beside` run.
        if task.shares_cpu_with_beside && timeout.is_zero() {
            std::thread::yield_now();
        }
        wait(&mut poll, &mut events, timeout)?;
        for event in &events {
            let number = event.token().0;
            let conn = &mut conns[number];
            if event.is_writable() && conn.has_unwritten() {
                conn.flush(poll.registry(), clock())?;
            }
            if !event.is_readable() {
                continue;
            }
            let count = conn.receive(&mut inbuf, event.is_read_closed(), clock, tally)?;
            if count == 0 {
                continue;
            }
            now = clock();
            last_answer = now;
            match &mut open_loop {
                Some(open_loop) => open_loop.release_slots(number, count),
                None if now < task.period_end_ns => {
                    for _ in 0..count {
                        conn.issue(&task.plan, &mut rng, now);
                    }
                    conn.flush(poll.registry(), now)?;
                }
                None => {}
            }
        }
        task.answered.fetch_add(tally.total - std::mem::replace(&mut published, tally.total), Ordering::Relaxed);
        if now >= next_housekeeping {
            next_housekeeping = now + KEEP_ALIVE_INTERVAL_NS;
            keep_alive(&mut conns, &poll, now, last_answer)?;
        }
    }
    if let Some(open_loop) = &mut open_loop {
        open_loop.count_unsent(task, clock().min(task.period_end_ns), tally);
    }
    drain(conns, poll, events, inbuf, task, tally)
}

fn wait(poll: &mut Poll, events: &mut Events, timeout: Duration) -> Result<(), String> {
    match poll.poll(events, Some(timeout)) {
        Err(e) if e.kind() != std::io::ErrorKind::Interrupted => Err(format!("epoll: {e}")),
        _ => Ok(()),
    }
}

/// Pings idle sessions; fails if the server owes answers and keeps silent.
fn keep_alive(conns: &mut [Conn], poll: &Poll, now: u64, last_answer: u64) -> Result<(), String> {
    let mut waiting = false;
    for conn in conns {
        waiting |= conn.in_flight() > 0;
        conn.ping_if_idle(poll.registry(), now)?;
    }
    if waiting && now.saturating_sub(last_answer) > REPLY_TIMEOUT_NS {
        return Err("the server has answered nothing for 30 s".into());
    }
    Ok(())
}

/// Waits for the remaining replies, then closes the sessions. Fails if a request is never answered.
fn drain(
    mut conns: Vec<Conn>,
    mut poll: Poll,
    mut events: Events,
    mut inbuf: Vec<u8>,
    task: &Task,
    tally: &mut Tally,
) -> Result<(), String> {
    let clock = || task.run_start.elapsed().as_nanos() as u64;
    let mut unanswered: usize = conns.iter().map(Conn::in_flight).sum();
    let deadline = clock() + DRAIN_TIMEOUT_NS;
    while unanswered > 0 && !task.stop.load(Ordering::Relaxed) {
        if clock() > deadline {
            return Err(format!("{unanswered} requests were never answered"));
        }
        wait(&mut poll, &mut events, Duration::from_millis(100))?;
        for event in &events {
            let conn = &mut conns[event.token().0];
            if event.is_writable() && conn.has_unwritten() {
                conn.flush(poll.registry(), clock())?;
            }
            if event.is_readable() {
                unanswered -= conn.receive(&mut inbuf, event.is_read_closed(), clock, tally)?;
            }
        }
    }
    // The measurement is over, so an error no longer matters.
    let _ = session::close_all(conns.into_iter().filter_map(Conn::into_idle).collect());
    Ok(())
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
    /// The free request slots, oldest first. Each entry is the index of a connection that can send one more request.
    free_slots: VecDeque<u32>,
    /// The connections with bytes to flush. `is_dirty` marks the same connections by index.
    dirty: Vec<u32>,
    is_dirty: Vec<bool>,
}

impl OpenLoop {
    fn new(interval_ns: f64, task: &Task, conns: usize) -> Self {
        let free_slots = (0..task.outstanding).flat_map(|_| 0..conns as u32).collect();
        let dirty = Vec::with_capacity(conns);
        OpenLoop {
            interval_ns,
            next_due: task.first_due,
            was_full: false,
            expected_at: 0,
            pauses: Pauses::default(),
            free_slots,
            dirty,
            is_dirty: vec![false; conns],
        }
    }

    /// Sends the requests that are due, while slots are free.
    fn issue_due(
        &mut self,
        now: u64,
        conns: &mut [Conn],
        task: &Task,
        rng: &mut SplitMix64,
        registry: &mio::Registry,
        tally: &mut Tally,
    ) -> Result<(), String> {
        if !self.was_full {
            self.pauses.add(self.next_due as u64, now);
        } else if now > self.expected_at + PASS_NS_MAX {
            self.pauses.add(self.expected_at, now);
        }
        while self.next_due <= now.min(task.period_end_ns - 1) as f64 {
            let Some(number) = self.free_slots.pop_front() else { break };
            conns[number as usize].issue(&task.plan, rng, self.next_due as u64);
            tally.delayed(self.next_due as u64, self.pauses.since(self.next_due as u64));
            self.next_due += self.interval_ns;
            if !std::mem::replace(&mut self.is_dirty[number as usize], true) {
                self.dirty.push(number);
            }
        }
        self.was_full = self.free_slots.is_empty();
        for number in self.dirty.drain(..) {
            self.is_dirty[number as usize] = false;
            conns[number as usize].flush(registry, now)?;
        }
        Ok(())
    }

    /// Returns `count` slots of connection `number`, after that many replies.
    fn release_slots(&mut self, number: usize, count: usize) {
        for _ in 0..count {
            self.free_slots.push_back(number as u32);
        }
    }

    /// How long epoll may sleep. Its resolution is a millisecond, so the thread spins for the remainder.
    fn poll_timeout(&mut self, now: u64) -> Duration {
        // Without a free slot nothing can be sent before a reply arrives. The short sleep lets a pause show.
        let ahead = if self.free_slots.is_empty() { PASS_NS_MAX } else { (self.next_due - now as f64).max(0.0) as u64 };
        let timeout = Duration::from_millis((ahead / 1_000_000).min(100));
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
