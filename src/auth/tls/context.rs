//! Builds the rustls configurations for one kind of peer from the TLS settings and the stores.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringkeeper_wire::base::saved;
use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::server::{NoClientAuth, ServerConfig};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{Error, InconsistentKeys, SupportedProtocolVersion};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::revocation_list::CertificateRevocationList;

use super::client::Client;
use super::der::{self, OCTETS, SEQUENCE};
use super::diagnosis::OwnStores;
use super::names::Facts;
use super::settings::{ClientAuth, PeerKind, Settings, Side, StoreFile};
use super::store::{self, Identity, Store};
use super::trust::Trust;
use super::{curves, diagnosis, expiry, groups, pem, purposes};

/// How long before a certificate expires the warnings start.
const EXPIRY_WARNING_SECONDS: i64 = 28 * 24 * 3600;

/// The result of opening the stores. A reload creates a new context, and open connections keep their old one.
pub struct Context {
    pub(super) incoming_config: Arc<ServerConfig>,
    /// The configuration for clients that prefer a faster group than P-384 (see `groups.rs`).
    pub(super) incoming_without_p384: Arc<ServerConfig>,
    /// For outgoing connections. Only the context for members has it, and `calling`.
    pub(super) client: Option<Client>,
    /// `Some` turns on host name verification for incoming connections. It holds the name of the responsible setting,
    /// for error messages.
    pub(super) incoming_hostname_setting: Option<&'static str>,
    pub served: Served,
    weaknesses: Vec<String>,
    pub(super) serving: Role,
    pub(super) calling: Option<Role>,
}

/// What this server shows and whom it trusts on one side of a handshake.
pub(super) struct Role {
    /// The key, with its certificate and that certificate's issuers.
    pub key: Arc<CertifiedKey>,
    pub certificate: Facts,
    /// `certificate`, or that of one of its CAs if it expires earlier.
    first_to_expire: Facts,
    /// `None` if no peer certificate is ever verified.
    pub trust: Option<Arc<Trust>>,
    pub stores: Arc<OwnStores>,
}

impl Role {
    fn open(settings: &Settings, side: Side, provider: &CryptoProvider, read: Read<'_>) -> Result<Role, String> {
        let (path, identity) = identity(settings, side, read)?;
        let describe_error = |error: String| format!("the key in {} cannot be used: {error}", path.display());
        let certificate = identity.chain.first().and_then(|first| Facts::of(first));
        let certificate = certificate.ok_or_else(|| describe_error("no certificate belongs to it".to_owned()))?;
        let stores = own_stores(settings, side, &identity.chain);
        let key = Arc::new(certified_key(identity, provider).map_err(describe_error)?);
        // A caller must verify the server's certificate, even with `clientAuth=none`.
        let trust = if side == Side::Client || settings.client_auth != ClientAuth::None {
            let (trusted, revoked) = (trusted(settings, side, read)?, revoked(settings, read)?);
            let trust = Trust::new(trusted, revoked, settings.client_auth, provider);
            Some(Arc::new(trust.map_err(|error| format!("{}: {error}", stores.trust))?))
        } else {
            None
        };
        Ok(Role { key, first_to_expire: certificate.clone(), certificate, trust, stores: Arc::new(stores) })
    }

    fn trusted(&self) -> &[CertificateDer<'static>] {
        self.trust.as_ref().map_or(&[], |trust| &trust.trusted)
    }
}

fn own_stores(settings: &Settings, side: Side, chain: &[CertificateDer<'_>]) -> OwnStores {
    let prefix = settings.others.prefix();
    OwnStores {
        trust: format!("{prefix}{}", settings.trust_store_of(side).1),
        key: format!("{prefix}{}", settings.key_store_of(side).1),
        is_for_other_side: chain.first().is_some_and(|it| purposes::lacks_extended_usage(side, it)),
    }
}

/// A summary for the operator: the certificate that this server presents, and what it requires of its peers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Served {
    pub others: PeerKind,
    pub certificate: Facts,
    /// The subjects of the certificates in the trust store.
    pub trusted: Vec<String>,
    pub client_auth: ClientAuth,
    /// A peer's certificate must name its address.
    pub are_named: bool,
}

