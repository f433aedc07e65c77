//! The commands of the binary. Each has a module here, with its flags and its work.
//!
//! The commands share `ensemble` (how to find the members), `znodes` (work through a session), `error` (why a command
//! has failed), `output`, `table` and `text` (how results are printed), `signals` and `ticks`.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
pub mod adopt;
pub mod backup;
pub mod bench;
pub mod cert;
pub mod check;
pub mod container;
pub mod convert;
pub mod end_session;
mod ensemble;
pub mod error;
pub mod health;
pub mod history;
mod huge_pages;
mod kerberos;
pub mod operate;
mod output;
pub mod serve;
pub mod service;
pub mod shell;
mod signals;
pub mod status;
pub mod super_user;
mod table;
mod text;
mod ticks;
pub mod tune;
mod znodes;

/// Advice that is appended to an error when an admin port does not answer.
pub(crate) const OPEN_ADMIN_PORT: &str = "The admin port is off if the server has admin.enableServer=false. To open it \
    to the server's own host only, set \
    admin.enableServer=true, admin.serverAddress=127.0.0.1 and a free admin.serverPort, and restart the server";

/// Parses a session id in hexadecimal, as ZooKeeper prints it, or in decimal, as Kafka does.
/// The decimal form is negative for server ids of 128 and above.
fn parse_session(text: &str) -> Result<ringkeeper_wire::base::SessionId, &'static str> {
    let decimal = || text.parse().or_else(|_| text.parse().map(u64::cast_signed)).ok();
    let id = ringkeeper_history::json::parse_hex(text).or_else(decimal);
    id.map(ringkeeper_wire::base::SessionId).ok_or("write a session like 0x100000a2b3c0001, or in decimal")
}

/// A random password or secret: 24 bytes as hexadecimal digits.
fn new_secret() -> String {
    hex::encode(&ringkeeper_sys::random::secret()[..24])
}

/// Seconds since 1970, by this machine's clock.
fn seconds_now() -> i64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64)
}
