//! The facts of a certificate: its subject as Java writes it, its other names, and its validity.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ringkeeper_wire::base::acl_names::ALTERNATIVE_NAME;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use super::der;

/// The names and the validity of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Facts {
    /// The subject in the format of Java's `X500Principal.getName`.
    pub subject: String,
    /// The holder's `x509` identity, on every port and in every record. It is the subject (parity A-41), or the
    /// alternative names if that is empty. `None`: nothing distinguishes the holder from others.
    pub identity: Option<String>,
    /// Host names and addresses.
    pub hosts: Vec<String>,
    /// The first and the last second of its validity, since 1970.
    pub valid: (i64, i64),
    /// The end of the validity, as text for people.
    pub until: String,
}

impl Facts {
    /// `None` if the bytes are not a certificate.
    pub fn of(certificate: &[u8]) -> Option<Facts> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        let validity = certificate.validity();
        Some(Facts {
            subject: java_name(certificate.subject()),
            identity: identity(&certificate),
            hosts: hosts(&certificate),
            valid: (validity.not_before.timestamp(), validity.not_after.timestamp()),
            until: validity.not_after.to_string(),
        })
    }

    /// Whether the certificate names this address, as ZooKeeper's own verifier compares them (parity TL-40).
    pub fn names(&self, address: IpAddr) -> bool {
        let text = address.to_canonical().to_string();
        self.any_name(|name| name == text)
    }

    /// Whether the certificate is for this host name, ignoring case. The first `*` in a certificate's name matches any
    /// text without a dot.
    pub fn names_host(&self, host: &str) -> bool {
        let host = host.to_lowercase();
        self.any_name(|name| {
            let name = name.to_lowercase();
            match name.split_once('*') {
                None => name == host,
                Some((before, after)) => host
                    .strip_prefix(before)
                    .and_then(|rest| rest.strip_suffix(after))
                    .is_some_and(|covered| !covered.contains('.')),
            }
        })
    }

    /// Tests the subject alternative names, or the common name if there are none.
    fn any_name(&self, is_match: impl Fn(&str) -> bool) -> bool {
        if !self.hosts.is_empty() {
            return self.hosts.iter().any(|name| is_match(name));
        }
        self.subject.split(',').any(|part| part.strip_prefix("CN=").is_some_and(&is_match))
    }
}

pub(super) fn issuer(certificate: &[u8]) -> Option<String> {
    Some(java_name(X509Certificate::from_der(certificate).ok()?.1.issuer()))
}

/// Subject and issuer, for messages. The length is limited because the peer may be unauthenticated.
pub(super) fn label(certificate: &[u8]) -> String {
    match Facts::of(certificate).zip(issuer(certificate)) {
        Some((facts, issuer)) => format!("{:.200}, issued by {issuer:.200}", facts.subject),
        None => "unreadable".to_owned(),
    }
}

fn identity(certificate: &X509Certificate<'_>) -> Option<String> {
    if certificate.subject().iter_attributes().any(|it| !it.as_slice().trim_ascii().is_empty()) {
        return Some(java_name(certificate.subject()));
    }
    alternative_identity(&certificate.subject_alternative_name().ok()??.value.general_names)
}

/// Writes alternative names as a distinguished name, because Apache accepts nothing else in an ACL. No subject has the
/// same text, because [`java_attribute`] writes the value of a numbered attribute in hexadecimal.
fn alternative_identity(names: &[GeneralName<'_>]) -> Option<String> {
    // SPIFFE identifies a workload by its URI alone. Its host names may differ between instances.
    let is_uri = |name: &GeneralName<'_>| matches!(name, GeneralName::URI(_));
    let has_uri = names.iter().any(is_uri);
    let attribute = |name: &GeneralName<'_>| {
        let (kind, value) = match name {
            GeneralName::URI(uri) => ("URI", (*uri).to_owned()),
            GeneralName::RFC822Name(address) => ("email", (*address).to_owned()),
            GeneralName::DNSName(_) => ("DNS", host(name)?),
            GeneralName::IPAddress(_) => ("IP", host(name)?),
            // Two certificates might differ only in this name.
            _ => return None,
        };
        (!value.is_empty()).then(|| format!("{ALTERNATIVE_NAME}={kind}:{}", escaped(&value)))
    };
    let attributes =
        names.iter().filter(|it| !has_uri || is_uri(it)).map(attribute).collect::<Option<BTreeSet<_>>>()?;
    (!attributes.is_empty()).then(|| Vec::from_iter(attributes).join(","))
}

