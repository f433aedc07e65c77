//! Verifies a certificate chain with webpki. webpki refuses some certificates that Java accepts, so it is given copies
//! with the offending parts removed:
//!
//! | left out of the copy | why that is safe |
//! |---|---|
//! | version 1 in the peer's own certificate | version 1 is equivalent to version 3 without extensions |
//! | the peer's basic constraints, and an extended key usage of "any" | they only grant more rights |
//! | policies | `purposes.rs` checks them |
//! | the extended key usage of authorities | RFC 5280 gives it no meaning there |
//! | constraints on directory names, mail addresses and URIs | they are checked here |
//!
//! A revocation list of version 1 gets a copy of version 2.
//!
//! Signatures are verified over the originals, so a copy is valid only if its original is.

use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, CertificateRevocationListDer, InvalidSignature,
    SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use webpki::{
    CertRevocationList, EndEntityCert, Error, ExpirationPolicy, KeyUsage, OwnedCertRevocationList,
    RevocationOptionsBuilder,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, GeneralSubtree};
use x509_parser::prelude::FromDer;

use super::der::{self, OCTETS, SEQUENCE};
use super::names::java_name;
use super::purposes;
use super::settings::Side;

/// The most signature checks that one peer may cause. A chain with a revocation list at each of six levels needs fewer.
const SIGNATURES_MAX: usize = 24;

// DER tags: two fields of a certificate, and an object identifier.
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const OID: u8 = 0x06;

/// The certificate authorities of a trust store, and the revocation lists.
#[derive(Debug)]
pub(super) struct Authorities {
    /// The trusted CAs as webpki sees them, made from the reduced copies.
    anchors: Vec<TrustAnchor<'static>>,
    /// The unchanged certificate of each anchor, at the same index.
    originals: Vec<CertificateDer<'static>>,
    revoked: Vec<CertRevocationList<'static>>,
    /// For each revocation list of version 1: the signed part of its copy, and its own.
    old_lists: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Authorities {
    /// `None` if a revocation list cannot be used.
    pub(super) fn new<'a>(
        all: impl Iterator<Item = &'a CertificateDer<'static>>,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Option<Self> {
        let anchored = |original: &CertificateDer<'static>| {
            let anchor =
                webpki::anchor_from_trusted_cert(&WebpkiCopy::of(original, Position::Issuer)?.der).ok()?.to_owned();
            Some((anchor, original.clone()))
        };
        let (anchors, originals) = all.filter_map(anchored).unzip();
        let (mut revoked, mut old_lists) = (Vec::new(), Vec::new());
        for list in lists {
            let copy = as_version_2(list);
            revoked.push(OwnedCertRevocationList::from_der(copy.as_deref().unwrap_or(list)).ok()?.into());
            if let Some(copy) = copy {
                old_lists.push((signed_part(&copy)?.to_vec(), signed_part(list)?.to_vec()));
            }
        }
        Some(Authorities { anchors, originals, revoked, old_lists })
    }

