//! Zero-copy replies. The shard lends a large value or cached child names to the I/O driver, which sends them without a
//! copy in the output buffer. So only the kernel copies a value that many clients read.
//!
//! A lent reply is kept in `Conn::long_request`, and follows the connection's buffered output. Later replies and events
//! wait until it is sent. The reply to a committed write cannot wait, so in that case the rest of the lent reply is
//! copied into the output buffer.

use std::io::IoSlice;

use ringkeeper_wire::base::{ConnId, Now, limits};

use super::long_reply::LongReply;
use crate::shard::clients::Clients;
use crate::shard::limits::slices::LongRequest;
use crate::shard::{Effects, Shard, schedule_send};

/// The shortest reply that is lent. Lending takes an extra system call, which costs more than copying a shorter reply.
pub(crate) const ZERO_COPY_BYTES_MIN: usize = 32 << 10;

/// The most buffers that Linux accepts in one call (IOV_MAX).
const IOV_MAX: usize = 1024;

/// When a connection closes, the rest of its lent reply is copied so that it can still be sent. These copies count
/// towards no memory limit. So only the first few connections that close in one iteration of the event loop get a copy.
const COPIES_ON_CLOSE_MAX: usize = 8;

impl Shard {
    /// Enables lending for a new connection. The driver must then check [`Shard::is_lending`] whenever the connection
    /// has output.
    pub fn allow_lending(&mut self, conn: ConnId) {
        self.clients.conns.get_mut(conn).into_iter().for_each(|c| c.allows_zero_copy = true);
    }

    #[inline]
    pub fn is_lending(&self, conn: ConnId) -> bool {
        // Withheld output must not be sent, because the session may have expired.
        self.clients.conns.get(conn).is_some_and(|c| c.has_zero_copy_reply() && !c.is_withheld)
    }

    /// The buffers for the next send: the output from offset `sent`, followed by the lent reply, up to one chunk in
    /// total.
    pub fn lent(&self, conn: ConnId, sent: usize) -> Vec<IoSlice<'_>> {
        let Some(c) = self.clients.conns.get(conn) else { return Vec::new() };
        let Some(LongRequest::Reply(reply)) = c.long_request.as_deref() else { return Vec::new() };
        let buffered = &c.output[sent..c.output.len().min(sent + limits::SEND_CHUNK_BYTES)];
        let lent = reply.rest.front(limits::SEND_CHUNK_BYTES - buffered.len());
        Some(buffered)
            .filter(|buffered| !buffered.is_empty())
            .into_iter()
            .chain(lent)
            .take(IOV_MAX)
            .map(IoSlice::new)
            .collect()
    }

    /// The driver has emptied the output, and has sent `count` bytes of the lent reply. [`Shard::on_flushed`] follows.
    pub fn on_lent_sent(&mut self, conn: ConnId, count: usize, now: Now) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        c.is_partly_sent = true;
        if let Some(LongRequest::Reply(reply)) = c.long_request.as_deref_mut()
            && reply.rest.skip(count)
        {
            // The whole reply is sent. The watch events that waited for it come next.
            c.output.append(&mut reply.events);
            let (read, body) = (reply.read, reply.rest.shared.take());
            c.long_request = None;
            // `on_flushed` resumes the requests of the connections in `awaiting_flush`.
            self.clients.awaiting_flush.insert(conn);
            // Record the read as a slow request if sending took long.
            self.counters.stats.slow_replies.on_zero_copy_reply_sent(
                &self.clients,
                &self.settings,
                conn,
                &read,
                body.as_ref().map(|body| &*body.path),
                now.mono,
            );
        }
    }
}

impl Clients {
    /// Copies an unfinished reply into the output of a connection that is closing, unless the reply is too long.
    pub(crate) fn copy_last_reply(&mut self, conn: ConnId, out: &mut Effects) {
        if out.close.len() >= COPIES_ON_CLOSE_MAX {
            return;
        }
        let is_short_enough = |long_request: &mut Box<LongRequest>| matches!(&**long_request, LongRequest::Reply(reply) if reply.rest.len() <= limits::LAST_OUTPUT_BYTES_MAX);
        let mut rest = self
            .conns
            .get_mut(conn)
            .and_then(|c| c.long_request.take_if(is_short_enough))
            .map(|long_request| *long_request);
        while let Some(LongRequest::Reply(reply)) = rest {
            rest = self.copy_next_reply_piece(conn, reply, out);
        }
    }

    /// Lends the reply, or copies its first piece. Returns what is left to do.
    pub(crate) fn begin_reply(&mut self, conn: ConnId, reply: LongReply, out: &mut Effects) -> Option<LongRequest> {
        let c = self.conns.get_mut(conn)?;
        if !c.allows_zero_copy || reply.rest.len() < ZERO_COPY_BYTES_MIN {
            return self.copy_next_reply_piece(conn, reply, out);
        }
        schedule_send(c, out);
        Some(LongRequest::Reply(reply))
    }
}
