//! Handles a follower that reconnects to the same leader while it has uncommitted proposals.
//!
//! The leader sends TRUNC to its last commit, and then those proposals again. A leader never drops a proposal within
//! its epoch, so the follower need not truncate them: it only acknowledges the proposals once more.
//!
//! This applies only to a follower that has kept its clients connected in a grace period.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::marks::mark;

use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;

/// Lasts until the leader has repeated this follower's last proposal.
pub(crate) struct Rejoin {
    /// The last commit that the leader or this follower knew of at TRUNC. Never changes.
    committed: Zxid,
    /// The proposals that the leader has sent again, in order. All are above `committed`.
    resent_proposals: VecDeque<(Zxid, Bytes)>,
}

impl FollowHandler<'_> {
    /// TRUNC has come. Begins a [`Rejoin`] if the proposals after `truncate_zxid` can stay, and truncates them
    /// otherwise.
    pub(crate) fn on_truncate(&mut self, truncate_zxid: Zxid, cx: &mut Context<'_>) {
        let epoch = self.following.epoch();
        let last_zxid = cx.core.proposed();
        // Rule C4: with early commits, this follower may have committed more than the leader, and keeps
        // those commits.
        let has_committed_early = cx.core.committed() > truncate_zxid.max(epoch.begin());
        let holds_clients = self.clients.grace_period.as_ref().is_some_and(|grace| grace.leads_to(epoch));
        let will_be_repeated = Epoch::of(last_zxid) == epoch && truncate_zxid < last_zxid;
        let may_keep_commits = || !has_committed_early || mark("a returning follower keeps its early commits");
        let is_reconfiguring = || self.ensemble.views().next.is_some();
        // This shortcut is only for a follower whose clients are waiting. All other cases take the ordinary TRUNC.
        let keeps_proposals = holds_clients
            && will_be_repeated
            && may_keep_commits()
            && !self.ensemble.settings.observer
            && !is_reconfiguring()
            && mark("a returning follower keeps outstanding proposals");
        if !keeps_proposals {
            return self.truncate_after(truncate_zxid, cx);
        }
        tracing::info!(mode = "Diff", after = %last_zxid, committed = %truncate_zxid, "synchronizing");
        let committed = if has_committed_early { cx.core.committed() } else { truncate_zxid };
        self.following.rejoin = Some(Rejoin { committed, resent_proposals: VecDeque::new() });
        self.following.continue_from(committed);
        cx.steps.learner(|out| self.following.learner.on_truncated(cx.now.mono, out));
    }

    /// A proposal that this follower has logged already.
    #[cold]
    pub(crate) fn on_repeated_proposal(&mut self, zxid: Zxid, record: Bytes, cx: &mut Context<'_>) {
        let Some(mut rejoin) = self.following.rejoin.take() else { return };
        if zxid > rejoin.committed {
            rejoin.resent_proposals.push_back((zxid, record));
        }
        if zxid == cx.core.proposed() {
            // All proposals have been repeated. They wait for their COMMIT again.
            self.learner_sync.mark_uncommitted_again(rejoin.committed, rejoin.resent_proposals);
        } else {
            self.following.rejoin = Some(rejoin);
        }
    }
}
