//! For the audit log: what clients of this server did, once it is committed, and what ended with sessions (parity AU-01, AU-08).

use ringkeeper_state::mail::{Answer, AnswerKind, Audited, Deed, Entry, Submit};
use ringkeeper_state::tree::Change;
use ringkeeper_wire::base::{Origin, Zxid};

use super::Core;
use crate::replica::Effects;

impl Core {
    /// A client asked this and will be answered that. Those of other servers are in their own server's log.
    pub fn note(&mut self, submit: &Submit, zxid: Zxid, answer: &Answer) {
        let AnswerKind::Reply { error, body, .. } = &answer.kind else { return };
        if submit.origin == Origin::ELSEWHERE || !submit.op.is_audited() {
            return;
        }
        let deed = Deed {
            session: submit.session,
            op: submit.op,
            request: submit.body.clone(),
            ids: submit.ids.clone(),
            error: *error,
            body: body.clone(),
        };
        self.waiting.note(zxid, deed);
    }

    /// These entries are committed.
    pub fn tell_audit(&mut self, entries: &[Entry], out: &mut Effects) {
        for entry in entries {
            while let Some(deed) = self.waiting.take_deed(entry.zxid) {
                out.audit.push(Audited::Deed(deed));
            }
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
