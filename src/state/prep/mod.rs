//! Turns a request into a transaction or an error code. The tree already contains the effect of every earlier request,
//! also of those that are not on disk yet. ZK: PrepRequestProcessor.pRequest2Txn.
//!
//! The order of the checks is part of the protocol: the first failed check decides the error code (parity 1.6).

mod create;
mod extension;

pub use create::exhausted_parent;
pub(crate) use create::is_sequential;

use std::borrow::Cow;

pub use extension::RemovalRoom;
use ringkeeper_wire::base::{ErrorCode, Id, Perms, path};
use ringkeeper_wire::codec::extension::announced;
use ringkeeper_wire::codec::request::{MultiOp, RawAcl, Request};
use ringkeeper_wire::codec::txn::Txn;

use crate::tree::acl::{Verdicts, normalise, permits};
use crate::tree::auth::AuthRules;
use crate::tree::{AclId, Node, Tree, ZnodeKind};

/// The settings that decide which requests are legal.
#[derive(Clone, Debug)]
pub struct Rules {
    pub auth: AuthRules,
    /// TTL znodes may be created (`extendedTypesEnabled`).
    pub extended_types: bool,
    /// A write beyond a hard quota is refused (`enforceQuota`).
    pub enforce_quota: bool,
}

/// Validates requests and makes their transactions. Its fields are all that the result depends on.
pub struct Prep<'j> {
    pub tree: &'j Tree,
    pub rules: &'j Rules,
    /// The identities of the client.
    pub ids: &'j [Id],
    /// Whether the client's session may own an ephemeral; if not, the error code for the client.
    pub ephemerals: Result<(), ErrorCode>,
    /// TTL znodes are refused although the rules allow them, because a member might not keep them.
    pub withholds_ttl: bool,
    /// Shared by the operations of a multi.
    pub verdicts: Option<&'j Verdicts>,
}

impl Prep<'_> {
    /// The transaction for `request`.
    ///
    /// `None` for a request that has no transaction of its own, and for a multi. Errors: the error code for the client.
    #[inline(always)]
    pub fn prepare<'a>(&self, request: &Request<'a>) -> Option<Result<Txn<'a>, ErrorCode>> {
        Some(match request {
            Request::Create(create) => self.create(create),
            Request::Delete { path, version } => self.delete(path.clone(), *version),
            Request::SetData { path, data, version } => self.set_data(path.clone(), *data, *version),
            Request::SetAcl { path, acl, version } => self.set_acl(path.clone(), acl, *version),
            _ => return None,
        })
    }

    /// The transaction for one operation of a multi. The tree already contains the effects of the operations before it
    /// (parity MU-14).
    pub fn prepare_op<'a>(&self, op: &MultiOp<'a>) -> Result<Txn<'a>, ErrorCode> {
        match op {
            MultiOp::Create(create) => self.create(create),
            MultiOp::Delete { path, version } => self.delete(path.clone(), *version),
            MultiOp::SetData { path, data, version } => self.set_data(path.clone(), *data, *version),
            MultiOp::Check { path, version } => self.check(path.clone(), *version),
        }
    }

    fn delete<'a>(&self, path: Cow<'a, str>, version: i32) -> Result<Txn<'a>, ErrorCode> {
        let node = self.deletable(&path)?;
        next_version(node.znode().version(), version)?;
        if node.num_children() > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        Ok(Txn::Delete { path, container: false })
    }

    /// The znode at `path`, if its parent allows this client to delete it.
    #[inline(always)]
    fn deletable(&self, path: &str) -> Result<Node<'_>, ErrorCode> {
        let parent = parent_of(path)?;
        if matches!(path, "/" | path::ZOOKEEPER | path::QUOTA | path::CONFIG) {
            return Err(ErrorCode::BadArguments);
        }
        self.require(&self.tree.get_parent(parent).ok_or_else(|| missing(path))?, Perms::DELETE)?;
        self.node(path)
    }

    /// The transaction that deletes an empty container or an expired TTL znode. The znode may have changed since the
    /// periodic scan found it, so it is checked again (parity ZN-47).
    pub fn delete_container(&self, path: &str) -> Result<Txn<'static>, ErrorCode> {
        let node = self.node(path)?;
        if node.num_children() > 0 {
            return Err(ErrorCode::NotEmpty);
        }
        if matches!(node.kind(), ZnodeKind::Ephemeral(_)) {
            return Err(ErrorCode::BadVersion);
        }
        Ok(Txn::Delete { path: Cow::Owned(path.to_owned()), container: true })
    }

    #[inline(always)]
    fn set_data<'a>(&self, path: Cow<'a, str>, data: Option<&'a [u8]>, version: i32) -> Result<Txn<'a>, ErrorCode> {
        let node = self.valid_node(&path)?;
        self.require(&node, Perms::WRITE)?;
        let delta = data.map_or(0, <[u8]>::len) as i64 - node.data().map_or(0, <[u8]>::len) as i64;
        well_formed(&path, data)?;
        if delta != 0 {
            self.within_quota(&path, 0, delta)?;
        }
        let version = next_version(node.znode().version(), version)?;
        Ok(Txn::SetData { path, data: data.map(Cow::Borrowed), version })
    }

    /// The transaction that makes `text` the list of servers.
    pub fn reconfig(&self, text: String) -> Result<Txn<'static>, ErrorCode> {
        self.require(&self.node(path::CONFIG)?, Perms::WRITE)?;
        Ok(Txn::Reconfig { path: path::CONFIG.into(), data: Some(text.into_bytes().into()), version: -1 })
    }

    fn set_acl<'a>(&self, path: Cow<'a, str>, acl: &RawAcl, version: i32) -> Result<Txn<'a>, ErrorCode> {
        if !path::is_valid(&path) {
            return Err(ErrorCode::BadArguments);
        }
        let acl = normalise(acl, self.ids, &self.rules.auth)?;
        let node = self.node(&path)?;
        self.require(&node, Perms::ADMIN)?;
        let version = next_version(node.znode().aversion(), version)?;
        Ok(Txn::SetAcl { path, acl, version })
    }

    fn check<'a>(&self, path: Cow<'a, str>, version: i32) -> Result<Txn<'a>, ErrorCode> {
        let node = self.valid_node(&path)?;
        self.require(&node, Perms::READ)?;
        let version = next_version(node.znode().version(), version)?;
        Ok(Txn::Check { path, version })
    }

    fn node(&self, path: &str) -> Result<Node<'_>, ErrorCode> {
        self.tree.get(path).ok_or_else(|| missing(path))
    }

    /// The znode at `path`. The path is validated only if there is no such znode, because all paths in the tree are
    /// valid. The exception is the empty path, an alias of the root.
    #[inline(always)]
    fn valid_node(&self, path: &str) -> Result<Node<'_>, ErrorCode> {
        match self.node(path) {
            Ok(node) if !path.is_empty() => Ok(node),
            _ if path::is_valid(path) => Err(missing(path)),
            _ => Err(ErrorCode::BadArguments),
        }
    }

    fn require(&self, node: &Node<'_>, perms: i32) -> Result<(), ErrorCode> {
        let is_permitted = || match self.verdicts {
            Some(verdicts) => verdicts.permits((node.acl_id(), node.acl()), self.ids, perms, &self.rules.auth),
            None => permits(node.acl(), self.ids, perms, &self.rules.auth),
        };
        if node.acl_id() == AclId::OPEN || is_permitted() { Ok(()) } else { Err(ErrorCode::NoAuth) }
    }

    fn within_quota(&self, path: &str, count_delta: i64, bytes_delta: i64) -> Result<(), ErrorCode> {
        if !self.rules.enforce_quota || self.tree.quota_allows(path, count_delta, bytes_delta) {
            Ok(())
        } else {
            Err(ErrorCode::QuotaExceeded)
        }
    }
}

