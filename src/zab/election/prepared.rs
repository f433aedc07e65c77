//! A server with *prepared* data, which `backup restore --data-dir` has written, votes only with its like (`links.md`,
//! rules R1 to R4).
//!
//! Such data may have replaced a disk with acknowledged writes, and its epoch may be above the ensemble's. So the
//! server reports no data, which Apache's members do not count either, until the other voters have shown that the
//! ensemble is new. Its like know it by a comment in its view.

use std::collections::BTreeMap;

use ringkeeper_state::journal::Durable;
use ringkeeper_wire::base::{Epoch, Instant, ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::{Election, ElectionEffect};
use crate::View;

pub(super) const PREPARED_COMMENT: &str = "#prepared\n";

/// Reported while the vote is withheld. With 0, a newcomer would take this server for an empty one.
const WITHHELD_EPOCH: Epoch = Epoch(1);

#[derive(Debug)]
pub(super) struct Prepared {
    zxid: Zxid,
    /// What each other voter has shown last.
    voters: BTreeMap<ServerId, VoterData>,
    /// The ensemble was found to be new. That lasts as long as the process, which forgets no promise.
    has_vote: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum VoterData {
    Prepared,
    /// Empty, or the same state in a later epoch. Other voters may have committed writes in that epoch.
    Unwritten,
    Served,
    /// The voter cannot read its data.
    Unknown,
}

pub(super) fn is_from_prepared(notification: &Notification) -> bool {
    notification.config.as_deref().is_some_and(|text| text.contains(PREPARED_COMMENT))
}

impl Prepared {
    pub fn on_notification(&mut self, from: ServerId, notification: &Notification) {
        let data = match (notification.zxid, notification.peer_epoch) {
            _ if notification.state != PeerState::Looking => VoterData::Served,
            _ if is_from_prepared(notification) => VoterData::Prepared,
            // Releases before 0.5 send no comment.
            (zxid, epoch) if zxid == self.zxid && epoch == zxid.epoch() => VoterData::Prepared,
            (zxid, _) if zxid == self.zxid => VoterData::Unwritten,
            (Zxid::ZERO, _) | (Zxid::NONE, 0) => VoterData::Unwritten,
            (Zxid::NONE, _) => VoterData::Unknown,
            _ => VoterData::Served,
        };
        self.voters.insert(from, data);
    }

    /// `has_waited`: every running voter would have answered by now.
    fn is_ensemble_new(&self, me: ServerId, view: &View, has_waited: bool) -> bool {
        let shows = |id: ServerId, data: VoterData| self.voters.get(&id) == Some(&data);
        let is_prepared = |id: ServerId| id == me || shows(id, VoterData::Prepared);
        // Rule R2.
        if view.voters().all(|id| is_prepared(id) || shows(id, VoterData::Unwritten)) {
            return true;
        }
        // Rule R3.
        has_waited && view.has_quorum_of(is_prepared) && !view.voters().any(|id| shows(id, VoterData::Served))
    }
}

impl Election {
    /// As [`Election::look`], for a server whose data is prepared, and has been in no epoch since.
    #[doc(hidden)]
    pub fn look_as_prepared(&mut self, last: &Durable, now: Instant, out: &mut Vec<ElectionEffect>) {
        let zxid = last.through();
        if self.prepared.as_ref().is_some_and(|it| it.has_vote) {
            return self.enter(zxid, Epoch::of(zxid), None, now, out);
        }
        self.prepared = Some(Prepared { zxid, voters: BTreeMap::new(), has_vote: false });
        self.enter(Zxid::NONE, WITHHELD_EPOCH, None, now, out);
        self.vote_if_prepared_alike(now, out);
    }

    /// Whether an empty server is proposed while a prepared one is about to vote.
    pub(super) fn awaits_prepared_vote(&self) -> bool {
        (self.proposal.zxid, self.proposal.peer_epoch) == (Zxid::ZERO, 0)
            && self.prepared_voters.iter().any(|id| self.without_data.contains(id) && !self.unreachable.contains(id))
    }

    pub(super) fn vote_if_prepared_alike(&mut self, now: Instant, out: &mut Vec<ElectionEffect>) {
        let has_waited = self.reach.has_waited_for_all(now);
        if self.is_voting()
            && let Some(prepared) = &mut self.prepared
            && !prepared.has_vote
            && prepared.is_ensemble_new(self.me, &self.view, has_waited)
        {
            prepared.has_vote = true;
            let zxid = prepared.zxid;
            self.enter(zxid, Epoch::of(zxid), None, now, out);
        }
    }
}
