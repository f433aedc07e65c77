//! Builds the rustls configurations for one kind of peer from the TLS settings, the key store and the trust store.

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

use super::client::Client;
use super::der::{self, OCTETS, SEQUENCE};
use super::names::Facts;
use super::settings::{ClientAuth, PeerKind, Settings, StoreFile};
use super::store::{self, Identity, Store};
use super::trust::Trust;
use super::{curves, diagnosis, expiry, groups, pem};

/// How long before a certificate expires the warnings start.
const EXPIRY_WARNING_SECONDS: i64 = 28 * 24 * 3600;

/// The result of opening the stores. A reload creates a new context, and open connections keep their old one.
pub struct Context {
    pub(super) incoming_config: Arc<ServerConfig>,
    /// The configuration for clients that prefer a faster group than P-384 (see `groups.rs`).
    pub(super) incoming_without_p384: Arc<ServerConfig>,
    /// Only for other members.
    pub(super) outgoing_config: Option<Arc<ClientConfig>>,
    /// `Some` turns on host name verification for incoming connections. It holds the name of the responsible setting,
    /// for error messages.
    pub(super) incoming_hostname_setting: Option<&'static str>,
    /// The same for outgoing connections.
    pub(super) outgoing_hostname_setting: Option<&'static str>,
    pub served: Served,
    weaknesses: Vec<String>,
    /// This server's certificate, followed by its issuers.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// `None` if no peer certificate is ever verified.
    pub(super) trust: Option<Arc<Trust>>,
    /// The certificate that expires first, among this server's own and those of its CAs.
    first_to_expire: Facts,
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
        let Facts { subject, hosts, valid: (from, to), until, .. } = &self.certificate;
        let names = if hosts.is_empty() { "no host".to_owned() } else { hosts.join(", ") };
        let (serves, others) = match self.others {
            PeerKind::Clients => ("TLS serves", "clients"),
            PeerKind::Members => ("TLS between members shows", "members"),
            PeerKind::Operators => ("the AdminServer shows", "callers of the AdminServer"),
            PeerKind::Scrapers => ("the Prometheus provider shows", "scrapers"),
        };
        let state = match now {
            _ if now < *from => "which is NOT VALID YET and expires on".to_owned(),
            _ if now > *to => format!("EXPIRED: {others} will refuse it; it was valid until"),
            _ if now > to - EXPIRY_WARNING_SECONDS => "which EXPIRES SOON,".to_owned(),
            _ => "valid until".to_owned(),
        };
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
        let needs_no_renewal = (*from..to - EXPIRY_WARNING_SECONDS).contains(&now);
        vec![
            (needs_no_renewal, format!("{serves} the certificate of {subject} for {names}, {state} {until}")),
            (true, format!("TLS: {others} {requirement}")),
        ]
    }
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

/// Fails if no enabled protocol has a cipher suite.
fn client_config(
    key: &Arc<CertifiedKey>,
    trust: Arc<Trust>,
    provider: &Arc<CryptoProvider>,
    versions: Versions<'_>,
) -> Result<ClientConfig, Error> {
    let mut provider = CryptoProvider::clone(provider);
    // A TLS 1.2 server presents a P-521 certificate only if the client lists this curve.
    provider.kx_groups.push(&curves::Secp521r1);
    let builder = ClientConfig::builder_with_provider(provider.into()).with_protocol_versions(versions)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(trust);
    let mut config = builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key.clone())));
    // Members are few and connect seldom, so they show their certificates each time.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Reads a file. The caller supplies this function, because this crate does no I/O.
type Read<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

