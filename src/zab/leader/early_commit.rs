//! A follower that makes a quorum with the leader need not wait for COMMIT (`sessions.md`, rules C1 to C5).

use ringkeeper_wire::codec::lease::DURABLE;
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::sessions::Ability;

impl Leader {
    /// Tells those followers what this server's disk has whose round trip is at least `least_us`.
    pub fn tell_durable(&mut self, least_us: u64, out: &mut Vec<LeaderEffect>) {
        if self.outstanding.front().is_none_or(|first| first.zxid > self.own_durable)
            || self.views.next.is_some()
            || self.activation_round.is_some()
        {
            return;
        }
        let durable = if mark("a leader tells only what its disk has") { self.own_durable } else { self.last_proposed };
        self.learners.feed_all(out, |link| {
            let is_told = link.ping_timer.round_trip_us().is_some_and(|micros| micros >= least_us)
                && link.votes
                && link.reports.ability() >= Ability::SharesTouches
                // No observer, and no observer master.
                && link.reports.awaits_moves()
                // The answer to a sync has its place among the commits.
                && link.syncs.is_empty()
                && self.views.has_quorum_of(|id| id == self.me || id == link.server);
            is_told.then(|| Packet::bare(DURABLE, durable).to_bytes())
        });
    }
}
