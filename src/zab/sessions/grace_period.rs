//! The grace period: between epochs, a member keeps its clients connected until it can serve them again or a deadline
//! passes.
//!
//! A session may move to another member meanwhile. So the member can resume serving only in an epoch in which it learns
//! of every such move.

use std::ops::RangeInclusive;

use ringkeeper_wire::base::{Epoch, Instant};
use ringkeeper_wire::marks::mark;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct GracePeriod {
    /// The epoch that this member was last in.
    pub lost: Epoch,
    /// When the grace period began.
    pub began: Instant,
    /// The deadline, at which the clients are disconnected.
    pub until: Instant,
    /// The epochs in which this member can resume, because all leaders up to them write moves to the log. With `None`,
    /// it can resume only in the announced epoch.
    pub epochs: Option<RangeInclusive<Epoch>>,
    /// The next epoch, if the leader has announced it, as in a handover. Its leader knows where each session is
    /// connected, so it needs no logged moves.
    pub announced: Option<Epoch>,
}

impl GracePeriod {
    /// Also allows the announced epoch `next`, and extends the deadline to `at_least`. Never shortens the grace period.
    pub fn announce(&mut self, next: Epoch, at_least: Instant) {
        let is_longer = self.until > at_least && mark("a planned epoch holds as long as an election");
        (self.announced, self.until) = (Some(next), if is_longer { self.until } else { at_least });
    }

    /// The announced leader has failed, so its epoch is forgotten. The grace period continues through the election that
    /// follows. Only tests clear `epochs` here.
    pub fn on_plan_failed(&mut self) {
        if self.announced.take().is_some() && !mark("a failed plan becomes an election") {
            self.epochs = None;
        }
    }

    pub fn is_over(&self, now: Instant) -> bool {
        now >= self.until || self.epochs.is_none() && self.announced.is_none()
    }

    /// Whether the member can keep its clients in `epoch`.
    pub fn leads_to(&self, epoch: Epoch) -> bool {
        self.announced == Some(epoch) || self.epochs.as_ref().is_some_and(|epochs| epochs.contains(&epoch))
    }
}
