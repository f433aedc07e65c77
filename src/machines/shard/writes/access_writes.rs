//! Applies the access rules to a write, before the replica gets it. A refused write never leaves the shard.
//!
//! A single ClickHouse Keeper operation is checked and submitted as a multi.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringkeeper_state::access::{Action, Enforcer, Requester};
use ringkeeper_state::mail::{Audited, AuditedWrite, Body};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{Node, Tree, acl};
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Perms, Xid};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{self, Request, RequestHeader};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::keeper_writes::encode_as_multi;
use super::rejection::Rejection;
use crate::shard::access::requester;
use crate::shard::clients::queue::WriteForm;
use crate::shard::{Effects, Shard};

enum Verdict {
    /// Send the write to the replica. `Some` holds a rewritten multi that replaces the client's.
    Submit(Option<Bytes>),
    Refuse(Rejection),
}

/// Checks the writes of one client against the access rules.
struct WriteChecker<'a> {
    enforcer: &'a Enforcer,
    who: Requester<'a>,
    tree: &'a Tree,
    auth: &'a AuthRules,
}

impl WriteChecker<'_> {
    /// The error for an operation that the rules forbid. `None` if it is allowed.
    fn denial_error(&self, action: Action, path: &str) -> Option<ErrorCode> {
        self.enforcer.check(&self.who, action, path, &|| self.tree.get(path).is_some()).err()
    }

    fn no_auth_if_denied(&self, action: Action, path: &str) -> Option<ErrorCode> {
        (!self.enforcer.allows(&self.who, action, path.as_bytes())).then_some(ErrorCode::NoAuth)
    }

    fn check_single(&self, op: OpCode, record: &[u8]) -> Result<Verdict, Malformed> {
        let request = Request::decode(op, Reader::new(record))?;
        let error = Action::of_request(&request).and_then(|(action, path)| self.denial_error(action, path));
        Ok(error.map_or(Verdict::Submit(None), |error| Verdict::Refuse(error.into())))
    }

    /// Checks each operation of a multi. The first refusal fails the multi. The remaining operations are checked
    /// too, so that all their refusals are recorded.
    fn check_multi(&self, record: &[u8]) -> Result<Verdict, Malformed> {
        let (mut reader, mut count, mut failure) = (Reader::new(record), 0, None);
        // The rewritten multi, and the offset in `record` up to which it is complete.
        let (mut rewritten, mut copied_to_offset) = (Vec::new(), 0);
        // A recursive delete may be checked against thousands of rules, so each path is checked only once.
        let mut recursive_deletes = BTreeSet::new();
        let verdicts = acl::Verdicts::default();
        loop {
            let start = record.len() - reader.rest().len();
            let Some(code) = request::multi_header(&mut reader)? else { break };
            let write = Write::decode(code, &mut reader)?;
            let (action, path) = Action::of_write(&write);
            let error = match write {
                Write::RemoveRecursive { .. } if !recursive_deletes.insert(path.to_owned()) => None,
                Write::CreateIfNotExists(_) => match self.denial_error(action, path) {
                    // The client may not create this znode, but it exists, so the operation should succeed without
                    // effect. Replace it by a check, so that nothing is created if the znode is deleted meanwhile.
                    Some(ErrorCode::NodeExists)
                        if self.tree.get(path).is_some_and(|it| self.acl_permits_check(&it, &verdicts)) =>
                    {
                        rewritten.extend_from_slice(&record[copied_to_offset..start]);
                        write_check(&mut Writer(&mut rewritten), path);
                        copied_to_offset = record.len() - reader.rest().len();
                        None
                    }
                    Some(ErrorCode::NodeExists) => self.no_auth_if_denied(action, path),
                    other => other,
                },
                // `TryRemove` never fails with NoNode or NotEmpty, so those errors cannot stand in for NoAuth.
                Write::TryRemove { .. } => self.no_auth_if_denied(action, path),
                _ => self.denial_error(action, path),
            };
            failure = failure.or(error.map(|error| (count, error)));
            count += 1;
        }
        Ok(match failure {
            Some((failed_at, error)) => Verdict::Refuse(Rejection::of_operation(failed_at, count, error)),
            None => Verdict::Submit(
                (copied_to_offset > 0).then(|| [&rewritten, &record[copied_to_offset..]].concat().into()),
            ),
        })
    }

    /// Whether the znode's ACL lets the client run a `check` operation on it.
    fn acl_permits_check(&self, node: &Node<'_>, verdicts: &acl::Verdicts) -> bool {
        verdicts.permits((node.acl_id(), node.acl()), self.who.ids, Perms::READ, self.auth)
    }
}

/// An operation of a multi that checks whether `path` exists.
fn write_check(w: &mut Writer<'_>, path: &str) {
    reply::multi_header(w, OpCode::Check.code(), -1);
    w.string(path);
    // Any version.
    w.i32(-1);
}

impl Shard {
    /// Sends the write to the replica, or refuses it.
    #[cold]
    #[inline(never)]
    pub(crate) fn submit_with_rules(
        &mut self,
        conn: ConnId,
        (xid, op, form): (Xid, OpCode, WriteForm),
        payload: &[u8],
        now: Now,
        out: &mut Effects,
    ) {
        let (Some(c), Some(enforcer)) = (self.clients.conns.get(conn), &self.clients.access.enforcer) else { return };
        let checker = WriteChecker {
            enforcer,
            who: requester(&c.ids, &c.peer),
            tree: &self.committed.tree,
            auth: &self.settings.auth,
        };
        let record = if form == WriteForm::SingleKeeperOp {
            &encode_as_multi(form, payload)
        } else {
            &payload[RequestHeader::BYTES..]
        };
        let verdict = if op == OpCode::Multi { checker.check_multi(record) } else { checker.check_single(op, record) };
        // In report mode the check has only recorded the violations. The write goes ahead unchanged.
        let verdict = if enforcer.enforced().is_none() { Ok(Verdict::Submit(None)) } else { verdict };
        let rejection = match verdict {
            Ok(Verdict::Submit(rewritten)) => {
                return self.send_to_replica(conn, (xid, op, form), payload, rewritten, now, out);
            }
            // The client sent no multi, so it expects a plain error.
            Ok(Verdict::Refuse(multi)) if form == WriteForm::SingleKeeperOp => multi.error.into(),
            Ok(Verdict::Refuse(rejection)) => rejection,
            // Never forward an unchecked request: an Apache leader might be able to decode and execute it.
            Err(_) if form == WriteForm::SingleKeeperOp => ErrorCode::MarshallingError.into(),
            Err(_) => Rejection::of_request(op.code(), record, ErrorCode::MarshallingError),
        };
        if self.settings.audits && op.is_audited() {
            let (request, ids, error) = (Bytes::copy_from_slice(record), c.ids.clone(), Some(rejection.error));
            out.audit.push(Audited::Deed(AuditedWrite {
                session: c.session,
                op,
                request,
                ids,
                error,
                body: Body::None,
            }));
        }
        self.replies().refuse(conn, xid, rejection, out);
    }
}
