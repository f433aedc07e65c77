//! Maps each client operation to an [`Action`], and each action to the permission that an access rule must grant.
//!
//! The matches here have no wildcard, so a new operation does not compile until it has been given an action.

use ringkeeper_wire::base::{Perms, path};
use ringkeeper_wire::codec::extension::{Read, Write};
use ringkeeper_wire::codec::request::{CreateRequest, MultiOp, Request};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// To read a value, to list children, or to get a watch event.
    Read,
    /// As `Read`, but also allowed on the ancestors of subtrees in which the client has a permission.
    Exists,
    ReadAcl,
    SetData,
    SetAcl,
    /// The path is that of the new znode.
    Create,
    /// A sequential create. The path is the prefix that the client sent, without the sequence number.
    CreateSequential,
    Delete,
    DeleteRecursive,
}

impl Action {
    pub const ALL: [Action; 9] = [
        Action::Read,
        Action::Exists,
        Action::ReadAcl,
        Action::SetData,
        Action::SetAcl,
        Action::Create,
        Action::CreateSequential,
        Action::Delete,
        Action::DeleteRecursive,
    ];

    /// The operation, as a refusal names it.
    pub fn name(self) -> &'static str {
        match self {
            Action::Read => "read",
            Action::Exists => "exists",
            Action::ReadAcl => "getACL",
            Action::SetData => "setData",
            Action::SetAcl => "setACL",
            Action::Create => "create",
            Action::CreateSequential => "createSequential",
            Action::Delete => "delete",
            Action::DeleteRecursive => "removeRecursive",
        }
    }

    /// A rule must grant one of these permissions.
    #[inline]
    pub fn permissions(self) -> i32 {
        match self {
            Action::Read | Action::Exists => Perms::READ,
            Action::ReadAcl => Perms::READ | Perms::ADMIN,
            Action::SetData => Perms::WRITE,
            Action::SetAcl => Perms::ADMIN,
            Action::Create | Action::CreateSequential => Perms::CREATE,
            Action::Delete | Action::DeleteRecursive => Perms::DELETE,
        }
    }

    pub(super) fn permission_name(self) -> &'static str {
        match self {
            Action::Read | Action::Exists | Action::ReadAcl => "read",
            Action::SetData => "write",
            Action::SetAcl => "admin",
            Action::Create | Action::CreateSequential => "create",
            Action::Delete | Action::DeleteRecursive => "delete",
        }
    }

    /// The action to check for a request, and its path. `None` if the request as a whole needs no permission.
    pub fn of_request<'a>(request: &'a Request<'_>) -> Option<(Action, &'a str)> {
        Some(match request {
            Request::Create(create) => Action::of_create(create),
            Request::Delete { path, .. } => (Action::Delete, path),
            Request::SetData { path, .. } => (Action::SetData, path),
            Request::SetAcl { path, .. } => (Action::SetAcl, path),
            Request::Reconfig(_) => (Action::SetData, path::CONFIG),
            Request::Exists { path, .. } => (Action::Exists, path),
            Request::GetAcl { path } => (Action::ReadAcl, path),
            Request::GetData { path, .. }
            | Request::GetChildren { path, .. }
            | Request::GetAllChildrenNumber { path } => (Action::Read, path),
            // Each operation in them is checked separately.
            Request::Multi(_) | Request::MultiRead(_) => return None,
            // Each event is checked when it fires.
            Request::AddWatch { .. } | Request::SetWatches(_) => return None,
            // These concern only the client's own session.
            Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::GetEphemerals { .. }
            | Request::Sync { .. }
            | Request::Ping
            | Request::Auth { .. }
            | Request::Sasl { .. }
            | Request::WhoAmI
            | Request::CloseSession => return None,
        })
    }

    /// The action and path for an operation of a multi, or for one of ClickHouse Keeper's additional writes.
    pub fn of_write<'a>(write: &'a Write<'_>) -> (Action, &'a str) {
        match write {
            Write::Plain(MultiOp::Create(create)) | Write::CreateIfNotExists(create) => Action::of_create(create),
            Write::Plain(MultiOp::Delete { path, .. }) | Write::TryRemove { path, .. } => (Action::Delete, path),
            Write::Plain(MultiOp::SetData { path, .. }) => (Action::SetData, path),
            Write::RemoveRecursive { path, .. } => (Action::DeleteRecursive, path),
            // A check shows no more than the stat that `exists` returns.
            Write::Plain(MultiOp::Check { path, .. })
            | Write::CheckNotExists { path, .. }
            | Write::CheckStat { path, .. } => (Action::Exists, path),
        }
    }

    /// The action for an operation of a multiRead, or for a read that ZooKeeper lacks. If a list returns more than
    /// names, each child needs [`Action::Read`] as well.
    pub fn of_read<'a>(read: &'a Read<'_>) -> Option<(Action, &'a str)> {
        Some(match read {
            Read::Exists { path, .. } => (Action::Exists, path),
            Read::GetData { path, .. } | Read::ListRecursive { path, .. } => (Action::Read, path),
            Read::List(list) => (Action::Read, &list.path),
            Read::Page(page) => (Action::Read, &page.path),
            Read::Refused(_) => return None,
        })
    }

    fn of_create<'a>(create: &'a CreateRequest<'_>) -> (Action, &'a str) {
        (if crate::prep::is_sequential(create.flags) { Action::CreateSequential } else { Action::Create }, &create.path)
    }
}
