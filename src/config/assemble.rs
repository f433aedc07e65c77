//! Builds a [`Config`]. Each setting is parsed as its row in the table `KEYS` specifies. Values that depend on several
//! settings are resolved afterwards. Files, DNS and environment variables are accessed only through [`Outside`].
//!
//! Precedence, highest first: flags of the command line; zoo.cfg; `-Dzookeeper.key` in JVMFLAGS, then SERVER_JVMFLAGS;
//! the bare `-Dkey` where a key allows it; built-in defaults.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use ringkeeper_state::words::Whitelist;
use ringkeeper_wire::base::limits;

use super::draft::{Draft, Setting};
use super::error::{ConfigError, ConfigErrorKind, NoticeLevel, Place};
use super::gather::{Gathered, effective, gather};
use super::keys::KEYS;
use super::{Config, access, http, login, membership, parsers, ports, remarks, secure};

/// The files, host names and environment variables that a configuration may read.
pub trait Outside {
    /// The bytes of a file.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;
    /// The first `limit` bytes of a file.
    fn read_start(&self, path: &Path, limit: usize) -> io::Result<Vec<u8>> {
        let mut bytes = self.read(path)?;
        bytes.truncate(limit);
        Ok(bytes)
    }
    /// The address of a host name. By default only a literal address has one.
    fn resolve(&self, host: &str) -> Option<IpAddr> {
        host.parse().ok()
    }
    /// An environment variable. By default none is set.
    fn variable(&self, _name: &str) -> Option<String> {
        None
    }
    /// Why a host name has no address, as the rest of a sentence that starts with the name.
    fn why_unresolved(&self, _host: &str) -> &'static str {
        "cannot be resolved"
    }
}

/// An [`Outside`] without files, host names or variables.
pub struct Nowhere;

impl Outside for Nowhere {
    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// The values from the command line.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The zoo.cfg to read.
    pub config_file: Option<PathBuf>,
    /// Settings with the lowest precedence, such as those of Apache's `port dataDir` form.
    pub defaults: Vec<Setting>,
    /// Flags; they win over everything.
    pub overrides: Vec<Setting>,
}

/// Builds the configuration, or returns the first error in line order.
/// Errors that only keep a server from starting are not returned, but left in [`Config::refusals`].
pub fn assemble(request: &Request, outside: &dyn Outside) -> Result<Config, ConfigError> {
    let (config, errors) = assemble_all(request, outside);
    errors.into_iter().next().map_or(Ok(config), Err)
}

/// Like [`assemble`], but returns all errors. If there are any, the configuration is incomplete.
pub fn assemble_all(request: &Request, outside: &dyn Outside) -> (Config, Vec<ConfigError>) {
    let mut draft = Draft::new(Config::blank());
    match gather(&mut draft, request, outside) {
        Ok(gathered) => {
            let faults = parse_settings(&mut draft, &gathered);
            draft.config.effective = effective(&gathered);
            // This server's `server.N` line may turn TLS on, which decides how much a fault matters.
            let mut later_errors = resolve_place_in_ensemble(&mut draft, outside);
            let mut errors = judge_faults(&mut draft, faults);
            later_errors.extend(resolve_dependent_settings(&mut draft, outside));
            // An error that names a key which has already failed would only repeat that failure.
            later_errors.retain(|error| !draft.failed.iter().any(|key| error.to_string().contains(key)));
            errors.extend(later_errors);
            remarks::report(&mut draft, &gathered, &mut errors);
            errors.sort_by_key(|error| Place::order(error.place.as_ref()));
            (draft.config, errors)
        }
        Err(error) => (draft.config, vec![error]),
    }
}

/// A setting's key, its error, and whether that is a parse error rather than a refusal to start.
type Fault<'a> = (&'a String, ConfigError, bool);

/// Parses each setting into `draft`.
fn parse_settings<'a>(draft: &mut Draft, gathered: &'a Gathered) -> Vec<Fault<'a>> {
    let mut faults = Vec::new();
    for row in KEYS {
        for (.., setting) in gathered.values().filter(|(_, key, _)| std::ptr::eq(*key, row)) {
            let refusal_count = draft.config.refusals.len();
            faults.extend(draft.take(row, setting).err().map(|error| (&setting.key, error, true)));
            faults.extend(draft.config.refusals.drain(refusal_count..).map(|refusal| (&setting.key, refusal, false)));
        }
    }
    faults
}

/// Returns the parse errors. Unsupported settings go into `Config::refusals`. Both become warnings if the setting's
/// feature is off.
fn judge_faults(draft: &mut Draft, faults: Vec<Fault<'_>>) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for (key, fault, is_parse_error) in faults {
        match (disabled_feature_of(key, draft), &fault.place) {
            (Some(feature), Some(place)) => {
                // A reconfig must not open a TLS port that ignores this setting.
                let secure = &mut draft.config.client.secure;
                if secure.stands_by && feature == CLIENT_TLS {
                    secure.obstacle.get_or_insert_with(|| fault.problem.clone());
                }
                draft.warn(place, format!("{}; it is not used without {feature}", fault.problem))
            }
            _ if is_parse_error => {
                draft.failed.push(key.clone());
                errors.push(fault);
            }
            _ => draft.config.refusals.push(fault),
        }
    }
    errors
}

