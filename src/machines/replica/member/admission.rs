//! How rightful servers get past the driver's filter of callers, where the list of servers may change.
//!
//! | who | how |
//! |---|---|
//! | a server of the active or the next list | its hosts are admitted (`membership.rs`) |
//! | one that was in the ensemble, and is not in this member's list | it shows a card, signed with the members' key (`zab/card.rs`) |
//! | a member whose list is so old that it knows nobody who runs | the leader calls it |
//! | a *guest*: a voter on a new host, without which a `reconfig` has no quorum | the leader has all members admit and call it |
//!
//! The reference lets a guest follow before the `reconfig` comes. Here it is a stranger until then, so the request waits for it.

use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_state::mail::Submit;
use ringkeeper_wire::base::{ErrorCode, Instant, Origin, ServerId, SessionId};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::request::{ReconfigRequest, Request};
use ringkeeper_wire::codec::stamp::Stamp;
use ringkeeper_zab::View;
use ringkeeper_zab::card::{self, Key};

use super::{Member, Role, Turn};

/// Between two calls of a leader to a member that is away.
const CALL_EVERY_MS: u64 = 1_000;

/// A `reconfig` waits no longer for its guests, nor longer than a third of its session's timeout.
const WAIT_MS_MAX: u64 = 3_000;

/// So long a guest is dialled at the address that it was invited at, which may be a wrong one.
const GUEST_MS: u64 = 60_000;

#[derive(Default)]
pub struct Admission {
    key: Option<Key>,
    /// Random bytes, in case this server has to make the key.
    fresh: Option<Key>,
    /// Those of the last invitation.
    pub guests: Vec<ringkeeper_zab::Member>,
    invited_at: Instant,
    waiting: Option<Box<Waiting>>,
    called_at: Instant,
}

/// A `reconfig` that waits for its guests.
struct Waiting {
    submit: Submit,
    next: View,
    epoch: i64,
    until: Instant,
}

impl Member {
    pub fn on_keys(&mut self, kept: Option<Key>, fresh: Key) {
        (self.voting.admission.key, self.voting.admission.fresh) = (kept, Some(fresh));
    }

    pub fn key(&self) -> Option<&Key> {
        self.voting.admission.key.as_ref()
    }

    /// This server is about to lead. A list that the operator has written anew may be that of a copy, and gets a key of its own.
    pub fn make_key(&mut self, is_new_list: bool) {
        let admission = &mut self.voting.admission;
        if is_new_list || admission.key.is_none() {
            admission.key = admission.fresh;
        }
    }

    /// The list for NEWLEADER.
    pub fn with_key(&self, list: &View) -> String {
        self.voting.admission.key.as_ref().map(card::key_line).unwrap_or_default() + &list.to_text()
    }

    /// The leader's list has come with NEWLEADER.
    pub fn take_list(&mut self, text: &str, turn: &mut Turn<'_>) {
        if let Some(key) = card::key_in(text).filter(|_| self.settings.reconfig.is_some()) {
            self.voting.admission.key = Some(key);
        }
        if let Ok(view) = View::parse(text) {
            self.offer(Arc::new(view), turn);
        }
    }

    /// Sends a notification, with this server's stamp and card.
    pub fn notify(&mut self, to: ServerId, notification: Bytes, now: Instant) {
        let notification = Bytes::from(Stamp::of(self.identity()).on_notification(&notification));
        let signed = self.voting.admission.key.map(|key| card::attach(&notification, self.settings.own(), &key));
        let (mesh, ids) = (&mut self.voting.mesh, &mut self.links.ids);
        self.steps.hear(|out| mesh.send(to, signed.unwrap_or(notification), now, ids, out));
    }

    /// Time passes.
    pub fn tick_admission(&mut self, turn: &mut Turn<'_>) {
        let Admission { guests, invited_at, .. } = &mut self.voting.admission;
        if !guests.is_empty() && turn.now.mono.millis_since(*invited_at) > GUEST_MS {
            guests.clear();
            self.spread_views(turn);
        }
        self.call_absent(turn.now.mono);
    }

    /// A leader tells the members that are away who leads, and so what the list is. A follower that is in no list keeps itself known
    /// to all voters, because any of them may be appointed to lead.
    fn call_absent(&mut self, now: Instant) {
        let is_unlisted = || !self.settings.view.members.contains_key(&self.settings.me);
        if self.settings.reconfig.is_none() || !self.is_in_epoch() || !self.leads() && !is_unlisted() {
            self.voting.admission.called_at = now;
        }
        if now.millis_since(self.voting.admission.called_at) < CALL_EVERY_MS {
            return;
        }
        self.voting.admission.called_at = now;
        let view = &self.settings.view;
        let here: Vec<ServerId> = match &self.role {
            Role::Leading(leader) => {
                // Such observers learn from followers.
                let connected = self.voting.mesh.connected();
                let elsewhere =
                    connected.filter(|id| view.is_observer(*id) && self.settings.observer_master_port.is_some());
                leader.learners().servers().map(|(_, id)| id).chain(elsewhere).chain([self.settings.me]).collect()
            }
            // Also on a connection that stands: its other end may have lost power, and has forgotten this server.
            _ => view.observers().collect(),
        };
        let absent: Vec<ServerId> = view.members.keys().copied().filter(|id| !here.contains(id)).collect();
        absent.into_iter().for_each(|id| self.notify(id, self.voting.election.word(&[]), now));
    }

