//! Serves getChildren for znodes with many children, and getData for large values.
//!
//! Children come from a cache of sorted names, which may take several turns to build. Long replies refer to the cached
//! names or to the value, instead of copying them.
//!
//! A request's first slice may add an entry to the cache if there is spare memory (`Claim::Spare`). Later slices only
//! continue that entry (`Claim::Continue`).

use std::borrow::Cow;

use ringkeeper_state::listings::{Claim, Listed, Slice};
use ringkeeper_state::tree::Node;
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now};
use ringkeeper_wire::codec::frame::LENGTH_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::reply;
use ringkeeper_wire::codec::request::Request;

use super::lending::ZERO_COPY_BYTES_MIN;
use super::long_reply::{LongReply, Pieces};
use super::serve::{ClientView, RequestMeta, children, count_read, watch_path};
use super::shared_bodies::Version;
use crate::shard::Effects;
use crate::shard::clients::Clients;
use crate::shard::committed::Committed;
use crate::shard::handlers::ReadHandler;
use crate::shard::limits::budget::{self, Cost, ENTRY_COST, SORT_COST};
use crate::shard::limits::slices::{ListReply, LongRequest, PartialReply};
use crate::shard::reports::counters::ReplyStats;
use crate::shard::reports::slow::AnsweredRead;

/// A getChildren that waits for the sorted names. It reads the tree and sets its watch only when they are ready.
#[derive(Debug)]
pub(crate) struct ChildrenRequest<'a> {
    meta: RequestMeta,
    pub path: Cow<'a, str>,
    watch: bool,
    /// How the request may obtain memory in the cache.
    claim: Claim,
}

enum ListProgress {
    /// The reply is in the output.
    Written,
    /// The body of a long reply is complete, but is not in the output.
    Long(Pieces),
    /// The request continues in a later turn.
    Unfinished(LongRequest),
}

impl Committed {
    /// As `cost`, for the reply to a getChildren.
    pub(crate) fn listing_cost(&self, parent: &Node<'_>) -> Cost {
        let count = parent.num_children();
        match self.listings.are_many(count) {
            true => self.listings.wire_bytes(parent).map_or(count as Cost * SORT_COST, budget::cost_of_bytes),
            false => count as Cost * ENTRY_COST,
        }
    }
}

