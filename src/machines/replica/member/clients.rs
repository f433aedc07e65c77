//! Requests of a member's clients.

use ringkeeper_state::mail::{AnswerKind, Connect, Service, Submit, ToReplica};
use ringkeeper_wire::base::{Instant, Origin, SessionId, ShardId};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::Request;

use super::forwarding::Asker;
use super::{Member, Role, Turn};
use crate::replica::core::{Core, sync_echo};

impl Member {
    /// News from a shard. While a planned epoch begins, every request that may need the leader waits, and with it what must
    /// keep its order behind such a request.
    pub fn take_mail(&mut self, mail: ToReplica, turn: &mut Turn<'_>) {
        match (mail, &mut self.hand_over) {
            (mail @ (ToReplica::Submit(_) | ToReplica::Connect(_) | ToReplica::Gone { .. }), Some(hand_over)) => {
                hand_over.hold(mail);
            }
            (ToReplica::Submit(submit), None) => self.on_submit(submit, turn),
            (ToReplica::Connect(connect), None) => self.on_connect(connect, turn),
            (ToReplica::Gone { origin, session }, None) => self.on_gone(session, origin, turn),
            (ToReplica::Heard { shard, sessions, through }, _) => self.on_heard(shard, sessions, through, turn),
            (ToReplica::TurnedAway(count), _) => self.voting.absences.turned_away += count,
            (ToReplica::Slow(requests), _) => turn.core.watch.slow.take(requests, self.leads(), turn.now.mono),
            (ToReplica::Survey { origin, kind }, _) => {
                let gathered = turn.core.on_survey(origin, kind, turn.out);
                self.answer_survey(gathered, turn);
            }
            (ToReplica::Surveyed { ticket, shard, report }, _) => {
                let gathered = turn.core.on_surveyed(ticket, shard, *report);
                self.answer_survey(gathered, turn);
            }
        }
    }

    fn on_submit(&mut self, submit: Submit, turn: &mut Turn<'_>) {
        if turn.core.failed || self.service == Service::Nobody {
            return; // The connection is being closed; an unanswered request is an honest "maybe".
        }
        turn.core.watch.on_request();
        let session = submit.session;
        self.end_wait_of(session, turn);
        let client = turn.core.client_of(session).or_else(|| self.local.owner(session));
        if self.forwarding.is_left(session, Asker::Client(submit.origin)) || client != Some(submit.origin) {
            // Expired, closed, or moved to another connection (parity SE-21): no answer, an end.
            return self.hang_up(submit.origin, turn);
        }
        if submit.op == OpCode::CloseSession && self.local.is_local(session) {
            return self.close_local(&submit, turn);
        }
        if self.service == Service::ReadOnly {
            // A shard that knows of the read-only mode submits nothing else. One that does not know yet will hang up on this
            // client at once.
            return self.hang_up(submit.origin, turn);
        }
        let refusal = self.upgrade_for(&submit, turn);
        if self.orders() { self.order(&submit, turn) } else { self.forward(submit, refusal, turn) }
    }

    /// Judges a request and proposes the transaction it makes. The client may be connected to any member.
    pub fn order(&mut self, submit: &Submit, turn: &mut Turn<'_>) {
        let request = Request::decode(submit.op, Reader::new(&submit.body));
        if let Ok(Request::Reconfig(request)) = &request {
            return self.reconfigure(submit, request, turn);
        }
        if submit.op != OpCode::Sync || request.is_err() {
            let ephemerals = self.may_own_ephemerals(submit.session, turn.core);
            return turn.core.order(submit, ephemerals, turn.now);
        }
        let kind = AnswerKind::Reply { xid: submit.xid, error: None, body: sync_echo(&submit.body) };
        self.answer_when_confirmed(submit.origin, kind, turn.core);
    }

    /// The answer comes behind those of earlier requests. It also waits until a quorum confirms that this server still leads.
    fn answer_when_confirmed(&mut self, origin: Origin, kind: AnswerKind, core: &mut Core) {
        let entry = core.answer_entry(origin, kind);
        core.waiting.push_unconfirmed(entry);
        let leader = self.role.leader();
        self.steps.leader(|out| leader.sync_own(out));
    }

    /// A handshake. The shard has checked the password of a session that claims to exist.
    pub fn on_connect(&mut self, connect: Connect, turn: &mut Turn<'_>) {
        let origin = connect.origin;
        self.end_wait_of(connect.session, turn);
        if turn.core.failed {
            return;
        }
        if self.service == Service::Nobody || self.leaving.is_some() {
            return self.hang_up(origin, turn);
        }
        turn.core.watch.on_request();
        if connect.last_zxid_seen > turn.core.last_committed {
            // Not "proposed": what only runs ahead in memory must not be promised to anybody.
            return turn.core.answer_now(origin, AnswerKind::Behind, turn.out);
        }
        if self.service == Service::ReadOnly {
            return self.connect_read_only(&connect, turn);
        }
        self.note_timeout(origin, connect.session, connect.timeout_ms, turn);
        if self.connect_locally(&connect, turn) {
            return;
        }
        let core = &mut turn.core;
        if !self.orders() {
            self.connect_through_leader(&connect, core);
        } else if connect.session == SessionId::NONE {
            core.connect(&connect, turn.now);
        } else if core.sessions.renew(connect.session, core.hearing.now(), connect.timeout_ms) {
            core.grant(&connect);
        } else {
            // Its end may not be committed yet. Or another leader has opened it.
            self.answer_when_confirmed(origin, AnswerKind::Refused, core);
        }
    }

    /// The connection is gone; its session waits, ownerless, for the next one or its expiry.
    fn on_gone(&mut self, session: SessionId, origin: Origin, turn: &mut Turn<'_>) {
        self.local.release(session, origin);
        // Where others' clients are known, it stays the last one's until it is renewed: a request may still be on its way here
        // from the member where the client was before, and comes too late.
        if !self.orders() && !self.is_observer_master() {
            turn.core.on_gone(session, origin);
        }
    }

    fn on_heard(
        &mut self,
        shard: ShardId,
        mut sessions: Vec<(SessionId, Instant)>,
        through: Instant,
        turn: &mut Turn<'_>,
    ) {
        sessions.retain(|(session, heard)| !self.local.hear(*session, turn.core.hearing.at(*heard)));
        turn.core.on_heard(shard, &sessions, through);
        if let Role::Following(following) = &mut self.role {
            // The leader hears of it with the next ping.
            let timeout_ms = |session| turn.core.sessions.live_timeout_ms(session);
            following.heard.extend(sessions.iter().filter_map(|(session, _)| Some((*session, timeout_ms(*session)?))));
        }
        self.on_shard_heard(shard, through, turn.now.mono);
    }

    pub fn expire_sessions(&mut self, turn: &mut Turn<'_>) {
        // Clients that wait for a new epoch may have reconnected meanwhile.
        if turn.core.failed || self.hand_over.is_some() {
            return;
        }
        self.expire_local_sessions(turn);
        if self.orders() {
            self.expire_the_silent(turn);
        }
    }
}
