//! The table of HTTP routes on the admin and metrics ports. The manual's page of paths is generated from it.

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{MethodRouter, get};
use ringkeeper_wire::base::limits;

use super::{Control, Purpose, backup_source, commands, probes, scrape, slow, transactions};

/// A row of the table.
pub struct Route {
    /// Only shown in the manual. `handler` sets the real method.
    pub method: &'static str,
    pub path: &'static str,
    /// Whether the metrics ports serve this route too. The admin port serves every route.
    pub is_on_every_port: bool,
    handler: fn() -> MethodRouter<Control>,
    pub help: &'static str,
}

/// A path of the admin port.
const fn admin(
    method: &'static str,
    path: &'static str,
    handler: fn() -> MethodRouter<Control>,
    help: &'static str,
) -> Route {
    Route { method, path, is_on_every_port: false, handler, help }
}

/// A path of every HTTP port.
const fn on_every_port(path: &'static str, handler: fn() -> MethodRouter<Control>, help: &'static str) -> Route {
    Route { is_on_every_port: true, ..admin("GET", path, handler, help) }
}

/// Every path but those of the AdminServer's commands.
#[rustfmt::skip]
pub static ROUTES: &[Route] = &[
    on_every_port("/metrics", || get(scrape::metrics), "every metric, for Prometheus"),
    on_every_port("/livez", || get(probes::live), "liveness: 200 while every executor responds, and while the server loads its data; needs no quorum"),
    on_every_port("/readyz", || get(probes::ready), "readiness: 200 if the server is in a quorum, has caught up and its disk responds, else 503; the JSON body gives the reason"),
    on_every_port("/ready", || get(probes::ready_as_keeper), "readiness, in ClickHouse Keeper's JSON format"),
    admin("GET", "/member", || get(super::member::show), "this server's id, client ports, version and zxid, and its list of members; with ?session=0x... also whether that session exists; needs no quorum"),
    admin("POST", "/handover", || axum::routing::post(super::handover::run), "transfers leadership from this server to another member, chosen with ?to=ID; clients normally stay connected; needs an operator"),
    admin("POST", "/rejoin", || axum::routing::post(super::rejoin::run), "for `ringkeeper rejoin`: if this is the member ?server=ID and has writes that the ensemble lacks, it sets its files aside and copies the leader's data; needs an operator"),
    admin("POST", "/end-session", || axum::routing::post(crate::end_session::from_cli), "ends the session ?session=0x..., on whichever member it is connected to; waits until its client has given up its locks, unless &now=true; needs the super user or the admin key"),
    admin("GET", "/placement", || get(crate::placement::show), "for `ringkeeper tune --search`: the placement of this server's threads, and a few others that they could take; needs an operator"),
    admin("POST", "/placement/trial", || axum::routing::post(crate::placement::trial), "for `ringkeeper tune --search`: moves the threads for ?ms=N milliseconds, after which they return by themselves; needs an operator"),
    admin("GET", "/slow", || get(slow::list), "the last slow requests, newest first, with the time of each stage"),
    admin("GET", "/access/refusals", || get(crate::refusals::from_cli), "for `ringkeeper access refusals`: the clients that this server's access rules have refused, or would refuse in report mode; needs an operator"),
    admin("GET", "/access/evidence", || get(crate::evidence::show), "for `ringkeeper access suggest`: this server's access rules, all that it has recorded, and its clients' ephemerals and watches; needs an operator, and the super user if that includes password hashes"),
    admin("GET", "/backup/source", || get(backup_source::show), "for `ringkeeper backup`: this server's role and zxid, and the admin ports of the other members; needs an operator"),
    admin("POST", "/backup/room", || axum::routing::post(backup_source::free_disk_space), "for `ringkeeper backup restore`: purges old files until a backup of ?bytes=N fits the disk; needs an operator"),
    admin("GET", "/backup/transactions", || get(transactions::list), "for `ringkeeper backup save --follow`: the committed transactions after ?after=ZXID; needs an operator"),
];

pub(crate) fn router(purpose: Purpose, control: &Control) -> Router {
    let routes = ROUTES.iter().filter(|route| route.is_on_every_port || purpose == Purpose::Admin);
    let router = routes.fold(Router::new(), |router, route| router.route(route.path, (route.handler)()));
    let router = if purpose == Purpose::Admin { router.fallback(commands::serve) } else { router };
    router.layer(DefaultBodyLimit::max(limits::HTTP_BODY_BYTES_MAX)).with_state(control.clone())
}
