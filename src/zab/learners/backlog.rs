//! Sends a synchronization to a learner at the speed of its link, and queues later packets behind it.
//!
//! The data is a snapshot, a DIFF from memory, or a range of the journal. It can be too large to buffer, so it is
//! produced only as fast as the socket drains. Proposals, commits and NEWLEADER wait in the *backlog*. The learner
//! sends nothing meanwhile, so a draining socket counts as its sign of life.
//!
//! A snapshot is taken from memory, which includes uncommitted proposals. So it is sent only once all its transactions
//! are committed. A range is sent only once it is *proven*, that is, verified to be complete on disk. Until then a
//! snapshot can still replace it.
//!
//! If too much queues behind NEWLEADER, that part is dropped, and the synchronization is *shortened*: the learner
//! stores what it has, connects again, and gets the rest from the journal. Each pass is shorter than the last one if
//! the link is faster than the writes.
//!
//! The effect `TellDrained` asks the caller for `on_drained` when the socket has taken all data. `ReadOn` asks it for
//! the next piece of the range.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use ringkeeper_wire::base::{Instant, LinkId, Zxid};
use ringkeeper_wire::codec::peer::PacketKind;
use ringkeeper_wire::marks::mark;

use super::link::{LinkStage, effects_of};
use super::{LearnerFault, LearnerLink, Learners, MasterEffect};

/// How many chunks of a snapshot are encoded at a time: enough to keep a link busy for a turn, and few enough for a
/// short turn.
const CHUNKS_AT_ONCE: usize = 2;

/// The memory that a packet costs beside its bytes.
const PACKET_OVERHEAD_BYTES: usize = 64;

/// The unsent part of one synchronization, and the packets behind it.
pub(super) struct Backlog {
    /// The data that is sent first.
    source: SyncSource,
    /// Committed transactions from memory, which follow the source.
    diff: Option<Box<dyn Iterator<Item = Bytes> + Send>>,
    /// The packets that wait behind both, in order.
    packets: Vec<Bytes>,
    /// The memory of `packets`: their total length, plus `PACKET_OVERHEAD_BYTES` for each.
    memory_bytes: usize,
    /// The count and the memory of the packets up to and including NEWLEADER, once that is queued. They are never
    /// dropped, and need no limit because they come from bounded logs in memory.
    through_new_leader: Option<(usize, usize)>,
    /// The limit on the memory of the packets after NEWLEADER.
    memory_bytes_max: usize,
}

enum SyncSource {
    /// Sending starts when `awaited_commit` is committed, which is then set to `None`.
    Snapshot { awaited_commit: Option<Zxid>, stream: Box<dyn Iterator<Item = Bytes> + Send> },
    /// `first_packet` opens the synchronization. It is sent, and becomes `None`, when the range is
    /// proven.
    JournalRange { first_packet: Option<Bytes>, is_all_sent: bool },
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = match &self.source {
            SyncSource::Snapshot { awaited_commit, .. } => format!("snapshot, waits for {awaited_commit:?}"),
            SyncSource::JournalRange { first_packet, is_all_sent } => {
                format!("journal range, waits {}, over {is_all_sent}", first_packet.is_some())
            }
        };
        f.debug_struct("Backlog").field("source", &source).field("cost", &self.memory_bytes).finish_non_exhaustive()
    }
}

impl Backlog {
    fn new(source: SyncSource, memory_bytes_max: usize) -> Backlog {
        Backlog { source, diff: None, packets: Vec::new(), memory_bytes: 0, through_new_leader: None, memory_bytes_max }
    }

    /// How many packets wait, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.packets.len(), self.memory_bytes - PACKET_OVERHEAD_BYTES * self.packets.len())
    }

    /// Adds a packet at the end. False if there is no space: then all packets behind NEWLEADER are dropped.
    pub(super) fn push(&mut self, bytes: Bytes) -> bool {
        self.memory_bytes += bytes.len() + PACKET_OVERHEAD_BYTES;
        if bytes.starts_with(&PacketKind::NewLeader.code().to_be_bytes()) {
            self.through_new_leader = Some((self.packets.len() + 1, self.memory_bytes));
        }
        self.packets.push(bytes);
        let Some((count, memory_bytes)) = self
            .through_new_leader
            .filter(|(_, memory_bytes)| self.memory_bytes - memory_bytes > self.memory_bytes_max)
        else {
            return true;
        };
        self.packets.truncate(count);
        self.memory_bytes = memory_bytes;
        false
    }
}

