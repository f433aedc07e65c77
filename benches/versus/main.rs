//! Measures the published performance figures: ringkeeper beside Apache ZooKeeper and the dummy (`benches/dummy`).
//!
//!     cargo bench --bench versus                                  all parts; half an hour
//!     cargo bench --bench versus -- --quick --znodes 20000        short rounds, to see that it works
//!     cargo bench --bench versus -- --parts table --before PATH   this build against an earlier binary
//!
//! The server under test has one CPU (`--server-cpu`), which the three members of an ensemble share. The load generator
//! (`ringkeeper bench`) has another CPU. The servers take turns for several rounds, and the medians are printed.
//! Between its rounds, a standalone server is paused with SIGSTOP, and an ensemble is left idle. If other processes use
//! the machine during most rounds, the result is marked.
//!
//! The result tables go to standard output as Markdown. Everything else goes to standard error.
//!
//!     options     the command line
//!     scoreboard  the measurements
//!     server      starting, stopping and pausing one server
//!     party       a server alone, or three as an ensemble
//!     generator   running `ringkeeper bench` and noticing disturbances
//!     machine     the host's hardware and CPU use
//!     table       formatting the results

#[path = "../dummy/mod.rs"]
mod dummy;
mod generator;
mod machine;
mod options;
mod party;
mod scoreboard;
mod server;
mod table;

use clap::Parser;

/// Use the server's allocator, because some benchmarks run the server's state machines in this process.
#[global_allocator]
static ALLOCATOR: ringkeeper_sys::recycler::Recycler = ringkeeper_sys::recycler::Recycler;

fn main() -> std::process::ExitCode {
    let options = options::Options::parse();
    let outcome = match &options.role {
        Some(options::Role::Dummy(args)) => dummy::run(args),
        None => options.check().and_then(|()| scoreboard::run(&options)),
    };
    match outcome {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("versus: {message}");
            std::process::ExitCode::FAILURE
        }
    }
}
