//! The reads beyond ZooKeeper's single ones: multiRead, Keeper's lists, and reads of the announced znodes.
//!
//! Each is answered in one piece, and so is bounded in its work and in the length of its reply.

use ringkeeper_state::mail::metrics::{Limit, Metrics};
use ringkeeper_state::tree::{Node, ZnodeKind};
use ringkeeper_state::watch::{Mode, WatchTable};
use ringkeeper_wire::base::{ConnId, ErrorCode, Instant, Now, Stat, limits, path};
use ringkeeper_wire::codec::extension::{Details, Extension, Filter, List, ListForm, Read, UNKNOWN_OPTIONS, announced};
use ringkeeper_wire::codec::jute::STAT_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::{Request, RequestHeader};
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};

use super::allowance::AllowanceShare;
use super::announced::Announcements;
use super::budget::{Cost, ENTRY, WATCH};
use super::serve::{RequestMeta, View, key};
use super::{Effects, Shard};

/// One child in a list. `None`: the client may not read it.
pub struct Child<'a> {
    pub name: &'a str,
    pub shown: Option<(Stat, Option<&'a [u8]>)>,
}

impl<'a> Child<'a> {
    pub fn of(name: &'a str, node: &Node<'a>, view: &View<'a>) -> Child<'a> {
        Child { name, shown: view.may_read(node).then(|| (node.stat(), node.data())) }
    }

    /// Its share of a reply, in bytes.
    pub fn bytes(&self, details: Details) -> usize {
        let data_bytes = 4 + self.shown.and_then(|(_, data)| data).map_or(0, <[u8]>::len);
        4 + self.name.len() + usize::from(details.stat) * STAT_BYTES + usize::from(details.data) * data_bytes
    }
}

/// The record of a list in [`ListForm::More`], or as much of it as `form` has. The stat of a child that may not be read
/// is -1 in every field, and its data is null.
pub fn write_list(w: &mut Writer<'_>, children: &[Child<'_>], parent: &Stat, shape: (ListForm, Details), more: bool) {
    let (form, details) = shape;
    w.i32(children.len() as i32);
    children.iter().for_each(|child| w.string(child.name));
    if form >= ListForm::ParentStat {
        w.stat(parent);
    }
    if form >= ListForm::Details {
        let listed = |is_wanted| if is_wanted { children } else { &[] };
        w.i32(listed(details.stat).len() as i32);
        for child in listed(details.stat) {
            match &child.shown {
                Some((stat, _)) => w.stat(stat),
                None => w.0.extend_from_slice(&[0xff; STAT_BYTES]),
            }
        }
        w.i32(listed(details.data).len() as i32);
        listed(details.data).iter().for_each(|child| w.buffer(child.shown.and_then(|(_, data)| data)));
    }
    if form >= ListForm::More {
        w.bool(more);
    }
}

/// When a connection has read Keeper's feature flags. That tells whose multiRead its client expects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum FlagsRead {
    #[default]
    Never,
    /// Behind other requests, as somebody who browses the tree does.
    Later,
    /// As ClickHouse does.
    First,
}

/// The reads of one request.
struct Reading<'a> {
    view: View<'a>,
    announcements: Announcements,
    conn: ConnId,
    flags_read: FlagsRead,
    sets_watches: bool,
    watches: &'a mut WatchTable,
    allowance: &'a AllowanceShare,
    metrics: &'a mut Metrics,
    /// The work so far, without the bytes of the reply.
    cost: Cost,
    /// The output must not get longer.
    end: usize,
}

/// The error of a request that exceeds a bound.
const TOO_MUCH: ErrorCode = ErrorCode::MarshallingError;

impl<'a> Reading<'a> {
    fn check_bounds(&mut self, output_bytes: usize) -> Result<(), ErrorCode> {
        if output_bytes <= self.end && self.cost <= limits::MULTI_READ_NANOS {
            return Ok(());
        }
        self.metrics.meet(Limit::MultiRead);
        Err(TOO_MUCH)
    }

    fn arm(&mut self, is_wanted: bool, path: &str, mode: Mode) -> Result<(), ErrorCode> {
        if !is_wanted || !self.sets_watches {
            return Ok(());
        }
        self.cost += WATCH;
        self.allowance.arm(self.watches, self.metrics, self.conn, key(path), mode)
    }

