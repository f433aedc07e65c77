//! What a transaction does to single znodes.

use ringkeeper_wire::codec::txn::Txn;

/// One znode's part of a transaction.
pub(crate) struct Write<'a> {
    pub path: &'a str,
    /// For a znode that goes with its session, the closeSession.
    pub txn: &'a Txn<'a>,
}

/// In the order in which they are applied. Requests that have failed have none.
pub(crate) fn each_write<'a>(txn: &'a Txn<'a>, visit: &mut impl FnMut(Write<'a>)) {
    match txn {
        Txn::Multi(_) if txn.is_failed_multi() => {}
        Txn::Multi(ops) => ops.iter().for_each(|op| each_write(op, visit)),
        Txn::CloseSession { ephemerals } => ephemerals.iter().flatten().for_each(|path| visit(Write { path, txn })),
        Txn::Create { path, .. }
        | Txn::Delete { path, .. }
        | Txn::SetData { path, .. }
        | Txn::Reconfig { path, .. }
        | Txn::SetAcl { path, .. } => visit(Write { path: if path.is_empty() { "/" } else { path }, txn }),
        Txn::Check { .. } | Txn::CreateSession { .. } | Txn::Error { .. } => {}
    }
}

impl Write<'_> {
    /// [`Change::op`](crate::answers::Change::op).
    pub fn op(&self) -> &'static str {
        match self.txn {
            Txn::Create { .. } => "create",
            Txn::Delete { .. } => "delete",
            Txn::SetAcl { .. } => "setACL",
            Txn::CloseSession { .. } => "expire",
            _ => "setData",
        }
    }

    pub fn bytes(&self) -> Option<u32> {
        match self.txn {
            Txn::Create { data, .. } | Txn::SetData { data, .. } | Txn::Reconfig { data, .. } => {
                Some(data.as_ref().map_or(0, |data| data.len() as u32))
            }
            _ => None,
        }
    }
}