impl ReadHandler<'_> {
    #[inline(never)]
    pub(crate) fn serve_large(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        request: &Request<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let rest = match request {
            Request::GetData { path, .. } => self.reply_with_shared_value(conn, meta, path, now, out),
            Request::GetChildren { path, watch, .. } => {
                let request =
                    ChildrenRequest { meta: *meta, path: Cow::Borrowed(path), watch: *watch, claim: Claim::Spare };
                self.continue_children(conn, request, now, out)
            }
            _ => unreachable!("no other request is called large"),
        };
        self.clients.continue_later(self.counters, conn, rest);
    }

    /// Answers the request, or sorts one more batch of names. Returns the remaining work, if any.
    pub(crate) fn continue_children(
        &mut self,
        conn: ConnId,
        request: ChildrenRequest<'_>,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let (meta, start) = (request.meta, self.clients.conns.get(conn)?.output.len());
        let error = match self.list_children(conn, request, now) {
            Ok(ListProgress::Unfinished(rest)) => return Some(rest),
            Ok(ListProgress::Long(rest)) => return self.answer_in_pieces(conn, &meta, rest, now, out),
            Ok(ListProgress::Written) => None,
            Err(error) => Some(error),
        };
        let output = &mut self.clients.conns.get_mut(conn)?.output;
        if error.is_some() {
            reply::reply(output, meta.xid, self.committed.applied, error, |_| {});
        }
        let bytes = output.len() - start;
        self.replies().charge_and_record(conn, &meta, bytes, error, now, out);
        None
    }

    /// Does one slice of a getChildren. Once the names are sorted, a short list is copied into the output. A list of
    /// `ZERO_COPY_BYTES_MIN` or more is returned as references to the cache.
    fn list_children(
        &mut self,
        conn: ConnId,
        request: ChildrenRequest<'_>,
        now: Now,
    ) -> Result<ListProgress, ErrorCode> {
        let ChildrenRequest { meta, path, watch, claim } = request;
        let Clients { conns, access, watches, budget, allowance, shared_bodies, .. } = self.clients;
        let Committed { tree, listings, applied, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        let c = conns.get_mut(conn).expect("the caller has found it");
        let parent = ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer).readable(&path)?;
        let mut slice = Slice::of(settings.entries_at_once);
        let listed = listings.get(tree, &parent, claim, &mut slice, now.mono);
        budget.charge(slice.spent as Cost * SORT_COST);
        if let Listed::Unfinished = listed {
            let request = ChildrenRequest { meta, path: path.into_owned().into(), watch, claim: Claim::Continue };
            return Ok(ListProgress::Unfinished(LongRequest::Children(request)));
        }
        if watch {
            allowance.set_watch(watches, metrics, conn, watch_path(&path), Mode::Child)?;
        }
        let stat = (meta.op == OpCode::GetChildren2).then(|| parent.stat());
        // The names are not cached, so list them from the tree: in slices if there are many, otherwise at once.
        let Listed::Ready(names) = listed else {
            if parent.num_children() > settings.entries_at_once {
                // `list_children` takes a copy-on-write snapshot, whose cost grows with the size of the whole tree.
                budget.charge(tree.znode_count() as Cost / 8);
                let (listing, parent, written) =
                    (tree.list_children(&parent), Some(path.into()), PartialReply::default());
                let list = ListReply { meta, zxid: *applied, listing, prefix: "".into(), stat, parent, written };
                return Ok(ListProgress::Unfinished(LongRequest::List(list)));
            }
            budget.charge(parent.num_children() as Cost * ENTRY_COST);
            reply::reply(&mut c.output, meta.xid, *applied, None, |w| {
                count_read(metrics, path.as_bytes(), children(w, tree, &parent));
                stat.iter().for_each(|stat| w.stat(stat));
            });
            return Ok(ListProgress::Written);
        };
        count_read(metrics, path.as_bytes(), names.wire_bytes() - names.count() * LENGTH_BYTES);
        if names.wire_bytes() < ZERO_COPY_BYTES_MIN {
            reply::reply(&mut c.output, meta.xid, *applied, None, |w| {
                w.i32(names.count() as i32);
                names.pieces().iter().for_each(|piece| w.0.extend_from_slice(piece.bytes()));
                stat.iter().for_each(|stat| w.stat(stat));
            });
            return Ok(ListProgress::Written);
        }
        let mut body = Pieces::default();
        budget.charge(budget::cost_of_bytes(body.names(names)));
        stat.iter().for_each(|stat| body.writer().stat(stat));
        // Replies that share these names count their memory only once. The address identifies this copy of the names.
        let last_piece = names.pieces().last().map_or(0, |piece| piece.bytes().as_ptr().addr());
        body.shared =
            Some(shared_bodies.hold(&path, Version::Children { pzxid: parent.pzxid(), last_piece }, body.len()));
        Ok(ListProgress::Long(body))
    }

    /// Answers a getData without copying the value. The caller has checked that the read succeeds.
    fn reply_with_shared_value(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        path: &str,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let (node, mut body) = (self.committed.tree.get(path).expect("the caller has found it"), Pieces::default());
        let copied = body.value(node.znode());
        body.writer().stat(&node.stat());
        // `value` normally refers to the znode and copies nothing. All replies that refer to the same version then
        // count its memory only once, through `shared_bodies`.
        let version =
            (copied == 0).then(|| Version::Value { mzxid: node.znode().mzxid(), aversion: node.znode().aversion() });
        body.shared = version.map(|version| self.clients.shared_bodies.hold(path, version, body.len()));
        self.answer_in_pieces(conn, meta, body, now, out)
    }

    /// Writes the reply's header, and starts sending the body `rest`. Returns the remaining work, if any.
    fn answer_in_pieces(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        rest: Pieces,
        now: Now,
        out: &mut Effects,
    ) -> Option<LongRequest> {
        let bytes =
            rest.write_head(&mut self.clients.conns.get_mut(conn)?.output, meta.xid, self.committed.applied, None);
        self.replies().record_replies(conn, &ReplyStats::single(meta, bytes, None), now, out);
        let read = AnsweredRead { meta: *meta, zxid: self.committed.applied, at: now };
        self.clients.begin_reply(conn, LongReply { rest, events: Vec::new(), read }, out)
    }
}
