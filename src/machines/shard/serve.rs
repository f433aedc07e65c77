//! Requests that a shard answers by itself: reads, watches, and requests that it refuses.
//!
//! A read borrows from the frame, the tree and the connection's output. It allocates nothing, unless it sets a watch.

use ringkeeper_state::mail::metrics::{Advanced, Counter, Metrics};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{AclId, Node, Seen, Tree, acl};
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{ConnId, ErrorCode, Id, Instant, Now, Perms, Xid, Zxid, limits, path};
use ringkeeper_wire::codec::extension::Extension;
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{Request, RequestHeader};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::budget::{self, Cost, ENTRY};
use super::conn::Replies;
use super::lending::LENT_BYTES_MIN;
use super::slices::{ListReply, PartialReply, Sliced};
use super::watches::PendingWatches;
use super::{Effects, Shard, mark_dirty};

/// A `Stat` on the wire, as read_per_namespace counts it (parity ME-61).
const STAT_BYTES: usize = 68;

/// The request that a reply is for.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestMeta {
    pub xid: Xid,
    pub op: OpCode,
    pub arrived: Instant,
}

/// Replies that are counted together: their requests have one operation and came at one time. Sizes are without the
/// length word, as in ZooKeeper.
#[derive(Clone, Copy)]
pub(super) struct Answered {
    last: RequestMeta,
    pub count: u64,
    have_failed: bool,
    bytes: usize,
    smallest: usize,
    largest: usize,
    last_bytes: usize,
}

impl Answered {
    #[inline]
    pub fn none(last: RequestMeta) -> Answered {
        Answered { last, count: 0, have_failed: false, bytes: 0, smallest: usize::MAX, largest: 0, last_bytes: 0 }
    }

    /// `bytes` is the size of the reply's frame.
    #[inline]
    fn one(meta: &RequestMeta, bytes: usize, error: Option<ErrorCode>) -> Answered {
        let mut answered = Answered { have_failed: error.is_some(), ..Answered::none(*meta) };
        answered.add(meta.xid, bytes.saturating_sub(LENGTH_BYTES));
        answered
    }

    #[inline]
    fn is_like(&self, other: &Answered) -> bool {
        (self.last.op, self.last.arrived, self.have_failed) == (other.last.op, other.last.arrived, other.have_failed)
    }

    #[inline]
    pub fn add(&mut self, xid: Xid, bytes: usize) {
        (self.last.xid, self.last_bytes) = (xid, bytes);
        (self.smallest, self.largest) = (self.smallest.min(bytes), self.largest.max(bytes));
        self.count += 1;
        self.bytes += bytes;
    }
}

/// The result of a request.
enum Served {
    /// The reply is in the output. `bytes` is its size.
    Now { bytes: usize, error: Option<ErrorCode> },
    /// The reply is being written in slices.
    InSlices,
    /// The reply is left to `large_reads.rs`.
    Large,
    /// The connection is gone.
    ConnGone,
}

impl Shard {
    /// Answers the request that is next for this connection. `record` is the part behind the header.
    pub(super) fn serve(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        record: Reader<'_>,
        arrived: Instant,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(op) = OpCode::from_i32(header.op).filter(|op| is_for_clients(*op)) else {
            if let Some(extension) = Extension::from_i32(header.op) {
                return self.serve_extension(conn, (extension, header, arrived), record, now, out);
            }
            let Some(c) = self.conns.get_mut(conn) else { return };
            reply::reply(&mut c.output, header.xid, Zxid::NONE, Some(ErrorCode::Unimplemented), |_| {});
            mark_dirty(c, out);
            return self.close_for_fault(conn, "unsupported operation", now, out);
        };
        let meta = RequestMeta { xid: header.xid, op, arrived };
        match op {
            OpCode::Ping => return self.serve_ping(conn, &meta, now, out),
            OpCode::MultiRead => return self.serve_multi_read(conn, &meta, record, now, out),
            _ => {}
        }
        let (meta, request) = (&meta, &Request::decode(op, record));
        match self.answer(conn, meta, request) {
            Served::Now { bytes, error: Some(ErrorCode::NoNode) }
                if self.serve_announced(conn, (meta, request), bytes, now, out) => {}
            Served::Now { bytes, error } => self.finish_request(conn, meta, bytes, error, now, out),
            Served::InSlices => {
                self.serve_slice(conn, now, out);
                if self.conns.get(conn).is_some_and(|c| c.sliced.is_some()) {
                    self.defer(conn);
                }
            }
            Served::Large => request.iter().for_each(|request| self.serve_large(conn, meta, request, now, out)),
            Served::ConnGone => {}
        }
    }

