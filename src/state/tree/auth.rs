//! The server's authentication settings, and the identities that a client gains by a digest login (parity A-24..A-29),
//! a certificate or SASL.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use digest::Digest;
use ringkeeper_wire::base::Id;

use super::acl::SUPER;

/// The hash in a digest id. ZK: `zookeeper.DigestAuthenticationProvider.digestAlg`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DigestAlg {
    #[default]
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
    Sha512_224,
    Sha512_256,
    Sha3_224,
    Sha3_256,
    Sha3_384,
    Sha3_512,
}

impl DigestAlg {
    /// Parses Java's name for an algorithm, ignoring case. `None` if it is unsupported, like MD2 and MD5.
    pub fn from_name(name: &str) -> Option<DigestAlg> {
        use DigestAlg::*;
        Some(match name.to_ascii_uppercase().as_str() {
            "SHA" | "SHA1" | "SHA-1" => Sha1,
            "SHA-224" | "SHA224" => Sha224,
            "SHA-256" | "SHA256" => Sha256,
            "SHA-384" | "SHA384" => Sha384,
            "SHA-512" | "SHA512" => Sha512,
            "SHA-512/224" | "SHA512/224" => Sha512_224,
            "SHA-512/256" | "SHA512/256" => Sha512_256,
            "SHA3-224" => Sha3_224,
            "SHA3-256" => Sha3_256,
            "SHA3-384" => Sha3_384,
            "SHA3-512" => Sha3_512,
            _ => return None,
        })
    }

    fn base64(self, bytes: &[u8]) -> String {
        fn of<D: Digest>(bytes: &[u8]) -> String {
            STANDARD.encode(D::digest(bytes))
        }
        match self {
            DigestAlg::Sha1 => of::<sha1::Sha1>(bytes),
            DigestAlg::Sha224 => of::<sha2::Sha224>(bytes),
            DigestAlg::Sha256 => of::<sha2::Sha256>(bytes),
            DigestAlg::Sha384 => of::<sha2::Sha384>(bytes),
            DigestAlg::Sha512 => of::<sha2::Sha512>(bytes),
            DigestAlg::Sha512_224 => of::<sha2::Sha512_224>(bytes),
            DigestAlg::Sha512_256 => of::<sha2::Sha512_256>(bytes),
            DigestAlg::Sha3_224 => of::<sha3::Sha3_224>(bytes),
            DigestAlg::Sha3_256 => of::<sha3::Sha3_256>(bytes),
            DigestAlg::Sha3_384 => of::<sha3::Sha3_384>(bytes),
            DigestAlg::Sha3_512 => of::<sha3::Sha3_512>(bytes),
        }
    }
}

/// The server's settings for authentication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuthRules {
    /// `zookeeper.skipACL=yes`: every list grants everything.
    pub skip_acl: bool,
    /// `zookeeper.DigestAuthenticationProvider.enabled`.
    pub digest_enabled: bool,
    pub digest_alg: DigestAlg,
    /// `zookeeper.DigestAuthenticationProvider.superDigest`: a client that proves this id is allowed everything.
    pub super_digest: Option<String>,
    /// Whether the scheme `x509` is available (parity A-43).
    pub x509_enabled: bool,
    /// `zookeeper.X509AuthenticationProvider.superUser`: a client with a certificate of this name is allowed
    /// everything.
    pub x509_super: Option<String>,
    /// Whether the scheme `sasl` is available in ACLs (parity A-30).
    pub sasl_enabled: bool,
    /// `zookeeper.superUser`, `zookeeper.superUser.NAME`: the SASL users that are allowed everything.
    pub sasl_supers: Vec<String>,
    /// `zookeeper.letAnySaslUserDoX`: an entry with this id matches every SASL user.
    pub sasl_anybody: Option<String>,
}

impl AuthRules {
    /// Whether an identity of this scheme is authenticated, so that an ACL entry of scheme `auth` stands for it
    /// (parity A-15).
    pub fn proves(&self, scheme: &str) -> bool {
        match scheme {
            "digest" => self.digest_enabled,
            "x509" => self.x509_enabled,
            "sasl" => self.sasl_enabled,
            _ => false,
        }
    }
}

impl Default for AuthRules {
    fn default() -> AuthRules {
        AuthRules {
            skip_acl: false,
            digest_enabled: true,
            digest_alg: DigestAlg::default(),
            super_digest: None,
            x509_enabled: false,
            x509_super: None,
            sasl_enabled: false,
            sasl_supers: Vec::new(),
            sasl_anybody: None,
        }
    }
}

/// The digest id for "user:password": the user, a colon, and the hash of the whole string (parity A-24).
pub fn digest_id(alg: DigestAlg, auth: &[u8]) -> String {
    let text = String::from_utf8_lossy(auth);
    let user = text.split_once(':').map_or(&*text, |(user, _)| user);
    format!("{user}:{}", alg.base64(text.as_bytes()))
}

