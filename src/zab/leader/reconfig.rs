//! Reconfiguration: the leader proposes the next view, commits it with a quorum of both views, and designates the
//! leader of the new view.
//!
//! Source: ZK: Leader.tryToCommit, Leader.getDesignatedLeader (spec: quorum 14).

use std::sync::Arc;

use ringkeeper_wire::base::ServerId;
use ringkeeper_wire::codec::peer::Activate;

use super::{Abdication, Leader, LeaderEffect, Outstanding};
use crate::learners::{LearnerLink, LinkStage};
use crate::view::View;

impl Leader {
    /// Whether a quorum of `view` follows this leader now. Observers do not count: they acknowledge nothing.
    pub fn has_quorum_in(&self, view: &View) -> bool {
        view.has_quorum_of(|id| id == self.me || self.followers().any(|link| link.server == id))
    }

    /// Whether a reconfiguration waits for a lagging follower, whose place the observers that it promotes could take. They
    /// acknowledge nothing until an election makes them followers, so the caller steps down.
    pub fn lacks_promoted_observers(&self) -> bool {
        self.views.next.as_ref().is_some_and(|next| {
            let has_quorum_with = |counts: &dyn Fn(&LearnerLink) -> bool| {
                let is_there = |link: &LearnerLink| link.stage == LinkStage::Live && counts(link);
                next.has_quorum_of(|id| {
                    id == self.me || self.learners.iter().any(|(_, it)| it.server == id && is_there(it))
                })
            };
            has_quorum_with(&|link| !link.role.observes())
                && has_quorum_with(&|link| self.learners.is_in_sync(link))
                && !has_quorum_with(&|link| !link.role.observes() && self.learners.is_in_sync(link))
        })
    }

    /// Whether a reconfiguration is blocked only because this server's disk has not stored it. The caller steps down if
    /// the disk has stalled.
    ///
    /// This happens when the next view turns observers into voters. Observers send no ACKs, so the new quorum needs
    /// this server's ACK. After an election they would reconnect as followers, and form a quorum without this server.
    pub fn holds_up_next_view(&self) -> bool {
        self.views.next.as_ref().is_some_and(|next| {
            self.is_established()
                && self.own_durable_zxid.0 < next.version
                && self.views.has_quorum_of(|id| id != self.me)
                && !next.has_quorum_of(|id| self.followers().any(|link| link.server == id))
        })
    }

    /// The followers that are in sync and answer, with or without a vote.
    pub(super) fn followers(&self) -> impl Iterator<Item = &LearnerLink> {
        self.learners
            .iter()
            .map(|(_, link)| link)
            .filter(|link| !link.role.observes() && self.learners.is_responsive(link) && self.learners.is_in_sync(link))
    }

    /// From now on every decision needs a quorum in `next`, too. Its version is the zxid that commits it.
    pub fn propose_view(&mut self, next: Arc<View>) {
        assert!(self.views.next.is_none(), "one reconfiguration at a time");
        self.views.next = Some(next);
        self.learners.update_roles(&self.views);
    }

    /// Commits the reconfiguration, which a quorum of both views has acknowledged.
    pub(super) fn commit_view(&mut self, proposal: Outstanding, out: &mut Vec<LeaderEffect>) {
        let Outstanding { zxid, record } = proposal;
        let designated = self.next_view_leader();
        self.learners.broadcast_with(out, |link| {
            let packet = Activate::packet(zxid, designated, link.role.observes().then_some(&record));
            // Skip a learner whose synchronization had this commit. The commit stays behind earlier sync answers.
            if zxid > link.synced_through { link.syncs.pass_or_hold_commit(zxid, packet.to_bytes()) } else { None }
        });
        out.push(LeaderEffect::Commit { zxid, record });
        self.activate(Some(designated), out);
        if designated != self.me {
            return self.abdicate(Abdication::Reconfigured, out);
        }
        // Send what waited for this commit: UPTODATE, snapshots, and the answers to syncs.
        self.send_pending_up_to_date(out);
        self.learners.start_committed_snapshots(zxid, out);
        self.answer_syncs(out);
        // The flush keeps the ping from overtaking the commit. The ping's answer then shows that the learner has the
        // new view.
        self.learners.flush(out);
        self.learners.ping(self.last_proposed, out);
        self.activation_round = Some(self.learners.round());
        self.commit(out);
    }

    /// Whether commits must still wait until a quorum has activated the new view.
    ///
    /// Suppose that the new voters committed a write before that, and this leader then failed. An Apache server could
    /// be elected by the old view alone, without that write, and would make the new voters truncate it. Voters that
    /// have activated the new view refuse such a leader.
    pub(super) fn awaits_activation(&mut self) -> bool {
        self.activation_round = self.activation_round.filter(|round| !self.has_quorum_answered(*round, None));
        self.activation_round.is_some()
    }

    /// Activates a view that was proposed in an earlier epoch, now that this one is established. Returns whether this
    /// server stays the leader.
    pub(super) fn activate_inherited_view(&mut self, out: &mut Vec<LeaderEffect>) -> bool {
        if self.views.next.is_none() {
            return true;
        }
        let stays = self.next_view_leader() == self.me;
        self.activate(stays.then_some(self.me), out);
        if !stays {
            // UPTODATE makes the learners activate the new view too, before they elect its leader.
            self.send_pending_up_to_date(out);
            self.abdicate(Abdication::Reconfigured, out);
        }
        stays
    }

    fn activate(&mut self, designated: Option<ServerId>, out: &mut Vec<LeaderEffect>) {
        self.views.active = self.views.next.take().expect("a list was proposed");
        self.learners.update_roles(&self.views);
        out.push(LeaderEffect::Activated { designated });
    }

    /// The leader of the next view: this server if it votes there at its old address, else the voter with the longest
    /// log.
    fn next_view_leader(&self) -> ServerId {
        let next = self.views.newest();
        let address = |view: &View| view.members.get(&self.me).map(|own| own.quorum_addresses());
        // Replacing a wildcard address by a host name does not count as a move.
        let has_moved =
            address(&self.views.active.with_hosts_of(next)).is_some_and(|before| Some(before) != address(next));
        let may_lead = |id| next.is_voter(id) && next.weight(id) > 0;
        if may_lead(self.me) && !has_moved {
            return self.me;
        }
        let others = self.learners.iter().filter(|(_, link)| link.stage >= LinkStage::Acked && may_lead(link.server));
        others.max_by_key(|(_, link)| (link.acked, link.server)).map_or(self.me, |(_, link)| link.server)
    }
}
