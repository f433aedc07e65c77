//! Checks the key usage and the certificate policies of a verified chain, as Java does. webpki checks neither.

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, PolicyInformation};
use x509_parser::prelude::FromDer;

use super::settings::Side;

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

fn extensions<'a, 'b>(certificate: &'a X509Certificate<'b>) -> impl Iterator<Item = &'a ParsedExtension<'b>> {
    certificate.extensions().iter().map(|it| it.parsed_extension())
}

/// Whether the certificate may be used on this side of a handshake. Every supported key exchange needs the key usage
/// digitalSignature (RFC 5280, 4.2.1.3).
pub(super) fn key_usage_allows(side: Side, certificate: &X509Certificate<'_>) -> bool {
    extensions(certificate).all(|extension| match extension {
        ParsedExtension::KeyUsage(usage) => usage.digital_signature(),
        ParsedExtension::NSCertType(kinds) if side == Side::Client => kinds.ssl_client(),
        ParsedExtension::NSCertType(kinds) => kinds.ssl_server(),
        _ => true,
    })
}

/// Whether the certificate has an extended key usage, which lacks the one for this side.
pub(super) fn lacks_extended_usage(side: Side, certificate: &[u8]) -> bool {
    let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
    extensions(&certificate).any(|extension| match extension {
        ParsedExtension::ExtendedKeyUsage(usage) if side == Side::Client => !usage.client_auth,
        ParsedExtension::ExtendedKeyUsage(usage) => !usage.server_auth,
        _ => false,
    })
}

/// Whether the chain meets its policy constraints. `path` starts with the peer's certificate, and continues with its
/// issuers. It excludes the CA from the trust store.
///
/// A *policy* is an object id by which a CA labels the rules under which it has issued a certificate. `anyPolicy` is a
/// wildcard. Policies normally do not matter, but a certificate can require one (`requireExplicitPolicy`). All
/// certificates in `path` must then have a policy in common.
///
/// RFC 5280, 6.1 also lets a CA declare two policies equivalent, which is called a *mapping*. This check is stricter: a
/// mapped policy never counts as the common one.
pub(super) fn meets_policy_constraints(path: &[X509Certificate<'_>]) -> bool {
    // A certificate's height is its index in `path`. Below `any_policy_min_height`, anyPolicy is not a wildcard.
    let (mut is_required, mut mapped_policies, mut any_policy_min_height) = (false, Vec::new(), 0);
    let mut policies_by_height: Vec<&[PolicyInformation<'_>]> = vec![&[]; path.len()];
    for (height, certificate) in path.iter().enumerate() {
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(list) => {
                    // Java rejects policy qualifiers in a critical extension.
                    if extension.critical && list.iter().any(|it| it.policy_qualifiers.is_some()) {
                        return false;
                    }
                    policies_by_height[height] = list;
                }
                ParsedExtension::PolicyConstraints(it) => {
                    // The requirement applies only if at least `skipped` certificates are below this certificate.
                    is_required |= it.require_explicit_policy.is_some_and(|skipped| skipped as usize <= height);
                }
                ParsedExtension::InhibitAnyPolicy(it) => {
                    // This CA allows the wildcard only in the next `skip_certs` certificates below it.
                    any_policy_min_height = any_policy_min_height.max(height.saturating_sub(it.skip_certs as usize))
                }
                ParsedExtension::PolicyMappings(it) => {
                    mapped_policies.extend(it.mappings.iter().map(|it| it.issuer_domain_policy.as_bytes()))
                }
                ParsedExtension::ParseError { .. } if extension.critical => return false,
                _ => {}
            }
        }
    }
    let has_policy = |height: usize, policy: &[u8]| {
        policies_by_height[height]
            .iter()
            .map(|it| it.policy_id.as_bytes())
            .any(|id| if id == ANY_POLICY { height >= any_policy_min_height } else { id == policy })
    };
    let mut candidates = policies_by_height
        .iter()
        .copied()
        .flatten()
        .map(|it| it.policy_id.as_bytes())
        .filter(|id| !mapped_policies.contains(id));
    // RFC 5280 forbids a mapping from anyPolicy.
    !mapped_policies.contains(&ANY_POLICY)
        && (!is_required || candidates.any(|policy| (0..path.len()).all(|height| has_policy(height, policy))))
}
