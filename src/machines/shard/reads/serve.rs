//! Requests that a shard answers by itself: reads, watches, and requests that it refuses.
//!
//! A read borrows from the frame, the tree and the connection's output. It allocates nothing, unless it sets a watch.

use std::net::SocketAddr;

use ringkeeper_state::access::Action;
use ringkeeper_state::mail::metrics::{Advanced, Metrics};
use ringkeeper_state::tree::auth::AuthRules;
use ringkeeper_state::tree::{AclId, Node, Seen, Tree, acl};
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{ConnId, ErrorCode, Id, Instant, Now, Perms, Xid, Zxid, path};
use ringkeeper_wire::codec::extension::Extension;
use ringkeeper_wire::codec::jute::STAT_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{Request, RequestHeader};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::lending::ZERO_COPY_BYTES_MIN;
use super::watches::PendingWatches;
use crate::shard::access::{Access, requester};
use crate::shard::clients::Clients;
use crate::shard::clients::queue::Pending;
use crate::shard::committed::Committed;
use crate::shard::handlers::ReadHandler;
use crate::shard::limits::budget::{self, Cost, ENTRY_COST};
use crate::shard::limits::slices::{ListReply, LongRequest, PartialReply};
use crate::shard::writes::rejection::Rejection;
use crate::shard::{Effects, schedule_send};

/// The request that a reply is for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestMeta {
    pub xid: Xid,
    pub op: OpCode,
    pub arrived: Instant,
}

/// The result of a request.
enum Served {
    /// The reply is in the output. `bytes` is its size.
    Now { bytes: usize, error: Option<ErrorCode> },
    /// The reply may take several turns to write; see `slices.rs`.
    InSlices,
    /// The reply is left to `large_reads.rs`.
    Large,
    /// The connection is gone.
    ConnGone,
}

impl ReadHandler<'_> {
    /// Answers the connection's next request. `record` is the request's body.
    pub(crate) fn serve(
        &mut self,
        conn: ConnId,
        header: RequestHeader,
        record: Reader<'_>,
        arrived: Instant,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(op) = OpCode::from_i32(header.op).filter(|op| is_client_op(*op)) else {
            if let Some(extension) = Extension::from_i32(header.op) {
                return self.serve_extension(conn, (extension, header, arrived), record, now, out);
            }
            let Some(c) = self.clients.conns.get_mut(conn) else { return };
            reply::reply(&mut c.output, header.xid, Zxid::NONE, Some(ErrorCode::Unimplemented), |_| {});
            schedule_send(c, out);
            return self.clients.close_for_fault(conn, "unsupported operation", now, out);
        };
        let meta = RequestMeta { xid: header.xid, op, arrived };
        match op {
            OpCode::Ping => return self.serve_ping(conn, &meta, now, out),
            OpCode::MultiRead => return self.serve_multi_read(conn, &meta, record, now, out),
            OpCode::Multi => return self.refuse_malformed_multi(conn, &meta, record, now, out),
            _ => {}
        }
        let (meta, request) = (&meta, &Request::decode(op, record));
        match self.answer(conn, meta, request) {
            // The path may be a virtual znode below `/keeper`.
            Served::Now { bytes, error: Some(ErrorCode::NoNode) }
                if self.replace_reply_if_virtual(conn, (meta, request), bytes, now, out) => {}
            Served::Now { bytes, error } => self.replies().charge_and_record(conn, meta, bytes, error, now, out),
            Served::InSlices => {
                self.continue_long_request(conn, now, out);
                if self.clients.conns.get(conn).is_some_and(|c| c.long_request.is_some()) {
                    self.clients.defer(self.counters, conn);
                }
            }
            Served::Large => request.iter().for_each(|request| self.serve_large(conn, meta, request, now, out)),
            Served::ConnGone => {}
        }
    }

    /// A multi gets here only if it has a null ACL. All others go to the replica.
    #[cold]
    fn refuse_malformed_multi(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let (start, error) = (c.output.len(), ErrorCode::MarshallingError);
        Rejection::of_request(meta.op.code(), record.rest(), error).write(c, meta.xid, self.committed.applied);
        let bytes = c.output.len() - start;
        self.replies().charge_and_record(conn, meta, bytes, Some(error), now, out);
    }

    fn serve_ping(&mut self, conn: ConnId, meta: &RequestMeta, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        let start = c.output.len();
        reply::reply(&mut c.output, Xid::PING, self.committed.applied, None, |_| {});
        let bytes = c.output.len() - start;
        self.replies().charge_and_record(conn, meta, bytes, None, now, out);
    }

    /// Executes a request, and normally writes its reply. Four kinds of request are only started here, and the result
    /// tells the caller how to continue:
    ///
    /// - `Served::Large`: a value that the I/O layer can send without a copy, or many children.
    /// - `Served::InSlices`: setWatches and getEphemerals.
    ///
    /// If a reply header was already written for such a request, it is removed again.
    fn answer(&mut self, conn: ConnId, meta: &RequestMeta, request: &Result<Request<'_>, Malformed>) -> Served {
        let zxid = self.committed.applied;
        let Clients { conns, access, watches, budget, allowance, .. } = self.clients;
        let Committed { tree, listings, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        let Some(c) = conns.get_mut(conn) else { return Served::ConnGone };
        if let Ok(Request::SetWatches(lists)) = request {
            c.long_request = Some(Box::new(LongRequest::Watches(PendingWatches::new(*meta, lists))));
            return Served::InSlices;
        }
        let view = ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer);
        let start = c.output.len();
        let (mut long_request, mut is_large) = (None, false);
        // A malformed request gets an error, and the connection lives on (parity X-14).
        let request = request.as_ref().map_err(|_| ErrorCode::MarshallingError);
        let request = request.and_then(|it| view.check_rules(|| Action::of_request(it)).map(|()| it));
        let answer = |w: &mut Writer<'_>| match *request? {
            Request::GetData { ref path, watch } => {
                let node = view.readable(path)?;
                if watch {
                    allowance.set_watch(watches, metrics, c.id, watch_path(path), Mode::Data)?;
                }
                is_large = node.znode().data_len() >= ZERO_COPY_BYTES_MIN && c.allows_zero_copy;
                if !is_large {
                    write_data_and_stat(w, &node);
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
                    allowance.set_watch(watches, metrics, c.id, watch_path(path), Mode::Data)?;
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
                    allowance.set_watch(watches, metrics, c.id, watch_path(path), Mode::Child)?;
                }
                budget.charge(node.num_children() as Cost * ENTRY_COST);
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
                // Only admins see password hashes. Check the access rules only if there are hashes, because a refusal
                // is logged.
                let has_hashes = node.acl().iter().any(|entry| entry.id.scheme == "digest");
                if view.permits(&node, Perms::ADMIN) && (!has_hashes || view.allows(Action::SetAcl, path.as_bytes())) {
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
                long_request = Some((tree.list_ephemerals(c.session), prefix.into()));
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
                allowance.set_watch(watches, metrics, c.id, path, mode)?;
                w.i32(0);
                Ok(())
            }
            Request::CheckWatches { ref path, kind } => {
                super::watches::check(watches, c.id.slot, watch_path(path), kind)
            }
            Request::RemoveWatches { ref path, kind } => {
                super::watches::remove(watches, c.id.slot, watch_path(path), kind)
            }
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
        if let Some((listing, prefix)) = long_request {
            c.output.truncate(start);
            // The listing is a copy-on-write snapshot, whose cost grows with the size of the whole tree.
            budget.charge(tree.znode_count() as Cost / 8);
            let written = PartialReply::default();
            let list = ListReply { meta: *meta, zxid, listing, prefix, stat: None, parent: None, written };
            c.long_request = Some(Box::new(LongRequest::List(list)));
            return Served::InSlices;
        }
        Served::Now { bytes: c.output.len() - start, error: outcome.err() }
    }
}