impl Learners {
    /// Queues a snapshot that contains everything up to `through`: `first_packet`, then `stream`, which is encoded
    /// as fast as the learner reads. Later packets wait behind it. `committed` is the last commit.
    pub fn feed_snapshot<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        (through, committed): (Zxid, Zxid),
        first_packet: Bytes,
        stream: impl Iterator<Item = Bytes> + Send + 'static,
        out: &mut Vec<E>,
    ) {
        let stream = Box::new(std::iter::once(first_packet).chain(stream));
        self.start_backlog(link, SyncSource::Snapshot { awaited_commit: Some(through), stream });
        if through <= committed {
            self.send_next_chunks(link, out);
        }
    }

    /// Queues a range of the journal, which the caller proves and reads: `first_packet`, then what the caller
    /// reads. Later packets wait behind it.
    pub fn await_range(&mut self, link: LinkId, first_packet: Bytes) {
        self.start_backlog(link, SyncSource::JournalRange { first_packet: Some(first_packet), is_all_sent: false });
    }

    /// Queues committed transactions, behind the range if there is one. Each of the `chunks` has whole packets, and is
    /// encoded when the learner has taken the one before. Later packets wait behind them.
    pub fn feed_diff<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        chunks: impl Iterator<Item = Bytes> + Send + 'static,
        out: &mut Vec<E>,
    ) {
        if self.links.get(&link).is_some_and(|learner| learner.backlog.is_none()) {
            // Nothing precedes the DIFF, so use an empty range as the source.
            self.start_backlog(link, SyncSource::JournalRange { first_packet: None, is_all_sent: true });
        }
        if let Some(backlog) = self.links.get_mut(&link).and_then(|learner| learner.backlog.as_mut()) {
            backlog.diff = Some(Box::new(chunks));
        }
        self.send_next_chunks(link, out);
    }

    fn start_backlog(&mut self, link: LinkId, source: SyncSource) {
        let Some(learner) = self.links.get_mut(&link) else { return };
        assert!(learner.backlog.is_none(), "a learner is synchronized once");
        learner.backlog = Some(Backlog::new(source, self.limits.backlog_bytes_max));
        learner.is_catching_up = true;
    }

    /// Whether this learner completed a synchronization on its previous link, but did not catch up with the writes made
    /// meanwhile. Another snapshot would leave it just as far behind.
    pub fn resumes(&self, link: LinkId) -> bool {
        self.links.get(&link).is_some_and(|learner| self.resuming.contains_key(&learner.server))
    }

    /// Whether the journal must be kept, because a learner may soon resume its synchronization from it.
    pub fn need_journal(&self) -> bool {
        !self.resuming.is_empty() || self.links.values().any(|it| it.is_catching_up && !it.role.is_unlisted())
    }

    /// Drops the learners that use too much memory:
    ///
    /// - Those with more than `queue_bytes_max` queued for their link.
    /// - Those beyond the first `old_trees_max` whose snapshot transfer was shortened. Such a transfer has seen many
    ///   writes, so its copy-on-write snapshot may by now be a whole second tree. Voters are kept first, then the
    ///   oldest links.
    pub fn drop_costly(&mut self, queue_bytes_max: usize, old_trees_max: usize, out: &mut Vec<MasterEffect>) {
        let queued_bytes = |learner: &LearnerLink| learner.send_queue.as_ref().map_or(0, |queue| queue.cost());
        // All followers' queues share the same PROPOSAL buffers, and all observers' queues the same INFORM buffers. So
        // the memory in use is the longest follower queue plus the longest observer queue. Observers get what the
        // followers leave, but at least a quarter of the limit.
        let follower_queue_bytes =
            self.links.values().filter(|it| !it.role.observes()).map(queued_bytes).max().unwrap_or(0);
        let observer_bytes_max = queue_bytes_max.saturating_sub(follower_queue_bytes).max(queue_bytes_max / 4);
        let overflows = |learner: &LearnerLink| {
            queued_bytes(learner) > queue_bytes_max && mark("a link's queue fits the memory")
                || learner.role.observes()
                    && (observer_bytes_max + 1..=queue_bytes_max).contains(&queued_bytes(learner))
                    && mark("observers get the memory that followers leave")
        };
        for link in self.links_where(overflows) {
            self.drop_for_fault(link, LearnerFault::BacklogFull, out);
        }
        let keeps_old_tree = |learner: &LearnerLink| {
            learner.has_backlog_overflowed
                && matches!(learner.backlog, Some(Backlog { source: SyncSource::Snapshot { .. }, .. }))
        };
        let with_old_trees = self.iter().filter(|(_, learner)| keeps_old_tree(learner));
        let ranked = BTreeSet::from_iter(with_old_trees.map(|(link, learner)| (!learner.role.votes(), link)));
        for (_, link) in ranked.into_iter().skip(old_trees_max).filter(|_| mark("old trees fit the memory")) {
            self.drop_for_fault(link, LearnerFault::TooManySlowSnapshots, out);
        }
    }

    /// The learner has acknowledged NEWLEADER. Returns whether its link stays open.
    pub(crate) fn on_new_leader_ack<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) -> bool {
        let Some(learner) = self.links.get_mut(&link) else { return false };
        learner.stage = LinkStage::Acked;
        self.are_notices_new = true;
        if learner.has_backlog_overflowed {
            tracing::info!(
                server = %learner.server,
                "a learner fell behind during its synchronization, and connects again for the rest"
            );
            self.remove(link);
            out.push(MasterEffect::Close { link }.into());
        }
        self.has(link)
    }

    /// Sends all queued data, so that the next ping or the closing of a link cannot overtake it.
    pub fn flush<E: From<MasterEffect>>(&mut self, out: &mut Vec<E>) {
        for (link, learner) in &mut self.links {
            learner.send_queue.iter_mut().for_each(|queue| queue.flush(effects_of(*link, out)));
        }
    }

    /// The range is verified to be complete on disk. Starts sending it.
    pub fn on_range_proven<E: From<MasterEffect>>(&mut self, link: LinkId, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let Some(learner) = self.links.get_mut(&link) else { return };
        if let Some(Backlog { source: SyncSource::JournalRange { first_packet, .. }, .. }) = &mut learner.backlog
            && let Some(first_packet) = first_packet.take()
        {
            learner.last_seen = now; // The learner had nothing to answer until now.
            out.push(MasterEffect::Send { link, bytes: first_packet }.into());
            out.push(MasterEffect::ReadOn { link }.into());
        }
    }

    /// The range cannot be sent, and none of it has left. Drops the backlog, so that the synchronization can start
    /// again.
    pub fn on_range_refused(&mut self, link: LinkId, now: Instant) {
        let now = self.clock.advance(now);
        if let Some(learner) = self.links.get_mut(&link) {
            (learner.backlog, learner.has_backlog_overflowed) = (None, false);
            learner.stage = LinkStage::Promised;
            learner.last_seen = now;
        }
    }

    /// Sends the next piece of the range.
    pub fn feed_range<E: From<MasterEffect>>(
        &mut self,
        link: LinkId,
        bytes: Bytes,
        is_last: bool,
        now: Instant,
        out: &mut Vec<E>,
    ) {
        let now = self.clock.advance(now);
        let Some(learner) = self.links.get_mut(&link) else { return };
        if let Some(Backlog { source: SyncSource::JournalRange { is_all_sent, .. }, .. }) = &mut learner.backlog {
            *is_all_sent = is_last;
            learner.last_seen = now;
            out.push(MasterEffect::Send { link, bytes }.into());
            out.push(MasterEffect::TellDrained { link }.into());
        }
    }

    /// Starts the snapshots whose contents are now committed.
    pub(crate) fn start_committed_snapshots<E: From<MasterEffect>>(&mut self, committed: Zxid, out: &mut Vec<E>) {
        let is_due = |backlog: &Backlog| match &backlog.source {
            SyncSource::Snapshot { awaited_commit, .. } => awaited_commit.is_some_and(|through| through <= committed),
            SyncSource::JournalRange { .. } => false,
        };
        for link in self.links_where(|learner| learner.backlog.as_ref().is_some_and(is_due)) {
            self.send_next_chunks(link, out);
        }
    }

    /// The operating system has taken everything that was queued for this learner.
    pub fn on_drained<E: From<MasterEffect>>(&mut self, link: LinkId, now: Instant, out: &mut Vec<E>) {
        let now = self.clock.advance(now);
        let Some(learner) = self.links.get_mut(&link) else { return };
        // Only a learner that already serves clients has a send queue.
        if let Some(queue) = &mut learner.send_queue {
            queue.on_drained(effects_of(link, out));
        } else if learner.backlog.is_some() {
            learner.last_seen = now;
            self.send_next_chunks(link, out);
        }
    }

    /// Sends the next part of the backlog. The order is: the snapshot or range, the DIFF from memory, and then all
    /// waiting packets.
    fn send_next_chunks<E: From<MasterEffect>>(&mut self, link: LinkId, out: &mut Vec<E>) {
        let Some(learner) = self.links.get_mut(&link) else { return };
        let Some(backlog) = &mut learner.backlog else { return };
        let is_all_sent = match &mut backlog.source {
            SyncSource::Snapshot { awaited_commit, stream } => {
                *awaited_commit = None;
                let effect_count = out.len();
                let chunks = stream.by_ref().take(CHUNKS_AT_ONCE);
                out.extend(chunks.map(|bytes| E::from(MasterEffect::Send { link, bytes })));
                if out.len() > effect_count {
                    out.push(MasterEffect::TellDrained { link }.into());
                }
                out.len() == effect_count
            }
            SyncSource::JournalRange { is_all_sent: true, .. } => true,
            SyncSource::JournalRange { first_packet, .. } => {
                if first_packet.is_none() {
                    out.push(MasterEffect::ReadOn { link }.into());
                }
                false
            }
        };
        if is_all_sent
            && let Some(bytes) = backlog.diff.as_mut().and_then(Iterator::next)
            && mark("a long DIFF precedes NEWLEADER")
        {
            out.push(MasterEffect::Send { link, bytes }.into());
            out.push(MasterEffect::TellDrained { link }.into());
        } else if is_all_sent && let Some(backlog) = learner.backlog.take() {
            out.extend(backlog.packets.into_iter().map(|bytes| E::from(MasterEffect::Send { link, bytes })));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::journal::Durable;
    use ringkeeper_wire::codec::peer::Packet;

    use super::*;
    use crate::leader::tests::{join, only_voter};
    use crate::{Leader, LeaderEffect};

    const OBSERVER: LinkId = LinkId(2);

    /// An established leader that is the only voter, with an observer that is to be synchronized.
    fn leader() -> Leader {
        let mut leader = only_voter(&[2]);
        join(&mut leader, 2, PacketKind::ObserverInfo);
        leader
    }

    fn sent(out: &mut Vec<LeaderEffect>) -> Vec<Vec<u8>> {
        let bytes = |effect| match effect {
            LeaderEffect::Learner(MasterEffect::Send { link: OBSERVER, bytes }) => Some(bytes.to_vec()),
            _ => None,
        };
        out.drain(..).filter_map(bytes).collect()
    }

    /// A snapshot of five chunks, which shows everything up to `through`.
    fn feed(leader: &mut Leader, through: Zxid, out: &mut Vec<LeaderEffect>) {
        let committed = leader.last_committed();
        let first_packet = Bytes::from_static(b"snap");
        let chunks = (0..5u8).map(|number| Bytes::from(vec![number]));
        leader.learners_mut().feed_snapshot(OBSERVER, (through, committed), first_packet, chunks, out);
    }

    /// Lets time pass, in milliseconds, without a pause of the leader's own.
    fn pass(leader: &mut Leader, from: u64, to: u64, out: &mut Vec<LeaderEffect>) {
        (from..=to).step_by(100).for_each(|ms| leader.on_tick(Instant(ms * 1_000), out));
    }

    #[test]
    fn a_snapshot_leaves_as_fast_as_it_is_taken_and_nothing_overtakes_it() {
        let (mut leader, mut out) = (leader(), Vec::new());
        let zxid = Zxid(1 << 32 | 1);
        leader.propose([(zxid, Bytes::from_static(b"record"))], &mut out);
        feed(&mut leader, zxid, &mut out);
        leader.follow(OBSERVER, zxid, zxid, "version=0", &mut out);
        assert!(sent(&mut out).is_empty(), "it shows what is not committed");
        leader.learners_mut().on_drained(LinkId(9), Instant(0), &mut out);
        leader.on_own_durable(&Durable::of(zxid), &mut out);
        assert_eq!(sent(&mut out), [b"snap".to_vec(), vec![0]]);
        // The observer is slow but keeps reading: it is not dropped as silent, and no ping comes between the chunks.
        let second = Zxid(1 << 32 | 2);
        leader.propose([(second, Bytes::from_static(b"another"))], &mut out);
        leader.on_own_durable(&Durable::of(second), &mut out);
        for (turn, chunk) in [(1, [1, 2]), (2, [3, 4])] {
            leader.on_tick(Instant(turn * 1_400_000), &mut out);
            leader.learners_mut().on_drained(OBSERVER, Instant(turn * 1_400_000), &mut out);
            assert_eq!(sent(&mut out), chunk.map(|number| vec![number]));
        }
        leader.learners_mut().on_drained(OBSERVER, Instant(2_800_000), &mut out);
        let last = sent(&mut out);
        assert_eq!(last.len(), 2, "NEWLEADER and the INFORM of what was written meanwhile");
        assert_eq!(last[0][..4], (PacketKind::NewLeader.code()).to_be_bytes());
        assert_eq!(last[1][..4], (PacketKind::Inform.code()).to_be_bytes());
        leader.learners_mut().on_drained(OBSERVER, Instant(2_800_000), &mut out);
        assert!(out.is_empty(), "{out:?}");
        // Everything is sent, so from now on the observer is dropped if it stays silent.
        pass(&mut leader, 2_800, 4_400, &mut out);
        assert!(
            out.iter().any(|effect| matches!(effect, LeaderEffect::Learner(MasterEffect::Close { link: OBSERVER }))),
            "{out:?}"
        );
    }

    #[test]
    fn a_learner_that_takes_nothing_of_its_snapshot_is_dropped() {
        let (mut leader, mut out) = (leader(), Vec::new());
        feed(&mut leader, Zxid::ZERO, &mut out);
        leader.follow(OBSERVER, Zxid::ZERO, Zxid::ZERO, "version=0", &mut out);
        pass(&mut leader, 0, 1_600, &mut out);
        assert!(!leader.learners().has(OBSERVER));
    }

    #[test]
    fn what_waits_behind_a_snapshot_is_bounded() {
        let (mut leader, mut out) = (leader(), Vec::new());
        feed(&mut leader, Zxid::ZERO, &mut out);
        leader.learners_mut().links.get_mut(&OBSERVER).unwrap().backlog.as_mut().unwrap().memory_bytes_max = 1000;
        leader.follow(OBSERVER, Zxid::ZERO, Zxid::ZERO, "version=0", &mut out);
        for (bytes, waiting) in [(800, 2), (100, 1)] {
            leader.learners_mut().feed(OBSERVER, Bytes::from(vec![0; bytes]), &mut out);
            assert_eq!(leader.learners().links[&OBSERVER].backlog.as_ref().unwrap().size().0, waiting);
        }
        (0..3).for_each(|_| leader.learners_mut().on_drained(OBSERVER, Instant(0), &mut out));
        assert_eq!(kinds(&[sent(&mut out).pop().unwrap()]), [PacketKind::NewLeader.code()]);
        leader.on_bytes(OBSERVER, &Packet::bare(PacketKind::Ack, Zxid(1 << 32)).to_bytes(), Instant(0), &mut out);
        assert!(sent(&mut out).is_empty() && !leader.learners().has(OBSERVER), "it must not serve with a gap");
    }

    fn kinds(bytes: &[Vec<u8>]) -> Vec<i32> {
        bytes.iter().map(|bytes| i32::from_be_bytes(*bytes.first_chunk().unwrap())).collect()
    }

    /// The range of a learner that has just promised, with one write behind it.
    fn awaiting_range(leader: &mut Leader, out: &mut Vec<LeaderEffect>) {
        leader.learners_mut().await_range(OBSERVER, Packet::bare(PacketKind::Diff, Zxid(1 << 32)).to_bytes());
        leader.learners_mut().feed(OBSERVER, Packet::bare(PacketKind::Commit, Zxid(9)).to_bytes(), out);
        leader.follow(OBSERVER, Zxid::ZERO, Zxid::ZERO, "version=0", out);
    }

    #[test]
    fn nothing_of_a_range_leaves_before_it_is_proven_and_nothing_overtakes_it() {
        let (mut leader, mut out) = (leader(), Vec::new());
        awaiting_range(&mut leader, &mut out);
        leader.learners_mut().on_drained(OBSERVER, Instant(0), &mut out);
        let zxid = Zxid(1 << 32 | 1);
        leader.propose([(zxid, Bytes::from_static(b"record"))], &mut out);
        leader.on_own_durable(&Durable::of(zxid), &mut out);
        assert!(sent(&mut out).is_empty());
        leader.learners_mut().on_range_proven(OBSERVER, Instant(0), &mut out);
        assert!(matches!(out.last(), Some(LeaderEffect::Learner(MasterEffect::ReadOn { link: OBSERVER }))));
        assert_eq!(kinds(&sent(&mut out)), [PacketKind::Diff.code()]);
        // The range is read as fast as the socket drains; all other packets wait.
        for turn in 1..=3 {
            let now = Instant(turn * 1_400_000);
            leader.on_tick(now, &mut out);
            leader.learners_mut().feed_range(OBSERVER, Bytes::from(vec![7; 4]), turn == 3, now, &mut out);
            assert!(matches!(out.last(), Some(LeaderEffect::Learner(MasterEffect::TellDrained { link: OBSERVER }))));
            assert_eq!(sent(&mut out), [vec![7; 4]]);
            leader.learners_mut().on_drained(OBSERVER, now, &mut out);
            let wants_more = matches!(out[..], [LeaderEffect::Learner(MasterEffect::ReadOn { .. })]);
            assert_eq!(wants_more, turn < 3, "{out:?}");
        }
        let due = [PacketKind::Commit, PacketKind::NewLeader, PacketKind::Inform].map(PacketKind::code);
        assert_eq!(kinds(&sent(&mut out)), due);
        leader.learners_mut().on_range_proven(OBSERVER, Instant(0), &mut out);
        leader.learners_mut().feed_range(OBSERVER, Bytes::new(), true, Instant(0), &mut out);
        assert!(out.is_empty(), "{out:?}");
    }

    #[test]
    fn in_the_place_of_a_range_that_cannot_be_read_comes_a_snapshot() {
        let (mut leader, mut out) = (leader(), Vec::new());
        awaiting_range(&mut leader, &mut out);
        leader.learners_mut().on_range_refused(OBSERVER, Instant(0));
        feed(&mut leader, Zxid::ZERO, &mut out);
        leader.follow(OBSERVER, Zxid::ZERO, Zxid::ZERO, "version=0", &mut out);
        assert_eq!(sent(&mut out)[0], b"snap".to_vec());
        for _ in 0..3 {
            leader.learners_mut().on_drained(OBSERVER, Instant(0), &mut out);
        }
        let last = sent(&mut out).pop().unwrap();
        assert_eq!(kinds(&[last]), [PacketKind::NewLeader.code()], "and nothing of what waited behind the range");
    }

    #[test]
    fn a_range_that_is_never_proven_costs_the_link() {
        let (mut leader, mut out) = (leader(), Vec::new());
        awaiting_range(&mut leader, &mut out);
        pass(&mut leader, 0, 1_600, &mut out);
        assert!(!leader.learners().has(OBSERVER));
    }
}
