//! How the commands and the console reach running servers, other than through a session. The types of the admin port's
//! answers that both sides use are here too.
//!
//! ```text
//!   args.rs, time_flags.rs  the flags that name servers and logins   http.rs   a request to an admin port
//!   roll.rs                 which members are in sync                codes.rs  the admin port's error codes
//!   undialable.rs           voters that the leader cannot dial       stopping.rs  who may be stopped
//!   findings.rs             what `status` and the console warn of
//!
//!   answers of the admin port: answers.rs, console.rs, evidence.rs, placement.rs, refusals.rs, slow.rs
//! ```

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod answers;
mod args;
pub mod codes;
pub mod console;
pub mod evidence;
pub mod findings;
pub mod http;
pub mod placement;
pub mod refusals;
pub mod roll;
mod slow;
pub mod stopping;
pub mod time_flags;
pub mod undialable;

pub use args::{AdminArg, ConnectArgs, LoginArgs};
pub use slow::SlowRequest;
