//! The leader's part of `ringkeeper.earlyCommit` (`sessions.md`, rules C1 to C5).
//!
//! The leader sends the last zxid on its own disk to each follower that forms a quorum with it. That follower can then
//! commit the transactions that both disks have, without waiting for COMMIT.

use ringkeeper_wire::codec::lease::DURABLE;
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::sessions::Ability;

impl Leader {
    /// Sends this leader's last durable zxid to the eligible followers whose round trip is at least
    /// `round_trip_min_us`. Sends nothing during a reconfiguration.
    pub fn tell_durable(&mut self, round_trip_min_us: u64, out: &mut Vec<LeaderEffect>) {
        // Return if no uncommitted proposal is on our disk, or if a reconfiguration is proposed or still being
        // activated.
        if self.outstanding.front().is_none_or(|first| first.zxid > self.own_durable_zxid)
            || self.views.next.is_some()
            || self.activation_round.is_some()
        {
            return;
        }
        let durable =
            if mark("a leader tells only what its disk has") { self.own_durable_zxid } else { self.last_proposed };
        self.learners.broadcast_with(out, |link| {
            let is_eligible = link.ping_timer.round_trip_us().is_some_and(|micros| micros >= round_trip_min_us)
                && link.votes
                && link.reports.ability() == Ability::Full
                // An observer master must not commit early (rule C5). It never reports `awaits_moves`.
                && link.reports.awaits_moves()
                // An early commit must not overtake the answer to a sync.
                && link.syncs.is_empty()
                && self.views.has_quorum_of(|id| id == self.me || id == link.server);
            is_eligible.then(|| Packet::bare(DURABLE, durable).to_bytes())
        });
    }
}
