//! A learner whose tree has differed from that of Apache's leader for long takes the leader's snapshot.

use super::following::Following;
use crate::replica::member::ensemble::Ensemble;
use crate::replica::member::events::Context;
use crate::replica::member::role::Departure;

/// Leaves for a snapshot only while the other voters are a quorum without this one. Of several ringkeepers that differ,
/// each counts only on those with lower ids, so they do not all leave at once.
pub fn heal_when_spared(
    following: &mut Following,
    ensemble: &mut Ensemble,
    cx: &mut Context<'_>,
) -> Result<(), Departure> {
    let Some(supporters) = following.sync.poll_for_healing(cx.now.mono) else { return Ok(()) };
    let is_apache = |voter| ensemble.voting.mesh().is_unstamped(voter);
    let stays = |voter| supporters.contains(&voter) && (voter < ensemble.settings.me || is_apache(voter));
    if ensemble.settings.observer || ensemble.settings.view.has_quorum_of(stays) {
        ensemble.dialler.ask_for_snapshot();
        return Err(Departure::dropping_clients("the tree keeps differing from the leader's: a snapshot is asked for"));
    }
    ensemble.ask_voters(cx);
    Ok(())
}
