//! Records for the audit log: the committed requests of this server's clients, and the ephemerals of ended sessions
//! (parity AU-01, AU-08).

use ringkeeper_state::mail::{Answer, AnswerKind, Audited, AuditedWrite, Entry, Submit};
use ringkeeper_state::tree::Change;
use ringkeeper_wire::base::{Origin, Zxid};

use super::waiting::ReleaseQueue;
use crate::replica::Effects;

impl ReleaseQueue {
    /// Keeps a request and its answer for the audit log. Skips forwarded requests, which the client's own server
    /// audits.
    pub(crate) fn queue_for_audit(&mut self, submit: &Submit, zxid: Zxid, answer: &Answer) {
        let AnswerKind::Reply { error, body, .. } = &answer.kind else { return };
        if submit.origin == Origin::ELSEWHERE || !submit.op.is_audited() {
            return;
        }
        let record = AuditedWrite {
            session: submit.session,
            op: submit.op,
            request: submit.body.clone(),
            ids: submit.ids.clone(),
            error: *error,
            body: body.clone(),
        };
        self.push_audit_record(zxid, record);
    }

    /// Hands the audit records of these committed entries to the driver.
    pub(crate) fn emit_audit_records(&mut self, entries: &[Entry], out: &mut Effects) {
        for entry in entries {
            while let Some(record) = self.take_audit_record(entry.zxid) {
                out.audit.push(Audited::Deed(record));
            }
            // A closeSession's changes are the removals of its ephemerals, followed by `SessionClosed`.
            let Some(Change::SessionClosed { session }) = entry.changes.last() else { continue };
            let removed = |change: &Change| match change {
                Change::Remove { node, .. } => Some(node.clone()),
                _ => None,
            };
            let ephemerals: Vec<_> = entry.changes.iter().filter_map(removed).collect();
            if !ephemerals.is_empty() {
                out.audit.push(Audited::Ended { session: *session, ephemerals });
            }
        }
    }
}