    fn serve_ping(&mut self, conn: ConnId, meta: &RequestMeta, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        let start = c.output.len();
        reply::reply(&mut c.output, Xid::PING, self.applied, None, |_| {});
        let bytes = c.output.len() - start;
        self.finish_request(conn, meta, bytes, None, now, out);
    }

    /// Writes the reply, or begins to.
    fn answer(&mut self, conn: ConnId, meta: &RequestMeta, request: &Result<Request<'_>, Malformed>) -> Served {
        let zxid = self.applied;
        let Shard { conns, tree, watches, settings, metrics, budget, allowance, listings, .. } = self;
        let Some(c) = conns.get_mut(conn) else { return Served::ConnGone };
        if let Ok(Request::SetWatches(lists)) = request {
            c.sliced = Some(Box::new(Sliced::Watches(PendingWatches::new(*meta, lists))));
            return Served::InSlices;
        }
        let view = View { tree, rules: &settings.auth, ids: &c.ids };
        let start = c.output.len();
        let (mut sliced, mut is_large) = (None, false);
        // A malformed request gets an error, and the connection lives on (parity X-14).
        let answer = |w: &mut Writer<'_>| match *request.as_ref().map_err(|_| ErrorCode::MarshallingError)? {
            Request::GetData { ref path, watch } => {
                let node = view.readable(path)?;
                if watch {
                    allowance.arm(watches, metrics, c.id, key(path), Mode::Data)?;
                }
                is_large = node.znode().data_len() >= LENT_BYTES_MIN && c.may_lend;
                if !is_large {
                    data_and_stat(w, &node);
                }
                count_read(metrics, path.as_bytes(), node.data().map_or(0, <[u8]>::len));
                Ok(())
            }
            Request::Exists { ref path, watch } => {
                if path.contains('\0') {
                    return Err(ErrorCode::BadArguments);
                }
                let node = view.readable(path);
                // This read sets its watch also if the znode does not exist: then the client waits for its creation
                // (WA-12).
                if watch && !matches!(node, Err(ErrorCode::NoAuth)) && (node.is_ok() || path::is_valid(path)) {
                    allowance.arm(watches, metrics, c.id, key(path), Mode::Data)?;
                }
                w.stat(&node?.stat());
                count_read(metrics, path.as_bytes(), 0);
                Ok(())
            }
            Request::GetChildren { ref path, watch, with_stat } => {
                let node = view.readable(path)?;
                if listings.are_many(node.num_children()) || node.num_children() > settings.entries_at_once {
                    is_large = true;
                    return Ok(());
                }
                if watch {
                    allowance.arm(watches, metrics, c.id, key(path), Mode::Child)?;
                }
                budget.charge(node.num_children() as Cost * ENTRY);
                let bytes = children(w, tree, &node);
                if with_stat {
                    w.stat(&node.stat());
                }
                count_read(metrics, path.as_bytes(), bytes);
                Ok(())
            }
            Request::GetAcl { ref path } => {
                let node = tree.get(path).ok_or(ErrorCode::NoNode)?;
                if !view.permits(&node, Perms::READ | Perms::ADMIN) {
                    return Err(ErrorCode::NoAuth);
                }
                if view.permits(&node, Perms::ADMIN) {
                    w.acl(node.acl());
                } else {
                    w.acl(&acl::redact(node.acl()));
                }
                w.stat(&node.stat());
                Ok(())
            }
            Request::GetAllChildrenNumber { ref path } => {
                let node = view.readable(path)?;
                w.i32(node.descendant_count() as i32);
                Ok(())
            }
            Request::GetEphemerals { ref prefix } => {
                let prefix = prefix.as_deref().unwrap_or_default().trim_matches(|c: char| c <= ' ');
                let prefix = if prefix == "/" { "" } else { prefix };
                budget.charge(tree.ephemeral_count_of(c.session) as Cost);
                sliced = Some((tree.list_ephemerals(c.session), prefix.into()));
                Ok(())
            }
            Request::WhoAmI => {
                w.i32(c.ids.len() as i32);
                for id in c.ids.iter() {
                    w.string(&id.scheme);
                    w.string(match &*id.scheme {
                        "digest" => id.id.split_once(':').map_or(&*id.id, |(user, _)| user),
                        "super" => "",
                        _ => &id.id,
                    });
                }
                Ok(())
            }
            Request::AddWatch { ref path, mode } => {
                let mode = match mode {
                    0 => Mode::Persistent,
                    1 => Mode::Recursive,
                    _ => return Err(ErrorCode::MarshallingError),
                };
                if !path::is_valid(path) {
                    return Err(ErrorCode::BadArguments);
                }
                allowance.arm(watches, metrics, c.id, path, mode)?;
                w.i32(0);
                Ok(())
            }
            Request::CheckWatches { ref path, kind } => super::watches::check(watches, c.id.slot, key(path), kind),
            Request::RemoveWatches { ref path, kind } => super::watches::remove(watches, c.id.slot, key(path), kind),
            // Cannot come here: writes that can be decoded went to the replica, auth and sasl were answered when
            // they were read, and ping, setWatches and multiRead above.
            Request::Ping
            | Request::Create(_)
            | Request::Delete { .. }
            | Request::SetData { .. }
            | Request::SetAcl { .. }
            | Request::Sync { .. }
            | Request::Multi(_)
            | Request::MultiRead(_)
            | Request::SetWatches(_)
            | Request::Reconfig(_)
            | Request::CloseSession
            | Request::Auth { .. }
            | Request::Sasl { .. } => Err(ErrorCode::MarshallingError),
        };
        let outcome = reply::reply_or_error(&mut c.output, meta.xid, zxid, answer);
        if is_large {
            c.output.truncate(start);
            return Served::Large;
        }
        if let Some((listing, prefix)) = sliced {
            c.output.truncate(start);
            // The cost of sharing the tree's slots with the listing.
            budget.charge(tree.znode_count() as Cost / 8);
            let written = PartialReply::default();
            let list = ListReply { meta: *meta, zxid, listing, prefix, stat: None, parent: None, written };
            c.sliced = Some(Box::new(Sliced::List(list)));
            return Served::InSlices;
        }
        Served::Now { bytes: c.output.len() - start, error: outcome.err() }
    }

    /// Updates the metrics after a request was answered. `bytes` is the size of the reply.
    #[inline(always)]
    pub(super) fn finish_request(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        bytes: usize,
        error: Option<ErrorCode>,
        now: Now,
        out: &mut Effects,
    ) {
        self.budget.charge(budget::bytes(bytes.saturating_sub(LENGTH_BYTES)));
        self.count_reply(conn, meta, bytes, error, now, out);
    }

    /// As [`Shard::finish_request`], for a reply whose bytes are charged slice by slice.
    #[inline(always)]
    pub(super) fn count_reply(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        bytes: usize,
        error: Option<ErrorCode>,
        now: Now,
        out: &mut Effects,
    ) {
        self.finish(conn, &Answered::one(meta, bytes, error), now, out);
    }

    /// Updates the metrics after some requests were answered, at least one.
    #[inline(always)]
    pub(super) fn finish(&mut self, conn: ConnId, answered: &Answered, now: Now, out: &mut Effects) {
        self.count_for_shard(answered, now);
        self.count_for_conn(conn, answered, now, out);
    }

    /// As [`Shard::finish_request`], for an answer of the replica. The shard's own metrics get the answers of a batch
    /// in runs, the last with [`Shard::count_replicated`].
    #[inline(always)]
    pub(super) fn finish_replicated(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        bytes: usize,
        error: Option<ErrorCode>,
        now: Now,
        out: &mut Effects,
    ) {
        let answered = Answered::one(meta, bytes, error);
        self.budget.charge(budget::bytes(answered.bytes));
        match &mut self.replicated {
            Some(run) if run.is_like(&answered) => run.add(meta.xid, answered.bytes),
            _ => {
                self.count_replicated(now);
                self.replicated = Some(answered);
            }
        }
        self.count_for_conn(conn, &answered, now, out);
    }

    #[inline(never)]
    pub(super) fn count_replicated(&mut self, now: Now) {
        let Some(run) = self.replicated.take() else { return };
        let waited_ms = now.mono.millis_since(run.last.arrived);
        self.metrics.sample_many(Advanced::LocalWriteCommittedTimeMs, waited_ms, run.count);
        self.metrics.sample_many(Advanced::WriteCommitprocTimeMs, waited_ms, run.count);
        self.count_for_shard(&run, now);
    }

    #[inline(always)]
    fn count_for_shard(&mut self, answered: &Answered, now: Now) {
        let Answered { last: RequestMeta { op, arrived, .. }, count, .. } = *answered;
        let latency_ms = now.mono.millis_since(arrived);
        self.stats.sent += count;
        self.stats.latency_ms.add_many(latency_ms, count);
        self.stats.response_sizes.add_many(answered.smallest, answered.largest, answered.last_bytes);
        self.metrics.count_by(Counter::ResponseBytes, answered.bytes as u64);
        let latency =
            if op.goes_to_replica() && op != OpCode::Sync { Advanced::Updatelatency } else { Advanced::Readlatency };
        self.metrics.sample_many(latency, latency_ms, count);
        if !answered.have_failed {
            count_op(&mut self.metrics, op, count);
        }
    }

    #[inline(always)]
    fn count_for_conn(&mut self, conn: ConnId, answered: &Answered, now: Now, out: &mut Effects) {
        let Some(c) = self.conns.get_mut(conn) else { return };
        let Answered { last: RequestMeta { xid, op, arrived }, count, .. } = *answered;
        let latency_ms = now.mono.millis_since(arrived);
        c.replies = c.replies.max(Replies::Local);
        let stats = &mut c.stats;
        stats.sent += count;
        stats.bytes = stats.bytes.wrapping_add(answered.bytes as u64);
        stats.last_op = Some(op);
        if xid.0 >= 0 {
            stats.last_cxid = xid.0;
        }
        stats.last_zxid = self.applied.0;
        stats.last_response_ms = now.mono.millis();
        c.last_latency_ms = latency_ms as u32;
        stats.latency_ms.add_many(latency_ms, count);
        mark_dirty(c, out);
        if c.output.len() > limits::CONN_OUTPUT_MAX_BYTES {
            self.abort_for_fault(conn, "client does not read its replies", now, out);
        }
    }
}

