//! Implements two sabotages.
//!
//! The simulator falsifies the replica's input, or answers in its place, so the server's code needs no test switches.

use std::borrow::Cow;

use ringkeeper_state::mail::{Answer, AnswerKind, Body, Entry, ToReplica, ToShard};
use ringkeeper_wire::base::{ErrorCode, Origin, Zxid};

use super::Sabotage;
use super::machine::Machine;
use super::world::Cluster;
use crate::client_checker::ConnPhase;

/// An unrelated error code that replaces `SessionMoved`, so that a member does not recognize a move.
const HIDDEN: ErrorCode = ErrorCode::NotReadOnly;

impl<M: Machine> Cluster<M> {
    /// [`Sabotage::ReadsWithoutQuorum`]: answers the barrier request of a linearizable read without asking a quorum.
    /// Returns whether `mail` was answered in this way.
    pub(super) fn answer_barrier_at_once(&mut self, member: usize, mail: &ToReplica) -> bool {
        let (&ToReplica::Barrier { shard, xid }, Some(server)) = (mail, &self.members[member].server) else {
            return false;
        };
        if !self.is_sabotaged(Sabotage::ReadsWithoutQuorum) {
            return false;
        }
        let answer =
            Some(Answer { to: Origin::barrier(shard), kind: AnswerKind::Reply { xid, error: None, body: Body::None } });
        let shard = usize::from(shard.0);
        // Answer at the last zxid that the shard has been sent, which may be stale.
        let entry = Entry { zxid: Zxid(server.serving.sent_zxid[shard]), changes: Default::default(), answer };
        self.mail_shard(member, shard, ToShard::Batch([entry].into()));
        true
    }

    /// [`Sabotage::IgnoresMoves`]: in bytes sent to `member`, hides the moves of the sessions that are connected to it.
    pub(super) fn hide_moves<'a>(&self, member: usize, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.replace_moves(bytes, ErrorCode::SessionMoved, HIDDEN, |session| {
            let mut links = self.connections.values().filter(|it| it.member == member).map(|it| &it.link);
            links.any(|it| it.is_open_at_server && it.checker.phase == ConnPhase::Live && it.checker.session == session)
        })
    }

    /// Undoes [`Cluster::hide_moves`] in what a member logs or sends, for the checks.
    pub(super) fn show_moves<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        self.replace_moves(bytes, HIDDEN, ErrorCode::SessionMoved, |_| true)
    }

    /// Replaces the error code in the moves of the sessions that `of` selects. A move has 36 bytes: session (8), xid -1
    /// (4), zxid (8), time (8), type -1 (4) and error code (4).
    fn replace_moves<'a>(
        &self,
        bytes: &'a [u8],
        old: ErrorCode,
        new: ErrorCode,
        of: impl Fn(i64) -> bool,
    ) -> Cow<'a, [u8]> {
        let mut replaced = Cow::Borrowed(bytes);
        if self.is_sabotaged(Sabotage::IgnoresMoves) {
            for (at, txn) in bytes.windows(36).enumerate() {
                let is_move =
                    txn[8..12] == [0xff; 4] && txn[28..32] == [0xff; 4] && txn[32..] == old.code().to_be_bytes();
                if is_move && txn.first_chunk().is_some_and(|session| of(i64::from_be_bytes(*session))) {
                    replaced.to_mut()[at + 32..at + 36].copy_from_slice(&new.code().to_be_bytes());
                }
            }
        }
        replaced
    }
}
