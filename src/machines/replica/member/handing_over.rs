//! A planned hand-over: an epoch ends and the next one begins, with the same members and all their clients. The leader
//! stays, or names a successor (`succession.rs`).
//!
//! An epoch has room for 2^32 - 1 transactions, and long before that its leader begins another one. It also does so for a voter that
//! has promised a later epoch to a server which never came to lead it: that voter cannot follow before. Who leads is no
//! question then, so nobody votes. But there is one way into an epoch only: a new link to the leader, a promise, its
//! history, NEWLEADER. Members of ours go that way while their clients wait:
//!
//! ```text
//!   leader     orders nothing new - all it has ordered is committed - PING of the next epoch, end of links - leads anew
//!   follower                                                          PING of the next epoch - dials the leader again
//! ```
//!
//! Reads are served all the time: shards show what is committed, and that does not change. Whatever needs the leader
//! waits here. A request that a follower has forwarded and not got back was never ordered, because all that was ordered
//! came before that PING; so the follower asks again in the new epoch, everything in its old order.
//!
//! To the reference's members that PING is one like any other. They lose their leader, hang up on their clients and vote,
//! and find the leader where it was. If they are too many for it to lead without them, it votes with them.
//!
//! An observer that learns from a follower goes the same way right behind it, and may have to knock more than once.
//!
//! Clients do not wait for ever: if the new epoch takes too long, or comes with another history, this is the end of a role
//! like any other. So it is if another epoch begins than the one announced, as for a follower that was asleep meanwhile: its
//! clients may have gone on elsewhere, and what they asked here long ago must not be ordered behind that.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_state::mail::{Service, ToReplica};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId};
use ringkeeper_zab::MasterEffect;

use super::{Member, Role, Turn};
use crate::replica::core::Core;

/// How long clients wait for the new epoch, unless `syncLimit` is shorter: nobody is served without a leader for longer than
/// that. It takes some ten round trips and synced writes.
pub const WAIT_MS_MAX: u64 = 1_000;

/// At this counter the new epoch begins whether learners are ready or not.
const COUNTER_URGENT: u32 = 0xf800_0000;

/// How long the end of an epoch waits for followers that are a little behind: a follower that has everything needs no
/// synchronization afterwards.
const LAG_MS_MAX: u64 = 10;

/// The epoch is not ended for the sake of a voter more often: whoever speaks in a voter's name could use the epochs up.
const OUTGROWN_EVERY_MS: u64 = 20 * 60_000;

/// What decides when a leader begins its next epoch.
#[derive(Default)]
pub struct Rollover {
    /// Those that this leader told of its epoch before it began. The next one waits for them: who misses an epoch hangs up on
    /// its clients.
    pub told: BTreeSet<ServerId>,
    /// Since when the leader's epoch is used up and could end.
    pub used_up_since: Option<Instant>,
    /// When an epoch was ended for a voter that could not follow.
    outgrown_at: Option<Instant>,
}

/// Clients wait for a new epoch.
pub struct HandOver {
    began: Instant,
    /// The epoch that comes next, once the old one has ended for this server.
    pub next: Option<i64>,
    /// Who leads it, if that is not the present leader.
    pub successor: Option<ServerId>,
    /// Mail of the shards that waits. Shards limit what each connection, and all together, may have under way, so this is
    /// bounded.
    mail: Vec<ToReplica>,
}

impl HandOver {
    pub fn new(now: Instant) -> Box<HandOver> {
        Box::new(HandOver { began: now, next: None, successor: None, mail: Vec::new() })
    }

    pub fn hold(&mut self, mail: ToReplica) {
        self.mail.push(mail);
    }
}

impl Member {
    /// Whether this leader orders nothing new, because its epoch ends.
    pub fn is_epoch_ending(&self) -> bool {
        self.hand_over.as_ref().is_some_and(|hand_over| hand_over.next.is_none()) && self.leads()
    }

    /// Time passes: an epoch may be used up, or a new one be too long in coming.
    pub fn tick_hand_over(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now.mono;
        if let Some(hand_over) = self.hand_over.as_mut().filter(|_| turn.core.restore.is_writing()) {
            hand_over.began = Instant(now.0.saturating_sub(LAG_MS_MAX * 1000)); // It takes as long as the disk needs.
        }
        match &self.hand_over {
            None => {
                let last = turn.core.last_proposed;
                let Role::Leading(leader) = &self.role else { return };
                // Before it is established, a leader has the last epoch's zxid. And a leader that is losing its quorum
                // must not keep its clients for a hand-over on top of syncLimit (invariant 37).
                if !leader.is_answered() {
                    return;
                }
                let may_grow = self.rollover.outgrown_at.is_none_or(|at| now.millis_since(at) > OUTGROWN_EVERY_MS);
                if leader.is_outgrown() && may_grow {
                    tracing::info!(
                        epoch = leader.next_epoch(),
                        "a voter has promised a later epoch than this one: a new one begins"
                    );
                    (self.rollover.outgrown_at, self.hand_over) = (Some(now), Some(HandOver::new(now)));
                    return;
                }
                if last.counter() < self.settings.epoch_txns_max {
                    return;
                }
                // A learner that is being synchronized would have to begin anew: it gets the time that it may take. Others
                // may follow it without an end, strangers among them.
                let used_up_since = *self.rollover.used_up_since.get_or_insert(now);
                let has_waited = now.millis_since(used_up_since) > self.settings.init_ms();
                let are_back = !leader.is_synchronizing() && leader.has_back(&self.rollover.told);
                if has_waited || last.counter() >= COUNTER_URGENT || are_back {
                    tracing::info!(%last, "the epoch is used up: a new one begins");
                    self.hand_over = Some(HandOver::new(now));
                }
            }
            Some(hand_over) if now.millis_since(hand_over.began) <= WAIT_MS_MAX.min(self.settings.sync_ms()) => {}
            Some(hand_over) if hand_over.next.is_some() => {
                tracing::warn!(code = "RK3105", "the new epoch is long in coming: clients are hung up on");
                self.hang_up_on_all(turn);
            }
            // This follower was asked to lead next, and the leader has not come back to it.
            Some(_) if !self.leads() => self.go_on(turn),
            // Requests of learners have been dropped meanwhile. The learners know only when their links end.
            Some(_) => self.leave_role("the end of the epoch gets no quorum", turn),
        }
    }