impl Served {
    /// Two lines for the operator, each as (all is well, text). The first describes this server's certificate, and the
    /// second says which peers are accepted. `now` is in seconds since 1970.
    pub fn lines(&self, now: i64) -> Vec<(bool, String)> {
        let Facts { subject, hosts, .. } = &self.certificate;
        let names = if hosts.is_empty() { "no host".to_owned() } else { hosts.join(", ") };
        let (serves, others) = match self.others {
            PeerKind::Clients => ("TLS serves", "clients"),
            PeerKind::Members => ("TLS between members shows", "members"),
            PeerKind::Operators => ("the AdminServer shows", "callers of the AdminServer"),
            PeerKind::Scrapers => ("the Prometheus provider shows", "scrapers"),
        };
        let (needs_no_renewal, validity) = validity(&self.certificate, others, now);
        let requirement = match self.client_auth {
            ClientAuth::None => {
                format!("are not asked for a certificate when they connect ({})", self.others.unasked_by())
            }
            auth => {
                let need = if auth == ClientAuth::Need { "must" } else { "may" };
                let named = if self.are_named { "names their host and " } else { "" };
                let (first_subjects, count) =
                    (self.trusted.iter().take(5).cloned().collect::<Vec<_>>().join("; "), self.trusted.len());
                let more = if count > 5 { format!(" and {} others", count - 5) } else { String::new() };
                format!("{need} show a certificate that {named}is trusted; the trust store has: {first_subjects}{more}")
            }
        };
        vec![
            (needs_no_renewal, format!("{serves} the certificate of {subject} for {names}, {validity}")),
            (true, format!("TLS: {others} {requirement}")),
        ]
    }
}

/// Whether the certificate needs no renewal, and the words for its validity.
fn validity(Facts { valid: (from, to), until, .. }: &Facts, others: &str, now: i64) -> (bool, String) {
    let state = match now {
        _ if now < *from => "which is NOT VALID YET and expires on".to_owned(),
        _ if now > *to => format!("EXPIRED: {others} will refuse it; it was valid until"),
        _ if now > to - EXPIRY_WARNING_SECONDS => "which EXPIRES SOON,".to_owned(),
        _ => "valid until".to_owned(),
    };
    ((*from..to - EXPIRY_WARNING_SECONDS).contains(&now), format!("{state} {until}"))
}

type Versions<'a> = &'a [&'static SupportedProtocolVersion];

/// Fails if no enabled protocol has a cipher suite.
fn server_config(
    key: Arc<CertifiedKey>,
    verifier: Option<Arc<Trust>>,
    provider: Arc<CryptoProvider>,
    versions: Versions<'_>,
) -> Result<ServerConfig, Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(versions)?;
    let builder = match verifier {
        None => builder.with_client_cert_verifier(Arc::new(NoClientAuth)),
        Some(trust) => builder.with_client_cert_verifier(trust),
    };
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.ignore_client_order = true;
    // With a ticket a returning client need not show its certificate again, and the server keeps no state for it.
    config.ticketer = ring::Ticketer::new()?;
    config.send_tls13_tickets = 1;
    Ok(config)
}

/// Reads a file. The caller supplies this function, because this crate does no I/O.
type Read<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

impl Context {
    /// Opens the stores that a server needs. Errors: which setting or file is wrong, and what to do.
    pub fn open(settings: &Settings, read: Read<'_>) -> Result<Context, String> {
        Context::open_sides(settings, settings.others == PeerKind::Members, read)
    }

    /// Whether the port and a caller that has only the port's stores for calling would accept each other.
    pub fn accepts_own_stores(settings: &Settings, read: Read<'_>) -> bool {
        Context::open_sides(settings, true, read).is_ok_and(|it| it.rejects_itself(&[]).is_none())
    }

