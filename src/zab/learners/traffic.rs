//! What has passed on the links of observers, for the operator.

use ringkeeper_wire::base::{LinkId, ServerId};

use super::Learners;

/// Packet counts of one link, for the operator. A synchronization counts as one packet, and so does a buffer with
/// several for a follower.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
    /// How many of the received packets were REQUESTs.
    pub requests: u64,
}

impl Learners {
    /// Each observer that gets the broadcast, with the packets and bytes that wait behind its synchronization.
    pub fn observers(&self) -> impl Iterator<Item = (LinkId, ServerId, Traffic, (usize, usize))> {
        let observers = self.iter().filter(|(_, learner)| learner.observes && learner.is_fed());
        observers.map(|(link, learner)| {
            (link, learner.server, learner.traffic, learner.backlog.as_ref().map_or((0, 0), |backlog| backlog.size()))
        })
    }

    pub fn reset_traffic(&mut self) {
        self.iter_mut().for_each(|(_, learner)| learner.traffic = Traffic::default());
    }
}
