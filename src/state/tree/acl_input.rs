//! The rules for an ACL that a person gives to the shell or the console, or leaves out.
//!
//! No error here quotes an id, because that may be a password.

use base64::prelude::{BASE64_STANDARD, Engine};
use ringkeeper_wire::base::{Acl, Id, Perms};

/// The lengths of the hashes of all `DigestAlg`s.
const HASH_BYTES: [usize; 5] = [20, 28, 32, 48, 64];

/// The scheme, the id and the letters of `SCHEME:ID:PERMS`. Only the id may contain colons.
pub fn parts(entry: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = entry.split_once(':')?;
    rest.rsplit_once(':').map(|(id, letters)| (scheme, id, letters))
}

/// Parses `SCHEME:ID:PERMS`. An entry that is to be written must also pass [`check`].
pub fn parse(entry: &str) -> Result<Acl, &'static str> {
    let (scheme, id, letters) = parts(entry).ok_or("write SCHEME:ID:PERMS, such as world:anyone:r")?;
    let perms = letters.chars().try_fold(0, |all, letter| Some(all | Perms::of_letter(letter)?));
    let perms = perms.ok_or("the permissions are letters of cdrwa")?;
    // zkCli.sh separates entries with commas. Only an X.509 name may contain them.
    if id.contains(',') && scheme != "x509" {
        return Err("write each entry as an argument of its own");
    }
    // Servers ignore the id of `auth`, and users of zkCli.sh often write their password there.
    Ok(Acl { perms, id: Id::new(scheme, if scheme == "auth" { "" } else { id }) })
}

/// Refuses an entry that a server would store, although no login can ever match it.
pub fn check(entry: &Acl) -> Result<(), &'static str> {
    // A generated password of hexadecimal digits is valid Base64 too.
    let text = entry.id.id.split_once(':').map(|(_, it)| it).filter(|it| !it.bytes().all(|it| it.is_ascii_hexdigit()));
    let hash = || BASE64_STANDARD.decode(text?).ok();
    if entry.id.scheme == "digest" && !hash().is_some_and(|it| HASH_BYTES.contains(&it.len())) {
        return Err(
            "the id of a digest entry must be USER:HASH, and not USER:PASSWORD; log in as that user and choose the scheme `auth`",
        );
    }
    Ok(())
}

/// Whether some clients may not read a znode with this ACL. An empty list stands for an unknown ACL.
pub fn restricts_reading(acl: &[Acl]) -> bool {
    !acl.is_empty() && !acl.iter().any(|it| it.id.scheme == "world" && it.perms & Perms::READ != 0)
}

/// Whether the ACL hides password hashes. For a client without the ADMIN permission, a server replaces them with `x`.
/// No password would match a copy of such an entry.
pub fn is_incomplete(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::auth::{DigestAlg, digest_id};

    fn checked(entry: &str) -> Result<String, &'static str> {
        parse(entry).and_then(|it| check(&it).map(|()| it.to_string()))
    }

    #[test]
    fn a_digest_entry_needs_a_hash() {
        for name in ["SHA1", "SHA-224", "SHA-256", "SHA-384", "SHA-512", "SHA3-256"] {
            let entry = format!("digest:{}:r", digest_id(DigestAlg::from_name(name).unwrap(), b"app:word"));
            assert_eq!(checked(&entry), Ok(entry));
        }
        // The last passwords are valid Base64, as generated passwords often are.
        for id in [
            "app:word",
            "app",
            "app:",
            "app:x",
            &format!("app:{}", "g".repeat(32)),
            &format!("app:{}", "0f".repeat(32)),
        ] {
            assert!(checked(&format!("digest:{id}:cdrwa")).unwrap_err().contains("USER:HASH"), "{id}");
        }
    }

    #[test]
    fn a_password_in_an_auth_entry_is_dropped() {
        assert_eq!(checked("auth:app:word:cdrwa").unwrap(), "auth::cdrwa");
    }
}
