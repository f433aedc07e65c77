//! Finds the certificate in this server's chain that expires first, so that expiry warnings also cover its CAs.

use rustls::pki_types::CertificateDer;

use super::names::{Facts, issuer};

/// Returns the certificate that expires first among `chain` and its issuing CAs in `trusted`. If `trusted` has a CA
/// twice, the later expiry counts.
pub(super) fn first_to_expire(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> Option<Facts> {
    // An entry is (certificate, its issuer's name), and `valid.1` is the certificate's expiry time. A key store need
    // not contain the CAs, so the loop adds each missing issuer from the trust store until none is found.
    let parsed = |it: &CertificateDer<'_>| Facts::of(it).zip(issuer(it));
    let mut path = Vec::from_iter(chain.iter().filter_map(parsed));
    let trusted = Vec::from_iter(trusted.iter().filter_map(parsed));
    loop {
        let is_missing = |name: &str| path.iter().any(|it| it.1 == name) && path.iter().all(|it| it.0.subject != name);
        match trusted.iter().filter(|it| is_missing(&it.0.subject)).max_by_key(|it| it.0.valid.1) {
            Some(missing_issuer) => path.push(missing_issuer.clone()),
            None => return path.into_iter().map(|it| it.0).min_by_key(|it| it.valid.1),
        }
    }
}
