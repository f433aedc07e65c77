//! Runs requests that are too large for one turn. They are served in slices, and other clients are served in between.
//!
//! This file also writes very long lists: a session's ephemerals, or children whose names do not fit into the cache.
//! The client sees no difference. The list is a consistent snapshot, and later replies and watch events follow it.

use ringkeeper_state::tree::Listing;
use ringkeeper_wire::base::{ConnId, Now, Stat, Zxid, limits};
use ringkeeper_wire::codec::{Writer, reply};

use super::budget::{self, Cost, ENTRY_COST};
use crate::shard::clients::Clients;
use crate::shard::handlers::ReadHandler;
use crate::shard::reads::large_reads::ChildrenRequest;
use crate::shard::reads::long_reply::LongReply;
use crate::shard::reads::pages::PendingPage;
use crate::shard::reads::serve::{RequestMeta, count_read};
use crate::shard::reads::watches::PendingWatches;
use crate::shard::reads::wider_reads::PendingRead;
use crate::shard::reports::counters::{Counters, ReplyStats};
use crate::shard::reports::slow::AnsweredRead;
use crate::shard::{Effects, schedule_send};

/// A slice of a list ends at this length. The length is checked after every `NAMES_AT_ONCE` names.
const SLICE_BYTES: usize = 1 << 20;
const NAMES_AT_ONCE: usize = 16;

/// A request that takes several turns. The connection's next requests wait for it.
#[derive(Debug)]
pub(crate) enum LongRequest {
    /// A getChildren that waits for the names to be sorted.
    Children(ChildrenRequest<'static>),
    /// A long list of ephemerals or children that is being encoded.
    List(ListReply),
    /// A setWatches.
    Watches(PendingWatches),
    /// A paginated listing that waits for the names to be sorted.
    Page(PendingPage),
    /// A multiRead, or a list operation of ClickHouse Keeper.
    Read(Box<PendingRead>),
    /// A complete reply that is being sent.
    Reply(LongReply),
}

/// A list that is being written.
#[derive(Debug)]
pub(crate) struct ListReply {
    pub meta: RequestMeta,
    /// The last committed zxid when the listing began, for the reply's header.
    pub zxid: Zxid,
    pub listing: Listing,
    /// Only paths with this prefix are listed.
    pub prefix: Box<str>,
    /// The znode's stat, which getChildren2 sends behind the names.
    pub stat: Option<Stat>,
    /// The path whose children are listed, for the metrics.
    pub parent: Option<Box<str>>,
    pub written: PartialReply,
}

#[derive(Debug, Default)]
pub(crate) struct PartialReply {
    /// The names so far, after space reserved for the header and the count.
    reply: Vec<u8>,
    /// The number of names in `reply`.
    count: i32,
    /// The total length of those names.
    name_bytes: usize,
    /// Watch events for changes after the list started. They are sent after the reply.
    events: Vec<u8>,
}

impl LongRequest {
    /// The buffer for watch events that must follow this reply, because the reply shows the tree before their changes.
    /// `None` if events may be sent at once.
    pub(crate) fn events(&mut self) -> Option<&mut Vec<u8>> {
        match self {
            LongRequest::List(list) => Some(&mut list.written.events),
            LongRequest::Read(read) => Some(&mut read.progress.events.fired),
            LongRequest::Reply(reply) => Some(&mut reply.events),
            LongRequest::Children(_) | LongRequest::Watches(_) | LongRequest::Page(_) => None,
        }
    }

    #[cold]
    pub(crate) fn is_reply(&self) -> bool {
        matches!(self, LongRequest::Reply(_))
    }

    /// Its memory, in bytes.
    #[inline(never)]
    pub(crate) fn memory(&self) -> usize {
        match self {
            LongRequest::List(list) => list.written.reply.capacity() + list.written.events.capacity(),
            LongRequest::Watches(watches) => watches.memory(),
            LongRequest::Children(request) => request.path.len(),
            LongRequest::Page(page) => page.memory(),
            LongRequest::Read(read) => read.memory(),
            LongRequest::Reply(reply) => reply.memory(),
        }
    }
}

/// The offset of the first name in a reply, after the header and the count.
const FIRST_NAME_OFFSET: usize = reply::HEAD_BYTES + 4;

impl ReadHandler<'_> {
    /// Serves the next slice of the connection's current request. The last slice sends the reply.
    pub(crate) fn continue_long_request(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(long_request) = self.clients.conns.get_mut(conn).and_then(|c| c.long_request.take()) else { return };
        let rest = match *long_request {
            LongRequest::Children(request) => self.continue_children(conn, request, now, out),
            LongRequest::List(list) => self.continue_list_reply(conn, list, now, out),
            LongRequest::Watches(watches) => {
                self.continue_set_watches(conn, watches, now, out).map(LongRequest::Watches)
            }
            LongRequest::Page(page) => self.continue_page(conn, page, now, out).map(LongRequest::Page),
            LongRequest::Read(read) => self.continue_read(conn, *read, now, out),
            LongRequest::Reply(reply) => self.clients.copy_next_reply_piece(conn, reply, out),
        };
        self.clients.store_long_request(conn, rest);
    }

