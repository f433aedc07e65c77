//! What a transaction does to single znodes.

use ringkeeper_wire::codec::txn::{Entry, Txn, TxnHeader};

use crate::answers::{Change, Op};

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
    pub fn change(&self, &TxnHeader { zxid, time, session, .. }: &TxnHeader) -> Change {
        Change {
            zxid,
            time,
            op: self.client_op().map_or("expire", Op::name).to_owned(),
            path: self.path.to_owned(),
            session,
            bytes: self.bytes(),
            writer: None,
        }
    }

    /// `None`: the znode goes with its session.
    pub fn client_op(&self) -> Option<Op> {
        match self.txn {
            Txn::Create { .. } => Some(Op::Create),
            Txn::Delete { .. } => Some(Op::Delete),
            Txn::SetAcl { .. } => Some(Op::SetAcl),
            Txn::CloseSession { .. } => None,
            _ => Some(Op::SetData),
        }
    }

    fn bytes(&self) -> Option<u32> {
        match self.txn {
            Txn::Create { data, .. } | Txn::SetData { data, .. } | Txn::Reconfig { data, .. } => {
                Some(data.as_ref().map_or(0, |data| data.len() as u32))
            }
            _ => None,
        }
    }
}

/// Whether a transaction changes a znode that `is_meant`.
pub fn writes_any(txn: &Txn<'_>, is_meant: impl Fn(&str) -> bool) -> bool {
    let mut found = false;
    each_write(txn, &mut |write| found |= is_meant(write.path));
    found
}

/// Finds the ends of sessions that were logged without the ephemeral znodes that they delete. Only the digest shows that.
#[derive(Default)]
pub struct UnlistedEnds {
    digest: Option<i64>,
}

impl UnlistedEnds {
    /// Whether the next transaction is one. `None`: that depends on the transaction before it, which was not shown.
    pub fn check(&mut self, Entry { txn, digest, .. }: &Entry<'_>) -> Option<bool> {
        let before = std::mem::replace(&mut self.digest, digest.map(|it| it.tree));
        match (txn, self.digest) {
            (Txn::CloseSession { ephemerals }, Some(after)) if ephemerals.as_ref().is_none_or(Vec::is_empty) => {
                Some(before? != after)
            }
            _ => Some(false),
        }
    }

    pub fn caveat(TxnHeader { session, zxid, .. }: &TxnHeader) -> String {
        format!(
            "The end of session {session} at zxid {zxid} was logged without its ephemeral znodes. Znodes that expire in this way are not listed."
        )
    }
}
