//! When a client that reconnects gets its *grant*: the answer to its handshake that gives it the session.
//!
//! A session's reads show all its earlier writes that will ever commit (invariant 6). So a reconnection may read only
//! when its logged move is committed. To wait for the session's logged writes alone is not enough: an election may drop
//! the move, and then the old member resubmits what it holds.
//!
//! If the disks are slow, the handshake is answered earlier, and the shard holds the reads back until the grant comes
//! again in its place in the committed stream.

use std::collections::{BTreeSet, VecDeque};

use ringkeeper_state::mail::{AnswerKind, Connect, ToShard};
use ringkeeper_wire::base::{Instant, Origin, Zxid};
use ringkeeper_wire::marks::mark;

use super::requests::Requests;
use crate::replica::member::events::Context;

/// How long a grant waits for the commit of its move before it may leave early.
const WAIT_MS: u64 = 100;

#[derive(Default)]
pub struct Grants {
    /// The unanswered reconnections whose moves are not committed, oldest first.
    queued: VecDeque<Grant>,
    /// Local sessions log no moves. Their reconnections wait for their writes, all of which pass this member.
    local: Vec<Connect>,
}

struct Grant {
    to: Origin,
    /// The grant leaves by itself when this is committed.
    zxid: Zxid,
    since: Instant,
}

impl Grant {
    /// An early grant needs a quorum that was confirmed after the handshake. That quorum has the handshake's touch
    /// (rule L4). It has also confirmed any sync that held back commits which the client saw elsewhere.
    fn may_leave_early(&self, quorum_confirmed_at: Instant, now: Instant) -> bool {
        if quorum_confirmed_at <= self.since && mark("an early grant waits for a quorum") {
            return false;
        }
        now.millis_since(self.since) >= WAIT_MS && mark("a reconnection waits for no disk")
    }
}

impl Grants {
    /// Records that this connection's handshake reply is queued after the last proposal.
    pub fn on_queued(&mut self, to: Origin, cx: &Context<'_>) {
        self.queued.push_back(Grant { to, zxid: cx.core.zxids.proposed, since: cx.now.mono });
    }

    /// Answers the reconnection of a local session, at once unless it has writes under way.
    pub fn grant_local(&mut self, connect: &Connect, requests: &Requests, cx: &mut Context<'_>) {
        let Connect { origin, session, timeout_ms, .. } = *connect;
        if requests.has_write(cx.core, |write, _| write.session == session)
            && mark("a local session waits for its writes")
        {
            self.local.retain(|earlier| earlier.session != session);
            return self.local.push(connect.clone());
        }
        cx.core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
    }

    pub fn tick(&mut self, quorum_confirmed_at: Instant, requests: &Requests, cx: &mut Context<'_>) {
        self.retry_local(requests, cx);
        self.grant_early(quorum_confirmed_at, cx);
    }

    fn retry_local(&mut self, requests: &Requests, cx: &mut Context<'_>) {
        // A restore ends all sessions, and the zxid of the backup is not committed yet.
        if cx.core.restore.is_under_way() && !self.local.is_empty() && mark("no grant leaves during a restore") {
            for connect in self.local.drain(..) {
                cx.core.answer_now(connect.origin, AnswerKind::Hangup, cx.out);
            }
        }
        for connect in std::mem::take(&mut self.local) {
            self.grant_local(&connect, requests, cx);
        }
    }

    /// Sends a copy of each grant that has waited too long. The original stays queued, and will release the reads.
    fn grant_early(&mut self, quorum_confirmed_at: Instant, cx: &mut Context<'_>) {
        self.queued.retain(|grant| grant.zxid > cx.core.zxids.committed);
        let mut due = BTreeSet::new();
        while let Some(grant) =
            self.queued.pop_front_if(|grant| grant.may_leave_early(quorum_confirmed_at, cx.now.mono))
        {
            due.insert(grant.to);
        }
        if due.is_empty() {
            return;
        }
        let grants = cx.core.waiting.answers().filter(|answer| matches!(answer.kind, AnswerKind::Granted { .. }));
        let copies: Vec<_> = grants.filter(|answer| due.contains(&answer.to)).cloned().collect();
        for answer in copies {
            if mark("reads wait for the move") {
                cx.out.mail.push((answer.to.shard, ToShard::MovePending(answer.to.conn)));
            }
            cx.core.answer_now(answer.to, answer.kind, cx.out);
        }
    }
}
