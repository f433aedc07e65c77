//! Queues the changes and answers of proposals until they are committed and can be sent to the shards.

use std::collections::VecDeque;
use std::sync::Arc;

use ringkeeper_state::mail::{Answer, AuditedWrite, Changes, Entry};
use ringkeeper_wire::base::Zxid;

/// The entries that the shards have not received yet.
#[derive(Default)]
pub(crate) struct ReleaseQueue {
    /// In zxid order. An answer without a transaction repeats an earlier zxid. An entry leaves when its zxid is
    /// committed.
    entries: VecDeque<Entry>,
    /// An entry's position is this count plus its index, and is stable while this server leads.
    released_count: u64,
    /// The answers to `sync` that also wait until a quorum confirms that this server still leads. These are valid
    /// indexes into `entries`, in ascending order. Empty on a learner.
    unconfirmed: VecDeque<usize>,
    /// The answers to overtaken `sync` requests (`member/clients/grace_period.rs`), in zxid order. Each has the zxid of
    /// the write that overtook its `sync`.
    overtaken_syncs: VecDeque<(Zxid, Answer)>,
    /// Records for the audit log, each with the zxid of its entry, in zxid order.
    audit_records: VecDeque<(Zxid, AuditedWrite)>,
}

impl ReleaseQueue {
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry) {
        self.entries.push_back(entry);
    }

    /// Queues an answer that also waits for [`ReleaseQueue::confirm`]. Everything behind it waits with it.
    pub(crate) fn push_unconfirmed(&mut self, entry: Entry) {
        self.unconfirmed.push_back(self.entries.len());
        self.push(entry);
    }

    /// Queues a learner's answer behind the entries of `zxid`, and before all later ones.
    pub(crate) fn answer_after(&mut self, zxid: Zxid, answer: Answer) {
        debug_assert!(self.unconfirmed.is_empty(), "a learner confirms nothing");
        let at = self.entries.partition_point(|entry| entry.zxid <= zxid);
        self.entries.insert(at, Entry { zxid, changes: Changes::new(), answer: Some(answer) });
    }

    /// The first transaction above `after`, and at most `through`, whose own entry has an answer.
    pub(crate) fn first_answered_write(&self, after: Zxid, through: Zxid) -> Option<Zxid> {
        let later = self.entries.range(self.entries.partition_point(|entry| entry.zxid <= after)..);
        let mut previous = after;
        let mut is_transaction = |entry: &Entry| std::mem::replace(&mut previous, entry.zxid) != entry.zxid;
        let mut candidates = later.take_while(|entry| entry.zxid <= through);
        candidates.find(|entry| is_transaction(entry) && entry.answer.is_some()).map(|entry| entry.zxid)
    }

    /// The oldest unconfirmed answer may leave.
    pub(crate) fn confirm(&mut self) {
        self.unconfirmed.pop_front();
    }

    /// The entries that may leave when everything up to `committed` is committed.
    pub(crate) fn take(&mut self, committed: Zxid) -> Option<Arc<[Entry]>> {
        debug_assert!(
            self.unconfirmed.back().is_none_or(|index| *index < self.entries.len()),
            "an unconfirmed answer is still queued"
        );
        if self.entries.front()?.zxid > committed {
            return None;
        }
        let first_unconfirmed = self.unconfirmed.front().copied().unwrap_or(usize::MAX);
        let ready_count = self.entries.partition_point(|entry| entry.zxid <= committed).min(first_unconfirmed);
        if ready_count == 0 {
            return None;
        }
        self.unconfirmed.iter_mut().for_each(|position| *position -= ready_count);
        self.released_count += ready_count as u64;
        // `collect` knows the length of a range in advance, so it moves each entry straight into the `Arc`.
        Some((0..ready_count).map(|_| self.entries.pop_front().expect("counted above")).collect())
    }

    /// Keeps a record for the audit log until the entry of `zxid` leaves.
    pub(crate) fn push_audit_record(&mut self, zxid: Zxid, record: AuditedWrite) {
        self.audit_records.push_back((zxid, record));
    }

    /// Takes the oldest audit record, if its zxid is at most `through`.
    pub(crate) fn take_audit_record(&mut self, through: Zxid) -> Option<AuditedWrite> {
        self.audit_records.pop_front_if(|(zxid, _)| *zxid <= through).map(|(_, record)| record)
    }

    /// Inserts an empty entry for `begin`, the first zxid of an epoch, after the entries of earlier epochs.
    pub(crate) fn begin_epoch(&mut self, begin: Zxid) {
        debug_assert!(self.unconfirmed.is_empty(), "nobody has asked the new leader for anything yet");
        let at = self.entries.iter().take_while(|entry| entry.zxid <= begin).count();
        self.entries.insert(at, Entry { zxid: begin, changes: Changes::new(), answer: None });
    }

    /// Queues answers to overtaken `sync` requests. If an answer's write has already been sent to the shards, the
    /// answer will go to the front of the queue.
    pub(crate) fn push_overtaken(&mut self, answers: Vec<(Zxid, Answer)>) {
        self.overtaken_syncs.extend(answers);
    }

    /// Moves the overtaken answers whose writes are committed into `entries`. `released` is the last zxid that was sent
    /// to the shards.
    #[inline]
    pub(crate) fn queue_overtaken_syncs(&mut self, committed: Zxid, released: Zxid) {
        if self.overtaken_syncs.front().is_some_and(|(zxid, _)| *zxid <= committed) {
            let due =
                std::iter::from_fn(|| self.overtaken_syncs.pop_front_if(|(zxid, _)| *zxid <= committed)).collect();
            self.insert_answers(due, released);
        }
    }

    /// Inserts each answer just before the entry of its zxid. The new entry takes the zxid that precedes it.
    #[cold]
    fn insert_answers(&mut self, answers: Vec<(Zxid, Answer)>, mut released: Zxid) {
        debug_assert!(self.unconfirmed.is_empty(), "a learner confirms nothing");
        let (mut answers, mut entries) =
            (answers.into_iter().peekable(), std::mem::take(&mut self.entries).into_iter());
        loop {
            let next = entries.next();
            while let Some((_, answer)) = answers.next_if(|(zxid, _)| next.as_ref().is_none_or(|it| *zxid <= it.zxid)) {
                self.push(Entry { zxid: released, changes: Changes::new(), answer: Some(answer) });
            }
            let Some(next) = next else { return };
            released = next.zxid;
            self.push(next);
        }
    }

    /// Drops all answers, because their clients are gone. The proposals stay: they may still be committed.
    pub(crate) fn forget_answers(&mut self) {
        self.unconfirmed.clear();
        self.overtaken_syncs.clear();
        for entry in &mut self.entries {
            entry.answer = None;
        }
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = &Answer> {
        self.entries.iter().filter_map(|entry| entry.answer.as_ref())
    }

    /// Takes these answers out of their entries.
    pub(crate) fn take_answers(&mut self, mut is_wanted: impl FnMut(Zxid, &Answer) -> bool) -> Vec<Answer> {
        self.entries
            .iter_mut()
            .filter_map(|Entry { zxid, answer, .. }| answer.take_if(|it| is_wanted(*zxid, it)))
            .collect()
    }

    /// Removes and returns the unconfirmed answers. Call when this server stops leading.
    pub(crate) fn take_unconfirmed(&mut self) -> Vec<Answer> {
        self.unconfirmed.drain(..).filter_map(|position| self.entries[position].answer.take()).collect()
    }

    /// Drops the entries after `zxid`, and returns their answers.
    pub(crate) fn truncate_after(&mut self, zxid: Zxid) -> Vec<(Zxid, Answer)> {
        let entries = self.entries.split_off(self.entries.partition_point(|entry| entry.zxid <= zxid));
        self.audit_records.retain(|(of, _)| *of <= zxid);
        let syncs = self.overtaken_syncs.split_off(self.overtaken_syncs.partition_point(|(write, _)| *write <= zxid));
        entries.into_iter().filter_map(|entry| Some((entry.zxid, entry.answer?))).chain(syncs).collect()
    }

    #[inline]
    pub(crate) fn next_position(&self) -> u64 {
        self.released_count + self.entries.len() as u64
    }

    /// Whether the entry at `position` has been sent to the shards.
    #[inline]
    pub(crate) fn is_released(&self, position: u64) -> bool {
        position < self.released_count
    }

    pub(crate) fn drop_answer(&mut self, position: u64) {
        self.entries[(position - self.released_count) as usize]
            .answer
            .take()
            .expect("the request at this place has an answer");
    }

    pub(crate) fn clear(&mut self) {
        *self = ReleaseQueue::default();
    }

    /// Whether the newest entry is not older than the oldest.
    pub(crate) fn is_in_order(&self) -> bool {
        self.entries.front().is_none_or(|oldest| self.entries.back().is_some_and(|newest| oldest.zxid <= newest.zxid))
    }

    /// How many entries carry no answer.
    pub(crate) fn answerless_count(&self) -> usize {
        self.entries.iter().filter(|entry| entry.answer.is_none()).count()
    }
}