    fn open_sides(settings: &Settings, calls: bool, read: Read<'_>) -> Result<Context, String> {
        let (provider, prefix) = (Arc::new(provider(settings)), settings.others.prefix());
        let mut serving = Role::open(settings, Side::Server, &provider, read)?;
        let mut calling = calls.then(|| Role::open(settings, Side::Client, &provider, read)).transpose()?;
        let authorities = [serving.trusted(), calling.as_ref().map_or(&[], Role::trusted)].concat();
        for role in [&mut serving].into_iter().chain(&mut calling) {
            if let Some(first) = expiry::first_to_expire(&role.key.cert, &authorities) {
                role.first_to_expire = first;
            }
        }
        let versions: Vec<_> = settings.protocols.iter().map(|protocol| protocol.version()).collect();
        let no_suite = |error: Error| {
            format!("{prefix}enabledProtocols and {prefix}ciphersuites leave no usable cipher suite: {error}")
        };
        let client = |role: &Role| {
            let trust = role.trust.clone().expect("a caller verifies");
            Client::of(settings, Some(&role.key), trust, role.stores.clone(), &provider)
        };
        let client = calling.as_ref().map(client).transpose().map_err(no_suite)?;
        let incoming = |provider| server_config(serving.key.clone(), serving.trust.clone(), provider, &versions);
        let mut incoming_without_p384 = incoming(Arc::new(groups::without_p384(&provider))).map_err(no_suite)?;
        let incoming_config = incoming(provider).map_err(no_suite)?;
        // Both configurations must accept each other's session tickets.
        incoming_without_p384.ticketer = incoming_config.ticketer.clone();
        let incoming_hostname_setting = match settings.others {
            PeerKind::Clients | PeerKind::Operators | PeerKind::Scrapers => "ssl.clientHostnameVerification",
            PeerKind::Members => "ssl.quorum.clientHostnameVerification",
        };
        Ok(Context {
            incoming_config: Arc::new(incoming_config),
            incoming_without_p384: Arc::new(incoming_without_p384),
            client,
            incoming_hostname_setting: settings.callers_are_named.then_some(incoming_hostname_setting),
            served: Served {
                others: settings.others,
                certificate: serving.certificate.clone(),
                trusted: serving.trusted().iter().filter_map(|it| Some(Facts::of(it)?.subject)).collect(),
                client_auth: settings.client_auth,
                are_named: settings.callers_are_named,
            },
            weaknesses: weaknesses(&serving, calling.as_ref(), prefix),
            serving,
            calling,
        })
    }

    /// The certificate that expires first among this server's own and those of their CAs, and the role that it has.
    fn first_to_expire(&self) -> (&Facts, &Role) {
        let shown = self.calling.iter().filter(|_| self.separate_client_certificate().is_some());
        let roles = [&self.serving].into_iter().chain(shown);
        roles.map(|role| (&role.first_to_expire, role)).min_by_key(|it| it.0.valid.1).expect("one is served")
    }

    /// The earliest expiry in this server's chains, in seconds since 1970, and which certificate has it.
    pub fn first_expiry(&self) -> (i64, String) {
        let (first, role) = self.first_to_expire();
        let place = if *first == role.certificate { "the certificate in" } else { "a CA in the chain of" };
        (first.valid.1, format!("{} ({place} {})", first.subject, role.stores.key))
    }

    /// [`Served::lines`]. One more describes a separate certificate for calling, and one a CA that expires first.
    pub fn lines(&self, now: i64) -> Vec<(bool, String)> {
        let mut lines = self.served.lines(now);
        if let Some(certificate) = self.separate_client_certificate() {
            let (needs_no_renewal, validity) = validity(certificate, "members", now);
            let text = format!("TLS between members calls with the certificate of {}, {validity}", certificate.subject);
            lines.push((needs_no_renewal, text));
        }
        let ((first, role), (end, name)) = (self.first_to_expire(), self.first_expiry());
        if end < role.certificate.valid.1 {
            let verb = if now > end { "EXPIRED on" } else { "expires first, on" };
            lines.push((now < end - EXPIRY_WARNING_SECONDS, format!("TLS: {name} {verb} {}", first.until)));
        }
        lines
    }

    /// Warnings about certificates in the stores that Java may accept and ringkeeper refuses, or that do not fit their side.
    pub fn weaknesses(&self) -> &[String] {
        &self.weaknesses
    }

    /// The rustls server configuration, for ports that another library serves, such as HTTPS.
    pub fn for_callers(&self) -> Arc<ServerConfig> {
        self.incoming_config.clone()
    }

