//! How a learner takes over its leader's history, and when that history is on disk.
//!
//! TRUNC and SNAP change the past. The new state is kept in memory alone until NEWLEADER; then it becomes a snapshot
//! with a journal of its own, published by one rename (`core/past.rs`). A link that breaks before that leaves the disk as it
//! was, and memory is read again from it (ZOOKEEPER-2872, 3642, 5094).
//!
//! Source: ZK: Learner.syncWithLeader.

use ringkeeper_state::snapshot::StreamReader;
use ringkeeper_wire::base::Zxid;

use super::{Member, Role, Turn};
use crate::replica::core::{Core, Past};
use crate::replica::{EpochFile, Reload, Reread};

impl Member {
    /// TRUNC: everything above `to` has to go. Memory is read again from disk up to there.
    pub fn truncate(&mut self, to: Zxid, turn: &mut Turn<'_>) {
        let core = &mut turn.core;
        tracing::warn!(code = "RK3202", mode = "Trunc", to = %to, from = %core.last_proposed, "synchronizing: cutting what was never committed");
        if to != core.journal.last_durable() || to != core.last_proposed {
            return core.read_again(Reload::Through(to), turn.out);
        }
        self.keep_all(core);
        let learner = self.role.learner();
        self.steps.learner(|out| learner.on_truncated(turn.now.mono, out));
    }

    /// DIFF: the leader's history continues this one, so everything here is committed. A COMMIT that was lost with the last
    /// link does not come again.
    pub fn keep_all(&mut self, core: &Core) {
        self.role.following().committed = core.last_proposed;
    }

    /// SNAP: the leader's state at `zxid` follows as a stream.
    pub fn await_snapshot(&mut self, zxid: Zxid, core: &Core) {
        tracing::info!(mode = "Snap", %zxid, "synchronizing");
        let reader = StreamReader::new(core.tree.rules(), self.settings.field_bytes_max);
        self.role.following().snapshot = Some((zxid, Box::new(reader)));
    }

    pub fn on_stream(&mut self, bytes: &[u8], turn: &mut Turn<'_>) {
        let following = self.role.following();
        let (zxid, mut reader) = following.snapshot.take().expect("a stream follows its announcement");
        let loaded = match reader.push(bytes) {
            Ok(None) => {
                following.snapshot = Some((zxid, reader));
                return;
            }
            Ok(Some(used)) => reader.into_loaded(zxid, turn.now.wall).map(|loaded| (loaded, used)),
            Err(what) => Err(what),
        };
        let (loaded, used) = match loaded {
            Ok(loaded) => loaded,
            Err(what) => return self.leave_role(&format!("the leader's snapshot is bad: {what}"), turn),
        };
        following.is_fuzzy = true;
        tracing::info!(zxid = %loaded.zxid, znodes = loaded.tree.znode_count(), "snapshot received");
        self.compare_with_snapshot(&loaded, turn);
        turn.core.replace(loaded.into(), turn.out);
        self.begin_anew(turn);
        let learner = self.role.learner();
        self.steps.learner(|out| learner.on_streamed(&bytes[used..], turn.now.mono, out));
    }

    /// Replaces the state in memory, and drops everything that referred to the old one: waiting answers, proposals, remembered
    /// history.
    fn begin_anew(&mut self, turn: &mut Turn<'_>) {
        if self.hand_over.is_some() {
            self.hang_up_on_all(turn); // The new epoch comes with another history: clients must not see that.
        }
        self.forget_history(turn);
    }

    /// The core has another state: the member and the shards go on from it.
    pub fn forget_history(&mut self, turn: &mut Turn<'_>) {
        self.voting.disputes.is_tainted = false;
        self.read_view(turn);
        self.uncommitted.clear();
        self.history.restart(turn.core.last_proposed);
        turn.core.show_shards(turn.out);
    }

