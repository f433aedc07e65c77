//! Runs the load generator, `ringkeeper bench`, as a child process. Also detects *disturbed* rounds, in which other
//! processes used too much CPU time.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::machine;
use crate::options::Options;
use crate::party::Party;
use crate::server::Server;

/// The binary that cargo built along with this benchmark, in the same profile.
pub(crate) fn binary() -> &'static str {
    env!("CARGO_BIN_EXE_ringkeeper")
}

/// Runs `ringkeeper bench` with `arguments` against all servers of the party, and returns its report.
pub(crate) fn run(options: &Options, party: &Party, arguments: &str) -> Result<Value, String> {
    let pids: Vec<String> = party.pids().iter().map(u32::to_string).collect();
    let output = Command::new(binary())
        .args(["bench", "--json", "--quiet", "--server", &party.addresses()?])
        .args(["--server-pid", &pids.join(",")])
        .args(["--cpu", &options.bench_cpu.to_string()])
        .args(arguments.split_whitespace())
        .stdin(Stdio::null())
        .output()
        .map_err(|e| format!("cannot run {}: {e}", binary()))?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {} ({arguments})", party.kind, message.trim()));
    }
    serde_json::from_slice(&output.stdout).map_err(|e| format!("the generator's report: {e}"))
}

/// Waits until a server that was just started serves, or fails when its process ends.
pub(crate) fn first_read(server: &mut Server) -> Result<(), String> {
    let mut child = Command::new(binary())
        .args(["bench", "--json", "--quiet", "--measure", "first-read", "--server", &server.address()])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn()
        .map_err(|e| format!("cannot run {}: {e}", binary()))?;
    loop {
        match child.try_wait().map_err(|e| e.to_string())? {
            Some(status) if status.success() => return Ok(()),
            Some(_) => return Err(format!("{} never served", server.kind)),
            None if server.has_ended() => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(format!("{} ended instead of serving", server.kind));
            }
            None => std::thread::sleep(Duration::from_millis(2)),
        }
    }
}

/// Warms up the servers with load that is not measured.
pub(crate) fn warm_up(options: &Options, party: &Party) -> Result<(), String> {
    let half_ms = options.warm_up(party.kind).as_millis() / 2;
    for size in ["-c 128 -k 16", "-c 16 -k 1"] {
        run(options, party, &format!("--workload mixed --read-ratio 2 --warmup 0 --duration {half_ms}ms {size}"))?;
    }
    Ok(())
}

/// The result of one round of measurement.
pub(crate) struct Round {
    pub report: Value,
    /// The fraction of a CPU that other processes or the hypervisor used.
    pub noise: f64,
}

/// Runs `measure` and finds out how much of the machine was used by neither the servers nor the generator.
pub(crate) fn watched(party: &Party, measure: impl FnOnce(&Party) -> Result<Value, String>) -> Result<Round, String> {
    let before = machine::Usage::take(&party.pids())?;
    let start = Instant::now();
    let report = measure(party)?;
    let noise = machine::Usage::take(&party.pids())?.unexplained_since(&before) / start.elapsed().as_secs_f64();
    Ok(Round { report, noise })
}

/// Creates `count` znodes of 100 bytes below `root`, and reports their memory and the slowest create.
pub(crate) fn load_znodes(options: &Options, party: &Party, root: &str, count: u64) -> Result<Value, String> {
    run(options, party, &format!("--measure load-znodes --root {root} --keep --count {count} --value-bytes 100"))
}

pub(crate) fn number(report: &Value, name: &str) -> Result<f64, String> {
    report[name].as_f64().ok_or(format!("the generator's report has no {name}"))
}
