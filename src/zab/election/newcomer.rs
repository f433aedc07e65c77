//! A server with an empty disk does not vote, unless all voters are LOOKING and empty too.
//!
//! The disk may have replaced a full one. Then this server has promised epochs and acknowledged transactions that it no
//! longer knows, and its vote could elect a leader that lacks them.

use std::collections::BTreeSet;

use ringkeeper_wire::base::{ServerId, Zxid};

use crate::{View, Vote};

#[derive(Debug)]
pub struct Newcomer {
    /// The other voters that have no transaction.
    pub empty: BTreeSet<ServerId>,
    /// The best of their votes: one of them may have begun an epoch already.
    pub best: Vote,
}

impl Newcomer {
    pub fn on_vote(&mut self, from: ServerId, vote: Vote, view: &View) {
        // A server that has adopted an epoch but votes without a zxid is not empty: it cannot read its data.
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
