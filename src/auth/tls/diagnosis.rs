//! Turns TLS errors and unsupported certificates into messages for the operator. In handshake errors, "it" is the peer.

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription as Alert, CertificateError, Error, PeerIncompatible};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::names::java_name;

/// What messages say about the stores of this side of a connection.
#[derive(Debug)]
pub(super) struct OwnStores {
    /// The name of the trust store.
    pub trust: String,
    /// The name of the key store.
    pub key: String,
    /// The extended key usage of the certificate does not allow this side. Java's alert does not tell that cause.
    pub is_for_other_side: bool,
}

const WEAK_ALGORITHMS: &str =
    "SHA-1, MD5, DSA, RSA below 2048 bits, and curves other than P-256, P-384, P-521 and Ed25519";

const UNSUPPORTED_PSS: &str = "RSA-PSS keys, and RSA-PSS signatures whose salt and hash differ in length";

/// Lists the certificates that Java accepts and ringkeeper refuses. `check-config` prints this because it cannot see
/// the peers' certificates. `differences.md` has the same list.
pub fn unlike_java() -> String {
    format!(
        "TLS: unlike Java, this server refuses certificates that use {WEAK_ALGORITHMS}. It refuses {UNSUPPORTED_PSS}. \
         A certificate must spell its issuer's name exactly as the issuer's own certificate does. Its names must be within \
         the name constraints of a trusted CA. It cannot meet a required policy through a policy mapping or an inhibited \
         anyPolicy. See `ringkeeper help differences`"
    )
}

/// Returns a warning if the certificate has one of two features that Java accepts and ringkeeper refuses:
///
/// - An RSA-PSS signature whose salt is not 32, 48 or 64 bytes long, the sizes of the supported hashes.
/// - An issuer name that equals its CA's subject as text, but not byte for byte.
///
/// `store_certificates` holds the certificates of the key store and the trust store, among which the CA is looked up.
pub(super) fn java_only_feature(certificate: &[u8], store_certificates: &[CertificateDer<'_>]) -> Option<String> {
    let store_certificates = store_certificates.iter().filter_map(|it| Some(X509Certificate::from_der(it).ok()?.1));
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let issuer = certificate.issuer();
    // The certificates whose subject is the issuer's name, ignoring case and encoding.
    let mut issuer_candidates =
        store_certificates.filter(|it| java_name(it.subject()).eq_ignore_ascii_case(&java_name(issuer))).peekable();
    let what = if matches!(SignatureAlgorithm::try_from(&certificate.signature_algorithm), Ok(SignatureAlgorithm::RSASSA_PSS(it)) if ![32, 48, 64].contains(&it.salt_length()))
    {
        "is signed by RSA-PSS with a salt that is not as long as the hash, and certificates that it has signed may be too"
    } else if issuer_candidates.peek().is_some() && issuer_candidates.all(|it| it.subject().as_raw() != issuer.as_raw())
    {
        "names its issuer in another string type or case than the issuer's own certificate does"
    } else {
        return None;
    };
    Some(format!(
        "the certificate of {} {what}; ringkeeper refuses such a peer, so reissue the certificate",
        java_name(certificate.subject())
    ))
}

/// Converts webpki's error into the rustls error that sends the matching alert.
pub(super) fn chain_error(error: webpki::Error) -> Error {
    use webpki::Error::*;
    Error::InvalidCertificate(match error {
        CertExpired { .. } | InvalidCertValidity => CertificateError::Expired,
        CertNotValidYet { .. } => CertificateError::NotValidYet,
        UnknownIssuer => CertificateError::UnknownIssuer,
        CertRevoked => CertificateError::Revoked,
        UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
        CrlExpired { .. } => CertificateError::ExpiredRevocationList,
        BadDer | BadDerTime | TrailingData(_) => CertificateError::BadEncoding,
        InvalidSignatureForPublicKey
        | UnsupportedSignatureAlgorithmContext(_)
        | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => CertificateError::BadSignature,
        RequiredEkuNotFoundContext(_) | EmptyEkuExtension => CertificateError::InvalidPurpose,
        UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension,
        other => CertificateError::Other(rustls::OtherError(std::sync::Arc::new(other))),
    })
}

fn explain_certificate(error: &CertificateError, trust: &str) -> String {
    use CertificateError::*;
    match error {
        UnknownIssuer => {
            format!("is not signed by a trusted CA; check {trust}, and that the whole chain is sent")
        }
        Expired => "has expired, or its authority's has; renew it".to_owned(),
        NotValidYet => "is not valid yet; check the clocks".to_owned(),
        Revoked => "is revoked".to_owned(),
        UnknownRevocationStatus => {
            "is from an authority that has no list of revoked certificates here; add its list".to_owned()
        }
        ExpiredRevocationList => {
            "cannot be verified, because the list of revoked certificates has expired; renew the list".to_owned()
        }
        BadSignature => {
            format!("has a signature that is wrong or weak, or not supported; ringkeeper refuses {WEAK_ALGORITHMS}. It also refuses {UNSUPPORTED_PSS}")
        }
        InvalidPurpose => {
            "is not meant for this use; its extended key usage needs clientAuth for a client and serverAuth for a server. \
             If present, keyUsage must include digitalSignature, and nsCertType must allow this role"
                .to_owned()
        }
        UnhandledCriticalExtension => {
            "has a critical extension that is not understood; reissue it without that extension".to_owned()
        }
        Other(other) => match other.0.downcast_ref() {
            Some(webpki::Error::NameConstraintViolation) => "has a name that its authority may not sign for".to_owned(),
            Some(webpki::Error::ExtensionValueInvalid) => {
                "lacks the policy that its chain requires, or has an invalid extension".to_owned()
            }
            Some(webpki::Error::PathLenConstraintViolated) => {
                "has a chain deeper than a CA's path length constraint allows".to_owned()
            }
            Some(webpki::Error::EndEntityUsedAsCa | webpki::Error::UnsupportedCertVersion) => {
                "is signed by a certificate that is not a CA".to_owned()
            }
            _ => format!("breaks a rule of X.509 ({}); try `openssl verify` on it", in_words(&other.0)),
        },
        _ => "cannot be read".to_owned(),
    }
}

/// Turns the name of an enum variant into words: `NoKxGroups(..)` becomes "no kx groups".
fn in_words(name: &dyn std::fmt::Debug) -> String {
    let name = format!("{name:?}");
    let letters = name.chars().take_while(char::is_ascii_alphanumeric);
    let spaced: String = letters.flat_map(|c| c.is_ascii_uppercase().then_some(' ').into_iter().chain([c])).collect();
    spaced.trim().to_lowercase()
}

pub(super) fn explain(error: &Error, OwnStores { trust, key, is_for_other_side }: &OwnStores) -> String {
    let wrong_purpose = || {
        let fault = explain_certificate(&CertificateError::InvalidPurpose, trust);
        format!("it rejects the certificate in {key}, which {fault}")
    };
    match error {
        Error::InvalidCertificate(fault) => format!("its certificate {}", explain_certificate(fault, trust)),
        Error::NoCertificatesPresented => {
            "it shows no certificate, and needs one from a CA in this server's trust store".to_owned()
        }
        Error::InvalidMessage(_) => "it does not speak TLS at this port".to_owned(),
        Error::AlertReceived(Alert::CertificateRequired) => format!("it wants a certificate; give {key}"),
        Error::AlertReceived(Alert::CertificateExpired) => {
            format!("it says that the certificate in {key} has expired; renew it")
        }
        Error::AlertReceived(Alert::CertificateRevoked) => {
            format!("it says that the certificate in {key} is revoked")
        }
        // A ringkeeper server sends this alert for exactly that cause.
        Error::AlertReceived(Alert::UnsupportedCertificate) => wrong_purpose(),
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) if *is_for_other_side => {
            wrong_purpose()
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown) => {
            format!("it rejects the certificate in {key}; its trust store needs that certificate's CA")
        }
        Error::AlertReceived(Alert::ProtocolVersion)
        | Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::ServerDoesNotSupportTls12Or13
            | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
        ) => {
            "no version of TLS is common to both; enable TLSv1.2 or TLSv1.3 on both sides (enabledProtocols)".to_owned()
        }
        Error::AlertReceived(Alert::HandshakeFailure) => {
            format!("it ends the handshake: it wants a certificate ({key}), or no cipher suite is common to both")
        }
        Error::AlertReceived(alert) => {
            format!("it ends the connection with the alert \"{}\"; its log says why", in_words(alert))
        }
        Error::PeerIncompatible(what) => {
            format!(
                "its TLS options are incompatible ({}); it needs TLS 1.2 or 1.3 with ECDHE, and AES-GCM or ChaCha20",
                in_words(what)
            )
        }
        Error::PeerMisbehaved(what) => format!("it breaks the protocol ({})", in_words(what)),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "it sent a TLS message out of order".to_owned()
        }
        other => other.to_string(),
    }
}