const CLIENT_TLS: &str = "secureClientPort";

/// If `key` belongs to a feature that is off, returns the setting that would turn the feature on.
fn disabled_feature_of(key: &str, draft: &Draft) -> Option<&'static str> {
    let (config, http) = (&draft.config, &draft.http);
    let has_admin = http.admin_enabled != Some(false);
    let has_https = has_admin && (http.admin_unified || http.admin_forces_https);
    // Each row is a key prefix, whether its feature is on, and the setting that turns it on. The first matching row
    // decides, so the row for `className` exempts that key from the general `metricsProvider.` row.
    let features = [
        ("ssl.quorum.", config.quorum.secure.needs_keys() || has_https, "sslQuorum=true"),
        ("ssl.", draft.secure_client_port.is_some() || config.client.secure.is_on(), CLIENT_TLS),
        ("admin.", has_admin, "admin.enableServer=true"),
        ("metricsProvider.className", true, ""),
        ("metricsProvider.ssl.", http.prometheus && http.metrics_tls_port.is_some(), "metricsProvider.httpsPort"),
        ("metricsProvider.", http.prometheus, "metricsProvider.className"),
        ("audit.impl.", config.audit.is_on, "audit.enable=true"),
        (
            "DigestAuthenticationProvider.",
            config.auth.rules.digest_enabled,
            "DigestAuthenticationProvider.enabled=true",
        ),
        ("kerberos.canonicalizeHostNames", draft.login.members.is_on, "quorum.auth.enableSasl=true"),
    ];
    features.into_iter().find(|it| key.starts_with(it.0)).filter(|it| !it.1).map(|it| it.2)
}

/// Resolves the directories, the members and the client ports.
fn resolve_place_in_ensemble(draft: &mut Draft, outside: &dyn Outside) -> Vec<ConfigError> {
    let mut errors = Vec::from_iter(resolve_directories(draft).err());
    let plain = listener(&draft.client_port, &draft.client_port_address, "clientPort=2181", outside);
    let tls = listener(&draft.secure_client_port, &draft.secure_client_port_address, "secureClientPort=2281", outside);
    [draft.config.client.client_addr, draft.config.client.secure.addr] =
        [plain, tls].map(|found| found.map_err(|error| errors.push(error)).ok().flatten());
    errors.extend(membership::resolve(draft, outside));
    errors
}

/// Resolves the rest of what depends on several keys.
fn resolve_dependent_settings(draft: &mut Draft, outside: &dyn Outside) -> Vec<ConfigError> {
    // The system property overrides `syncEnabled` in zoo.cfg.
    if let Some(sync_enabled) = draft.sync_enabled_property {
        draft.config.quorum.member.observers_sync = sync_enabled;
    }
    let mut errors = Vec::new();
    warn_without_client_port(draft);
    errors.extend(secure::resolve(draft).err());
    errors.extend(resolve_limits(draft).err());
    order_throttle_weights(draft);
    // This must run before `login::resolve`, which empties `draft.login`. The secret file's name is stored there.
    errors.extend(parsers::read_session_secret(draft, outside).err());
    errors.extend(login::resolve(draft, outside).err());
    errors.extend(parsers::resolve_enforced_schemes(draft).err());
    // The leader checks all ACLs, also those of clients on a TLS port that a reconfig adds later.
    draft.config.auth.rules.x509_enabled |= draft.config.client.secure.stands_by;
    warn_of_unsafe(draft);
    report_capped_segments(draft);
    login::resolve_quorum_sasl_hosts(draft);
    errors.extend(http::resolve(draft, outside).err());
    errors.extend(ports::check_conflicts(draft).err());
    access::resolve(draft, outside);
    errors
}

pub(super) fn whole_file(draft: &Draft) -> Option<Place> {
    draft.config.config_file.clone().map(Place::File)
}

fn resolve_directories(draft: &mut Draft) -> Result<(), ConfigError> {
    if draft.config.journal.data_dir.as_os_str().is_empty() {
        let place = whole_file(draft);
        return Err(ConfigError::new(
            ConfigErrorKind::Missing,
            place,
            "dataDir is not set",
            "add dataDir=/var/lib/ringkeeper",
        ));
    }
    if draft.config.journal.data_log_dir.as_os_str().is_empty() {
        draft.config.journal.data_log_dir = draft.config.journal.data_dir.clone();
    }
    Ok(())
}

