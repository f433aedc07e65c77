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
mod request;

use std::sync::Arc;

use ringkeeper_wire::base::{Epoch, Now, ServerId, Zxid};
use ringkeeper_zab::{Leader, View};

use self::membership::logged_view;
use super::ensemble::Ensemble;
use super::events::Context;
use super::learner::following::Following;
use super::role::Role;
use crate::replica::Effects;
use crate::replica::core::Core;

// `following` is the role of this member if it is a learner.
impl Ensemble {
    /// A `reconfig` was applied to the tree. There is one at a time, so the one before it in this lineage is committed.
    pub fn on_view_logged(&mut self, following: Option<&mut Following>, cx: &mut Context<'_>) {
        let Some(next) = logged_view(&self.settings, cx.core) else { return };
        if let Some(before) = self.membership.take_logged_before(&next) {
            self.activate(&before, following, cx);
        }
        self.membership.on_proposed(next);
        self.announce_members(cx.out);
    }

    /// The tree was read from disk, or has come from a leader. To be called before shards copy it.
    pub fn read_view(&mut self, core: &mut Core, now: Now, out: &mut Effects) {
        self.membership.read_logged(&self.settings, core);
        self.announce_members(out);
        self.membership.write_view_to_tree(&self.settings, core, now);
    }

    /// This server is about to lead `epoch`. The operator's list gets its first version, so that servers which come
    /// later with a list of their own take this one (ZOOKEEPER-1783). Returns whether it has got one now.
    pub fn number_view(&mut self, leader: &mut Leader, epoch: Epoch, cx: &mut Context<'_>) -> bool {
        let named = self.voting.election().named_view();
        let is_due = self.settings.reconfig.is_some()
            && self.views().newest().version == 0
            && named.unlocatable_member().is_none();
        if is_due {
            let first = Arc::new(View { version: epoch.begin().0, ..named });
            leader.propose_view(first.clone());
            self.membership.offer(&first, &mut self.voting, &mut self.settings, cx);
        }
        is_due
    }

    /// The leader's list has come with NEWLEADER.
    pub fn take_leaders_list(&mut self, text: &str, cx: &mut Context<'_>) {
        if self.settings.reconfig.is_some() {
            self.voting.credentials.take_key_from(text);
        }
        if let Ok(view) = View::parse(text) {
            self.membership.offer(&view, &mut self.voting, &mut self.settings, cx);
        }
    }

    /// Activates the lists up to `committed`. `designated`: who leads then, if the leader has said so.
    pub fn activate_through(
        &mut self,
        committed: Zxid,
        designated: Option<ServerId>,
        following: Option<&mut Following>,
        cx: &mut Context<'_>,
    ) {
        let Some(view) = self.membership.newest_through(committed, &self.settings) else { return };
        self.activate(&view, following, cx);
        if designated.is_some_and(|leader| leader != self.voting.leader()) {
            self.voting.appoint(designated);
        }
    }

    /// This list is committed.
    pub fn activate(&mut self, view: &View, following: Option<&mut Following>, cx: &mut Context<'_>) {
        let was_observer = self.settings.observer;
        self.membership.activate(view, &mut self.settings, cx);
        if let Some(following) = following {
            following.set_view(&self.settings.view);
            if self.settings.observer != was_observer {
                self.voting.reappoint_leader(); // A link is a follower's or an observer's from its first packet on.
            }
        }
        self.dialler.set_voters(&self.settings.view);
        self.announce_members(cx.out);
    }

    /// Lets the guests in, and tells them who leads: they may have given up asking.
    pub fn admit_guests(&mut self, guests: Vec<ringkeeper_zab::Member>, cx: &mut Context<'_>) {
        if guests.is_empty() {
            return;
        }
        let ids = guests.iter().map(|guest| guest.id).collect();
        self.membership.set_guests(guests, cx.now.mono);
        self.announce_members(cx.out);
        self.voting.announce_leader(ids, &self.settings, cx);
    }

    pub fn tick_membership(&mut self, role: &Role, cx: &mut Context<'_>) {
        if self.membership.expire_guests(cx.now.mono) {
            self.announce_members(cx.out);
        }
        let absent = self.membership.due_calls(role, self.voting.mesh(), &self.settings, cx.now.mono);
        self.voting.announce_leader(absent, &self.settings, cx);
    }

    /// Tells the election and the driver who the members are.
    pub fn announce_members(&mut self, out: &mut Effects) {
        self.membership.announce(&mut self.voting, &self.settings, out);
    }
}
