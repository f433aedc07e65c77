//! Replicates the writer notes for `ringkeeper history`.
//!
//! Only the leader sees the identities of all clients. It sends its notes to each learner that requests them, and an
//! observer master forwards them. Until notes arrive, or if the leader sends none, a learner records only its own
//! clients.

use ringkeeper_state::writers::Source;
use ringkeeper_zab::{Learner, Learners};

use super::events::Context;
use super::learner::following::Following;

/// Requests the notes after a lease was granted. A lease without terms comes from Apache or an old release, which
/// have no notes.
pub(super) fn subscribe_to_authors(learner: &mut Learner, cx: &mut Context<'_>) {
    // `OwnClients` means that no notes have arrived from the leader yet.
    if cx.core.writers().source() == Source::OwnClients && learner.terms().is_some() {
        cx.steps.learner(|out| learner.ask_for_writer_notes(out));
    }
}

/// Stores the notes just received from the leader. Call before applying the proposals received with them.
#[inline]
pub(super) fn receive_authors(following: &mut Following, cx: &mut Context<'_>) {
    let Some(records) = following.learner.take_writer_notes() else { return };
    cx.core.on_writer_notes(&records);
    if let Some(master) = following.master() {
        send_authors(master.learners_mut(), cx);
    }
}

/// Sends the new notes. Call before sending proposals: when a proposal arrives, a learner assumes that it already has
/// any note for that proposal.
#[inline]
pub(super) fn send_authors(learners: &mut Learners, cx: &mut Context<'_>) {
    if let Some(records) = cx.core.writers_mut().take_unsent() {
        cx.steps.master(|out| learners.send_writer_notes(&records, out));
    }
}

/// Sends the notes so far to the learners that have newly asked for them.
pub(super) fn send_authors_to_new_subscribers(learners: &mut Learners, cx: &mut Context<'_>) {
    if learners.are_writer_notes_asked() {
        send_authors(learners, cx);
        let so_far = cx.core.share_writer_notes();
        cx.steps.master(|out| learners.begin_writer_notes(&so_far, out));
    }
}
