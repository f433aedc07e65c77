//! A leader that has stood still may have been replaced. It orders nothing until a quorum has answered it again: to drop
//! such proposals it would have to read its data anew, while its clients' leases run out.

use ringkeeper_state::mail::ToReplica;
use ringkeeper_wire::base::{Instant, LinkId};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::MasterEffect;

use crate::replica::member::Member;
use crate::replica::member::clients::abandoned::Abandoned;
use crate::replica::member::events::Context;
use crate::replica::member::role::Role;

/// A request that waits. Shards and learners limit how many they have under way.
pub enum Deferred {
    Mail(ToReplica),
    Forwarded(LinkId, MasterEffect),
}

impl Member {
    #[inline]
    pub(in super::super) fn defers_requests(&self, now: Instant) -> bool {
        !self.deferred.is_empty() || self.may_be_replaced(now)
    }

    #[inline]
    fn may_be_replaced(&self, now: Instant) -> bool {
        matches!(&self.role, Role::Leading(leader) if self.false_alarms.has_paused_since(leader.led(), now))
            && self.orders()
            && !self.holds_clients()
            && mark("a leader orders nothing after a pause")
    }

    /// Goes on with the requests if a quorum has answered, or the role has ended.
    #[cold]
    pub(in super::super) fn resume_deferred(&mut self, cx: &mut Context<'_>) {
        if self.may_be_replaced(cx.now.mono) {
            return;
        }
        let abandoned = Abandoned::among(self.deferred.iter().filter_map(|request| match request {
            Deferred::Mail(mail) => Some(mail),
            Deferred::Forwarded(..) => None,
        }));
        for request in std::mem::take(&mut self.deferred) {
            match request {
                Deferred::Mail(mail) if abandoned.has_handshake(&mail) => {}
                Deferred::Mail(mail) => self.route_mail(mail, cx),
                Deferred::Forwarded(link, effect) if self.leads() && self.role.learners().has(link) => {
                    self.on_master_effect(effect, cx)
                }
                Deferred::Forwarded(..) => {} // The learner sends it again on its next link.
            }
        }
    }
}
