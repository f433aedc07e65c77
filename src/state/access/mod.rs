//! Access rules for whole subtrees (`ringkeeper.accessFile`).
//!
//! A request must be allowed by the znode's ACL, and also by the rule of the innermost listed subtree that contains the
//! znode. All code that exposes data calls an [`Enforcer`], which leaves the decision to [`AccessRules::decide`].
//!
//! The rules are configuration, not replicated data. The member that a client is connected to applies them.

mod actions;
mod enforcer;
mod grants;
mod paths;
mod recent;
mod refusals;
mod rules;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

pub use actions::Action;
pub use enforcer::{AccessMode, Enforcer, Recorded};
pub use paths::{PATHS_MAX, RefusedPath};
pub use recent::RecentRefusals;
pub use refusals::{Port, Refusal, RefusalTable, kept_ids};
use ringkeeper_wire::base::Id;
pub use rules::{AccessRules, Denial};

use crate::tree::acl::SUPER;

/// Who makes a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester<'a> {
    pub ids: &'a [Id],
    pub address: IpAddr,
}

impl Requester<'_> {
    fn is_super(&self) -> bool {
        self.ids.iter().any(|id| id.scheme == SUPER)
    }
}