#[cfg(test)]
mod tests {
    use ringkeeper_state::mail::AnswerKind;
    use ringkeeper_wire::base::{ConnId, Origin, ShardId};

    use super::*;

    fn entry(zxid: i64) -> Entry {
        let to = Origin { shard: ShardId(0), conn: ConnId { slot: 1, generation: 1 } };
        let answer = Some(Answer { to, kind: AnswerKind::Hangup });
        Entry { zxid: Zxid(zxid), changes: Changes::new(), answer }
    }

    fn taken(waiting: &mut ReleaseQueue, committed: i64) -> Vec<i64> {
        waiting.take(Zxid(committed)).iter().flat_map(|entries| entries.iter()).map(|entry| entry.zxid.0).collect()
    }

    #[test]
    fn an_unconfirmed_answer_holds_up_the_entries_behind_it() {
        let mut waiting = ReleaseQueue::default();
        waiting.push(entry(1));
        waiting.push_unconfirmed(entry(1));
        waiting.push(entry(2));
        waiting.push_unconfirmed(entry(2));
        waiting.push(entry(3));
        assert!(taken(&mut waiting, 0).is_empty());
        assert_eq!(taken(&mut waiting, 3), [1]);
        waiting.confirm();
        assert_eq!(taken(&mut waiting, 3), [1, 2]);
        assert!(taken(&mut waiting, 3).is_empty());
        waiting.confirm();
        assert_eq!(taken(&mut waiting, 2), [2]);
        assert_eq!(taken(&mut waiting, 3), [3]);
        waiting.push_unconfirmed(entry(4));
        waiting.forget_answers();
        assert_eq!((waiting.answerless_count(), taken(&mut waiting, 4)), (1, vec![4]));
    }
}
