//! A transaction gives another digest here than its leader has promised. Either tree may be the wrong one, so the majority decides.
//!
//! This member reads its disk again, and keeps its vote. It votes for anybody but that leader. If a quorum follows that leader all
//! the same, and has committed the transaction, this member was wrong: it takes a snapshot, and sets its own history aside.

use std::collections::BTreeMap;

use ringkeeper_state::snapshot::Loaded;
use ringkeeper_wire::base::{ServerId, Zxid};
use ringkeeper_wire::codec::vote::{Notification, PeerState};

use super::{Member, Turn};
use crate::replica::core::Core;

const PAUSE_MS: u64 = 250;

#[derive(Default)]
pub struct Disputes {
    /// Leaders, each with its transaction. Forgotten when an epoch begins for this member.
    with: BTreeMap<ServerId, Zxid>,
    /// The tree in memory has such a transaction, which the disk has not.
    pub is_tainted: bool,
}

impl Disputes {
    pub fn with(&self, leader: ServerId) -> Option<Zxid> {
        self.with.get(&leader).copied()
    }

    /// Before the next election. The leader refuses this member until it has a quorum, and one of Apache's does not: it must have
    /// lost the others by then, if they disagree, too.
    pub fn pause_ms(&self) -> u64 {
        if self.with.is_empty() { 0 } else { PAUSE_MS }
    }

    pub fn end(&mut self) {
        self.with.clear();
    }
}

impl Member {
    pub fn dispute(&mut self, zxid: Zxid) {
        let leader = self.voting.election.vote().leader;
        self.voting.disputes.with.insert(leader, zxid);
        self.voting.disputes.is_tainted = true;
    }

    /// Whether this is a vote for a server that this one will not elect.
    pub fn is_for_an_opponent(&self, said: &Notification) -> bool {
        let is_opponent = self.voting.disputes.with(said.leader).is_some() || self.voting.mesh.is_foreign(said.leader);
        said.state == PeerState::Looking && said.zxid != Zxid::NONE && is_opponent
    }

    /// A snapshot has come. Notes whether it takes away something that this server has.
    pub fn compare_with_snapshot(&mut self, theirs: &Loaded, turn: &Turn<'_>) {
        let Core { tree, last_proposed: last, .. } = &*turn.core;
        self.voting.timeline.on_snapshot(self.voting.election.vote().leader, turn.now);
        let is_disputed = self.voting.disputes.with(self.voting.election.vote().leader).is_some();
        // The beginning of an epoch is no transaction: a snapshot may lie before it.
        let is_shorter = theirs.zxid < *last && last.counter() > 0;
        self.role.following().sets_aside =
            *last > Zxid::ZERO && (is_disputed || is_shorter || !theirs.tree.may_continue(tree, *last));
    }
}
