//! Answers to four-letter words on their way to callers who may never read them.
//!
//! A text is in memory once, however many have asked for it. A long one is handed out piece by piece, to a few readers at a time.
//! All of it counts as memory of clients, and is the first to go when that is used up.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_wire::base::{ConnId, Now, limits};

use super::{Effects, Shard, mark_dirty};

/// An answer up to this size never waits.
const LITTLE_BYTES: usize = 4096;
/// The kernel's memory for a reader's socket: twice what the driver asks for.
const SOCKET_BYTES: usize = 2 * limits::ANSWER_PIECE_BYTES;
const READERS_MAX: usize = 256;
/// How long a reader may take nothing while others wait for its place, in milliseconds.
const CROWDED_MS: u64 = 500;

type Text = Arc<String>;

#[derive(Debug, Default)]
pub(super) struct Answers {
    /// Those that somebody waits for or reads, the newest last.
    texts: Vec<Text>,
    /// Callers who wait for an answer of one piece, and for a longer one. The newest go first, lest a flood keep them waiting.
    short: Vec<(ConnId, Text)>,
    long: Vec<(ConnId, Text)>,
    /// With the bytes that each has been given.
    readers: BTreeMap<ConnId, (Text, usize)>,
    /// Bytes of first pieces since the last tick.
    begun_bytes: usize,
}

impl Answers {
    /// Without the pieces, which are their connections' output.
    pub fn memory(&self) -> usize {
        self.lengths().sum::<usize>() + self.readers.len() * SOCKET_BYTES
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.texts.iter().map(|text| text.len())
    }

    fn bytes_beside_longest(&self) -> usize {
        self.lengths().sum::<usize>() - self.lengths().max().unwrap_or(0)
    }

    pub fn forget(&mut self, conn: ConnId) {
        self.readers.remove(&conn);
    }

    fn drop_unwanted(&mut self) {
        self.texts.retain(|text| Arc::strong_count(text) > 1);
    }
}

impl Shard {
    /// Sends `text` to these connections, and closes them.
    pub(super) fn answer_words(&mut self, callers: &[ConnId], text: String, now: Now, out: &mut Effects) {
        let text = Arc::new(text);
        if text.len() <= LITTLE_BYTES {
            return callers.iter().for_each(|conn| self.give_piece(*conn, &text, 0, now, out));
        }
        self.inquiries.answers.drop_unwanted();
        while self.inquiries.answers.bytes_beside_longest() + text.len() > self.answer_bytes_max() {
            if !self.drop_answer(now, out) {
                break;
            }
        }
        let answers = &mut self.inquiries.answers;
        let queue = if text.len() <= limits::ANSWER_PIECE_BYTES { &mut answers.short } else { &mut answers.long };
        queue.extend(callers.iter().map(|conn| (*conn, text.clone())));
        answers.texts.push(text);
        self.begin_answers(now, out);
    }

    /// What texts may take beside the longest, and what readers may.
    fn answer_bytes_max(&self) -> usize {
        self.allowance.memory_bytes / 8
    }

    fn begin_answers(&mut self, now: Now, out: &mut Effects) {
        let readers_max = (self.answer_bytes_max() / (SOCKET_BYTES + limits::ANSWER_PIECE_BYTES)).clamp(1, READERS_MAX);
        while self.inquiries.answers.begun_bytes < limits::TURN_SENT_BYTES {
            let Answers { short, long, readers, begun_bytes, .. } = &mut self.inquiries.answers;
            let Some((conn, text)) = short.pop().or_else(|| long.pop_if(|_| readers.len() < readers_max)) else {
                break;
            };
            *begun_bytes += text.len().min(limits::ANSWER_PIECE_BYTES);
            self.give_piece(conn, &text, 0, now, out);
        }
        self.inquiries.answers.drop_unwanted();
        self.inquiries.weigh();
    }

    /// A caller's output has been sent.
    pub(super) fn give_next_piece(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        if let Some((text, given)) = self.inquiries.answers.readers.remove(&conn) {
            self.give_piece(conn, &text, given, now, out);
        }
    }

    fn give_piece(&mut self, conn: ConnId, text: &Text, from: usize, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        let to = text.len().min(from + limits::ANSWER_PIECE_BYTES);
        c.output.extend_from_slice(&text.as_bytes()[from..to]);
        c.active = now.mono;
        mark_dirty(c, out);
        if to == text.len() {
            return self.close(conn, false, out);
        }
        self.conns.weigh(conn);
        self.inquiries.answers.readers.insert(conn, (text.clone(), to));
    }

    /// Whether more of an answer follows this connection's output. The kernel should not take much of it either.
    #[doc(hidden)]
    pub fn reads_long_answer(&self, conn: ConnId) -> bool {
        self.inquiries.answers.readers.contains_key(&conn)
    }

    /// Resets those who do not read, and gives their places to others.
    pub(super) fn tick_answers(&mut self, now: Now, out: &mut Effects) {
        let Answers { short, long, readers, begun_bytes, .. } = &mut self.inquiries.answers;
        *begun_bytes = 0;
        for queue in [short, &mut *long] {
            queue.retain(|(conn, _)| self.conns.get(*conn).is_some());
        }
        let patience_ms = if long.is_empty() { limits::LINGER_MS } else { CROWDED_MS };
        let is_stuck =
            |conn: &ConnId| self.conns.get(*conn).is_some_and(|c| now.mono.millis_since(c.active) >= patience_ms);
        let stuck: Vec<ConnId> = readers.keys().copied().filter(is_stuck).collect();
        for conn in stuck {
            self.fault(conn, "it does not read the answer to its four-letter word", true, now, out);
        }
        self.begin_answers(now, out);
    }

    /// Resets all who wait for the longest text or read it. False if there is none.
    pub(super) fn drop_answer(&mut self, now: Now, out: &mut Effects) -> bool {
        let Answers { texts, short, long, readers, .. } = &mut self.inquiries.answers;
        let Some(longest) = (0..texts.len()).rev().max_by_key(|at| texts[*at].len()) else { return false };
        let text = texts.remove(longest);
        let is_its = |other: &Text| Arc::ptr_eq(other, &text);
        let mut callers: Vec<ConnId> = readers.iter().filter(|(_, it)| is_its(&it.0)).map(|(conn, _)| *conn).collect();
        for queue in [short, long] {
            callers.extend(queue.extract_if(.., |(_, other)| is_its(other)).map(|(conn, _)| conn));
        }
        self.reset_callers(&callers, now, out);
        true
    }

    pub(super) fn reset_callers(&mut self, callers: &[ConnId], now: Now, out: &mut Effects) {
        for conn in callers {
            self.metrics.meet(Limit::ClientMemory);
            self.fault(
                *conn,
                "the answer to its word takes too much memory (ringkeeper.clientMemoryMb)",
                true,
                now,
                out,
            );
        }
        self.inquiries.weigh();
    }
}