/// The znodes that a read may see.
pub(super) struct View<'a> {
    pub tree: &'a Tree,
    pub rules: &'a AuthRules,
    /// The client's identities.
    pub ids: &'a [Id],
}

impl<'a> View<'a> {
    /// The znode, if it is there (else NoNode) and this connection may read it (else NoAuth).
    #[inline]
    pub fn readable(&self, path: &str) -> Result<Node<'a>, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        if self.may_read(&node) { Ok(node) } else { Err(ErrorCode::NoAuth) }
    }

    #[inline]
    pub fn may_read(&self, node: &Node<'a>) -> bool {
        self.permits(node, Perms::READ)
    }

    pub fn may_read_seen(&self, seen: &Seen<'_>) -> bool {
        seen.znode.acl_id() == AclId::OPEN || acl::permits(seen.acl, self.ids, Perms::READ, self.rules)
    }

    #[inline]
    fn permits(&self, node: &Node<'a>, wanted: i32) -> bool {
        node.acl_id() == AclId::OPEN || acl::permits(node.acl(), self.ids, wanted, self.rules)
    }
}

#[inline]
fn data_and_stat(w: &mut Writer<'_>, node: &Node<'_>) {
    w.buffer(node.data());
    w.stat(&node.stat());
}

/// Writes the names of the children; returns the sum of their lengths.
#[inline]
pub(super) fn children(w: &mut Writer<'_>, tree: &Tree, node: &Node<'_>) -> usize {
    let count = node.num_children();
    w.i32(count as i32);
    if count == 0 {
        return 0;
    }
    let mut bytes = 0;
    for name in tree.children(node) {
        w.string(name);
        bytes += name.len();
    }
    bytes
}