    /// Each read fails alone (parity MU-08, MU-11). ZooKeeper's clients and ClickHouse each fail at the other's form of
    /// an error.
    fn multi(&mut self, w: &mut Writer<'_>, ops: &[(i32, Read<'_>)]) -> Result<(), ErrorCode> {
        let is_zookeepers = |code: &i32| matches!(OpCode::from_i32(*code), Some(OpCode::GetData | OpCode::GetChildren));
        let as_keeper = self.flags_read == FlagsRead::First || !ops.iter().all(|(code, _)| is_zookeepers(code));
        // ZooKeeper ignores the watch flag here (parity MU-05), but a client that has seen MULTI_WATCHES relies on it.
        self.sets_watches = as_keeper || self.flags_read != FlagsRead::Never;
        for (code, read) in ops {
            self.check_bounds(w.0.len())?;
            Extension::from_i32(*code).into_iter().for_each(|extension| self.metrics.count_extra(extension));
            let start = w.0.len();
            reply::multi_header(w, *code, 0);
            match self.one(w, read) {
                Ok(()) => {}
                Err(TOO_MUCH) => return Err(TOO_MUCH),
                Err(error) => {
                    w.0.truncate(start);
                    reply::multi_header(w, if as_keeper { *code } else { OpCode::Error.code() }, error.code());
                    (!as_keeper).then(|| w.i32(error.code()));
                }
            }
        }
        reply::multi_end(w);
        Ok(())
    }

    fn one(&mut self, w: &mut Writer<'_>, read: &Read<'_>) -> Result<(), ErrorCode> {
        self.cost += ENTRY;
        match read {
            Read::Exists { path, watch } | Read::GetData { path, watch } => {
                let has_data = matches!(read, Read::GetData { .. });
                let (node, announced) = (self.view.readable(path), self.announcements.get(path));
                let found = match (&node, &announced) {
                    (Err(ErrorCode::NoNode), Some((data, stat))) => Ok((Some(&data[..]), *stat)),
                    _ => node.map(|node| (node.data(), node.stat())),
                };
                let is_awaited = !has_data && found == Err(ErrorCode::NoNode) && path::is_valid(path);
                self.arm(*watch && (found.is_ok() || is_awaited), path, Mode::Data)?;
                let (data, stat) = found?;
                if has_data {
                    w.buffer(data);
                }
                w.stat(&stat);
                Ok(())
            }
            Read::List(list) => match (self.view.readable(&list.path), Announcements::children(&list.path)) {
                // A recursive deletion by a ZooKeeper client must not find children below a znode that does not exist.
                (Err(ErrorCode::NoNode), Some(paths)) if paths.is_empty() || self.flags_read != FlagsRead::Never => {
                    self.list_announced(w, list, paths)
                }
                (node, _) => self.list(w, list, &node?),
            },
            Read::ListRecursive { path, limit } => self.list_recursive(w, self.view.readable(path)?, *limit as usize),
            Read::Page(_) => unreachable!("a page is served by `pages.rs`, and refused in a multiRead"),
            Read::Refused(error) => Err(*error),
        }
    }

    fn list(&mut self, w: &mut Writer<'_>, list: &List<'_>, parent: &Node<'a>) -> Result<(), ErrorCode> {
        let (tree, is_plain) = (self.view.tree, list.filter == Filter::All && list.details == Details::default());
        if is_plain && list.form <= ListForm::ParentStat {
            // As long as ZooKeeper would send it.
            self.arm(list.watch, &list.path, Mode::Child)?;
            self.cost += parent.num_children() as Cost * ENTRY;
            super::serve::children(w, tree, parent);
            (list.form == ListForm::ParentStat).then(|| w.stat(&parent.stat()));
            return Ok(());
        }
        let (mut children, mut bytes, mut more) = (Vec::new(), w.0.len(), false);
        for (name, node) in tree.children(parent).zip(tree.child_nodes(parent)) {
            self.cost += ENTRY;
            self.check_bounds(bytes)?;
            let child = Child::of(name, &node, &self.view);
            if !is_plain && child.shown.is_none() {
                return Err(ErrorCode::NoAuth);
            }
            let is_ephemeral = matches!(node.kind(), ZnodeKind::Ephemeral(_));
            if list.filter != Filter::All && is_ephemeral != (list.filter == Filter::Ephemeral) {
                continue;
            }
            more = children.len() == list.limit;
            if more {
                break;
            }
            bytes += child.bytes(list.details);
            children.push(child);
        }
        self.arm(list.watch, &list.path, Mode::Child)?;
        write_list(w, &children, &parent.stat(), (list.form, list.details), more);
        Ok(())
    }

    fn list_announced(&mut self, w: &mut Writer<'_>, list: &List<'_>, paths: &[&str]) -> Result<(), ErrorCode> {
        self.arm(list.watch, &list.path, Mode::Child)?;
        let listed = paths.iter().filter(|_| list.filter != Filter::Ephemeral);
        let znodes: Vec<_> = listed.filter_map(|path| Some((*path, self.announcements.get(path)?))).collect();
        let children: Vec<_> = (znodes.iter().take(list.limit))
            .map(|(path, (data, stat))| Child { name: &path[list.path.len() + 1..], shown: Some((*stat, Some(data))) })
            .collect();
        let parent = Stat { num_children: paths.len() as i32, ..Stat::default() };
        write_list(w, &children, &parent, (list.form, list.details), children.len() < znodes.len());
        Ok(())
    }

    /// Breadth first, without the branches that may not be read.
    fn list_recursive(&mut self, w: &mut Writer<'_>, top: Node<'a>, limit: usize) -> Result<(), ErrorCode> {
        let (mut found, mut next, mut bytes) = (vec![top], 0, w.0.len());
        while let Some(parent) = found.get(next).copied().filter(|_| found.len() <= limit) {
            next += 1;
            for node in self.view.tree.child_nodes(&parent) {
                self.cost += ENTRY;
                self.check_bounds(bytes)?;
                if found.len() > limit {
                    break;
                }
                if self.view.may_read(&node) {
                    bytes += 4 + node.znode().path_bytes().len();
                    found.push(node);
                }
            }
        }
        w.i32(found.len() as i32 - 1);
        found[1..].iter().for_each(|node| w.string(node.path()));
        Ok(())
    }
}

