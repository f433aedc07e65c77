//! A follower returns to its leader with proposals that still wait for a quorum.
//!
//! The leader sends TRUNC to its last commit, and then those proposals again. A leader never drops a proposal within
//! its epoch, so the follower need not truncate them: it only acknowledges the proposals once more.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::{Epoch, Zxid};
use ringkeeper_wire::marks::mark;

use crate::replica::member::Member;
use crate::replica::member::events::Context;

/// Lasts until the leader has repeated this follower's last proposal.
pub struct Rejoin {
    committed: Zxid,
    repeated: VecDeque<(Zxid, Bytes)>,
}

impl Member {
    pub(super) fn on_truncate(&mut self, to: Zxid, cx: &mut Context<'_>) {
        let (epoch, last) = (self.role.following().epoch(), cx.core.zxids.proposed);
        let keeps_proposals = self.hold.as_ref().is_some_and(|hold| hold.leads_to(epoch))
            && Epoch::of(last) == epoch
            && to < last
            && (cx.core.zxids.committed <= to.max(epoch.begin())
                || mark("a returning follower keeps its early commits"))
            && !self.settings.observer
            && self.views().next.is_none()
            && mark("a returning follower keeps outstanding proposals");
        let following = self.role.following();
        if !keeps_proposals {
            return self.truncate_after(to, cx);
        }
        tracing::info!(mode = "Diff", after = %last, committed = %to, "synchronizing");
        let committed = Some(cx.core.zxids.committed).filter(|it| *it > to.max(epoch.begin())).unwrap_or(to);
        following.rejoin = Some(Rejoin { committed, repeated: VecDeque::new() });
        following.keep_lineage(committed);
        cx.steps.learner(|out| following.learner.on_truncated(cx.now.mono, out));
    }

    pub(super) fn is_rejoining(&mut self) -> bool {
        self.role.following().rejoin.is_some()
    }

    #[cold]
    pub(super) fn on_repeated(&mut self, zxid: Zxid, record: Bytes, cx: &mut Context<'_>) {
        let rejoin = &mut self.role.following().rejoin;
        rejoin.as_mut().expect("this follower rejoins").repeated.push_back((zxid, record));
        if let Some(Rejoin { committed, mut repeated }) = rejoin.take_if(|_| zxid == cx.core.zxids.proposed) {
            repeated.retain(|(zxid, _)| *zxid > committed);
            self.learner_sync.reopen(committed, repeated);
        }
    }
}