impl Context {
    /// Opens the stores. Errors: which setting or file is wrong, and what to do.
    pub fn open(settings: &Settings, read: Read<'_>) -> Result<Context, String> {
        let (provider, prefix) = (Arc::new(provider(settings)), settings.others.prefix());
        let with_key = |path: &Path| read_with_key(path, read);
        let Some((path, store)) = open(&settings.key_store, &format!("{prefix}keyStore"), &with_key)? else {
            return Err(format!(
                "{prefix}keyStore.location is not set: TLS needs a key store with this server's key and certificate"
            ));
        };
        let identity = store
            .identity
            .ok_or_else(|| format!("{} has no private key in it ({prefix}keyStore.location)", path.display()))?;
        let describe_error = |error: String| format!("the key in {} cannot be used: {error}", path.display());
        let certificate = identity.chain.first().and_then(|first| Facts::of(first));
        let certificate = certificate.ok_or_else(|| describe_error("no certificate belongs to it".to_owned()))?;
        let own_chain = identity.chain.clone();
        let key = Arc::new(certified_key(identity, &provider).map_err(describe_error)?);

        // A member also connects to other members. It must verify their certificates, even with `clientAuth=none`.
        let connects_to_peers = settings.others == PeerKind::Members;
        let trusted = match settings.client_auth {
            ClientAuth::None if !connects_to_peers => Vec::new(),
            _ => trusted(settings, read)?,
        };
        let all_certs = [&own_chain[..], &trusted].concat();
        let warnings_for = |store: &str, all: &[CertificateDer<'_>]| -> Vec<String> {
            all.iter()
                .filter_map(|it| diagnosis::weakness(it).or_else(|| diagnosis::java_only_feature(it, &all_certs)))
                .map(|what| format!("{prefix}{store}: {what}"))
                .collect()
        };
        let weaknesses = [warnings_for("keyStore", &own_chain), warnings_for("trustStore", &trusted)].concat();
        let first_to_expire = expiry::first_to_expire(&own_chain, &trusted).unwrap_or_else(|| certificate.clone());
        let subjects = trusted.iter().filter_map(|trusted| Facts::of(trusted)).map(|facts| facts.subject).collect();
        let trust = match trusted.is_empty() {
            true => None,
            false => {
                let trust = Trust::new(trusted, revoked(settings, read)?, settings.client_auth, &provider);
                Some(Arc::new(trust.map_err(|error| format!("{prefix}trustStore: {error}"))?))
            }
        };
        let versions: Vec<_> = settings.protocols.iter().map(|protocol| protocol.version()).collect();
        let no_suite = |error: Error| {
            format!("{prefix}enabledProtocols and {prefix}ciphersuites leave no usable cipher suite: {error}")
        };
        let outgoing_config = trust.clone().filter(|_| connects_to_peers);
        let outgoing_config = outgoing_config
            .map(|trust| client_config(&key, trust, &provider, &versions))
            .transpose()
            .map_err(no_suite)?;
        let verifier = trust.clone().filter(|_| settings.client_auth != ClientAuth::None);
        let fast = Arc::new(groups::without_p384(&provider));
        let mut incoming_without_p384 =
            server_config(key.clone(), verifier.clone(), fast, &versions).map_err(no_suite)?;
        let incoming_config = server_config(key, verifier, provider, &versions).map_err(no_suite)?;
        // Both configurations must accept each other's session tickets.
        incoming_without_p384.ticketer = incoming_config.ticketer.clone();
        let (incoming_hostname_setting, outgoing_hostname_setting) = match settings.others {
            PeerKind::Clients | PeerKind::Operators | PeerKind::Scrapers => ("ssl.clientHostnameVerification", None),
            PeerKind::Members => ("ssl.quorum.clientHostnameVerification", Some("ssl.quorum.hostnameVerification")),
        };
        Ok(Context {
            incoming_config: Arc::new(incoming_config),
            incoming_without_p384: Arc::new(incoming_without_p384),
            outgoing_config: outgoing_config.map(Arc::new),
            incoming_hostname_setting: settings.callers_are_named.then_some(incoming_hostname_setting),
            outgoing_hostname_setting: outgoing_hostname_setting.filter(|_| settings.dialled_are_named),
            served: Served {
                others: settings.others,
                certificate,
                trusted: subjects,
                client_auth: settings.client_auth,
                are_named: settings.callers_are_named,
            },
            weaknesses,
            chain: own_chain,
            trust,
            first_to_expire,
        })
    }

    /// The earliest expiry in this server's chain, in seconds since 1970, and which certificate has it.
    pub fn first_expiry(&self) -> (i64, String) {
        let (first, prefix) = (&self.first_to_expire, self.served.others.prefix());
        let place = if *first == self.served.certificate { "the certificate in" } else { "a CA in the chain of" };
        (first.valid.1, format!("{} ({place} {prefix}keyStore)", first.subject))
    }

    /// [`Served::lines`], and one more if a CA expires before the served certificate.
    pub fn lines(&self, now: i64) -> Vec<(bool, String)> {
        let (mut lines, (end, name)) = (self.served.lines(now), self.first_expiry());
        if end < self.served.certificate.valid.1 {
            let verb = if now > end { "EXPIRED on" } else { "expires first, on" };
            lines.push((
                now < end - EXPIRY_WARNING_SECONDS,
                format!("TLS: {name} {verb} {}", self.first_to_expire.until),
            ));
        }
        lines
    }

    /// Warnings about certificates in the stores that Java may accept and ringkeeper refuses.
    pub fn weaknesses(&self) -> &[String] {
        &self.weaknesses
    }

    /// A client with this server's own key and trust, for the ports of other members. `None` unless opened for members.
    pub fn into_client(self) -> Option<Client> {
        Some(Client { config: self.outgoing_config?, hostname_setting: self.outgoing_hostname_setting })
    }

    /// The rustls server configuration, for ports that another library serves, such as HTTPS.
    pub fn for_callers(&self) -> Arc<ServerConfig> {
        self.incoming_config.clone()
    }

    /// The files that were read, to be watched.
    pub fn files(settings: &Settings) -> Vec<PathBuf> {
        let stores = [&settings.key_store, &settings.trust_store].into_iter();
        let files = stores.flat_map(|store| [store.location.clone(), store.password_path.clone()]);
        let key = settings.key_store.location.as_deref().and_then(store::key_beside);
        files.chain([settings.revoked.clone(), key]).flatten().collect()
    }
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

fn trusted(settings: &Settings, read: Read<'_>) -> Result<Vec<CertificateDer<'static>>, String> {
    let prefix = settings.others.prefix();
    let (others, or) = match settings.others {
        PeerKind::Members => ("member", String::new()),
        others => ("client", format!(", or set {}", others.unasked_by())),
    };
    let Some((path, store)) = open(&settings.trust_store, &format!("{prefix}trustStore"), read)? else {
        return Err(format!(
            "{prefix}trustStore.location is not set, so no {others}'s certificate can be verified: configure a trust store{or}"
        ));
    };
    if store.trusted.is_empty() {
        return Err(format!(
            "{} has no trusted certificate in it: add the authority of your {others}s with keytool -importcert \
             ({prefix}trustStore.location)",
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