    /// Writes the next names of a list. Returns the remaining work, if any.
    fn continue_list_reply(
        &mut self,
        conn: ConnId,
        mut list: ListReply,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let c = self.clients.conns.get_mut(conn)?;
        let ListReply { listing, prefix, written, .. } = &mut list;
        let PartialReply { reply, count, name_bytes, .. } = written;
        if reply.is_empty() {
            reply.resize(FIRST_NAME_OFFSET, 0);
        }
        let (mut visited_count, mut has_more, start) = (0, true, reply.len());
        while has_more && visited_count < self.settings.entries_at_once && reply.len() - start < SLICE_BYTES {
            has_more = listing.next(NAMES_AT_ONCE.min(self.settings.entries_at_once - visited_count), |name| {
                visited_count += 1;
                // Comparing with an empty string can take 100 ns, because of its dangling pointer.
                if prefix.is_empty() || name.starts_with(&**prefix) {
                    *count += 1;
                    *name_bytes += name.len();
                    Writer(reply).string(name);
                }
            });
        }
        self.clients
            .budget
            .charge((visited_count as Cost * ENTRY_COST).max(budget::cost_of_bytes(reply.len() - start)));
        if has_more {
            return Some(LongRequest::List(list));
        }
        let ListReply { meta, zxid, stat, parent, written, .. } = list;
        let PartialReply { mut reply, count, name_bytes, events } = written;
        reply[reply::HEAD_BYTES..FIRST_NAME_OFFSET].copy_from_slice(&count.to_be_bytes());
        if let Some(stat) = stat {
            Writer(&mut reply).stat(&stat);
        }
        reply::end(&mut reply, 0, meta.xid, zxid, Ok(()));
        let bytes = reply.len();
        if let Some(parent) = parent {
            count_read(&mut self.counters.metrics, parent.as_bytes(), name_bytes);
        }
        // Send a huge reply in pieces. All at once, it could exceed the output limit and close the connection.
        if bytes > limits::CONN_OUTPUT_MAX_BYTES / 2 {
            self.replies().record_replies(conn, &ReplyStats::single(&meta, bytes, None), now, out);
            let read = AnsweredRead { meta, zxid, at: now };
            return self.clients.begin_reply(conn, LongReply { rest: reply.into(), events, read }, out);
        }
        if c.output.is_empty() {
            c.output = reply;
        } else {
            c.output.extend_from_slice(&reply);
        }
        c.output.extend_from_slice(&events);
        self.replies().charge_and_record(conn, &meta, bytes, None, now, out);
        None
    }
}

impl Clients {
    /// Schedules `rest`, the work that remains after a request's first slice, for a later turn.
    pub(crate) fn continue_later(&mut self, counters: &mut Counters, conn: ConnId, rest: Option<LongRequest>) {
        if rest.is_some() {
            self.store_long_request(conn, rest);
            self.defer(counters, conn);
        }
    }

    pub(crate) fn store_long_request(&mut self, conn: ConnId, rest: Option<LongRequest>) {
        if let Some(c) = self.conns.get_mut(conn) {
            c.long_request = rest.map(Box::new);
        }
        self.conns.recount_memory(conn);
    }

    /// Copies the next piece of a long reply to the output. Returns the rest, if any.
    pub(crate) fn copy_next_reply_piece(
        &mut self,
        conn: ConnId,
        reply: LongReply,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let c = self.conns.get_mut(conn)?;
        let old_len = c.output.len();
        let rest = reply.send_piece(&mut c.output);
        self.budget.charge(budget::cost_of_bytes(c.output.len() - old_len));
        schedule_send(c, out);
        rest.map(LongRequest::Reply)
    }
}
