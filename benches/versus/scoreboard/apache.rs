//! Finds the jars of Apache ZooKeeper 3.9 for the benchmarks, and warms up its JIT compiler before a measurement.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::options::{Kind, Options};
use crate::party::Party;
use crate::{generator, machine};

/// The JIT is warm when its compilers take less than this share of the servers' processor time.
const WARM: f64 = 0.03;

/// The jars that `tests/lib/apache.sh` has fetched.
fn jars() -> Result<Vec<PathBuf>, String> {
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".cache/ringkeeper");
    let dir = std::env::var_os("RINGKEEPER_CACHE").map_or_else(home, PathBuf::from).join("apache39");
    if !dir.join(".ready").exists() {
        return Err(format!(
            "the jars of Apache ZooKeeper 3.9 are not in {}; fetch them with `tests/lib/apache.sh jars39`, or do \
             without them: --parts table,large,cores",
            dir.display()
        ));
    }
    let entries = std::fs::read_dir(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let mut jars: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    jars.retain(|path| path.extension().is_some_and(|it| it == "jar"));
    jars.sort();
    Ok(jars)
}

pub(crate) fn require() -> Result<(), String> {
    if !machine::is_in_path("java") {
        return Err("Java is missing; install it with `apt-get install default-jre-headless` (Debian or Ubuntu)".into());
    }
    jars().map(drop)
}

pub(crate) fn class_path() -> Result<String, String> {
    // This directory has a logging configuration that logs only errors.
    let settings = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/lib/java").to_owned();
    Ok(jars()?.iter().fold(settings, |path, jar| format!("{path}:{}", jar.display())))
}

/// The version that the running server reports in `srvr`.
pub(crate) fn version(party: &Party) -> String {
    let said = party.servers[0].says("Zookeeper version");
    said.as_deref().and_then(|said| said.split(['-', ',']).next()).unwrap_or("of unknown version").to_owned()
}

/// Lets the JVMs also use the load generator's CPU while `prepare` runs, to save time. They have already chosen their
/// garbage collector and thread counts for the server's CPU alone.
pub(crate) fn on_both_processors<T>(
    options: &Options,
    party: &Party,
    prepare: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    pin(party, &format!("{},{}", options.server_cpu, options.bench_cpu))?;
    let prepared = prepare()?;
    pin(party, &options.server_cpu).map(|()| prepared)
}

fn pin(party: &Party, cpus: &str) -> Result<(), String> {
    for pid in party.pids() {
        let mut command = Command::new("taskset");
        command.args(["-a", "-p", "-c", cpus, &pid.to_string()]).stdout(Stdio::null());
        // Require two successful passes. A thread that exits during a pass makes taskset fail, and a new thread is
        // missed.
        let passes = (0..5).filter(|_| command.status().is_ok_and(|status| status.success())).take(2).count();
        if passes < 2 {
            return Err(format!("cannot move {party} to CPU {cpus}"));
        }
    }
    Ok(())
}

/// A sample of the CPU seconds used by the JIT compiler threads, and by the JVMs in total.
pub(crate) struct Jit {
    compilers: f64,
    all: f64,
}

impl Jit {
    pub(crate) fn now(party: &Party) -> Jit {
        let pids = party.pids();
        Jit { compilers: machine::thread_seconds(&pids, "CompilerThre"), all: machine::process_seconds(&pids) }
    }

    /// The compiler threads' fraction of the CPU time since this sample.
    fn share(&self, party: &Party) -> f64 {
        let now = Jit::now(party);
        (now.compilers - self.compilers).max(0.0) / (now.all - self.all)
    }

    pub(crate) fn show(&self, party: &Party) -> String {
        format!("Apache's compilers took {:.0} % of its CPU time.", self.share(party) * 100.0)
    }
}

/// Runs `loads` in turn until the JIT is warm, or the time of `--warm-up` is over. Returns how long that took.
pub(crate) fn warm_up(options: &Options, party: &Party, loads: &[String]) -> Result<Duration, String> {
    let start = Instant::now();
    while start.elapsed() < options.warm_up(Kind::Apache) {
        let jit = Jit::now(party);
        for load in loads {
            generator::run(options, party, &format!("{load} --warmup 0 --duration 1500ms"))?;
        }
        let share = jit.share(party);
        eprintln!("versus: warming up {party}: its compilers take {:.0} %", share * 100.0);
        if share < WARM {
            break;
        }
    }
    Ok(start.elapsed())
}
