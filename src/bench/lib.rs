//! `ringkeeper bench`: a load generator for any server that speaks ZooKeeper's client protocol.
//!
//! The generator uses little CPU, because it usually shares a machine with the server. It copies requests from
//! templates, runs one epoll loop per thread, batches reads and writes, and parses only the headers of replies. The
//! benchmark run fails on an error code, a reply out of order, a lost connection or an unanswered request.
//!
//! ```text
//! args        the command line
//! endpoint    the servers, and connecting to one
//! wire        the generator's own jute, not shared with the server
//! plan        workloads as templates
//! targets     which target a request asks for: uniform or zipfian
//! mix         weighted mixes: ClickHouse's, and keeper-bench's files
//! applications  clients that behave as real applications do
//! session     blocking housekeeping: prepare, clean up, open many sessions
//! abandoned   closes the sessions that an error has left open
//! clients     the epoll loop that `load`, `applications` and `watches` use
//! conn        one connection of that loop
//! load        the load threads, in a closed or an open loop
//! pauses      when the generator of an open loop did not run
//! interrupt   Ctrl-C
//! probe       a light client for `tune --search`
//! tally       histograms and counts
//! beside      a second load that interferes with the measured load
//! measure     one-shot measurements: idle sessions, watchers, a million znodes, first read
//! watches     one-shot measurements of watches: many watchers, many watches
//! handshakes  TLS handshakes per second
//! compare     many short rounds: two sets of servers, a saved result, or a sweep of rates
//! answers     the constant answers of a server without any state
//! mirror      a built-in server with those answers, to measure the generator itself
//! report      text and JSON
//! system      CPU time and memory of a process, affinity, file limits
//! ```
//!
//! The crate has these words of its own:
//!
//! | word | meaning |
//! |---|---|
//! | period | the measured time, which follows the warm-up |
//! | side | the servers of `--server`, or those of `--against` |
//! | stock | the znodes that a connection creates during a run of a mix, and that its later requests read or delete |
//! | target | a numbered znode, created before a run, that requests choose. The command line calls it a key |

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod abandoned;
pub mod answers;
mod applications;
mod args;
mod beside;
mod clients;
pub mod compare;
mod conn;
mod endpoint;
mod handshakes;
pub mod interrupt;
mod load;
mod measure;
mod mirror;
mod mix;
mod pauses;
mod plan;
pub mod probe;
mod report;
mod session;
mod system;
mod tally;
mod targets;
mod watches;
pub mod wire;

use serde_json::Value;

pub use args::BenchCommand;
use args::{Beside, Measure, Run, Workload};
use mix::Mix;
use plan::{Plan, Templates};

/// How long a server may still count a closed connection towards its limit.
const CLOSE_DELAY: std::time::Duration = std::time::Duration::from_millis(300);

/// Runs what the arguments ask for and prints its result.
/// The error is a message for the user. Any wrong reply from the server fails the benchmark run.
/// `on_roots` gets the servers and the parent znode of each side, before any znode is created.
pub fn run_command(mut args: BenchCommand, on_roots: impl FnOnce(Vec<(String, String)>)) -> Result<(), String> {
    if let Some(files) = args.compare.compare.as_array() {
        return compare::saved_runs(&args, files);
    }
    let baseline = compare::take_baseline(&mut args)?;
    args.connections = args.connections.or(args.application.connections());
    let mix = args.read_mix()?;
    if let Some(spec) = &mix {
        // A keeper-bench workload brings defaults of its own, such as the number of connections.
        let times = (args.warmup, args.duration);
        args.accept(&spec.terms);
        if args.compare.uses_rounds() {
            // Ignore the workload's warm-up and duration: they are meant for one long run, not for each round.
            (args.warmup, args.duration) = times;
        }
    }
    args.choose_servers(baseline.as_ref().map(|it| &*it.server))?;
    args.stores.open()?;
    args.check()?;
    on_roots(args.name_roots());
    // The 64 extra file descriptors are for the setup session, epoll and the standard streams.
    let beside = if args.beside.is_some() { beside::CONNECTIONS_MAX } else { 0 };
    system::raise_file_limit((args.connections() + beside) as u64 + 64)?;
    if let Some(cpu) = args.cpus()?.first()
        && !matches!(args.measure, None | Some(Measure::Generator))
    {
        // The one-shot measurements run on this thread; load has threads of its own.
        system::pin_to(*cpu)?;
    }
    let mut args = Run { login: args.login_args.read()?, args, mix, round: 0 };
    match args.measure {
        None if args.compare.uses_rounds() => compare::run(args, baseline),
        None => load_and_report(&args),
        Some(Measure::IdleSessions) => measure::idle_sessions(&args),
        Some(Measure::Watchers) => watches::watchers(&args),
        Some(Measure::Watches) => watches::watches(&args),
        Some(Measure::LoadZnodes) => measure::load_znodes(&args),
        Some(Measure::FirstRead) => measure::first_read(&args),
        Some(Measure::Handshakes | Measure::ResumedHandshakes) => handshakes::measure(&args),
        Some(Measure::Generator) => {
            let mirror = mirror::Mirror::start(Some(args.mirror_cpu), args.value_bytes, mirror::Fault::None)?;
            (args.args.server, args.login) = (Some(mirror.address().to_string()), None);
            load_and_report(&args)
        }
    }
}

fn load_and_report(args: &Run) -> Result<(), String> {
    let root = args.root();
    let mix = args.compile_mix(&root)?;
    // If the root cannot be created, return without the cleanup: the znode may belong to someone else.
    let session = (!args.requests.prepared).then(|| measure::create_root(args, &root)).transpose()?;
    let outcome = args.run_load(&root, mix, session).and_then(|report| {
        report::print(args, &report);
        match report["error_count"].as_u64() {
            None | Some(0) => Ok(()),
            Some(count) => Err(format!("{count} requests were answered with an error")),
        }
    });
    // Clean up even after a failure.
    outcome.and(measure::clean_up_after_load(args, &root))
}

impl Run {
    fn compile_mix(&self, root: &str) -> Result<Option<Mix>, String> {
        self.mix.as_ref().map(|spec| Mix::new(spec, root, self.connections())).transpose()
    }

    /// Runs the load once, and returns its report. With a `session`, first creates the znodes below `root`.
    fn run_load(&self, root: &str, mix: Option<Mix>, session: Option<session::Session>) -> Result<Value, String> {
        let plan = match (self.application.application, mix) {
            (Some(application), _) => return applications::run(self, application, root, session),
            (None, Some(mix)) => Plan::Mix(mix),
            (None, None) => Plan::Templates(Templates::new(self, root)),
        };
        if let Some(session) = session {
            measure::prepare(session, self, root, &plan)?;
        }
        Ok(report::load_json(self, &load::run(self, root, plan)?))
    }
}

#[cfg(test)]
mod tests;
