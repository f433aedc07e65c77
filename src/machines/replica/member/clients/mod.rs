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
//! has no vote (its disk is damaged, or empty and not trusted) shows nothing.
//!
//! Source: ZK: ReadOnlyZooKeeperServer, QuorumPeer.run.

pub mod abandoned;
pub mod barriers;
pub mod election_hold;
pub mod grants;
pub mod leases;
pub mod sessions;
mod shutdown;

use abandoned::Abandoned;
use bytes::Bytes;
use election_hold::Doubt;
use ringkeeper_state::mail::metrics::Extra;
use ringkeeper_state::mail::{AnswerKind, Connect, Service, ToReplica};
use ringkeeper_wire::base::{AuthIds, Epoch, Instant, LinkId, SessionId, ShardId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_wire::marks::mark;
use sessions::disconnect;

use super::Member;
use super::events::Context;
use super::leader::after_pause::Deferred;
use super::leader::answer_when_confirmed;
use super::learner::forwarding::{Requester, Unanswered};
use super::role::Role;
use crate::replica::Ending;
use crate::replica::core::OrderedBy;
use crate::replica::recovery::State;

/// How long the search for a leader takes before read-only clients are let in: usually a leader is found sooner.
const READ_ONLY_AFTER_MS_MIN: u64 = 2000;

impl Member {
    /// Mail from a shard. While clients are held, every request that may need the leader waits, and so does
    /// whatever must keep its order behind such a request.
    pub(super) fn route_mail(&mut self, mail: ToReplica, cx: &mut Context<'_>) {
        match mail {
            ToReplica::Submit(_) | ToReplica::Connect(_) | ToReplica::Gone { .. }
                if self.defers_requests(cx.now.mono) =>
            {
                self.deferred.push(Deferred::Mail(mail))
            }
            ToReplica::Submit(_) | ToReplica::Connect(_) | ToReplica::Gone { .. } if self.holds_clients() => {
                if self.election_hold.is_on() { self.election_hold.hold(mail) } else { self.epoch_change.hold(mail) }
            }
            ToReplica::Submit(submit) => self.on_submit(submit, cx),
            ToReplica::Connect(connect) => self.on_connect(connect, cx),
            ToReplica::Gone { origin, session } => self.clients.on_gone(session, origin, &self.role, cx.core),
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

    pub(super) fn route_held_mail(&mut self, held: Vec<ToReplica>, cx: &mut Context<'_>) {
        let abandoned = Abandoned::among(&held);
        for mail in held.into_iter().filter(|mail| !abandoned.has_handshake(mail)) {
            self.route_mail(mail, cx);
        }
    }

    /// Whether clients wait for a planned epoch, or for an election.
    #[inline]
    pub(super) fn holds_clients(&self) -> bool {
        self.epoch_change.holds_clients() || self.election_hold.is_on()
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
            return self.clients.connect_read_only(&connect, &self.role, &mut self.forwarding, &self.settings, cx);
        }
        self.leases.note_timeout(timeout_ms);
        self.request_lease_when_due(cx);
        self.clients.tell_opening_timeout(&connect, cx);
        if self.clients.connect_locally(&connect, &self.role, &mut self.forwarding, &self.settings, cx) {
            return;
        }
        // Only the leader opens global sessions, and confirms old ones.
        match (self.orders(), session) {
            (false, SessionId::NONE) => {
                self.forwarding.create_session(
                    cx.core.sessions.new_id(),
                    timeout_ms,
                    Some(origin),
                    self.role.learner(),
                    cx,
                );
            }
            (false, _) => {
                self.forwarding.revalidate(session, timeout_ms, Requester::Client(origin), self.role.learner(), cx)
            }
            (true, SessionId::NONE) => cx.core.connect(&connect, cx.now),
            (true, _) if cx.core.sessions.table.renew(session, cx.core.sessions.clock.now(), timeout_ms) => {
                // Also if it was here before: it may have written under a successor that this leader does not know of.
                if cx.core.sessions.client_of(session).is_none() || mark("a leader logs every reconnection") {
                    cx.core.log_move(session, cx.now);
                }
                self.election_hold.forget(session);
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
        if let Role::Following(following) = &mut self.role {
            let timeout_ms = |session| cx.core.sessions.table.live_timeout_ms(session);
            following.touch(sessions.iter().filter_map(|(session, _)| Some((*session, timeout_ms(*session)?))));
        }
        self.leases.on_shard_report(shard, through);
        self.request_lease_when_due(cx);
    }

    pub(super) fn expire_sessions(&mut self, cx: &mut Context<'_>) {
        // Clients that wait for a new epoch may have reconnected meanwhile.
        if cx.core.storage.failed || self.holds_clients() || self.defers_requests(cx.now.mono) {
            return;
        }
        self.clients.expire_local_sessions(&self.role, cx);
        if self.orders() {
            self.leases.expire_global_sessions(self.role.leader(), &self.settings, cx);
        }
    }

    /// The operator ends a session. A learner asks the leader as Apache's do for an expiry, and keeps no record of that.
    pub(super) fn end_session(&mut self, session: SessionId, by: &AuthIds, cx: &mut Context<'_>) -> Ending {
        self.resume_reconfig_of(session, cx);
        if !self.is_in_epoch() || self.epoch_change.holds_clients() || self.clients.local().is_upgrading(session) {
            return Ending::NotNow;
        }
        if self.clients.end_local(session, &self.role, cx) {
            return Ending::Local;
        }
        let ending = cx.core.ending_of(session);
        match ending {
            Ending::Begun { .. } if self.orders() => cx.core.end_session_for(session, Xid::default(), by, cx.now),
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
            self.leases.begin(service, cx);
        }
    }

    /// Closes every client's connection. A request that is logged may still be committed.
    pub(super) fn disconnect_all(&mut self, cx: &mut Context<'_>) {
        self.epoch_change.abandon();
        self.election_hold.abandon(cx.core);
        self.barriers.clear();
        self.forwarding.clear();
        cx.core.waiting.forget_answers();
        // A stalled shard may not know of this yet, and submit an old request of such a connection later.
        cx.core.sessions.table.disown(self.settings.me);
        self.serve_clients(Service::Nobody, cx);
        self.election_hold.cut.take().into_iter().for_each(|cut| cut.reset_shards(cx.core, cx.out));
    }

    /// Lets read-only clients in once the search for a leader has taken long enough.
    pub(super) fn serve_read_only_when_due(&mut self, cx: &mut Context<'_>) {
        if self.settings.read_only_mode
            && matches!(self.role, Role::Looking)
            && self.service() == Service::Nobody
            && self.may_vote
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
        let has_keeper_writes = following.learner.terms().is_some_and(|terms| terms.has_keeper_writes);
        if !std::mem::replace(&mut following.has_lease, true) {
            self.barriers.ask_again(&mut self.role, &mut self.forwarding, cx);
        }
        self.set_keeper_writes(has_keeper_writes, cx);
    }
}

// Clients that stay through an election; see `election_hold.rs`.
impl Member {
    /// The leader or the quorum is gone, and this server's role is about to end. Its clients wait, if they can.
    pub(super) fn begin_election_hold(&mut self, cx: &mut Context<'_>) {
        if !self.leads() && !self.is_in_epoch() || self.holds_clients() {
            return;
        }
        // Every voter that can order Keeper's writes also logs moves.
        let all_log_moves = !self.keeper_writes.voters().is_empty();
        let (lost, can_hold, can_return) = match &self.role {
            Role::Following(following) => {
                cx.core.sessions.table.forget_remote_owners();
                // A master keeps the sessions of a lost observer alive, but only those that it has seen come.
                let has_master = self.settings.observer && self.settings.observer_master_port.is_some();
                // The leader ends the old link before it takes the new one, if it can tell that both are of one server.
                let can_return = following.learner.terms().is_some_and(|terms| terms.takes_back)
                    && (0..i64::MAX).contains(&self.settings.me.0)
                    && !self.forwarding.has_reconfig();
                let logs_moves = following.are_moves_logged()
                    || !following.has_lease
                        && all_log_moves
                        && !self.voting.seems_foreign(following.leader())
                        && mark("a leader is lost before its first lease");
                (following.epoch(), logs_moves && !has_master, can_return)
            }
            _ => {
                let is_busy = self.stalls.is_stalled()
                    || self.membership.parked().is_some()
                    || cx.core.restore.is_under_way()
                    || self.voting.has_appointment();
                (
                    self.epochs.current(),
                    !is_busy && self.service() == Service::Everybody && mark("a deposed leader holds its clients"),
                    false,
                )
            }
        };
        if can_hold && !self.clients.is_shutting_down() {
            cx.core.sessions.table.forget_remote_owners();
            let first = if can_return && mark("clients are held for the same epoch") { lost } else { lost.next() };
            let can_skip = all_log_moves && mark("clients are held for any later epoch");
            let last = if can_skip { Epoch(i64::MAX) } else { lost.next() };
            // Invariant 38.
            let latest = self.leases.led().plus_ms(self.settings.sync_ms());
            self.election_hold.begin(first..=last, latest, cx.now.mono);
            self.forwarding.forget_observers();
        }
    }

    pub(super) fn tick_election_hold(&mut self, cx: &mut Context<'_>) {
        let is_hopeless = self.election_hold.outlasts_a_restart(cx.now.mono)
            && !self.settings.view.has_quorum_of(|id| !self.voting.mesh().is_down(id));
        if is_hopeless || self.election_hold.is_overdue(cx.now.mono) {
            self.give_up_election_hold("no leader is found in time", cx);
        } else if self.election_hold.is_on() && matches!(self.role, Role::Looking) {
            self.voting.redial_hanging(cx);
        }
    }

    /// TRUNC: goes on with a prefix of the lineage, and with the clients that wait.
    pub(super) fn cut_under_clients(&mut self, state: State, cx: &mut Context<'_>) {
        let to = state.zxid.max(cx.core.zxids.committed);
        let mut lost = self.forwarding.on_cut(to, cx.core.waiting.cut_behind(to));
        let (mut cut, sessions) = cx.core.cut_to(state, &lost, cx.out);
        for it in sessions {
            let was_local = self.settings.local_sessions && cx.core.sessions.ids.has_given(it.session);
            if was_local && mark("a cut upgrade is repeated") {
                self.clients.repeat_upgrade(&it, &mut self.forwarding, cx.core);
            } else {
                lost.insert(it.origin);
            }
        }
        self.read_view(cx.core, cx.now, cx.out);
        self.learner_sync.restart(cx.core.zxids.proposed);
        cut.copy_tree(cx.core);
        self.election_hold.cut = Some(Box::new(cut));
        lost.into_iter().for_each(|origin| cx.core.answer_now(origin, AnswerKind::Hangup, cx.out));
    }

    pub(super) fn give_up_election_hold(&mut self, why: &str, cx: &mut Context<'_>) {
        if self.election_hold.is_on() {
            tracing::warn!(code = "RK3105", why, "clients have waited for a leader in vain, and are hung up on");
            self.disconnect_all(cx);
        }
    }

    /// `epoch` begins, and the shards are about to get the end of the last one.
    pub(super) fn check_election_hold(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        if !self.election_hold.leads_to(epoch) {
            return self.give_up_election_hold("the journal does not tell what its clients did meanwhile", cx);
        }
        if let Some(cut) = self.election_hold.cut.take() {
            let syncs = self.forwarding.take_overtaken_syncs(cut.at);
            cut.release(syncs, cx.core, cx.out);
        }
        cx.core.waiting.push_overtaken(self.forwarding.take_overtaken_syncs(Zxid(i64::MAX)));
    }

    /// The epoch has begun, and clients are served. What its lineage has not answered is asked again, in its order.
    pub(super) fn end_election_hold(&mut self, cx: &mut Context<'_>) {
        if !self.election_hold.is_on() {
            return;
        }
        let held = self.election_hold.finish(cx.now.mono);
        self.forwarding.drop_handshakes(&Abandoned::among(&held));
        cx.core.telemetry.metrics.count_extra(Extra::ElectionsHeld);
        self.election_hold.disconnect_doubtful(Doubt::Unknown, cx);
        self.forwarding.drop_orphans(&self.clients, cx);
        if let Role::Following(following) = &mut self.role {
            self.leases.claim_sessions(following, cx.core);
            self.forwarding.resend(&mut following.learner, cx);
        } else {
            for request in self.forwarding.take_unanswered() {
                self.order_unanswered(request, cx);
            }
            self.barriers.ask_again(&mut self.role, &mut self.forwarding, cx);
        }
        self.route_held_mail(held, cx);
    }

    /// This server leads now, and orders a request that it has sent to the last leader.
    fn order_unanswered(&mut self, request: Unanswered, cx: &mut Context<'_>) {
        match request {
            Unanswered::Write(submit) => self.on_submit(submit, cx),
            Unanswered::Sync(answer) => answer_when_confirmed(self.role.leader(), answer.to, answer.kind, cx),
            Unanswered::Handshake(connect) => self.on_connect(connect, cx),
            Unanswered::Upgrade { session, timeout_ms } => self.clients.order_upgrade(session, timeout_ms, cx),
        }
    }
}