    /// Goes on with a state that was read from the disk. The role that has asked for it may be over, but no other has
    /// begun.
    pub fn reload(&mut self, Reread { what, state }: Reread, turn: &mut Turn<'_>) {
        match what {
            Reload::All => match state {
                Ok(state) => {
                    turn.core.restore(state, turn.out);
                    self.begin_anew(turn);
                }
                // The disk was readable at the start, and only this process writes to it.
                Err(what) => turn.core.on_disk_failed(&format!("it cannot be read again: {what}"), turn.out),
            },
            // A marker is on its way to disk. The disk is read again when it has landed.
            Reload::Below(_) if !turn.core.journal.is_idle() => turn.core.past = Past::Same,
            Reload::Below(_) => match state {
                Ok(state) => {
                    turn.core.replace(state, turn.out);
                    self.begin_anew(turn);
                    turn.core.publish(self.vouched_epoch(), turn.now, turn.out);
                }
                Err(what) => {
                    tracing::error!(code = "RK3203", %what, "no history of an epoch this server has adopted; a snapshot is asked for");
                    turn.core.past = Past::Same;
                    self.may_vote = false;
                }
            },
            Reload::Through(_) => match state {
                Ok(state) => {
                    turn.core.replace(state, turn.out);
                    self.begin_anew(turn);
                    if let Role::Following(following) = &mut self.role {
                        self.steps.learner(|out| following.learner.on_truncated(turn.now.mono, out));
                    }
                }
                Err(why) => {
                    // Not a zxid of ours: only a snapshot can bring the histories together (spec: quorum 25, T-9, D-11).
                    tracing::error!(code = "RK3203", %why, "cannot cut the history where the leader says; a snapshot is asked for");
                    turn.core.past = Past::Apart;
                    // The disk is as it was, so this server keeps its vote. It goes back to the same leader without an
                    // election: that one may have no quorum without it.
                    if let Role::Following(_) = self.role {
                        self.cannot_cut = true;
                        self.voting.appointed = Some(self.voting.election.vote().leader);
                    }
                    self.leave_role("TRUNC to a zxid that is not in the history here", turn);
                }
            },
        }
    }

    /// A batch is on disk: everything durable may be acknowledged, unless memory holds another history.
    pub fn on_durable(&mut self, turn: &mut Turn<'_>) {
        if let Some(durable) = turn.core.durable() {
            match &mut self.role {
                Role::Leading(leader) => self.steps.leader(|out| leader.on_own_durable(&durable, out)),
                Role::Following(following) => self.steps.learner(|out| following.learner.on_durable(&durable, out)),
                Role::Resting | Role::Looking => {} // The next vote will tell it.
            }
        }
        if let Role::Following(_) = self.role {
            self.settle(turn);
        }
    }

    /// Acknowledges NEWLEADER when the history before it is on disk. Later proposals are not waited for: under load the journal
    /// is never idle.
    pub fn settle(&mut self, turn: &mut Turn<'_>) {
        let Turn { core, now, out } = turn;
        let following = self.role.following();
        if !following.learner.is_settling() || core.files_first > 0 {
            return;
        }
        match core.durable() {
            Some(durable) if core.has_landed && durable.through() >= following.settles_at => {
                self.steps.learner(|out| following.learner.on_settled(&durable, now.mono, out));
            }
            // A marker of the old journal may still be on its way, and must not land in the new one.
            None if matches!(core.past, Past::Apart) && core.journal.is_idle() => {
                if following.sets_aside {
                    core.set_history_aside(out);
                }
                core.publish(following.epoch(), *now, out);
            }
            _ => {}
        }
    }

    /// The new history is on disk under its final name. With it, `epoch` is the current one.
    pub fn on_published(&mut self, epoch: i64, turn: &mut Turn<'_>) {
        self.may_vote = true;
        let Role::Following(following) = &mut self.role else {
            if epoch > self.epochs.current || self.epochs.is_doubtful {
                // The leader is gone, but the epoch is current with the snapshot: the epoch file has to follow.
                self.epochs.write(EpochFile::Current, epoch, turn.out);
            }
            return self.look_when_at_rest(turn); // The leader is gone meanwhile.
        };
        following.is_published = true;
        let durable = turn.core.durable().expect("a batch of it has just landed");
        self.steps.learner(|out| following.learner.on_settled(&durable, turn.now.mono, out));
    }

    /// The log ends in an epoch that is not current yet, so it may have to be cut again. A snapshot of it would sooner or
    /// later take the place of those before the cut.
    pub fn is_unadopted(&self, core: &Core) -> bool {
        self.settings.logs() && core.last_proposed.epoch() > self.epochs.current
    }

    /// The newest epoch whose whole initial history is part of what this server has logged.
    pub fn vouched_epoch(&self) -> i64 {
        match &self.role {
            Role::Following(following) if following.learner.is_settling() => following.epoch(),
            _ => self.epochs.current,
        }
    }
}