    /// The files that were read, to be watched.
    pub fn files(settings: &Settings) -> Vec<PathBuf> {
        let mut files = vec![settings.revoked.clone()];
        for side in [Side::Server].into_iter().chain((settings.others == PeerKind::Members).then_some(Side::Client)) {
            let (key, trust) = (settings.key_store_of(side).0, settings.trust_store_of(side).0);
            files.extend([key, trust].into_iter().flat_map(|it| [it.location.clone(), it.password_path.clone()]));
            files.push(key.location.as_deref().and_then(store::key_beside));
        }
        BTreeSet::from_iter(files.into_iter().flatten()).into_iter().collect()
    }
}

impl Client {
    /// A client for a port with these settings, on this server or on another member.
    ///
    /// It also trusts the served certificate itself, because the trust store may be missing or have only the CA of
    /// callers. The revocation lists may be only for callers too, so they count if the served certificate's CA has one.
    pub fn for_own_port(settings: &Settings, read: Read<'_>) -> Result<Client, String> {
        let provider = Arc::new(provider(settings));
        let mut accepted = identity(settings, Side::Server, read)?.1.chain;
        accepted.truncate(1);
        let mut lists = Vec::new();
        if settings.trust_store_of(Side::Client).0.location.is_some() {
            lists = revoked(settings, read)?;
            if !lists.iter().any(|list| accepted.iter().any(|served| have_same_issuer(list, served))) {
                lists.clear();
            }
            accepted.extend(trusted(settings, Side::Client, read)?);
        }
        let key = identity(settings, Side::Client, read).and_then(|(path, identity)| {
            certified_key(identity, &provider)
                .map_err(|error| format!("the key in {} cannot be used: {error}", path.display()))
        });
        let key = if settings.client_auth == ClientAuth::None { key.ok() } else { Some(key?) }.map(Arc::new);
        let stores = Arc::new(own_stores(settings, Side::Client, key.as_ref().map_or(&[], |it| &it.cert)));
        let trust = Trust::new(accepted, lists, settings.client_auth, &provider)
            .map_err(|error| format!("{}: {error}", stores.trust))?;
        Client::of(settings, key.as_ref(), Arc::new(trust), stores, &provider).map_err(|error| error.to_string())
    }

    /// Fails if no enabled protocol has a cipher suite.
    fn of(
        settings: &Settings,
        key: Option<&Arc<CertifiedKey>>,
        trust: Arc<Trust>,
        stores: Arc<OwnStores>,
        provider: &CryptoProvider,
    ) -> Result<Client, Error> {
        let mut provider = provider.clone();
        // A TLS 1.2 server presents a P-521 certificate only if the client lists this curve.
        provider.kx_groups.push(&curves::Secp521r1);
        let versions: Vec<_> = settings.protocols.iter().map(|protocol| protocol.version()).collect();
        let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(trust);
        let mut config = match key {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone()))),
            None => builder.with_no_client_auth(),
        };
        // Members are few and connect seldom, so they show their certificates each time.
        config.resumption = Resumption::disabled();
        let hostname_setting = settings.dialled_are_named.then_some("ssl.quorum.hostnameVerification");
        Ok(Client { config: Arc::new(config), hostname_setting, stores })
    }
}

/// Also true if either cannot be parsed, so that the verification decides.
fn have_same_issuer(list: &[u8], certificate: &[u8]) -> bool {
    match (CertificateRevocationList::from_der(list), X509Certificate::from_der(certificate)) {
        (Ok((_, list)), Ok((_, certificate))) => list.issuer().as_raw() == certificate.issuer().as_raw(),
        _ => true,
    }
}

/// The warnings for [`Context::weaknesses`]. A store that both roles use is reported once.
fn weaknesses(serving: &Role, calling: Option<&Role>, prefix: &str) -> Vec<String> {
    let roles = || [serving].into_iter().chain(calling);
    let stores = || roles().flat_map(|it| [(&it.stores.key, &it.key.cert[..]), (&it.stores.trust, it.trusted())]);
    let all = Vec::from_iter(stores().flat_map(|it| it.1).cloned());
    let mut warnings = Vec::new();
    for (name, certificates) in BTreeMap::from_iter(stores()) {
        let weak = certificates
            .iter()
            .filter_map(|it| diagnosis::weakness(it).or_else(|| diagnosis::java_only_feature(it, &all)));
        warnings.extend(weak.map(|what| format!("{name}: {what}")));
    }
    // The key usage does not matter for a certificate that is itself trusted, or that no peer asks for.
    let is_trusted = |role: &Role| roles().any(|it| it.trusted().contains(&role.key.cert[0]));
    let uses = [
        (Some(serving), "serverAuth", "keyStore"),
        (calling.filter(|_| serving.trust.is_some()), "clientAuth", "client.keyStore"),
    ];
    for (role, usage, store) in uses {
        let Some(role) = role.filter(|it| it.stores.is_for_other_side && !is_trusted(it)) else { continue };
        warnings.push(format!(
            "{}: the certificate of {} lacks the extended key usage {usage}, so peers will refuse it; \
             name one with that usage in {prefix}{store}.location",
            role.stores.key, role.certificate.subject
        ));
    }
    warnings
}

