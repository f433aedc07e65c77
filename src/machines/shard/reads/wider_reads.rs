//! Schedules multiReads, ClickHouse Keeper's list operations, and reads of the virtual znodes below
//! `/keeper`. `reading.rs` builds their replies.
//!
//! Most are answered at once. A large read is split into slices over several turns, and still returns the tree as of
//! its start. Its size is limited by the client memory rather than by `jute.maxbuffer`, because ClickHouse sends very
//! large multiReads.

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::tree::{Change, ReadPoint, Tree};
use ringkeeper_wire::base::{ConnId, ErrorCode, Instant, Now, Zxid, limits, path};
use ringkeeper_wire::codec::extension::{Details, Extension, Filter, List, ListForm, Read, announced};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply::EventKind;
use ringkeeper_wire::codec::request::{Request, RequestHeader};
use ringkeeper_wire::codec::{Malformed, Reader};

use super::announced::{KeeperFlagsRead, VirtualZnodes};
use super::long_reply::{LongReply, PIECE_BYTES, Pieces};
use super::reading::{Progress, ReplyBuilder, Stage, error_of};
use super::serve::{ClientView, RequestMeta};
use crate::shard::Effects;
use crate::shard::clients::Clients;
use crate::shard::clients::conn::Conn;
use crate::shard::committed::Committed;
use crate::shard::handlers::{ChangeHandler, ReadHandler};
use crate::shard::limits::budget::{Cost, ENTRY_COST};
use crate::shard::limits::slices::LongRequest;
use crate::shard::reports::counters::ReplyStats;
use crate::shard::reports::slow::AnsweredRead;

/// A read whose reply is not complete yet.
#[derive(Debug)]
pub(crate) struct PendingRead {
    meta: RequestMeta,
    /// The last applied zxid when the read started. The whole reply shows the tree at this zxid.
    zxid: Zxid,
    /// The request body of a multiRead. Empty for a single read.
    record: Vec<u8>,
    /// The old state of the znodes that have changed since `zxid`.
    point: ReadPoint,
    /// The index of the read's tree in `retired_trees`, if the shard's tree has been replaced. Set at most once.
    retired_tree_index: Option<usize>,
    pub progress: Progress,
}

impl PendingRead {
    pub(crate) fn memory(&self) -> usize {
        self.record.len() + self.point.memory() + self.progress.reply_bytes() + self.progress.events.memory()
    }
}

/// The input of a slice.
enum ReadInput<'a> {
    /// A new request with one read, or the error from decoding it.
    Single(Result<&'a Read<'a>, ErrorCode>),
    /// The body of a new multiRead, still in the input buffer.
    MultiReadBody(&'a [u8]),
    /// The [`PendingRead`] already holds everything that it needs.
    Stored,
}

