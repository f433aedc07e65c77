//! Requests wait while no leader can order them, and then go on in their order (`zab/sessions.md`, "The hold").
//!
//! A member that is in an epoch again has every transaction of its earlier requests that will ever count. So a request
//! is either answered from there, or submitted anew. Shards go on in the same committed stream, so no watch event is
//! lost, and they serve on their lease as at any time.

use std::collections::BTreeSet;

use ringkeeper_state::mail::metrics::Extra;
use ringkeeper_state::mail::{AnswerKind, Connect, Service, ToReplica};
use ringkeeper_wire::base::{Epoch, Instant, LinkId, Origin, SessionId, Zxid, limits};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::MasterEffect;
use ringkeeper_zab::sessions::{Ability, Hold};

use super::moves::Doubt;
use super::requests::{self, Handshake, Request, Requester, is_barrier};
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::learner::forwarding::timeout_of_creation;
use crate::replica::member::role::Role;

/// By default, clients wait no longer for a quorum whose processes have ended.
const RESTART_MS: u64 = 2_000;

/// A request that waits. Shards and learners limit how many they have under way.
pub enum Held {
    Mail(ToReplica),
    Forwarded(LinkId, MasterEffect),
    Upgrade(SessionId, i32),
}

impl Held {
    /// `None`: it is asked for anew by others, as barriers and the requests of observers are.
    pub fn of(request: Request) -> Option<Held> {
        let connect = |origin, session, timeout_ms| {
            Some(Held::Mail(ToReplica::Connect(Connect { origin, session, timeout_ms, last_zxid_seen: Zxid::ZERO })))
        };
        match request {
            Request::Write(it, _) if it.origin == Origin::ELSEWHERE => {
                Some(Held::Upgrade(it.session, timeout_of_creation(&it)))
            }
            Request::Write(it, _) if it.op == OpCode::CreateSession => {
                connect(it.origin, SessionId::NONE, timeout_of_creation(&it))
            }
            Request::Write(it, _) | Request::Sync(it) if !is_barrier(it.origin) => {
                Some(Held::Mail(ToReplica::Submit(it)))
            }
            Request::Handshake(Handshake { session, requester: Requester::Client(origin), timeout_ms, .. }) => {
                connect(origin, session, timeout_ms)
            }
            _ => None,
        }
    }
}

impl Member {
    /// Whether a new request has to wait.
    #[inline]
    pub(in super::super) fn holds_requests(&self, now: Instant) -> bool {
        !self.held.is_empty() || self.lacks_leader(now)
    }

    /// A leader that has stood still may have been replaced.
    #[inline]
    fn lacks_leader(&self, now: Instant) -> bool {
        self.hold.is_some()
            || self.epoch_change.is_planned()
            || self.suspects_leader() && self.is_in_epoch()
            || matches!(&self.role, Role::Leading(leader) if self.false_alarms.has_paused_since(leader.led(), now))
                && self.orders()
                && mark("a leader orders nothing after a pause")
    }

    /// The hold for the role that is about to end. It is over at once if the clients cannot wait for an election.
    pub(in super::super) fn take_hold(&mut self, cx: &Context<'_>) -> Hold {
        if let Some(hold) = self.hold.take() {
            return hold;
        }
        let (lost, can_hold, can_return) = match &self.role {
            Role::Following(following) => {
                // A master keeps the sessions of a lost observer alive, but only those that it has seen come.
                let has_master = self.settings.observer && self.settings.observer_master_port.is_some();
                // The leader ends the old link before it takes the new one, if it can tell that both are of one server.
                // It may keep a reconfiguration for a while without ordering it.
                let can_return = self.leader_ability() >= Ability::TakesBack
                    && (following.has_lease || mark("a link is reset before its first lease"))
                    && (0..i64::MAX).contains(&self.settings.me.0)
                    && !self
                        .requests
                        .has_write(cx.core, |it, state| it.op == OpCode::Reconfig && state == requests::State::Sent);
                let logs_moves = self.leader_ability() >= Ability::LogsMoves
                    && (following.has_lease || mark("a leader is lost before its first lease"));
                (following.epoch(), logs_moves && !has_master, can_return)
            }
            _ => {
                let is_busy = self.stalls.is_stalled()
                    || self.membership.parked().is_some()
                    || cx.core.restore.is_under_way()
                    || self.voting.has_appointment();
                (self.epochs.current(), !is_busy && mark("a deposed leader holds its clients"), false)
            }
        };
        let can_hold = can_hold && self.service() == Service::Everybody && !self.clients.is_shutting_down();
        let first = if can_return && mark("clients are held for the same epoch") { lost } else { lost.next() };
        let can_skip =
            self.settings.view.voters().all(|id| id == self.settings.me || self.peers.of(id) >= Ability::LogsMoves)
                && mark("clients are held for any later epoch");
        let epochs = can_hold.then(|| first..=if can_skip { Epoch(i64::MAX) } else { lost.next() });
        // Invariant 38.
        let suspected = if let Role::Following(following) = &self.role { following.suspicion.since() } else { None };
        let until = suspected
            .unwrap_or(cx.now.mono)
            .plus_ms(self.hold_ms)
            .min(self.leases.quorum_confirmed_at().plus_ms(self.settings.sync_ms()));
        Hold { lost, began: cx.now.mono, until, epochs, announced: None }
    }

