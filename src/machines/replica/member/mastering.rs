//! The member as observer master: a follower that other members' observers learn from.
//!
//! What an observer's clients ask goes on to the leader as if this server's own clients had asked it, in the order in which
//! it came, and comes back to the observer as an INFORM like everybody's. Signs of life go with this server's own pings.
//!
//! Source: ZK: ObserverMaster, FollowerZooKeeperServer.processObserverRequest (spec: quorum 13).

use std::net::IpAddr;

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{AuthIds, LinkId, SessionId};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::{Forwarded, Revalidated};
use ringkeeper_zab::{MasterEffect, ObserverMaster};

use super::forwarding::{Asker, PendingSync, Renewal};
use super::links::Use;
use super::{Member, Turn};
use crate::replica::PeerEffect;
use crate::replica::core::Core;

impl Member {
    /// This server is up to date. From now on observers may learn from it, if `observerMasterPort` is set.
    pub fn serve_observers(&mut self, turn: &mut Turn<'_>) {
        let settings = &self.settings;
        if settings.observer_master_port.is_some() && !settings.observer {
            let following = self.role.following();
            let (view, limits) = (settings.view.clone(), settings.observer_limits());
            let committed = turn.core.last_committed;
            let mut master = ObserverMaster::new(view, limits, following.epoch(), committed, turn.now.mono);
            master.learners_mut().set_identity(self.voting.identities.own);
            following.master = Some(Box::new(master));
        }
    }

    /// Somebody connected to the port for observers.
    pub fn on_observer(&mut self, link: LinkId, from: IpAddr, turn: &mut Turn<'_>) {
        if !self.is_observer_master() {
            return turn.out.peer.push(PeerEffect::Close { link });
        }
        self.links.set(link, Use::Learner);
        let master = self.role.following().master();
        self.steps.hear(|out| master.on_link(link, from, turn.now.mono, out));
    }

    /// A request of an observer's client, which only the leader can order.
    pub fn relay_request(&mut self, link: LinkId, mut request: Forwarded, ids: AuthIds, core: &mut Core) {
        if OpCode::from_i32(request.op) == Some(OpCode::Sync) {
            return self.forward_sync(request, ids, PendingSync::Observer(link));
        }
        let session = request.session;
        let moved = core.sessions.owner(session).is_some_and(|owner| owner != Owner::Learner(link))
            && !self.is_back(session, link, core);
        // The upgrade of a local session is the observer's own request, not its client's.
        let is_upgrade = request.op == OpCode::CreateSession.code();
        if !is_upgrade && (moved || self.forwarding.is_left(session, Asker::Observer(link))) {
            // The session's client has left this observer. The leader cannot tell the clients of our observers from ours, so it
            // would order this late request behind newer ones. As an unknown operation it is refused, and the observer gets
            // that answer in the right order.
            request.op = OpCode::Error.code();
        }
        if is_upgrade {
            self.role.following().opening.insert(session, link);
        }
        let learner = self.role.learner();
        self.steps.learner(|out| learner.forward(&request, &ids, out));
    }

    /// An observer asks whether its client's session is alive.
    pub fn relay_renewal(&mut self, link: LinkId, session: SessionId, timeout_ms: i32) {
        self.forward_renewal(session, Renewal { asker: Asker::Observer(link), timeout_ms });
    }

    /// The leader's answer to that question.
    pub fn observer_renewed(
        &mut self,
        link: LinkId,
        (session, timeout_ms): (SessionId, i32),
        valid: bool,
        core: &mut Core,
    ) {
        let following = self.role.following();
        if valid {
            // If the session was on a connection of this server before, that connection ends: for the leader, its clients and
            // its observers' clients are the same.
            core.give_session(session, Owner::Learner(link));
            following.heard.insert(session, timeout_ms);
        }
        let learners = following.master().learners_mut();
        self.steps.hear::<MasterEffect, _>(|out| learners.revalidated(link, &Revalidated { session, valid }, out));
    }
}
