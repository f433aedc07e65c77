//! Decides when a server with *prepared* data may vote. Data is prepared from the time `backup restore --data-dir`
//! writes it until the server has been in an epoch.
//!
//! Prepared data may have replaced a disk with acknowledged writes, and its epoch may be above the ensemble's. So the
//! server reports that it has no data, until the other voters have shown that the ensemble is new (rule R1 of
//! `links.md`). Neither ringkeeper nor Apache counts such a vote. Prepared servers recognize each other by a comment in
//! the list of servers that each notification carries.

use std::collections::BTreeMap;

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};
use ringkeeper_wire::marks::mark;

use super::{Election, ElectionEffect};
use crate::View;

/// The epoch reported while the vote is withheld. With 0, an empty server would conclude that this one is empty too.
const WITHHELD_EPOCH: Epoch = Epoch(1);

#[derive(Debug)]
pub(super) struct Prepared {
    /// The last zxid of the prepared data.
    zxid: Zxid,
    /// The kind of data that each other voter has, according to its latest notification.
    voters: BTreeMap<ServerId, VoterData>,
    /// The ensemble was found to be new. This stays true in later elections, because a running process cannot forget
    /// what it has acknowledged.
    has_vote: bool,
    /// The operator has declared that no absent voter has served clients.
    is_declared_new: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum VoterData {
    /// The voter was restored from a backup too.
    Prepared,
    /// The voter is empty, or has our last zxid but has since entered a later epoch. It has no new writes itself, but
    /// an absent voter may have some. So this counts as evidence only if all voters have answered.
    NoNewWrites,
    /// The voter has a leader, or has other data than this server.
    HasServed,
    /// The voter cannot read its data.
    Unreadable,
}

pub(super) fn is_from_prepared(notification: &Notification) -> bool {
    notification.config.as_ref().is_some_and(|text| text.is_prepared)
}

impl Prepared {
    /// Classifies the sender's data. `Zxid::NONE` means that it does not vote: with epoch 0 its disk is empty, and with
    /// a higher epoch its data is unreadable.
    pub(super) fn on_notification(&mut self, from: ServerId, notification: &Notification) {
        let data = match (notification.zxid, notification.peer_epoch) {
            _ if notification.state != PeerState::Looking => VoterData::HasServed,
            _ if is_from_prepared(notification) => VoterData::Prepared,
            // Releases before 0.5 do not mark prepared data. Recognize them by our own zxid and epoch.
            (zxid, epoch) if zxid == self.zxid && epoch == zxid.epoch() => VoterData::Prepared,
            (zxid, _) if zxid == self.zxid => VoterData::NoNewWrites,
            (Zxid::ZERO, _) | (Zxid::NONE, 0) => VoterData::NoNewWrites,
            (Zxid::NONE, _) => VoterData::Unreadable,
            _ => VoterData::HasServed,
        };
        self.voters.insert(from, data);
    }

    /// Whether both this server and `voter` are prepared, and this server still waits for the other voters.
    pub(super) fn waits_together_with(&self, voter: ServerId) -> bool {
        !self.has_vote && self.voters.get(&voter) == Some(&VoterData::Prepared)
    }

    /// Whether the ensemble is starting from the backup, so that this server may vote. `has_waited` means that every
    /// running voter has had time to answer.
    fn is_ensemble_new(&self, me: ServerId, view: &View, has_waited: bool) -> bool {
        let voter_has = |id: ServerId, data: VoterData| self.voters.get(&id) == Some(&data);
        let is_prepared = |id: ServerId| id == me || voter_has(id, VoterData::Prepared);
        // Rule R2: vote if every voter is prepared, is empty, or has logged nothing after the same state.
        if view.voters().all(|id| is_prepared(id) || voter_has(id, VoterData::NoNewWrites)) {
            return true;
        }
        // An absent voter may have served clients, together with a voter that has been prepared again since.
        let needs_all_voters = !self.is_declared_new && mark("prepared voters wait for all voters");
        // Rule R3: after the wait, vote if the prepared voters form a quorum and no voter is known to have served.
        let has_any_served = view.voters().any(|id| voter_has(id, VoterData::HasServed));
        !needs_all_voters && has_waited && view.has_quorum_of(is_prepared) && !has_any_served
    }
}

impl Election {
    /// As [`Election::look`], for a server whose data is prepared, and has been in no epoch since. `is_declared_new`
    /// allows a start without some voters (rule R3).
    pub fn look_as_prepared(
        &mut self,
        last: &Durable,
        is_declared_new: bool,
        now: Instant,
        out: &mut Vec<ElectionEffect>,
    ) {
        let zxid = last.through();
        if self.prepared.as_ref().is_some_and(|it| it.has_vote) {
            return self.start_election(zxid, Epoch::of(zxid), None, now, out);
        }
        self.prepared = Some(Prepared { zxid, voters: BTreeMap::new(), has_vote: false, is_declared_new });
        self.start_election(Zxid::NONE, WITHHELD_EPOCH, None, now, out);
        self.vote_if_restored_ensemble(now, out);
    }

    /// Whether the decision must wait (rule R4): the proposed leader is empty, and a reachable voter with prepared data
    /// has not voted yet. Electing the empty server would discard the restored data.
    pub(super) fn awaits_prepared_vote(&self) -> bool {
        (self.proposal.zxid, self.proposal.peer_epoch) == (Zxid::ZERO, 0)
            && self.prepared_voters.iter().any(|id| self.without_data.contains(id) && !self.unreachable.contains(id))
    }

    /// Starts voting with the prepared data, once the other voters have shown that the ensemble is new.
    pub(super) fn vote_if_restored_ensemble(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        let has_waited = self.candidacy.has_waited_for_all(now);
        if self.is_voting()
            && let Some(prepared) = &mut self.prepared
            && !prepared.has_vote
            && prepared.is_ensemble_new(self.me, &self.view, has_waited)
        {
            prepared.has_vote = true;
            let zxid = prepared.zxid;
            self.start_election(zxid, Epoch::of(zxid), None, now, out);
        }
    }
}
