//! Splits a transaction into its writes to individual znodes.

use ringkeeper_wire::codec::txn::{Entry, Txn, TxnHeader};

use crate::answers::{Change, Op};

/// One znode's part of a transaction.
pub(crate) struct Write<'a> {
    pub path: &'a str,
    /// The operation. For an ephemeral znode whose session ended, this is the closeSession.
    pub txn: &'a Txn<'a>,
}

/// Visits the writes in the order in which they are applied. A failed request has no writes.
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
    pub(crate) fn change(&self, &TxnHeader { zxid, time, session, .. }: &TxnHeader) -> Change {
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

    /// Returns `None` for an ephemeral znode that is deleted because its session ended.
    pub(crate) fn client_op(&self) -> Option<Op> {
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

/// Whether a transaction changes a znode with a matching path.
pub fn writes_any(txn: &Txn<'_>, matches_path: impl Fn(&str) -> bool) -> bool {
    let mut found = false;
    each_write(txn, &mut |write| found |= matches_path(write.path));
    found
}

/// Detects closeSession transactions that deleted ephemeral znodes without listing them.
/// The only evidence is that the tree's digest changed.
#[derive(Default)]
pub struct UnlistedEnds {
    digest: Option<i64>,
}

impl UnlistedEnds {
    /// Whether this entry is such a closeSession. Returns `None` if that depends on a previous digest that is unknown.
    pub fn check(&mut self, Entry { txn, digest, .. }: &Entry<'_>) -> Option<bool> {
        let previous_digest = std::mem::replace(&mut self.digest, digest.map(|it| it.tree));
        match (txn, self.digest) {
            (Txn::CloseSession { ephemerals }, Some(after)) if ephemerals.as_ref().is_none_or(Vec::is_empty) => {
                Some(previous_digest? != after)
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