impl ReadHandler<'_> {
    /// Answers a multiRead.
    #[inline(never)]
    pub(crate) fn serve_multi_read(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let mut read = self.new_read(meta, Stage::Checking);
        // The body of a request above `jute.maxbuffer` was collected separately, and is not in `record`.
        let oversized = self.clients.conns.get_mut(conn).and_then(|c| c.extras.take_oversized());
        let source = if oversized.is_some() { ReadInput::Stored } else { ReadInput::MultiReadBody(record.rest()) };
        read.record = oversized.map(|request| request.record).unwrap_or_default();
        self.begin_read(conn, read, source, now, out);
    }

    /// Answers a read that ZooKeeper does not have. ZooKeeper's metrics count it as a getChildren2.
    #[inline(never)]
    pub(crate) fn serve_extension(
        &mut self,
        conn: ConnId,
        (extension, header, arrived): (Extension, RequestHeader, Instant),
        record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        self.counters.metrics.count_extra(extension);
        let meta = RequestMeta { xid: header.xid, op: OpCode::GetChildren2, arrived };
        match Read::decode(extension.code(), &mut record.clone()).map_err(error_of) {
            Ok(Read::Page(page)) => self.serve_page(conn, meta, page, now, out),
            // A list without filter or details equals a getChildren2. ClickHouse uses it even for znodes with very many
            // children, so take the optimized path of getChildren2.
            Ok(Read::List(List { filter: Filter::All, form: ListForm::ParentStat, .. })) => {
                // The body starts with the same fields as a getChildren2.
                self.serve(conn, RequestHeader { op: meta.op.code(), ..header }, record, arrived, now, out);
            }
            read => {
                let source = ReadInput::Single(read.as_ref().map_err(|error| *error));
                self.begin_read(conn, self.new_read(&meta, Stage::Single), source, now, out);
            }
        }
    }

    /// Converts the request into a [`Read`] if its path is `/keeper` or a virtual znode below it.
    fn as_virtual_read<'a>(request: &Request<'a>) -> Option<Read<'a>> {
        let is_virtual = |path: &str| VirtualZnodes::children(path).is_some();
        Some(match *request {
            Request::Exists { ref path, watch } if is_virtual(path) => Read::Exists { path: path.clone(), watch },
            Request::GetData { ref path, watch } if is_virtual(path) => Read::GetData { path: path.clone(), watch },
            Request::GetChildren { ref path, watch, with_stat } if is_virtual(path) => {
                let path = path.clone();
                let form = if with_stat { ListForm::ParentStat } else { ListForm::Names };
                Read::List(List {
                    path,
                    watch,
                    filter: Filter::All,
                    details: Details::default(),
                    limit: usize::MAX,
                    form,
                })
            }
            _ => return None,
        })
    }

    /// Called after a NoNode reply of length `bytes` was written. If the path is a virtual znode, replaces that reply
    /// and returns true.
    #[inline(never)]
    pub(crate) fn replace_reply_if_virtual(
        &mut self,
        conn: ConnId,
        (meta, request): (&RequestMeta, &Result<Request<'_>, Malformed>),
        bytes: usize,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let Some(read) = &request.as_ref().ok().and_then(Self::as_virtual_read) else { return false };
        self.clients.conns.get_mut(conn).into_iter().for_each(|c| c.output.truncate(c.output.len() - bytes));
        if matches!(read, Read::GetData { path, .. } if path == announced::FEATURE_FLAGS)
            && let Some(c) = self.clients.conns.get_mut(conn)
        {
            // ClickHouse reads the flags in its first request. `KeeperFlagsRead::InFirstRequest` selects Keeper's
            // encoding of errors for it.
            let is_first = matches!(c.stats.last_op, None | Some(OpCode::CreateSession | OpCode::Ping));
            c.extras.get_or_create().flags_read = c.extras.flags_read().max(if is_first {
                KeeperFlagsRead::InFirstRequest
            } else {
                KeeperFlagsRead::InLaterRequest
            });
        }
        self.begin_read(conn, self.new_read(meta, Stage::Single), ReadInput::Single(Ok(read)), now, out);
        true
    }

    fn new_read(&self, meta: &RequestMeta, stage: Stage) -> PendingRead {
        let (point, progress) = (ReadPoint::default(), Progress::new(stage));
        PendingRead {
            meta: *meta,
            zxid: self.committed.applied,
            record: Vec::new(),
            point,
            retired_tree_index: None,
            progress,
        }
    }

    fn begin_read(&mut self, conn: ConnId, read: PendingRead, source: ReadInput<'_>, now: Now, out: &mut Effects) {
        let rest = self.advance_read(conn, read, source, now, out);
        self.clients.continue_later(self.counters, conn, rest);
    }

    pub(crate) fn continue_read(
        &mut self,
        conn: ConnId,
        read: PendingRead,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        self.advance_read(conn, read, ReadInput::Stored, now, out)
    }

    /// Works for one slice, and returns what is left to do.
    fn advance_read(
        &mut self,
        conn: ConnId,
        mut read: PendingRead,
        source: ReadInput<'_>,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let virtual_znodes = self.committed.virtual_znodes(self.settings);
        let Clients { conns, access, watches, budget, allowance, .. } = self.clients;
        let Committed { tree, retired_trees, listings, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        let tree = read.retired_tree_index.map_or(&*tree, |at| &retired_trees[at]);
        let c = conns.get(conn)?;
        let flags_read = c.extras.flags_read();
        let mut builder = ReplyBuilder {
            progress: &mut read.progress,
            point: &read.point,
            view: ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer),
            virtual_znodes,
            conn,
            flags_read,
            watches,
            allowance,
            metrics,
            listings: read.retired_tree_index.is_none().then_some(listings),
            entries_at_once: settings.entries_at_once,
            now: now.mono,
            cost: 0,
            cost_max: (settings.entries_at_once as Cost).saturating_mul(ENTRY_COST),
        };
        let (begun, record) = match source {
            ReadInput::Single(one) => (one.and_then(|one| builder.begin(one)).or_else(|it| builder.fail(it)), &[][..]),
            ReadInput::MultiReadBody(record) => (Ok(()), record),
            ReadInput::Stored => (Ok(()), &read.record[..]),
        };
        let is_complete = begun.and_then(|()| builder.advance(&Reader::with_limit(record, settings.field_bytes_max)));
        budget.charge(builder.cost);
        let (bytes, overhead_bytes) = (read.progress.counted_bytes(), record.len() + read.point.memory());
        // `Ok(true)`: the reply is complete. `Ok(false)`: more slices follow. A short, complete reply needs no memory
        // check.
        let outcome = match is_complete {
            Err(error) => Err(error),
            _ if let Some(setting) = read.progress.exceeded_setting(&settings.allowance) => {
                Err(self.on_setting_exceeded(conn, setting, now))
            }
            Ok(true) if bytes <= PIECE_BYTES => Ok(()),
            _ if bytes + overhead_bytes > self.read_bytes_max() => {
                Err(self.on_read_refused(conn, bytes + overhead_bytes, now))
            }
            _ if !self.free_memory_for_read(conn, read.memory(), now, out) => {
                Err(self.on_read_refused(conn, read.memory(), now))
            }
            Ok(true) => Ok(()),
            Ok(false) => {
                if let ReadInput::MultiReadBody(record) = source {
                    read.record = record.to_vec();
                }
                self.clients.pending_reads.insert(conn);
                return Some(LongRequest::Read(Box::new(read)));
            }
        };
        self.answer_read(conn, read, outcome, now, out)
    }

    fn answer_read(
        &mut self,
        conn: ConnId,
        read: PendingRead,
        outcome: Result<(), ErrorCode>,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        self.clients.pending_reads.remove(&conn);
        let PendingRead { meta, zxid, progress, .. } = read;
        let rest = if outcome.is_ok() { progress.reply } else { Pieces::default() };
        let bytes = rest.write_head(&mut self.clients.conns.get_mut(conn)?.output, meta.xid, zxid, outcome.err());
        self.replies().record_replies(conn, &ReplyStats::single(&meta, bytes, outcome.err()), now, out);
        let read = AnsweredRead { meta, zxid, at: now };
        self.clients.begin_reply(conn, LongReply { rest, events: progress.events.into_bytes(), read }, out)
    }
}

