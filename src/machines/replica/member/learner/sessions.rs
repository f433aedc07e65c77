//! Sessions on a learner. Applies the transactions that create, move and close sessions, answers handshakes, and
//! requests leases.

use ringkeeper_state::mail::{Answer, AnswerKind, Connect};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{LinkId, Origin, SessionId, Zxid};
use ringkeeper_wire::codec::identity::IdentityTrailer;
use ringkeeper_wire::codec::peer::Revalidated;
use ringkeeper_wire::codec::txn::TxnHeader;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::ObserverMaster;
use ringkeeper_zab::sessions::{Ability, Evidence};

use super::forwarding::create_session_request;
use crate::replica::core::Core;
use crate::replica::member::clients::requests::{Handshake, Requester, State};
use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;
use crate::replica::member::role::RoleExit;
use crate::replica::member::writers;

impl FollowHandler<'_> {
    /// A createSession has come. `answer` is for its client, if that is connected here.
    pub(crate) fn on_session_opened(
        &mut self,
        header: &TxnHeader,
        timeout_ms: i32,
        answer: Option<&Answer>,
        cx: &mut Context<'_>,
    ) {
        let session = header.session;
        let core = &mut *cx.core;
        // A session from a synchronization is not new. This server may have issued its id before it lost its disk.
        if self.following.is_up_to_date() {
            core.note_new_session_id(session);
        } else {
            core.note_session_id(session);
        }
        core.add_leaders_session(header.zxid, session, timeout_ms, cx.now);
        if let Some(answer) = answer {
            core.set_owner(session, Some(Owner::Conn(answer.to)));
        }
        // As observer master: the session belongs to the observer that has requested it.
        if let Some(observer) = self.following.take_session_requester(session) {
            core.set_owner(session, Some(Owner::Learner(observer)));
        }
    }

    /// A closeSession has come. Returns the hang-up for the session's connection, if that is here.
    pub(crate) fn on_session_closed(&mut self, header: &TxnHeader, core: &mut Core) -> Option<Answer> {
        let session = header.session;
        let connection = core.remove_session(header.zxid, session);
        self.clients.requests.forget_writes(session);
        self.clients.moves.forget(session);
        connection.map(hang_up)
    }

    /// Rule O2: a logged move closes the session's old connection. Returns the hang-up if that connection is on this
    /// server. Later transactions belong to the new connection, which may use the same xids.
    pub(crate) fn on_session_moved(&mut self, header: &TxnHeader, core: &mut Core) -> Option<Answer> {
        // A leader that knows of no eviction has let the client return. Otherwise the eviction follows this move.
        core.forget_eviction(header.session);
        self.clients.requests.for_handshakes(header.session, |handshake| {
            handshake.move_count = handshake.move_count.saturating_add(1);
            handshake.last_move = header.zxid;
        });
        let connection = self.clients.moves.on_moved(header.session, core)?;
        // Apache's observer master answers a handshake before it passes the move on. Under such a server the
        // connection here may be the new one already.
        let is_old_connection = self.following.learner.leader_ability() == Ability::Full;
        is_old_connection.then(|| hang_up(connection))
    }

    /// Forwards a handshake, because only the leader creates and revalidates global sessions.
    pub(crate) fn on_connect(&mut self, connect: &Connect, cx: &mut Context<'_>) {
        let wants_new_session = connect.session == SessionId::NONE;
        let request = if wants_new_session {
            create_session_request(cx.core.new_session_id(), connect.timeout_ms, connect.origin)
        } else {
            Requester::Client(connect.origin).handshake(connect.session, connect.timeout_ms)
        };
        self.send(request, cx);
    }

    /// The leader has said whether a session is alive.
    pub(crate) fn on_revalidated(&mut self, answer: Revalidated, cx: &mut Context<'_>) {
        let Revalidated { session, valid } = answer;
        let Some(handshake) = self.clients.requests.take_handshake(session, State::Sent) else { return };
        let Handshake { requester, timeout_ms, move_count, last_move, .. } = handshake;
        // The client may have reconnected to yet another member meanwhile. This connection is certainly its newest if
        // only one move was logged since the handshake, or if the leader's answer carries the last move's zxid.
        // Otherwise `moves.on_granted` marks the connection, so that the next election closes it.
        let answer_has_last_move = || self.following.learner.is_own_move(last_move) && mark("an answer names its move");
        let is_newest = move_count == 1 || answer_has_last_move();
        let core = &mut *cx.core;
        let is_known_here = core.has_session(session);
        match requester {
            Requester::Client(origin) if valid && is_known_here => {
                // Rule T2: an Apache leader logs no raised timeout.
                let timeout_ms = core.session_table().timeout_ms(session).map_or(timeout_ms, |ms| ms.min(timeout_ms));
                core.transfer_session(session, Owner::Conn(origin));
                core.touch_session(session, timeout_ms);
                // Rule O4: a connection reads only once its move is committed, so the reply waits for that. An Apache
                // leader logs no move. Then the reply waits for all proposals, any of which may be a write of the
                // session.
                let is_move_logged = last_move != Zxid::ZERO;
                let awaited_zxid = if is_move_logged { last_move } else { core.proposed() };
                if awaited_zxid > core.committed() {
                    core.answer_after_commit(origin, AnswerKind::Granted { session, timeout_ms });
                    self.clients.grants.on_queued(origin, cx);
                } else {
                    core.answer_now(origin, AnswerKind::Granted { session, timeout_ms }, cx.out);
                }
                self.clients.moves.on_granted(session, is_newest);
            }
            // The session has ended. Apache's leader says so before that is committed, so the refusal waits here.
            Requester::Client(origin) if !valid && !is_known_here => {
                core.answer_after_commit(origin, AnswerKind::Refused)
            }
            // The leader and this server disagree, because the createSession or closeSession has not arrived here yet,
            // or because the session is evicted. Close the connection, so that the client retries.
            Requester::Client(origin) => core.answer_now(origin, AnswerKind::Hangup, cx.out),
            Requester::Observer(link) => {
                if valid {
                    // If the session was on a connection of this server before, that connection ends: the leader cannot
                    // tell this server's clients from its observers' clients.
                    core.transfer_session(session, Owner::Learner(link));
                    self.following.touch([(session, timeout_ms)]);
                }
                if let Some(master) = self.following.master() {
                    cx.steps.master(|out| master.learners_mut().revalidated(link, &answer, out));
                }
            }
        }
    }
}