pub(super) fn ring_provider() -> CryptoProvider {
    #[expect(
        deprecated,
        reason = "it lacks post-quantum key exchange, which Java's clients have not got either, and builds in a fifth of the time"
    )]
    ring::default_provider()
}

/// The cryptography provider, limited to the configured cipher suites.
pub(super) fn provider(settings: &Settings) -> CryptoProvider {
    let all = curves::with_p521(ring_provider());
    let suites = settings.suites.iter();
    let cipher_suites =
        suites.filter_map(|wanted| all.cipher_suites.iter().find(|suite| wanted.is(suite.suite())).copied()).collect();
    CryptoProvider { cipher_suites, ..all }
}

/// Reads a key store. For `NAME.crt`, the private key is appended from `NAME.key` if that file exists.
fn read_with_key(path: &Path, read: Read<'_>) -> io::Result<Vec<u8>> {
    let bytes = read(path)?;
    let Some(key_path) = store::key_beside(path) else { return Ok(bytes) };
    match read(&key_path) {
        Ok(key) => Ok(format!("{}\n{}", saved::text(&bytes), saved::text(&key)).into_bytes()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(bytes),
        Err(error) => Err(io::Error::new(error.kind(), format!("its key {}: {error}", key_path.display()))),
    }
}

/// Opens a store, if its location is set. `key` is the prefix of its settings, such as `ssl.keyStore`.
fn open<'a>(file: &'a StoreFile, key: &str, read: Read<'_>) -> Result<Option<(&'a Path, Store)>, String> {
    let Some(path) = &file.location else { return Ok(None) };
    let bytes = read(path).map_err(|error| format!("{} cannot be read: {error} ({key}.location)", path.display()))?;
    let mut passwords = vec![file.password.0.clone()];
    if let Some(path) = &file.password_path {
        let bytes = read(path).map_err(|error| match path.to_string_lossy() {
            path if saved::may_be_password(&path) => {
                format!("{key}.passwordPath names no file that can be read: {error}. It takes a path, not the password")
            }
            path => format!("{path} cannot be read: {error} ({key}.passwordPath)"),
        })?;
        // An editor may have added a byte order mark or a carriage return to the password file. Try the password
        // without them first. Apache treats them as part of the password, so try that form too.
        passwords = Vec::from_iter(saved::value(&bytes));
        passwords.push(String::from_utf8_lossy(bytes.strip_suffix(b"\n").unwrap_or(&bytes)).into_owned());
        passwords.dedup();
    }
    let attempts = passwords.iter().map(|password| store::open(&bytes, password));
    let store = attempts.reduce(Result::or).expect("there is a password");
    let store = store.map_err(|what| format!("{} {what} ({key}.*)", path.display()))?;
    Ok(Some((path, store)))
}

/// The key and chain that this server shows on `side`, and their file.
fn identity<'a>(settings: &'a Settings, side: Side, read: Read<'_>) -> Result<(&'a Path, Identity), String> {
    let (file, name) = settings.key_store_of(side);
    let key = format!("{}{name}", settings.others.prefix());
    let (path, store) = open(file, &key, &|path| read_with_key(path, read))?.ok_or_else(|| {
        format!("{key}.location is not set: TLS needs a key store with this server's key and certificate")
    })?;
    Ok((path, store.identity.ok_or_else(|| format!("{} has no private key in it ({key}.location)", path.display()))?))
}

