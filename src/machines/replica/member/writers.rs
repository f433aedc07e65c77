//! The notes on who made each transaction, between members. A leader sees the identities of all clients, and sends
//! its notes to the learners that ask; an observer master passes them on. Until they come, or under a leader that
//! sends none, a learner notes its own clients.

use ringkeeper_state::writers::Source;

use super::Member;
use super::events::Context;
use crate::replica::core::Core;

impl Member {
    /// A lease was granted. One with terms shows that the leader is neither Apache nor an old release.
    pub(super) fn ask_for_writer_notes(&mut self, cx: &mut Context<'_>) {
        let learner = self.role.learner();
        if cx.core.writers.source() == Source::OwnClients && learner.terms().is_some() {
            cx.steps.learner(|out| learner.ask_for_writer_notes(out));
        }
    }

    /// Takes the notes among the leader's bytes, before the proposals among them are applied.
    pub(super) fn receive_writer_notes(&mut self, cx: &mut Context<'_>) {
        if let Some(records) = self.role.learner().take_writer_notes() {
            cx.core.writers.on_told(&records, cx.core.zxids.proposed);
            self.send_writer_notes(cx);
        }
    }

    /// Must be called before proposals are sent: a learner takes its notes for complete up to its last proposal.
    #[inline]
    pub(super) fn send_writer_notes(&mut self, cx: &mut Context<'_>) {
        if let Some(records) = cx.core.writers.take_unsent() {
            cx.steps.master(|out| self.role.learners().send_writer_notes(&records, out));
        }
    }

    pub(super) fn tick_writer_notes(&mut self, cx: &mut Context<'_>) {
        if self.role.has_learners() && self.role.learners().are_writer_notes_asked() {
            self.send_writer_notes(cx);
            let Core { writers, zxids, .. } = &mut *cx.core;
            let run = writers.share(zxids.proposed);
            cx.steps.master(|out| self.role.learners().begin_writer_notes(&run, out));
        }
    }
}
