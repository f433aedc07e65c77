//! The replica's part of linearizable reads. Before such a read, a shard requests a barrier (`shard/reads/barrier.rs`). The
//! answer must reach the shard after all transactions that were committed anywhere before the request.
//!
//! Under a ringkeeper leader, a barrier is a `sync`, which the leader confirms with a quorum. An Apache leader answers
//! a `sync` even after it has been replaced. So under Apache, a barrier is a write that always fails, because its error
//! transaction needs a quorum.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringkeeper_state::mail::{AnswerKind, Body, Submit};
use ringkeeper_wire::base::{AuthIds, ErrorCode, Origin, SessionId, ShardId, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_zab::Leader;
use ringkeeper_zab::sessions::Ability;

use super::requests::{Request, Requests};
use crate::replica::member::events::Context;
use crate::replica::member::leader::answer_when_confirmed;
use crate::replica::member::learner::following::Following;
use crate::replica::member::role::Role;

/// The request body: the path "/" and the version -1. Deleting the root always fails.
const DELETE_ROOT_BODY: &[u8] = b"\0\0\0\x01/\xff\xff\xff\xff";

#[derive(Default)]
pub(crate) struct Barriers {
    /// The xid of each shard's newest barrier, answered or not. Resending is safe, because shards ignore duplicate
    /// answers.
    newest_xids: BTreeMap<ShardId, Xid>,
    /// The session id for the failing writes. It is allocated once, and no session is ever opened with it.
    unused_session: Option<SessionId>,
}

impl Barriers {
    /// Submits a shard's barrier. A learner waits for its first lease, because the lease shows whether the leader runs
    /// ringkeeper, and so which kind of barrier to send.
    pub(crate) fn on_barrier_request(
        &mut self,
        shard: ShardId,
        xid: Xid,
        role: &mut Role,
        requests: &mut Requests,
        cx: &mut Context<'_>,
    ) {
        self.newest_xids.insert(shard, xid);
        match role {
            Role::Leading(leader) if leader.is_established() => confirm(Origin::barrier(shard), xid, leader, cx),
            Role::Following(following) if following.has_lease => {
                self.forward(Origin::barrier(shard), xid, following, requests, cx)
            }
            _ => {} // `confirm_again` or `forward_again` submits it later.
        }
    }

    /// Resubmits each shard's newest barrier when this server starts to lead an epoch.
    pub(crate) fn confirm_again(&self, leader: &mut Leader, cx: &mut Context<'_>) {
        for (shard, xid) in &self.newest_xids {
            confirm(Origin::barrier(*shard), *xid, leader, cx);
        }
    }

    /// Resubmits each shard's newest barrier on a learner, once the first lease has shown what the leader supports.
    pub(crate) fn forward_again(&mut self, following: &mut Following, requests: &mut Requests, cx: &mut Context<'_>) {
        for (shard, xid) in self.newest_xids.clone() {
            self.forward(Origin::barrier(shard), xid, following, requests, cx);
        }
    }

    /// Call when all clients are disconnected.
    pub(crate) fn clear(&mut self) {
        self.newest_xids.clear();
    }

    fn forward(
        &mut self,
        origin: Origin,
        xid: Xid,
        following: &mut Following,
        requests: &mut Requests,
        cx: &mut Context<'_>,
    ) {
        let request = |session, op| Submit {
            origin,
            session,
            xid,
            op,
            body: Bytes::from(DELETE_ROOT_BODY),
            ids: AuthIds::default(),
        };
        // A ringkeeper leader confirms each `sync` with a quorum.
        let barrier = if following.learner.leader_ability() == Ability::Full {
            Request::Sync(request(SessionId::NONE, OpCode::Sync))
        } else {
            let session = *self.unused_session.get_or_insert_with(|| cx.core.new_session_id());
            Request::Write(request(session, OpCode::Delete), Some(ErrorCode::BadArguments))
        };
        requests.send(barrier, &mut following.learner, cx);
    }
}

fn confirm(origin: Origin, xid: Xid, leader: &mut Leader, cx: &mut Context<'_>) {
    answer_when_confirmed(leader, origin, AnswerKind::Reply { xid, error: None, body: Body::None }, cx);
}
