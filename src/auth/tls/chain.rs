//! Judges a chain of certificates. webpki does, on copies without what it refuses and Java takes:
//!
//! | left out of the copy | why that is safe |
//! |---|---|
//! | version 1 of the peer's own certificate | it is one of version 3 without extensions |
//! | its basic constraints, and an extended key usage of "any" | they only allow more |
//! | policies | none is asked for; an authority that demands one (policyConstraints) stays refused |
//! | the extended key usage of authorities | RFC 5280 gives it no meaning there |
//! | constraints on directory names and mail addresses | they are checked here |
//!
//! Signatures are verified over the originals, so a copy is good only if its original is.

use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{CertRevocationList, EndEntityCert, Error, ExpirationPolicy, KeyUsage, RevocationOptionsBuilder};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::prelude::FromDer;

use super::der::{self, OCTETS, SEQUENCE};
use super::names::java_name;

/// Signatures that a peer may have checked. A chain with a list of revoked certificates at each of six levels needs fewer.
const SIGNATURES_MAX: usize = 24;

const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const OBJECT: u8 = 0x06;

/// The certificates of a store that may vouch for others.
#[derive(Debug)]
pub struct Authorities {
    anchors: Vec<TrustAnchor<'static>>,
    originals: Vec<CertificateDer<'static>>,
    revoked: Vec<CertRevocationList<'static>>,
}

impl Authorities {
    pub fn new<'a>(
        all: impl Iterator<Item = &'a CertificateDer<'static>>,
        revoked: Vec<CertRevocationList<'static>>,
    ) -> Self {
        let anchored = |original: &CertificateDer<'static>| {
            let anchor = webpki::anchor_from_trusted_cert(&Copy::of(original, false)?.der).ok()?.to_owned();
            Some((anchor, original.clone()))
        };
        let (anchors, originals) = all.filter_map(anchored).unzip();
        Authorities { anchors, originals, revoked }
    }

    /// `chain` begins with the peer's own certificate.
    pub fn judge(
        &self,
        chain: &[&CertificateDer<'_>],
        usage: KeyUsage,
        with: Algorithms<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let own = Copy::of(chain[0], true).ok_or(Error::BadDer)?;
        let copies: Vec<Copy<'_>> =
            [own].into_iter().chain(chain[1..].iter().filter_map(|it| Copy::of(it, false))).collect();
        let checked = AtomicUsize::new(0);
        let verifiers: Vec<_> =
            with.iter().map(|inner| OverOriginal { inner: *inner, copies: &copies, checked: &checked }).collect();
        let verifiers: Vec<&dyn SignatureVerificationAlgorithm> = verifiers.iter().map(|it| it as _).collect();
        let lists: Vec<_> = self.revoked.iter().collect();
        let revoked = RevocationOptionsBuilder::new(&lists)
            .map(|it| it.with_expiration_policy(ExpirationPolicy::Enforce).build());
        let others: Vec<CertificateDer<'_>> = copies[1..].iter().map(|copy| copy.der.clone()).collect();
        let keeps_constraints = |path: &webpki::VerifiedPath<'_>| {
            let below = path.intermediate_certificates().map(|it| it.der()).chain([copies[0].der.clone()]);
            let mut originals: Vec<_> =
                below.map(|der| Some(original_of(&copies, signed_part(&der)?)?.whole)).collect();
            originals.rotate_right(1);
            originals.push(self.anchors.iter().position(|it| it == path.anchor()).map(|at| &self.originals[at][..]));
            let parsed = originals.into_iter().map(|der| Some(X509Certificate::from_der(der?).ok()?.1));
            let parsed: Vec<_> = parsed.collect::<Option<_>>().ok_or(Error::BadDer)?;
            // webpki does not look at it.
            let may_sign = |it: &X509Certificate<'_>| {
                it.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
            };
            if !parsed[1..parsed.len() - 1].iter().all(may_sign) {
                return Err(Error::EndEntityUsedAsCa);
            }
            let allows = |at: usize| {
                parsed[..at].iter().all(|below| allows(&parsed[at], below) == Some(true))
                    && allows_common_names(&parsed[at], &parsed[0]) == Some(true)
            };
            (1..parsed.len()).all(allows).then_some(()).ok_or(Error::NameConstraintViolation)
        };
        let own = EndEntityCert::try_from(&copies[0].der)?;
        own.verify_for_usage(&verifiers, &self.anchors, &others, now, usage, revoked.ok(), Some(&keeps_constraints))
            .map(drop)
    }
}

