//! Checks that a member never resubmits a write whose client connection it knows to be closed (invariant 66).
//!
//! Members resubmit unanswered writes after they reconnect to a leader. This check follows the messages from a member's
//! shards to its replica, to learn when the replica knew of each closed connection.

use std::collections::BTreeMap;

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::Origin;

use super::machine::Machine;
use super::world::Cluster;
use crate::failure::{Failure, violation};
use crate::protocol::Op;

/// The requests and closed connections that a member's shards have reported to its replica.
#[derive(Default)]
pub(super) struct Submissions {
    /// The connection that sent each request, by (session, xid).
    origins: BTreeMap<(i64, i32), Origin>,
    /// When the replica learned that each connection had closed, in microseconds.
    closed_at: BTreeMap<Origin, u64>,
}

impl Submissions {
    pub(super) fn on_mail(&mut self, mail: &ToReplica, now: u64) {
        match mail {
            ToReplica::Submit(it) => _ = self.origins.insert((it.session.0, it.xid.0), it.origin),
            ToReplica::Gone { origin, .. } => _ = self.closed_at.insert(*origin, now),
            _ => {}
        }
    }
}

impl<M: Machine> Cluster<M> {
    /// Checks a request (session, xid) that the member has forwarded or proposed at time `since` or later. Fails if its
    /// connection had closed before `since`, unless the request is a closeSession.
    pub(super) fn check_not_abandoned(&self, member: usize, request: (i64, i32), since: u64) -> Result<(), Failure> {
        let Some(seen) = self.members[member].server.as_ref().map(|it| &it.serving.submissions) else { return Ok(()) };
        let closed_at = seen.origins.get(&request).and_then(|origin| seen.closed_at.get(origin));
        match self.ground_truth.commits.sent.get(&request) {
            Some(sent) if closed_at.is_some_and(|at| *at < since) && sent.op != Op::CloseSession => {
                // `sent.link` is the id of the client's connection, not a link between members.
                Err(violation!([66], "member {member} submits {:?} of link {}, which has closed", sent.op, sent.link))
            }
            _ => Ok(()),
        }
    }
}
