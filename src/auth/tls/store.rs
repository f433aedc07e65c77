//! Opens a key store or trust store in JKS, PKCS12 or PEM format.

use std::path::{Path, PathBuf};

use p12_keystore::error::Error;
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::names::Facts;
use super::{der, jks, legacy, pem};

/// The file format of a store. ZK: KeyStoreFileType.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Jks,
    Pkcs12,
    Pem,
}

const BCFKS: &str = "BCFKS is Bouncy Castle's own format, which is not read here: convert the store with \
                     keytool -importkeystore -deststoretype PKCS12";

impl Kind {
    /// The kind that `ssl.keyStore.type` names. Errors: advice for the operator.
    pub fn from_name(name: &str) -> Result<Kind, &'static str> {
        match name.to_ascii_uppercase().as_str() {
            "JKS" => Ok(Kind::Jks),
            "PKCS12" => Ok(Kind::Pkcs12),
            "PEM" => Ok(Kind::Pem),
            "BCFKS" => Err(BCFKS),
            _ => Err("write JKS, PKCS12 or PEM"),
        }
    }
}

/// A key and its certificate chain, its own certificate first.
pub struct Identity {
    pub key: PrivateKeyDer<'static>,
    pub chain: Vec<CertificateDer<'static>>,
}

#[derive(Default)]
pub struct Store {
    /// The first key, if there is any.
    pub identity: Option<Identity>,
    pub trusted: Vec<CertificateDer<'static>>,
}

/// The file that has the key for `NAME.crt`: `NAME.key`. Kubernetes and cert-manager keep the two apart.
pub fn key_beside(path: &Path) -> Option<PathBuf> {
    path.extension().is_some_and(|end| end == "crt").then(|| path.with_extension("key"))
}

/// Reads a store. The format is detected from the content, because many .jks files contain PKCS12. The error is a phrase
/// to print after the file name.
pub fn open(bytes: &[u8], password: &str) -> Result<Store, String> {
    match bytes {
        [] => Err("is empty".to_owned()),
        _ if bytes.starts_with(&jks::MAGIC) => jks::read(bytes, password),
        _ if pem::is_pem(bytes) => pem::read(bytes, password),
        // A single certificate in DER.
        _ if Facts::of(bytes).is_some() => Ok(Store { identity: None, trusted: vec![bytes.to_vec().into()] }),
        [der::SEQUENCE, ..] => pkcs12(bytes, password),
        _ => {
            Err("is not a store of type PEM, JKS or PKCS12; convert another type with keytool -importkeystore"
                .to_owned())
        }
    }
}

fn pkcs12(bytes: &[u8], password: &str) -> Result<Store, String> {
    let found =
        decrypt_store(bytes, password, |store| KeyStore::from_pkcs12(store, password, Pkcs12ImportPolicy::Strict))?;
    let certificate = |certificate: &Certificate| CertificateDer::from(certificate.as_der().to_vec());
    let mut store = Store::default();
    for (_, entry) in found.entries() {
        match entry {
            KeyStoreEntry::PrivateKeyChain(found) if store.identity.is_none() => {
                let key = PrivateKeyDer::Pkcs8(found.key().as_der().to_vec().into());
                store.identity = Some(Identity { key, chain: found.certs().iter().map(certificate).collect() });
            }
            KeyStoreEntry::Certificate(trusted) => store.trusted.push(certificate(trusted)),
            _ => {}
        }
    }
    Ok(store)
}

/// Parses a PKCS12 store with the library function `read`. The library's error texts may contain bytes of a key, so
/// they are replaced by fixed texts.
pub(super) fn decrypt_store<T>(
    store: &[u8],
    password: &str,
    read: impl Fn(&[u8]) -> Result<T, Error>,
) -> Result<T, String> {
    let first = read(store);
    // If the library lacks the store's cipher, decrypt those parts with `legacy::decrypt_legacy_parts` and try again.
    // That function does not verify the MAC. This is safe, because the library reports this error only after its own
    // MAC check.
    let opened =
        matches!(first, Err(Error::UnsupportedEncryptionScheme)).then(|| legacy::decrypt_legacy_parts(store, password));
    opened.flatten().map_or(first, |opened| read(&opened)).map_err(|error| match error {
        Error::UnsupportedEncryptionScheme => {
            "does not open with this password, or uses an unsupported cipher such as RC4; convert it with openssl \
             or keytool"
                .to_owned()
        }
        _ => "does not open with this password, or is damaged".to_owned(),
    })
}