fn hosts(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    names.value.general_names.iter().filter_map(host).collect()
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let ip = <[u8; 4]>::try_from(*bytes)
                .map(IpAddr::from)
                .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            ip.ok().map(|ip| ip.to_canonical().to_string())
        }
        _ => None,
    }
}

/// The attributes that have a name; Java writes the others as numbers, and their values as bytes.
const ATTRIBUTE_NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// Formats a distinguished name as Java does (RFC 2253), with the last component first: `CN=a,O=x`.
pub(super) fn java_name(name: &X509Name<'_>) -> String {
    let part = |attributes: Vec<String>| attributes.join("+");
    let mut parts: Vec<String> = name.iter().map(|rdn| part(rdn.iter().map(java_attribute).collect())).collect();
    parts.reverse();
    parts.join(",")
}

fn java_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    // The string types that Java takes for text: UTF-8, Printable, Teletex, IA5, General, BMP.
    const STRING_TAGS: [u32; 6] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1e];
    let kind = attribute.attr_type().to_id_string();
    let (tag, value) = (attribute.attr_value().tag().0, attribute.as_slice());
    let named = ATTRIBUTE_NAMES.iter().find(|(number, _)| *number == kind);
    // Java replaces bytes that are not UTF-8, which gives different subjects one name. Here they stay hexadecimal.
    match named.filter(|_| STRING_TAGS.contains(&tag)).zip(str::from_utf8(value).ok()) {
        Some(((_, name), text)) => format!("{name}={}", escaped(text)),
        None => {
            format!("{}=#{}", named.map_or(&*kind, |(_, name)| name), hex::encode(der::encode(tag as u8, &[value])))
        }
    }
}

