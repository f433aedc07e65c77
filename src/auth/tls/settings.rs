//! The operator's TLS settings, as plain data. Their secrets cannot be printed.

use std::fmt;
use std::path::PathBuf;

use super::store::Kind;
use super::suites::{Protocol, Suite};

/// A password. Only the code that opens the store reads its text.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// A file with keys or certificates (`ssl.keyStore.*`, `ssl.trustStore.*`).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct StoreFile {
    pub location: Option<PathBuf>,
    pub password: Secret,
    /// A file that holds the password. It overrides `password`.
    pub password_path: Option<PathBuf>,
    /// The configured format. The file's content takes precedence.
    pub kind: Option<Kind>,
}

/// A side of a handshake. The client is the side that calls.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Side {
    Client,
    Server,
}

/// Whether connecting peers show a certificate (parity TL-03).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ClientAuth {
    #[default]
    Need,
    Want,
    None,
}

/// The kind of peer at the other end. Each kind has settings of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum PeerKind {
    #[default]
    Clients,
    /// Other members of the ensemble, on both incoming and outgoing connections.
    Members,
    /// HTTPS clients of the AdminServer. That port uses the `ssl.quorum.*` stores.
    Operators,
    /// Callers of the Prometheus provider.
    Scrapers,
}

impl PeerKind {
    /// How the names of the settings begin.
    pub fn prefix(self) -> &'static str {
        match self {
            PeerKind::Clients => "ssl.",
            PeerKind::Members | PeerKind::Operators => "ssl.quorum.",
            PeerKind::Scrapers => "metricsProvider.ssl.",
        }
    }

    /// The setting that turns client certificates off for this kind of peer.
    pub(crate) fn unasked_by(self) -> &'static str {
        match self {
            PeerKind::Clients => "ssl.clientAuth=none",
            PeerKind::Members => "ssl.quorum.clientAuth=none",
            PeerKind::Operators => "admin.needClientAuth=false",
            PeerKind::Scrapers => "metricsProvider.ssl.need.client.auth=false",
        }
    }

    /// The setting for lists of revoked certificates.
    pub fn revoked_key(self) -> &'static str {
        match self {
            PeerKind::Clients | PeerKind::Scrapers => "ringkeeper.sslCrlFile",
            PeerKind::Members | PeerKind::Operators => "ringkeeper.sslQuorumCrlFile",
        }
    }
}

/// The TLS settings in zoo.cfg for one kind of peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The kind of peer that these settings are for.
    pub others: PeerKind,
    pub key_store: StoreFile,
    pub trust_store: StoreFile,
    /// `client.keyStore`; see [`Settings::key_store_of`].
    pub client_key_store: StoreFile,
    /// `server.trustStore`; see [`Settings::trust_store_of`].
    pub server_trust_store: StoreFile,
    pub protocols: Vec<Protocol>,
    /// In the server's order of preference.
    pub suites: Vec<Suite>,
    pub client_auth: ClientAuth,
    /// Whether an incoming peer's certificate must name the address that it connects from.
    pub callers_are_named: bool,
    /// Whether host names are verified on outgoing connections to members.
    pub dialled_are_named: bool,
    /// Lists of revoked certificates. `None`: revocation is not checked.
    pub revoked: Option<PathBuf>,
}

/// The choice between the shared stores and the separate ones. A separate store counts only if its location is set, and
/// then has its own password. Each function also returns the store's name in the settings, without the prefix.
///
/// ZK: X509Util.buildClientKeyManager, X509Util.buildServerTrustManager.
impl Settings {
    /// The store with the certificate that this server shows when it is on `side`.
    pub fn key_store_of(&self, side: Side) -> (&StoreFile, &'static str) {
        match side == Side::Client && self.client_key_store.location.is_some() {
            true => (&self.client_key_store, "client.keyStore"),
            false => (&self.key_store, "keyStore"),
        }
    }

    /// The store with which this server verifies its peer when it is on `side`.
    pub fn trust_store_of(&self, side: Side) -> (&StoreFile, &'static str) {
        // Apache's AdminServer ignores `server.trustStore`. ZK: JettyAdminServer.
        match side == Side::Server && self.server_trust_store.location.is_some() && self.others != PeerKind::Operators {
            true => (&self.server_trust_store, "server.trustStore"),
            false => (&self.trust_store, "trustStore"),
        }
    }
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            others: PeerKind::default(),
            key_store: StoreFile::default(),
            trust_store: StoreFile::default(),
            client_key_store: StoreFile::default(),
            server_trust_store: StoreFile::default(),
            protocols: vec![Protocol::Tls13, Protocol::Tls12],
            suites: Suite::ALL.to_vec(),
            client_auth: ClientAuth::default(),
            callers_are_named: false,
            dialled_are_named: false,
            revoked: None,
        }
    }
}
