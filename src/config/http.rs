//! Parses `admin.*` and `metricsProvider.*` into the HTTP ports. Parity sections 8 and 9 describe Apache's behaviour.

use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU64;

use ringkeeper_auth::tls::{self, ClientAuth, PeerKind};

use super::assemble::{Outside, listener, place_of};
use super::draft::{Draft, Setting};
use super::ensemble::parse_port;
use super::error::{ConfigError, ConfigResult, Place};

/// Settings of the AdminServer and of the Prometheus provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    /// `None`: the AdminServer is off.
    pub admin: Option<HttpPort>,
    /// The ports of the Prometheus provider.
    pub metrics: Vec<HttpPort>,
    /// A connection that sends no request, or reads no answer, is closed after this long.
    pub idle_timeout_ms: u64,
    /// The path below which the commands are, without a `/` at its end.
    pub command_url: String,
    /// The least time between two `snapshot` commands, and between two `restore` commands.
    pub rate_interval_ms: u64,
    pub snapshot_enabled: bool,
    pub restore_enabled: bool,
    /// The ACL scheme `ip` takes the client's address from the header `X-Forwarded-For`.
    pub trusts_forwarded_for: bool,
    /// As in Apache, all permissions on `/` are enough for commands such as `restore`.
    pub open_to_world: bool,
    /// The names of counters end with `_total`, as from ZooKeeper 3.10 on.
    pub counters_end_with_total: bool,
    /// The families `process_*` are exported.
    pub exports_process: bool,
    /// `None`: no limit.
    pub backup_bytes_per_second: Option<NonZeroU64>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        HttpConfig {
            admin: None,
            metrics: Vec::new(),
            idle_timeout_ms: 30_000,
            command_url: "/commands".to_owned(),
            rate_interval_ms: 300_000,
            snapshot_enabled: true,
            restore_enabled: true,
            trusts_forwarded_for: false,
            open_to_world: false,
            counters_end_with_total: false,
            exports_process: true,
            backup_bytes_per_second: NonZeroU64::new(50 << 20),
        }
    }
}

/// A port that speaks HTTP, HTTPS or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpPort {
    pub address: SocketAddr,
    /// The setting that holds the port number.
    pub key: &'static str,
    /// Whether a failure to bind this port stops the server. Never true for a default port number.
    pub is_required: bool,
    pub speaks_plain: bool,
    /// `None`: it speaks no TLS.
    pub tls: Option<tls::Settings>,
}

/// The raw settings from which the ports are built once all keys are read.
#[derive(Default)]
pub struct HttpKeys {
    pub admin_enabled: Option<bool>,
    admin_port: Option<u16>,
    pub admin_address: Option<Setting>,
    pub admin_unified: bool,
    pub admin_forces_https: bool,
    pub admin_needs_certificate: bool,
    pub admin_uses_client_tls: bool,
    pub prometheus: bool,
    pub metrics_host: Option<Setting>,
    pub metrics_port: Option<u16>,
    pub metrics_tls_port: Option<u16>,
    pub metrics_tls: tls::Settings,
    pub metrics_needs_certificate: Option<bool>,
    pub metrics_wants_certificate: Option<bool>,
}

pub(super) fn admin_port(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.http.admin_port = Some(parse_port(&setting.key, &setting.value, &setting.place)?);
    Ok(())
}

pub(super) fn command_url(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    if !setting.value.starts_with('/')
        || !setting.value.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.~".contains(c))
    {
        return Err(setting.wrong("is not a path", "write one like /commands, of letters, digits and / - _ . ~"));
    }
    setting.value.trim_end_matches('/').clone_into(&mut draft.config.http.command_url);
    Ok(())
}

pub(super) fn metrics_provider(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.http.prometheus = match setting.value.strip_prefix("org.apache.zookeeper.metrics.") {
        Some("impl.DefaultMetricsProvider" | "impl.NullMetricsProvider") => false,
        Some("prometheus.PrometheusMetricsProvider") => true,
        _ => {
            return Err(
                setting.wrong("is not a known metrics provider", "leave it out; Java classes cannot be loaded here")
            );
        }
    };
    Ok(())
}

