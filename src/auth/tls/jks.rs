//! JKS, the store that Java's keytool made by default before Java 9.
//!
//! A file is a list of entries. Each entry is either an encrypted private key with its certificate chain, or a trusted
//! certificate. The file ends with a SHA-1 hash of the password and all preceding bytes.

use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::{Digest, Sha1};

use super::der;
use super::store::{Identity, Store};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

const KEY: u32 = 1;
const TRUSTED: u32 = 2;
const HASH_BYTES: usize = 20;

/// Reads a store. The error is a phrase to print after the file name.
pub(super) fn read(bytes: &[u8], password: &str) -> Result<Store, String> {
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let at = bytes.len().checked_sub(HASH_BYTES).ok_or(TRUNCATED)?;
    let (entries, hash) = bytes.split_at(at);
    // "Mighty Aphrodite" is a constant of the format.
    let expected =
        Sha1::new().chain_update(&password).chain_update("Mighty Aphrodite").chain_update(entries).finalize();
    if expected[..] != *hash {
        return Err("does not open with this password, or is damaged".to_owned());
    }
    let mut rest = JksReader(entries);
    rest.take(MAGIC.len())?;
    let version = rest.read_u32()?;
    if !(1..=2).contains(&version) {
        return Err(format!("is a JKS store of the unknown version {version}"));
    }
    let mut store = Store::default();
    for _ in 0..rest.read_u32()? {
        let kind = rest.read_u32()?;
        rest.read_string()?; // alias
        rest.take(8)?; // date
        match kind {
            KEY => {
                let protected = rest.read_bytes()?;
                let count = rest.read_u32()?;
                let chain = (0..count).map(|_| rest.certificate(version)).collect::<Result<Vec<_>, _>>()?;
                if store.identity.is_none() {
                    store.identity = Some(Identity { key: decrypt_key(protected, &password)?, chain });
                }
            }
            TRUSTED => store.trusted.push(rest.certificate(version)?),
            _ => return Err(format!("has an entry of the unknown kind {kind}")),
        }
    }
    Ok(store)
}

const TRUNCATED: &str = "is truncated";

/// The bytes that have not been read yet.
struct JksReader<'a>(&'a [u8]);

impl<'a> JksReader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(taken)
    }

    fn read_u32(&mut self) -> Result<u32, String> {
        Ok(self.take(4)?.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }

    fn read_bytes(&mut self) -> Result<&'a [u8], String> {
        let length = self.read_u32()?;
        self.take(length as usize)
    }

    fn read_string(&mut self) -> Result<&'a [u8], String> {
        let length = self.take(2)?;
        self.take(usize::from(length[0]) << 8 | usize::from(length[1]))
    }

    fn certificate(&mut self, version: u32) -> Result<CertificateDer<'static>, String> {
        if version > 1 && self.read_string()? != b"X.509" {
            return Err("has a certificate that is not X.509".to_owned());
        }
        Ok(CertificateDer::from(self.read_bytes()?.to_vec()))
    }
}

/// Decrypts a private key as Java's `KeyProtector` does. The data consists of a salt, the encrypted key and a checksum.
/// The key is XORed with a key stream. Each block of that stream is the SHA-1 of the password and the previous block,
/// starting from the salt.
fn decrypt_key(protected: &[u8], password: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let mut outer = protected;
    let encrypted = der::take(&mut outer, der::SEQUENCE).and_then(|mut info| {
        der::take(&mut info, der::SEQUENCE)?; // the algorithm, of which there is one
        der::take(&mut info, der::OCTETS)
    });
    let encrypted =
        encrypted.filter(|encrypted| encrypted.len() > 2 * HASH_BYTES).ok_or("has a key that cannot be read")?;
    let (salt, rest) = encrypted.split_at(HASH_BYTES);
    let (ciphertext, hash) = rest.split_at(rest.len() - HASH_BYTES);
    let mut key = Vec::with_capacity(ciphertext.len());
    let mut stream = salt.to_vec();
    for part in ciphertext.chunks(HASH_BYTES) {
        stream = Sha1::new().chain_update(password).chain_update(&stream).finalize().to_vec();
        key.extend(part.iter().zip(&stream).map(|(ciphertext, stream)| ciphertext ^ stream));
    }
    if Sha1::new().chain_update(password).chain_update(&key).finalize()[..] != *hash {
        return Err("has a key whose password differs from the store's".to_owned());
    }
    Ok(PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key)))
}
