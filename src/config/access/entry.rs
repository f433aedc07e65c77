//! Parses and validates one entry of an access rule: `SCHEME:ID:PERMISSIONS`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringkeeper_state::tree::auth::{DigestAlg, digest_id};
use ringkeeper_wire::base::acl_names::is_sasl_name;
use ringkeeper_wire::base::{Acl, Id, Perms, saved};

use super::document::{Fault, redacted_name};
use super::subject;

const SCHEMES: [&str; 5] = ["world", "ip", "digest", "sasl", "x509"];

/// The size of the hashes of one digest algorithm.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct HashSize {
    bytes: usize,
}

impl HashSize {
    pub(super) fn of(algorithm: DigestAlg) -> HashSize {
        HashSize::of_hash(digest_id(algorithm, b"").trim_start_matches(':')).expect("every algorithm's size is listed")
    }

    /// The size of a Base64 hash. `None` if no supported algorithm produces that size.
    pub(super) fn of_hash(hash: &str) -> Option<HashSize> {
        let bytes = STANDARD.decode(hash).ok()?.len();
        [20, 28, 32, 48, 64].contains(&bytes).then_some(HashSize { bytes })
    }

    pub(super) fn check(self, hash: &str) -> Result<(), Fault> {
        match HashSize::of_hash(hash) {
            Some(found) if found == self => Ok(()),
            Some(HashSize { bytes }) => Err(Fault(
                format!("has a hash of {bytes} bytes, but DigestAuthenticationProvider.digestAlg makes {}", self.bytes),
                "make a new hash with `ringkeeper access add-user FILE NAME --config ZOO_CFG`",
            )),
            None => Err(Fault::new(
                "has no valid hash",
                "write only the Base64 hash, as in a digest ACL, or run `ringkeeper access add-user FILE NAME`",
            )),
        }
    }
}

pub(super) struct EntryReader<'a> {
    pub users: Option<&'a BTreeMap<String, String>>,
    pub hash_size: HashSize,
}

impl EntryReader<'_> {
    /// Parses an entry into an ACL with the id that a matching client has. The caller prefixes errors with "entry N of
    /// PATH".
    pub(super) fn read(&self, text: &str) -> Result<Acl, Fault> {
        if !is_all_visible(text) {
            let remedy = "type it again, and save the file as UTF-8";
            return Err(Fault::new("has an invisible or undecodable character", remedy));
        }
        let parts = text.trim().split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
        let Some((scheme, (id, letters))) = parts else {
            return Err(Fault::new("is not SCHEME:ID:PERMISSIONS", r#"write a string such as "sasl:hbase:cdrwa""#));
        };
        if has_second_entry(id) {
            return Err(Fault::new("has several entries in one string", "put each entry into its own quotes"));
        }
        let perms = letters.chars().try_fold(0, |all, letter| Some(all | Perms::of_letter(letter)?));
        let perms = perms.filter(|it| *it != 0).ok_or_else(|| {
            let remedy = "end it with a colon and some of the letters cdrwa; an empty list allows nothing";
            Fault::new("has invalid permissions", remedy)
        })?;
        Ok(Acl { perms, id: Id::new(scheme, &self.id(scheme, id)?) })
    }

    fn id(&self, scheme: &str, id: &str) -> Result<String, Fault> {
        let (is_valid, problem, remedy) = match scheme {
            "digest" => return self.digest_id(id),
            "x509" => return subject::canonical_name(id),
            "world" => (id == "anyone", "has an invalid id", "write world:anyone"),
            "ip" => (is_network(id), "has an invalid network", "write it like 10.1.2.3, 10.1.0.0/16 or fd00::/8"),
            "sasl" => (
                !id.is_empty() && id.trim() == id && !id.contains(':') && is_sasl_name(id),
                "has an invalid SASL name",
                "write the user's name without a password or surrounding spaces",
            ),
            _ => (false, "has an unknown scheme", "begin it with world, ip, digest, sasl or x509"),
        };
        if is_valid { Ok(id.to_owned()) } else { Err(Fault::new(problem, remedy)) }
    }

    fn digest_id(&self, id: &str) -> Result<String, Fault> {
        if let Some((name, hash)) = id.split_once(':') {
            super::check_user_name(name).map_err(|remedy| Fault::new("has an invalid user name", remedy))?;
            return self.hash_size.check(hash).map(|()| id.to_owned());
        }
        let hash = self.users.and_then(|users| users.get(id)).ok_or_else(|| {
            let remedy = "run `ringkeeper access add-user FILE NAME`, or write digest:NAME:HASH:PERMISSIONS";
            Fault(format!("names the digest user {}, who is not in [users]", redacted_name(id)), remedy)
        })?;
        Ok(format!("{id}:{hash}"))
    }
}

/// Detects several entries in one string, as zkCli allows: `sasl:a:r,sasl:b:r`. Without this check, `a:r,sasl:b` would
/// be taken as the id.
fn has_second_entry(id: &str) -> bool {
    let begins_entry = |part: &str| part.split_once(':').is_some_and(|(scheme, _)| SCHEMES.contains(&scheme));
    id.split([',', ';', ' ']).skip(1).any(begins_entry)
}

fn is_network(text: &str) -> bool {
    let (address, bits) = text.split_once('/').unwrap_or((text, "0"));
    let width = match address.parse() {
        Ok(IpAddr::V4(_)) => 32,
        // Reject forms such as `::ffff:10.0.0.1`, which could never match. The server identifies an IPv4 client by its
        // IPv4 address, and does not parse dots in an IPv6 address.
        Ok(IpAddr::V6(ip)) if ip.to_ipv4_mapped().is_none() && !address.contains('.') => 128,
        _ => return false,
    };
    bits.parse::<u8>().is_ok_and(|bits| bits <= width)
}

/// Whether the text lacks the invisible characters that copying from a web page or a wrong encoding leaves behind.
pub(super) fn is_all_visible(text: &str) -> bool {
    let is_invisible = |it| {
        "\u{a0}\u{ad}\u{200b}\u{200e}\u{200f}\u{feff}".contains(it)
            || matches!(it, '\u{2028}'..='\u{202f}' | '\u{2060}'..='\u{2069}')
    };
    !text.contains(|it: char| it.is_control() || it == saved::NO_TEXT || is_invisible(it))
}
