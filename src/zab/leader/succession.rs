//! The leader's part in a hand-over: it chooses a successor, and sends it the state that only a leader has.

use ringkeeper_wire::base::{ServerId, Zxid};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::codec::succession::{HOMES, Home, PREPARE};

use super::{Leader, LeaderEffect};

impl Leader {
    /// The follower to lead next: `wanted`, or else the one that has acknowledged most. Errors: why leadership cannot
    /// move now.
    pub fn successor(&self, wanted: Option<ServerId>) -> Result<ServerId, String> {
        let view = &self.views.active;
        if self.views.next.is_some() {
            return Err("the list of servers is being changed; try again".to_owned());
        }
        let ours = || self.followers().filter(|link| link.is_ringkeeper && link.votes);
        if !view.has_quorum_of(|id| id == self.me || ours().any(|link| link.server == id)) {
            return Err(
                "too few ringkeeper voters follow: Apache's members change their leader only by an election".to_owned()
            );
        }
        let able = ours().filter(|link| view.weight(link.server) > 0 && wanted.is_none_or(|id| id == link.server));
        able.max_by_key(|link| (link.acked, link.last_seen)).map(|link| link.server).ok_or_else(|| match wanted {
            Some(id) => format!("server {id} is no ringkeeper voter that follows this leader now"),
            None => "no other voter follows this leader".to_owned(),
        })
    }

    /// Asks the successor whether it can lead next. [`LeaderEffect::Prepared`] follows, unless the successor is
    /// shutting down itself.
    pub fn prepare(&mut self, successor: ServerId, out: &mut Vec<LeaderEffect>) {
        self.send_to(successor, &Packet::bare(PREPARE, Zxid::NONE), out);
    }

    /// Tells the successor which member the client of each session is connected to.
    pub fn send_session_homes(&mut self, successor: ServerId, homes: &[Home], out: &mut Vec<LeaderEffect>) {
        self.send_to(successor, &Packet::with(HOMES, Zxid::NONE, Home::encode_all(homes)), out);
    }

    fn send_to(&mut self, server: ServerId, packet: &Packet, out: &mut Vec<LeaderEffect>) {
        let link = self.learners.servers().find(|(_, id)| *id == server);
        if let Some((link, _)) = link {
            self.learners.send(link, packet, out);
        }
    }
}
