//! The replica's part of linearizable reads (`shard/barrier.rs`): a shard's barrier is answered after everything that
//! was committed anywhere before it was asked for.
//!
//! That is a `sync` where the leader has a quorum confirm it. Apache's leader answers a `sync` even when it has been
//! replaced, so under that one a barrier is a write that fails: its transaction needs a quorum.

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

/// The path "/" as a record, and the version -1 after it. Nobody may delete the root.
const ROOT: &[u8] = b"\0\0\0\x01/\xff\xff\xff\xff";

#[derive(Default)]
pub struct Barriers {
    /// The number of each shard's newest barrier. A shard ignores an answer that it has had already.
    newest: BTreeMap<ShardId, Xid>,
    /// An id for the failing writes, which no session has.
    nobody: Option<SessionId>,
}

impl Barriers {
    pub fn on_asked(&mut self, submit: &Submit, role: &mut Role, requests: &mut Requests, cx: &mut Context<'_>) {
        self.newest.insert(submit.origin.shard, submit.xid);
        match role {
            Role::Leading(leader) if leader.is_established() => confirm(submit.origin, submit.xid, leader, cx),
            Role::Following(following) if following.has_lease => {
                self.forward(submit.origin, submit.xid, following, requests, cx)
            }
            _ => {} // `confirm_again` or `forward_again` takes it up.
        }
    }

    /// This server leads a new epoch. The barriers of the last one, and those that have come since, go on.
    pub fn confirm_again(&self, leader: &mut Leader, cx: &mut Context<'_>) {
        for (shard, xid) in &self.newest {
            confirm(Origin::barrier(*shard), *xid, leader, cx);
        }
    }

    /// The same on a learner, whose first lease has shown what kind of leader it has.
    pub fn forward_again(&mut self, following: &mut Following, requests: &mut Requests, cx: &mut Context<'_>) {
        for (shard, xid) in self.newest.clone() {
            self.forward(Origin::barrier(shard), xid, following, requests, cx);
        }
    }

    /// All clients are disconnected.
    pub fn clear(&mut self) {
        self.newest.clear();
    }

    fn forward(
        &mut self,
        origin: Origin,
        xid: Xid,
        following: &mut Following,
        requests: &mut Requests,
        cx: &mut Context<'_>,
    ) {
        let request =
            |session, op| Submit { origin, session, xid, op, body: Bytes::from(ROOT), ids: AuthIds::default() };
        let barrier = if following.learner.leader_ability() >= Ability::LogsMoves {
            Request::Sync(request(SessionId::NONE, OpCode::Sync))
        } else {
            let session = *self.nobody.get_or_insert_with(|| cx.core.sessions.new_id());
            Request::Write(request(session, OpCode::Delete), Some(ErrorCode::BadArguments))
        };
        requests.send(barrier, &mut following.learner, cx);
    }
}

fn confirm(origin: Origin, xid: Xid, leader: &mut Leader, cx: &mut Context<'_>) {
    answer_when_confirmed(leader, origin, AnswerKind::Reply { xid, error: None, body: Body::None }, cx);
}
