//! A member's clients: their handshakes and sessions, and whether they are served. `write_path.rs` has their requests.
//!
//! # Read-only mode
//!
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
//! has no vote (its disk is damaged, prepared from a backup, or empty and not trusted) shows nothing.
//!
//! Source: ZK: ReadOnlyZooKeeperServer, QuorumPeer.run.

pub mod barriers;
pub mod expiry;
pub mod grants;
pub mod hold;
pub mod leases;
pub mod moves;
pub mod requests;
pub mod sessions;
mod shutdown;

use bytes::Bytes;
use hold::Held;
use requests::{Request, Requester, Requests, State};
use ringkeeper_state::mail::{AnswerKind, Connect, Service, ToReplica};
use ringkeeper_wire::base::{AuthIds, Instant, LinkId, SessionId, ShardId, Xid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_wire::marks::mark;
use sessions::disconnect;

use super::Member;
use super::events::Context;
use super::leader::answer_when_confirmed;
use super::learner::forwarding::creation;
use super::role::Role;
use crate::replica::Ending;
use crate::replica::core::OrderedBy;

/// How long the search for a leader takes before read-only clients are let in: usually a leader is found sooner.
const READ_ONLY_AFTER_MS_MIN: u64 = 2000;

impl Member {
    /// Mail from a shard. While clients are held, every request that may need the leader waits, and so does
    /// whatever must keep its order behind such a request.
    pub(super) fn route_mail(&mut self, mail: ToReplica, cx: &mut Context<'_>) {
        match mail {
            ToReplica::Submit(_) | ToReplica::Connect(_) | ToReplica::Gone { .. }
                if self.holds_requests(cx.now.mono) =>
            {
                self.held.push(Held::Mail(mail))
            }
            ToReplica::Submit(submit) => self.on_submit(submit, cx),
            ToReplica::Connect(connect) => self.on_connect(connect, cx),
            ToReplica::Gone { origin, session } => {
                self.requests.push(Request::Closed(origin), State::Done);
                self.clients.on_gone(session, origin, &self.role, cx.core);
            }
            ToReplica::Heard { shard, sessions, through } => self.on_touches(shard, sessions, through, cx),
            ToReplica::KeeperWord { origin, word } => self.on_keeper_word(origin, word, cx),
            ToReplica::TurnedAway(count) => self.diagnostics.on_turned_away(count),
            ToReplica::Slow(requests) => {
                let ordered_by = if self.leads() { OrderedBy::ThisServer } else { OrderedBy::Leader };
                cx.core.telemetry.slow.record(requests, ordered_by, cx.now.mono);
            }
            ToReplica::Survey { origin, kind } => {
                let gathered = cx.core.telemetry.on_survey(origin, kind, cx.out);
                self.answer_survey(gathered, cx);
            }
            ToReplica::Surveyed { ticket, shard, report } => {
                let gathered = cx.core.telemetry.on_surveyed(ticket, shard, *report);
                self.answer_survey(gathered, cx);
            }
        }
    }

    /// A handshake. The shard has checked the password of a session that claims to exist.
    fn on_connect(&mut self, connect: Connect, cx: &mut Context<'_>) {
        let Connect { origin, session, timeout_ms, .. } = connect;
        self.resume_reconfig_of(session, cx);
        if cx.core.storage.failed {
            return;
        }
        if self.service() == Service::Nobody || self.clients.is_shutting_down() {
            return disconnect(origin, &self.role, cx);
        }
        cx.core.telemetry.on_request();
        if connect.last_zxid_seen > cx.core.zxids.committed {
            // Not "proposed": what only runs ahead in memory must not be promised to anybody.
            return cx.core.answer_now(origin, AnswerKind::Behind, cx.out);
        }
        if self.service() == Service::ReadOnly {
            return self.clients.connect_read_only(&connect, &self.role, &mut self.requests, &self.settings, cx);
        }
        self.leases.note_timeout(timeout_ms);
        self.request_lease_when_due(cx);
        self.clients.tell_opening_timeout(&connect, cx);
        if self.clients.connect_locally(&connect, &self.role, &mut self.requests, &self.settings, cx) {
            return;
        }
        // Only the leader opens global sessions, and confirms old ones.
        match (self.orders(), session) {
            (false, SessionId::NONE) => {
                self.requests.send(creation(cx.core.sessions.new_id(), timeout_ms, origin), self.role.learner(), cx);
            }
            (false, _) => {
                self.requests.send(Requester::Client(origin).handshake(session, timeout_ms), self.role.learner(), cx)
            }
            (true, SessionId::NONE) => cx.core.connect(&connect, cx.now),
            (true, _) if cx.core.sessions.table.renew(session, cx.core.sessions.clock.now(), timeout_ms) => {
                // Also if it was here before: it may have written under a successor that this leader does not know of.
                if cx.core.sessions.client_of(session).is_none() || mark("a leader logs every reconnection") {
                    cx.core.log_move(session, cx.now);
                }
                self.share_handshake(session, timeout_ms, cx);
                self.moves.forget(session);
                cx.core.grant(&connect);
                self.clients.grants.on_queued(origin, cx);
            }
            // The session's end may not be committed yet. Or another leader has opened it.
            (true, _) => answer_when_confirmed(self.role.leader(), origin, AnswerKind::Refused, cx),
        }
    }

    /// A shard reports when it has last seen these sessions' clients. Its reports are complete up to `through`.
    fn on_touches(
        &mut self,
        shard: ShardId,
        mut sessions: Vec<(SessionId, Instant)>,
        through: Instant,
        cx: &mut Context<'_>,
    ) {
        self.clients.take_local_touches(&mut sessions, cx.core);
        cx.core.sessions.on_touches(shard, &sessions, through);
        for (session, at) in sessions {
            let Some(timeout_ms) = cx.core.sessions.table.live_timeout_ms(session) else { continue };
            self.leases.touches.touch(session, timeout_ms, at);
            if let Role::Following(following) = &mut self.role {
                following.touch([(session, timeout_ms)]);
            }
        }
        self.leases.on_shard_report(shard, through);
        self.request_lease_when_due(cx);
    }

    pub(super) fn expire_sessions(&mut self, cx: &mut Context<'_>) {
        // Clients that wait for a new epoch may have reconnected meanwhile.
        if cx.core.storage.failed || self.holds_requests(cx.now.mono) {
            return;
        }
        self.clients.expire_local_sessions(&self.role, cx);
        if self.orders() {
            self.expiry.expire(&mut self.leases.touches, self.role.leader(), &self.settings, cx);
        }
    }

    /// The operator ends a session. A learner asks the leader as Apache's do for an expiry, and keeps no record of that.
    pub(super) fn end_session(&mut self, session: SessionId, by: &AuthIds, cx: &mut Context<'_>) -> Ending {
        self.resume_reconfig_of(session, cx);
        if !self.is_in_epoch() || self.epoch_change.is_planned() || self.clients.local().is_upgrading(session) {
            return Ending::NotNow;
        }
        if self.clients.end_local(session, &self.role, cx) {
            return Ending::Local;
        }
        let ending = cx.core.ending_of(session);
        match ending {
            Ending::Begun { .. } if self.orders() => {
                cx.core.end_session_for(session, Xid::default(), by, cx.now);
                self.role.leader().note_expiry_of(session, cx.core.zxids.proposed);
            }
            Ending::Begun { .. } => {
                let op = OpCode::CloseSession.code();
                let request = Forwarded { session, cxid: Xid::default(), op, body: Bytes::new() };
                cx.steps.learner(|out| self.role.learner().forward(&request, by, out));
            }
            _ => {}
        }
        ending
    }

    /// Changes which clients are served. Earlier connections are closed, and local sessions end.
    pub(super) fn serve_clients(&mut self, service: Service, cx: &mut Context<'_>) {
        if self.service() != service {
            self.clients.change_service(service, cx);
            self.leases.begin(self.settings.me, service, cx);
        }
    }

    /// Closes every client's connection. A request that is logged may still be committed.
    pub(super) fn disconnect_all(&mut self, cx: &mut Context<'_>) {
        self.epoch_change.abandon();
        (self.hold, self.held, self.requests) = (None, Vec::new(), Requests::default());
        self.moves.abandon(cx.core);
        self.barriers.clear();
        cx.core.waiting.forget_answers();
        // A stalled shard may not know of this yet, and submit an old request of such a connection later.
        cx.core.sessions.table.disown(self.settings.me);
        self.serve_clients(Service::Nobody, cx);
    }

    /// Lets read-only clients in once the search for a leader has taken long enough.
    pub(super) fn serve_read_only_when_due(&mut self, cx: &mut Context<'_>) {
        if self.settings.read_only_mode
            && matches!(self.role, Role::Looking)
            && self.service() == Service::Nobody
            && self.may_vote
            && !self.is_prepared(cx.core)
            && !cx.core.storage.failed
            && self.voting.looking_ms(cx.now.mono) >= READ_ONLY_AFTER_MS_MIN.max(self.settings.tick_ms)
        {
            tracing::warn!(code = "RK3104", zxid = %cx.core.zxids.released, "no leader is found: serving read-only clients");
            self.serve_clients(Service::ReadOnly, cx);
        }
    }

    /// Takes the next step of an orderly stop (`shutdown.rs`). Returns whether the server may stop now.
    pub(super) fn continue_shutdown(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.clients.is_shutting_down()
            && self.orders()
            && let Err(why) = self.epoch_change.ask_successor(None, &mut self.role, cx)
        {
            tracing::info!(why = why.to_string(), "leadership is not handed over");
        }
        let is_transferring = self.epoch_change.is_under_way(cx.now.mono);
        self.clients.shutdown(cx.now.mono).advance(is_transferring, &self.role, &self.settings, cx)
    }
}

// A learner's lease; see `leases.rs`.
impl Member {
    pub(super) fn request_lease_when_due(&mut self, cx: &mut Context<'_>) {
        if matches!(&self.role, Role::Following(following) if self.leases.is_request_due(following, cx.now.mono)) {
            self.request_lease(None, cx);
        }
    }

    /// `observer`: the one on whose behalf this server asks.
    pub(super) fn request_lease(&mut self, observer: Option<LinkId>, cx: &mut Context<'_>) {
        self.leases.request(observer, self.identity(), self.role.following(), &self.settings, cx);
    }

    /// The leader has answered the oldest request, and has named its identity.
    pub(super) fn on_lease_granted(&mut self, cx: &mut Context<'_>) {
        let theirs = self.role.learner().terms().and_then(|terms| terms.identity);
        if Stamp::of(theirs).foreign_to(self.identity()).is_some() {
            return self.leave_role("the leader has the data of another ensemble", cx);
        }
        if let Some(theirs) = theirs.filter(|_| !self.voting.credentials.is_agreed()) {
            self.voting.change_identity(theirs, &mut self.role);
        }
        let (leader, service) = (self.voting.leader(), self.service());
        self.leases.on_granted(self.role.following(), leader, service, &self.settings, cx);
        self.ask_for_writer_notes(cx);
        let following = self.role.following();
        self.peers.on_lease(following.learner.terms(), self.settings.view.voters());
        self.peers.note(following.leader(), following.learner.leader_ability());
        let has_keeper_writes = following.learner.terms().is_some_and(|terms| terms.has_keeper_writes);
        if !std::mem::replace(&mut following.has_lease, true) {
            self.barriers.ask_again(&mut self.role, &mut self.requests, cx);
        }
        self.set_keeper_writes(has_keeper_writes, cx);
    }
}
