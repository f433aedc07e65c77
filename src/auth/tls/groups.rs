//! Makes the server follow the client's preferred key exchange group, as Java servers do.
//!
//! rustls takes P-384 whenever a client lists it. Java and OpenSSL list it, but send a key for X25519. So they would be
//! asked for a second ClientHello, and each handshake would cost several times as much. Such clients are served by a
//! second configuration that lacks P-384.

use rustls::NamedGroup::{X25519, secp256r1, secp384r1};
use rustls::crypto::CryptoProvider;
use rustls::server::Acceptor;

pub(super) fn without_p384(provider: &CryptoProvider) -> CryptoProvider {
    let mut provider = provider.clone();
    provider.kx_groups.retain(|group| group.name() != secp384r1);
    provider
}

/// Whether `records` begin with a whole ClientHello that prefers X25519 or P-256 to P-384.
pub(super) fn prefers_fast_group(mut records: &[u8]) -> bool {
    let mut acceptor = Acceptor::default();
    if acceptor.read_tls(&mut records).is_err() {
        return false;
    }
    let Ok(Some(accepted)) = acceptor.accept() else { return false };
    let groups = accepted.client_hello().named_groups().unwrap_or_default();
    groups.iter().take_while(|group| **group != secp384r1).any(|group| [X25519, secp256r1].contains(group))
}
