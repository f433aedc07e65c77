//! What has passed on the links of observers, for the operator.

use ringkeeper_wire::base::{LinkId, ServerId};

use super::Learners;

/// Packets on one link. A synchronization counts as one, and so does a piece with several for a follower.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
    /// Of those received, requests of the learner's clients.
    pub requests: u64,
}

impl Learners {
    /// Each observer that gets the live stream, with the packets and bytes that wait behind its synchronization.
    pub fn observers(&self) -> impl Iterator<Item = (LinkId, ServerId, Traffic, (usize, usize))> {
        let observers = self.iter().filter(|(_, state)| state.observes && state.is_fed());
        observers.map(|(link, state)| {
            (link, state.server, state.traffic, state.held.as_ref().map_or((0, 0), |held| held.size()))
        })
    }

    pub fn reset_traffic(&mut self) {
        self.iter_mut().for_each(|(_, state)| state.traffic = Traffic::default());
    }
}