// The lease; see `clients/leases.rs`.
impl FollowHandler<'_> {
    pub(crate) fn request_lease_when_due(&mut self, cx: &mut Context<'_>) {
        if self.clients.leases.is_request_due(self.following, cx.now.mono) {
            self.request_lease(None, cx);
        }
    }

    /// Requests a lease, on behalf of `observer` if given.
    pub(crate) fn request_lease(&mut self, observer: Option<LinkId>, cx: &mut Context<'_>) {
        self.clients.leases.request(observer, self.ensemble.identity(), self.following, &self.ensemble.settings, cx);
    }

    /// Handles the answer to the oldest lease request. Its `terms` are ringkeeper's extra fields, such as the ensemble
    /// identity. An Apache leader sends none.
    pub(crate) fn on_lease_granted(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let FollowHandler { following, ensemble, clients, .. } = self;
        let terms = following.learner.terms();
        let identity = terms.and_then(|terms| terms.identity);
        if IdentityTrailer::of(identity).foreign_to(ensemble.identity()).is_some() {
            return Err(RoleExit::dropping_clients("the leader has the data of another ensemble"));
        }
        if let Some(identity) = identity
            && !ensemble.voting.credentials.is_agreed()
        {
            ensemble.voting.change_identity(identity, following.master().map(ObserverMaster::learners_mut));
        }
        clients.leases.on_granted(following, ensemble, clients.service(), cx);

        // The answer also shows which extensions the leader supports. If it can send the author of each transaction
        // (for `ringkeeper history`), ask for that.
        writers::subscribe_to_authors(&mut following.learner, cx);
        let (server, ability) = (following.source(), following.learner.leader_ability());
        ensemble.peers.note(Evidence::Lease { terms, view: &ensemble.settings.view });
        ensemble.peers.note(Evidence::Link { server, ability, keeps_tls_ports: None });
        if !following.has_lease {
            following.has_lease = true;
            // The shards' requests for linearizable reads have waited until the leader's extensions are known.
            clients.barriers.forward_again(following, &mut clients.requests, cx);
        }
        clients.set_keeper_writes(terms.is_some_and(|terms| terms.has_keeper_writes), cx);
        Ok(())
    }
}

fn hang_up(to: Origin) -> Answer {
    Answer { to, kind: AnswerKind::Hangup }
}