/// Every value that a client writes passes here.
#[inline(always)]
fn well_formed(path: &str, data: Option<&[u8]>) -> Result<(), ErrorCode> {
    if crate::tree::is_malformed_quota(path, data) { Err(ErrorCode::BadArguments) } else { Ok(()) }
}

/// The error for a path that is not in the tree. The virtual znodes below `/keeper` are read-only.
#[cold]
fn missing(path: &str) -> ErrorCode {
    if announced::ALL.contains(&path) { ErrorCode::BadArguments } else { ErrorCode::NoNode }
}

/// The path of the parent, for a create or delete. ZooKeeper splits the path before it validates it. So a path without
/// any slash is a bad argument, but one that only lacks the leading slash gets "no node" later.
fn parent_of(path: &str) -> Result<&str, ErrorCode> {
    match memchr::memrchr(b'/', path.as_bytes()) {
        Some(at) if memchr::memchr(0, path.as_bytes()).is_none() => Ok(&path[..at]),
        _ => Err(ErrorCode::BadArguments),
    }
}

/// The version after a change. `expected` is the version that the client demands; -1 is any.
///
/// A counter that wraps skips -1, because a client could not demand this version. ZooKeeper's development branch does
/// the same (parity ZN-05).
fn next_version(current: i32, expected: i32) -> Result<i32, ErrorCode> {
    if expected != -1 && expected != current {
        return Err(ErrorCode::BadVersion);
    }
    Ok(match current.wrapping_add(1) {
        -1 => 0,
        next => next,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_that_wraps_skips_minus_one() {
        assert_eq!(next_version(4, -1), Ok(5));
        assert_eq!(next_version(4, 4), Ok(5));
        assert_eq!(next_version(4, 3), Err(ErrorCode::BadVersion));
        assert_eq!(next_version(i32::MAX, -1), Ok(i32::MIN));
        assert_eq!(next_version(-2, -1), Ok(0));
    }

    #[test]
    fn only_a_path_without_any_slash_is_a_bad_argument_at_the_split() {
        assert_eq!(parent_of("/a"), Ok(""));
        assert_eq!(parent_of("a/b"), Ok("a"));
        assert_eq!(parent_of("a"), Err(ErrorCode::BadArguments));
        assert_eq!(parent_of("/a\0"), Err(ErrorCode::BadArguments));
    }
}
