//! Binds the ports of the AdminServer and the Prometheus provider, loads their certificates, and starts the control
//! thread that serves them.

use std::net::Ipv4Addr;
use std::sync::Arc;

use ringkeeper_config::{Config, ConsoleMode, HttpPort};
use ringkeeper_console::Effective;
use ringkeeper_http::HistoryBounds;
use ringkeeper_http::{HttpListener, Keys, ListWords, Machines, Purpose};
use ringkeeper_wire::base::limits;

use super::certificates::Certificates;
use super::serve::ServeError;
use crate::clients::keyring::Keyring;
use crate::housekeeping::Housekeeping;
use crate::listen::{IpStack, KeepAlive};

fn ports(config: &Config) -> impl Iterator<Item = (&HttpPort, Purpose)> {
    let admin = config.http.admin.iter().map(|port| (port, Purpose::Admin));
    admin.chain(config.http.metrics.iter().map(|port| (port, Purpose::Metrics)))
}

/// How many descriptors the control thread may need: for each port its connections, and a few for listening and
/// polling.
pub(super) fn descriptors(config: &Config) -> usize {
    ports(config).count() * (limits::HTTP_CONNECTIONS_MAX + 8)
}

/// Starts the control thread. The stop signals must already be blocked.
///
/// `machines` runs calls on the replica and the shards. `words` brings the four-letter words whose long listings this
/// thread produces. `effective` (the current settings) and `bounds` (the history's limits) change on SIGHUP.
pub(super) fn start(
    config: &Config,
    machines: &Machines,
    words: &ListWords,
    effective: &Effective,
    bounds: &HistoryBounds,
    certificates: &Certificates,
    housekeeping: &Housekeeping,
) -> Result<(), ServeError> {
    let mut listeners = Vec::new();
    for (port, purpose) in ports(config) {
        let Some(bound) = bind(port, purpose, IpStack::of(config), certificates, housekeeping)? else { continue };
        if let (Purpose::Admin, Ok(at), true) =
            (purpose, bound.listener.local_addr(), config.console.mode != ConsoleMode::Off)
        {
            let at = if at.ip().is_unspecified() { (Ipv4Addr::LOCALHOST, at.port()).into() } else { at };
            tracing::info!("the console is at {}://{at}/", if bound.speaks_plain { "http" } else { "https" });
        }
        listeners.push(bound);
    }
    ringkeeper_http::start(listeners, machines.clone(), words, config, |control| {
        control.follow_history_bounds(bounds.clone());
        ringkeeper_console::router(control, effective.clone())
    })
    .map_err(|error| ServeError::Start(format!("cannot start the thread for HTTP requests: {error}")))
}

/// Returns `None` if an optional port cannot be bound. The server then runs without it.
fn bind(
    port: &HttpPort,
    purpose: Purpose,
    stack: IpStack,
    certificates: &Certificates,
    housekeeping: &Housekeeping,
) -> Result<Option<HttpListener>, ServeError> {
    let what = if purpose == Purpose::Admin { "the AdminServer" } else { "the Prometheus provider" };
    let listener = match stack.listen(port.address, 128, KeepAlive::On) {
        Ok(listener) => listener,
        Err(error) => {
            // By default the AdminServer listens only on this host. Setting its port opens it on all addresses, as in
            // Apache. So the advice to change the port also says how to keep it local.
            let is_default = purpose == Purpose::Admin && !port.is_required;
            let keep_local_advice =
                if is_default { ", and admin.serverAddress=127.0.0.1 to keep it on this host" } else { "" };
            let remedy = match error.kind() {
                std::io::ErrorKind::AddrNotAvailable => "name an address of this machine".to_owned(),
                _ => format!("set {} to a free port{keep_local_advice}", port.key),
            };
            let why = format!("{what} cannot listen on {}: {error}; {remedy}", port.address);
            if port.is_required {
                return Err(ServeError::Http(why));
            }
            tracing::warn!(code = "RK5001", "{why}. The server goes on without it");
            return Ok(None);
        }
    };
    let mut keys: Option<Keys> = None;
    if let Some(tls) = &port.tls {
        let keyring = Arc::new(Keyring::open(tls).map_err(ServeError::Tls)?);
        keyring.watch(tls.clone(), housekeeping);
        certificates.add_http_keyring(keyring.clone());
        keys = Some(Box::new(move || keyring.context()));
    }
    let protocols = match (port.speaks_plain, keys.is_some()) {
        (true, true) => "HTTP and HTTPS",
        (true, false) => "HTTP",
        (false, _) => "HTTPS",
    };
    tracing::info!("{what} speaks {protocols} on {}", listener.local_addr().unwrap_or(port.address));
    Ok(Some(HttpListener { listener, purpose, speaks_plain: port.speaks_plain, keys }))
}