/// Describes the weakness of a certificate in one of this server's stores, if it has one.
pub(super) fn weakness(certificate: &[u8]) -> Option<String> {
    const ED25519: &str = "1.3.101.112";
    // RSA with MD2, MD5 and SHA-1, then ECDSA and DSA with SHA-1.
    const OLD_HASHES: [&str; 5] = [
        "1.2.840.113549.1.1.2",
        "1.2.840.113549.1.1.4",
        "1.2.840.113549.1.1.5",
        "1.2.840.10045.4.1",
        "1.2.840.10040.4.3",
    ];
    // P-256, P-384 and P-521.
    const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let algorithm = &certificate.public_key().algorithm;
    let curve = || Some(algorithm.parameters.as_ref()?.as_oid().ok()?.to_id_string());
    let what = match certificate.public_key().parsed().ok()? {
        PublicKey::RSA(key) if key.key_size() < 2047 => "has an RSA key below 2048 bits",
        PublicKey::EC(_) if curve().is_none_or(|curve| !CURVES.contains(&&*curve)) => {
            "has a key on a curve that is not supported"
        }
        PublicKey::RSA(_) | PublicKey::EC(_)
            if OLD_HASHES.contains(&&*certificate.signature_algorithm.algorithm.to_id_string()) =>
        {
            "is signed with SHA-1 or MD5, and certificates that it has signed may be too"
        }
        PublicKey::RSA(_) | PublicKey::EC(_) => return None,
        _ if algorithm.algorithm.to_id_string() == ED25519 => return None,
        _ => "has a kind of key that is not supported",
    };
    Some(format!(
        "the certificate of {} {what}; issue new ones, because ringkeeper refuses {WEAK_ALGORITHMS}",
        java_name(certificate.subject())
    ))
}
