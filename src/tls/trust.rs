//! Which certificates of others are good: those of an authority in the trust store, and those that stand in it themselves.
//!
//! webpki judges chains. Beside it stands what Java accepts and webpki does not: a certificate that is in the store itself, whatever it
//! says it may be used for, and one of version 1, which `openssl x509 -req` makes unless it is told more.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use super::settings::ClientAuth;

#[derive(Debug)]
pub struct Trust {
    /// `None`: the store has no authority, only certificates of others.
    chains: Option<Chains>,
    hints: Vec<DistinguishedName>,
    trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    is_needed: bool,
    /// If set, a certificate that no list covers is refused.
    asks_whether_revoked: bool,
}

/// One for each use that a certificate may be meant for.
#[derive(Debug)]
struct Chains {
    callers: Arc<dyn ClientCertVerifier>,
    dialled: Arc<WebPkiServerVerifier>,
}

impl Trust {
    /// Errors: why no certificate could be trusted.
    pub fn new(
        trusted: Vec<CertificateDer<'static>>,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        auth: ClientAuth,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Trust, String> {
        let (mut all, mut authorities) = (RootCertStore::empty(), RootCertStore::empty());
        all.add_parsable_certificates(trusted.iter().cloned());
        if all.is_empty() {
            return Err("no certificate in it can be read".to_owned());
        }
        authorities.add_parsable_certificates(trusted.iter().filter(|one| is_authority(one)).cloned());
        let asks_whether_revoked = !revoked.is_empty();
        let chains = match authorities.is_empty() {
            true => None,
            false => {
                let authorities = Arc::new(authorities);
                let callers = WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider.clone())
                    .with_crls(revoked.iter().cloned())
                    .enforce_revocation_expiration()
                    .build();
                let dialled = WebPkiServerVerifier::builder_with_provider(authorities, provider.clone())
                    .with_crls(revoked)
                    .enforce_revocation_expiration()
                    .build();
                Some(Chains {
                    callers: callers.map_err(|error| error.to_string())?,
                    dialled: dialled.map_err(|error| error.to_string())?,
                })
            }
        };
        let algorithms = provider.signature_verification_algorithms;
        Ok(Trust {
            chains,
            hints: all.subjects(),
            trusted,
            algorithms,
            is_needed: auth == ClientAuth::Need,
            asks_whether_revoked,
        })
    }

    /// Whether the store has this very certificate, or the authority that signed one of version 1.
    fn knows(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return false };
        let validity = parsed.validity();
        let is_valid =
            (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now.as_secs() as i64));
        is_valid
            && (self.trusted.iter().any(|trusted| trusted[..] == certificate[..])
                || parsed.version() == X509Version::V1
                    && self.trusted.iter().any(|trusted| is_authority(trusted) && self.has_signed(trusted, &parsed)))
    }

    /// Overrules a refusal by webpki where Java would accept the certificate.
    fn settle(&self, judged: Result<(), Error>, certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
        judged.or_else(|error| match !self.asks_whether_revoked && self.knows(certificate, now) {
            true => Ok(()),
            false => Err(error),
        })
    }

    fn has_signed(&self, authority: &CertificateDer<'_>, certificate: &X509Certificate<'_>) -> bool {
        let Ok((_, authority)) = X509Certificate::from_der(authority) else { return false };
        authority.subject().as_raw() == certificate.issuer().as_raw()
            && is_signed(
                authority.public_key().raw,
                self.algorithms.all,
                certificate.tbs_certificate.as_ref(),
                &certificate.signature_value.data,
            )
    }
}

/// Whether it may vouch for others, as Java sees it: webpki takes every certificate in the store for an authority.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, parsed)| {
        let may_sign = parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        parsed.version() == X509Version::V1 || parsed.is_ca() && may_sign
    })
}

type Algorithms<'a> = &'a [&'static dyn rustls::pki_types::SignatureVerificationAlgorithm];

fn is_signed(key: &[u8], algorithms: Algorithms<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = SubjectPublicKeyInfoDer::from(key);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

fn key_of(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(SubjectPublicKeyInfoDer::from(parsed.public_key().raw.to_vec()))
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.is_needed
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let judged = match &self.chains {
            Some(chains) => chains.callers.verify_client_cert(certificate, intermediates, now).map(drop),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        self.settle(judged, certificate, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = key_of(certificate)?;
        let offered = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match offered.is_some_and(|(_, algorithms)| is_signed(&key, algorithms, message, signed.signature())) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &key_of(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let judged = match &self.chains {
            Some(chains) => chains.dialled.verify_server_cert(certificate, intermediates, name, &[], now).map(drop),
            None => Err(CertificateError::UnknownIssuer.into()),
        };
        let judged = match judged {
            // The name is looked at when all else is good. ZooKeeper has its own rules for that: see `Session::other`.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(()),
            judged => judged,
        };
        self.settle(judged, certificate, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls12_signature(self, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ClientCertVerifier::verify_tls13_signature(self, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