/// The path under which a watch is stored. The empty path is an alias of the root, but events call it "/".
pub(super) fn key(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

#[inline(always)]
pub(super) fn count_read(metrics: &mut Metrics, path: &[u8], bytes: usize) {
    if metrics.read_per_namespace.add(path, (path.len() + bytes + STAT_BYTES) as u64) {
        metrics.sample_read(key(&String::from_utf8_lossy(path)));
    }
}

/// Whether a client may send the operation outside a multi. deleteContainer and createSession are refused, though
/// ZooKeeper accepts them (parity UB-01, UB-02).
fn is_for_clients(op: OpCode) -> bool {
    !matches!(op, OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error)
}

/// Counts operations in the metrics op_count_* (parity ME-57, ME-70).
#[inline(always)]
pub(super) fn count_op(metrics: &mut Metrics, op: OpCode, count: u64) {
    metrics.count_by(Counter::OpCountTotal, count);
    let counter = match op {
        OpCode::AddWatch => Counter::OpCountAddWatch,
        OpCode::Check => Counter::OpCountCheck,
        OpCode::CheckWatches => Counter::OpCountCheckWatches,
        OpCode::CloseSession => Counter::OpCountCloseSession,
        OpCode::Create | OpCode::Create2 | OpCode::CreateTtl | OpCode::CreateContainer => Counter::OpCountCreate,
        OpCode::CreateSession => Counter::OpCountCreateSession,
        OpCode::Delete | OpCode::DeleteContainer => Counter::OpCountDelete,
        OpCode::Exists => Counter::OpCountExists,
        OpCode::GetAcl => Counter::OpCountGetAcl,
        OpCode::GetAllChildrenNumber => Counter::OpCountGetAllChildrenNumber,
        OpCode::GetChildren | OpCode::GetChildren2 => Counter::OpCountGetChildren,
        OpCode::GetData => Counter::OpCountGetData,
        OpCode::GetEphemerals => Counter::OpCountGetEphemerals,
        OpCode::Multi => Counter::OpCountMulti,
        OpCode::MultiRead => Counter::OpCountMultiRead,
        OpCode::Ping => Counter::OpCountPing,
        OpCode::Reconfig => Counter::OpCountReconfig,
        OpCode::RemoveWatches => Counter::OpCountRemoveWatches,
        OpCode::SetAcl => Counter::OpCountSetAcl,
        OpCode::SetData => Counter::OpCountSetData,
        OpCode::SetWatches | OpCode::SetWatches2 => Counter::OpCountSetWatches,
        OpCode::Sync => Counter::OpCountSync,
        OpCode::WhoAmI => Counter::OpCountWhoAmI,
        OpCode::Error | OpCode::Auth | OpCode::Sasl => return,
    };
    metrics.count_by(counter, count);
}
