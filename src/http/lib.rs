//! The AdminServer, the probes and `/metrics`. They run on the control thread, which serves all HTTP requests with tokio
//! and axum, apart from the data path. The crate `console` adds its pages to the admin port.
//!
//! ```text
//!   listener.rs       ports, TLS, and the limits of a connection
//!   routes.rs         the table of paths
//!   commands.rs       the table of the AdminServer's commands
//!   authorization.rs  the identities of a caller
//!   operator.rs       who may do more than a client
//!   visibility.rs     which paths a caller may see in a list
//!   access.rs         the access rules for one request
//!   sasl.rs           Kerberos tickets and SASL passwords
//!   origin.rs         the host name that a request used, and proxies
//!   machines.rs       queries the replica and the shards on their executor threads
//!   words.rs          the four-letter words that return long lists
//!   failure.rs        the error response
//!
//!   monitoring: probes, scrape, slow, znode_limits
//!   backups:    backup, backup_source, transactions, forgetting, pace, rate_limit, refused_snapshots
//!   commands:   member, admin_ports, handover, rejoin, end_session, refusals, evidence, live_evidence, placement
//!   Apache's formatting of JSON: jackson
//! ```
//!
//! The data lives in the replica and the shards. To keep clients from waiting, an executor only copies the requested
//! data. Sorting, formatting and waiting for slow readers happen here.
//!
//! The server crate supplies the means to wake executors, and the TLS certificates.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access;
mod admin_ports;
mod authorization;
mod backup;
mod backup_source;
mod commands;
pub mod end_session;
mod evidence;
mod failure;
mod forgetting;
mod handover;
mod jackson;
mod listener;
mod live_evidence;
mod machines;
mod member;
mod operator;
pub mod origin;
mod pace;
mod placement;
mod probes;
mod rate_limit;
pub mod refusals;
mod refused_snapshots;
mod rejoin;
mod routes;
pub mod sasl;
mod scrape;
mod slow;
mod transactions;
pub mod visibility;
mod words;
pub mod znode_limits;

use std::any::Any;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub use admin_ports::admin_ports;
use axum::http::StatusCode;
use axum::{Json, Router};
pub use commands::{COMMANDS, Command};
pub use failure::Failure;
pub use listener::{Caller, HttpListener, Keys, Purpose, connection_to_evict};
pub use machines::{CallSender, MachineCall, Machines, Unanswered};
pub use placement::{Changes, Threads};
pub use probes::readiness;
use ringkeeper_config::Config;
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_wire::base::{Throttle, limits};
pub use routes::{ROUTES, Route};
use serde_json::Value;
pub use slow::{SlowRequest, slow_requests};
use tokio::sync::Semaphore;
pub use words::ListWords;

pub type Answer = Result<Json<Value>, Failure>;

/// The current limits on the history of znodes: its age, its size and the excluded paths. SIGHUP changes them.
pub type HistoryBounds = Arc<Mutex<ringkeeper_history::Bounds>>;

/// The state of every route.
#[derive(Clone)]
pub struct Control {
    pub machines: Machines,
    /// The configuration at startup, including secrets. The member list may have changed since.
    pub config: Arc<Config>,
    pub auth: Arc<AuthRules>,
    /// `None` without an admin port, or if the key could not be stored.
    admin_key: Arc<Option<operator::AdminKey>>,
    sasl: Arc<sasl::SaslLogins>,
    scrapes: Arc<scrape::Scrapes>,
    /// Finds the znodes that are close to a size or counter limit.
    scanner: Arc<znode_limits::Scanner>,
    /// Limits how many long responses, such as lists of all watches, are in memory at once.
    lists: Arc<Semaphore>,
    /// Held while file metadata is read, so that a hung disk blocks only one thread.
    disk: Arc<tokio::sync::Mutex<()>>,
    snapshots: rate_limit::RateLimiter,
    restores: rate_limit::RateLimiter,
    /// Limits the log lines about refused snapshots.
    refused_snapshots: Arc<Mutex<Throttle>>,
    /// The read positions of continuous backups in the journal.
    readers: Arc<transactions::Readers>,
    /// Decides which backups may receive old values that the history settings hide.
    pub forgetting: Arc<forgetting::Forgetting>,
}

impl Control {
    fn idle_timeout(&self) -> Duration {
        Duration::from_millis(self.config.http.idle_timeout_ms)
    }
}

/// Does long work on another thread, so that probes are answered meanwhile.
pub async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // With the types erased, tokio's task is compiled once, and not for each caller.
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let result = tokio::task::spawn_blocking(work).await.expect("a panic ends the process");
    *result.downcast().expect("`work` returns a T")
}

/// Starts the thread, which lives as long as the process. It answers probes while the server still reads its data.
/// `pages` builds additional routes for the admin port. The thread also answers the four-letter words in `words`.
/// The data directory must be locked.
///
/// Fails if the thread or its runtime cannot be created, or if the keytab cannot be used.
pub fn start(
    listeners: Vec<HttpListener>,
    machines: Machines,
    words: &ListWords,
    config: &Config,
    pages: impl Fn(&Control) -> Router,
) -> io::Result<()> {
    let admin_port =
        listeners.iter().find(|it| it.purpose == Purpose::Admin).and_then(|it| it.listener.local_addr().ok());
    let control = Control {
        admin_key: Arc::new(admin_port.and_then(|port| operator::AdminKey::create(&config.journal.data_dir, port))),
        machines,
        config: Arc::new(config.clone()),
        auth: Arc::new(config.auth.rules.clone()),
        sasl: Arc::new(sasl::SaslLogins::open(config).map_err(io::Error::other)?),
        scrapes: Arc::new(scrape::Scrapes::new(&config.http)),
        scanner: Arc::default(),
        lists: Arc::new(Semaphore::new(limits::HTTP_LISTS_MAX)),
        disk: Arc::default(),
        snapshots: rate_limit::RateLimiter::default(),
        restores: rate_limit::RateLimiter::default(),
        refused_snapshots: Arc::new(Mutex::new(refused_snapshots::LOG_THROTTLE)),
        readers: Arc::default(),
        forgetting: Arc::default(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .max_blocking_threads(8)
        .thread_name("control-work")
        .build()?;
    words.connect(runtime.handle().clone(), control.machines.clone());
    if !listeners.is_empty() {
        runtime.spawn(control.scanner.clone().run(control.machines.clone()));
    }
    for http_listener in listeners {
        let _inside = runtime.enter();
        let pages = if http_listener.purpose == Purpose::Admin { pages(&control) } else { Router::new() };
        listener::open(http_listener, pages, &control)?;
    }
    std::thread::Builder::new()
        .name("control".to_owned())
        .spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(())
}

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}

/// Sorts, searches or checks ACLs on another thread. A job holds its permit until it ends, even if its request is gone.
/// So browsers never take more than two threads for this.
pub async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    static PERMITS: Semaphore = Semaphore::const_new(2);
    let permit = PERMITS.acquire().await;
    aside(move || (work(), permit).0).await
}

pub fn forbidden(why: impl Into<String>) -> Failure {
    Failure::new(StatusCode::FORBIDDEN, why)
}

pub fn bad_request(why: impl Into<String>) -> Failure {
    Failure::new(StatusCode::BAD_REQUEST, why)
}

pub fn unavailable(why: impl Into<String>) -> Failure {
    Failure::new(StatusCode::SERVICE_UNAVAILABLE, why)
}
