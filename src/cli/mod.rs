//! The command line: turns the binary's arguments into requests to the library.
//!
//! Nothing is decided here that a config file could not decide too: a flag is a setting with the highest precedence.

pub mod args;
pub mod cert;
pub mod check;
pub mod log;
pub mod manual;

pub use args::{Cli, Command};

/// Seconds since 1970, by this machine's clock.
fn seconds_now() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}
