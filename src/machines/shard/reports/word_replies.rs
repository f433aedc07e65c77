//! Sends the replies to four-letter words with bounded memory, even if the callers never read them.
//!
//! All callers of one reply share its text. A long text is sent in pieces, to a limited number of callers at a time
//! (the *readers*). The texts count as client memory. At the memory limit they are dropped before any session's
//! connection.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_wire::base::{ConnId, Now, limits};

use crate::shard::handlers::WordHandler;
use crate::shard::{Effects, Shard, schedule_send};

/// A reply up to this size is never queued.
const SMALL_REPLY_BYTES: usize = 4096;
/// The kernel's memory for a reader's socket. The send buffer is set to one piece, and Linux doubles that value.
const SOCKET_BYTES: usize = 2 * limits::ANSWER_PIECE_BYTES;
const READERS_MAX: usize = 256;
/// How long a reader may stall while other callers are waiting, in milliseconds.
const CONTENDED_TIMEOUT_MS: u64 = 500;

/// Limits how many replies start between two ticks, by the total size of their first pieces.
const STARTED_BYTES_PER_TICK_MAX: usize = 4 << 20;

type Text = Arc<Bytes>;

#[derive(Debug, Default)]
pub(crate) struct WordReplies {
    /// The texts that a caller waits for or reads, the newest last.
    texts: Vec<Text>,
    /// Callers who wait for a reply of one piece (`short_queue`) or of several (`long_queue`). The newest go first, so
    /// that a new caller does not wait behind a flood.
    short_queue: Vec<(ConnId, Text)>,
    long_queue: Vec<(ConnId, Text)>,
    /// Callers in the middle of a long reply, with the number of bytes that each has been given.
    readers: BTreeMap<ConnId, (Text, usize)>,
    /// Bytes of first pieces since the last tick.
    started_bytes: usize,
}

impl WordReplies {
    /// The memory in bytes, without the pieces: those count as their connections' output.
    pub(crate) fn memory(&self) -> usize {
        self.lengths().sum::<usize>() + self.readers.len() * SOCKET_BYTES
    }

    fn lengths(&self) -> impl Iterator<Item = usize> {
        self.texts.iter().map(|text| text.len())
    }

    fn bytes_without_longest(&self) -> usize {
        self.lengths().sum::<usize>() - self.lengths().max().unwrap_or(0)
    }

    pub(crate) fn forget(&mut self, conn: ConnId) {
        self.readers.remove(&conn);
    }

    fn drop_unreferenced_texts(&mut self) {
        self.texts.retain(|text| Arc::strong_count(text) > 1);
    }
}

