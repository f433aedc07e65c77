//! Sends a joining learner the data that it lacks, and then subscribes it to new transactions (the *live stream*).
//! `learner_sync.rs` chooses between DIFF, TRUNC and SNAP.

use ringkeeper_wire::base::{LinkId, ServerId, Zxid};
use ringkeeper_wire::codec::comments::SyncText;

use super::learner_sync::send_snapshot;
use crate::replica::RangeNews;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::SyncHandler;
use crate::replica::member::role::Master;

impl SyncHandler<'_> {
    /// Sends `server` everything after `learner_last`, its last transaction. If `is_disk_stalled`, the journal is not
    /// read, so the learner gets a snapshot unless the transactions in memory are enough.
    pub(crate) fn synchronize(
        &mut self,
        link: LinkId,
        server: ServerId,
        learner_last: Zxid,
        is_disk_stalled: bool,
        cx: &mut Context<'_>,
    ) {
        tracing::info!(%server, zxid = %learner_last, "learner synchronizes");
        if let Master::Leader(leader) = &self.master
            && leader.is_established()
            && leader.learners().holds_clients(link)
        {
            // The learner has reconnected, and has kept its clients. Their sessions are still assigned to its old link,
            // so their writes on the new link would be refused. `unlink` assigns them to the learner's server id
            // instead.
            let server_by_link = leader.learners().server_by_link();
            cx.core
                .session_table_mut()
                .unlink(|old_link| server_by_link.get(&old_link).copied().filter(|location| *location == server));
        }
        assert!(!cx.steps.has_commits(), "what is committed by now must be in the lineage that is sent");
        self.master.send_proposals(cx);
        let queued_through =
            self.learner_sync.begin(link, learner_last, self.ensemble, is_disk_stalled, &mut self.master, cx);
        if let Some(through) = queued_through {
            self.start_live_stream(link, through, cx);
        }
    }

    /// Handles a result from the thread that reads the journal.
    pub(crate) fn on_range(&mut self, news: RangeNews, cx: &mut Context<'_>) {
        if let Some(link) = self.learner_sync.on_range(news, self.master.learners(), cx) {
            self.fall_back_to_snapshot(link, cx);
        }
    }

    /// Stops reading the journal for this learner. The learner gets a snapshot instead, or is disconnected if it has
    /// already received part of the range.
    pub(crate) fn cancel_journal_read(&mut self, link: LinkId, why: &str, cx: &mut Context<'_>) {
        if let Some(link) = self.learner_sync.cancel_journal_read(link, why, self.master.learners(), cx) {
            self.fall_back_to_snapshot(link, cx);
        }
    }

    /// Sends a snapshot, because the journal cannot supply the learner's missing transactions.
    fn fall_back_to_snapshot(&mut self, link: LinkId, cx: &mut Context<'_>) {
        self.master.send_proposals(cx);
        if let Some(through) = send_snapshot(link, &mut self.master, cx) {
            self.start_live_stream(link, through, cx);
        }
    }

    /// Everything up to `through` is queued for the learner. From here on it gets the live stream.
    fn start_live_stream(&mut self, link: LinkId, through: Zxid, cx: &mut Context<'_>) {
        let views = self.ensemble.views();
        let text = SyncText {
            key: self.ensemble.voting.credentials.key().copied(),
            epoch_ends: Some(self.ensemble.commits.ends_for_learner(&self.master, cx)),
            asks_for_notices: self.master.learners().has_notice(),
            ..SyncText::default()
        };
        match &mut self.master {
            Master::Leader(leader) => {
                let tree = self.ensemble.trust.tree_for_learner(leader, cx.core);
                let config = SyncText { list: views.newest().to_text(), tree, ..text }.encode();
                cx.steps.leader(|out| leader.follow(link, through, through, &config, out));
            }
            Master::OfObservers(master) => {
                // An observer master passes on only what is committed.
                let is_committed = views.newest().version <= through.0;
                let list = if is_committed { views.newest().to_text() } else { views.active.to_text() };
                let config = SyncText { list, ..text }.encode();
                cx.steps.master(|out| master.follow(link, through, &config, out));
            }
        }
    }

    /// Disconnects the learners whose queues or snapshots use too much memory (`zab/links.md`, "What a learner may
    /// cost").
    pub(crate) fn drop_costly_learners(&mut self, cx: &mut Context<'_>) {
        // The writes that pile up during a synchronization may reach `backlog_bytes_max`, and then enter the link's
        // queue. Allow as much again for new writes.
        let queue_bytes_max = 2 * self.ensemble.tuning.backlog_bytes_max;
        // While a snapshot is sent, the old values of changed znodes stay in memory, at worst a whole second tree.
        // Allow as many such copies as fit into the tree's memory limit, but at least one.
        let (tree_bytes_max, index_count) = cx.core.tree_limit();
        let tree_bytes = cx.core.tree().weight(index_count).max(1);
        let old_trees_max = (tree_bytes_max / tree_bytes).max(1) as usize;
        cx.steps.master(|out| self.master.learners().drop_costly(queue_bytes_max, old_trees_max, out));
    }
}
