//! The write path of a leader or standalone server. A request is validated, applied to the replica's tree and logged.
//! Once committed, its changes and its answer are released to the shards.
//!
//! ```text
//!   Submit ->   validate  -> Txn -> tree.apply -> journal.append -> waiting
//!                                                 journal batch -> disk -> Durable -> waiting -> shards
//! ```

use std::borrow::Cow;
use std::sync::Arc;

use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Entry, Submit, ToShard, written};
use ringkeeper_state::prep::{Prep, RemovalRoom};
use ringkeeper_state::tree::PREFETCHED;
use ringkeeper_wire::base::{ErrorCode, Id, Now, Origin, SessionId, ShardId, WallMs, Xid, Zxid};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{CreateRequest, MultiOp, Request};
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, Txn, TxnDigest, TxnHeader};
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::{Admitted, Core};
use crate::replica::Effects;

impl Core {
    /// A request of a standalone server's client.
    pub(crate) fn on_submit(&mut self, submit: &Submit, now: Now) {
        if self.storage.failed {
            return; // The server stops; the client will see a connection loss.
        }
        self.telemetry.on_request();
        if self.sessions.connection_of(submit.session) != Some(submit.origin) {
            // The session has expired, closed or moved. Close the connection without a reply (parity SE-21).
            return self.answer_after_commit(submit.origin, AnswerKind::Hangup);
        }
        self.order(submit, Ok(()), now);
    }

    /// Validates a request and proposes its transaction. `ephemerals` is the error to return if the session may not own
    /// ephemeral znodes.
    pub(crate) fn order(&mut self, submit: &Submit, ephemerals: Result<(), ErrorCode>, now: Now) {
        if self.restore.is_pending() && self.turn_away_new_holder(submit, now) {
            return;
        }
        let request = match Request::decode(submit.op, Reader::new(&submit.body)) {
            Ok(request) => request,
            Err(_) if submit.op == OpCode::Multi => return self.order_keeper_multi(submit, ephemerals, now),
            Err(malformed) => return self.refuse(submit, malformed_error(submit.op, malformed), now),
        };
        match request {
            // A `sync` makes no transaction. It is only answered after all earlier requests.
            Request::Sync { .. } => {
                let body = sync_echo(&submit.body);
                self.answer_after_commit(submit.origin, AnswerKind::Reply { xid: submit.xid, error: None, body });
            }
            Request::CloseSession => {
                self.close_session(submit.session, submit.xid, now);
                // Record the client as the author of this transaction, for `ringkeeper history`.
                self.writers.on_ordered(submit.session, self.zxids.proposed, &submit.ids, &self.settings.rules.auth);
            }
            Request::Multi(ops) => self.order_multi(submit, &ops, ephemerals, now),
            // A standalone server refuses reconfig even if it is enabled (parity OPE-18).
            Request::Reconfig(_) if self.settings.reconfig_enabled => {
                self.refuse(submit, ErrorCode::Unimplemented, now)
            }
            Request::Reconfig(_) => self.refuse(submit, ErrorCode::ReconfigDisabled, now),
            request => match self.prep(&submit.ids, ephemerals).prepare(&request) {
                Some(Ok(txn))
                    if self.capacity.has_capacity_for(&mut self.tree, &self.zxids, &txn, submit.session, now) =>
                {
                    self.propose_one(submit, txn, now)
                }
                Some(Ok(_)) => {
                    let code = self.capacity.on_tree_full(submit.session, now);
                    self.refuse(submit, code, now);
                }
                Some(Err(code)) => {
                    self.on_invalid_write(code, submit, 0, now);
                    self.refuse(submit, code, now);
                }
                None => self.refuse(submit, ErrorCode::Unimplemented, now),
            },
        }
    }

