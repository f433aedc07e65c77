//! Measures TLS handshakes per second, full or resumed.
//!
//! Each client is a thread that repeatedly connects, does the TLS handshake, sends `ruok` and reads the whole reply.
//! Any reply proves that the server has completed the handshake. No session is opened, so the server's disk does not
//! affect the result.

use std::io::Read;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::endpoint::{self, Endpoint};
use super::session::ANSWER_TIMEOUT;
use super::{Measure, Run, interrupt, report, system};

/// The state that all clients share.
#[derive(Default)]
struct Progress {
    full: AtomicU64,
    resumed: AtomicU64,
    is_over: AtomicBool,
}

/// Counts and CPU seconds at the start or end of the measurement.
struct Sample {
    at: Instant,
    full: u64,
    resumed: u64,
    server_cpu: f64,
    generator_cpu: f64,
}

pub(crate) fn measure(args: &Run) -> Result<(), String> {
    let client = args.stores.client.as_ref().ok_or("this measurement needs --trust-store")?;
    let resumes = args.measure == Some(Measure::ResumedHandshakes);
    let (servers, cpus) = (endpoint::resolve(args)?, args.cpus()?);
    let progress = &Progress::default();
    let (first, last) = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for number in 0..args.connections() {
            let mut server = servers[number % servers.len()].clone();
            if resumes {
                server.tls = Some(client.resuming());
            }
            let cpu = (!cpus.is_empty()).then(|| cpus[number % cpus.len()]);
            threads.push(scope.spawn(move || {
                run_client(&server, cpu, progress).inspect_err(|_| progress.is_over.store(true, Relaxed))
            }));
        }
        let first = sample_after(args.warmup(), args, progress);
        let period = first.and_then(|first| Ok((first, sample_after(args.duration(), args, progress)?)));
        progress.is_over.store(true, Relaxed);
        for thread in threads {
            thread.join().map_err(|_| "a client's thread died")??;
        }
        period
    })?;
    let name = if resumes { "resumed-handshakes" } else { "handshakes" };
    report::print_measure(args, results_json(args, name, &first, &last)?);
    Ok(())
}

fn run_client(server: &Endpoint, cpu: Option<usize>, progress: &Progress) -> Result<(), String> {
    if let Some(cpu) = cpu {
        system::pin_to(cpu)?;
    }
    while !progress.is_over.load(Relaxed) {
        let mut stream = server.connect_and_send(0, ANSWER_TIMEOUT, b"ruok")?;
        server.finish_tls(&mut stream)?;
        if stream.read_to_end(&mut Vec::new()).map_err(|e| format!("TLS with {server}: {e}"))? == 0 {
            return Err(format!("{server} closed a connection without an answer"));
        }
        let count = if stream.is_resumed() { &progress.resumed } else { &progress.full };
        count.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// Takes a sample when `time` has passed, when a client has failed, or after Ctrl-C.
fn sample_after(time: Duration, args: &Run, progress: &Progress) -> Result<Sample, String> {
    let start = Instant::now();
    while start.elapsed() < time && !progress.is_over.load(Relaxed) && !interrupt::is_requested() {
        std::thread::sleep(time.saturating_sub(start.elapsed()).min(Duration::from_millis(200)));
    }
    Ok(Sample {
        at: Instant::now(),
        full: progress.full.load(Relaxed),
        resumed: progress.resumed.load(Relaxed),
        server_cpu: system::cpu_seconds(&args.server_pid)?,
        generator_cpu: system::cpu_seconds(&[std::process::id()])?,
    })
}

fn results_json(args: &Run, name: &str, first: &Sample, last: &Sample) -> Result<Value, String> {
    let seconds = (last.at - first.at).as_secs_f64();
    let resumed = last.resumed - first.resumed;
    let count = last.full - first.full + resumed;
    if count == 0 {
        interrupt::check()?;
        return Err("no handshake was completed within --duration".into());
    }
    let mut value = json!({
        "measure": name,
        "handshakes": count,
        "resumed": resumed,
        "handshakes_per_s": count as f64 / seconds,
        "generator_cpu": (last.generator_cpu - first.generator_cpu) / seconds,
    });
    if !args.server_pid.is_empty() {
        value["server_cpu_us_each"] = ((last.server_cpu - first.server_cpu) * 1e6 / count as f64).into();
    }
    Ok(value)
}
