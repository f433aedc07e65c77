//! Cuts uncommitted proposals off while clients stay connected.
//!
//! No shard has seen these proposals. But the replica's tree is read anew, and changes fit only copies of the tree that
//! made them. So the shards get the old tree's changes up to the cut, and then a copy of the new tree, which is equal.

use std::collections::BTreeSet;

use ringkeeper_state::mail::{Answer, Past, ToShard};
use ringkeeper_state::session::{Owner, SessionTable};
use ringkeeper_wire::base::{Origin, SessionId, ShardId, Zxid};

use super::Core;
use super::waiting::ReleaseQueue;
use crate::replica::Effects;
use crate::replica::recovery::State;

/// What the shards get when the lineage up to the cut is known to be committed.
pub struct Cut {
    pub at: Zxid,
    entries: ReleaseQueue,
    trees: Vec<Past>,
}

/// A session whose createSession is among the cut proposals.
pub struct CutSession {
    pub session: SessionId,
    pub origin: Origin,
    pub opened_ms: i32,
    pub live_ms: i32,
}

impl Core {
    /// As [`Core::replace`], for a state that is a prefix of the present one. Sessions keep their connections, but for
    /// those in `lost`. Also returns the connected sessions that the state lacks.
    pub fn cut_to(&mut self, state: State, lost: &BTreeSet<Origin>, out: &mut Effects) -> (Cut, Vec<CutSession>) {
        let cut = Cut {
            at: state.zxid.max(self.zxids.committed),
            entries: std::mem::take(&mut self.waiting),
            trees: Vec::new(),
        };
        let before = std::mem::replace(&mut self.sessions.table, SessionTable::new(self.settings.tick_ms));
        self.replace(state, out);
        self.zxids.committed = cut.at;
        let mut unlogged = Vec::new();
        for (session, opened_ms) in before.iter() {
            let Some(origin) = before.owner(session).and_then(Owner::conn).filter(|it| !lost.contains(it)) else {
                continue;
            };
            let live_ms = before.live_timeout_ms(session).unwrap_or(opened_ms);
            match self.sessions.table.touch(session, self.sessions.clock.now(), live_ms) {
                true => self.sessions.table.set_owner(session, Some(Owner::Conn(origin))),
                false => unlogged.push(CutSession { session, origin, opened_ms, live_ms }),
            }
        }
        (cut, unlogged)
    }
}

impl Cut {
    /// To be called before any transaction is applied to the new tree.
    pub fn copy_tree(&mut self, core: &Core) {
        self.trees =
            (0..core.settings.shard_count).map(|_| Past { tree: core.tree.replicate(), zxid: self.at }).collect();
    }

    /// `syncs`: answers that are due before writes up to the cut.
    pub fn release(mut self, syncs: Vec<(Zxid, Answer)>, core: &mut Core, out: &mut Effects) {
        self.entries.push_overtaken(syncs);
        std::mem::swap(&mut core.waiting, &mut self.entries);
        core.release(out);
        std::mem::swap(&mut core.waiting, &mut self.entries);
        self.reset_shards(core, out);
    }

    /// Without [`Cut::release`] this is only for shards whose clients are disconnected.
    pub fn reset_shards(self, core: &mut Core, out: &mut Effects) {
        out.mail.extend((0..).zip(self.trees).map(|(shard, past)| (ShardId(shard), ToShard::Reset(Box::new(past)))));
        core.zxids.released = self.at;
    }
}
