//! The order of syncs and commits on one learner's link. A sync that waits holds up commits on this link only.
//!
//! A client that writes, asks for a sync and writes again is answered in that order. So the answer to a sync has its place
//! among the commits that its learner is told of: behind everything proposed when it was asked, before anything later.
//! Answers about sessions wait here, too, when they must not overtake a commit.

use std::collections::VecDeque;

use bytes::Bytes;
use ringkeeper_wire::base::Zxid;

/// The line of one link. It is empty while its clients ask for no syncs.
#[derive(Debug, Default)]
pub(crate) struct SyncLine {
    /// Answers whose place is not reached, each with the last commit before it.
    asked: VecDeque<(Zxid, Waiting)>,
    /// What is to leave, in this order; the first is an answer.
    waiting: VecDeque<Waiting>,
    cost: usize,
}

#[derive(Debug)]
enum Waiting {
    /// With the round of pings in which a quorum must have followed, if there is one.
    Answer(Option<u64>, Bytes),
    Commit(Zxid, Bytes),
}

/// Memory that each entry costs beside its bytes.
const WAITING_COST: usize = 64;

impl SyncLine {
    /// Everything up to `through` comes before this answer.
    pub fn answer(&mut self, through: Zxid, round: Option<u64>, packet: Bytes) {
        self.cost += WAITING_COST + packet.len();
        self.asked.push_back((through, Waiting::Answer(round, packet)));
    }

    /// Something is committed. The learner is to be told at once if it is handed back; otherwise it waits.
    pub fn pass(&mut self, zxid: Zxid, commit: Bytes) -> Option<Bytes> {
        self.reach(|through| through < zxid);
        if self.waiting.is_empty() {
            return Some(commit);
        }
        self.cost += WAITING_COST + commit.len();
        self.waiting.push_back(Waiting::Commit(zxid, commit));
        None
    }

    /// The next packet that may leave when everything up to `committed` has passed. `followed`: whether this server still
    /// led in a round.
    pub fn next(&mut self, committed: Zxid, followed: impl Fn(u64) -> bool) -> Option<Bytes> {
        self.reach(|through| through <= committed);
        if matches!(self.waiting.front()?, Waiting::Answer(Some(round), _) if !followed(*round)) {
            return None;
        }
        let (Waiting::Answer(_, bytes) | Waiting::Commit(_, bytes)) = self.waiting.pop_front()?;
        self.cost -= WAITING_COST + bytes.len();
        Some(bytes)
    }

    fn reach(&mut self, is_reached: impl Fn(Zxid) -> bool) {
        while let Some((_, answer)) = self.asked.pop_front_if(|(through, _)| is_reached(*through)) {
            self.waiting.push_back(answer);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.asked.is_empty() && self.waiting.is_empty()
    }

    /// Whether the commit of `zxid`, or an earlier one, waits here.
    pub fn holds_up(&self, zxid: Zxid) -> bool {
        let first =
            self.waiting.iter().find_map(|it| if let Waiting::Commit(held, _) = it { Some(*held) } else { None });
        first.is_some_and(|first| first <= zxid)
    }

    /// How many syncs are not answered yet.
    pub fn sync_count(&self) -> usize {
        self.rounds().count()
    }

    /// The last round of pings that a sync here needs.
    pub fn last_round(&self) -> Option<u64> {
        self.rounds().next_back()
    }

    fn rounds(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.waiting.iter().chain(self.asked.iter().map(|(_, answer)| answer)).filter_map(|it| match it {
            Waiting::Answer(round, _) => *round,
            Waiting::Commit(..) => None,
        })
    }

    /// Bytes of memory that wait.
    pub fn cost(&self) -> usize {
        self.cost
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
        let mut line = SyncLine::default();
        assert_eq!(line.pass(Zxid(1), commit(1)), Some(commit(1)), "nobody asked");
        line.answer(Zxid(2), Some(7), sync.clone());
        assert_eq!(line.pass(Zxid(2), commit(2)), Some(commit(2)), "it comes before the answer");
        assert_eq!(line.pass(Zxid(3), commit(3)), None);
        line.answer(Zxid(3), Some(8), sync.clone());
        assert_eq!((line.sync_count(), line.last_round()), (2, Some(8)));
        assert_eq!(line.pass(Zxid(4), commit(4)), None);
        assert_eq!(line.next(Zxid(4), |round| round < 7), None);
        let mut left = Vec::new();
        while let Some(bytes) = line.next(Zxid(4), |round| round < 8) {
            left.push(bytes);
        }
        assert_eq!(left, [sync.clone(), commit(3)]);
        assert_eq!((line.next(Zxid(4), |_| true), line.next(Zxid(4), |_| true)), (Some(sync), Some(commit(4))));
        assert_eq!((line.is_empty(), line.cost(), line.next(Zxid(9), |_| true)), (true, 0, None));
    }
}