/// Builds the ports. Must run after the member list is resolved.
pub(super) fn resolve(draft: &mut Draft, outside: &dyn Outside) -> ConfigResult {
    if draft.http.admin_enabled != Some(false) {
        draft.config.http.admin = Some(admin(draft, outside)?);
    }
    let keys = &draft.http;
    if keys.admin_enabled.is_none() && keys.admin_port.is_some() && keys.admin_address.is_none() {
        let text = "admin.serverPort also opens the AdminServer on all addresses, where Apache 3.10 leaves it off; add \
                    admin.serverAddress=127.0.0.1 or admin.enableServer=false, or admin.enableServer=true if that is intended";
        draft.warn(&place_of(draft, "admin.serverPort"), text);
    }
    if draft.http.prometheus {
        draft.config.http.metrics = metrics(&draft.http, outside)?;
    }
    Ok(())
}

fn address(port: u16, host: &Option<Setting>, outside: &dyn Outside) -> Result<SocketAddr, ConfigError> {
    Ok(listener(&Some((port, Place::BuiltIn)), host, "", outside)?.expect("a port was given"))
}

fn admin(draft: &Draft, outside: &dyn Outside) -> Result<HttpPort, ConfigError> {
    let keys = &draft.http;
    let speaks_tls = keys.admin_unified || keys.admin_forces_https || keys.admin_uses_client_tls;
    let speaks_plain = !speaks_tls || keys.admin_unified && !keys.admin_forces_https;
    let mut address = address(keys.admin_port.unwrap_or(8080), &keys.admin_address, outside)?;
    // Default to loopback, because the answers show sessions and paths. By default ZooKeeper 3.9 listens on all
    // addresses, and 3.10 not at all (AD-01).
    if keys.admin_enabled.is_none() && keys.admin_port.is_none() && keys.admin_address.is_none() && !speaks_tls {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    // Like Apache's, the AdminServer uses the `ssl.quorum.*` stores, unless it is set to use those for clients.
    let (clients, members) = (&draft.config.client.secure.tls, &draft.config.quorum.secure.tls);
    let base = match keys.admin_uses_client_tls {
        true => clients.clone(),
        false => tls::Settings { others: PeerKind::Operators, client_auth: ClientAuth::None, ..members.clone() },
    };
    let tls = speaks_tls.then_some(tls::Settings {
        client_auth: if keys.admin_needs_certificate { ClientAuth::Need } else { base.client_auth },
        // Do not verify host names in client certificates.
        callers_are_named: false,
        ..base
    });
    // As with Apache, a member keeps running if it cannot bind the admin port (AD-16).
    let is_required = keys.admin_port.is_some() && draft.config.ensemble.is_none();
    Ok(HttpPort { address, key: "admin.serverPort", is_required, speaks_plain, tls })
}

fn metrics(keys: &HttpKeys, outside: &dyn Outside) -> Result<Vec<HttpPort>, ConfigError> {
    // Both settings default to true. An optional client certificate is requested only if a trust store can verify it.
    let client_auth = match (keys.metrics_needs_certificate, keys.metrics_wants_certificate) {
        (Some(false), Some(false)) => ClientAuth::None,
        (Some(false), _) if keys.metrics_tls.trust_store.location.is_none() => ClientAuth::None,
        (Some(false), _) => ClientAuth::Want,
        _ => ClientAuth::Need,
    };
    let tls = tls::Settings { others: PeerKind::Scrapers, client_auth, ..keys.metrics_tls.clone() };
    // Each entry is (port number, accepts plain HTTP, accepts TLS).
    let ports = match (keys.metrics_port, keys.metrics_tls_port) {
        (plain, None) => vec![(plain.unwrap_or(7000), true, false)],
        (None, Some(secure)) => vec![(secure, false, true)],
        (Some(plain), Some(secure)) if plain == secure => vec![(plain, true, true)],
        (Some(plain), Some(secure)) => vec![(plain, true, false), (secure, false, true)],
    };
    let port = |(number, speaks_plain, speaks_tls): (u16, bool, bool)| {
        Ok(HttpPort {
            address: address(number, &keys.metrics_host, outside)?,
            key: if speaks_plain { "metricsProvider.httpPort" } else { "metricsProvider.httpsPort" },
            is_required: keys.metrics_port.is_some() || speaks_tls,
            speaks_plain,
            tls: speaks_tls.then(|| tls.clone()),
        })
    };
    ports.into_iter().map(port).collect()
}
