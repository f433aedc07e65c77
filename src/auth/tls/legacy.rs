//! Old ciphers for stores that Java reads and the PKCS12 library does not. They only open a file on this machine.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use digest::Digest;
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use sha1::Sha1;

use super::der::{self, OCTETS, SEQUENCE};

const OBJECT: u8 = 0x06;
const INTEGER: u8 = 0x02;
const INSIDE: u8 = 0xa0;
const PKCS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1];
const DATA: &[u8] = &[7, 1];
const SEALED_DATA: &[u8] = &[7, 6];
const KEY: &[u8] = &[12, 10, 1, 1];
const SEALED_KEY: &[u8] = &[12, 10, 1, 2];
const ROUNDS_MAX: i32 = 1_000_000;

/// A value of one of the types of PKCS, and what stands behind it.
fn typed(kind: &[u8], content: &[u8], rest: &[u8]) -> Vec<u8> {
    der::value(SEQUENCE, &[&der::value(OBJECT, &[PKCS, kind]), &der::value(INSIDE, &[content]), rest])
}

fn untyped(mut value: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let mut rest = der::cut(&mut value, SEQUENCE)?;
    Some((der::cut(&mut rest, OBJECT)?.strip_prefix(PKCS)?, der::cut(&mut rest, INSIDE)?, rest))
}

fn data(list: &[u8]) -> Vec<u8> {
    typed(DATA, &der::value(OCTETS, &[&der::value(SEQUENCE, &[list])]), &[])
}

/// RFC 7292: a store without a check sum.
fn store(safes: &[u8]) -> Vec<u8> {
    der::value(SEQUENCE, &[&der::value(INTEGER, &[&[3]]), &data(safes)])
}

/// A store that holds this sealed key alone.
pub fn store_of(sealed: &[u8]) -> Vec<u8> {
    store(&data(&typed(SEALED_KEY, sealed, &[])))
}

/// The same store, in which all that has one of the old ciphers is open. Its check sum must have been verified.
pub fn opened(mut whole: &[u8], password: &str) -> Option<Vec<u8>> {
    fn list(mut content: &[u8]) -> Option<Vec<&[u8]>> {
        der::values(der::cut(&mut der::cut(&mut content, OCTETS)?, SEQUENCE)?)
    }
    let open_key = |bag: &[u8]| {
        let (_, mut sealed, attributes) = untyped(bag).filter(|it| it.0 == SEALED_KEY)?;
        let [algorithm, mut bytes] = der::values(der::cut(&mut sealed, SEQUENCE)?)?[..] else { return None };
        Some(typed(KEY, &decrypt(algorithm, der::cut(&mut bytes, OCTETS)?, password)?, attributes))
    };
    let open_bags = |bags: Vec<&[u8]>| {
        data(&bags.into_iter().flat_map(|bag| open_key(bag).unwrap_or(bag.to_vec())).collect::<Vec<_>>())
    };
    let open_safe = |safe: &[u8]| match untyped(safe)? {
        (DATA, content, _) => Some(open_bags(list(content)?)),
        (SEALED_DATA, mut content, _) => {
            let mut sealed = *der::values(der::cut(&mut content, SEQUENCE)?)?.get(1)?;
            let [_, algorithm, mut bytes] = der::values(der::cut(&mut sealed, SEQUENCE)?)?[..] else { return None };
            let bags = decrypt(algorithm, der::cut(&mut bytes, 0x80)?, password)?;
            Some(open_bags(der::values(der::cut(&mut &bags[..], SEQUENCE)?)?))
        }
        _ => None,
    };
    let safes = list(untyped(der::values(der::cut(&mut whole, SEQUENCE)?)?.get(1)?)?.1)?;
    Some(store(&safes.into_iter().flat_map(|safe| open_safe(safe).unwrap_or(safe.to_vec())).collect::<Vec<_>>()))
}

/// `None` for another cipher, or another password.
fn decrypt(mut algorithm: &[u8], sealed: &[u8], password: &str) -> Option<Vec<u8>> {
    let mut algorithm = der::cut(&mut algorithm, SEQUENCE)?;
    let kind = der::cut(&mut algorithm, OBJECT)?.strip_prefix(PKCS)?;
    let mut parameters = der::cut(&mut algorithm, SEQUENCE)?;
    let (salt, rounds) = (der::cut(&mut parameters, OCTETS)?, der::cut(&mut parameters, INTEGER)?);
    let rounds =
        rounds.iter().try_fold(0, |sum, byte| Some(sum << 8 | i32::from(*byte)).filter(|it| *it <= ROUNDS_MAX))?;
    let derived = |kind, bytes| derive_key_utf8::<Sha1>(password, salt, kind, rounds, bytes).ok();
    let of_pkcs12 = || Some([derived(Pkcs12KeyType::EncryptionKey, 16)?, derived(Pkcs12KeyType::Iv, 8)?].concat());
    let first = [password.as_bytes(), salt].concat();
    match kind {
        [5, 3] => cbc::<des::Des>(&(0..rounds).fold(first, |it, _| md5::Md5::digest(it).to_vec()), 8, sealed),
        [5, 10] => cbc::<des::Des>(&(0..rounds).fold(first, |it, _| Sha1::digest(it).to_vec()), 8, sealed),
        [12, 1, 4] => cbc::<des::TdesEde2>(&of_pkcs12()?, 16, sealed),
        [12, 1, 5] => cbc::<rc2::Rc2>(&of_pkcs12()?, 16, sealed),
        _ => None,
    }
}

/// `derived`: the key, then the first block.
fn cbc<C: KeyInit + BlockCipherDecrypt>(derived: &[u8], key_bytes: usize, sealed: &[u8]) -> Option<Vec<u8>> {
    let (key, rest) = derived.split_at_checked(key_bytes)?;
    cbc::Decryptor::<C>::new_from_slices(key, rest.get(..8)?).ok()?.decrypt_padded_vec::<Pkcs7>(sealed).ok()
}
