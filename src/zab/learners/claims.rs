//! Two links that claim the same server id, and learners that reconnect too often.
//!
//! Two links have the same id if a member reconnects before its old connection has died, or if an impostor uses the id.
//! The old link decides: it stays if it still answers, and is replaced otherwise. The new link waits until that is
//! known.
//!
//! A synchronization is expensive, so a learner that keeps reconnecting gets one only after a pause.

use ringkeeper_wire::base::{Instant, LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::peer::Packet;
use ringkeeper_wire::marks::mark;

use super::{LearnerFault, Learners, LinkStage, MasterEffect};
use crate::mesh::OBSERVER_ID;

/// The FOLLOWERINFO of a link that claims the id of another one.
#[derive(Debug)]
pub(super) struct IdClaim {
    /// Kept so that it can be processed again at each tick, until the conflict is decided.
    packet: Packet,
    /// When the packet arrived. The old link wins only if it shows a sign of life after this time.
    since: Instant,
}

/// A link that left so many pings unanswered is dead.
const MISSED_PINGS_MAX: u64 = 4;

/// The pause between two synchronizations of one learner.
const SYNC_PAUSE_MS: u64 = 1_000;

impl Learners {
    /// Whether `link` may go on as `server`, the id in its FOLLOWERINFO `packet`. If that cannot be decided yet, the
    /// link is listed in [`Learners::pending_id_claims`] for a retry.
    pub(crate) fn try_claim_id<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        server: ServerId,
        packet: &Packet,
        out: &mut Vec<E>,
    ) -> Result<bool, LearnerFault> {
        let now = self.clock.now();
        let other = self.iter().find(|(id, other)| {
            // Observers without an id of their own may share a placeholder id.
            let is_anonymous = server == OBSERVER_ID || server.0 < 0 && other.role.is_unlisted();
            *id != link && other.server == server && !is_anonymous && other.stage > LinkStage::Unidentified
        });
        let timing = self.limits.timing;
        let answer_ms = MISSED_PINGS_MAX * timing.ping_ms;
        let other = other.map(|(id, other)| {
            // The old link must answer quickly only after LEADERINFO, or once it gets pings. In other stages its
            // learner may be waiting for a quorum or for its disk, so it gets syncLimit.
            let is_answer_due = matches!(other.stage, LinkStage::Informed | LinkStage::Live);
            // A link whose synchronization we have postponed has nothing to answer, so it counts as alive.
            let last_seen = if other.sync_not_before.is_some() { now } else { other.last_seen };
            (id, last_seen, if is_answer_due { answer_ms } else { timing.sync_ms })
        });
        let Some(learner) = self.links.get_mut(&link) else { return Ok(false) };
        match (other, &learner.id_claim) {
            // The old link has timed out, so the new link replaces it.
            (Some((old, last_seen, timeout_ms)), _) if now.millis_since(last_seen) > timeout_ms => {
                (learner.id_claim, learner.last_seen) = (None, now);
                self.drop_for_fault(old, LearnerFault::Reconnected, out);
                Ok(true)
            }
            // The old link has shown a sign of life since the claim, so the new link is refused.
            (Some((_, last_seen, _)), Some(id_claim))
                if last_seen > id_claim.since && now.millis_since(id_claim.since) > answer_ms =>
            {
                Err(LearnerFault::IdInUse)
            }
            // Not decided yet: keep waiting, or start to wait.
            (Some(_), Some(_)) => Ok(false),
            (Some(_), None) => {
                learner.id_claim = Some(IdClaim { packet: packet.clone(), since: now });
                Ok(false)
            }
            (None, _) => {
                (learner.id_claim, learner.last_seen) = (None, now);
                Ok(true)
            }
        }
    }

    /// The links that wait for such a decision, with their FOLLOWERINFO.
    pub(crate) fn pending_id_claims(&self) -> Vec<(LinkId, Packet)> {
        self.iter().filter_map(|(link, learner)| Some((link, learner.id_claim.as_ref()?.packet.clone()))).collect()
    }

    /// Whether this learner's synchronization may begin now. If not, [`Learners::take_due_syncs`] returns it after the
    /// pause.
    pub(crate) fn may_begin_sync(&mut self, link: LinkId) -> bool {
        let (now, pause_ms) = (self.clock.now(), self.sync_pause_ms());
        let Some(learner) = self.links.get_mut(&link) else { return false };
        self.recent_syncs.retain(|_, at| now.millis_since(*at) < pause_ms);
        // The key includes the address, so that an impostor with a member's id cannot delay the member. It also
        // includes whether the learner reports no data. After a failed TRUNC, a learner reconnects at once and does
        // that to get a snapshot, which should not have to wait.
        let key = (learner.server, learner.from, learner.last_zxid == Zxid::NONE);
        if let Some(at) = self.recent_syncs.get(&key) {
            learner.sync_not_before = Some(at.plus_ms(pause_ms));
            return false;
        }
        self.recent_syncs.insert(key, now);
        true
    }

    /// The pause must end well within initLimit. Otherwise the learner could time out each time, just as its
    /// synchronization begins.
    fn sync_pause_ms(&self) -> u64 {
        let pause_ms_max = self.timing().init_ms / 2;
        if pause_ms_max < SYNC_PAUSE_MS && mark("the pause ends well within initLimit") {
            pause_ms_max
        } else {
            SYNC_PAUSE_MS
        }
    }

    /// Learners whose pause is over.
    pub(crate) fn take_due_syncs(&mut self) -> Vec<LinkId> {
        let now = self.clock.now();
        let due = self.iter_mut().filter_map(|(link, learner)| {
            learner.sync_not_before.take_if(|until| *until <= now)?;
            // On an observer master a commit may have begun the synchronization meanwhile.
            if learner.stage != LinkStage::Promised && mark("a link is synchronized once") {
                return None;
            }
            learner.last_seen = now; // The learner had nothing to answer until now.
            Some(link)
        });
        due.collect()
    }
}