/// The ids a connection gains by an auth packet of scheme `digest`; `None` when the scheme is off.
pub fn digest_ids(rules: &AuthRules, auth: &[u8]) -> Option<Vec<Id>> {
    if !rules.digest_enabled {
        return None;
    }
    let id = digest_id(rules.digest_alg, auth);
    let super_id = (rules.super_digest.as_ref() == Some(&id)).then(|| Id::new(SUPER, ""));
    Some(super_id.into_iter().chain([Id::new("digest", &id)]).collect())
}

/// The ids of a client whose certificate has this name (parity ).
pub fn x509_ids(rules: &AuthRules, name: &str) -> Vec<Id> {
    let super_id = (rules.x509_super.as_deref() == Some(name)).then(|| Id::new(SUPER, ""));
    super_id.into_iter().chain([Id::new("x509", name)]).collect()
}

/// The ids of a client that has proven by SASL who it is (parity ).
pub fn sasl_ids(rules: &AuthRules, user: &str) -> Vec<Id> {
    let super_id = rules.sasl_supers.iter().any(|known| known == user).then(|| Id::new(SUPER, ""));
    [Id::new("sasl", user)].into_iter().chain(super_id).collect()
}

/// Whether an ACL entry of scheme `sasl` matches this user. As in ZooKeeper, a user named `super` matches every such
/// entry (parity A-40).
pub(crate) fn sasl_matches(rules: &AuthRules, user: &str, entry: &str) -> bool {
    user == entry || user == SUPER || rules.sasl_anybody.as_deref() == Some(entry)
}

/// Whether `text` may be the id of a `digest` entry: two parts around a colon. Trailing colons are ignored, as by
/// Java's `split` (parity A-27).
pub(crate) fn is_digest_id(text: &str) -> bool {
    text.trim_end_matches(':').split(':').count() == 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_the_ones_zookeeper_makes() {
        for (auth, id) in [
            ("super:test", "super:D/InIHSb7yEEbrWz8b9l71RjZJU="),
            ("user:pass", "user:smGaoVKd/cQkjm7b88GyorAUz20="),
            ("a:b:c", "a:cLzgnoJ6mP5qz3w+mwvPE2vDgu0="),
        ] {
            assert_eq!(digest_id(DigestAlg::Sha1, auth.as_bytes()), id);
        }
        assert!(digest_id(DigestAlg::Sha1, b"plain").starts_with("plain:"));
        // FIPS 180 and 202: the hashes of "abc".
        assert_eq!(DigestAlg::Sha256.base64(b"abc"), "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=");
        assert_eq!(DigestAlg::Sha3_256.base64(b"abc"), "Ophdp0/iJbIEXBcta9OQvYVfCG4+nVJbRr/iRRFDFTI=");
        assert_eq!(DigestAlg::from_name("sha3-512"), Some(DigestAlg::Sha3_512));
        assert_eq!(DigestAlg::from_name("MD5"), None);
    }

    #[test]
    fn the_right_digest_makes_super() {
        let id = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
        let rules = AuthRules { super_digest: Some(id.into()), ..AuthRules::default() };
        assert_eq!(digest_ids(&rules, b"super:test"), Some(vec![Id::new("super", ""), Id::new("digest", id)]));
        assert_eq!(digest_ids(&rules, b"super:wrong").unwrap().len(), 1);
        assert_eq!(digest_ids(&AuthRules { digest_enabled: false, ..rules }, b"super:test"), None);
    }

    #[test]
    fn the_right_certificate_makes_super() {
        let rules = AuthRules { x509_enabled: true, x509_super: Some("CN=root".into()), ..AuthRules::default() };
        assert_eq!(x509_ids(&rules, "CN=root"), [Id::new("super", ""), Id::new("x509", "CN=root")]);
        assert_eq!(x509_ids(&rules, "CN=me"), [Id::new("x509", "CN=me")]);
        assert!(rules.proves("x509") && !AuthRules::default().proves("x509") && !rules.proves("ip"));
    }

    #[test]
    fn the_right_user_is_super() {
        let rules = AuthRules { sasl_supers: vec!["root".into(), "boss".into()], ..AuthRules::default() };
        assert_eq!(sasl_ids(&rules, "boss"), [Id::new("sasl", "boss"), Id::new("super", "")]);
        assert_eq!(sasl_ids(&rules, "me"), [Id::new("sasl", "me")]);
    }

    #[test]
    fn a_digest_id_has_two_parts() {
        for good in ["a:b", ":b", "a:b:", "a:b::"] {
            assert!(is_digest_id(good), "{good}");
        }
        for bad in ["", "a", "a:", "::", "a:b:c", "a::c"] {
            assert!(!is_digest_id(bad), "{bad}");
        }
    }
}