/// Escapes an attribute value as in RFC 2253: special characters, and spaces at either end.
fn escaped(value: &str) -> String {
    let is_space = |c: char| c == ' ' || c == '\r';
    let inner = value.trim_matches(is_space);
    let from = value.find(inner).unwrap_or(0);
    let mut text = String::new();
    for (at, c) in value.char_indices() {
        let is_outer_space = at < from || at >= from + inner.len();
        if c == '\0' {
            text.push_str("\\00");
            continue;
        }
        if is_outer_space || ",=+<>#;\"\\".contains(c) {
            text.push('\\');
        }
        text.push(c);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A subject with one attribute, as bytes: its kind's number, the kind of text, the text.
    fn subject(kind: &[u8], tag: u8, value: &[u8]) -> Vec<u8> {
        let attribute = der::encode(der::SEQUENCE, &[&der::encode(0x06, &[kind]), &der::encode(tag, &[value])]);
        der::encode(der::SEQUENCE, &[&der::encode(0x31, &[&attribute])])
    }

    /// Java 17 prints these names for the same bytes.
    #[test]
    fn names_are_written_as_java_does() {
        const CN: &[u8] = &[0x55, 4, 3];
        const EMAIL: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
        for (kind, tag, value, expected) in [
            (CN, 0x13, &b"a"[..], "CN=a"),
            (CN, 0x0c, b"a=b;c<d>e#f\\g\"h,i+j", "CN=a\\=b\\;c\\<d\\>e\\#f\\\\g\\\"h\\,i\\+j"),
            (CN, 0x13, b" lead", "CN=\\ lead"),
            (CN, 0x0c, b" l ", "CN=\\ l\\ "),
            (CN, 0x0c, b"a\0", "CN=a\\00"),
            (CN, 0x0c, "José 中".as_bytes(), "CN=José 中"),
            (CN, 0x12, b"12", "CN=#12023132"),
            (EMAIL, 0x16, b"a@b.c", "1.2.840.113549.1.9.1=#16056140622e63"),
            (&[0x55, 4, 5], 0x13, b"12", "2.5.4.5=#13023132"),
            (CN, 0x13, b"", "CN="),
        ] {
            let bytes = subject(kind, tag, value);
            assert_eq!(java_name(&X509Name::from_der(&bytes).unwrap().1), expected);
        }
    }

    #[test]
    fn subjects_that_are_not_utf8_stay_apart() {
        let name = |latin1: &[u8]| java_name(&X509Name::from_der(&subject(&[0x55, 4, 3], 0x14, latin1)).unwrap().1);
        assert_eq!([name(b"J\xf6rg"), name(b"J\xfcrg")], ["CN=#14044af67267", "CN=#14044afc7267"]);
    }

    #[test]
    fn alternative_names_identify_their_holder_or_nobody() {
        use GeneralName::{DNSName, IPAddress, Invalid, RFC822Name, URI};
        let unknown = Invalid(x509_parser::asn1_rs::Tag(9), b"x");
        for (names, expected) in [
            (vec![DNSName("a"), URI("spiffe://x/a"), unknown.clone()], Some("2.5.29.17=URI:spiffe://x/a")),
            (vec![URI("b"), URI("a,CN=b")], Some(r"2.5.29.17=URI:a\,CN\=b,2.5.29.17=URI:b")),
            (vec![IPAddress(&[10, 0, 0, 1]), DNSName("a")], Some("2.5.29.17=DNS:a,2.5.29.17=IP:10.0.0.1")),
            (vec![RFC822Name("a@b")], Some("2.5.29.17=email:a@b")),
            (vec![DNSName("a"), unknown], None),
            (vec![URI("")], None),
            (vec![], None),
        ] {
            assert_eq!(alternative_identity(&names).as_deref(), expected);
            assert!(expected.is_none_or(ringkeeper_wire::base::acl_names::is_x509_name));
        }
    }

    fn facts(subject: &str, hosts: &[&str]) -> Facts {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        Facts { subject: subject.to_owned(), identity: None, hosts, valid: (0, 0), until: String::new() }
    }

    #[test]
    fn an_address_is_named_by_the_other_names_or_else_by_the_common_name() {
        let address: IpAddr = "10.0.0.7".parse().unwrap();
        assert!(facts("CN=x", &["a.b", "10.0.0.7"]).names(address));
        assert!(facts("CN=x", &["10.0.0.7"]).names("::ffff:10.0.0.7".parse().unwrap()));
        assert!(!facts("CN=10.0.0.7", &["a.b"]).names(address));
        assert!(facts("CN=10.0.0.7,O=x", &[]).names(address));
        assert!(!facts("CN=x", &[]).names(address));
    }

    #[test]
    fn a_star_stands_for_one_part_of_a_host_name() {
        for (name, host, expected) in [
            ("zk1.example.com", "ZK1.example.com", true),
            ("zk1.example.com", "zk2.example.com", false),
            ("*.example.com", "zk1.example.com", true),
            ("zk*.example.com", "zk1.example.com", true),
            ("*.example.com", "a.zk1.example.com", false),
            ("*.example.com", "example.com", false),
            ("zk*1", "zk1", true),
            ("zk1*1", "zk1", false),
            ("*.*.com", "a.b.com", false),
        ] {
            let by_name = Facts { hosts: vec![name.to_owned()], ..facts("CN=other", &[]) };
            assert_eq!(by_name.names_host(host), expected, "{name} {host}");
            assert_eq!(facts(&format!("CN={name},O=x"), &[]).names_host(host), expected, "{name} {host}");
        }
    }
}
