//! TRUNC: a learner drops the proposals that its leader lacks, and keeps its clients (`core/truncation.rs`).

use ringkeeper_state::mail::AnswerKind;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

use crate::replica::Reload;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::FollowHandler;

impl FollowHandler<'_> {
    /// Drops the proposals after `to` from the tree, the sessions and the journal. Dropped writes of this member's
    /// clients are resubmitted later. A client whose lost answer cannot be reproduced is disconnected.
    pub(crate) fn truncate_after(&mut self, to: Zxid, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        tracing::warn!(
            code = "RK3202",
            mode = "Trunc",
            to = %to,
            from = %core.proposed(),
            "synchronizing: truncating uncommitted transactions"
        );
        if to == core.journal().last_durable() && to == core.proposed() {
            // There is nothing to drop.
            return self.finish_truncation(cx);
        }
        let is_undone_in_memory = core.return_to(to, cx.out);
        if !is_undone_in_memory {
            // The proposals were loaded from disk when the process started, so they have no undo record.
            return core.request_reload(Reload::Through(to), cx.out);
        }
        // Answers wait in the release queue under the zxid that must commit first. Drop those above `to`, with one
        // exception. After an epoch without writes, `committed` is that epoch's start, such as 0x500000000, while `to`
        // is the last real transaction, such as 0x400000007. Answers up to `committed` stay valid.
        let last_kept_zxid = to.max(core.committed());
        let dropped_answers = core.release_queue_mut().truncate_after(last_kept_zxid);
        let mut to_disconnect = self.clients.requests.on_truncated(last_kept_zxid, dropped_answers);
        // Undo the changes to the session table. This returns the sessions connected here whose createSession was
        // dropped, unless they are in `to_disconnect` already.
        let uncreated_sessions = core.truncate_sessions(&to_disconnect);
        for truncated in uncreated_sessions {
            // A local session that was becoming global can ask again. Any other client has lost its session.
            let was_local = self.ensemble.settings.local_sessions && core.sessions().ids.has_given(truncated.session);
            if was_local && mark("a truncated upgrade is repeated") {
                self.clients.repeat_upgrade(&truncated, core);
            } else {
                to_disconnect.insert(truncated.origin);
            }
        }
        for origin in to_disconnect {
            core.answer_now(origin, AnswerKind::Hangup, cx.out);
        }
        // A dropped proposal may have been a reconfig.
        self.ensemble.membership.read_logged(&self.ensemble.settings, core);
        self.ensemble.announce_members(cx.out);
        // The recent proposals that this member keeps for future learners must not include the dropped ones.
        self.learner_sync.restart(to);
        self.truncate_journal(cx);
    }

    /// Starts to cut the journal back to the truncated tree. `finish_truncation` is called when the disk has done that.
    /// If the journal cannot be cut, the learner continues at once, and writes its state as a snapshot at NEWLEADER.
    pub(crate) fn truncate_journal(&mut self, cx: &mut Context<'_>) {
        let is_rewinding = self.ensemble.settings.writes_journal() && cx.core.begin_rewind(self.following.epoch());
        if !is_rewinding {
            self.finish_truncation(cx);
        }
    }

    /// The learner continues with the packets after TRUNC.
    pub(crate) fn finish_truncation(&mut self, cx: &mut Context<'_>) {
        if !cx.core.has_disk_failed() {
            self.following.continue_from(cx.core.proposed());
            cx.steps.learner(|out| self.following.learner.on_truncated(cx.now.mono, out));
        }
    }
}
