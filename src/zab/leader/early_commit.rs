//! The leader's part of early commit (`sessions.md`, rules C1 to C8).
//!
//! The leader sends its followers the last zxid on its own disk. A follower can then commit the transactions that both
//! disks have, without waiting for COMMIT.

use bytes::Bytes;
use ringkeeper_wire::base::Instant;
use ringkeeper_wire::codec::lease::DURABLE;
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::marks::mark;

use super::{Leader, LeaderEffect};
use crate::learners::{LearnerLink, LinkStage};

/// A follower's ACK leaves this fraction of the shortest round trip before the reply to its client.
const HEAD_START_DIVISOR: u64 = 8;

/// Rule C7: how long a follower delays the early commit of its own client's write. By then, every other member commits
/// the write before a request of that client can reach it.
///
/// A delay also holds up the later writes of other members' clients. So all followers' delays must end equally long after
/// the proposal has arrived. That is why the round trip is the nearest follower's. `own_disk_us` is the time until the
/// delay begins: that of the follower's disk or the leader's, whichever is slower.
pub(crate) fn reply_delay_us(round_trip_us: u64, own_disk_us: u64, slowest_disk_us: u64) -> u64 {
    let head_start_us = if mark("the ACK has a head start") { round_trip_us / HEAD_START_DIVISOR } else { 0 };
    let disk_lead_us = slowest_disk_us.saturating_sub(own_disk_us);
    head_start_us + if mark("a reply waits for the slower disk") { disk_lead_us } else { 0 }
}

impl Leader {
    /// Whether this learner commits on DURABLE, and may do so because it forms a quorum with the leader.
    pub(super) fn commits_early(&self, link: &LearnerLink) -> bool {
        link.role.votes() && link.reports.commits_early() && self.is_quorum(Some(link.server), |_| false)
    }

    /// Sends this leader's last durable zxid to the followers, if a round trip to one of them takes at least
    /// `round_trip_min_us`.
    pub fn tell_durable(&mut self, round_trip_min_us: u64, now: Instant, out: &mut Vec<LeaderEffect>) {
        self.own_disk_timer.on_ack(self.own_durable_zxid, now);
        let serving = || self.learners.iter().map(|(_, link)| link).filter(|link| link.stage == LinkStage::Live);
        let is_distant = |link: &LearnerLink| link.ping_timer.round_trip_us() >= Some(round_trip_min_us);
        let is_reconfiguring = self.views.next.is_some() || self.activation_round.is_some();
        if self.outstanding.front().is_none_or(|first| first.zxid > self.own_durable_zxid)
            || is_reconfiguring
            || !serving().any(is_distant)
        {
            return;
        }
        // Rule C6: a learner that waits for COMMIT would lag a whole round trip behind the others.
        if !serving().all(|link| self.commits_early(link)) && mark("all learners commit early or none") {
            return;
        }
        let early = || serving().filter(|link| self.commits_early(link));
        let slowest_disk_us = early().map(|link| link.disk_us(now)).max().unwrap_or(0);
        let leaders_disk_us = self.own_disk_timer.expected_us(now);
        let nearest_us = early().filter_map(|link| link.ping_timer.round_trip_us()).min().unwrap_or(0);
        let eligible = Vec::from_iter(early().map(|link| link.server));
        let durable =
            if mark("a leader tells only what its disk has") { self.own_durable_zxid } else { self.last_proposed };
        self.learners.broadcast_with(out, |link| {
            // An early commit must not overtake the answer to a sync.
            if link.stage != LinkStage::Live || !eligible.contains(&link.server) || !link.syncs.is_empty() {
                return None;
            }
            let delay_us = reply_delay_us(nearest_us, link.disk_us(now).max(leaders_disk_us), slowest_disk_us);
            Some(Packet::with(DURABLE, durable, Bytes::copy_from_slice(&delay_us.to_be_bytes())).to_bytes())
        });
    }

    /// Times the disks for rule C7. Call in the turn in which proposals were sent.
    pub fn time_last_proposal(&mut self, now: Instant) {
        self.own_disk_timer.on_proposed(self.last_proposed, now);
        for (_, link) in self.learners.iter_mut().filter(|(_, link)| link.stage == LinkStage::Live) {
            link.ack_timer.on_proposed(self.last_proposed, now);
        }
    }
}