/// Combines a port and an address setting. `example` is a sample port setting for error messages.
pub(super) fn listener(
    port: &Option<(u16, Place)>,
    address: &Option<Setting>,
    example: &str,
    outside: &dyn Outside,
) -> Result<Option<SocketAddr>, ConfigError> {
    match (port, address) {
        (None, None) => Ok(None),
        (None, Some(address)) if address.value.is_empty() => Ok(None),
        (Some((port, _)), Some(address)) if address.value.is_empty() => Ok(Some((Ipv4Addr::LOCALHOST, *port).into())),
        (None, Some(address)) => {
            let key = example.split('=').next().unwrap_or(example);
            Err(address.wrong(format!("is set but {key} is not"), format!("add {example}")))
        }
        (Some((port, _)), None) => Ok(Some((Ipv4Addr::UNSPECIFIED, *port).into())),
        (Some((port, _)), Some(address)) => {
            let host = address.value.trim_start_matches('[').trim_end_matches(']');
            let ip = outside.resolve(host).ok_or_else(|| {
                address.wrong(
                    outside.why_unresolved(host),
                    "write an address of this machine, or a name that resolves to one",
                )
            })?;
            Ok(Some(SocketAddr::new(ip, *port)))
        }
    }
}

fn warn_without_client_port(draft: &mut Draft) {
    let has_port = draft.client_port.is_some() || draft.secure_client_port.is_some();
    if !has_port && draft.member_settings.is_empty() && draft.dynamic_config_file.is_none() && draft.failed.is_empty() {
        let place = whole_file(draft).unwrap_or(Place::BuiltIn);
        draft.warn(&place, "clientPort is not set, so no client can connect; add clientPort=2181");
    }
}

/// Derives the session timeout bounds (-1 means unset), the extra jute buffer size and the allowed four-letter words.
/// Sizes and timeouts are capped to fit a Java `int`.
fn resolve_limits(draft: &mut Draft) -> Result<(), ConfigError> {
    let client = &mut draft.config.client;
    let tick_time_ms = i64::from(client.tick_time_ms);
    let bound = |set: i64, ticks: i64| if set == -1 { tick_time_ms.saturating_mul(ticks) } else { set };
    let (min, max) = (bound(draft.min_session_timeout_ms, 2), bound(draft.max_session_timeout_ms, 20));
    if min > max {
        let place = whole_file(draft);
        let problem = format!("minSessionTimeout ({min} ms) is larger than maxSessionTimeout ({max} ms)");
        let remedy = format!(
            "they default to 2 and 20 times tickTime ({tick_time_ms} ms); set both, with minSessionTimeout no larger than maxSessionTimeout"
        );
        return Err(ConfigError::new(ConfigErrorKind::Contradiction, place, problem, remedy));
    }
    client.min_session_timeout_ms = u32::try_from(min).unwrap_or(i32::MAX as u32);
    client.max_session_timeout_ms = u32::try_from(max).unwrap_or(i32::MAX as u32).min(i32::MAX as u32);
    let extra = draft.extra_size_bytes.map_or(client.jute_max_buffer_bytes, |extra| extra as u32);
    client.jute_max_buffer_extra_bytes = extra.max(1024).min(i32::MAX as u32 - client.jute_max_buffer_bytes);
    let words = &draft.four_letter_words;
    client.four_letter_words = Whitelist::parse(Some(words), draft.config.quorum.member.read_only_mode);
    Ok(())
}

/// Raises the connection throttle's weights to at least the weight of a local session, as Apache's BlueThrottle does.
fn order_throttle_weights(draft: &mut Draft) {
    let super::ClientConfig { connection_throttle: throttle, local_session_weight, .. } = &mut draft.config.client;
    throttle.new_session_weight = throttle.new_session_weight.max(*local_session_weight);
    throttle.renew_session_weight = throttle.renew_session_weight.max(*local_session_weight);
}

/// Where `key` was set.
pub(super) fn place_of(draft: &Draft, key: &str) -> Place {
    let setting = draft.config.effective.iter().find(|setting| setting.key == key);
    setting.and_then(|setting| setting.place.clone()).unwrap_or(Place::BuiltIn)
}

/// Says that `preAllocSize` is above the limit. A value that is at least 1 MiB when read as bytes is probably a mistake.
fn report_capped_segments(draft: &mut Draft) {
    let (bytes, used_mib) = (draft.config.journal.prealloc_bytes, draft.config.journal.segment_bytes() >> 20);
    let (value, place) = (bytes >> 10, place_of(draft, "preAllocSize"));
    if value >= 1 << 20 {
        let text = format!(
            "preAllocSize={value} means {} GiB, because its unit is KiB and not bytes; journal segments get {used_mib} \
             MiB. Write preAllocSize={}, or remove the line",
            bytes >> 30,
            (value >> 10).min(limits::SEGMENT_BYTES_MAX >> 10)
        );
        draft.warn(&place, text);
    } else if bytes > limits::SEGMENT_BYTES_MAX {
        let text = format!("preAllocSize={value} is above the limit; journal segments get {used_mib} MiB");
        draft.notice(NoticeLevel::Info, &place, text);
    }
}

fn warn_of_unsafe(draft: &mut Draft) {
    if draft.config.auth.rules.skip_acl {
        let place = place_of(draft, "skipACL");
        draft.warn(&place, "skipACL=yes: every client may read and change everything; remove it to have ACLs checked");
    }
    if !draft.config.journal.force_sync {
        let place = place_of(draft, "forceSync");
        draft.warn(
            &place,
            "forceSync=no: acknowledged writes can be lost in a power failure; remove it to have them synced first",
        );
    }
}