    #[inline(never)]
    fn order_multi(&mut self, submit: &Submit, ops: &[MultiOp<'_>], ephemerals: Result<(), ErrorCode>, now: Now) {
        self.propose_multi(submit, ops, ephemerals, now, |prep, op, txns| {
            // Load the next operations' znodes into the CPU cache. `txns.len()` is the index of this operation.
            if txns.len() % PREFETCHED == 0 {
                prep.tree.prefetch(ops.iter().skip(txns.len()).take(PREFETCHED).map(|op| match op {
                    MultiOp::Create(create) => create.path.as_bytes(),
                    MultiOp::Delete { path, .. } | MultiOp::SetData { path, .. } | MultiOp::Check { path, .. } => {
                        path.as_bytes()
                    }
                }));
            }
            prep.prepare_op(op).map(|txn| txns.push(txn))
        });
    }

    /// Orders a multi that is not valid in ZooKeeper's protocol, but may contain ClickHouse Keeper's operations.
    #[inline(never)]
    fn order_keeper_multi(&mut self, submit: &Submit, ephemerals: Result<(), ErrorCode>, now: Now) {
        let Ok(ops) = Write::decode_multi(Reader::new(&submit.body)) else {
            return self.refuse(submit, ErrorCode::MarshallingError, now);
        };
        let (count_max, bytes_max) = (self.settings.multi_ops_max, self.settings.record_bytes_max);
        // Recursive removals may visit only a limited number of znodes. `visits` counts down as they do.
        let visits_max = self.removals.allowance(submit, count_max, self.zxids.committed);
        let budget = &RemovalRoom { count_max, bytes_max, visits: visits_max.into() };
        self.propose_multi(submit, &ops, ephemerals, now, |prep, op, txns| prep.prepare_write(op, budget, txns));
        self.removals.charge(submit, visits_max - budget.visits.get(), self.zxids.proposed);
    }

    /// Proposes a single operation that has passed validation.
    #[inline(always)]
    pub(crate) fn propose_one(&mut self, submit: &Submit, txn: Txn<'_>, now: Now) {
        let Some(txn) = self.admit(txn) else {
            let code = self.on_txn_too_long(submit.session, now);
            return self.refuse(submit, code, now);
        };
        let (zxid, changes) = self.propose(submit.session, submit.xid, &txn, now);
        let body = self.reply_body(submit.op, &changes);
        self.queue_reply(submit, zxid, changes, None, body);
    }

    /// Queues the changes of a request and its answer until they are committed.
    #[inline(always)]
    pub(crate) fn queue_reply(
        &mut self,
        submit: &Submit,
        zxid: Zxid,
        changes: Changes,
        error: Option<ErrorCode>,
        body: Body,
    ) {
        let answer = Answer { to: submit.origin, kind: AnswerKind::Reply { xid: submit.xid, error, body } };
        // Record the client as the author of this transaction, for `ringkeeper history`.
        self.writers.on_ordered(submit.session, zxid, &submit.ids, &self.settings.rules.auth);
        if self.settings.audits {
            self.release_queue.queue_for_audit(submit, zxid, &answer);
        }
        self.release_queue.push(Entry { zxid, changes, answer: Some(answer) });
    }

    /// Assigns the next zxid to a transaction, applies it to the replica's tree, and logs it.
    pub(crate) fn propose(&mut self, session: SessionId, cxid: Xid, txn: &Admitted<'_>, now: Now) -> (Zxid, Changes) {
        let header = self.next_header(session, cxid, now.wall);
        let mut changes = Changes::new();
        if let Err(code) = self.tree.apply(&header, txn.txn(), &mut changes) {
            // Validation said that it would apply. A tree that disagrees must not be served any longer.
            panic!("{} passed validation but cannot be applied to the tree: {code:?}", header.zxid);
        }
        self.log(&header, txn, self.digest(), now);
        (header.zxid, changes)
    }

    /// Allocates the next zxid.
    pub(crate) fn next_header(&mut self, session: SessionId, cxid: Xid, time: WallMs) -> TxnHeader {
        self.zxids.proposed = self.zxids.proposed.next();
        TxnHeader { session, cxid, zxid: self.zxids.proposed, time }
    }

    pub(crate) fn digest(&self) -> Option<TxnDigest> {
        (self.settings.digest && !self.withholds_digests)
            .then(|| TxnDigest { version: DIGEST_VERSION, tree: self.tree.digest() })
    }

    /// Appends a transaction that this server has ordered to the journal's queue.
    pub(crate) fn log(&mut self, header: &TxnHeader, txn: &Admitted<'_>, digest: Option<TxnDigest>, now: Now) {
        let txn = txn.txn();
        if self.proposals.are_replicated {
            // In an ensemble, keep the record for the followers, and a checkpoint in case it is truncated later.
            let record = self.proposals.records.bytes(|record| txn::encode(record, header, txn, digest));
            self.storage.journal.append(header.zxid, |bytes| bytes.extend_from_slice(&record));
            self.proposals.unsent.push((header.zxid, record));
            self.tree.checkpoint(header.zxid);
        } else {
            self.storage.journal.append(header.zxid, |record| txn::encode(record, header, txn, digest));
        }
        self.storage.snapshots.on_record();
        self.telemetry.on_record(header.zxid, now);
        self.telemetry.note_digest(header.zxid, self.tree.digest());
    }

    /// Logs a transaction from the leader, without encoding it again.
    pub(crate) fn log_record(&mut self, zxid: Zxid, record: &[u8], now: Now) {
        self.storage.journal.append(zxid, |bytes| bytes.extend_from_slice(record));
        self.storage.snapshots.on_record();
        self.telemetry.on_record(zxid, now);
    }

    /// Sends every shard the committed entries that it does not have yet.
    pub(crate) fn send_commits_to_shards(&mut self, out: &mut Effects) {
        if self.storage.failed {
            return;
        }
        // A leader may have been lost before it answered a `sync`, but after it ordered a later write of this member.
        // Once that write is committed, queue the answer to the `sync` just before it.
        self.release_queue.queue_overtaken_syncs(self.zxids.committed, self.zxids.released);
        if let Some(entries) = self.release_queue.take(self.zxids.committed) {
            if self.settings.audits {
                self.release_queue.emit_audit_records(&entries, out);
            }
            self.send_to_shards(entries, out);
        }
    }

    fn send_to_shards(&mut self, entries: Arc<[Entry]>, out: &mut Effects) {
        self.zxids.released = entries.last().map_or(self.zxids.released, |entry| entry.zxid);
        self.telemetry.stages.on_released(self.zxids.released, self.sessions.clock.last_advanced());
        for shard in 0..self.settings.shard_count {
            out.mail.push((ShardId(shard), ToShard::Batch(Arc::clone(&entries))));
        }
    }

    /// Validates the requests of a client with these identities against the replica's tree.
    #[inline(always)]
    pub(crate) fn prep<'a>(&'a self, ids: &'a [Id], ephemerals: Result<(), ErrorCode>) -> Prep<'a> {
        let withholds_ttl = self.possible_apache.is_some();
        Prep { tree: &self.tree, rules: &self.settings.rules, ids, ephemerals, withholds_ttl, verdicts: None }
    }

    /// Refuses a write. It consumes a zxid and is logged like any other, without a digest (parity ZN-65).
    pub(crate) fn refuse(&mut self, submit: &Submit, code: ErrorCode, now: Now) {
        let header = self.next_header(submit.session, submit.xid, now.wall);
        self.refuse_at(&header, submit, code, now);
    }

    /// As [`Core::refuse`], for a request that has its zxid already.
    pub(crate) fn refuse_at(&mut self, header: &TxnHeader, submit: &Submit, code: ErrorCode, now: Now) {
        self.log(header, &Admitted::error(code), None, now);
        self.queue_reply(submit, header.zxid, Changes::new(), Some(code), Body::Refused(submit.body.clone()));
    }

    /// Queues an answer after everything proposed so far, so that answers stay in request order.
    pub(crate) fn answer_after_commit(&mut self, to: Origin, kind: AnswerKind) {
        let entry = self.answer_entry(to, kind);
        self.release_queue.push(entry);
    }

    /// An entry without changes, which is released after everything proposed so far.
    pub(crate) fn answer_entry(&self, to: Origin, kind: AnswerKind) -> Entry {
        Entry {
            // On a learner, `released` may be the start of an epoch, which is above the last proposal.
            zxid: self.zxids.proposed.max(self.zxids.released),
            changes: Changes::new(),
            answer: Some(Answer { to, kind }),
        }
    }

    /// Sends an answer at once. The answer must not depend on uncommitted state.
    pub(crate) fn answer_now(&mut self, to: Origin, kind: AnswerKind, out: &mut Effects) {
        self.send_commits_to_shards(out);
        let entry = Entry { zxid: self.zxids.released, changes: Changes::new(), answer: Some(Answer { to, kind }) };
        // Send only to the client's shard. Otherwise a client could fill the mailbox of another, busy shard.
        out.mail.push((to.shard, ToShard::Batch([entry].into())));
    }

    /// Deletes containers and TTL nodes that nobody uses, a few at a time.
    pub(crate) fn delete_expired_containers_and_ttls(&mut self, now: Now) {
        for path in self.reaper.due(&self.tree, self.settings.znodes_at_once, now) {
            let prep = self.prep(&[], Ok(()));
            // The znode is checked again: it may have got a child since the scan.
            if let Ok(Txn::Delete { .. }) = prep.delete_container(&path) {
                // A znode whose path exceeds the current record limit stays until the limit is raised again.
                let txn = Txn::Delete { path: Cow::Owned(path.into_string()), container: true };
                let Some(txn) = self.admit(txn) else { continue };
                let (zxid, changes) = self.propose(SessionId::NONE, Xid::default(), &txn, now);
                self.release_queue.push(Entry { zxid, changes, answer: None });
            }
        }
    }

    /// The reply's body for a successful `op`.
    #[inline(always)]
    pub(crate) fn reply_body(&self, op: OpCode, changes: &Changes) -> Body {
        let Some(node) = written(changes) else { return Body::None };
        match op {
            OpCode::Create => Body::Path(node.clone()),
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => Body::PathStat(node.clone()),
            OpCode::SetData | OpCode::SetAcl => Body::Stat,
            OpCode::Reconfig => {
                let mut body = Vec::new();
                Writer(&mut body).buffer(node.data());
                Writer(&mut body).stat(&self.tree.stat_of(node));
                Body::Encoded(body.into())
            }
            _ => Body::None,
        }
    }
}

/// The error that ZooKeeper returns for an undecodable request. setData and setACL validate the path first, so they
/// report a null path as BadArguments.
fn malformed_error(op: OpCode, malformed: Malformed) -> ErrorCode {
    match op {
        OpCode::SetData | OpCode::SetAcl if malformed == Malformed::NULL_STRING => ErrorCode::BadArguments,
        _ => ErrorCode::MarshallingError,
    }
}

/// `sync` answers with the path it was asked for, even a null one.
pub(crate) fn sync_echo(body: &[u8]) -> Body {
    let path = Reader::new(body).string_or_null().ok().flatten();
    let mut echo = Vec::new();
    match path {
        Some(path) => Writer(&mut echo).string(&path),
        None => Writer(&mut echo).buffer(None),
    }
    Body::Encoded(echo.into())
}

/// Whether the request makes an ephemeral with create or create2, alone or in a multi. Apache looks at no other
/// operation (parity SE-43, SE-45). In a multi, ClickHouse Keeper's `CreateIfNotExists` counts too.
pub(crate) fn asks_for_ephemeral(submit: &Submit) -> bool {
    match Request::decode(submit.op, Reader::new(&submit.body)) {
        Ok(Request::Create(create)) => makes_ephemeral(&create),
        Ok(Request::Multi(ops)) => {
            ops.iter().any(|op| matches!(op, MultiOp::Create(create) if makes_ephemeral(create)))
        }
        // A multi with operations of ClickHouse Keeper has a decoder of its own.
        Err(_) if submit.op == OpCode::Multi => {
            let ops = Write::decode_multi(Reader::new(&submit.body)).unwrap_or_default();
            ops.iter().any(|op| match op {
                Write::CreateIfNotExists(create) | Write::Plain(MultiOp::Create(create)) => makes_ephemeral(create),
                _ => false,
            })
        }
        _ => false,
    }
}

fn makes_ephemeral(create: &CreateRequest<'_>) -> bool {
    matches!(create.op, OpCode::Create | OpCode::Create2) && create.is_ephemeral()
}
