//! Executes a multi: several operations that share one zxid and succeed or fail together (parity 1.7).
//!
//! Each operation is validated and applied before the next. If an operation fails, the tree rolls back to a savepoint.
//! ZK: PrepRequestProcessor.pRequestHelper, case multi.

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::mail::{Body, Changes, Submit};
use ringkeeper_state::prep::Prep;
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_state::tree::acl::Verdicts;
use ringkeeper_wire::base::{ErrorCode, Now};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::{failed_multi, multi_end};
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};
use ringkeeper_wire::codec::{Writer, reply as wire};

use super::Core;

/// Turns `txns` into those of a multi whose operation `index` has failed.
fn record_failure(txns: &mut Vec<Txn<'_>>, (index, code): (usize, ErrorCode), op_count: usize, has_removal: bool) {
    // As in Apache, the operations before the failed operation stay in the log. A learner counts them to find out which
    // operation failed.
    txns.truncate(index);
    if has_removal {
        // Log placeholders, because the paths of a recursive removal may be far longer than the request.
        txns.fill(Txn::Check { path: "/".into(), version: 0 });
    }
    txns.push(Txn::Error { code: code.code() });
    txns.resize_with(op_count, || Txn::Error { code: ErrorCode::RuntimeInconsistency.code() });
}

impl Core {
    /// Proposes a multi. `prepare` appends the transactions of one operation. If it fails, it appends nothing.
    /// `ephemerals` is the error to return if the session may not own ephemeral znodes.
    ///
    /// The tree keeps the changes (`release`) only if no operation has failed, and the record is short enough for the
    /// log (`admit`).
    #[inline(never)]
    pub(crate) fn propose_multi<'a, Op>(
        &mut self,
        submit: &Submit,
        ops: &[Op],
        ephemerals: Result<(), ErrorCode>,
        now: Now,
        prepare: impl Fn(&Prep<'_>, &Op, &mut Vec<Txn<'a>>) -> Result<(), ErrorCode>,
    ) {
        if ops.len() > self.settings.multi_ops_max {
            let code = self.on_multi_too_long(submit.session, ops.len(), now);
            return self.refuse(submit, code, now);
        }
        let header = self.next_header(submit.session, submit.xid, now.wall);
        self.tree.savepoint();
        let mut changes = Changes::with_capacity(ops.len());
        let mut reply = Vec::with_capacity(64 * ops.len());
        let mut txns = Vec::with_capacity(ops.len());
        // The size is checked after each operation: its transaction may be many times longer than its request.
        let (mut bytes, bytes_max) = (0, self.settings.record_bytes_max);
        let (mut failed_op, mut removal_index) = (None, None);
        // The memory limit applies only to the state after the last operation.
        let (weight_max, mut overflow_index) = (self.capacity.weight_max(&self.tree), None);
        let verdicts = Verdicts::default();
        'ops: for (index, op) in ops.iter().enumerate() {
            let prep = Prep { verdicts: Some(&verdicts), ..self.prep(&submit.ids, ephemerals) };
            let first_txn_index = txns.len();
            if let Err(code) = prepare(&prep, op, &mut txns) {
                self.on_invalid_write(code, submit, index, now);
                failed_op = Some((index, code));
                break;
            }
            // Only a recursive removal makes several transactions.
            if txns.len() > first_txn_index + 1 {
                removal_index = Some(index);
            }
            for txn in &txns[first_txn_index..] {
                bytes += txn.slot_bytes();
                if bytes > bytes_max {
                    break 'ops;
                }
                if let Err(code) = self.apply_op_and_encode_reply(&header, txn, &mut changes, &mut reply) {
                    panic!("{} passed validation but cannot be applied to the tree: {code:?}", header.zxid);
                }
            }
            overflow_index = (self.capacity.weight(&self.tree) > weight_max).then(|| overflow_index.unwrap_or(index));
        }
        // If a removal makes the record too long, fail that operation. Its paths are not logged then, so reset `bytes`.
        if let Some(index) = removal_index.filter(|_| bytes + Txn::Multi(Vec::new()).entry_bytes() > bytes_max) {
            (failed_op, bytes) = (Some((index, ErrorCode::MarshallingError)), 0);
        }
        if let Some(index) = overflow_index.filter(|_| failed_op.is_none() && bytes <= bytes_max) {
            failed_op = Some((index, self.capacity.on_tree_full(submit.session, now)));
        }
        if let Some((index, code)) = failed_op {
            let code = self.on_op_failed(code, submit, now);
            changes.clear();
            reply.clear();
            failed_multi(&mut reply, index, code, ops.len());
            record_failure(&mut txns, (index, code), ops.len(), removal_index.is_some());
        }
        let txn = if bytes > bytes_max { None } else { self.admit(Txn::Multi(txns)) };
        if txn.is_some() && failed_op.is_none() {
            self.tree.release()
        } else {
            self.tree.rollback()
        }
        let Some(txn) = txn else {
            let code = self.on_txn_too_long(submit.session, now);
            return self.refuse_at(&header, submit, code, now);
        };
        multi_end(&mut Writer(&mut reply));
        self.log(&header, &txn, self.digest(), now);
        self.queue_reply(submit, header.zxid, changes, None, Body::Encoded(reply.into()));
    }

    /// Returns the error for the client. A recursive removal fails with MarshallingError if it is too large, and with
    /// ThrottledOp if it has used up its budget of znodes. Both become NotEmpty, because only that error makes
    /// ClickHouse remove the subtree in pieces.
    fn on_op_failed(&mut self, code: ErrorCode, submit: &Submit, now: Now) -> ErrorCode {
        match code {
            ErrorCode::MarshallingError => self.on_removal_too_large(submit.session, now),
            ErrorCode::ThrottledOp => self.telemetry.metrics.meet(Limit::Multi),
            _ => return code,
        }
        ErrorCode::NotEmpty
    }

    /// On a learner, applies a multi that the leader has validated, and returns its reply.
    ///
    /// The leader reports SessionExpired for any session that it does not know. If this server has a more exact error
    /// for the client, `refusal` holds it, and replaces SessionExpired in the reply.
    pub(crate) fn apply_multi(
        &mut self,
        header: &TxnHeader,
        ops: &[Txn<'_>],
        refusal: Option<ErrorCode>,
        changes: &mut Changes,
    ) -> Body {
        let mut reply = Vec::with_capacity(64 * ops.len());
        let failed_op = ops.iter().enumerate().find_map(|(index, op)| match op {
            Txn::Error { code } if *code != 0 => {
                Some((index, ErrorCode::from_code(*code).unwrap_or(ErrorCode::RuntimeInconsistency)))
            }
            _ => None,
        });
        changes.reserve(ops.len());
        match failed_op {
            Some((index, code)) => {
                let precise_error = refusal.filter(|_| code == ErrorCode::SessionExpired);
                failed_multi(&mut reply, index, precise_error.unwrap_or(code), ops.len());
            }
            None => ops.chunks(PREFETCHED).for_each(|ops| {
                self.tree.prefetch_multi(ops);
                // Errors are ignored, as for every transaction from the leader. The digest check detects divergence.
                ops.iter().for_each(|op| _ = self.apply_op_and_encode_reply(header, op, changes, &mut reply));
            }),
        }
        multi_end(&mut Writer(&mut reply));
        Body::Encoded(reply.into())
    }

    /// The operation's part of the reply shows the stat right after this operation.
    ///
    /// Errors: the operation cannot be applied to the tree.
    fn apply_op_and_encode_reply(
        &mut self,
        header: &TxnHeader,
        txn: &Txn<'_>,
        changes: &mut Changes,
        reply: &mut Vec<u8>,
    ) -> Result<(), ErrorCode> {
        let outcome = self.tree.apply(header, txn, changes);
        let w = &mut Writer(reply);
        match txn {
            Txn::Create { kind, path, .. } => {
                let plain = matches!(kind, CreateKind::Plain { two: false, .. });
                // Every create but the plain one answers in create2's shape (parity MU-08).
                let op = if plain { OpCode::Create } else { OpCode::Create2 };
                wire::multi_header(w, op.code(), 0);
                w.string(path);
                if !plain {
                    self.write_stat(path, w);
                }
            }
            Txn::SetData { path, .. } => {
                wire::multi_header(w, OpCode::SetData.code(), 0);
                self.write_stat(path, w);
            }
            _ => wire::multi_header(w, txn.type_code(), 0),
        }
        outcome
    }

    fn write_stat(&self, path: &str, w: &mut Writer<'_>) {
        w.stat(&self.tree.get(path).map(|node| node.stat()).unwrap_or_default());
    }
}
