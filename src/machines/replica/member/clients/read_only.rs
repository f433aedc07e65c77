//! With `readonlymode.enabled`, a member that finds no leader serves what it has to clients that accept that.
//!
//! Apache serves its tree fast-forwarded through all that is in the log, committed or not. Here shards go on from where
//! they are, which is what this process knows to be committed: not the unconfirmed tail of a deposed leader or of a
//! follower. Only a state that was read from disk, at a start or after a broken synchronization, is shown to its end as
//! Apache does, because a log alone does not say how far it was committed. In either case a client that has seen more
//! is refused, and one that sees this state is told that it is a read-only server's.
//!
//! The mode changes nothing. Its sessions are local ones and end with it; no transaction is made, no zxid moves, and
//! the answers go to the shards beside whatever waits for a commit (spec: quorum 25 T-6, invariant 22). A member that
//! has no vote (its disk is damaged, prepared from a backup, or known to be lost) shows nothing.
//!
//! Source: ZK: ReadOnlyZooKeeperServer, QuorumPeer.run.

use ringkeeper_state::mail::{AnswerKind, Connect, Service};
use ringkeeper_wire::base::SessionId;

use super::Clients;
use super::sessions::disconnect;
use crate::replica::EnsembleSettings;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

/// How long the search for a leader takes before read-only clients are let in: usually a leader is found sooner.
const READ_ONLY_AFTER_MS_MIN: u64 = 2000;

impl Member {
    /// Lets read-only clients in once the search for a leader has taken long enough.
    pub(in super::super) fn serve_read_only_when_due(&mut self, cx: &mut Context<'_>) {
        let settings = &self.ensemble.settings;
        let is_idle = matches!(self.role, Role::Looking) && self.clients.service() == Service::Nobody;
        if !settings.read_only_mode || !is_idle {
            return;
        }
        let may_show_data = self.data.may_vote && !self.data.is_prepared(cx.core) && !cx.core.storage.failed;
        let wait_ms = READ_ONLY_AFTER_MS_MIN.max(settings.tick_ms);
        if may_show_data && self.ensemble.voting.looking_ms(cx.now.mono) >= wait_ms {
            tracing::warn!(
                code = "RK3104", zxid = %cx.core.zxids.released,
                "no leader is found: serving read-only clients"
            );
            self.clients.serve(Service::ReadOnly, cx);
        }
    }
}

impl Clients {
    /// A handshake of a client that accepts a read-only server.
    pub fn connect_read_only(
        &mut self,
        connect: &Connect,
        role: &Role,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let Connect { origin, session, .. } = *connect;
        if !settings.local_sessions {
            // A global session takes a transaction. (Apache answers a new one with a bare reply header: UB-15.)
            return disconnect(origin, role, cx);
        }
        if session != SessionId::NONE && cx.core.sessions.table.contains(session) {
            if let Some(left_out) = cx.core.telemetry.session_log.allow(cx.now.mono) {
                tracing::info!(%session, left_out, "a read-only server cannot renew a global session");
            }
            return disconnect(origin, role, cx);
        }
        let is_local = self.connect_locally(connect, role, settings, cx);
        if !is_local {
            // The session is unknown here. `Refused` tells the client that it has expired, so that is said only of an
            // id that this server gave. Another member's session may just not have reached this one: `Hangup` closes
            // without an answer, and the client keeps its session and tries again.
            let is_id_from_here = cx.core.sessions.ids.has_given(session);
            cx.core.answer_now(origin, if is_id_from_here { AnswerKind::Refused } else { AnswerKind::Hangup }, cx.out);
        }
    }
}
