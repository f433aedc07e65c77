//! The order of syncs and commits on one learner's link. A sync that waits holds up commits on this link only.
//!
//! A client that writes, syncs and writes again must be answered in that order. So the answer to a sync is sent after
//! the commits of all earlier proposals, and before any later commit. Answers to REVALIDATE wait here too, when they
//! must not overtake a commit.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::Zxid;

/// The queue of one link. It is empty while the learner's clients do not sync.
#[derive(Debug, Default)]
pub(crate) struct SyncQueue {
    /// Answers that wait for a commit, in arrival order, each with the zxid of that commit. Holds no `Queued::Commit`.
    awaiting_commit: VecDeque<(Zxid, Queued)>,
    /// Answers whose earlier commits have all passed, and the later commits that must stay behind them, in sending
    /// order. The first answer may still wait for a quorum.
    waiting: VecDeque<Queued>,
    /// The memory of both queues: all packet lengths, plus `ENTRY_OVERHEAD_BYTES` for each. 0 exactly when both are
    /// empty.
    memory_bytes: usize,
}

#[derive(Debug)]
enum Queued {
    /// An answer. For a sync, the number is the round of pings that a quorum must answer first, to prove that this
    /// server still leads.
    Answer(Option<u64>, Bytes),
    Commit(Zxid, Bytes),
}

/// Memory that each entry costs beside its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

impl SyncQueue {
    /// Queues an answer behind all commits up to `through`.
    pub(crate) fn queue_answer(&mut self, through: Zxid, round: Option<u64>, packet: Bytes) {
        self.memory_bytes += ENTRY_OVERHEAD_BYTES + packet.len();
        self.awaiting_commit.push_back((through, Queued::Answer(round, packet)));
    }

    /// Passes a commit through the queue. Returns it if it can be sent at once; otherwise it waits here.
    pub(crate) fn pass_or_hold_commit(&mut self, zxid: Zxid, commit: Bytes) -> Option<Bytes> {
        self.release_answers(|through| through < zxid);
        if self.waiting.is_empty() {
            return Some(commit);
        }
        self.memory_bytes += ENTRY_OVERHEAD_BYTES + commit.len();
        self.waiting.push_back(Queued::Commit(zxid, commit));
        None
    }

    /// The next packet that may leave, now that everything up to `committed` has passed. `has_quorum_answered` tells
    /// whether a quorum has answered a round of pings.
    pub(crate) fn next(&mut self, committed: Zxid, has_quorum_answered: impl Fn(u64) -> bool) -> Option<Bytes> {
        debug_assert_eq!(self.memory_bytes == 0, self.is_empty());
        self.release_answers(|through| through <= committed);
        if matches!(self.waiting.front()?, Queued::Answer(Some(round), _) if !has_quorum_answered(*round)) {
            return None;
        }
        let (Queued::Answer(_, bytes) | Queued::Commit(_, bytes)) = self.waiting.pop_front()?;
        self.memory_bytes -= ENTRY_OVERHEAD_BYTES + bytes.len();
        Some(bytes)
    }

    fn release_answers(&mut self, is_reached: impl Fn(Zxid) -> bool) {
        while let Some((_, answer)) = self.awaiting_commit.pop_front_if(|(through, _)| is_reached(*through)) {
            self.waiting.push_back(answer);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.awaiting_commit.is_empty() && self.waiting.is_empty()
    }

    /// Whether the commit of `zxid`, or an earlier one, waits here.
    pub(crate) fn is_holding(&self, zxid: Zxid) -> bool {
        let first =
            self.waiting.iter().find_map(|it| if let Queued::Commit(held, _) = it { Some(*held) } else { None });
        first.is_some_and(|first| first <= zxid)
    }

    /// How many syncs are not answered yet.
    pub(crate) fn sync_count(&self) -> usize {
        self.rounds().count()
    }

    /// The last round of pings that a sync here needs.
    pub(crate) fn last_round(&self) -> Option<u64> {
        self.rounds().next_back()
    }

    fn rounds(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.waiting.iter().chain(self.awaiting_commit.iter().map(|(_, answer)| answer)).filter_map(|it| match it {
            Queued::Answer(round, _) => *round,
            Queued::Commit(..) => None,
        })
    }

    /// Bytes of memory that wait.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_wire::codec::peer::{Packet, PacketKind};

    use super::*;

    #[test]
    fn a_sync_keeps_its_place_among_the_commits() {
        let commit = |zxid| Bytes::from(vec![zxid]);
        let sync = Packet::bare(PacketKind::Sync, Zxid::ZERO).to_bytes();
        let mut queue = SyncQueue::default();
        assert_eq!(queue.pass_or_hold_commit(Zxid(1), commit(1)), Some(commit(1)), "nobody asked");
        queue.queue_answer(Zxid(2), Some(7), sync.clone());
        assert_eq!(queue.pass_or_hold_commit(Zxid(2), commit(2)), Some(commit(2)), "it comes before the answer");
        assert_eq!(queue.pass_or_hold_commit(Zxid(3), commit(3)), None);
        queue.queue_answer(Zxid(3), Some(8), sync.clone());
        assert_eq!((queue.sync_count(), queue.last_round()), (2, Some(8)));
        assert_eq!(queue.pass_or_hold_commit(Zxid(4), commit(4)), None);
        assert_eq!(queue.next(Zxid(4), |round| round < 7), None);
        let mut left = Vec::new();
        while let Some(bytes) = queue.next(Zxid(4), |round| round < 8) {
            left.push(bytes);
        }
        assert_eq!(left, [sync.clone(), commit(3)]);
        assert_eq!((queue.next(Zxid(4), |_| true), queue.next(Zxid(4), |_| true)), (Some(sync), Some(commit(4))));
        assert_eq!((queue.is_empty(), queue.memory_bytes(), queue.next(Zxid(9), |_| true)), (true, 0, None));
    }
}
