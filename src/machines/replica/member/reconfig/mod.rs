//! Dynamic reconfiguration: how a member learns of the next list of servers, and when that list becomes active.
//!
//! ```text
//!   reconfig --PROPOSAL--> logged  --+-- COMMIT, or the next epoch begins --> active: zoo.cfg.dynamic.<version>
//!           NEWLEADER----> offered --+                                          ^
//!                                            a vote carries a newer list -------+
//! ```
//!
//! The driver filters callers, so a rightful server needs a way in:
//!
//! | who | how |
//! |---|---|
//! | a server of the active or the next list | its hosts are admitted |
//! | one that was in the ensemble, and is not in this member's list | it shows a card, signed with the members' key |
//! | a member whose list is so old that it knows nobody who runs | the leader calls it |
//! | a *guest*: a voter on a new host, which a `reconfig` needs for a quorum | all members admit and call it |
//!
//! Apache lets a guest follow before the `reconfig` comes. Here it is an unknown peer until then, so the request waits
//! for it.
//!
//! Source: ZK: QuorumPeer.processReconfig, ZKDatabase.initConfigInZKDatabase (spec: quorum 14; parity ZN-33).

pub mod membership;

use std::sync::Arc;

use membership::{ParkedReconfig, guests_of, logged_view};
use ringkeeper_state::mail::Submit;
use ringkeeper_state::prep::Prep;
use ringkeeper_wire::base::{Epoch, ErrorCode, Now, Origin, ServerId, SessionId, Zxid};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::request::{ReconfigRequest, Request};
use ringkeeper_zab::{View, Views};

use super::Member;
use super::events::Context;
use super::role::Role;
use crate::replica::Effects;
use crate::replica::core::Core;

// A client's `reconfig`, on the leader.
impl Member {
    pub(super) fn reconfigure(&mut self, submit: &Submit, request: &ReconfigRequest<'_>, cx: &mut Context<'_>) {
        if self.propose_reconfig(submit, request, cx).is_some_and(|next| !self.invite(submit, next, cx)) {
            cx.core.refuse(submit, ErrorCode::NewConfigNoQuorum, cx.now);
        }
    }

    /// Orders or refuses the request. The order of the checks is Apache's (parity OPE-18).
    ///
    /// Returns the list that it asks for, and leaves it unanswered, if nothing is missing but a quorum of that list.
    fn propose_reconfig(
        &mut self,
        submit: &Submit,
        request: &ReconfigRequest<'_>,
        cx: &mut Context<'_>,
    ) -> Option<View> {
        let next = self.membership.requested_view(submit, request, &self.voting, &self.settings, cx);
        let core = &mut cx.core;
        let next = next.map_err(|code| core.refuse(submit, code, cx.now)).ok()?;
        let prep = Prep { tree: &core.tree, rules: &core.settings.rules, ids: &submit.ids, ephemerals: Ok(()) };
        let txn = match (prep.reconfig(next.to_text()), self.role.leader().has_quorum_in(&next)) {
            (Ok(_), false) => return Some(next),
            (Err(_), false) => Err(ErrorCode::NewConfigNoQuorum),
            (txn, true) => txn.and_then(|txn| core.admit(txn.clone()).map(|_| txn).ok_or(ErrorCode::MarshallingError)),
        };
        match txn {
            Ok(txn) => {
                core.propose_one(submit, txn, cx.now);
                self.on_view_logged(cx);
                self.role.leader().propose_view(Arc::new(next));
            }
            Err(code) => core.refuse(submit, code, cx.now),
        }
        None
    }

    /// A valid `reconfig` has no quorum in `next`. Invites the guests, if any. Returns whether the request waits for
    /// them.
    fn invite(&mut self, submit: &Submit, next: View, cx: &mut Context<'_>) -> bool {
        let guests = guests_of(&next, &self.settings.view);
        if guests.is_empty() {
            return false;
        }
        let invitation = self.voting.election().word(&guests);
        self.settings.view.voters().for_each(|voter| self.voting.notify(voter, &invitation, &self.settings, cx));
        self.admit_guests(guests, cx);
        self.membership.park(submit, next, self.epochs.current(), cx)
    }

    /// Orders the `reconfig` that waits, once its guests follow or it can wait no longer.
    pub(super) fn resume_reconfig_when_due(&mut self, cx: &mut Context<'_>) {
        let Some(parked) = self.membership.parked() else { return };
        let lacks_quorum = matches!(&self.role, Role::Leading(leader) if !leader.has_quorum_in(&parked.next));
        if !lacks_quorum || cx.now.mono >= parked.until || self.must_answer_all(cx.core) {
            self.resume_reconfig(cx);
        }
    }

    /// Orders the `reconfig` that waits if it is this session's, so that nothing of the session overtakes it.
    #[inline]
    pub(super) fn resume_reconfig_of(&mut self, session: SessionId, cx: &mut Context<'_>) {
        if self.membership.parked().is_some_and(|parked| parked.submit.session == session) {
            self.resume_reconfig(cx);
        }
    }

    /// An epoch ends only when all its requests are answered.
    fn must_answer_all(&self, core: &Core) -> bool {
        self.epoch_change.is_planned() || core.restore.is_under_way()
    }

