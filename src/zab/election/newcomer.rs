//! A server with an empty disk, which may have replaced a full one: then this server has promised epochs and acknowledged
//! transactions that it knows nothing of any more, and its vote could elect a leader without them. So it has none, unless all
//! voters look for a leader and say that they have nothing, either.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{ServerId, Zxid};

use crate::{View, Vote};

#[derive(Debug)]
pub struct Newcomer {
    /// Other voters without a transaction.
    pub empty: BTreeSet<ServerId>,
    /// The best of their votes: one of them may have begun an epoch already.
    pub best: Vote,
}

impl Newcomer {
    pub fn hear(&mut self, from: ServerId, vote: Vote, view: &View) {
        // Who has adopted an epoch and votes with nothing at all cannot read its data.
        let is_damaged = vote.zxid == Zxid::NONE && vote.peer_epoch > 0;
        if vote.zxid > Zxid::ZERO || is_damaged {
            self.empty.remove(&from);
            return;
        }
        self.empty.insert(from);
        if vote.zxid == Zxid::ZERO && vote.beats(&self.best, view) {
            self.best = vote;
        }
    }

    pub fn may_vote(&self, me: ServerId, view: &View) -> bool {
        view.voters().all(|voter| voter == me || self.empty.contains(&voter))
    }
}
