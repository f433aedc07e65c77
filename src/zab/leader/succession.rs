//! The leader's part in a handover: it chooses a successor, and sends it the state that only a leader has.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::codec::succession::{LOCATIONS, PREPARE, SessionLocation};
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::learners::{LearnerLink, LinkStage};

/// A follower counts as near if its round trip is at most twice the shortest one, plus this margin for noise.
const NEAR_MARGIN_US: u64 = 10_000;

impl Leader {
    /// The synchronized voters that run ringkeeper, with their links. The leader can test their quorum ports, because
    /// ringkeeper listens there even as a follower. Apache does not.
    pub fn ringkeeper_voters(&self) -> impl Iterator<Item = (LinkId, ServerId)> {
        let follows = |link: &LearnerLink| link.stage == LinkStage::Live && link.takes_extensions && link.role.votes();
        self.learners.iter().filter(move |(_, link)| follows(link)).map(|(id, link)| (id, link.server))
    }

    /// Sets the voters to whose ports this leader cannot connect.
    pub fn set_undialable(&mut self, voters: BTreeSet<ServerId>) {
        self.undialable = voters;
    }

    /// Whether this leader can connect to the voter's ports. If not, the voter is the last choice as successor (rule
    /// P1).
    fn can_connect_to(&self, voter: ServerId) -> bool {
        !(self.undialable.contains(&voter) && mark("a successor can be dialled"))
    }

    /// Chooses the next leader: `wanted`, or else the best follower. Followers are ranked by reachability, then by
    /// priority, nearness, last acknowledged zxid and id.
    ///
    /// Errors: the reason why leadership cannot move now.
    pub fn successor(&self, wanted: Option<ServerId>) -> Result<ServerId, String> {
        let view = &self.views.active;
        if self.views.next.is_some() {
            return Err("the list of servers is being changed; try again".to_owned());
        }
        let ringkeeper_followers = || self.followers().filter(|link| link.takes_extensions && link.role.votes());
        if !view.has_quorum_of(|id| id == self.me || ringkeeper_followers().any(|link| link.server == id)) {
            return Err("too few ringkeeper voters follow: a handover needs a quorum without Apache ZooKeeper members"
                .to_owned());
        }
        if let Some(id) = wanted.filter(|id| !self.can_connect_to(*id)) {
            return Err(format!("the leader cannot connect to server {id}; `ringkeeper status` names the port"));
        }
        let eligible = ringkeeper_followers()
            .filter(|link| view.weight(link.server) > 0 && wanted.is_none_or(|id| id == link.server));
        let round_trip = |link: &LearnerLink| link.ping_timer.round_trip_us().unwrap_or(u64::MAX);
        let near_limit_us =
            ringkeeper_followers().map(round_trip).min().unwrap_or(0).saturating_mul(2).saturating_add(NEAR_MARGIN_US);
        let is_near = |link| round_trip(link) <= near_limit_us && mark("a near successor is preferred");
        eligible
            .max_by_key(|link| {
                (self.can_connect_to(link.server), self.priority_of(link), is_near(*link), link.acked, link.server)
            })
            .map(|link| link.server)
            .ok_or_else(|| match wanted {
                Some(id) => format!("server {id} is not a ringkeeper voter that is in sync with this leader"),
                None => "no other voter follows this leader".to_owned(),
            })
    }

    /// The follower that should take over because its `ringkeeper.leaderPriority` is above this server's. Both
    /// that follower and a quorum must have been in sync for the last `stable_ms`.
    pub fn preferred_successor(&self, own_priority: u8, stable_ms: u64) -> Option<ServerId> {
        let is_stable = |link: &LearnerLink| self.learners.now().millis_since(link.last_out_of_sync_at) >= stable_ms;
        let is_preferred = |link: &&LearnerLink| {
            self.priority_of(link) > own_priority && is_stable(link) && self.can_connect_to(link.server)
        };
        let best = self.followers().filter(is_preferred).find(|link| self.successor(None) == Ok(link.server))?;
        // Do not hand over while a learner synchronizes, which would have to start again. Nor with Apache members
        // (`are_mixed`), which would disconnect their clients.
        (self.has_quorum_with(is_stable) && !self.is_synchronizing() && !self.learners.are_mixed())
            .then_some(best.server)
    }

    /// The follower's `ringkeeper.leaderPriority`, or 0 if it reaches fewer voters than this leader does.
    fn priority_of(&self, link: &LearnerLink) -> u8 {
        link.reports.priority(self.followers().filter(|it| it.role.votes()).count())
    }

    /// Updates `last_out_of_sync_at` of each learner that is out of sync now.
    pub(super) fn note_lagging_learners(&mut self) {
        let now = self.learners.now();
        for id in self.learners.links_where(|link| !self.learners.is_in_sync(link)) {
            self.learners.get_mut(id).into_iter().for_each(|link| link.last_out_of_sync_at = now);
        }
    }

    /// Asks the successor whether it can lead next. [`LeaderEffect::Prepared`] follows, unless the successor is
    /// shutting down itself.
    pub fn prepare(&mut self, successor: ServerId, out: &mut Vec<LeaderEffect>) {
        self.send_to(successor, &Packet::bare(PREPARE, Zxid::NONE), out);
    }

    /// Tells the successor which member the client of each session is connected to.
    pub fn send_session_locations(
        &mut self,
        successor: ServerId,
        locations: &[SessionLocation],
        out: &mut Vec<LeaderEffect>,
    ) {
        self.send_to(successor, &Packet::with(LOCATIONS, Zxid::NONE, SessionLocation::encode_all(locations)), out);
    }

    fn send_to(&mut self, server: ServerId, packet: &Packet, out: &mut Vec<LeaderEffect>) {
        let link = self.learners.servers().find(|(_, id)| *id == server);
        if let Some((link, _)) = link {
            self.learners.send(link, packet, out);
        }
    }
}
