//! The follower's part of early commit (`zab/sessions.md`, rules C2 and C7).

use std::collections::VecDeque;

use ringkeeper_wire::base::{Instant, Zxid};
use ringkeeper_wire::marks::mark;

use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;
use crate::replica::member::role::RoleExit;

/// The delays of rule C7. Each begins when this follower learns that a quorum has a transaction.
#[derive(Default)]
pub(crate) struct ReplyDelays {
    /// The delays that have not ended, oldest first: the last zxid of each, and its end.
    running: VecDeque<(Zxid, Instant)>,
    /// The delays of the transactions up to this zxid have ended.
    ended_through: Zxid,
}

impl ReplyDelays {
    /// Begins a delay if `quorum_point` is new, and ends those that are over. The leader's COMMIT ends a delay too.
    fn advance(&mut self, quorum_point: Zxid, delay_us: u64, committed: Zxid, now: Instant) {
        if quorum_point > self.running.back().map_or(self.ended_through, |(zxid, _)| *zxid) {
            self.running.push_back((quorum_point, Instant(now.0.saturating_add(delay_us))));
        }
        while let Some((zxid, _)) = self.running.pop_front_if(|(zxid, end)| *end <= now || *zxid <= committed) {
            self.ended_through = zxid;
        }
    }

    fn end_for(&self, zxid: Zxid) -> Option<Instant> {
        self.running.iter().find(|(through, _)| *through >= zxid).map(|(_, end)| *end)
    }
}

impl FollowHandler<'_> {
    /// At the end of a turn, commits the proposals that both this follower and the leader have on disk. It stops at a
    /// write of its own clients whose delay has not ended, and asks to be woken then.
    #[inline]
    pub(crate) fn commit_early(&mut self, cx: &mut Context<'_>) -> Result<(), RoleExit> {
        let quorum_point = self.following.learner.quorum_point();
        if !self.following.awaits_commit(quorum_point) || !mark("a follower commits early") {
            return Ok(());
        }
        let delays = &mut self.following.reply_delays;
        delays.advance(quorum_point, self.following.learner.reply_delay_us(), cx.core.committed(), cx.now.mono);
        let undelayed_through = delays.ended_through.max(cx.core.committed());
        let delayed = cx.core.release_queue().first_answered_write(undelayed_through, quorum_point);
        cx.out.wake_at = delayed.and_then(|zxid| delays.end_for(zxid));
        while let Some(zxid) = self.learner_sync.first_uncommitted()
            && zxid <= quorum_point
            && Some(zxid) != delayed
            && self.following.awaits_commit(zxid)
        {
            self.on_commit(zxid, cx)?;
        }
        Ok(())
    }
}
