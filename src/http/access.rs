//! Applies the access rules (`ringkeeper.accessFile`) to one HTTP request.
//! Each request fetches the current rules, so a reload takes effect at once.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use axum::http::StatusCode;
use ringkeeper_state::access::{Action, Enforcer, Port, Requester};
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::Id;

use super::{Control, Failure, Unanswered};
use crate::forbidden;

/// One action for each permission.
pub(crate) const ALL_ACTIONS: &[Action] =
    &[Action::Read, Action::SetData, Action::Create, Action::Delete, Action::SetAcl];

/// Whether a refusal is recorded for `ringkeeper access refusals`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Recording {
    On,
    /// For checks that the caller did not request, and for reading the recorded refusals.
    Off,
}

/// One caller's identities, together with the rules that were in effect for its request.
#[derive(Clone)]
pub struct CallerAccess {
    /// `None` without an access file.
    enforcer: Option<Arc<Enforcer>>,
    pub ids: Vec<Id>,
    address: IpAddr,
}

impl Control {
    pub async fn enforcer(&self) -> Result<Option<Arc<Enforcer>>, Unanswered> {
        self.machines.shard(|shard, _, _| shard.enforcer()).await
    }

    pub async fn access_of(&self, ids: Vec<Id>, address: Option<IpAddr>) -> Result<CallerAccess, Unanswered> {
        let address = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        Ok(CallerAccess { enforcer: self.enforcer().await?, ids, address })
    }
}

impl CallerAccess {
    /// Passes every ACL and every rule.
    pub(crate) fn unrestricted() -> CallerAccess {
        CallerAccess { enforcer: None, ids: vec![Id::new(SUPER, "")], address: Ipv4Addr::UNSPECIFIED.into() }
    }

    /// Runs `check` for this caller. Without an access file, every check passes.
    fn passes(&self, check: impl FnOnce(&Enforcer, &Requester<'_>) -> bool) -> bool {
        self.enforcer.as_ref().is_none_or(|it| check(it, &Requester { ids: &self.ids, address: self.address }))
    }

    /// False without an access file, and in report mode, where refusals are only recorded.
    pub fn is_enforced(&self) -> bool {
        self.enforcer.as_ref().is_some_and(|it| it.enforced().is_some())
    }

    /// Whether the rules allow the action. A refusal is not recorded, so use this to leave paths out of an answer.
    pub fn allows(&self, action: Action, path: &str) -> bool {
        self.passes(|enforcer, who| enforcer.would_allow(who, action, path.as_bytes()))
    }

    pub fn require(&self, action: Action, path: &str, recording: Recording) -> Result<(), Failure> {
        let is_allowed = match recording {
            Recording::On => {
                self.passes(|enforcer, who| enforcer.allows_at(Port::Admin, who, action, Some(path.as_bytes())))
            }
            Recording::Off => self.allows(action, path),
        };
        if is_allowed { Ok(()) } else { Err(refusal(action, path)) }
    }

    /// Requires the actions in every subtree that has a rule. For requests that cover all znodes, such as a snapshot.
    pub(crate) fn require_everywhere(&self, actions: &[Action]) -> Result<(), Failure> {
        let refused =
            actions.iter().find(|action| !self.passes(|it, who| it.allows_at(Port::Admin, who, **action, None)));
        refused.map_or(Ok(()), |action| Err(refusal(*action, "every listed subtree")))
    }

    /// Whether the rules allow the action in every listed subtree. A refusal is not recorded.
    pub(crate) fn allows_everywhere(&self, action: Action) -> bool {
        self.passes(|it, who| it.enforced().is_none_or(|rules| rules.decide_everywhere(who, action).is_ok()))
    }

    /// Fails if the caller has given the name of a user in the access file with a wrong password.
    pub fn check_password(&self) -> Result<(), Failure> {
        match self.passes(|enforcer, who| enforcer.allows_login(Port::Admin, who)) {
            true => Ok(()),
            false => Err(Failure::new(StatusCode::UNAUTHORIZED, "the password of this user is wrong")),
        }
    }

    /// Whether the caller has logged in with one of these schemes. A digest user counts only if `[users]` lists it.
    pub(crate) fn has_checked_login(&self, schemes: &[String]) -> bool {
        self.passes(|enforcer, who| enforcer.admits(Port::Admin, who, schemes))
    }
}

fn refusal(action: Action, what: &str) -> Failure {
    let verb = match action {
        Action::Read | Action::Exists | Action::ReadAcl => "read",
        Action::SetData => "write",
        Action::SetAcl => "administer",
        Action::Create | Action::CreateSequential => "create",
        Action::Delete | Action::DeleteRecursive => "delete",
    };
    forbidden(format!("the access rules do not let you {verb} {what}: log in as a user with permission"))
}
