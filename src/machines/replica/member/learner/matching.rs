//! Checks whether a transaction can be the result of a forwarded request, by comparing their contents. Equal session
//! and cxid are not enough: two connections of a session may use the same xid, and an Apache leader does not report
//! that a session has reconnected elsewhere.

use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{CreateRequest, MultiOp, Request};
use ringkeeper_wire::codec::txn::Txn;

/// Returns false if the request `op` with the body `record` cannot have produced `txn`. An error matches any request.
#[inline(never)]
pub(super) fn may_have_caused(op: OpCode, record: &[u8], txn: &Txn<'_>) -> bool {
    let record = Reader::new(record);
    match (op, txn) {
        (_, Txn::Error { .. })
        | (OpCode::CreateSession, Txn::CreateSession { .. })
        | (OpCode::CloseSession, Txn::CloseSession { .. })
        | (OpCode::Reconfig, Txn::Reconfig { .. }) => true,
        (OpCode::Multi, Txn::Multi(txns)) => Write::decode_multi(record).is_ok_and(|ops| multi_matches(&ops, txns)),
        (
            OpCode::SetAcl
            | OpCode::SetData
            | OpCode::Delete
            | OpCode::Create
            | OpCode::Create2
            | OpCode::CreateTtl
            | OpCode::CreateContainer,
            _,
        ) => match Request::decode(op, record) {
            Ok(Request::Create(create)) => create_matches(&create, txn),
            Ok(Request::Delete { path, version }) => op_matches(&MultiOp::Delete { path, version }, txn),
            Ok(Request::SetData { path, data, version }) => op_matches(&MultiOp::SetData { path, data, version }, txn),
            Ok(Request::SetAcl { path: requested_path, .. }) => {
                matches!(txn, Txn::SetAcl { path, .. } if *path == requested_path)
            }
            _ => false,
        },
        _ => false,
    }
}

/// Whether the operations of a multi fit its transactions, one by one. If the multi has failed, only the number of
/// operations can be compared.
fn multi_matches(ops: &[Write<'_>], txns: &[Txn<'_>]) -> bool {
    if txns.iter().any(|txn| matches!(txn, Txn::Error { .. })) {
        return ops.len() == txns.len();
    }
    let mut txns = txns.iter();
    for op in ops {
        let Some(txn) = txns.find(|txn| !is_recursive_deletion(op, txn)) else { return false };
        if !write_matches(op, txn) {
            return false;
        }
    }
    txns.next().is_none()
}

/// ClickHouse Keeper's `RemoveRecursive` becomes any number of deletions, and then a check. Whether `txn` may be one
/// of those deletions.
fn is_recursive_deletion(op: &Write<'_>, txn: &Txn<'_>) -> bool {
    match (op, txn) {
        (Write::RemoveRecursive { path: subtree_root, .. }, Txn::Delete { path, .. }) => {
            path.starts_with(&**subtree_root)
        }
        _ => false,
    }
}

fn write_matches(op: &Write<'_>, txn: &Txn<'_>) -> bool {
    match (op, txn) {
        (Write::Plain(op), txn) => op_matches(op, txn),
        // The other operations are ClickHouse Keeper's. Each of them may be logged as a check.
        (_, Txn::Check { .. }) => true,
        (Write::CreateIfNotExists(create), txn) => create_matches(create, txn),
        (Write::TryRemove { path: requested_path, .. }, Txn::Delete { path, .. }) => requested_path == path,
        _ => false,
    }
}

fn op_matches(op: &MultiOp<'_>, txn: &Txn<'_>) -> bool {
    match (op, txn) {
        (MultiOp::Create(create), txn) => create_matches(create, txn),
        (MultiOp::SetData { path: requested_path, data: value, .. }, Txn::SetData { path, data, .. }) => {
            requested_path == path && *value == data.as_deref()
        }
        (MultiOp::Delete { path: requested_path, .. }, Txn::Delete { path, .. })
        | (MultiOp::Check { path: requested_path, .. }, Txn::Check { path, .. }) => requested_path == path,
        _ => false,
    }
}

/// The requested path need only be a prefix, because a sequential znode's path is longer.
fn create_matches(create: &CreateRequest<'_>, txn: &Txn<'_>) -> bool {
    matches!(txn, Txn::Create { path, data, .. } if path.starts_with(&*create.path) && create.data == data.as_deref())
}
