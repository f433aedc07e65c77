//! A server with an empty disk does not vote, unless all voters are LOOKING and empty too.
//!
//! The disk may have replaced a full one. Then this server has promised epochs and acknowledged transactions that it no
//! longer knows, and its vote could elect a leader that lacks them.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{ServerId, Zxid};

use crate::{View, Vote};

/// The election state of a server that withholds its vote because its disk is empty.
#[derive(Debug)]
pub(super) struct Newcomer {
    /// The other voters whose latest vote shows that they have no transactions.
    pub empty_voters: BTreeSet<ServerId>,
    /// The best vote among the empty servers. Its zxid is always 0, but one of them may already have begun an epoch.
    pub best_vote: Vote,
}

impl Newcomer {
    /// Records whether the sender is empty. An empty server sends `Zxid::NONE` (-1) while it withholds its vote, and
    /// zxid 0 once it votes.
    pub(super) fn on_vote(&mut self, from: ServerId, vote: Vote, view: &View) {
        // A server that has adopted an epoch but votes without a zxid is not empty: it cannot read its data.
        let is_damaged = vote.zxid == Zxid::NONE && vote.peer_epoch > 0;
        if vote.zxid > Zxid::ZERO || is_damaged {
            self.empty_voters.remove(&from);
            return;
        }
        self.empty_voters.insert(from);
        if vote.zxid == Zxid::ZERO && vote.beats(&self.best_vote, view) {
            self.best_vote = vote;
        }
    }

    pub(super) fn may_vote(&self, me: ServerId, view: &View) -> bool {
        view.voters().all(|voter| voter == me || self.empty_voters.contains(&voter))
    }
}
