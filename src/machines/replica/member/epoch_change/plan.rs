//! When a planned epoch is due, and how far it has come.
//!
//! - *Rollover.* An epoch has room for 2^32 - 1 transactions, and long before that its leader begins another one.
//! - *A later promise.* A voter has promised a later epoch to a server that never came to lead it, and cannot follow
//!   before the ensemble has caught up with that number.
//! - *Leadership transfer.* This has two steps in front. The successor is asked, which shows that it is alive.
//!   And the leader tells it where each session's client is (`homes.rs`). The safety of the lineage depends on neither:
//!   the successor gathers promises and compares lineages like every leader. `codec::succession` has the packets.

use std::collections::BTreeSet;
use std::fmt;

use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::{EPOCH_JUMP_MAX, Leader, Learner, Learners};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

/// How long a plan lasts, unless `syncLimit` is shorter. A member that has not taken its new role by then votes.
pub const PLAN_MS_MAX: u64 = 1_000;

/// A successor that answers later than this is not believed: it does not expect learners much longer.
pub const PREPARE_MS_MAX: u64 = PLAN_MS_MAX / 2;

/// At this counter the new epoch begins whether learners are ready or not.
const COUNTER_URGENT: u32 = 0xf800_0000;

/// How long the end of an epoch waits for followers that are a little behind: a follower that has everything needs no
/// synchronization afterwards.
const LAG_MS_MAX: u64 = 10;

/// The learners have so long to renew their leases between two rollovers. Only shortened epochs end that soon.
const RENEWAL_MS: u64 = 150;

/// After an epoch was ended for the sake of a voter, the next such end waits: whoever speaks in a voter's name could
/// use the epochs up. The pause grows with the number of epochs that were skipped, which is a few for a real voter.
const OUTGROWN_PAUSE_MS_MIN: u64 = 5_000;
const OUTGROWN_PAUSE_MS_MAX: u64 = 20 * 60_000;

fn outgrown_pause_ms(skipped: i64) -> u64 {
    (OUTGROWN_PAUSE_MS_MAX * skipped.unsigned_abs() / EPOCH_JUMP_MAX.unsigned_abs()).max(OUTGROWN_PAUSE_MS_MIN)
}

#[derive(Default)]
pub struct EpochChange {
    plan: Option<Plan>,
    /// Learners that were sent this epoch in advance. The next planned epoch waits for them, because a learner that
    /// misses one may have to disconnect its clients.
    told: BTreeSet<ServerId>,
    /// Since when the leader's epoch is used up and could end.
    used_up_since: Option<Instant>,
    /// When the learners of `told` were first all back.
    back_at: Option<Instant>,
    /// Until then no epoch is ended for a voter's later promise.
    outgrown_pause_end: Instant,
    /// The follower that was asked to lead next, and when.
    asked: Option<(ServerId, Instant)>,
}

pub struct Plan {
    began: Instant,
    /// The epoch that comes next, once the old one has ended for this server.
    next: Option<Epoch>,
    /// Its leader, if that is not the present one.
    successor: Option<ServerId>,
}

impl Plan {
    pub fn end(&self, settings: &EnsembleSettings) -> Instant {
        self.began.plus_ms(PLAN_MS_MAX.min(settings.sync_ms()))
    }
}

impl EpochChange {
    /// A leader orders nothing new meanwhile.
    pub fn is_planned(&self) -> bool {
        self.plan.is_some()
    }

    /// Whether the leader must answer all requests now, so that its epoch can end.
    pub fn is_epoch_ending(&self, core: &Core) -> bool {
        self.is_planned() || core.restore.is_under_way()
    }

    /// Whether a successor has been asked within this time.
    pub fn is_asked(&self, within_ms: u64, now: Instant) -> bool {
        self.asked.is_some_and(|(_, at)| now.millis_since(at) <= within_ms)
    }

    pub fn is_under_way(&self, now: Instant) -> bool {
        self.is_planned() || self.is_asked(PREPARE_MS_MAX, now)
    }

    pub fn announced(&self) -> Option<Epoch> {
        self.plan.as_ref()?.next
    }

    pub fn successor(&self) -> Option<ServerId> {
        self.plan.as_ref()?.successor
    }

    /// The leader of the planned epoch; `None` if none is planned.
    pub fn next_leader(&self, present: ServerId) -> Option<ServerId> {
        self.plan.as_ref().map(|plan| plan.successor.unwrap_or(present))
    }

    /// The plan, which the first call begins.
    pub fn plan(&mut self, now: Instant) -> &mut Plan {
        self.plan.get_or_insert(Plan { began: now, next: None, successor: None })
    }

    /// Begins a plan if one is due, and ends one that takes too long. Returns whether the old epoch has failed to end.
    pub fn tick(&mut self, role: &Role, settings: &EnsembleSettings, cx: &Context<'_>) -> bool {
        let now = cx.now.mono;
        let Some(plan) = &mut self.plan else {
            if matches!(role, Role::Leading(leader) if self.is_due(leader, cx.core.zxids.proposed, settings, now)) {
                self.plan(now);
            }
            return false;
        };
        if cx.core.restore.is_writing() {
            plan.began = now.minus_ms(LAG_MS_MAX); // A restore takes as long as the disk needs.
        }
        self.plan.take_if(|plan| now > plan.end(settings)).is_some_and(|plan| plan.next.is_none())
    }

