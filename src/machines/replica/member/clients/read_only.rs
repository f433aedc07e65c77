//! Read-only mode. With `readonlymode.enabled`, a member without a leader serves reads to clients that accept this
//! mode.
//!
//! Apache serves everything in its log, committed or not. ringkeeper serves only the transactions that it knows to be
//! committed. The exception is a state loaded from disk, at startup or after an aborted synchronization. That state is
//! served in full, because the journal does not record how far it was committed. A client that has seen a later zxid is
//! refused. Other clients are told that the server is read-only.
//!
//! The mode never makes a transaction or advances a zxid (quorum 25 T-6, invariant 22). Its sessions are local
//! sessions, and end with the mode. Its answers do not wait for a commit in the `ReleaseQueue`. A member serves nothing
//! if its data is damaged, lost, or freshly restored from a backup.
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

/// A member looks for a leader at least this long before it admits read-only clients. Most elections end sooner.
const READ_ONLY_AFTER_MS_MIN: u64 = 2000;

impl Member {
    /// Lets read-only clients in once the search for a leader has taken long enough.
    pub(in super::super) fn serve_read_only_when_due(&mut self, cx: &mut Context<'_>) {
        let settings = &self.ensemble.settings;
        let is_idle = matches!(self.role, Role::Looking) && self.clients.service() == Service::Nobody;
        if !settings.read_only_mode || !is_idle {
            return;
        }
        let may_show_data = self.data.may_vote && !self.data.is_prepared(cx.core) && !cx.core.has_disk_failed();
        let wait_ms = READ_ONLY_AFTER_MS_MIN.max(settings.tick_ms);
        if may_show_data && self.ensemble.voting.looking_ms(cx.now.mono) >= wait_ms {
            tracing::warn!(
                code = "RK3104", zxid = %cx.core.released(),
                "no leader is found: serving read-only clients"
            );
            self.clients.serve(Service::ReadOnly, cx);
        }
    }
}

impl Clients {
    /// A handshake of a client that accepts a read-only server.
    pub(crate) fn connect_read_only(
        &mut self,
        connect: &Connect,
        role: &Role,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let Connect { origin, session, .. } = *connect;
        if !settings.local_sessions {
            // Creating a global session needs a transaction. (Apache sends a bare reply header here: UB-15.)
            return disconnect(origin, role, cx);
        }
        if session != SessionId::NONE && cx.core.has_session(session) {
            if let Some(left_out) = cx.core.may_log(cx.now.mono) {
                tracing::info!(%session, left_out, "a read-only server cannot renew a global session");
            }
            return disconnect(origin, role, cx);
        }
        let is_local = self.connect_locally(connect, role, settings, cx);
        if !is_local {
            // The session is unknown here. `Refused` reports it as expired, which is certain only for an id that this
            // server issued. For other ids, `Hangup` closes the connection, so the client keeps its session and
            // retries.
            let is_id_from_here = cx.core.sessions().ids.has_given(session);
            cx.core.answer_now(origin, if is_id_from_here { AnswerKind::Refused } else { AnswerKind::Hangup }, cx.out);
        }
    }
}