    /// The driver has delivered all the news it had: the old epoch may be done, or the new one have begun.
    pub fn continue_hand_over(&mut self, turn: &mut Turn<'_>) {
        if turn.core.restore.is_under_way() && self.judge_restore(turn) {
            self.hand_over.get_or_insert_with(|| HandOver::new(turn.now.mono));
        }
        let Some(hand_over) = &self.hand_over else { return };
        match hand_over.next {
            None if self.leads() => self.end_epoch_when_done(turn),
            None => self.say_when_prepared(),
            Some(_) if self.is_in_epoch() => self.go_on(turn),
            Some(_) => {}
        }
    }

    /// An epoch begins, before clients are let in. If it is another than the one announced, they have waited in vain.
    pub fn check_announced(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        let announced = self.hand_over.as_ref().and_then(|hand_over| hand_over.next);
        if announced.is_some_and(|announced| announced != epoch) {
            tracing::warn!(
                code = "RK3105",
                epoch,
                announced,
                "another epoch begins than the one announced: clients are hung up on"
            );
            self.hang_up_on_all(turn);
        }
    }

    /// The leader ends its epoch as soon as everything in it is committed.
    pub fn end_epoch_when_done(&mut self, turn: &mut Turn<'_>) {
        self.tend_guests(turn);
        let (Role::Leading(leader), Some(hand_over)) = (&self.role, &self.hand_over) else { return };
        if hand_over.next.is_some() || !turn.core.journal.is_idle() || !turn.core.proposals.unsent.is_empty() {
            return;
        }
        let waits_for_all = turn.now.mono.millis_since(hand_over.began) < LAG_MS_MAX;
        if leader.is_done(waits_for_all) && turn.core.restore.is_under_way() {
            if let Some(next) = self.restore_before(leader.next_epoch(), turn) {
                self.begin_again(next, None, turn);
            }
        } else if leader.is_done(waits_for_all) {
            let next = leader.next_epoch();
            let successor = hand_over.successor.and_then(|successor| leader.successor(Some(successor)).ok());
            successor.into_iter().for_each(|successor| self.bequeath(successor, turn.core));
            self.begin_again(next, successor, turn);
        }
    }

    /// The leader says that nothing more comes in this epoch, and that `next` begins.
    pub fn on_announced(&mut self, next: i64, successor: Option<ServerId>, turn: &mut Turn<'_>) {
        let is_unprepared = successor == Some(self.settings.me) && !self.forwarding.is_settled();
        if is_unprepared || self.hand_over.is_none() && self.service() != Service::Everybody {
            self.voting.appointed = successor;
            return self.leave_role("the leader begins a new epoch", turn);
        }
        tracing::info!(epoch = next, "the leader begins a new epoch");
        self.hand_over.get_or_insert_with(|| HandOver::new(turn.now.mono));
        self.forwarding.forget_observers(); // The observers will ask again, too.
        self.begin_again(next, successor, turn);
    }

    /// The role ends, and begins again once the disk is at rest.
    fn begin_again(&mut self, next: i64, successor: Option<ServerId>, turn: &mut Turn<'_>) {
        if self.leads() || self.is_observer_master() {
            let learners = self.role.learners();
            self.steps.hear::<MasterEffect, _>(|out| learners.announce(next, successor, out));
            // Sessions stay with the member that their clients are connected to, though its next link will have another number.
            let servers: BTreeMap<LinkId, ServerId> = learners.servers().collect();
            turn.core.sessions.unlink(|link| servers.get(&link).copied());
            self.rollover.told = servers.into_values().collect();
        }
        self.masters.stay();
        if let Some(hand_over) = &mut self.hand_over {
            (hand_over.next, hand_over.successor) = (Some(next), successor);
        }
        self.end_role(turn);
        self.look_when_at_rest(turn);
    }

    /// If the session's client is connected to the member that has this link, the session now belongs to this link. Returns
    /// whether it does.
    pub fn is_back(&mut self, session: SessionId, link: LinkId, core: &mut Core) -> bool {
        let Some(Owner::Member(home)) = core.sessions.owner(session) else { return false };
        let is_home = self.role.learners().servers().any(|server| server == (link, home));
        if is_home {
            core.sessions.set_owner(session, Some(Owner::Learner(link)));
        }
        is_home
    }

    /// The new epoch has begun for this server: the mail that has waited is heard now.
    fn go_on(&mut self, turn: &mut Turn<'_>) {
        let hand_over = self.hand_over.take().expect("it is what has come to its end");
        let waited_ms = turn.now.mono.millis_since(hand_over.began);
        tracing::info!(waited_ms, held = hand_over.mail.len(), "clients go on in the new epoch");
        if let (Role::Following(_), Some(_)) = (&self.role, hand_over.next) {
            self.ask_again();
        }
        for mail in hand_over.mail {
            self.take_mail(mail, turn);
        }
    }
}
