//! The console behind the admin port: pages for a browser, and the JSON that they show. It runs on the control thread
//! of the crate `http`.
//!
//! Reading needs no session, no watch and no transaction. The data comes from the shards. A shard only copies a small
//! part of its state at a time. The console then checks ACLs, searches and sorts. Expensive results are cached for all
//! browsers.
//!
//! Routes below `/api/own/` return only this member's data. The other members' consoles call them to show the whole
//! ensemble. Likewise, a cache named `own_*` holds only this member's data.
//!
//! ```text
//!   gate.rs      address and origin checks      cache.rs    results shared by all browsers
//!   user.rs      logins and ACL checks          slices.rs   long scans in short calls into a shard
//!   assets.rs    the static files               members.rs  requests to the other members
//!   changes.rs   writes; acl_review.rs warns    session.rs  the temporary session of a write
//!   query.rs     threads and memory limits for history queries; purge_throttle.rs slows listings for a purge
//!
//!   what the pages show: ensemble, timeline, znodes, search, watchers, locks, clients, holdings, activity, hot_paths,
//!   path_load, charts, past (the history of the znodes), health, settings, refusals, manual
//!   what their buttons do, besides writes: undo, end_session
//! ```
//!
//! Session ids, server ids and zxids are strings in JSON: a browser's numbers have only 53 bits.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod acl_review;
mod activity;
mod assets;
mod cache;
mod changes;
mod charts;
mod clients;
mod end_session;
mod ensemble;
mod gate;
mod health;
mod holdings;
mod hot_paths;
mod locks;
mod manual;
mod members;
mod past;
mod path_load;
mod purge_throttle;
mod query;
mod refusals;
mod search;
mod session;
mod settings;
mod slices;
mod timeline;
mod undo;
mod user;
mod watchers;
mod znodes;

use std::sync::{Arc, Mutex};

use axum::extract::DefaultBodyLimit;
use axum::routing::{get, post};
use axum::{Router, middleware};
use cache::Cache;
pub use manual::{Manual, offer_manual};
use ringkeeper_config::ConsoleMode;
use ringkeeper_remote::console::{Client, Watcher};
use ringkeeper_state::mail::Report;
use ringkeeper_wire::base::{SessionId, Zxid, limits};
use serde_json::Value;
pub use settings::Effective;

use ringkeeper_http::{Answer, Control, aside, bad_request, compute, forbidden, locked};

struct Console {
    effective: Effective,
    control: Control,
    state: ConsoleState,
}

/// The state that outlives a request.
#[derive(Default)]
struct ConsoleState {
    logins: Mutex<user::Logins>,
    samples: charts::MetricSamples,
    timeline: timeline::Timeline,
    request_counts: Mutex<clients::RequestCounts>,
    activity: Mutex<activity::Activity>,
    /// Held while a slice is taken, so that there is one at a time.
    slicing: tokio::sync::Mutex<()>,
    /// Held during a write, so that the console has one session at a time.
    writing: tokio::sync::Mutex<()>,
    ensemble: Cache<(), ensemble::Ensemble>,
    report: Cache<(), Arc<Report>>,
    peer_options: Cache<(), members::PeerOptions>,
    /// The sorted child names of large parents, keyed by the parent's path and czxid.
    names: Cache<(String, Zxid), znodes::Names>,
    locks: Cache<(), locks::Locks>,
    slow: Cache<(), Vec<activity::Slow>>,
    own_clients: Cache<(), Vec<Client>>,
    clients: Cache<(), members::Gathered<Client>>,
    own_watchers: Cache<watchers::WatcherQuery, Vec<Watcher>>,
    watchers: Cache<watchers::WatcherQuery, members::Gathered<Watcher>>,
    own_watches: Cache<SessionId, Vec<holdings::Watch>>,
    /// Keyed by the session, and by the login that was sent to the other members.
    watches: Cache<(SessionId, Option<String>), members::Gathered<holdings::Watch>>,
    /// Keyed by the averaging period, and by the login.
    others_reads: Cache<(Option<u32>, Option<String>), members::Gathered<hot_paths::LoadWithAcls>>,
    /// Keyed by the login that was sent to the other members.
    refusals: Cache<Option<String>, ringkeeper_remote::refusals::EnsembleTable>,
    /// The other members' chart samples, keyed by the start of the requested period.
    others_points: Cache<i64, Vec<Value>>,
}

impl ConsoleState {
    /// Frees the results that nobody asks for any more.
    fn sweep(&self) {
        self.names.sweep();
        self.locks.sweep();
        self.own_clients.sweep();
        self.clients.sweep();
        self.own_watchers.sweep();
        self.watchers.sweep();
        self.own_watches.sweep();
        self.watches.sweep();
        self.others_reads.sweep();
        self.refusals.sweep();
        self.others_points.sweep();
        locked(&self.request_counts).sweep();
    }
}

/// The console's paths. Starts its sampler, so it must be called inside the control thread's runtime.
pub fn router(control: &Control, effective: Effective) -> Router {
    let console = Arc::new(Console { effective, control: control.clone(), state: ConsoleState::default() });
    if control.config.console.mode == ConsoleMode::Off {
        // Keep the routes that `ringkeeper history` needs. With the console off, only the super user may use them.
        return past::routes()
            .route_layer(middleware::from_fn_with_state(console.clone(), gate::guard))
            .with_state(console);
    }
    tokio::spawn(charts::sample(console.clone()));
    if control.config.ensemble.is_some() {
        tokio::spawn(timeline::spread(console.clone()));
    }
    // A value grows by a third in base64.
    let value_limit = DefaultBodyLimit::max(2 * control.config.client.jute_max_buffer_bytes as usize);
    Router::new()
        .route("/", get(assets::serve))
        .route("/assets/{*name}", get(assets::serve))
        .route("/api/me", get(user::me))
        .route("/api/ensemble", get(ensemble::show))
        .route("/api/node", get(znodes::node))
        .route("/api/children", get(znodes::children))
        .route("/api/search", get(search::search))
        .route("/api/watchers", get(watchers::of_all_members))
        .route("/api/locks", get(locks::show))
        .route("/api/clients", get(clients::of_all_members))
        .route("/api/activity", get(activity::show))
        .route("/api/metrics", get(charts::show))
        .route("/api/health", get(health::show))
        .route("/api/findings", get(health::show_findings))
        .route("/api/session", get(holdings::show))
        .route("/api/manual", get(manual::show))
        .route("/api/effect", get(changes::effect))
        .route("/api/refusals", get(refusals::of_all_members))
        .route("/api/own/refusals", get(refusals::of_this_member))
        .route("/api/own/watchers", get(watchers::of_this_member))
        .route("/api/own/clients", get(clients::of_this_member))
        .route("/api/own/watches", get(holdings::watches_at_this_member))
        .route("/api/own/reads", get(hot_paths::reads_at_this_member))
        .route("/api/own/metrics", get(charts::of_this_member))
        .route("/api/own/pulse", get(charts::pulse))
        .route("/api/login", post(user::log_in))
        .route("/api/logout", post(user::log_out))
        .route("/api/create", post(changes::create).layer(value_limit))
        .route("/api/set", post(changes::set).layer(value_limit))
        .route("/api/acl", post(changes::set_acl))
        .route("/api/delete", post(changes::delete))
        .route("/api/end-session", post(end_session::from_console))
        .merge(past::routes())
        .merge(undo::routes())
        .route_layer(DefaultBodyLimit::max(limits::HTTP_BODY_BYTES_MAX))
        .route_layer(middleware::from_fn_with_state(console.clone(), gate::guard))
        .with_state(console)
}
