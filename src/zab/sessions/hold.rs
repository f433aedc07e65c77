//! The hold: between epochs, a member keeps its clients connected until it can serve them again or a deadline passes.

use std::ops::RangeInclusive;

use ringkeeper_wire::base::{Epoch, Instant};
use ringkeeper_wire::marks::mark;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Hold {
    /// The epoch that this member was last in.
    pub lost: Epoch,
    pub began: Instant,
    pub until: Instant,
    /// The epochs whose log shows every move of a session since `lost`.
    pub epochs: Option<RangeInclusive<Epoch>>,
    /// The planned epoch. Its leader knows where each session is, so it needs no logged moves.
    pub announced: Option<Epoch>,
}

impl Hold {
    /// An announcement only adds to what an election allows: one more epoch, and time until `at_least`.
    pub fn announce(&mut self, next: Epoch, at_least: Instant) {
        let is_longer = self.until > at_least && mark("a planned epoch holds as long as an election");
        (self.announced, self.until) = (Some(next), if is_longer { self.until } else { at_least });
    }

    /// The announced leader is given up, and an election follows.
    pub fn on_plan_failed(&mut self) {
        if self.announced.take().is_some() && !mark("a failed plan becomes an election") {
            self.epochs = None;
        }
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.until || self.epochs.is_none() && self.announced.is_none()
    }

    pub fn leads_to(&self, epoch: Epoch) -> bool {
        self.announced == Some(epoch) || self.epochs.as_ref().is_some_and(|epochs| epochs.contains(&epoch))
    }
}
