//! Parses and checks the TLS settings `ssl.*` and `ssl.quorum.*`. Parity section 13 describes Apache's behaviour.

use std::path::PathBuf;

use ringkeeper_auth::tls::{self, ClientAuth, Kind, PeerKind, Protocol, Suite};

use super::draft::{Draft, Setting, TlsOptions};
use super::ensemble::parse_port;
use super::error::{ConfigError, ConfigErrorKind, ConfigResult, NoticeLevel, Place};
use super::quorum::DefaultVerification;

pub(super) fn port(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let port = parse_port(&setting.key, &setting.value, &setting.place)?;
    draft.secure_client_port = Some((port, setting.place.clone()));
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

pub(super) fn store_type(draft: &mut Draft, setting: &Setting) -> ConfigResult {
    let kind = Kind::from_name(&setting.value).map_err(|remedy| setting.wrong("is not a supported store type", remedy));
    let tls = tls(draft, setting);
    let store = match &setting.key {
        key if key.ends_with("client.keyStore.type") => &mut tls.client_key_store,
        key if key.ends_with("server.trustStore.type") => &mut tls.server_trust_store,
        key if key.ends_with("keyStore.type") => &mut tls.key_store,
        _ => &mut tls.trust_store,
    };
    store.kind = (!setting.value.is_empty()).then_some(kind).transpose()?;
    Ok(())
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

/// Notes where `protocol` is stricter than on Apache. Newer releases ignore `ssl.protocol`, and between members TLSv1.3
/// includes TLSv1.2.
fn note_single_protocols(draft: &mut Draft) {
    let (clients, members) = (&draft.config.client.secure.tls, &draft.config.quorum.secure.tls);
    let cases = [("ssl.", clients.protocols.len() == 1), ("ssl.quorum.", members.protocols == [Protocol::Tls13])];
    for (prefix, is_stricter) in cases {
        let (key, list) = (format!("{prefix}protocol"), format!("{prefix}enabledProtocols"));
        let place = draft.config.effective.iter().find(|it| it.key == key).and_then(|it| it.place.clone());
        if let Some(place) = place.filter(|_| is_stricter && !draft.config.is_set(&list)) {
            let text = format!(
                "{key} allows only that version, unlike on ZooKeeper 3.10; for both, set {list}=TLSv1.3,TLSv1.2"
            );
            draft.notice(NoticeLevel::Info, &place, text);
        }
    }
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

/// Java's own switch for revocation checks. It is the default of `ssl.crl` and `ssl.quorum.crl` (TL-32).
const REVOCATION_FLAG: &str = "com.sun.net.ssl.checkRevocation";

/// `crl`, `ocsp` and [`REVOCATION_FLAG`].
pub(super) fn revocation(draft: &mut Draft, setting: &Setting) {
    let is_quorum = setting.key.starts_with(PeerKind::Members.prefix());
    let options = if is_quorum { &mut draft.members_tls } else { &mut draft.clients_tls };
    match &*setting.key {
        REVOCATION_FLAG => draft.revocation_flag = Some(setting.clone()),
        key if key.ends_with("crl") => options.crl = Some(setting.clone()),
        _ => options.ocsp = Some(setting.clone()),
    }
}

/// Resolves host name verification, and checks the TLS settings that are in use.
/// `callers_are_named` turns on that verification for incoming connections, and `dialled_are_named` for outgoing ones.
pub(super) fn resolve(draft: &mut Draft) -> ConfigResult {
    note_single_protocols(draft);
    let (clients, members) = (&draft.clients_tls, &draft.members_tls);
    let config = &mut draft.config;
    let secure = &mut config.client.secure;
    // `names` is the setting `hostnameVerification`, and `callers_names` is `clientHostnameVerification`.
    secure.tls.callers_are_named = clients.names.unwrap_or(true) && clients.callers_names.unwrap_or(false);
    // In FIPS mode Apache 3.9.5 never verifies members' host names, even if configured to (TL-38). Here FIPS mode
    // only delays the verification until all members have passed it.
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
    let (http, flag) = (&mut draft.http, draft.revocation_flag.as_ref());
    let (for_clients, for_members) = (&config.client.secure.tls, &config.quorum.secure.tls);
    config.auth.rules.x509_enabled |= config.client.secure.is_on();
    let has_admin = http.admin_enabled != Some(false);
    let admin_shares_client_tls = has_admin && http.admin_uses_client_tls;
    if config.client.secure.is_on() || admin_shares_client_tls {
        check_suites(for_clients, &place)?;
        let verifies =
            for_clients.client_auth != ClientAuth::None || admin_shares_client_tls && http.admin_needs_certificate;
        config.refusals.extend(check_revocation(for_clients, clients, flag.filter(|_| verifies)));
    }
    // By default, the admin port verifies client certificates with the `ssl.quorum.*` settings too.
    if config.quorum.secure.needs_keys() || has_admin && http.admin_needs_certificate && !http.admin_uses_client_tls {
        check_suites(for_members, &place)?;
        config.refusals.extend(check_revocation(for_members, members, flag));
    }
    // The Prometheus provider has no `crl` setting, but Java applies its flag to the scrapers' certificates too.
    let asks_scrapers = [http.metrics_needs_certificate, http.metrics_wants_certificate] != [Some(false); 2];
    let scrapers = &mut http.metrics_tls;
    if http.prometheus
        && http.metrics_tls_port.is_some()
        && asks_scrapers
        && scrapers.trust_store.location.is_some()
        && flag.is_some_and(is_true)
    {
        (scrapers.others, scrapers.revoked) = (PeerKind::Scrapers, for_clients.revoked.clone());
        config.refusals.extend(check_revocation(scrapers, &TlsOptions::default(), flag));
    }
    // A `reconfig` must not open a TLS port with settings that would have stopped the start.
    if config.client.secure.stands_by && config.client.secure.obstacle.is_none() {
        let flag = flag.filter(|_| for_clients.client_auth != ClientAuth::None);
        let fault = check_suites(for_clients, &place).err().or(check_revocation(for_clients, clients, flag).pop());
        config.client.secure.obstacle = fault.map(|it| it.to_string());
    }
    Ok(())
}

fn is_true(setting: &Setting) -> bool {
    setting.value.eq_ignore_ascii_case("true")
}

fn check_suites(tls: &tls::Settings, place: &Option<Place>) -> ConfigResult {
    let prefix = tls.others.prefix();
    if !tls.suites.iter().any(|suite| tls.protocols.contains(&suite.protocol())) {
        let problem = format!("{prefix}ciphersuites has no suite for a protocol that is enabled");
        let remedy = format!("add one, or remove {prefix}protocol and {prefix}enabledProtocols");
        return Err(ConfigError::new(ConfigErrorKind::Contradiction, place.clone(), problem, remedy));
    }
    Ok(())
}

/// Returns an error for each revocation check that is asked for and would not happen.
///
/// In ZooKeeper 3.10 `ocsp` needs `crl`, but in 3.9 it is enough by itself, so it is always refused. Its default,
/// `ocsp.enable`, is not a `-D` flag, and also needs `crl`.
fn check_revocation(tls: &tls::Settings, options: &TlsOptions, flag: Option<&Setting>) -> Vec<ConfigError> {
    let key = tls.others.revoked_key();
    let refusal = |setting: &Setting, problem: &str, remedy: String| {
        let problem = format!("{}={} cannot be honoured: {problem}", setting.key, setting.value);
        ConfigError::new(ConfigErrorKind::Unsupported, setting.place.clone(), problem, remedy)
    };
    let crl = options.crl.as_ref().or(flag).filter(|it| is_true(it) && tls.revoked.is_none()).map(|setting| {
        let problem = "downloading revocation lists (CRLs) from a certificate's distribution points is not supported";
        let or = match tls.others {
            _ if setting.key != REVOCATION_FLAG => String::new(),
            PeerKind::Scrapers => ". To accept revoked certificates of scrapers, remove the flag".to_owned(),
            others => format!(". To accept revoked certificates, set {}crl=false", others.prefix()),
        };
        refusal(
            setting,
            problem,
            format!("name a PEM file with these lists in {key}, which is read again when it changes{or}"),
        )
    });
    let ocsp = options.ocsp.iter().filter(|it| is_true(it));
    crl.into_iter().chain(ocsp.map(|it| refusal(it, "OCSP is not supported", format!("use {key}")))).collect()
}
