//! Parses and checks the TLS settings `ssl.*` and `ssl.quorum.*`. Parity section 13 describes Apache's behaviour.

use std::path::PathBuf;

use ringkeeper_auth::tls::{self, ClientAuth, Kind, PeerKind, Protocol, Suite};

use super::draft::{Draft, Setting, TlsOptions};
use super::ensemble::parse_port;
use super::error::{ConfigError, ConfigErrorKind, ConfigResult, Place};
use super::parsers;
use super::quorum::DefaultVerification;

pub(super) fn port(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let port = parse_port(&setting.key, &setting.value, &setting.place)?;
    draft.secure_client_port = Some((port, setting.place.clone()));
    Ok(())
}

pub(super) fn port_address(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    draft.secure_client_port_address = Some(parsers::address(draft, setting));
    Ok(())
}

/// The settings that a key belongs to: for clients, between members, or of the Prometheus provider.
fn tls<'a>(draft: &'a mut Draft, setting: &Setting) -> &'a mut tls::Settings {
    match setting.key.starts_with(PeerKind::Members.prefix()) {
        true => &mut draft.config.quorum.secure.tls,
        false if setting.key.starts_with(PeerKind::Scrapers.prefix()) => &mut draft.http.metrics_tls,
        false => &mut draft.config.client.secure.tls,
    }
}

pub(super) fn file(path: &str) -> Option<PathBuf> {
    (!path.is_empty()).then(|| path.into())
}

pub(super) fn key_store_type(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    tls(draft, setting).key_store.kind = kind(setting)?;
    Ok(())
}

pub(super) fn trust_store_type(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    tls(draft, setting).trust_store.kind = kind(setting)?;
    Ok(())
}

fn kind(setting: &Setting) -> Result<Option<Kind>, ConfigError> {
    if setting.value.is_empty() {
        return Ok(None);
    }
    Kind::from_name(&setting.value).map(Some).map_err(|remedy| setting.wrong("is not a supported store type", remedy))
}

/// Parses `protocol` or `enabledProtocols`. The latter takes precedence, because it comes later in the table of keys.
pub(super) fn protocols(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    // "TLS" is Java's name for all versions.
    if setting.value == "TLS" {
        return Ok(());
    }
    let supported = supported(
        draft,
        setting,
        Protocol::from_name,
        "is not supported: the supported versions are TLSv1.2 and TLSv1.3",
    )?;
    tls(draft, setting).protocols = supported;
    Ok(())
}

pub(super) fn suites(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let supported = supported(
        draft,
        setting,
        Suite::from_name,
        "is not supported: the supported suites are those of TLS 1.3, and those with ECDHE and AES-GCM or ChaCha20",
    )?;
    tls(draft, setting).suites = supported;
    Ok(())
}

/// The items of a list that this server supports. Other items get a notice and are left out, as Java leaves them out.
fn supported<T>(
    draft: &mut Draft,
    setting: &Setting,
    find: fn(&str) -> Option<T>,
    problem: &str,
) -> Result<Vec<T>, ConfigError> {
    let names = || setting.value.split(',').map(str::trim);
    let unsupported: Vec<&str> = names().filter(|name| find(name).is_none()).collect();
    let supported: Vec<T> = names().filter_map(find).collect();
    if supported.is_empty() {
        return Err(setting.wrong(problem, format!("list at least one of those, or remove {}", setting.key)));
    }
    if !unsupported.is_empty() {
        draft.warn(&setting.place, format!("{}: {} {problem}", setting.key, unsupported.join(",")));
    }
    Ok(supported)
}

pub(super) fn client_auth(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    tls(draft, setting).client_auth = match setting.value.to_ascii_lowercase().as_str() {
        "" | "need" => ClientAuth::Need,
        "want" => ClientAuth::Want,
        "none" => ClientAuth::None,
        _ => {
            let problem = "is not a client authentication mode";
            return Err(setting.wrong(problem, "write need, want or none"));
        }
    };
    Ok(())
}

/// `crl` and `ocsp`.
pub(super) fn revocation(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let options = match tls(draft, setting).others {
        PeerKind::Members => &mut draft.members_tls,
        _ => &mut draft.clients_tls,
    };
    if setting.value.eq_ignore_ascii_case("true") {
        options.revocation.push(setting.clone());
    }
    Ok(())
}

/// Resolves host name verification, and checks the TLS settings that are in use.
/// `callers_are_named` turns on that verification for incoming connections, and `dialled_are_named` for outgoing ones.
pub(super) fn resolve(draft: &mut Draft) -> ConfigResult {
    let (clients, members) = (&draft.clients_tls, &draft.members_tls);
    let config = &mut draft.config;
    let secure = &mut config.client.secure;
    // `names` is the setting `hostnameVerification`, and `callers_names` is `clientHostnameVerification`.
    secure.tls.callers_are_named = clients.names.unwrap_or(true) && clients.callers_names.unwrap_or(false);
    // In FIPS mode Apache never verifies members' host names, even if configured to (TL-38). Here FIPS mode only
    // delays the verification until all members have passed it.
    config.quorum.secure.default_verification =
        (members.names.is_none() && draft.fips_mode).then_some(if members.callers_names == Some(false) {
            DefaultVerification::Outgoing
        } else {
            DefaultVerification::BothDirections
        });
    let quorum = &mut config.quorum.secure.tls;
    quorum.dialled_are_named = members.names.unwrap_or(!draft.fips_mode);
    quorum.callers_are_named = quorum.dialled_are_named && members.callers_names.unwrap_or(true);
    let place = config.config_file.clone().map(Place::File);
    if config.client.secure.is_on() {
        config.auth.x509_enabled = true;
        config.refusals.extend(check_tls(&config.client.secure.tls, clients, &place)?);
    } else if config.client.secure.stands_by {
        config.auth.x509_enabled = true;
        config.client.secure.stands_by = check_tls(&config.client.secure.tls, clients, &place) == Ok(Vec::new());
    }
    // By default, the admin port verifies client certificates with the `ssl.quorum.*` settings too.
    if config.quorum.secure.needs_keys() || draft.http.admin_needs_certificate {
        config.refusals.extend(check_tls(&config.quorum.secure.tls, members, &place)?);
    }
    Ok(())
}

/// Returns an error for each unsupported setting. Fails if settings contradict each other.
fn check_tls(
    tls: &tls::Settings,
    options: &TlsOptions,
    place: &Option<Place>,
) -> Result<Vec<ConfigError>, ConfigError> {
    let prefix = tls.others.prefix();
    if !tls.suites.iter().any(|suite| tls.protocols.contains(&suite.protocol())) {
        let problem = format!("{prefix}ciphersuites has no suite for a protocol that is enabled");
        let remedy = format!("add one, or remove {prefix}protocol and {prefix}enabledProtocols");
        return Err(ConfigError::new(ConfigErrorKind::Contradiction, place.clone(), problem, remedy));
    }
    let refused = |setting: &Setting| {
        let key = tls.others.revoked_key();
        let (problem, remedy) = match (setting.key.ends_with("crl"), &tls.revoked) {
            (true, Some(_)) => return None,
            (true, None) => (
                "downloading revocation lists (CRLs) from a certificate's distribution points is not supported",
                format!("name a PEM file with these lists in {key}, which is read again when it changes"),
            ),
            _ => ("OCSP is not supported", format!("use {key}")),
        };
        let problem = format!("{}={} cannot be honoured: {problem}", setting.key, setting.value);
        Some(ConfigError::new(ConfigErrorKind::Unsupported, setting.place.clone(), problem, remedy))
    };
    Ok(options.revocation.iter().filter_map(refused).collect())
}
