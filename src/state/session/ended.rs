//! The sessions that have ended last.
//!
//! With local sessions, a leader takes an unknown session for a local one of the learner that forwards its request. But a session
//! that has just ended is unknown too, and its last requests may still be on their way. ZooKeeper carries them out: a client writes
//! after it has lost its locks. So the leader remembers the ends (invariant 18).

use std::collections::{BTreeSet, VecDeque};

use ringkeeper_wire::base::{SessionId, limits};

#[derive(Default, Debug)]
pub struct Ended {
    ids: BTreeSet<SessionId>,
    /// The same, oldest first.
    order: VecDeque<SessionId>,
}

impl Ended {
    pub fn note(&mut self, id: SessionId) {
        if self.ids.insert(id) {
            self.order.push_back(id);
        }
        if self.order.len() > limits::ENDED_SESSIONS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    pub fn contains(&self, id: SessionId) -> bool {
        self.ids.contains(&id)
    }
}
