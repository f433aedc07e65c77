//! Reads certificates and keys from a PEM file. They may come in any order, and text between them is ignored.
//!
//! Errors give a line number and never quote the file, because any part of a damaged file may be the key.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_PAD_INDIFFERENT;
use p12_keystore::Pkcs12Archive;
use ringkeeper_wire::base::saved;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::der::{self, SEQUENCE};
use super::legacy;
use super::store::{Identity, Store, decrypt_store};

/// Whether the file is PEM. A binary DER file starts with the tag `SEQUENCE`. Such a file counts as PEM only if it has
/// the exact bytes `-----BEGIN`. Any other file is decoded as text first, so that PEM saved as UTF-16 is found too.
pub(super) fn is_pem(bytes: &[u8]) -> bool {
    bytes.first() != Some(&SEQUENCE) && saved::text(bytes).contains("-BEGIN ")
        || bytes.windows(10).any(|it| it == b"-----BEGIN")
}

/// Returns the label and the decoded bytes of each `BEGIN`/`END` section. Pasted text is accepted even if its line
/// breaks have turned into spaces, or into a backslash followed by `n`.
///
/// The error is a phrase to print after the file name.
pub(super) fn sections(bytes: &[u8]) -> Result<Vec<(String, Vec<u8>)>, String> {
    let text = saved::text(bytes);
    let mut parts = text.split("-BEGIN ");
    let (mut line, mut sections) = (1, Vec::new());
    let mut before = parts.next().unwrap_or_default();
    for part in parts {
        line += before.matches('\n').count();
        let section_error = |what: &str| format!("is damaged: the section that begins on line {line} {what}");
        let (inside, rest) = part.split_once("-END ").ok_or_else(|| section_error("has no END"))?;
        let (label, body) = inside.split_once('-').ok_or_else(|| section_error("is empty"))?;
        if body.contains("Proc-Type") {
            return Err(format!(
                "has on line {line} a key that is encrypted in OpenSSL's legacy format; convert it with openssl pkcs8 -topk8"
            ));
        }
        let base64_text: String = body.trim_matches('-').replace("\\n", "").split_whitespace().collect();
        let bytes = STANDARD_PAD_INDIFFERENT
            .decode(base64_text)
            .map_err(|_| section_error("is not valid base64: characters are wrong or missing"))?;
        // Every section is a DER sequence, except for EC parameters, which may be just a curve's id.
        if label != "EC PARAMETERS" && der::take(&mut &bytes[..], SEQUENCE).is_none() {
            return Err(section_error("is incomplete"));
        } else if rest.contains("-END ") {
            return Err(section_error("is followed by one without BEGIN"));
        }
        sections.push((label.to_owned(), bytes));
        before = part;
    }
    Ok(sections)
}

/// Reads a PEM file for use as either kind of store, as ZooKeeper does (parity TL-41, TL-42). As a trust store, it
/// trusts all its certificates. As a key store, it uses them as the chain of its private key.
/// If the file has several keys, the last encrypted key is used, or else the first unencrypted key.
///
/// The error is a phrase to print after the file name.
pub(super) fn read(bytes: &[u8], password: &str) -> Result<Store, String> {
    let (mut trusted, mut keys) = (Vec::new(), Vec::new());
    for (label, bytes) in sections(bytes)? {
        match &*label {
            "CERTIFICATE" | "X509 CERTIFICATE" => trusted.push(CertificateDer::from(bytes)),
            "PRIVATE KEY" => keys.push(PrivateKeyDer::Pkcs8(bytes.into())),
            "RSA PRIVATE KEY" => keys.push(PrivateKeyDer::Pkcs1(bytes.into())),
            "EC PRIVATE KEY" => keys.push(PrivateKeyDer::Sec1(bytes.into())),
            "ENCRYPTED PRIVATE KEY" => keys.insert(0, decrypt_key(&bytes, password)?),
            _ => {}
        }
    }
    Ok(Store { identity: keys.into_iter().next().map(|key| Identity { key, chain: trusted.clone() }), trusted })
}

/// Decrypts an `ENCRYPTED PRIVATE KEY` by wrapping it in a PKCS12 store, which holds keys in the same form. The `pkcs8`
/// crate could decrypt only PBES2, while Java also reads the older ciphers.
fn decrypt_key(encrypted: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    let opened = decrypt_store(&legacy::store_with_key(encrypted), password, |store| {
        Pkcs12Archive::from_pkcs12(store, password)
    })?;
    let key = opened.keys.first().ok_or("has a key that cannot be read")?;
    Ok(PrivateKeyDer::Pkcs8(key.key.as_der().to_vec().into()))
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::base::SplitMix64;

    use super::*;

    const TEXT: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/certificates/server.pem"));

    #[test]
    fn a_file_is_the_same_however_it_is_saved() {
        let expected = sections(TEXT.as_bytes()).unwrap();
        assert_eq!(expected.iter().map(|it| &*it.0).collect::<Vec<_>>(), ["PRIVATE KEY", "CERTIFICATE"]);
        let pasted = [" ", "\\n", "", " \n  "].map(|gap| TEXT.replace('\n', gap).into_bytes());
        for bytes in saved::ways(TEXT).into_iter().chain(pasted).chain([[b"# \xe9\n", TEXT.as_bytes()].concat()]) {
            assert!(is_pem(&bytes));
            assert_eq!(sections(&bytes).as_ref(), Ok(&expected));
        }
    }

    #[test]
    fn no_damage_shows_the_text() {
        let mut rng = SplitMix64(31);
        let mut errors = std::collections::BTreeSet::new();
        for _ in 0..3000 {
            let mut bytes = TEXT.as_bytes().to_vec();
            let at = rng.below(bytes.len() as u64) as usize;
            let end = (at + rng.below(80) as usize).min(bytes.len());
            bytes.splice(at..end, rng.pick(&["", "*", "\n", "-----", "\0"]).bytes());
            errors.extend(read(&bytes, "").err().map(|error| error.replace(|c: char| c.is_ascii_digit(), "")));
        }
        assert!((3..=5).contains(&errors.len()), "each error is one of a few fixed texts: {errors:?}");
    }
}
