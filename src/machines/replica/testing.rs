//! The steps in which a history is replaced, one by one, for tests that cut the power between them.

use ringkeeper_wire::base::Now;

use super::{Effects, Replica, State, core};

impl Replica {
    /// Whether everything that was appended is on disk.
    pub fn is_drained(&self) -> bool {
        self.core.journal.is_idle()
    }

    /// Makes `state` this server's history, in memory at once, on disk in good time.
    pub fn rebase(&mut self, state: State, now: Now, out: &mut Effects) {
        self.core.replace(state, out);
        self.core.show_shards(out);
        self.core.publish(0, now, out);
    }

    /// A batch has landed: finishes the [`Replica::rebase`] if it has waited for that one.
    pub fn settle_rebase(&mut self, out: &mut Effects) {
        self.core.settle_past(out);
    }

    /// Whether the history of [`Replica::rebase`] is on disk for good.
    pub fn rebase_is_durable(&self) -> bool {
        self.core.past.is_same() && !self.core.is_damaged()
    }

    /// Gives the rebase up. Returns false if it is too late: the new history is getting its name, or has it.
    pub fn abort_rebase(&mut self, out: &mut Effects) -> bool {
        self.core.give_up_publishing(out);
        matches!(self.core.past, core::Past::Apart)
    }

    /// Takes over in memory what the disk holds.
    pub fn adopt(&mut self, state: State, out: &mut Effects) {
        assert_eq!(state.zxid, self.last_durable(), "the disk is at another zxid");
        self.core.restore(state, out);
        self.core.show_shards(out);
    }
}