    /// Checks that `chain` leads to a trusted authority. `chain` begins with the peer's own certificate, `side` is the
    /// peer's role in the handshake.
    pub(super) fn verify_chain(
        &self,
        chain: &[&CertificateDer<'_>],
        side: Side,
        algorithms: Algorithms<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let end_entity = WebpkiCopy::of(chain[0], Position::EndEntity).ok_or(Error::BadDer)?;
        let copies: Vec<WebpkiCopy<'_>> = [end_entity]
            .into_iter()
            .chain(chain[1..].iter().filter_map(|it| WebpkiCopy::of(it, Position::Issuer)))
            .collect();
        let signature_count = AtomicUsize::new(0);
        let verifiers: Vec<_> = algorithms
            .iter()
            .map(|inner| OriginalVerifier {
                inner: *inner,
                copies: &copies,
                old_lists: &self.old_lists,
                signature_count: &signature_count,
            })
            .collect();
        let verifiers: Vec<&dyn SignatureVerificationAlgorithm> = verifiers.iter().map(|it| it as _).collect();
        let lists: Vec<_> = self.revoked.iter().collect();
        // `new` fails if there is no revocation list. `revoked.ok()` below then turns the revocation check off.
        let revoked = RevocationOptionsBuilder::new(&lists)
            .map(|it| it.with_expiration_policy(ExpirationPolicy::Enforce).build());
        let intermediates: Vec<CertificateDer<'_>> = copies[1..].iter().map(|copy| copy.der.clone()).collect();
        // webpki calls this for each path that it has verified. It runs the remaining checks on the originals.
        let check_originals = |path: &webpki::VerifiedPath<'_>| {
            let below = path.intermediate_certificates().map(|it| it.der()).chain([copies[0].der.clone()]);
            let mut originals: Vec<_> =
                below.map(|der| Some(original_of(&copies, signed_part(&der)?)?.original)).collect();
            // Order the path from the peer's own certificate up to the trust anchor.
            originals.rotate_right(1);
            originals.push(self.anchors.iter().position(|it| it == path.anchor()).map(|at| &self.originals[at][..]));
            let parsed = originals.into_iter().map(|der| Some(X509Certificate::from_der(der?).ok()?.1));
            let parsed: Vec<_> = parsed.collect::<Option<_>>().ok_or(Error::BadDer)?;
            // webpki does not check that an issuer has the key usage keyCertSign.
            let may_sign = |it: &X509Certificate<'_>| {
                it.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
            };
            if !parsed[1..parsed.len() - 1].iter().all(may_sign) {
                return Err(Error::EndEntityUsedAsCa);
            }
            // webpki has no error variants for the next two checks. Use similar variants, for which `diagnosis.rs` has
            // the right messages.
            if !purposes::key_usage_allows(side, &parsed[0]) {
                return Err(Error::EmptyEkuExtension);
            }
            if !purposes::meets_policy_constraints(&parsed[..parsed.len() - 1]) {
                return Err(Error::ExtensionValueInvalid);
            }
            // The name constraints of each issuer apply to all certificates below it. `None` (unreadable) fails.
            let allows = |at: usize| {
                parsed[..at].iter().all(|below| allows(&parsed[at], below) == Some(true))
                    && allows_common_names(&parsed[at], at + 1 == parsed.len(), &parsed[0]) == Some(true)
            };
            (1..parsed.len()).all(allows).then_some(()).ok_or(Error::NameConstraintViolation)
        };
        let usage = if side == Side::Client { KeyUsage::client_auth() } else { KeyUsage::server_auth() };
        let end_entity = EndEntityCert::try_from(&copies[0].der)?;
        end_entity
            .verify_for_usage(
                &verifiers,
                &self.anchors,
                &intermediates,
                now,
                usage,
                revoked.ok(),
                Some(&check_originals),
            )
            .map(drop)
    }
}

pub(super) type Algorithms<'a> = &'a [&'static dyn SignatureVerificationAlgorithm];

/// The place of a certificate in its chain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    EndEntity,
    Issuer,
}

/// A certificate without the parts that webpki refuses.
#[derive(Debug)]
struct WebpkiCopy<'a> {
    der: CertificateDer<'static>,
    original: &'a [u8],
}

/// Finds the entry whose copy has the signed part `signed`.
///
/// A peer could send two certificates that differ only in the removed parts, and so have the same copy. Both the
/// signature check and the constraint checks use this lookup, so they always look at the same original.
fn original_of<'a, 'b>(copies: &'a [WebpkiCopy<'b>], signed: &[u8]) -> Option<&'a WebpkiCopy<'b>> {
    copies.iter().find(|copy| signed_part(&copy.der) == Some(signed))
}

/// The `TBSCertificate`: the part of a certificate that its signature covers.
fn signed_part(mut certificate: &[u8]) -> Option<&[u8]> {
    der::split(der::take(&mut certificate, SEQUENCE)?)?.first().copied()
}