    #[cold]
    fn resume_reconfig(&mut self, cx: &mut Context<'_>) {
        let Some(ParkedReconfig { submit, epoch, .. }) = self.membership.take_parked() else { return };
        if !self.orders() || epoch != self.epochs.current() || cx.core.storage.failed {
            return; // Its client was disconnected.
        }
        let sessions = &cx.core.sessions.table;
        if !sessions.contains(submit.session) || sessions.is_closing(submit.session) {
            // A learner waits for one transaction for each request.
            if submit.origin == Origin::ELSEWHERE {
                cx.core.refuse(&submit, ErrorCode::SessionExpired, cx.now);
            }
            return;
        }
        // The list may have changed meanwhile, so the request is validated anew, also when it is too late to order it.
        let code = match Request::decode(submit.op, Reader::new(&submit.body)) {
            Ok(Request::Reconfig(request)) if self.must_answer_all(cx.core) => {
                self.membership.requested_view(&submit, &request, &self.voting, &self.settings, cx).err()
            }
            Ok(Request::Reconfig(request)) if self.propose_reconfig(&submit, &request, cx).is_none() => return,
            _ => None,
        };
        cx.core.refuse(&submit, code.unwrap_or(ErrorCode::NewConfigNoQuorum), cx.now);
    }
}

// The lists, on every member.
impl Member {
    pub fn views(&self) -> Views {
        self.membership.views(&self.settings)
    }

    pub fn disowned_list(&self) -> Option<i64> {
        self.membership.disowned()
    }

    /// A `reconfig` was applied to the tree. There is one at a time, so the one before it in this lineage is committed.
    pub(super) fn on_view_logged(&mut self, cx: &mut Context<'_>) {
        let Some(next) = logged_view(&self.settings, cx.core) else { return };
        if let Some(before) = self.membership.take_logged_before(&next) {
            self.activate(&before, cx);
        }
        self.membership.on_proposed(next);
        self.membership.announce(&mut self.voting, &self.settings, cx.out);
    }

    /// The tree was read from disk, or has come from a leader. To be called before shards copy it.
    pub(super) fn read_view(&mut self, core: &mut Core, now: Now, out: &mut Effects) {
        self.membership.read_logged(&self.settings, core);
        self.membership.announce(&mut self.voting, &self.settings, out);
        self.membership.show_view(&self.settings, core, now);
    }

    /// This server is about to lead `epoch`. The operator's list gets its first version, so that servers which come
    /// later with a list of their own take this one (ZOOKEEPER-1783). Returns whether it has got one now.
    pub(super) fn number_view(&mut self, epoch: Epoch, cx: &mut Context<'_>) -> bool {
        let named = self.voting.election().named_view();
        let is_due = self.settings.reconfig.is_some()
            && self.views().newest().version == 0
            && named.unlocatable_member().is_none();
        if is_due {
            let first = Arc::new(View { version: epoch.begin().0, ..named });
            self.role.leader().propose_view(first.clone());
            self.membership.offer(&first, &mut self.voting, &mut self.settings, cx);
        }
        is_due
    }

    /// The leader's list has come with NEWLEADER.
    pub(super) fn take_leaders_list(&mut self, text: &str, cx: &mut Context<'_>) {
        if self.settings.reconfig.is_some() {
            self.voting.credentials.take_key_from(text);
        }
        if let Ok(view) = View::parse(text) {
            self.membership.offer(&view, &mut self.voting, &mut self.settings, cx);
        }
    }

    /// Activates the lists up to `committed`. `designated`: who leads then, if the leader has said so.
    pub(super) fn activate_through(&mut self, committed: Zxid, designated: Option<ServerId>, cx: &mut Context<'_>) {
        let Some(view) = self.membership.newest_through(committed, &self.settings) else { return };
        self.activate(&view, cx);
        if designated.is_some_and(|leader| leader != self.voting.leader()) {
            self.voting.appoint(designated);
        }
    }

    /// This list is committed.
    pub(super) fn activate(&mut self, view: &View, cx: &mut Context<'_>) {
        let was_observer = self.settings.observer;
        self.membership.activate(view, &mut self.settings, cx);
        if let Role::Following(following) = &mut self.role {
            following.set_view(&self.settings.view);
            if self.settings.observer != was_observer {
                self.voting.reappoint_leader(); // A link is a follower's or an observer's from its first packet on.
            }
        }
        self.dialler.set_voters(&self.settings.view);
        self.membership.announce(&mut self.voting, &self.settings, cx.out);
    }

    /// Lets the guests in, and tells them who leads: they may have given up asking.
    pub(super) fn admit_guests(&mut self, guests: Vec<ringkeeper_zab::Member>, cx: &mut Context<'_>) {
        if guests.is_empty() {
            return;
        }
        let ids = guests.iter().map(|guest| guest.id).collect();
        self.membership.set_guests(guests, cx.now.mono);
        self.membership.announce(&mut self.voting, &self.settings, cx.out);
        self.voting.announce_leader(ids, &self.settings, cx);
    }

    pub(super) fn tick_membership(&mut self, cx: &mut Context<'_>) {
        if self.membership.expire_guests(cx.now.mono) {
            self.membership.announce(&mut self.voting, &self.settings, cx.out);
        }
        let absent = self.membership.due_calls(&self.role, self.voting.mesh(), &self.settings, cx.now.mono);
        self.voting.announce_leader(absent, &self.settings, cx);
    }
}
