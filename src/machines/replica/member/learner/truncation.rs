//! TRUNC: a learner drops the proposals that its leader lacks, and keeps its clients (`core/truncation.rs`).

use ringkeeper_state::mail::AnswerKind;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::marks::mark;

use crate::replica::Reload;
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

impl Member {
    pub(super) fn truncate_after(&mut self, to: Zxid, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        tracing::warn!(
            code = "RK3202",
            mode = "Trunc",
            to = %to,
            from = %core.zxids.proposed,
            "synchronizing: truncating uncommitted transactions"
        );
        if to == core.storage.journal.last_durable() && to == core.zxids.proposed {
            return self.finish_truncation(cx);
        }
        if !core.return_to(to, cx.out) {
            // The proposals were read at the start, so the shards have them too.
            return core.storage.request_reload(Reload::Through(to), cx.out);
        }
        // The beginning of an epoch is no transaction, and may be committed behind `to`.
        let kept = to.max(core.zxids.committed);
        let mut lost = self.requests.on_truncated(kept, core.waiting.truncate_after(kept));
        for it in core.truncate_sessions(&lost) {
            let was_local = self.settings.local_sessions && core.sessions.ids.has_given(it.session);
            if was_local && mark("a truncated upgrade is repeated") {
                self.clients.repeat_upgrade(&it, core);
            } else {
                lost.insert(it.origin);
            }
        }
        lost.into_iter().for_each(|origin| core.answer_now(origin, AnswerKind::Hangup, cx.out));
        self.membership.read_logged(&self.settings, core);
        self.membership.announce(&mut self.voting, &self.settings, cx.out);
        self.learner_sync.restart(to);
        self.truncate_journal(cx);
    }

    /// Rewinds the journal to match the truncated tree. If that is impossible, NEWLEADER will need a snapshot.
    pub(super) fn truncate_journal(&mut self, cx: &mut Context<'_>) {
        if let Role::Following(following) = &self.role
            && !(self.settings.logs() && cx.core.storage.begin_rewind(cx.core.zxids.proposed, following.epoch()))
        {
            self.finish_truncation(cx);
        }
    }

    pub(in super::super) fn finish_truncation(&mut self, cx: &mut Context<'_>) {
        if let Role::Following(following) = &mut self.role
            && !cx.core.storage.failed
        {
            following.keep_lineage(cx.core.zxids.proposed);
            cx.steps.learner(|out| following.learner.on_truncated(cx.now.mono, out));
        }
    }
}