impl<'a> WebpkiCopy<'a> {
    /// Re-encodes the certificate with filtered extensions and its old signature. `None` if it cannot be parsed.
    fn of(original: &'a [u8], position: Position) -> Option<WebpkiCopy<'a>> {
        let [signed, algorithm, signature] = der::split(der::take(&mut &*original, SEQUENCE)?)?[..] else {
            return None;
        };
        let mut fields: Vec<Vec<u8>> = Vec::new();
        for field in der::split(der::take(&mut &*signed, SEQUENCE)?)? {
            if fields.is_empty() && field[0] != VERSION && position == Position::EndEntity {
                // A version 1 certificate has no version field. Add the INTEGER 2, which means version 3.
                fields.push(der::encode(VERSION, &[&[0x02, 1, 2]]));
            }
            let Some(mut list) = der::take(&mut &*field, EXTENSIONS) else {
                fields.push(field.to_vec());
                continue;
            };
            let extensions = der::split(der::take(&mut list, SEQUENCE)?)?;
            let kept =
                extensions.into_iter().map(|it| copied_extension(it, position)).collect::<Option<Vec<_>>>()?.concat();
            fields.extend((!kept.is_empty()).then(|| der::encode(EXTENSIONS, &[&der::encode(SEQUENCE, &[&kept])])));
        }
        let signed = der::encode(SEQUENCE, &[&fields.concat()]);
        Some(WebpkiCopy { der: der::encode(SEQUENCE, &[&signed, algorithm, signature]).into(), original })
    }
}

/// A revocation list of version 1 with the version and the list number that webpki requires, and its old signature.
/// `None` for any other list. `openssl ca` writes version 1 unless it is configured to number its lists.
fn as_version_2(mut list: &[u8]) -> Option<Vec<u8>> {
    const VERSION_2: &[u8] = &[0x02, 1, 1];
    const NUMBER_0: &[u8] = &[0xa0, 14, SEQUENCE, 12, SEQUENCE, 10, OID, 3, 0x55, 0x1d, 20, OCTETS, 3, 0x02, 1, 0];
    let [mut signed, algorithm, signature] = der::split(der::take(&mut list, SEQUENCE)?)?[..] else { return None };
    // Version 1 has no version field, and so begins with the signature's algorithm.
    let fields = der::take(&mut signed, SEQUENCE).filter(|it| it.starts_with(&[SEQUENCE]))?;
    Some(der::encode(SEQUENCE, &[&der::encode(SEQUENCE, &[VERSION_2, fields, NUMBER_0]), algorithm, signature]))
}

/// The extension as the copy has it; empty if it is left out.
fn copied_extension(extension: &[u8], position: Position) -> Option<Vec<u8>> {
    const ANY_USAGE: &[u8] = &[OID, 4, 0x55, 0x1d, 37, 0];
    let parts = der::split(der::take(&mut &*extension, SEQUENCE)?)?;
    let (value, head) = parts.split_last()?;
    let items = || der::split(der::take(&mut der::take(&mut &**value, OCTETS)?, SEQUENCE)?);
    let is_left_out = match der::take(&mut &**head.first()?, OID)? {
        // certificatePolicies, policyMappings, policyConstraints, inhibitAnyPolicy
        [0x55, 0x1d, 32 | 33 | 36 | 54] => true,
        // basicConstraints
        [0x55, 0x1d, 19] => position == Position::EndEntity,
        // extKeyUsage
        [0x55, 0x1d, 37] => position == Position::Issuer || items()?.contains(&ANY_USAGE),
        // nameConstraints
        [0x55, 0x1d, 30] => {
            let lists = items()?.into_iter().map(subtrees_for_webpki).collect::<Option<Vec<_>>>()?.concat();
            let value = der::encode(OCTETS, &[&der::encode(SEQUENCE, &[&lists])]);
            return Some(if lists.is_empty() { lists } else { der::encode(SEQUENCE, &[&head.concat(), &value]) });
        }
        _ => false,
    };
    Some(if is_left_out { Vec::new() } else { extension.to_vec() })
}

/// Copies a list of permitted or excluded names, without the kinds of name that [`allows`] checks.
fn subtrees_for_webpki(list: &[u8]) -> Option<Vec<u8>> {
    const MAIL_ADDRESS: u8 = 0x81;
    const URI: u8 = 0x86;
    const DIRECTORY_NAME: u8 = 0xa4;
    let mut subtrees = der::split(der::take(&mut &*list, list[0])?)?;
    subtrees.retain(|subtree| {
        !matches!(der::take(&mut &**subtree, SEQUENCE), Some([MAIL_ADDRESS | URI | DIRECTORY_NAME, ..]))
    });
    Some(if subtrees.is_empty() { Vec::new() } else { der::encode(list[0], &subtrees) })
}

/// Whether the authority's constraints allow the directory names, mail addresses and URIs of a certificate. `None`: it
/// cannot be read.
fn allows(authority: &X509Certificate<'_>, below: &X509Certificate<'_>) -> Option<bool> {
    let Some(constraints) = authority.name_constraints().ok()? else { return Some(true) };
    let mut names =
        below.subject_alternative_name().ok()?.map_or(Vec::new(), |names| names.value.general_names.clone());
    names.extend(below.subject().iter().next().map(|_| GeneralName::DirectoryName(below.subject().clone())));
    for address in below.subject().iter_email() {
        names.push(GeneralName::RFC822Name(address.as_str().ok()?));
    }
    // `subtree_matches` compares a name with each constraint of the same kind, such as mail addresses. The name must
    // match no excluded subtree. If there are permitted subtrees of its kind, it must also match one of those.
    let subtree_matches = |subtrees: &Option<Vec<GeneralSubtree<'_>>>, name: &GeneralName<'_>| -> Vec<bool> {
        subtrees.iter().flatten().filter_map(|subtree| is_within(name, &subtree.base)).collect()
    };
    let is_readable = |name: &GeneralName<'_>| !matches!(name, GeneralName::Invalid(..));
    let (permitted, excluded) = (&constraints.value.permitted_subtrees, &constraints.value.excluded_subtrees);
    let bases = permitted.iter().chain(excluded).flatten().map(|subtree| &subtree.base);
    names.iter().chain(bases).all(is_readable).then(|| {
        names.iter().map(|name| (subtree_matches(permitted, name), subtree_matches(excluded, name))).all(
            |(permitted, excluded)| (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true),
        )
    })
}

/// Checks the common names (CN) in the peer's certificate `end_entity` against the hosts that `authority` may sign for.
///
/// Host name verification falls back to the CN if a certificate lists no host in its subject alternative names (SAN).
/// Without this check, a CA that is limited to `example.com` could issue a usable `CN=other.org`.
///
/// - Under an intermediate CA, a CN that is an IP address is checked unless the SAN has an address. Any other CN is
///   checked unless the SAN has a DNS name.
/// - Under a CA from the trust store (`is_trust_anchor`), Java ignores constraints, so this check is more lenient. A CN
///   is checked only if the SAN has no host at all, and the CN contains `.`, `:` or `*`. A user name like `CN=alice`
///   passes.
fn allows_common_names(
    authority: &X509Certificate<'_>,
    is_trust_anchor: bool,
    end_entity: &X509Certificate<'_>,
) -> Option<bool> {
    let Some(constraints) = authority.name_constraints().ok()? else { return Some(true) };
    let names = end_entity.subject_alternative_name().ok()?.map_or(&[][..], |names| &names.value.general_names);
    let has_name = names.iter().any(|name| matches!(name, GeneralName::DNSName(_)));
    let has_address = names.iter().any(|name| matches!(name, GeneralName::IPAddress(_)));
    let is_constrained = |host: &&str| match is_trust_anchor {
        true => !has_name && !has_address && host.contains(['.', ':', '*']),
        false if host.parse::<IpAddr>().is_ok() => !has_address,
        false => !has_name,
    };
    let subtree_matches = |subtrees: &Option<Vec<GeneralSubtree<'_>>>, host: &str| -> Vec<bool> {
        subtrees.iter().flatten().filter_map(|subtree| is_host_within(host, &subtree.base)).collect()
    };
    let subject = java_name(end_entity.subject()).to_lowercase();
    let could_be_host = |name: &&str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_*:".contains(&byte));
    Some(
        subject
            .split(',')
            .filter_map(|part| part.strip_prefix("cn="))
            .filter(could_be_host)
            .filter(is_constrained)
            .all(|host| {
                let permitted = subtree_matches(&constraints.value.permitted_subtrees, host);
                (permitted.is_empty() || permitted.contains(&true))
                    && !subtree_matches(&constraints.value.excluded_subtrees, host).contains(&true)
            }),
    )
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
            // The suffix must start at a label boundary: `example.com` does not cover `badexample.com`.
            let ends_at_label =
                |rest: &str| base.is_empty() || base.starts_with('.') || rest.is_empty() || rest.ends_with('.');
            Some(host.strip_suffix(&base).is_some_and(ends_at_label))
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

/// Whether `name` is in the subtree `base`. `None` if their kinds differ, or if this function does not check that kind.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    let folded = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
    let host_matches = |host: &str, base: &str| host == base || base.starts_with('.') && host.ends_with(base);
    match (name, base) {
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => {
            // The text form starts with the most specific component, so `cn=a,o=x` is within its suffix `o=x`. The
            // comma before the suffix must be a separator, and not an escaped comma inside a value.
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
            Some(name == base || host_matches(host, &base))
        }
        (GeneralName::URI(name), GeneralName::URI(base)) => {
            let authority =
                name.split_once("://").and_then(|it| it.1.split(['/', '?', '#']).next()).unwrap_or_default();
            Some(host_matches(&folded(authority.rsplit('@').next()?.split(':').next()?), &folded(base)))
        }
        _ => None,
    }
}

/// Verifies a signature over the original certificate when webpki asks about the copy.
#[derive(Debug)]
struct OriginalVerifier<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    copies: &'a [WebpkiCopy<'a>],
    old_lists: &'a [(Vec<u8>, Vec<u8>)],
    /// The number of signatures verified for this chain so far, by all verifiers together.
    signature_count: &'a AtomicUsize,
}

impl SignatureVerificationAlgorithm for OriginalVerifier<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        if self.signature_count.fetch_add(1, Relaxed) >= SIGNATURES_MAX {
            return Err(InvalidSignature);
        }
        // If `message` is not one of the copies, it is a revocation list.
        let list = self.old_lists.iter().find(|(copy, _)| copy == message).map_or(message, |(_, original)| original);
        let signed = original_of(self.copies, message).map_or(Some(list), |copy| signed_part(copy.original));
        self.inner.verify_signature(key, signed.ok_or(InvalidSignature)?, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