/// The tree as one client may see it. Both the znodes' ACLs and the operator's access rules (`ringkeeper.accessFile`)
/// apply.
pub(crate) struct ClientView<'a> {
    pub tree: &'a Tree,
    pub rules: &'a AuthRules,
    /// The client's identities.
    pub ids: &'a [Id],
    pub peer: &'a SocketAddr,
    pub access: &'a Access,
    verdicts: acl::Verdicts,
}

impl<'a> ClientView<'a> {
    #[inline(always)]
    pub(crate) fn new(
        tree: &'a Tree,
        rules: &'a AuthRules,
        access: &'a Access,
        ids: &'a [Id],
        peer: &'a SocketAddr,
    ) -> ClientView<'a> {
        ClientView { tree, rules, ids, peer, access, verdicts: acl::Verdicts::default() }
    }

    /// Applies the access rules to a request. Every read begins here, before it looks at the tree.
    #[inline(always)]
    pub(crate) fn check_rules<'p>(&self, action: impl FnOnce() -> Option<(Action, &'p str)>) -> Result<(), ErrorCode> {
        self.check_rules_with(action, |path| self.tree.get(path).is_some())
    }

    /// As [`ClientView::check_rules`], for a read that sees another state than the tree's present one.
    #[inline(always)]
    pub(crate) fn check_rules_with<'p>(
        &self,
        action: impl FnOnce() -> Option<(Action, &'p str)>,
        exists: impl Fn(&str) -> bool,
    ) -> Result<(), ErrorCode> {
        let Some(enforcer) = &self.access.enforcer else { return Ok(()) };
        let Some((action, path)) = action() else { return Ok(()) };
        enforcer.check(&requester(self.ids, self.peer), action, path, &|| exists(path))
    }

    /// Applies the access rules to one path, such as a child in a list.
    #[inline]
    pub(crate) fn allows(&self, action: Action, path: &[u8]) -> bool {
        self.access.enforcer.as_ref().is_none_or(|it| it.allows(&requester(self.ids, self.peer), action, path))
    }

    /// As [`ClientView::allows`], without recording a refusal.
    pub(crate) fn would_allow(&self, action: Action, path: &str) -> bool {
        self.access
            .enforcer
            .as_ref()
            .is_none_or(|it| it.would_allow(&requester(self.ids, self.peer), action, path.as_bytes()))
    }

    /// Checks a read for the fast path in `burst.rs`. After true, the caller must answer the read, because a violation
    /// in report mode is already recorded. After false, nothing is recorded, and the general path refuses the read.
    #[inline]
    pub(crate) fn rules_allow_read(&self, op: OpCode, path: &[u8]) -> bool {
        let action = if op == OpCode::Exists { Action::Exists } else { Action::Read };
        self.access
            .enforcer
            .as_ref()
            .is_none_or(|it| it.allows_unless_refused(&requester(self.ids, self.peer), action, path))
    }

    /// The znode, if it is there (else NoNode) and its ACL lets this connection read it (else NoAuth).
    #[inline]
    pub(crate) fn readable(&self, path: &str) -> Result<Node<'a>, ErrorCode> {
        let node = self.tree.get(path).ok_or(ErrorCode::NoNode)?;
        if self.may_read(&node) { Ok(node) } else { Err(ErrorCode::NoAuth) }
    }

    #[inline]
    pub(crate) fn may_read(&self, node: &Node<'a>) -> bool {
        self.permits(node, Perms::READ)
    }

    /// As [`ClientView::may_read`], for a znode as it was at the start of a long read.
    pub(crate) fn may_read_seen(&self, seen: &Seen<'_>) -> bool {
        let id = seen.znode.acl_id();
        id == AclId::OPEN || self.verdicts.permits((id, seen.acl), self.ids, Perms::READ, self.rules)
    }

    #[inline]
    fn permits(&self, node: &Node<'a>, wanted: i32) -> bool {
        node.acl_id() == AclId::OPEN || self.verdicts.permits((node.acl_id(), node.acl()), self.ids, wanted, self.rules)
    }
}