/// The certificates that this server trusts on `side`.
fn trusted(settings: &Settings, side: Side, read: Read<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    let (file, name) = settings.trust_store_of(side);
    let key = format!("{}{name}", settings.others.prefix());
    let (others, or) = match settings.others {
        PeerKind::Members => ("member", String::new()),
        _ if side == Side::Client => ("server", String::new()),
        others => ("client", format!(", or set {}", others.unasked_by())),
    };
    let Some((path, store)) = open(file, &key, read)? else {
        return Err(format!(
            "{key}.location is not set, so no {others}'s certificate can be verified: configure a trust store{or}"
        ));
    };
    if store.trusted.is_empty() {
        return Err(format!(
            "{} has no trusted certificate in it: add the authority of your {others}s with keytool -importcert \
             ({key}.location)",
            path.display()
        ));
    }
    Ok(store.trusted)
}

fn revoked(settings: &Settings, read: Read<'_>) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let Some(path) = &settings.revoked else { return Ok(Vec::new()) };
    let describe_error = |what: String| format!("{} {what} ({})", path.display(), settings.others.revoked_key());
    let bytes = read(path).map_err(|error| describe_error(format!("cannot be read: {error}")))?;
    let sections = pem::sections(&bytes).map_err(describe_error)?.into_iter();
    let lists: Vec<_> = sections.filter(|(label, _)| label == "X509 CRL").map(|(_, list)| list.into()).collect();
    match lists.is_empty() {
        true => Err(describe_error("has no list of revoked certificates in it: -----BEGIN X509 CRL-----".to_owned())),
        false => Ok(lists),
    }
}

/// Loads the private key, and checks that it matches the certificate.
pub(super) fn certified_key(identity: Identity, provider: &CryptoProvider) -> Result<CertifiedKey, String> {
    let Identity { key, chain } = identity;
    let key = with_public_key(key, &chain[0]);
    let key = provider.key_provider.load_private_key(key.clone_key()).ok().or_else(|| curves::key_on_p521(&key));
    let key = key.ok_or("it is damaged, or not RSA of 2048 to 4096 bits, EC on P-256, P-384 or P-521, or Ed25519")?;
    let key = CertifiedKey::new(chain, key);
    match key.keys_match() {
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
            Err("the certificate belongs to another key".to_owned())
        }
        // Other errors mean that rustls could not compare the keys, for example because it cannot parse the
        // certificate. Clients may still accept that certificate, so use it.
        _ => Ok(key),
    }
}

/// Java writes EC keys without the public key, which ring needs. This takes it from the certificate.
pub(super) fn with_public_key(key: PrivateKeyDer<'static>, certificate: &CertificateDer<'_>) -> PrivateKeyDer<'static> {
    // In DER: the object id `ecPublicKey`, the tag INTEGER, and the tag of the field `publicKey` (RFC 5915).
    const EC_PUBLIC_KEY_OID: &[u8] = &[0x06, 7, 0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
    const INTEGER: u8 = 0x02;
    const PUBLIC_KEY_TAG: u8 = 0xa1;
    // Takes the PKCS8 key apart, and rebuilds it with the public key as a BIT STRING (0x03). `None`: not an EC key.
    let rebuilt_key = |bytes: &[u8]| -> Option<Vec<u8>> {
        let mut info = der::take(&mut &*bytes, SEQUENCE)?;
        der::take(&mut info, INTEGER)?;
        let algorithm = der::take(&mut info, SEQUENCE).filter(|algorithm| algorithm.starts_with(EC_PUBLIC_KEY_OID))?;
        let mut pair = der::take(&mut der::take(&mut info, OCTETS)?, SEQUENCE)?;
        der::take(&mut pair, INTEGER)?;
        let secret = der::take(&mut pair, OCTETS)?;
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let public = der::encode(0x03, &[&[0], &certificate.public_key().subject_public_key.data]);
        let pair = der::encode(
            SEQUENCE,
            &[&[INTEGER, 1, 1], &der::encode(OCTETS, &[secret]), &der::encode(PUBLIC_KEY_TAG, &[&public])],
        );
        Some(der::encode(
            SEQUENCE,
            &[&[INTEGER, 1, 0], &der::encode(SEQUENCE, &[algorithm]), &der::encode(OCTETS, &[&pair])],
        ))
    };
    match &key {
        PrivateKeyDer::Pkcs8(found) => {
            rebuilt_key(found.secret_pkcs8_der()).map_or(key, |rebuilt_key| PrivateKeyDer::Pkcs8(rebuilt_key.into()))
        }
        _ => key,
    }
}
