//! How long followers take to acknowledge. One proposal is timed for each follower now and then, so a write pays nothing.

use ringkeeper_state::mail::metrics::{Advanced, Metrics};
use ringkeeper_wire::base::{Instant, ServerId, Zxid};
use ringkeeper_zab::Leader;

/// The least time between two proposals that are timed.
const EVERY_MS: u64 = 50;

/// Lives on: the replication core of a leader.
#[derive(Default)]
pub struct Stopwatch {
    /// The last proposal of the turn before.
    seen: Zxid,
    next: Instant,
    /// Who owes which acknowledgement since when. `None`: the quorum.
    owed: Vec<(Option<ServerId>, Zxid, Instant)>,
}

impl Stopwatch {
    /// A turn ends, and everything up to `proposed` is sent.
    pub fn on_turn_end(&mut self, leader: &Leader, proposed: Zxid, now: Instant, metrics: &mut Metrics) {
        let followers = || leader.learners().acknowledged();
        self.owed.retain(|&(who, zxid, since)| {
            let acked = match who {
                None => Some(leader.last_committed()),
                Some(server) => followers().find(|(id, _)| *id == server).map(|(_, acked)| acked),
            };
            match (acked.filter(|_| zxid.epoch() == leader.epoch()), who) {
                (None, _) => {}
                (Some(acked), _) if acked < zxid => return true,
                (Some(_), None) => metrics.sample(Advanced::QuorumAckLatency, now.millis_since(since)),
                (Some(acked), Some(server)) => {
                    metrics.acknowledged(server, now.millis_since(since), proposed.0.abs_diff(acked.0))
                }
            }
            false
        });
        if std::mem::replace(&mut self.seen, proposed) != proposed && now >= self.next && leader.outstanding_count() > 0
        {
            self.next = now.plus_ms(EVERY_MS);
            for who in followers().map(|(id, _)| Some(id)).chain([None]) {
                if self.owed.iter().all(|(other, ..)| *other != who) {
                    self.owed.push((who, proposed, now));
                }
            }
        }
    }
}
