//! The control thread: everything that speaks HTTP. An ordinary thread with tokio and axum, apart from the data path.
//!
//! ```text
//!   edge.rs       ports, TLS, and the limits of a connection
//!   routes.rs     the table of paths
//!   authority.rs  who may change something
//!   machines.rs   errands: short functions that an executor runs on its machine between two requests
//! ```
//!
//! An executor only copies what is asked for. Sorting, text and waiting for a slow reader happen here.
//!
//! Does not know: how executors are woken, or where certificates come from. The driver hands both in.

mod authority;
mod edge;
mod handover;
mod machines;
mod probes;
mod reply;
mod routes;
mod slow;

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub use authority::Authorised;
pub use edge::{Caller, Door, Keys, Purpose};
pub use machines::{Courier, Errand, Machines, Unanswered};
pub use reply::Failure;
pub use routes::{ROUTES, Route};
pub use slow::{SlowRequest, slow_requests};

use crate::config::Config;
use crate::tree::auth::AuthRules;

/// The state of every route.
#[derive(Clone)]
pub struct Control {
    pub machines: Machines,
    /// As it was at the start, with its secrets. The members of the ensemble may be others by now.
    pub config: Arc<Config>,
    auth: Arc<AuthRules>,
    tally: Arc<Tally>,
}

/// What the ports count.
#[derive(Default)]
struct Tally {
    /// Plain connections to an admin port that speaks TLS, too.
    insecure: AtomicU64,
    /// Connections that were closed to make room for another.
    displaced: AtomicU64,
}

/// Starts the thread, which lives as long as the process. It answers probes while the server still reads its data.
///
/// Errors: the thread or its poller cannot be made.
pub fn start(doors: Vec<Door>, machines: Machines, config: &Config, auth: AuthRules) -> io::Result<()> {
    let control = Control { machines, config: Arc::new(config.clone()), auth: Arc::new(auth), tally: Arc::default() };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .max_blocking_threads(4)
        .thread_name("control-work")
        .build()?;
    for door in doors {
        let _inside = runtime.enter();
        edge::open(door, &control)?;
    }
    std::thread::Builder::new()
        .name("control".to_owned())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(())
}