impl WordHandler<'_> {
    /// Sends `text` to these connections, and closes them.
    pub(crate) fn reply_to_words(&mut self, callers: &[ConnId], text: impl Into<Bytes>, now: Now, out: &mut Effects) {
        self.counters.stats.sent += callers.len() as u64;
        let text = Text::new(text.into());
        if text.len() <= SMALL_REPLY_BYTES {
            return callers.iter().for_each(|conn| self.send_piece(*conn, &text, 0, now, out));
        }
        self.clients.word_requests.replies.drop_unreferenced_texts();
        // Make space by dropping older replies. The longest is not counted, so that one huge reply can still be sent
        // while others come and go.
        while self.clients.word_requests.replies.bytes_without_longest() + text.len() > self.word_reply_bytes_max() {
            if !self.drop_longest_word_reply(now, out) {
                break;
            }
        }
        let replies = &mut self.clients.word_requests.replies;
        let queue =
            if text.len() <= limits::ANSWER_PIECE_BYTES { &mut replies.short_queue } else { &mut replies.long_queue };
        queue.extend(callers.iter().map(|conn| (*conn, text.clone())));
        replies.texts.push(text);
        self.begin_word_replies(now, out);
    }

    /// An eighth of the client memory. This limit applies twice: once to the stored texts, not counting the longest,
    /// and once to the readers' buffers.
    fn word_reply_bytes_max(&self) -> usize {
        self.clients.allowance.memory_bytes / 8
    }

    /// Sends the first piece to as many waiting callers as the limits allow, short replies first.
    fn begin_word_replies(&mut self, now: Now, out: &mut Effects) {
        let readers_max =
            (self.word_reply_bytes_max() / (SOCKET_BYTES + limits::ANSWER_PIECE_BYTES)).clamp(1, READERS_MAX);
        while self.clients.word_requests.replies.started_bytes < STARTED_BYTES_PER_TICK_MAX {
            let WordReplies { short_queue, long_queue, readers, started_bytes, .. } =
                &mut self.clients.word_requests.replies;
            let Some((conn, text)) = short_queue.pop().or_else(|| long_queue.pop_if(|_| readers.len() < readers_max))
            else {
                break;
            };
            *started_bytes += text.len().min(limits::ANSWER_PIECE_BYTES);
            self.send_piece(conn, &text, 0, now, out);
        }
        self.clients.word_requests.replies.drop_unreferenced_texts();
        self.clients.word_requests.recount_memory();
    }

    /// Gives a caller its next piece, now that its output has been sent.
    pub(crate) fn send_next_piece(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        if let Some((text, sent_bytes)) = self.clients.word_requests.replies.readers.remove(&conn) {
            self.send_piece(conn, &text, sent_bytes, now, out);
        }
    }

    fn send_piece(&mut self, conn: ConnId, text: &Text, from: usize, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let to = text.len().min(from + limits::ANSWER_PIECE_BYTES);
        c.output.extend_from_slice(&text[from..to]);
        c.last_active = now.mono;
        schedule_send(c, out);
        if to == text.len() {
            return self.clients.close(conn, out);
        }
        self.clients.conns.recount_memory(conn);
        self.clients.word_requests.replies.readers.insert(conn, (text.clone(), to));
    }

    /// Resets the readers that have stalled, and starts the replies of waiting callers.
    pub(crate) fn tick_word_replies(&mut self, now: Now, out: &mut Effects) {
        let WordReplies { short_queue, long_queue, readers, started_bytes, .. } =
            &mut self.clients.word_requests.replies;
        *started_bytes = 0;
        for queue in [short_queue, &mut *long_queue] {
            queue.retain(|(conn, _)| self.clients.conns.get(*conn).is_some());
        }
        let timeout_ms = if long_queue.is_empty() { limits::LINGER_MS } else { CONTENDED_TIMEOUT_MS };
        let is_stuck = |conn: &ConnId| {
            self.clients.conns.get(*conn).is_some_and(|c| now.mono.millis_since(c.last_active) >= timeout_ms)
        };
        let stuck: Vec<ConnId> = readers.keys().copied().filter(is_stuck).collect();
        for conn in stuck {
            self.clients.abort_for_fault(conn, "the client does not read the answer to its four-letter word", now, out);
        }
        self.begin_word_replies(now, out);
    }

    /// Resets all callers that wait for the longest text or read it. False if there is no text.
    pub(crate) fn drop_longest_word_reply(&mut self, now: Now, out: &mut Effects) -> bool {
        let WordReplies { texts, short_queue, long_queue, readers, .. } = &mut self.clients.word_requests.replies;
        let Some(longest) = (0..texts.len()).rev().max_by_key(|at| texts[*at].len()) else { return false };
        let text = texts.remove(longest);
        let is_same_text = |other: &Text| Arc::ptr_eq(other, &text);
        let mut callers: Vec<ConnId> =
            readers.iter().filter(|(_, it)| is_same_text(&it.0)).map(|(conn, _)| *conn).collect();
        for queue in [short_queue, long_queue] {
            callers.extend(queue.extract_if(.., |(_, other)| is_same_text(other)).map(|(conn, _)| conn));
        }
        self.reset_callers(&callers, now, out);
        true
    }

    fn reset_callers(&mut self, callers: &[ConnId], now: Now, out: &mut Effects) {
        for conn in callers {
            self.counters.metrics.meet(Limit::ClientMemory);
            self.clients.abort_for_fault(
                *conn,
                "the answer to its four-letter word takes too much memory (ringkeeper.clientMemoryMb)",
                now,
                out,
            );
        }
        self.clients.word_requests.recount_memory();
    }
}

impl Shard {
    /// Whether more pieces of a reply follow this connection's output. If so, the driver should keep the socket's send
    /// buffer small.
    pub fn reads_long_answer(&self, conn: ConnId) -> bool {
        self.clients.word_requests.replies.readers.contains_key(&conn)
    }
}
