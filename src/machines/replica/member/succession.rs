//! Leadership moves to another member, and no client loses its connection.
//!
//! It is a planned epoch (`handing_over.rs`) with two steps in front. The successor stops forwarding and waits for its answers,
//! because it cannot ask itself again later; its word also shows that it is alive. And the leader tells it where the client of
//! each session is. Without that, a late request through a member that the client has left could overtake newer ones.
//!
//! Nothing here is needed for safety of the history: the successor gathers promises and compares histories like every leader.
//! `codec::succession` has the packets.

use std::collections::BTreeMap;

use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{LinkId, ServerId};
use ringkeeper_wire::codec::succession::Home;

use super::handing_over::{HandOver, WAIT_MS_MAX};
use super::{Member, Role, Turn};
use crate::replica::core::Core;

/// A successor that answers later is not believed: it does not wait much longer.
pub const PREPARE_MS_MAX: u64 = WAIT_MS_MAX / 2;

impl Member {
    /// Asks a follower to lead next. Errors: why leadership cannot move now.
    pub fn ask_successor(&mut self, wanted: Option<ServerId>, turn: &mut Turn<'_>) -> Result<ServerId, String> {
        let now = turn.now.mono;
        if self.hand_over.is_some() || self.voting.asked.is_some_and(|(_, at)| now.millis_since(at) <= PREPARE_MS_MAX) {
            return Err("a hand-over is under way".to_owned());
        }
        if !self.orders() {
            return Err("this server does not lead".to_owned());
        }
        let leader = self.role.leader();
        let successor = leader.successor(wanted)?;
        tracing::info!(%successor, "handing leadership over");
        self.steps.leader(|out| leader.prepare(successor, out));
        self.voting.asked = Some((successor, now));
        Ok(successor)
    }

    /// The leader has asked this follower to lead next. From now on its clients' requests wait.
    pub fn prepare_to_lead(&mut self, turn: &mut Turn<'_>) {
        if self.hand_over.is_none() && self.leaving.is_none() {
            self.hand_over = Some(HandOver::new(turn.now.mono));
        }
    }

    /// Tells the leader, once, that all requests of before are answered.
    pub fn say_when_prepared(&mut self) {
        let (Role::Following(following), Some(hand_over)) = (&self.role, &mut self.hand_over) else { return };
        if hand_over.successor.is_none() && self.forwarding.is_settled() {
            hand_over.successor = Some(self.settings.me);
            self.steps.learner(|out| following.learner.say_prepared(out));
        }
    }

    /// The successor is prepared: the epoch ends.
    pub fn on_prepared(&mut self, successor: ServerId, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        if self.voting.asked.take_if(|(id, at)| *id == successor && now.millis_since(*at) <= PREPARE_MS_MAX).is_some() {
            self.hand_over.get_or_insert_with(|| HandOver::new(now)).successor = Some(successor);
        }
    }

    /// Tells the successor where the client of each session is.
    pub fn bequeath(&mut self, successor: ServerId, core: &Core) {
        let leader = self.role.leader();
        let servers: BTreeMap<LinkId, ServerId> = leader.learners().servers().collect();
        let home = |(session, _)| {
            let server = match core.sessions.owner(session)? {
                Owner::Conn(_) => self.settings.me,
                // Its link is gone, and so is the client's connection: no member may speak for it before it comes back.
                Owner::Learner(link) => servers.get(&link).copied().unwrap_or(ServerId(-1)),
                Owner::Member(server) => server,
            };
            Some(Home { session, server, timeout_ms: core.sessions.longest_timeout_ms(session)? })
        };
        let homes: Vec<Home> = core.sessions.iter().filter_map(home).collect();
        for part in homes.chunks(self.settings.field_bytes_max / Home::BYTES) {
            self.steps.leader(|out| leader.bequeath(successor, part, out));
        }
    }

    /// Takes over what the leader knows of these sessions.
    pub fn inherit(&mut self, homes: &[Home], core: &mut Core) {
        for &Home { session, server, timeout_ms } in homes {
            let is_here = server == self.settings.me && core.sessions.owner(session).is_some();
            // What a connection of this server has negotiated, the leader may not have heard yet.
            let own_ms = core.sessions.live_timeout_ms(session).filter(|_| is_here);
            let lives = core.sessions.touch(session, core.hearing.now(), timeout_ms.max(own_ms.unwrap_or(0)));
            if lives && !is_here {
                core.give_session(session, Owner::Member(server));
            }
        }
    }
}
