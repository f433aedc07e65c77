//! PEM: certificates and keys as text, in any order, with whatever stands between them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use p12_keystore::Pkcs12Archive;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{self, OCTETS, SEQUENCE};
use super::store::{Identity, Store, explain};

const ENCRYPTED: [&str; 2] = ["-----BEGIN ENCRYPTED PRIVATE KEY-----", "-----END ENCRYPTED PRIVATE KEY-----"];

/// Every certificate is trusted, and if there is a key they are its chain, as ZooKeeper reads such files (parity TL-41, TL-42).
///
/// Errors: the fault, in words that follow the file's name.
pub fn read(bytes: &[u8], password: &str) -> Result<Store, String> {
    let trusted: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(bytes)
        .collect::<Result<_, _>>()
        .map_err(|error| format!("is no PEM file that can be read: {error}"))?;
    let text = String::from_utf8_lossy(bytes);
    let sealed = text.split_once(ENCRYPTED[0]).and_then(|(_, rest)| rest.split_once(ENCRYPTED[1]));
    let key = match sealed {
        Some((sealed, _)) => Some(unlock(sealed, password)?),
        None => PrivateKeyDer::from_pem_slice(bytes).ok(),
    };
    Ok(Store { identity: key.map(|key| Identity { key, chain: trusted.clone() }), trusted })
}

/// A key with a password of its own is what a PKCS12 store has inside. So it is put into one, and there is one way to open both.
fn unlock(text: &str, password: &str) -> Result<PrivateKeyDer<'static>, String> {
    let digits: String = text.split_whitespace().collect();
    let sealed = STANDARD.decode(digits).map_err(|error| format!("has a key that is not base64: {error}"))?;
    let opened = Pkcs12Archive::from_pkcs12(&in_a_store(&sealed), password).map_err(|error| explain(&error))?;
    let key = opened.keys.first().ok_or("has a key that cannot be read")?;
    Ok(PrivateKeyDer::Pkcs8(key.key.as_der().to_vec().into()))
}

/// RFC 7292: a store without a check sum, which holds this key alone.
fn in_a_store(sealed: &[u8]) -> Vec<u8> {
    const OBJECT: u8 = 0x06;
    const INTEGER: u8 = 0x02;
    const INSIDE: u8 = 0xa0;
    const DATA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7, 1];
    const SEALED_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1, 2];
    let typed = |object: &[u8], content: &[u8]| {
        der::value(SEQUENCE, &[&der::value(OBJECT, &[object]), &der::value(INSIDE, &[content])])
    };
    let data = |content: Vec<u8>| typed(DATA, &der::value(OCTETS, &[&content]));
    let bags = der::value(SEQUENCE, &[&typed(SEALED_KEY, sealed)]);
    let safes = der::value(SEQUENCE, &[&data(bags)]);
    der::value(SEQUENCE, &[&der::value(INTEGER, &[&[3]]), &data(safes)])
}
