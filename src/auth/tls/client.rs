//! The client's side of TLS, for tools that connect to a server.

use std::sync::Arc;

use rustls::client::{ClientConfig, Resumption};
use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::sign::SingleCertAndKey;

use super::context::{certified_key, provider};
use super::diagnosis::OwnStores;
use super::purposes::lacks_extended_usage;
use super::settings::{ClientAuth, Settings, Side};
use super::store::Store;
use super::trust::Trust;

/// The certificates that a client trusts, and its own key. A client offers TLS 1.3 and 1.2 with all suites.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) config: Arc<ClientConfig>,
    /// The name of the setting that requires host name verification, for error messages. `None` turns verification off.
    pub(super) hostname_setting: Option<&'static str>,
    pub(super) stores: Arc<OwnStores>,
}

impl Client {
    /// A client that makes a full handshake each time. Errors: which store cannot be used, and why.
    ///
    /// **`hostname_setting: None` turns host name verification off.** With `Some`, a certificate must name its server,
    /// and a refusal cites that text as the setting that requires it.
    pub fn new(
        trust_store: Store,
        key_store: Option<Store>,
        hostname_setting: Option<&'static str>,
    ) -> Result<Client, String> {
        // Java and OpenSSL list the groups in this order.
        let kx_groups = vec![X25519, SECP256R1, SECP384R1, &super::curves::Secp521r1];
        let provider = Arc::new(CryptoProvider { kx_groups, ..provider(&Settings::default()) });
        let trust = Trust::new(trust_store.trusted, Vec::new(), ClientAuth::None, &provider)
            .map_err(|error| format!("the trust store: {error}"))?;
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust));
        let certificate = key_store.as_ref().and_then(|store| store.identity.as_ref()?.chain.first());
        let stores = Arc::new(OwnStores {
            trust: "--trust-store".to_owned(),
            key: "--key-store".to_owned(),
            is_for_other_side: certificate.is_some_and(|it| lacks_extended_usage(Side::Client, it)),
        });
        let mut config = match key_store {
            None => builder.with_no_client_auth(),
            Some(store) => {
                let identity = store.identity.filter(|identity| !identity.chain.is_empty());
                let identity = identity.ok_or("the key store has no private key with a certificate")?;
                let key = certified_key(identity, &provider)
                    .map_err(|error| format!("the key in the key store cannot be used: {error}"))?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
        };
        config.resumption = Resumption::disabled();
        Ok(Client { config: Arc::new(config), hostname_setting, stores })
    }

    /// Whether the client has a certificate to present.
    pub fn has_key(&self) -> bool {
        self.config.client_auth_cert_resolver.has_certs()
    }

    /// A client with the same stores that keeps tickets of its own and resumes its sessions.
    pub fn resuming(&self) -> Client {
        let mut config = ClientConfig::clone(&self.config);
        config.resumption = Resumption::default();
        Client { config: Arc::new(config), ..self.clone() }
    }
}
