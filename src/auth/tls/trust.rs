//! Decides whether a peer's certificate is trusted. There are two ways:
//!
//! - A CA in the trust store has signed it, directly or through intermediates. `chain.rs` verifies that.
//! - The certificate itself is in the trust store. Its key usage is then ignored, as in Java.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Version;

use super::chain::{Algorithms, Authorities};
use super::diagnosis;
use super::settings::{ClientAuth, Side};

#[derive(Debug)]
pub(super) struct Trust {
    authorities: Authorities,
    /// The subjects in the trust store. They are sent to clients, to help them choose a certificate.
    hints: Vec<DistinguishedName>,
    pub(super) trusted: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    requires_certificate: bool,
    /// Whether revocation lists are configured. A certificate is then also refused if its CA has no list here.
    checks_revocation: bool,
}

impl Trust {
    /// Fails if no trusted certificate can be parsed, or if a revocation list is invalid.
    pub(super) fn new(
        trusted: Vec<CertificateDer<'static>>,
        revoked: Vec<CertificateRevocationListDer<'static>>,
        auth: ClientAuth,
        provider: &CryptoProvider,
    ) -> Result<Trust, String> {
        let mut all = RootCertStore::empty();
        all.add_parsable_certificates(trusted.iter().cloned());
        if all.is_empty() {
            return Err("no certificate in it can be read".to_owned());
        }
        let checks_revocation = !revoked.is_empty();
        let authorities = Authorities::new(trusted.iter().filter(|one| is_authority(one)), &revoked).ok_or(
            "a list of revoked certificates is damaged, lacks its next update, or is a delta or indirect list",
        )?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Trust {
            authorities,
            hints: all.subjects(),
            trusted,
            algorithms,
            requires_certificate: auth == ClientAuth::Need,
            checks_revocation,
        })
    }

    /// Whether the store has this very certificate, and it is valid now.
    fn trusts_directly(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        let is_valid = |(_, parsed): (_, X509Certificate<'_>)| {
            let validity = parsed.validity();
            (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now.as_secs() as i64))
        };
        self.trusted.iter().any(|trusted| trusted[..] == certificate[..])
            && X509Certificate::from_der(certificate).is_ok_and(is_valid)
    }

    /// `side` is that of the certificate's holder.
    pub(super) fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        side: Side,
        now: UnixTime,
    ) -> Result<(), Error> {
        // A certificate that is itself in the trust store needs no chain. With revocation lists this shortcut is off,
        // because only the chain verification checks them.
        if !self.checks_revocation && self.trusts_directly(end_entity, now) {
            return Ok(());
        }
        let chain: Vec<_> = [end_entity].into_iter().chain(intermediates).collect();
        self.authorities.verify_chain(&chain, side, self.algorithms.all, now).map_err(diagnosis::chain_error)
    }
}

/// Whether Java would accept the certificate as a CA. webpki alone would treat every certificate in the store as a CA.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(certificate).is_ok_and(|(_, parsed)| {
        let may_sign = parsed.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        // A version 1 certificate has no extensions, so it cannot mark itself as a CA.
        parsed.version() == X509Version::V1 || parsed.is_ca() && may_sign
    })
}

fn is_signed(key: &[u8], algorithms: Algorithms<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = SubjectPublicKeyInfoDer::from(key);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// Extracts the public key. Handshake signatures are verified with the bare key, because webpki refuses to parse some
/// certificates that Java accepts.
fn public_key_of(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(SubjectPublicKeyInfoDer::from(parsed.public_key().raw.to_vec()))
}

impl ClientCertVerifier for Trust {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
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
        self.verify_chain(certificate, intermediates, Side::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key_of(certificate)?;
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
        verify_tls13_signature_with_raw_key(message, &public_key_of(certificate)?, signed, &self.algorithms)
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
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // The server name is ignored here. After the handshake, `Session::other` verifies it by ZooKeeper's rules.
        self.verify_chain(certificate, intermediates, Side::Server, now).map(|()| ServerCertVerified::assertion())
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
