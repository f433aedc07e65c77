//! Validates create, create2, createContainer and createTTL, and builds their transactions. The checks have ZooKeeper's
//! order (parity OPE-05, OPE-06). ZK: PrepRequestProcessor.pRequest2TxnCreate.

use std::borrow::Cow;

use ringkeeper_wire::base::{ErrorCode, Perms, path};
use ringkeeper_wire::codec::extension::announced;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::CreateRequest;
use ringkeeper_wire::codec::txn::{CreateKind, Txn};

use super::{Prep, missing, parent_of, well_formed};
use crate::tree::acl::normalise;
use crate::tree::{Node, TTL_MAX_MS, Tree, ZnodeKind};

/// The meaning of the flags (ZK: CreateMode).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct CreateMode {
    sequential: bool,
    container: bool,
    ttl: bool,
}

/// The flags are 0 persistent, 1 ephemeral, 2 persistent sequential, 3 ephemeral sequential, 4 container, 5 TTL, and 6
/// sequential with TTL.
#[inline]
pub(crate) fn is_sequential(flags: i32) -> bool {
    matches!(flags, 2 | 3 | 6)
}

impl CreateMode {
    fn from_flags(flags: i32) -> Option<CreateMode> {
        if !(0..=6).contains(&flags) {
            return None;
        }
        Some(CreateMode { sequential: is_sequential(flags), container: flags == 4, ttl: matches!(flags, 5 | 6) })
    }
}

impl Prep<'_> {
    pub(super) fn create<'a>(&self, request: &CreateRequest<'a>) -> Result<Txn<'a>, ErrorCode> {
        let mode = CreateMode::from_flags(request.flags).ok_or(ErrorCode::BadArguments)?;
        if mode.ttl && (!self.rules.extended_types || self.withholds_ttl) {
            return Err(ErrorCode::Unimplemented);
        }
        match request.ttl {
            Some(ttl) if mode.ttl && !(1..=TTL_MAX_MS).contains(&ttl) => return Err(ErrorCode::BadArguments),
            None if mode.ttl => return Err(ErrorCode::BadArguments),
            // A createTTL whose flags ask for no TTL. ZooKeeper lets it pass if the TTL is negative, and then fails
            // when it applies the transaction (parity UB-03). Here it is always refused.
            Some(_) if !mode.ttl => return Err(ErrorCode::BadArguments),
            _ => {}
        }
        if request.is_ephemeral() {
            // Fails if this client's session may not own ephemerals.
            self.ephemerals?;
        }
        let parent_path = parent_of(&request.path)?;
        let acl = normalise(&request.acl, self.ids, &self.rules.auth)?;
        let parent = self.tree.get_parent(parent_path).ok_or_else(|| missing(&request.path))?;
        self.require(&parent, Perms::CREATE)?;

        let path = if mode.sequential {
            let number = next_number(self.tree, &parent).ok_or(ErrorCode::BadArguments)?;
            // Ten digits, as Java's `%010d` (parity ZN-24).
            Cow::Owned(format!("{}{number:010}", request.path))
        } else {
            request.path.clone()
        };
        if !path::is_valid(&path) {
            return Err(ErrorCode::BadArguments);
        }
        if self.tree.get(&path).is_some() {
            return Err(ErrorCode::NodeExists);
        }
        // The virtual znodes below /keeper cannot be created.
        if parent_path == announced::PARENT && announced::ALL.contains(&&*path) {
            return Err(ErrorCode::BadArguments);
        }
        if matches!(parent.kind(), ZnodeKind::Ephemeral(_)) {
            return Err(ErrorCode::NoChildrenForEphemerals);
        }
        well_formed(&path, request.data)?;
        self.within_quota(&path, 1, request.data.map_or(0, <[u8]>::len) as i64)?;
        let kind = match (request.op, request.ttl) {
            (OpCode::CreateContainer, _) => CreateKind::Container,
            (OpCode::CreateTtl, Some(ttl_ms)) => CreateKind::Ttl { ttl_ms },
            (op, _) => CreateKind::Plain { two: op == OpCode::Create2, ephemeral: request.is_ephemeral() },
        };
        Ok(Txn::Create {
            kind,
            path,
            data: request.data.map(Cow::Borrowed),
            acl,
            parent_cversion: count_after_create(parent.stored_cversion()),
        })
    }
}

/// The next sequence number, which is the count of children ever created under the parent (invariant 12).
///
/// A lock would take a negative number for the first in line, so the numbers end at `i32::MAX`. BookKeeper waits for
/// that number, and then moves to another parent. Each of its clients must see it, so it is given repeatedly.
#[inline]
fn next_number(tree: &Tree, parent: &Node<'_>) -> Option<i32> {
    match parent.stored_cversion() {
        count if (0..i32::MAX).contains(&count) => Some(count),
        _ => (!is_last_number_taken(tree, parent)).then_some(i32::MAX),
    }
}

/// Two contenders with one number could both hold a lock. The same goes for the number after it, which Apache may have
/// given: a client that takes the minus sign for a separator sorts it behind `i32::MAX`.
#[cold]
fn is_last_number_taken(tree: &Tree, parent: &Node<'_>) -> bool {
    tree.children(parent).any(|name| name.ends_with("2147483647") || name.ends_with("-2147483648"))
}

/// The count continues through the negative numbers, because a parent's pzxid advances only with its count. It stops
/// before -1, which in a transaction means "add one", so it never returns to the numbers that were used.
fn count_after_create(creation_count: i32) -> i32 {
    match creation_count {
        -2 | -1 => -2,
        count => count.wrapping_add(1),
    }
}

/// The parent of a sequential create, if it has no sequence number left.
pub fn exhausted_parent<'t>(tree: &'t Tree, request: &CreateRequest<'_>) -> Option<Node<'t>> {
    let parent = tree.get_parent(parent_of(&request.path).ok()?)?;
    (is_sequential(request.flags) && next_number(tree, &parent).is_none()).then_some(parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_never_returns_to_the_numbers_that_were_used() {
        for count in [i32::MAX, i32::MIN, -3, -2, -1] {
            assert!(count_after_create(count) < -1, "{count}");
        }
    }

    #[test]
    fn flags_name_seven_modes_and_no_more() {
        assert!(CreateMode::from_flags(-1).is_none() && CreateMode::from_flags(7).is_none());
        assert!(CreateMode::from_flags(3).is_some_and(|mode| mode.sequential && !mode.ttl));
        assert!(CreateMode::from_flags(6).is_some_and(|mode| mode.ttl && mode.sequential));
        assert!(CreateMode::from_flags(4).is_some_and(|mode| mode.container && !mode.sequential));
    }
}
