//! The algorithms that Java has and ring lacks: the curve P-521, and ECDSA with SHA-512. This file adapts RustCrypto's
//! implementations to rustls.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::elliptic_curve::Generate;
use p521::elliptic_curve::sec1::ToSec1Point;
use p521::pkcs8::{DecodePrivateKey, EncodePublicKey};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, SharedSecret, SupportedKxGroup, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Adds this file's algorithms to ring's provider.
pub(super) fn with_p521(mut provider: CryptoProvider) -> CryptoProvider {
    static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
        let ring = super::context::ring_provider().signature_verification_algorithms;
        // `mapping` lists the algorithms to try for each TLS signature scheme. In TLS 1.2 a scheme fixes only the hash,
        // so a P-521 key may sign under the P-256 and P-384 schemes. Append P-521 to those lists. TLS 1.3 is not
        // affected, because it uses only the first algorithm of a list.
        let p521_algorithms = |scheme| -> &[Algorithm] {
            match scheme {
                SignatureScheme::ECDSA_NISTP256_SHA256 => &[&P521_SHA256],
                SignatureScheme::ECDSA_NISTP384_SHA384 => &[&P521_SHA384],
                _ => &[],
            }
        };
        // rustls needs `'static` slices. They are leaked only once per process.
        let widened =
            ring.mapping.iter().map(|(scheme, known)| (*scheme, &*[known, p521_algorithms(*scheme)].concat().leak()));
        let last = (SignatureScheme::ECDSA_NISTP521_SHA512, SHA512);
        let all = [ring.all, SHA512, &[&P521_SHA256, &P521_SHA384]].concat();
        WebPkiSupportedAlgorithms { all: all.leak(), mapping: widened.chain([last]).collect::<Vec<_>>().leak() }
    });
    provider.signature_verification_algorithms = *ALGORITHMS;
    provider
}

#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
}

const P521_SHA256: Ecdsa = Ecdsa { curve: alg_id::ECDSA_P521, signature: alg_id::ECDSA_SHA256 };
const P521_SHA384: Ecdsa = Ecdsa { curve: alg_id::ECDSA_P521, signature: alg_id::ECDSA_SHA384 };
const SHA512: &[Algorithm] = &[
    &Ecdsa { curve: alg_id::ECDSA_P521, signature: alg_id::ECDSA_SHA512 },
    &Ecdsa { curve: alg_id::ECDSA_P384, signature: alg_id::ECDSA_SHA512 },
    &Ecdsa { curve: alg_id::ECDSA_P256, signature: alg_id::ECDSA_SHA512 },
];

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let mut hash = match self.signature {
            alg_id::ECDSA_SHA256 => Sha256::digest(message).to_vec(),
            alg_id::ECDSA_SHA384 => Sha384::digest(message).to_vec(),
            _ => Sha512::digest(message).to_vec(),
        };
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash(&hash, &$curve::ecdsa::Signature::from_der(signature)?))
            };
        }
        match self.curve {
            alg_id::ECDSA_P256 => verify!(p256),
            alg_id::ECDSA_P384 => verify!(p384),
            _ => {
                // The library refuses a hash shorter than half the curve. Leading zeros do not change its value.
                hash.splice(..0, vec![0; 64 - hash.len()]);
                verify!(p521)
            }
        }
        .map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

#[derive(Clone, Debug)]
struct Key(p521::ecdsa::SigningKey);

/// `None` if the key is not on P-521.
pub(super) fn key_on_p521(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
    let secret = match key {
        PrivateKeyDer::Pkcs8(key) => p521::SecretKey::from_pkcs8_der(key.secret_pkcs8_der()).ok()?,
        PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der()).ok()?,
        _ => return None,
    };
    Some(Arc::new(Key(secret.into())))
}

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| -> Box<dyn Signer> { Box::new(self.clone()) })
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(p521::PublicKey::from(self.0.verifying_key()).to_public_key_der().ok()?.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signed: Result<p521::ecdsa::Signature, _> = p521::ecdsa::signature::Signer::try_sign(&self.0, message);
        Ok(signed.map_err(|error| Error::General(error.to_string()))?.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}

/// Key exchange on P-521. A TLS 1.2 server presents a P-521 certificate only if the client lists this curve, so
/// outgoing connections list it last.
#[derive(Debug)]
pub(super) struct Secp521r1;

impl SupportedKxGroup for Secp521r1 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let secret = p521::ecdh::EphemeralSecret::try_generate().map_err(|_| Error::FailedToGetRandomBytes)?;
        Ok(Box::new(Exchange { public: secret.public_key().to_sec1_point(false).as_bytes().to_vec(), secret }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

struct Exchange {
    secret: p521::ecdh::EphemeralSecret,
    public: Vec<u8>,
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, peer_key: &[u8]) -> Result<SharedSecret, Error> {
        let peer_key = p521::PublicKey::from_sec1_bytes(peer_key).map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        Ok(self.secret.diffie_hellman(&peer_key).raw_secret_bytes()[..].into())
    }

    fn pub_key(&self) -> &[u8] {
        &self.public
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
