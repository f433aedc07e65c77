//! Handles session handshakes on the leader. Each reconnection is logged as a move.
//!
//! The leader also relays touches to the voters. A new leader can then continue the session timeouts instead of
//! restarting them.

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{AnswerKind, Connect};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, LinkId, SessionId};
use ringkeeper_wire::codec::peer::Revalidated;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::Leader;

use super::answer_when_confirmed;
use crate::replica::core::EndAt;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::LeadHandler;
use crate::replica::member::role::Master;

/// Handles the operator's request to end a session, from this server or from a learner.
pub(crate) fn end_as_leader(
    session: SessionId,
    by: &AuthIds,
    end_at: EndAt,
    leader: &mut Leader,
    cx: &mut Context<'_>,
) {
    if cx.core.end_for_operator(session, by, end_at, cx.now) {
        // Rule L7: list the session in the next leases, so that the client's member stops serving it.
        leader.note_expiry_of(session, cx.core.proposed());
    }
}

impl LeadHandler<'_> {
    /// A handshake of this leader's own client.
    pub(crate) fn on_connect(&mut self, connect: &Connect, cx: &mut Context<'_>) {
        let Connect { origin, session, timeout_ms, .. } = *connect;
        let wants_new_session = session == SessionId::NONE;
        if wants_new_session {
            return cx.core.connect(connect, cx.now);
        }
        if cx.core.sessions().is_evicted(session) {
            return cx.core.answer_after_commit(origin, AnswerKind::Hangup); // Rule X3.
        }
        let is_alive = cx.core.renew_session(session, timeout_ms);
        if !is_alive {
            // Tell the client that its session has expired only after a quorum has confirmed this leader. The session's
            // end may not be committed yet. Or this leader may have been replaced, and the session may have been
            // created by its successor.
            return answer_when_confirmed(self.leader, origin, AnswerKind::Refused, cx);
        }
        cx.core.log_raised_timeout(session, timeout_ms, cx.now);
        // Rule O2: log every move, so that the client's previous member closes its old connection. This includes a
        // client that was last seen here, because it may have used another member under a newer leader since.
        let comes_from_elsewhere = cx.core.sessions().connection_of(session).is_none();
        if comes_from_elsewhere || mark("a leader logs every reconnection") {
            cx.core.log_move(session, cx.now);
        }
        self.relay_handshake_to_voters(session, timeout_ms, cx);
        // This is certainly the session's newest connection. Its reply waits for the move's commit, but `grants` sends
        // a copy earlier if the disks are slow.
        self.clients.moves.forget(session);
        cx.core.grant(connect);
        self.clients.grants.on_queued(origin, cx);
    }

    /// A learner asks whether the session that its client claims is alive.
    pub(crate) fn on_revalidate(&mut self, link: LinkId, session: SessionId, timeout_ms: i32, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        core.count(Counter::RevalidateCount);
        // Rule X3: a learner that still has the session takes a refusal as a reason to close the connection.
        let valid = !core.sessions().is_evicted(session) && core.renew_session(session, timeout_ms);
        if valid {
            core.log_raised_timeout(session, timeout_ms, cx.now);
            core.transfer_session(session, Owner::Learner(link));
            core.log_move(session, cx.now);
            self.relay_handshake_to_voters(session, timeout_ms, cx);
        }
        // Send the pending proposals before the answer. They may include writes that the session sent through its
        // former member.
        Master::Leader(self.leader).send_proposals(cx);
        let answer = Revalidated { session, valid }.packet();
        let is_raised = cx.core.sessions().last_raise > cx.core.committed();
        // A refusal waits until a quorum confirms this leader: the session's end may not be committed yet, and a leader
        // that has been replaced does not know the newest sessions.
        cx.steps.leader(|out| match valid {
            true => self.leader.answer_when_committed(link, &answer, is_raised, out),
            false => self.leader.confirm(link, &answer, out),
        });
    }

    /// Records the handshake as a touch, and sends it to the voters at once. A handshake may be answered only when a
    /// quorum has its touch (rule L4). The touch is sent before the move's proposal, so every voter that acknowledges
    /// the move has it.
    fn relay_handshake_to_voters(&mut self, session: SessionId, timeout_ms: i32, cx: &mut Context<'_>) {
        self.clients.leases.touches.touch(session, timeout_ms, cx.now.mono);
        self.relay_touches(cx);
    }

    /// Updates the record of touches, and relays the new ones. Must come before each round of pings: a voter's answer
    /// then shows that it has the touches (rule E3).
    pub(crate) fn relay_session_activity(&mut self, cx: &mut Context<'_>) {
        let views = self.ensemble.views();
        let quorum = ringkeeper_zab::sessions::Ensemble {
            quorum_confirmed_at: self.leader.led(),
            is_quorum: &|counts| views.has_quorum_of(counts),
            all_share_touches: !self.leader.learners().are_mixed(),
            are_all_leased: !self.leader.is_mixed(),
        };
        let touches = &mut self.clients.leases.touches;
        // Forget ended sessions. `advance` tracks whether the record is complete, so that expiry may rely on it.
        touches.sweep(cx.core.session_table(), cx.now.mono);
        touches.advance(&quorum, cx.core.session_table(), cx.now.mono);
        self.relay_touches(cx);
        self.clients.leases.on_relayed(cx.now.mono);
    }

    fn relay_touches(&mut self, cx: &mut Context<'_>) {
        let touches = &mut self.clients.leases.touches;
        let has_sent = cx.steps.master(|out| self.leader.learners_mut().relay_touches(touches, cx.now.mono, out));
        if has_sent {
            self.leader.on_touches_relayed();
        }
    }
}
