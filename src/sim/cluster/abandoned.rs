//! A member never resubmits the write of a connection that it knows to be closed (invariant 66).

use std::collections::BTreeMap;

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::Origin;

use super::machine::Machine;
use super::world::Cluster;
use crate::failure::{Failure, broken};
use crate::protocol::Op;

/// What one replica has been told by its shards.
#[derive(Default)]
pub struct Submissions {
    /// By session and xid.
    origins: BTreeMap<(i64, i32), Origin>,
    closed_at: BTreeMap<Origin, u64>,
}

impl Submissions {
    pub fn on_mail(&mut self, mail: &ToReplica, now: u64) {
        match mail {
            ToReplica::Submit(it) => _ = self.origins.insert((it.session.0, it.xid.0), it.origin),
            ToReplica::Gone { origin, .. } => _ = self.closed_at.insert(*origin, now),
            _ => {}
        }
    }
}

impl<M: Machine> Cluster<M> {
    /// The member has forwarded or ordered this request, at `since` or later.
    pub(super) fn check_not_abandoned(&self, member: usize, request: (i64, i32), since: u64) -> Result<(), Failure> {
        let Some(told) = self.members[member].server.as_ref().map(|it| &it.serving.submissions) else { return Ok(()) };
        let closed_at = told.origins.get(&request).and_then(|origin| told.closed_at.get(origin));
        match self.ledger.commits.sent.get(&request) {
            Some(sent) if closed_at.is_some_and(|at| *at < since) && sent.op != Op::CloseSession => {
                Err(broken!([66], "member {member} submits {:?} of link {}, which has closed", sent.op, sent.link))
            }
            _ => Ok(()),
        }
    }
}
