//! A leader restores a backup for the whole ensemble.
//!
//! To Zab the backup is the last proposal of an epoch: it has the next zxid, and at first only the leader has it on disk.
//! The leader then begins a planned epoch (`handing_over.rs`). No transactions lead to its history, so every learner is
//! sent a snapshot. If another leader comes first, the backup is cut like any proposal without a quorum.
//!
//! A backup with later zxids than the ensemble has waits for one more planned epoch, whose number is above them.

use ringkeeper_state::mail::Service;

use super::{Member, Turn};
use crate::replica::core::Restore;

impl Member {
    /// A turn ends while a restore is under way. Notes how it has ended, if it has. Returns whether the epoch has to end for it.
    #[cold]
    pub fn judge_restore(&mut self, turn: &mut Turn<'_>) -> bool {
        const UNKNOWN: &str = "The leader has lost its quorum. The next leader decides whether the ensemble has the old data \
                               or the backup; send the snapshot to it again";
        let keeps_leading = self.leads() || (self.hand_over.is_some() && !self.is_in_epoch());
        let outcome = match turn.core.restore {
            Restore::Waiting(_) if keeps_leading => return self.orders(),
            Restore::Waiting(_) => Err("Nothing was changed: this server has stopped leading"),
            Restore::Writing if !self.leads() || self.hand_over.is_none() => Err(UNKNOWN),
            Restore::Spreading(zxid) if self.orders() => Ok(zxid),
            Restore::Spreading(_) if !keeps_leading => Err(UNKNOWN),
            _ => return false,
        };
        turn.core.restore = Restore::Over(Some(outcome));
        false
    }

    /// All that was ordered is committed, and `next` could begin. Returns the epoch to begin; `None` until the backup is on disk.
    pub fn restore_before(&mut self, next: i64, turn: &mut Turn<'_>) -> Option<i64> {
        let last = turn.core.last_proposed;
        match &turn.core.restore {
            Restore::Waiting(state) if state.zxid > last => Some(next.max(state.zxid.epoch() + 1)),
            Restore::Waiting(_) => {
                self.serve_clients(Service::Nobody, turn);
                turn.core.release(turn.out);
                turn.core.swap_for_backup(turn.out);
                self.forget_history(turn);
                turn.core.set_history_aside(turn.out);
                turn.core.publish(self.epochs.current, turn.now, turn.out);
                None
            }
            Restore::Writing if !turn.core.past.is_same() => None,
            Restore::Writing => {
                turn.core.restore = Restore::Spreading(last);
                self.voting.timeline.on_lost(super::timeline::RESTORED, turn.now);
                Some(next)
            }
            Restore::Spreading(_) | Restore::Over(_) => Some(next),
        }
    }
}
