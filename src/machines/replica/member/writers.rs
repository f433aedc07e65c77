//! The notes on who made each transaction, between members. A leader sees the identities of all clients, and sends
//! its notes to the learners that ask; an observer master passes them on. Until they come, or under a leader that
//! sends none, a learner notes its own clients.

use ringkeeper_state::writers::Source;
use ringkeeper_zab::{Learner, Learners};

use super::events::Context;
use super::learner::following::Following;

/// A lease was granted. One with terms shows that the leader is neither Apache nor an old release.
pub fn ask_for_notes(learner: &mut Learner, cx: &mut Context<'_>) {
    if cx.core.writers.source() == Source::OwnClients && learner.terms().is_some() {
        cx.steps.learner(|out| learner.ask_for_writer_notes(out));
    }
}

/// Takes the notes among the leader's bytes, before the proposals among them are applied.
#[inline]
pub fn receive_notes(following: &mut Following, cx: &mut Context<'_>) {
    let Some(records) = following.learner.take_writer_notes() else { return };
    cx.core.writers.on_told(&records, cx.core.zxids.proposed);
    if let Some(master) = following.master() {
        send_notes(master.learners_mut(), cx);
    }
}

/// Must be called before proposals are sent: a learner takes its notes for complete up to its last proposal.
#[inline]
pub fn send_notes(learners: &mut Learners, cx: &mut Context<'_>) {
    if let Some(records) = cx.core.writers.take_unsent() {
        cx.steps.master(|out| learners.send_writer_notes(&records, out));
    }
}

/// Sends the notes so far to the learners that have newly asked for them.
pub fn tick_notes(learners: &mut Learners, cx: &mut Context<'_>) {
    if learners.are_writer_notes_asked() {
        send_notes(learners, cx);
        let so_far = cx.core.writers.share(cx.core.zxids.proposed);
        cx.steps.master(|out| learners.begin_writer_notes(&so_far, out));
    }
}