    /// Lets the guests in, and tells them who leads: they may have given up asking.
    pub fn welcome(&mut self, guests: Vec<ringkeeper_zab::Member>, turn: &mut Turn<'_>) {
        if guests.is_empty() {
            return;
        }
        let ids: Vec<ServerId> = guests.iter().map(|guest| guest.id).collect();
        (self.voting.admission.guests, self.voting.admission.invited_at) = (guests, turn.now.mono);
        self.spread_views(turn);
        ids.into_iter().for_each(|id| self.notify(id, self.voting.election.word(&[]), turn.now.mono));
    }

    /// A client's `reconfig`, on the leader.
    pub fn reconfigure(&mut self, submit: &Submit, request: &ReconfigRequest<'_>, turn: &mut Turn<'_>) {
        if self.try_reconfig(submit, request, turn).is_some_and(|next| !self.invite(submit, next, turn)) {
            turn.core.refuse(submit, ErrorCode::NewConfigNoQuorum, turn.now);
        }
    }

    /// A `reconfig` that its client may make has no quorum in `next`. Returns whether it waits for guests.
    fn invite(&mut self, submit: &Submit, next: View, turn: &mut Turn<'_>) -> bool {
        let active = self.settings.view.clone();
        let is_listed =
            |host: &str| active.members.values().flat_map(ringkeeper_zab::Member::hosts).any(|it| it == host);
        let is_guest = |member: &&ringkeeper_zab::Member| !member.observer && !member.hosts().all(is_listed);
        let guests: Vec<ringkeeper_zab::Member> = next.members.values().filter(is_guest).cloned().collect();
        if guests.is_empty() {
            return false;
        }
        let word = self.voting.election.word(&guests);
        active.voters().for_each(|voter| self.notify(voter, word.clone(), turn.now.mono));
        self.welcome(guests, turn);
        // Of a local session the leader does not see when it moves on.
        let Some(timeout_ms) = turn.core.sessions.live_timeout_ms(submit.session) else { return false };
        if self.voting.admission.waiting.is_some() {
            return false;
        }
        let until = turn.now.mono.plus_ms((timeout_ms as u64 / 3).min(WAIT_MS_MAX));
        let waiting = Waiting { submit: submit.clone(), next, epoch: self.epochs.current, until };
        self.voting.admission.waiting = Some(Box::new(waiting));
        true
    }

    /// Orders the `reconfig` that waits, once its guests follow or it can wait no longer.
    pub fn tend_guests(&mut self, turn: &mut Turn<'_>) {
        let Some(waiting) = &self.voting.admission.waiting else { return };
        let lacks_quorum = matches!(&self.role, Role::Leading(leader) if !leader.has_quorum_in(&waiting.next));
        if !lacks_quorum || turn.now.mono >= waiting.until || self.must_finish(turn) {
            self.end_wait(turn);
        }
    }

    /// Nothing of a session overtakes its `reconfig`.
    #[inline]
    pub fn end_wait_of(&mut self, session: SessionId, turn: &mut Turn<'_>) {
        if self.voting.admission.waiting.as_ref().is_some_and(|waiting| waiting.submit.session == session) {
            self.end_wait(turn);
        }
    }

    /// An epoch ends only when all its requests are answered.
    fn must_finish(&self, turn: &Turn<'_>) -> bool {
        self.hand_over.is_some() || turn.core.restore.is_under_way()
    }

    #[cold]
    fn end_wait(&mut self, turn: &mut Turn<'_>) {
        let Some(Waiting { submit, epoch, .. }) = self.voting.admission.waiting.take().map(|it| *it) else { return };
        if !self.orders() || epoch != self.epochs.current || turn.core.failed {
            return; // Its client was hung up on.
        }
        let sessions = &turn.core.sessions;
        if !sessions.contains(submit.session) || sessions.is_closing(submit.session) {
            // A learner waits for one transaction for each request.
            if submit.origin == Origin::ELSEWHERE {
                turn.core.refuse(&submit, ErrorCode::SessionExpired, turn.now);
            }
            return;
        }
        // The list may have changed meanwhile, so the request is judged anew, also when it is too late to order it.
        let code = match Request::decode(submit.op, Reader::new(&submit.body)) {
            Ok(Request::Reconfig(request)) if self.must_finish(turn) => self.next_view(&submit, &request, turn).err(),
            Ok(Request::Reconfig(request)) if self.try_reconfig(&submit, &request, turn).is_none() => return,
            _ => None,
        };
        turn.core.refuse(&submit, code.unwrap_or(ErrorCode::NewConfigNoQuorum), turn.now);
    }
}
