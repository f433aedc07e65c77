//! Checks whether a new TLS handshake between members would succeed. Open connections keep working after a certificate
//! has expired or been replaced, so a bad certificate would otherwise go unnoticed until the next reconnect.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

use super::context::Context;
use super::diagnosis;
use super::names::{Facts, label};
use super::session::Session;
use super::settings::Side;
use super::trust::Trust;

/// Filled in during the handshake: the subject and issuer of the peer's certificate, and whether this server trusts it.
type Shown = Arc<OnceLock<(String, bool)>>;

impl Context {
    /// The subject and the issuer of the certificate with which this server calls.
    pub fn label(&self) -> String {
        label(&self.calling.as_ref().unwrap_or(&self.serving).key.cert[0])
    }

    /// Starts a test handshake with the member at `address`. Unlike [`Session::dial`], it records the peer's
    /// certificate even if that is rejected. Returns `None` if this context is not for connections between members.
    pub fn trial(&self, address: IpAddr) -> Option<(Session, Shown)> {
        let (client, peer_certificate) = (self.client.clone()?, Shown::default());
        let trust = self.calling.as_ref()?.trust.clone()?;
        let mut config = ClientConfig::clone(&client.config);
        let recorder = Recorder { trust, peer_certificate: peer_certificate.clone() };
        config.dangerous().set_certificate_verifier(Arc::new(recorder));
        let client = super::Client { config: Arc::new(config), ..client };
        Some((Session::connect(&client, address).ok()?, peer_certificate))
    }

    /// The certificate with which this server calls, if peers ask for one and it is not the one that is served.
    pub fn separate_client_certificate(&self) -> Option<&Facts> {
        let calling = self.calling.as_ref().filter(|_| self.serving.trust.is_some())?;
        (calling.key.cert[0] != self.serving.key.cert[0]).then_some(&calling.certificate)
    }

    /// Verifies this member's own certificates as another member with the same settings and trust stores would. Returns
    /// the subject and issuer of a rejected certificate, and the reason.
    ///
    /// `names` holds the hosts in this member's `server.N` line, and their addresses. If it is empty, host names are
    /// not checked.
    pub fn rejects_itself(&self, names: &[String]) -> Option<(String, String)> {
        let calling = self.calling.as_ref()?;
        let directions = [
            (Side::Server, &self.serving, calling, self.client.as_ref()?.hostname_setting),
            (Side::Client, calling, &self.serving, self.incoming_hostname_setting),
        ];
        directions.into_iter().find_map(|(side, shown, verifier, hostname_setting)| {
            let (end_entity, intermediates) = shown.key.cert.split_first()?;
            let why = match verifier.trust.as_ref()?.verify_chain(end_entity, intermediates, side, UnixTime::now()) {
                Err(error) => diagnosis::explain(&error, &verifier.stores),
                Ok(()) if names.is_empty() || names.iter().any(|name| shown.certificate.names_host(name)) => {
                    return None;
                }
                Ok(()) => format!("its certificate does not name {} ({})", names.join(" or "), hostname_setting?),
            };
            Some((label(end_entity), why))
        })
    }
}

/// A verifier that leaves every decision to `trust`, and records the certificate and the verdict in `peer_certificate`.
#[derive(Debug)]
struct Recorder {
    trust: Arc<Trust>,
    peer_certificate: Shown,
}

impl ServerCertVerifier for Recorder {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verdict = self.trust.verify_server_cert(certificate, intermediates, name, ocsp, now);
        self.peer_certificate.get_or_init(|| (label(certificate), verdict.is_ok()));
        verdict
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(&*self.trust, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(&*self.trust, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(&*self.trust)
    }
}
