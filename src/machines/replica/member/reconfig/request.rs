//! Orders or refuses a client's `reconfig` on the leader. If the new list has no quorum without its voters on new
//! hosts, the request is *parked* until they follow. The members admit a new voter only when it is invited (`mod.rs`).

use std::sync::Arc;

use ringkeeper_state::mail::Submit;
use ringkeeper_wire::base::{Epoch, ErrorCode, Origin, SessionId};
use ringkeeper_wire::codec::request::ReconfigRequest;
use ringkeeper_wire::codec::{Reader, request};
use ringkeeper_zab::View;

use super::membership::{ParkedReconfig, voters_to_invite};
use crate::replica::member::Member;
use crate::replica::member::events::Context;
use crate::replica::member::handlers::LeadHandler;
use crate::replica::member::role::Role;

enum Outcome {
    /// The request is ordered or refused.
    Answered,
    /// The request is valid and unanswered: too few voters of this new list follow.
    LacksQuorum(View),
}

impl LeadHandler<'_> {
    pub(crate) fn reconfigure(&mut self, submit: &Submit, request: &ReconfigRequest<'_>, cx: &mut Context<'_>) {
        let Outcome::LacksQuorum(next) = self.propose_reconfig(submit, request, cx) else { return };
        let is_parked = self.invite(submit, next, cx);
        if !is_parked {
            cx.core.refuse(submit, ErrorCode::NewConfigNoQuorum, cx.now);
        }
    }

    /// The list that the request asks for, if it is valid.
    fn requested_view(
        &mut self,
        submit: &Submit,
        request: &ReconfigRequest<'_>,
        cx: &mut Context<'_>,
    ) -> Result<View, ErrorCode> {
        let ensemble = &*self.ensemble;
        let apache = ensemble.possible_apache(self.leader, self.shared_secret, cx.core.tree());
        let older = apache.or_else(|| self.leader.dropping_tls_ports());
        ensemble.membership.requested_view(submit, request, older, &ensemble.voting, &ensemble.settings, cx)
    }

    /// Orders or refuses the request. The order of the checks is Apache's (parity OPE-18).
    fn propose_reconfig(&mut self, submit: &Submit, request: &ReconfigRequest<'_>, cx: &mut Context<'_>) -> Outcome {
        let next = self.requested_view(submit, request, cx);
        let core = &mut cx.core;
        let next = match next {
            Ok(next) => next,
            Err(code) => {
                core.refuse(submit, code, cx.now);
                return Outcome::Answered;
            }
        };
        let prep = core.prep(&submit.ids, Ok(()));
        let has_quorum = self.leader.has_quorum_in(&next);
        let txn = match prep.reconfig(next.to_text()) {
            Ok(_) if !has_quorum => return Outcome::LacksQuorum(next),
            // The request is refused anyway, as by an ACL, so nobody is invited. It also lacks a quorum, and Apache
            // reports that error first.
            Err(_) if !has_quorum => Err(ErrorCode::NewConfigNoQuorum),
            Err(code) => Err(code),
            Ok(txn) => {
                // `admit` fails if the transaction is too long for the log.
                let is_admitted = core.admit(txn.clone()).is_some();
                if is_admitted { Ok(txn) } else { Err(ErrorCode::MarshallingError) }
            }
        };
        match txn {
            Ok(txn) => {
                core.propose_one(submit, txn, cx.now);
                self.ensemble.on_view_logged(None, cx);
                self.leader.propose_view(Arc::new(next));
            }
            Err(code) => core.refuse(submit, code, cx.now),
        }
        Outcome::Answered
    }

    /// A valid `reconfig` has no quorum in `next`. Invites the new voters, if any. Returns whether the request waits
    /// for them.
    fn invite(&mut self, submit: &Submit, next: View, cx: &mut Context<'_>) -> bool {
        let invited = voters_to_invite(&next, &self.ensemble.settings.view);
        if invited.is_empty() {
            return false;
        }
        // The invitation is this server's vote, with the invited voters' addresses attached.
        let invitation = self.ensemble.voting.election().word(&invited);
        self.ensemble.notify_voters(&invitation, cx);
        self.ensemble.admit_invited_voters(invited, cx);
        self.ensemble.membership.park(submit, next, Epoch(self.leader.epoch()), cx)
    }

    /// Orders or refuses a request that was parked.
    fn unpark(&mut self, parked: ParkedReconfig, is_epoch_ending: bool, cx: &mut Context<'_>) {
        let submit = parked.submit;
        if parked.epoch != Epoch(self.leader.epoch()) || cx.core.has_disk_failed() {
            return; // Its client was disconnected.
        }
        let sessions = cx.core.session_table();
        if !sessions.contains(submit.session) || sessions.is_closing(submit.session) {
            // The session has ended meanwhile. A learner still expects one transaction for each request that it has
            // forwarded, so log an error for it.
            let is_from_learner = submit.origin == Origin::ELSEWHERE;
            if is_from_learner {
                cx.core.refuse(&submit, ErrorCode::SessionExpired, cx.now);
            }
            return;
        }
        let Ok(request::Request::Reconfig(request)) = request::Request::decode(submit.op, Reader::new(&submit.body))
        else {
            return cx.core.refuse(&submit, ErrorCode::NewConfigNoQuorum, cx.now);
        };
        if is_epoch_ending {
            // It is too late to order the request. If it has become invalid meanwhile, its client gets that error.
            let checked = self.requested_view(&submit, &request, cx);
            return cx.core.refuse(&submit, checked.err().unwrap_or(ErrorCode::NewConfigNoQuorum), cx.now);
        }
        match self.propose_reconfig(&submit, &request, cx) {
            Outcome::Answered => {}
            Outcome::LacksQuorum(_) => cx.core.refuse(&submit, ErrorCode::NewConfigNoQuorum, cx.now),
        }
    }
}

impl Member {
    /// Orders the `reconfig` that waits, once its invited voters follow or it can wait no longer.
    pub(in super::super) fn order_parked_reconfig_when_due(&mut self, cx: &mut Context<'_>) {
        let Some(parked) = self.ensemble.membership.parked() else { return };
        let lacks_quorum = matches!(&self.role, Role::Leading(leader) if !leader.has_quorum_in(&parked.next));
        if !lacks_quorum || cx.now.mono >= parked.until || self.epoch_change.is_epoch_ending(cx.core) {
            self.order_parked_reconfig(cx);
        }
    }

    /// Orders the `reconfig` that waits if it is this session's, so that nothing of the session overtakes it.
    #[inline]
    pub(in super::super) fn order_parked_reconfig_of(&mut self, session: SessionId, cx: &mut Context<'_>) {
        if self.ensemble.membership.parked().is_some_and(|parked| parked.submit.session == session) {
            self.order_parked_reconfig(cx);
        }
    }

    #[cold]
    fn order_parked_reconfig(&mut self, cx: &mut Context<'_>) {
        let is_epoch_ending = self.epoch_change.is_epoch_ending(cx.core);
        // If this server no longer leads, the request is dropped. Its client has already been disconnected.
        if let Some(parked) = self.ensemble.membership.take_parked()
            && let Some(mut handler) = self.lead_handler()
        {
            handler.unpark(parked, is_epoch_ending, cx);
        }
    }
}
