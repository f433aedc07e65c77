//! Decrypts PKCS12 stores with old ciphers (DES, two-key 3DES, RC2) that Java reads and the PKCS12 library does not.
//! These ciphers are used only for local files, never on a connection.
//!
//! In the terms of RFC 7292, a store is a list of *safes*, and a safe is a list of *bags*. A bag holds one key or
//! certificate. A whole safe may be encrypted, and so may the key in a bag.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use digest::Digest;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use sha1::Sha1;

use super::der::{self, OCTETS, SEQUENCE};

// DER tags. `EXPLICIT_TAG_0` is the explicit tag [0] around the content of a safe or bag.
const OID: u8 = 0x06;
const INTEGER: u8 = 0x02;
const EXPLICIT_TAG_0: u8 = 0xa0;
// The object id 1.2.840.113549.1, then the suffixes for two kinds of safe and two kinds of bag.
const PKCS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1];
const DATA: &[u8] = &[7, 1];
const ENCRYPTED_DATA: &[u8] = &[7, 6];
const KEY: &[u8] = &[12, 10, 1, 1];
const ENCRYPTED_KEY: &[u8] = &[12, 10, 1, 2];
/// Limits the key derivation work that a file can demand.
const ROUNDS_MAX: i32 = 1_000_000;

/// Encodes a sequence of the PKCS object id `kind`, the tagged `content`, and `rest`.
fn encode_content(kind: &[u8], content: &[u8], rest: &[u8]) -> Vec<u8> {
    der::encode(SEQUENCE, &[&der::encode(OID, &[PKCS, kind]), &der::encode(EXPLICIT_TAG_0, &[content]), rest])
}

/// The inverse of [`encode_content`]: splits a safe or a bag into (kind, content, rest).
fn decode_content(mut value: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let mut rest = der::take(&mut value, SEQUENCE)?;
    Some((der::take(&mut rest, OID)?.strip_prefix(PKCS)?, der::take(&mut rest, EXPLICIT_TAG_0)?, rest))
}

/// Wraps a list of bags or safes as unencrypted content.
fn plain_content(list: &[u8]) -> Vec<u8> {
    encode_content(DATA, &der::encode(OCTETS, &[&der::encode(SEQUENCE, &[list])]), &[])
}

/// RFC 7292: a store without a MAC.
fn store(safes: &[u8]) -> Vec<u8> {
    der::encode(SEQUENCE, &[&der::encode(INTEGER, &[&[3]]), &plain_content(safes)])
}

/// A store that holds this encrypted key alone.
pub(super) fn store_with_key(encrypted: &[u8]) -> Vec<u8> {
    store(&plain_content(&encode_content(ENCRYPTED_KEY, encrypted, &[])))
}

/// Returns a copy of the store in which the parts with old ciphers are decrypted, so that the PKCS12 library can read
/// it. The copy has no MAC, so the caller must already have verified the MAC of the original.
pub(super) fn decrypt_legacy_parts(mut store_der: &[u8], password: &str) -> Option<Vec<u8>> {
    fn list(mut content: &[u8]) -> Option<Vec<&[u8]>> {
        der::split(der::take(&mut der::take(&mut content, OCTETS)?, SEQUENCE)?)
    }
    // `decrypt_key_bag` and `decrypt_safe` return `None` for a part that they cannot decrypt. That part is copied
    // unchanged.
    let decrypt_key_bag = |bag: &[u8]| {
        let (_, mut encrypted, attributes) = decode_content(bag).filter(|it| it.0 == ENCRYPTED_KEY)?;
        let [algorithm, mut bytes] = der::split(der::take(&mut encrypted, SEQUENCE)?)?[..] else { return None };
        Some(encode_content(KEY, &decrypt(algorithm, der::take(&mut bytes, OCTETS)?, password)?, attributes))
    };
    let decrypt_bags = |bags: Vec<&[u8]>| {
        plain_content(
            &bags.into_iter().flat_map(|bag| decrypt_key_bag(bag).unwrap_or(bag.to_vec())).collect::<Vec<_>>(),
        )
    };
    let decrypt_safe = |safe: &[u8]| match decode_content(safe)? {
        (DATA, content, _) => Some(decrypt_bags(list(content)?)),
        (ENCRYPTED_DATA, mut content, _) => {
            // The content is (version, (content type, algorithm, ciphertext)). The ciphertext has the tag 0x80.
            let mut encrypted = *der::split(der::take(&mut content, SEQUENCE)?)?.get(1)?;
            let [_, algorithm, mut bytes] = der::split(der::take(&mut encrypted, SEQUENCE)?)?[..] else { return None };
            let bags = decrypt(algorithm, der::take(&mut bytes, 0x80)?, password)?;
            Some(decrypt_bags(der::split(der::take(&mut &bags[..], SEQUENCE)?)?))
        }
        _ => None,
    };
    // A store is (version, safes, MAC).
    let safes = list(decode_content(der::split(der::take(&mut store_der, SEQUENCE)?)?.get(1)?)?.1)?;
    Some(store(&safes.into_iter().flat_map(|safe| decrypt_safe(safe).unwrap_or(safe.to_vec())).collect::<Vec<_>>()))
}

/// Returns `None` if the cipher is unsupported or the password is wrong.
fn decrypt(mut algorithm: &[u8], encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut algorithm = der::take(&mut algorithm, SEQUENCE)?;
    let kind = der::take(&mut algorithm, OID)?.strip_prefix(PKCS)?;
    let mut parameters = der::take(&mut algorithm, SEQUENCE)?;
    let (salt, rounds) = (der::take(&mut parameters, OCTETS)?, der::take(&mut parameters, INTEGER)?);
    let rounds =
        rounds.iter().try_fold(0, |sum, byte| Some(sum << 8 | i32::from(*byte)).filter(|it| *it <= ROUNDS_MAX))?;
    let derived = |kind, bytes| derive_key_utf8::<Sha1>(password, salt, kind, rounds, bytes).ok();
    let pkcs12_key_and_iv =
        || Some([derived(Pkcs12KeyType::EncryptionKey, 16)?, derived(Pkcs12KeyType::Iv, 8)?].concat());
    let password_and_salt = [password.as_bytes(), salt].concat();
    match kind {
        // PKCS5 schemes: repeated hashing of password and salt yields the key and the initialization vector.
        [5, 3] => {
            cbc::<des::Des>(&(0..rounds).fold(password_and_salt, |it, _| md5::Md5::digest(it).to_vec()), 8, encrypted)
        }
        [5, 10] => {
            cbc::<des::Des>(&(0..rounds).fold(password_and_salt, |it, _| Sha1::digest(it).to_vec()), 8, encrypted)
        }
        // PKCS12 schemes: two-key 3DES, and 128-bit RC2.
        [12, 1, 4] => cbc::<des::TdesEde2>(&pkcs12_key_and_iv()?, 16, encrypted),
        [12, 1, 5] => cbc::<rc2::Rc2>(&pkcs12_key_and_iv()?, 16, encrypted),
        _ => None,
    }
}

fn cbc<C: KeyInit + BlockCipherDecrypt>(key_and_iv: &[u8], key_bytes: usize, encrypted: &[u8]) -> Option<Vec<u8>> {
    let (key, rest) = key_and_iv.split_at_checked(key_bytes)?;
    cbc::Decryptor::<C>::new_from_slices(key, rest.get(..8)?).ok()?.decrypt_padded_vec::<Pkcs7>(encrypted).ok()
}
