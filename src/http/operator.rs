//! Who may send a request that the client port does not offer, such as a snapshot, a restore or a handover.
//!
//! Such a caller is an *operator*: the super user, or a local program that has the [admin key](admin_key). No ACL makes
//! a caller an operator, because any client can add itself to an open ACL, and no ACL covers other znodes. Only
//! `ringkeeper.adminOpenToWorld` brings back Apache's rule (parity AD-12 to AD-14).

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use axum::http::request::Parts;
use ringkeeper_state::access::Action;
use ringkeeper_state::tree::acl::{SUPER, permits};
use ringkeeper_sys::admin_key;
use ringkeeper_sys::layout::OURS;
use ringkeeper_wire::base::Perms;
use subtle::ConstantTimeEq;

use super::access::{ALL_ACTIONS, CallerAccess, Recording};
use super::{Caller, Control, Failure};
use crate::forbidden;

pub(crate) struct AdminKey {
    pub file: PathBuf,
    value: String,
}

impl AdminKey {
    /// Without a key, the server still serves the super user.
    pub(crate) fn create(data_dir: &Path, port: SocketAddr) -> Option<AdminKey> {
        let file = std::path::absolute(data_dir.join(OURS).join(admin_key::FILE)).ok()?;
        let value = admin_key::create(&file, port).inspect_err(|error| {
            tracing::warn!(
                code = "RK5004",
                "cannot write {}: {error}. Until the next start, local commands need the super user's login",
                file.display()
            );
        });
        Some(AdminKey { value: value.ok()?, file })
    }
}

impl Control {
    pub(crate) fn has_admin_key(&self, request: &Parts) -> bool {
        let (Some(key), Some(given)) = (&*self.admin_key, request.headers.get(admin_key::HEADER)) else { return false };
        Caller::of(request).is_local && key.value.as_bytes().ct_eq(given.as_bytes()).into()
    }

    /// The access of an operator, which nothing restricts. `None` for any other caller.
    pub(crate) fn unrestricted_access(&self, request: &Parts) -> Option<CallerAccess> {
        let is_super = || self.identify(request).is_ok_and(|ids| ids.iter().any(|id| id.scheme == SUPER));
        (self.has_admin_key(request) || is_super()).then(CallerAccess::unrestricted)
    }

    /// Fails unless the caller is an operator.
    ///
    /// `actions_everywhere` and `recording` matter only under Apache's rule. The access rules must then allow these
    /// actions in every subtree. For example, a snapshot needs `Read`.
    pub(crate) async fn require_operator(
        &self,
        request: &Parts,
        actions_everywhere: &[Action],
        recording: Recording,
    ) -> Result<CallerAccess, Failure> {
        if let Some(access) = self.unrestricted_access(request) {
            return Ok(access);
        }
        let ids = self.identify(request)?;
        let access = self.access_of_request(request).await?;
        access.check_password()?;
        if !self.config.http.open_to_world {
            let why = "Not authorized: log in as the super user, or run the command on the server's host as a user who \
                       can read its data directory";
            return Err(forbidden(why));
        }
        let root =
            self.machines.shard(|shard, _, _| shard.tree().get("/").expect("every tree has a root").acl().to_vec());
        let root = root.await?;
        let all = [Perms::READ, Perms::WRITE, Perms::CREATE, Perms::DELETE, Perms::ADMIN];
        if !all.iter().all(|one| permits(&root, &ids, *one, &self.auth)) {
            return Err(forbidden("Not authorized"));
        }
        if !ALL_ACTIONS.iter().all(|action| access.require(*action, "/", recording).is_ok()) {
            return Err(forbidden(
                "Not authorized: the access rules do not give you every permission on /. Log in as the super user, or \
                 name the caller in the rule of /",
            ));
        }
        self.require_client_login(&access).await?;
        access.require_everywhere(actions_everywhere)?;
        Ok(access)
    }
}
