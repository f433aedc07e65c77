//! Read-only mode (`readonlymode.enabled`): a member that looks for a leader in vain serves what it has to clients
//! that asked to be served even so.
//!
//! What is shown. The reference serves its tree fast-forwarded through all that is in the log, committed or not. Here
//! shards go on from where they are: what this process knows to be committed, which a deposed leader's or a follower's
//! unconfirmed tail is not. Only what was read from disk, at a start or after a broken synchronization, is shown to its
//! end as the reference does, because nobody can say of a log alone how far it was committed. In either case a client
//! that has seen more is refused, and one that sees this state is told that it is a read-only server's.
//!
//! What is touched: nothing. Its sessions are local ones and end with the mode; no transaction is made, no counter of
//! one moves, and the answers go to the shards beside whatever waits for a commit (spec: quorum 25 T-6, invariant 22).
//!
//! A member that is set to have no vote (damaged, or of an empty disk it does not trust) shows nothing either.
//!
//! Source: ZK: ReadOnlyZooKeeperServer, QuorumPeer.run.

use ringkeeper_state::mail::{AnswerKind, Connect, Service};
use ringkeeper_wire::base::SessionId;

use super::{Member, Role, Turn};

/// How long the search for a leader takes before read-only clients are let in: usually a leader is found sooner.
const GRACE_MS_MIN: u64 = 2000;

impl Member {
    /// Lets read-only clients in once the search for a leader has taken long enough.
    pub fn serve_read_only_when_due(&mut self, turn: &mut Turn<'_>) {
        if self.settings.read_only_mode
            && matches!(self.role, Role::Looking)
            && self.service() == Service::Nobody
            && self.may_vote
            && !turn.core.failed
            && turn.now.mono.millis_since(self.voting.since) >= GRACE_MS_MIN.max(self.settings.tick_ms)
        {
            tracing::warn!(code = "RK3104", zxid = %turn.core.last_released, "no leader is found: serving read-only clients");
            self.serve_clients(Service::ReadOnly, turn);
        }
    }

    /// A handshake of a client that accepts a read-only server.
    pub fn connect_read_only(&mut self, connect: &Connect, turn: &mut Turn<'_>) {
        let Connect { origin, session, .. } = *connect;
        if !self.settings.local_sessions {
            // Any other session takes a transaction. (The reference answers a new one with a bare reply header: UB-15.)
            return self.hang_up(origin, turn);
        }
        if session != SessionId::NONE && turn.core.sessions.contains(session) {
            if let Some(left_out) = turn.core.watch.session_lines.allow(turn.now.mono) {
                tracing::info!(%session, left_out, "a session of the ensemble is not renewed by a read-only server");
            }
            return self.hang_up(origin, turn);
        }
        if !self.connect_locally(connect, turn) {
            // Of another member's session this one may just not have heard.
            let is_own = turn.core.session_ids.has_given(session);
            turn.core.answer_now(origin, if is_own { AnswerKind::Refused } else { AnswerKind::Hangup }, turn.out);
        }
    }
}