    /// The role has ended, and the clients stay.
    pub(in super::super) fn keep_requests(&mut self, cx: &mut Context<'_>) {
        self.requests.on_role_ended(cx.core);
        let unconfirmed = cx.core.waiting.take_unconfirmed();
        cx.core.waiting.push_overtaken(self.requests.take_overtaken_syncs(cx.core.zxids.committed));
        for answer in unconfirmed.into_iter().filter(|answer| !is_barrier(answer.to)) {
            cx.core.answer_now(answer.to, AnswerKind::Hangup, cx.out);
        }
    }

    pub(in super::super) fn tick_hold(&mut self, cx: &mut Context<'_>) {
        let Some(hold) = &self.hold else { return };
        let is_hopeless = cx.now.mono.millis_since(hold.began) >= RESTART_MS
            && self.hold_ms == limits::ELECTION_HOLD_MS
            && !self.settings.view.has_quorum_of(|id| !self.voting.mesh().is_down(id));
        if is_hopeless || hold.is_over(cx.now.mono) {
            self.give_up_hold("no leader is found in time", cx);
        } else if matches!(self.role, Role::Looking) {
            self.voting.redial_hanging(cx);
        }
    }

    pub(in super::super) fn give_up_hold(&mut self, why: &str, cx: &mut Context<'_>) {
        if self.hold.is_some() {
            if self.service() == Service::Everybody {
                tracing::warn!(
                    code = "RK3105",
                    why,
                    "no leader was elected in time: disconnecting the waiting clients"
                );
            }
            self.disconnect_all(cx);
        }
    }

    /// `epoch` begins, and the shards are about to get the end of the last one.
    pub(in super::super) fn check_hold(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        if !self.hold.as_ref().is_some_and(|hold| hold.leads_to(epoch)) {
            return self.give_up_hold("the journal does not tell what its clients did meanwhile", cx);
        }
        cx.core.waiting.push_overtaken(self.requests.take_overtaken_syncs(Zxid(i64::MAX)));
    }

    /// The epoch has begun, and clients are served.
    pub(in super::super) fn end_hold(&mut self, epoch: Epoch, cx: &mut Context<'_>) {
        let Some(hold) = self.hold.take() else { return };
        assert!(hold.leads_to(epoch), "clients go on in an epoch that was not checked");
        let (waited_ms, held) = (cx.now.mono.millis_since(hold.began), self.held.len());
        tracing::info!(waited_ms, held, "serving the waiting clients under the new leader");
        let is_planned = hold.announced == Some(epoch);
        if !is_planned {
            cx.core.telemetry.metrics.count_extra(Extra::ElectionsHeld);
        }
        self.moves.disconnect_doubtful(if is_planned { Doubt::Moved } else { Doubt::Unknown }, cx);
        if let Role::Following(following) = &mut self.role {
            self.leases.claim_sessions(
                following,
                |origin| epoch != hold.lost && self.clients.raised_timeouts.contains(&origin),
                cx.core,
            );
        }
        let (unanswered, closed) = self.requests.take_unanswered();
        self.held.splice(..0, unanswered.into_iter().filter_map(Held::of));
        self.resume(closed, cx);
        self.barriers.ask_again(&mut self.role, &mut self.requests, cx);
    }

    #[cold]
    pub(in super::super) fn resume_when_due(&mut self, cx: &mut Context<'_>) {
        if !self.lacks_leader(cx.now.mono) {
            self.resume(BTreeSet::new(), cx);
        }
    }

    /// The one way on for all that has waited. `closed`: connections that have closed before the wait.
    fn resume(&mut self, mut closed: BTreeSet<Origin>, cx: &mut Context<'_>) {
        let gone =
            |held: &Held| if let Held::Mail(ToReplica::Gone { origin, .. }) = held { Some(*origin) } else { None };
        closed.extend(self.held.iter().filter_map(gone));
        for held in std::mem::take(&mut self.held) {
            match held {
                // Rule O7. The client may have a newer connection, or a successor that has written since.
                Held::Mail(ToReplica::Connect(it))
                    if closed.contains(&it.origin) && mark("an abandoned handshake is dropped") => {}
                Held::Mail(ToReplica::Submit(it))
                    if closed.contains(&it.origin)
                        && it.op != OpCode::CloseSession
                        && mark("an abandoned write is dropped") => {}
                held => self.submit_held(held, cx),
            }
        }
    }

    pub(in super::super) fn submit_held(&mut self, held: Held, cx: &mut Context<'_>) {
        match held {
            Held::Mail(mail) => self.route_mail(mail, cx),
            Held::Upgrade(session, timeout_ms) if self.clients.local().is_upgrading(session) => {
                self.clients.submit_upgrade(session, timeout_ms, &mut self.role, &mut self.requests, cx);
            }
            Held::Forwarded(link, effect) if self.leads() && self.role.learners().has(link) => {
                self.on_master_effect(effect, cx)
            }
            // Nobody waits for that session. A learner asks again on its next link.
            Held::Upgrade(..) | Held::Forwarded(..) => {}
        }
    }
}