#[inline]
fn write_data_and_stat(w: &mut Writer<'_>, node: &Node<'_>) {
    w.buffer(node.data());
    w.stat(&node.stat());
}

/// Writes the names of the children; returns the sum of their lengths.
#[inline]
pub(crate) fn children(w: &mut Writer<'_>, tree: &Tree, node: &Node<'_>) -> usize {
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
pub(crate) fn watch_path(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

#[inline(always)]
pub(crate) fn count_read(metrics: &mut Metrics, path: &[u8], bytes: usize) {
    // `add` returns true if the web console wants a sample.
    if metrics.read_per_namespace.add(path, (path.len() + bytes + STAT_BYTES) as u64) {
        metrics.sample_read(watch_path(&String::from_utf8_lossy(path)));
    }
}

/// Whether a client may send the operation outside a multi. deleteContainer and createSession are refused, though
/// ZooKeeper accepts them (parity UB-01, UB-02).
fn is_client_op(op: OpCode) -> bool {
    !matches!(op, OpCode::Check | OpCode::DeleteContainer | OpCode::CreateSession | OpCode::Error)
}

impl ReadHandler<'_> {
    /// Serves the first requests in a connection's queue. Stops at one that waits for the replica, when the visit's
    /// budget is used up, or when the client has to read first.
    pub(crate) fn serve_queue(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        while let Some(c) = self.clients.conns.get(conn) {
            if c.has_nothing_to_serve() {
                return;
            }
            if c.is_output_full() {
                self.clients.awaiting_flush.insert(conn);
                return;
            }
            if self.clients.budget.is_visit_over() || c.turns_to_skip > 0 {
                return self.clients.defer(self.counters, conn);
            }
            if !self.serve_queued_plain_reads(conn, now, out) {
                self.serve_front(conn, now, out);
            }
        }
    }

    /// Serves the first request in a connection's queue. The connection must have something to serve.
    pub(crate) fn serve_front(&mut self, conn: ConnId, now: Now, out: &mut Effects) {
        let Some(c) = self.clients.conns.get_mut(conn) else { return };
        if c.long_request.is_some() {
            return self.continue_long_request(conn, now, out);
        }
        let Some(pending) = c.queue.pop() else { return };
        self.clients.outstanding.remove(pending.bytes());
        match pending {
            Pending::Local { payload, arrived, .. } => {
                self.clients.budget.charge(budget::REQUEST_COST);
                self.counters.metrics.sample(Advanced::ReadCommitprocTimeMs, now.mono.millis_since(arrived));
                let mut record = Reader::with_limit(&payload, self.settings.field_bytes_max);
                let header = RequestHeader::decode(&mut record).expect("decoded when it arrived");
                self.serve(conn, header, record, arrived, now, out);
            }
            Pending::Refused { xid, rejection } => self.replies().answer_error(conn, xid, rejection, out),
            Pending::Submitted(_) => unreachable!("the caller has checked that the first request is local"),
        }
    }
}