pub type Algorithms<'a> = &'a [&'static dyn SignatureVerificationAlgorithm];

#[derive(Debug)]
struct Copy<'a> {
    der: CertificateDer<'static>,
    /// The original.
    whole: &'a [u8],
}

/// Two originals may have the same copy. Signature and constraints are both taken from the first.
fn original_of<'a, 'b>(copies: &'a [Copy<'b>], signed: &[u8]) -> Option<&'a Copy<'b>> {
    copies.iter().find(|copy| signed_part(&copy.der) == Some(signed))
}

fn signed_part(mut certificate: &[u8]) -> Option<&[u8]> {
    der::values(der::cut(&mut certificate, SEQUENCE)?)?.first().copied()
}

impl<'a> Copy<'a> {
    fn of(whole: &'a [u8], is_own: bool) -> Option<Copy<'a>> {
        let [signed, algorithm, signature] = der::values(der::cut(&mut &*whole, SEQUENCE)?)?[..] else { return None };
        let mut fields: Vec<Vec<u8>> = Vec::new();
        for field in der::values(der::cut(&mut &*signed, SEQUENCE)?)? {
            if fields.is_empty() && field[0] != VERSION && is_own {
                fields.push(der::value(VERSION, &[&[0x02, 1, 2]]));
            }
            let Some(mut list) = der::cut(&mut &*field, EXTENSIONS) else {
                fields.push(field.to_vec());
                continue;
            };
            let extensions = der::values(der::cut(&mut list, SEQUENCE)?)?;
            let kept =
                extensions.into_iter().map(|it| copied_extension(it, is_own)).collect::<Option<Vec<_>>>()?.concat();
            fields.extend((!kept.is_empty()).then(|| der::value(EXTENSIONS, &[&der::value(SEQUENCE, &[&kept])])));
        }
        let signed = der::value(SEQUENCE, &[&fields.concat()]);
        Some(Copy { der: der::value(SEQUENCE, &[&signed, algorithm, signature]).into(), whole })
    }
}

/// Empty if it is left out.
fn copied_extension(extension: &[u8], is_own: bool) -> Option<Vec<u8>> {
    const ANY_USAGE: &[u8] = &[OBJECT, 4, 0x55, 0x1d, 37, 0];
    let parts = der::values(der::cut(&mut &*extension, SEQUENCE)?)?;
    let (value, head) = parts.split_last()?;
    let items = || der::values(der::cut(&mut der::cut(&mut &**value, OCTETS)?, SEQUENCE)?);
    let is_left_out = match der::cut(&mut &**head.first()?, OBJECT)? {
        // certificatePolicies, policyMappings, inhibitAnyPolicy
        [0x55, 0x1d, 32 | 33 | 54] => true,
        [0x55, 0x1d, 19] => is_own,
        [0x55, 0x1d, 37] => !is_own || items()?.contains(&ANY_USAGE),
        [0x55, 0x1d, 30] => {
            let lists = items()?.into_iter().map(subtrees_for_webpki).collect::<Option<Vec<_>>>()?.concat();
            let value = der::value(OCTETS, &[&der::value(SEQUENCE, &[&lists])]);
            return Some(if lists.is_empty() { lists } else { der::value(SEQUENCE, &[&head.concat(), &value]) });
        }
        _ => false,
    };
    Some(if is_left_out { Vec::new() } else { extension.to_vec() })
}

/// The permitted or the excluded names, but for those that [`allows`] checks.
fn subtrees_for_webpki(list: &[u8]) -> Option<Vec<u8>> {
    const MAIL_ADDRESS: u8 = 0x81;
    const DIRECTORY_NAME: u8 = 0xa4;
    let mut subtrees = der::values(der::cut(&mut &*list, list[0])?)?;
    subtrees
        .retain(|subtree| !matches!(der::cut(&mut &**subtree, SEQUENCE), Some([MAIL_ADDRESS | DIRECTORY_NAME, ..])));
    Some(if subtrees.is_empty() { Vec::new() } else { der::value(list[0], &subtrees) })
}

/// Whether the authority's constraints allow the directory names and mail addresses of a certificate. `None`: it cannot be read.
fn allows(authority: &X509Certificate<'_>, below: &X509Certificate<'_>) -> Option<bool> {
    let Some(constraints) = authority.name_constraints().ok()? else { return Some(true) };
    let mut names =
        below.subject_alternative_name().ok()?.map_or(Vec::new(), |names| names.value.general_names.clone());
    names.extend(below.subject().iter().next().map(|_| GeneralName::DirectoryName(below.subject().clone())));
    for address in below.subject().iter_email() {
        names.push(GeneralName::RFC822Name(address.as_str().ok()?));
    }
    let verdicts = |subtrees: &Option<Vec<GeneralSubtree<'_>>>, name: &GeneralName<'_>| -> Vec<bool> {
        subtrees.iter().flatten().filter_map(|subtree| is_within(name, &subtree.base)).collect()
    };
    let is_readable = |name: &GeneralName<'_>| !matches!(name, GeneralName::Invalid(..));
    let (permitted, excluded) = (&constraints.value.permitted_subtrees, &constraints.value.excluded_subtrees);
    let bases = permitted.iter().chain(excluded).flatten().map(|subtree| &subtree.base);
    names.iter().chain(bases).all(is_readable).then(|| {
        names.iter().map(|name| (verdicts(permitted, name), verdicts(excluded, name))).all(|(permitted, excluded)| {
            (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
        })
    })
}

/// A certificate that names no host is known by its common names, so the constraints on hosts hold for these.
fn allows_common_names(authority: &X509Certificate<'_>, own: &X509Certificate<'_>) -> Option<bool> {
    let Some(constraints) = authority.name_constraints().ok()? else { return Some(true) };
    let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    if own.subject_alternative_name().ok()?.is_some_and(|names| names.value.general_names.iter().any(is_host)) {
        return Some(true);
    }
    let verdicts = |subtrees: &Option<Vec<GeneralSubtree<'_>>>, host: &str| -> Vec<bool> {
        subtrees.iter().flatten().filter_map(|subtree| is_host_within(host, &subtree.base)).collect()
    };
    let subject = java_name(own.subject()).to_lowercase();
    let could_be_host = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_*:".contains(&byte));
    Some(subject.split(',').filter_map(|part| part.strip_prefix("cn=")).filter(could_be_host).all(|host| {
        let permitted = verdicts(&constraints.value.permitted_subtrees, host);
        (permitted.is_empty() || permitted.contains(&true))
            && !verdicts(&constraints.value.excluded_subtrees, host).contains(&true)
    }))
}

/// `None` if the constraint is for another kind of name.
fn is_host_within(host: &str, base: &GeneralName<'_>) -> Option<bool> {
    let address = host.parse::<IpAddr>().ok().map(|ip| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    });
    match (address, base) {
        (None, GeneralName::DNSName(base)) => {
            let base = base.to_lowercase();
            let is_whole =
                |rest: &str| base.is_empty() || base.starts_with('.') || rest.is_empty() || rest.ends_with('.');
            Some(host.strip_suffix(&base).is_some_and(is_whole))
        }
        (Some(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            Some(
                address.len() == network.len()
                    && address.iter().zip(network).zip(mask).all(|((a, n), m)| a & m == n & m),
            )
        }
        _ => None,
    }
}

/// `None` if they are not of one kind that is checked here.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    let folded = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
    match (name, base) {
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            // Written out, a name ends with its first part.
            let (name, base) = (folded(&java_name(name)), folded(&java_name(base)));
            let is_unescaped = |rest: &str| rest.chars().rev().take_while(|c| *c == '\\').count() % 2 == 0;
            let rest = name.strip_suffix(&base);
            Some(rest.is_some_and(|rest| {
                base.is_empty() || rest.is_empty() || rest.strip_suffix(',').is_some_and(is_unescaped)
            }))
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            let (name, base) = (folded(name), folded(base));
            let host = name.rsplit('@').next()?;
            Some(name == base || host == base || base.starts_with('.') && host.ends_with(&base))
        }
        _ => None,
    }
}

#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    copies: &'a [Copy<'a>],
    checked: &'a AtomicUsize,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        if self.checked.fetch_add(1, Relaxed) >= SIGNATURES_MAX {
            return Err(InvalidSignature);
        }
        // A list of revoked certificates has no copy.
        let signed = original_of(self.copies, message).map_or(Some(message), |copy| signed_part(copy.whole));
        self.inner.verify_signature(key, signed.ok_or(InvalidSignature)?, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
