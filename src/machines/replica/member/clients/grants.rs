//! Decides when a reconnecting client gets its *grant*, which is the handshake reply that gives it the session.
//!
//! The grant normally waits until the session's move is committed. The reason is that a session's reads must show all
//! its earlier writes (invariant 6). Suppose that a client sends a write to member A, gets no answer, and reconnects to
//! B. If an election drops the uncommitted move, A may resubmit that write. Any read that B had answered by then would
//! have missed the write.
//!
//! With slow disks, the commit can take long. So after 100 ms a copy of the grant is sent early, and the client is
//! connected. The shard still delays the client's reads. It releases them when the original grant arrives with the
//! commit.

use std::collections::{BTreeSet, VecDeque};

use ringkeeper_state::mail::{AnswerKind, Connect, ToShard};
use ringkeeper_wire::base::{Instant, Origin, Zxid};
use ringkeeper_wire::marks::mark;

use super::requests::Requests;
use crate::replica::member::events::Context;

/// How long a grant waits for the commit of its move before it may leave early.
const EARLY_GRANT_AFTER_MS: u64 = 100;

#[derive(Default)]
pub(crate) struct Grants {
    /// The reconnections that may still need an early grant, oldest first. Each tick drops the committed entries.
    queued: VecDeque<Grant>,
    /// Reconnections of local sessions, at most one per session. Local sessions log no moves. All their writes pass
    /// through this member, so a reconnection waits for those writes instead.
    local: Vec<Connect>,
}

struct Grant {
    to: Origin,
    /// The grant is sent in the normal way when this zxid is committed.
    zxid: Zxid,
    queued_at: Instant,
}

impl Grant {
    /// Whether the grant may be sent before its move is committed. It must have waited for [`EARLY_GRANT_AFTER_MS`]. A
    /// quorum must also have answered a ping of the leader since the grant was queued, which `quorum_confirmed_at`
    /// shows. That answer has two effects:
    ///
    /// - It proves that a quorum knows that the session is alive (rule L4).
    /// - It completes any earlier `sync`. A pending `sync` holds back later commits, which this client may have seen on
    ///   its previous member already.
    fn may_send_before_commit(&self, quorum_confirmed_at: Instant, now: Instant) -> bool {
        if quorum_confirmed_at <= self.queued_at && mark("an early grant waits for a quorum") {
            return false;
        }
        now.millis_since(self.queued_at) >= EARLY_GRANT_AFTER_MS && mark("a reconnection waits for no disk")
    }
}

impl Grants {
    /// Records that this connection's handshake reply is queued after the last proposal.
    pub(crate) fn on_queued(&mut self, to: Origin, cx: &Context<'_>) {
        self.queued.push_back(Grant { to, zxid: cx.core.proposed(), queued_at: cx.now.mono });
    }

    /// Answers the reconnection of a local session, at once unless it has writes under way.
    pub(crate) fn grant_local(&mut self, connect: &Connect, requests: &Requests, cx: &mut Context<'_>) {
        let Connect { origin, session, timeout_ms, .. } = *connect;
        if requests.has_write(cx.core, |write, _| write.session == session)
            && mark("a local session waits for its writes")
        {
            self.local.retain(|earlier| earlier.session != session);
            return self.local.push(connect.clone());
        }
        cx.core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
    }

    pub(crate) fn tick(&mut self, quorum_confirmed_at: Instant, requests: &Requests, cx: &mut Context<'_>) {
        self.retry_local(requests, cx);
        self.grant_early(quorum_confirmed_at, cx);
    }

    fn retry_local(&mut self, requests: &Requests, cx: &mut Context<'_>) {
        // A backup is being restored. A grant would expose the backup's zxid before it is committed, and the restore
        // ends all sessions anyway. So close the waiting connections.
        if cx.core.restore_stage().is_under_way() && !self.local.is_empty() && mark("no grant leaves during a restore")
        {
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
        self.queued.retain(|grant| grant.zxid > cx.core.committed());
        let mut due = BTreeSet::new();
        while let Some(grant) =
            self.queued.pop_front_if(|grant| grant.may_send_before_commit(quorum_confirmed_at, cx.now.mono))
        {
            due.insert(grant.to);
        }
        if due.is_empty() {
            return;
        }
        // Rule T2: a grant of a raised timeout must wait for the commit.
        let committed_ms = cx.core.committed_timeouts_ms();
        let grants = cx.core.release_queue().answers().filter(|answer| match answer.kind {
            AnswerKind::Granted { session, timeout_ms } => {
                committed_ms.get(&session).is_none_or(|ms| timeout_ms <= *ms) || !mark("a grant waits for its timeout")
            }
            _ => false,
        });
        let copies: Vec<_> = grants.filter(|answer| due.contains(&answer.to)).cloned().collect();
        for answer in copies {
            if mark("reads wait for the move") {
                // Make the shard delay this connection's reads.
                cx.out.mail.push((answer.to.shard, ToShard::MovePending(answer.to.conn)));
            }
            cx.core.answer_now(answer.to, answer.kind, cx.out);
        }
    }
}