// The memory of reads.
impl ReadHandler<'_> {
    /// The memory limit for one read, including its request.
    pub(crate) fn read_bytes_max(&self) -> usize {
        self.settings.allowance.memory_bytes.min(limits::READ_BYTES_MAX)
    }

    /// Tries to make `bytes` of client memory available for a read, and returns whether it succeeded. If necessary,
    /// refuses larger reads and resets stalled clients.
    pub(crate) fn free_memory_for_read(&mut self, conn: ConnId, bytes: usize, now: Now, out: &mut Effects) -> bool {
        // Allow for the output buffer too, whose capacity may be twice its length.
        let needed = bytes + 3 * bytes.min(limits::CONN_OUTPUT_PAUSE_BYTES);
        self.clients.conns.recount_memory(conn);
        while !self.clients.allowance.has_capacity(self.settings, self.clients.memory(), needed) {
            if !self.drop_largest_read(bytes, now, out) {
                return false;
            }
        }
        true
    }

    /// Frees memory at the expense of one connection, and returns false if none qualifies. It picks the largest of
    /// these:
    ///
    /// - A connection whose unfinished read uses more than `bytes`. The read fails, and the client stays connected.
    /// - A connection that has made no progress for 5 s in a long request or reply. It is reset.
    pub(crate) fn drop_largest_read(&mut self, bytes: usize, now: Now, out: &mut Effects) -> bool {
        let is_evictable = |c: &&Conn| match c.long_request.as_deref() {
            Some(LongRequest::Read(read)) => read.memory() > bytes,
            long_request => {
                (matches!(long_request, Some(LongRequest::Reply(_)))
                    || c.extras.oversized().is_some_and(|it| it.is_arriving()))
                    && now.mono.millis_since(c.last_progress()) >= limits::LINGER_MS
            }
        };
        let Some(conn) =
            self.clients.conns.iter().filter(is_evictable).max_by_key(|c| c.memory() + c.shared_memory()).map(|c| c.id)
        else {
            return false;
        };
        if let Some(LongRequest::Read(read)) =
            self.clients.conns.get_mut(conn).and_then(|c| c.long_request.take()).map(|it| *it)
        {
            let error = self.on_read_refused(conn, read.memory(), now);
            self.answer_read(conn, *read, Err(error), now, out);
            self.clients.conns.recount_memory(conn);
        } else {
            self.counters.metrics.meet(Limit::ClientMemory);
            self.clients.abort_for_fault(
                conn,
                "the client stalled during a large request or reply, and its memory is needed (ringkeeper.clientMemoryMb)",
                now,
                out,
            );
        }
        true
    }

    #[cold]
    fn on_setting_exceeded(&mut self, conn: ConnId, setting: &str, now: Now) -> ErrorCode {
        self.counters.metrics.meet(Limit::MultiRead);
        if let Some(c) = self.clients.conns.get(conn)
            && let Some(left_out) = self.clients.fault_log.allow(now.mono)
        {
            tracing::warn!(
                code = "RK4008", peer = %c.peer, session = %c.session, left_out,
                "refused a multiRead that exceeds {setting}"
            );
        }
        ErrorCode::BadArguments
    }

    /// Logs the refusal of a read that needs at least `bytes`. Returns the error for the client.
    pub(crate) fn on_read_refused(&mut self, conn: ConnId, bytes: usize, now: Now) -> ErrorCode {
        self.counters.metrics.meet(Limit::MultiRead);
        let (bytes_max, Some(c)) = (self.read_bytes_max(), self.clients.conns.get(conn)) else {
            return ErrorCode::MarshallingError;
        };
        if let Some(left_out) = self.clients.fault_log.allow(now.mono) {
            tracing::warn!(
                code = "RK4008", peer = %c.peer, session = %c.session, bytes, bytes_max, left_out,
                "refused a multiRead or a listing that needs too much memory; raise ringkeeper.clientMemoryMb, or for \
                 ClickHouse see ringkeeper.withholdKeeperFlags"
            );
        }
        // ClickHouse (`KeeperFlagsRead::InFirstRequest`) retries for minutes after MarshallingError. That helps if
        // other clients hold the memory for now. But a read that needs over 3/4 of the limit will hardly ever fit, so
        // it gets BadArguments to stop the retries.
        let will_never_fit = bytes > bytes_max / 4 * 3 && c.extras.flags_read() == KeeperFlagsRead::InFirstRequest;
        if will_never_fit { ErrorCode::BadArguments } else { ErrorCode::MarshallingError }
    }
}