fn error_of(malformed: Malformed) -> ErrorCode {
    if malformed == UNKNOWN_OPTIONS { ErrorCode::Unimplemented } else { ErrorCode::MarshallingError }
}

impl Shard {
    /// Answers a multiRead.
    #[inline(never)]
    pub(super) fn serve_multi_read(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        let ops = Read::decode_multi(record).map_err(error_of);
        self.serve_reading(conn, meta, now, out, |reading, w| reading.multi(w, &ops?));
    }

    /// Answers a read that ZooKeeper does not have. To the usual metrics it is a getChildren2.
    #[inline(never)]
    pub(super) fn serve_extension(
        &mut self,
        conn: ConnId,
        (extension, header, arrived): (Extension, RequestHeader, Instant),
        record: Reader<'_>,
        now: Now,
        out: &mut Effects,
    ) {
        self.metrics.count_extra(extension);
        let meta = RequestMeta { xid: header.xid, op: OpCode::GetChildren2, arrived };
        match Read::decode(extension.code(), &mut record.clone()).map_err(error_of) {
            Ok(Read::Page(page)) => self.serve_page(conn, meta, page, now, out),
            // ClickHouse lists every znode in this way, however many children it has.
            Ok(Read::List(List { filter: Filter::All, form: ListForm::ParentStat, .. })) => {
                // The record begins as that of a getChildren2.
                self.serve(conn, RequestHeader { op: meta.op.code(), ..header }, record, arrived, now, out);
            }
            read => self.serve_reading(conn, &meta, now, out, |reading, w| reading.one(w, &read?)),
        }
    }

    /// The read of an announced znode that this request is, if it has found no real one.
    fn as_announced<'a>(request: &Request<'a>) -> Option<Read<'a>> {
        let is_announced = |path: &str| Announcements::children(path).is_some();
        Some(match *request {
            Request::Exists { ref path, watch } if is_announced(path) => Read::Exists { path: path.clone(), watch },
            Request::GetData { ref path, watch } if is_announced(path) => Read::GetData { path: path.clone(), watch },
            Request::GetChildren { ref path, watch, with_stat } if is_announced(path) => {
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

    /// A request has got NoNode, in a reply of `bytes`. If it is about an announced znode, that reply is replaced.
    #[inline(never)]
    pub(super) fn serve_announced(
        &mut self,
        conn: ConnId,
        (meta, request): (&RequestMeta, &Result<Request<'_>, Malformed>),
        bytes: usize,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let Some(read) = &request.as_ref().ok().and_then(Shard::as_announced) else { return false };
        self.conns.get_mut(conn).into_iter().for_each(|c| c.output.truncate(c.output.len() - bytes));
        if matches!(read, Read::GetData { path, .. } if path == announced::FEATURE_FLAGS)
            && let Some(c) = self.conns.get_mut(conn)
        {
            let is_first = matches!(c.stats.last_op, None | Some(OpCode::CreateSession | OpCode::Ping));
            c.extras.used().flags_read =
                c.extras.flags_read().max(if is_first { FlagsRead::First } else { FlagsRead::Later });
        }
        self.serve_reading(conn, meta, now, out, |reading, w| reading.one(w, read));
        true
    }

    fn serve_reading(
        &mut self,
        conn: ConnId,
        meta: &RequestMeta,
        now: Now,
        out: &mut Effects,
        read: impl FnOnce(&mut Reading<'_>, &mut Writer<'_>) -> Result<(), ErrorCode>,
    ) {
        let announcements = self.announcements();
        let Shard { conns, tree, watches, settings, metrics, budget, allowance, applied, .. } = self;
        let Some(c) = conns.get_mut(conn) else { return };
        let (view, start) = (View { tree, rules: &settings.auth, ids: &c.ids }, c.output.len());
        let end = start + limits::MULTI_READ_FRAMES * settings.frame_bytes_max;
        let mut reading = Reading {
            view,
            announcements,
            conn,
            flags_read: c.extras.flags_read(),
            sets_watches: true,
            watches,
            allowance,
            metrics,
            cost: 0,
            end,
        };
        let outcome = reply::reply_or_error(&mut c.output, meta.xid, *applied, |w| read(&mut reading, w));
        budget.charge(reading.cost);
        let bytes = c.output.len() - start;
        self.finish_request(conn, meta, bytes, outcome.err(), now, out);
    }
}
