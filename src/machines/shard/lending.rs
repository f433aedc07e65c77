//! Long replies that the driver sends from where their bytes lie: in znodes, and in the pieces of listings. So one value
//! for many readers is copied only by the kernel.
//!
//! A lent reply comes behind the connection's output. Its next requests and its events wait until the reply is sent.
//! If one of its writes is committed first, the rest of the reply is copied into the output after all.

use std::io::IoSlice;

use ringkeeper_wire::base::{ConnId, Now, limits};

use super::clients::Clients;
use super::long_reply::LongReply;
use super::slices::Sliced;
use super::{Effects, Shard, mark_dirty};

/// A lent reply takes a system call of its own. For a shorter one that costs more than the copy.
pub const LENT_BYTES_MIN: usize = 32 << 10;

/// Linux takes no more slices in one call (IOV_MAX).
const SLICES_MAX: usize = 1024;

/// For the connections that one turn closes. A herd shares one value, and a copy for each would be counted nowhere.
const LAST_COPIES_MAX: usize = 8;

impl Shard {
    /// The driver will ask [`Shard::is_lending`] whenever this new connection is dirty.
    pub fn allow_lending(&mut self, conn: ConnId) {
        self.clients.conns.get_mut(conn).into_iter().for_each(|c| c.may_lend = true);
    }

    #[inline]
    pub fn is_lending(&self, conn: ConnId) -> bool {
        self.clients.conns.get(conn).is_some_and(|c| c.is_lending() && !c.is_withheld)
    }

    /// The output from the offset `sent` on, and then the lent reply, as much as is sent at a time.
    pub fn lent(&self, conn: ConnId, sent: usize) -> Vec<IoSlice<'_>> {
        let Some(c) = self.clients.conns.get(conn) else { return Vec::new() };
        let Some(Sliced::Reply(reply)) = c.sliced.as_deref() else { return Vec::new() };
        let own = &c.output[sent..c.output.len().min(sent + limits::SEND_CHUNK_BYTES)];
        let lent = reply.rest.front(limits::SEND_CHUNK_BYTES - own.len());
        Some(own).filter(|own| !own.is_empty()).into_iter().chain(lent).take(SLICES_MAX).map(IoSlice::new).collect()
    }

    /// The driver has emptied the output, and has sent `count` bytes of the lent reply. [`Shard::on_flushed`] follows.
    pub fn on_lent_sent(&mut self, conn: ConnId, count: usize, now: Now) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        c.is_partly_sent = true;
        if let Some(Sliced::Reply(reply)) = c.sliced.as_deref_mut()
            && reply.rest.skip(count)
        {
            c.output.append(&mut reply.events);
            let (read, body) = (reply.read, reply.rest.shared.take());
            c.sliced = None;
            self.clients.blocked.insert(conn);
            self.counters.stats.slow_replies.check_lent(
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
    /// The connection is closed behind its output. A reply that has begun is part of that, unless it is too long.
    pub(super) fn copy_last_reply(&mut self, conn: ConnId, out: &mut Effects) {
        if out.close.len() >= LAST_COPIES_MAX {
            return;
        }
        let is_owed = |sliced: &mut Box<Sliced>| matches!(&**sliced, Sliced::Reply(reply) if reply.rest.len() <= limits::LAST_OUTPUT_BYTES_MAX);
        let mut rest = self.conns.get_mut(conn).and_then(|c| c.sliced.take_if(is_owed)).map(|sliced| *sliced);
        while let Some(Sliced::Reply(reply)) = rest {
            rest = self.reply_slice(conn, reply, out);
        }
    }

    /// Lends the reply, or copies its first piece. Returns what is left to do.
    pub(super) fn begin_reply(&mut self, conn: ConnId, reply: LongReply, out: &mut Effects) -> Option<Sliced> {
        let c = self.conns.get_mut(conn)?;
        if !c.may_lend || reply.rest.len() < LENT_BYTES_MIN {
            return self.reply_slice(conn, reply, out);
        }
        mark_dirty(c, out);
        Some(Sliced::Reply(reply))
    }
}