    fn is_due(&mut self, leader: &Leader, last: Zxid, settings: &EnsembleSettings, now: Instant) -> bool {
        // Before it is established, a leader has the last epoch's zxid. And a leader that is losing its quorum must not
        // hold its clients on top of syncLimit (invariant 37).
        if !leader.is_answered() {
            return false;
        }
        if leader.is_outgrown() && now >= self.outgrown_pause_end {
            tracing::info!(epoch = leader.next_epoch(), "a voter has accepted a later epoch: starting a new epoch");
            self.outgrown_pause_end = now.plus_ms(outgrown_pause_ms(leader.next_epoch() - leader.epoch()));
            return true;
        }
        let are_back = !leader.is_synchronizing() && leader.are_all_synced(&self.told);
        let is_renewing = are_back && now.millis_since(*self.back_at.get_or_insert(now)) < RENEWAL_MS;
        if last.counter() < settings.epoch_txns_max {
            return false;
        }
        // A learner that is being synchronized would have to begin anew, so it gets the time that it may take. No more:
        // others may follow it without an end, hostile peers among them.
        let has_waited = now.millis_since(*self.used_up_since.get_or_insert(now)) > settings.init_ms();
        let waits_for_leases = is_renewing && !self.told.is_empty() && mark("a rollover waits for new leases");
        let is_due = has_waited || last.counter() >= COUNTER_URGENT || are_back && !waits_for_leases;
        if is_due {
            tracing::info!(%last, "the zxid counter is exhausted: starting a new epoch");
        }
        is_due
    }

    /// Whether the leader's epoch is to end, and everything in it is committed and on disk.
    pub fn may_end_epoch(&self, leader: &Leader, cx: &Context<'_>) -> bool {
        let Some(plan) = self.plan.as_ref().filter(|plan| plan.next.is_none()) else { return false };
        let waits_for_all = cx.now.mono.millis_since(plan.began) < LAG_MS_MAX;
        cx.core.storage.journal.is_idle() && cx.core.proposals.unsent.is_empty() && leader.is_done(waits_for_all)
    }

    /// The old epoch has ended for this server. Tells its learners, if it has any.
    pub fn announce(
        &mut self,
        next: Epoch,
        successor: Option<ServerId>,
        learners: Option<&mut Learners>,
        cx: &mut Context<'_>,
    ) {
        if let Some(learners) = learners {
            cx.steps.master(|out| learners.announce(next.0, successor, out));
            // Sessions stay with the member that their clients are connected to, though its next link has another
            // number.
            let servers = learners.homes();
            cx.core.sessions.table.unlink(|link| servers.get(&link).copied());
            self.told = learners.servers().map(|(_, server)| server).collect();
        }
        // A learner that is still on its way into this epoch would miss the announcement of another.
        self.outgrown_pause_end = self.outgrown_pause_end.max(cx.now.mono.plus_ms(PLAN_MS_MAX));
        let plan = self.plan(cx.now.mono);
        plan.next = Some(next);
        plan.successor = successor;
    }

    pub fn end_plan(&mut self) {
        self.plan = None;
    }

    pub fn abandon(&mut self) {
        self.end_plan();
        self.told.clear();
    }

    pub fn on_term_begun(&mut self) {
        self.used_up_since = None;
        self.back_at = None;
    }

    pub fn on_role_ended(&mut self) {
        self.asked = None;
    }
}

// Leadership transfer.
impl EpochChange {
    /// Asks `wanted`, or the best follower, to lead next. `leader` is `None` unless this server is the established leader.
    pub fn ask_successor(
        &mut self,
        wanted: Option<ServerId>,
        leader: Option<&mut Leader>,
        cx: &mut Context<'_>,
    ) -> Result<ServerId, TransferError> {
        if self.is_under_way(cx.now.mono) {
            return Err(TransferError::UnderWay);
        }
        let leader = leader.ok_or(TransferError::NotLeader)?;
        let successor = leader.successor(wanted).map_err(TransferError::NoSuccessor)?;
        tracing::info!(%successor, "handing leadership over");
        cx.steps.leader(|out| leader.prepare(successor, out));
        self.asked = Some((successor, cx.now.mono));
        Ok(successor)
    }

    pub fn agree_to_lead(&mut self, me: ServerId, learner: &Learner, cx: &mut Context<'_>) {
        self.asked = Some((me, cx.now.mono));
        cx.steps.learner(|out| learner.say_prepared(out));
    }

    /// On the leader: the epoch ends, if this is the follower that was asked, and it has answered in time.
    pub fn on_successor_prepared(&mut self, successor: ServerId, now: Instant) {
        if self.asked.take_if(|(id, at)| *id == successor && now.millis_since(*at) <= PREPARE_MS_MAX).is_some() {
            self.plan(now).successor = Some(successor);
        }
    }
}

/// Why leadership cannot move now.
#[derive(Debug)]
pub enum TransferError {
    UnderWay,
    NotLeader,
    /// As [`Leader::successor`] says.
    NoSuccessor(String),
}

impl fmt::Display for TransferError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TransferError::UnderWay => "a hand-over is under way",
            TransferError::NotLeader => "this server does not lead",
            TransferError::NoSuccessor(why) => why,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_real_voter_waits_for_seconds_and_the_epochs_last_for_weeks_against_a_false_one() {
        assert_eq!([1, 100].map(outgrown_pause_ms), [5_000; 2]);
        for skipped in (0..=20).map(|bits| 1 << bits) {
            let days = (i64::from(i32::MAX) / skipped) as u64 * outgrown_pause_ms(skipped) / 86_400_000;
            assert!(days >= 28, "{days} days in steps of {skipped}");
        }
    }
}