// Changes that come while reads are pending.
impl ChangeHandler<'_> {
    /// As [`ChangeHandler::apply_change`], but also lets each pending read save the old state and record the event.
    #[cold]
    #[inline(never)]
    pub(crate) fn apply_change_during_reads(&mut self, change: &Change, zxid: Zxid, now: Now, out: &mut Effects) {
        for conn in &self.clients.pending_reads {
            if let Some(LongRequest::Read(read)) =
                self.clients.conns.get_mut(*conn).and_then(|c| c.long_request.as_deref_mut())
                && read.retired_tree_index.is_none()
            {
                read.point.before_change(&self.committed.tree, change);
            }
        }
        self.apply_change(change, zxid, now, out);
        let (kind, node) = match change {
            Change::Insert { node, .. } => (EventKind::NodeCreated, node),
            Change::Remove { node, .. } => (EventKind::NodeDeleted, node),
            Change::SetData { node, .. } => (EventKind::NodeDataChanged, node),
            _ => return,
        };
        // The read may later set a watch that this change should have fired. So record the change, and whether the
        // client may see events of the znode and of its parent.
        let parent = path::parent(node.path()).and_then(|parent| self.committed.tree.get(parent));
        let changed = [node, parent.map_or(node, |it| it.znode())];
        for conn in &self.clients.pending_reads {
            let Some(c) = self.clients.conns.get_mut(*conn) else { continue };
            let may_read = changed.map(|it| {
                let list = self.committed.tree.acl_list(it.acl_id());
                self.events.acl_checks.may_read(c, (it.acl_id(), list), zxid, &self.settings.auth)
                    && self.clients.access.would_allow_event(c, it.path())
            });
            if let Some(LongRequest::Read(read)) = c.long_request.as_deref_mut() {
                read.progress.events.on_changed(kind, node.path(), zxid, may_read);
                self.clients.conns.recount_memory(*conn);
            }
        }
    }
}

impl Committed {
    /// Replaces the tree by a tree with the same content. Pending reads hold indexes into the old tree, so they finish
    /// on it.
    pub(crate) fn swap_tree(&mut self, clients: &mut Clients, tree: Tree) {
        self.listings.on_tree_replaced(true);
        self.retired_trees.push(std::mem::replace(&mut self.tree, tree));
        for conn in &clients.pending_reads {
            if let Some(LongRequest::Read(read)) =
                clients.conns.get_mut(*conn).and_then(|c| c.long_request.as_deref_mut())
            {
                read.retired_tree_index.get_or_insert(self.retired_trees.len() - 1);
            }
        }
    }

    /// Frees the replaced trees once no pending read uses any of them.
    pub(crate) fn drop_retired_trees(&mut self, clients: &Clients) {
        let mut long_request =
            clients.pending_reads.iter().filter_map(|conn| clients.conns.get(*conn)?.long_request.as_deref());
        if !long_request.any(|it| matches!(it, LongRequest::Read(read) if read.retired_tree_index.is_some())) {
            self.retired_trees.clear();
        }
    }
}
