//! Dynamic reconfiguration: how a member learns of the next list of servers, and when that list becomes active.
//!
//! ```text
//!   reconfig --PROPOSAL--> logged  --+-- COMMIT, or the next epoch begins --> active: zoo.cfg.dynamic.<version>
//!           NEWLEADER----> offered --+                                          ^
//!                                            a vote carries a newer list -------+
//! ```
//!
//! `membership.rs` describes logged and offered lists.
//!
//! Unlike Apache, ringkeeper refuses peer connections from unknown hosts. Legitimate servers still get in:
//!
//! - The hosts of the active list and of the next list are admitted.
//! - A member that is missing from this server's list sends its signed hosts.
//! - A member whose list is so old that it names no running server is contacted by the leader.
//! - When a `reconfig` request needs a voter on a new host, the leader invites it. All members admit it and contact it.
//!   The request waits until the invited voter follows. (Apache lets such a server follow before the request.)
//!
//! Source: ZK: QuorumPeer.processReconfig, ZKDatabase.initConfigInZKDatabase (quorum 14; parity ZN-33).

pub(super) mod membership;
mod request;

use std::sync::Arc;

use ringkeeper_wire::base::{Epoch, Now, ServerId, Zxid};
use ringkeeper_wire::codec::comments::SyncText;
use ringkeeper_zab::{Leader, View};

use self::membership::logged_view;
use super::ensemble::Ensemble;
use super::events::Context;
use super::learner::following::Following;
use super::role::Role;
use crate::replica::Effects;
use crate::replica::core::Core;

// In these methods, `following` is the member's state as a learner, or `None` in any other role.
impl Ensemble {
    /// Records a `reconfig` that was applied to the tree. Only one can be pending, so any earlier `reconfig` is
    /// committed.
    pub(crate) fn on_view_logged(&mut self, following: Option<&mut Following>, cx: &mut Context<'_>) {
        let Some(next) = logged_view(&self.settings, cx.core) else { return };
        if let Some(before) = self.membership.take_logged_before(&next) {
            self.activate(&before, following, cx);
        }
        self.membership.on_proposed(next);
        self.announce_members(cx.out);
    }

    /// Reads the pending list from a tree that was just loaded or received. Call before the shards copy the tree.
    pub(crate) fn load_pending_view(&mut self, core: &mut Core, now: Now, out: &mut Effects) {
        self.membership.read_logged(&self.settings, core);
        self.announce_members(out);
        self.membership.write_view_to_tree(&self.settings, core, now);
    }

    /// Gives an unversioned list its first version when this server is about to lead `epoch`. Servers that join later
    /// then adopt this list instead of their own (ZOOKEEPER-1783). Returns whether a version was assigned.
    pub(crate) fn assign_first_view_version(
        &mut self,
        leader: &mut Leader,
        epoch: Epoch,
        cx: &mut Context<'_>,
    ) -> bool {
        // Others will use this list, so it must locate every server. `named_view` puts known hosts in place of 0.0.0.0.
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

    /// Handles the list of servers in NEWLEADER.
    pub(crate) fn on_leaders_server_list(&mut self, text: &SyncText, cx: &mut Context<'_>) {
        if self.settings.reconfig.is_some() {
            // The text also carries the membership key.
            self.voting.credentials.adopt_key(text.key);
        }
        if let Ok(view) = View::parse(&text.list) {
            self.membership.offer(&view, &mut self.voting, &mut self.settings, cx);
        }
    }

    /// Activates the newest list whose version is at most `committed`. `designated` is the leader under that list, if
    /// one was named.
    pub(crate) fn activate_through(
        &mut self,
        committed: Zxid,
        designated: Option<ServerId>,
        following: Option<&mut Following>,
        cx: &mut Context<'_>,
    ) {
        let Some(view) = self.membership.newest_through(committed, &self.settings) else { return };
        self.activate(&view, following, cx);
        if designated.is_some_and(|leader| leader != self.voting.leader()) {
            // The leader changes. The role ends with this turn, and the next role needs no election.
            self.voting.appoint(designated);
        }
    }

    /// Makes a committed list the active list.
    pub(crate) fn activate(&mut self, view: &View, following: Option<&mut Following>, cx: &mut Context<'_>) {
        let was_observer = self.settings.observer;
        self.membership.activate(view, &mut self.settings, cx);
        if let Some(following) = following {
            following.set_view(&self.settings.view);
            if self.settings.observer != was_observer {
                self.voting.reappoint_leader(); // Changing between follower and observer needs a new link.
            }
        }
        self.connector.set_voters(&self.settings.view);
        self.announce_members(cx.out);
    }

    /// Admits the invited voters, and tells them who leads, because they may have stopped asking for the leader.
    pub(crate) fn admit_invited_voters(&mut self, invited: Vec<ringkeeper_zab::Member>, cx: &mut Context<'_>) {
        if invited.is_empty() {
            return;
        }
        let ids = invited.iter().map(|voter| voter.id).collect();
        self.membership.set_invited_voters(invited, cx.now.mono);
        self.announce_members(cx.out);
        self.voting.announce_leader(ids, &self.settings, cx);
    }

    pub(crate) fn tick_membership(&mut self, role: &Role, cx: &mut Context<'_>) {
        if self.membership.expire_invited_voters(cx.now.mono) {
            self.announce_members(cx.out);
        }
        let absent = self.membership.take_servers_to_notify(role, self.voting.mesh(), &self.settings, cx.now.mono);
        self.voting.announce_leader(absent, &self.settings, cx);
    }

    /// Tells the election and the driver who the members are.
    pub(crate) fn announce_members(&mut self, out: &mut Effects) {
        self.membership.announce(&mut self.voting, &self.settings, out);
    }
}
