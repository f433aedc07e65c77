//! Decides whether a znode without a given ACL would be more open than its place in the tree, for `cp`, `mv`, `sync`,
//! `create -p` and `touch -p`. ACLs are not inherited, so such a znode is open to all, whatever its parent allows.

use ringkeeper_client::{Client, Error};
use ringkeeper_history::undo::{has_other_readers, upwards};
use ringkeeper_wire::base::{Acl, ErrorCode, OPEN_ACL};

use crate::error::{Explain, Outcome};

/// Whether some clients may not read a znode with this ACL. An empty list stands for an unknown ACL.
pub(super) fn restricts_reading(acl: &[Acl]) -> bool {
    !acl.is_empty() && has_other_readers(&OPEN_ACL, acl)
}

/// Whether the ACL hides password hashes. For a client without the ADMIN permission, a server replaces them with `x`.
/// No password would match a copy of such an entry.
pub(super) fn is_incomplete(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x"))
}

pub(super) struct Ancestor<'a> {
    pub path: &'a str,
    /// `None` if this user may not read it.
    pub acl: Option<Vec<Acl>>,
}

/// The nearest existing znode above `path`.
pub(super) fn nearest_ancestor<'a>(client: &Client, path: &'a str) -> Outcome<Option<Ancestor<'a>>> {
    for path in upwards(path).skip(1) {
        match client.acl(path).found() {
            Ok(None) => {}
            Ok(Some((acl, _))) => return Ok(Some(Ancestor { path, acl: Some(acl) })),
            Err(Error::Refused(ErrorCode::NoAuth)) => return Ok(Some(Ancestor { path, acl: None })),
            Err(error) => return Err(error).about(path),
        }
    }
    Ok(None)
}
