//! What ACLs allow a session to do.

use ringkeeper_client::Client;
use ringkeeper_history::undo::Rights;
use ringkeeper_state::tree::acl::{permits, redact};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_wire::base::{Acl, Id};

use crate::error::Outcome;

/// The identities of the session. `whoAmI` returns digest users without their password hashes, so those are `x`, as in
/// an ACL that hides them.
pub(crate) fn identities(client: &Client) -> Outcome<Vec<Id>> {
    let redacted = |id: Id| if id.scheme == "digest" { Id::new("digest", &format!("{}:x", id.id)) } else { id };
    Ok(client.who_am_i().wait()?.into_iter().map(redacted).collect())
}

/// Calls `plan` with the rights of the client's session. Digest users are compared by their names. If the password is
/// in fact another one, the server refuses a write later.
pub(crate) fn with_rights<T>(client: &Client, plan: impl FnOnce(&Rights<'_>) -> T) -> Outcome<T> {
    let ids = identities(client)?;
    let rules = AuthRules { x509_enabled: true, sasl_enabled: true, ..AuthRules::default() };
    let may = |list: &[Acl], permission| permits(&redact(list), &ids, permission, &rules);
    Ok(plan(&Rights { ids: &ids, may: &may }))
}
