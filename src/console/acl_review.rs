//! Finds the mistakes in a new ACL that the server would accept, or would refuse without saying why.

use ringkeeper_http::Failure;
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{acl, acl_input};
use ringkeeper_wire::base::{Acl, Id, Perms};

use super::bad_request;

/// Returns the permissions that the author, who has `ids`, would need to repair the znode and would not have.
/// `present` is the ACL that `new` replaces.
pub(super) fn lost_permissions(
    new: &[Acl],
    present: &[Acl],
    ids: &[Id],
    rules: &AuthRules,
) -> Result<Vec<&'static str>, Failure> {
    let is_new = |entry: &&Acl| present.iter().all(|it| it.id != entry.id);
    new.iter().filter(is_new).try_for_each(acl_input::check).map_err(bad_request)?;
    let logins = Vec::from_iter(ids.iter().filter(|id| rules.proves(&id.scheme)));
    let (for_author, mut stored): (Vec<_>, Vec<_>) = new.iter().cloned().partition(|it| it.id.scheme == "auth");
    if let Some(perms) = for_author.iter().map(|it| it.perms).reduce(|all, it| all | it) {
        if logins.is_empty() {
            return Err(bad_request("this ACL names your login, and you have none: log in first"));
        }
        stored.extend(logins.into_iter().map(|id| Acl { perms, id: id.clone() }));
    }
    let needed = [(Perms::READ, "read"), (Perms::ADMIN, "admin")];
    Ok(needed.into_iter().filter(|(it, _)| !acl::permits(&stored, ids, *it, rules)).map(|(_, name)| name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALICE: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";

    fn lost(entries: &[(&str, &str, i32)], login: Option<&str>) -> Result<Vec<&'static str>, String> {
        let new =
            Vec::from_iter(entries.iter().map(|(scheme, id, perms)| Acl { perms: *perms, id: Id::new(scheme, id) }));
        let ids = Vec::from_iter(login.map(|it| Id::new("digest", it)).into_iter().chain([Id::new("ip", "10.0.0.1")]));
        lost_permissions(&new, &[], &ids, &AuthRules::default()).map_err(|it| it.error)
    }

    #[test]
    fn an_author_learns_what_the_acl_takes_away() {
        assert_eq!(lost(&[("digest", ALICE, Perms::ALL)], None).unwrap(), ["read", "admin"]);
        assert_eq!(lost(&[("auth", "", Perms::READ)], Some(ALICE)).unwrap(), ["admin"]);
        for entry in [("digest", ALICE, Perms::ALL), ("auth", "", Perms::ALL), ("ip", "10.0.0.0/8", Perms::ALL)] {
            assert_eq!(lost(&[entry], Some(ALICE)), Ok(Vec::new()));
        }
    }

    #[test]
    fn a_password_and_a_missing_login_are_refused() {
        let why = lost(&[("digest", "alice:her-password", Perms::ALL)], Some(ALICE)).unwrap_err();
        assert!(why.contains("USER:HASH") && !why.contains("her-password"));
        assert!(lost(&[("auth", "", Perms::ALL)], None).unwrap_err().contains("log in first"));
    }
}
