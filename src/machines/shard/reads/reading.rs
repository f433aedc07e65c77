//! Builds the reply to a multiRead, or to one of ClickHouse Keeper's list operations.
//!
//! The work is done in slices. A slice can stop after any znode, and [`Progress`] lets a later turn continue. All
//! slices see the tree as it was when the request started.
//!
//! A list's first slice may add an entry to the cache of sorted names if there is spare memory (`Claim::Spare`). Later
//! slices only continue that entry (`Claim::Continue`).

use std::collections::VecDeque;

use ringkeeper_state::access::Action;
use ringkeeper_state::listings::{Claim, Listed, Listings, Slice};
use ringkeeper_state::mail::metrics::Metrics;
use ringkeeper_state::tree::{Children, PREFETCHED, ReadPoint, Seen, Znode};
use ringkeeper_state::watch::{Mode, WatchTable};
use ringkeeper_wire::base::{Allowance, ConnId, ErrorCode, Instant, SessionId, Stat, path};
use ringkeeper_wire::codec::extension::{Details, Extension, Filter, List, ListForm, Read, UNKNOWN_OPTIONS};
use ringkeeper_wire::codec::jute::STAT_BYTES;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, reply};

use super::announced::{KeeperFlagsRead, VirtualZnodes};
use super::later_events::EventsDuringRead;
use super::long_reply::Pieces;
use super::pages::{Child, write_list};
use super::serve::{ClientView, watch_path};
use crate::shard::limits::allowance::AllowanceShare;
use crate::shard::limits::budget::{self, Cost, ENTRY_COST, SORT_COST, WATCH_COST};

/// Each child counts as at least this many reply bytes, even if it is filtered out. So the size limit also bounds the
/// work.
const CHILD_BYTES_MIN: usize = 16;

const MULTI_HEADER_BYTES: usize = 9;

/// The state of a request between two slices.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    stage: Stage,
    /// Where the next operation begins in the record of a multiRead.
    next_op_offset: usize,
    /// The opcode of the current operation of a multiRead, until the header of its result is written.
    code: Option<i32>,
    /// Whether the multiRead has an operation other than getData and getChildren. Final after `Stage::Checking`.
    has_keepers_ops: bool,
    /// Whether an operation of the multiRead has failed.
    has_failure: bool,
    /// The operations of a multiRead that the first pass has seen.
    op_count: usize,
    /// The bytes of a multiRead's reply that are neither values nor names.
    framing_bytes: usize,
    /// The number of children counted or visited in this stage.
    child_count: usize,
    /// The unfinished list of the current operation. It is completed before the next operation starts.
    list: Option<PendingList>,
    /// The body of the reply so far.
    pub reply: Pieces,
    /// The watch events to send after the reply.
    pub events: EventsDuringRead,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Stage {
    /// The request is one read.
    #[default]
    Single,
    /// The first pass over a multiRead only decodes it, so that a malformed request sets no watch.
    Checking,
    /// The second pass executes the operations.
    Answering,
}

/// A list operation that is in progress. `Children` is a cursor over a znode's children.
#[derive(Debug)]
enum PendingList {
    /// Writes all names directly into the reply, followed by the parent's stat if it was requested.
    Names(Children, Option<Stat>),
    /// Gives the same result from the cache of sorted names, once that is ready.
    Sorted(Box<AwaitedNames>),
    Filtered(Box<FilteredChildren>),
    Subtree(Box<Subtree>),
}

/// A list that waits for the cache to sort its names. `children` is the fallback if the cache cannot be used.
#[derive(Debug)]
struct AwaitedNames {
    parent: Znode,
    stat: Stat,
    with_stat: bool,
    children: Children,
    claim: Claim,
}

/// A list with a filter, a limit, stats or data.
#[derive(Debug)]
struct FilteredChildren {
    list: List<'static>,
    parent: Stat,
    children: Children,
    count: usize,
    /// The encoded names, stats and data. The reply has them as three separate lists.
    columns: [Pieces; 3],
}

/// A recursive listing. `parents` has a cursor for each znode whose children are still to be listed.
#[derive(Debug)]
struct Subtree {
    parents: VecDeque<Children>,
    limit: usize,
    count: usize,
    paths: Pieces,
}

impl Progress {
    pub(crate) fn new(stage: Stage) -> Progress {
        Progress { stage, ..Progress::default() }
    }

    /// The setting whose limit a multiRead has exceeded so far, if any (parity MU-21).
    pub(crate) fn exceeded_setting(&self, limits: &Allowance) -> Option<&'static str> {
        let bytes =
            if self.stage == Stage::Answering { self.reply_bytes().saturating_sub(self.framing_bytes) } else { 0 };
        [
            ("multiRead.maxOps", self.op_count, limits.multi_read_ops),
            ("multiRead.maxResponseBytes", bytes, limits.multi_read_bytes),
        ]
        .into_iter()
        .find_map(|(setting, used, limit)| (limit != 0 && used > limit).then_some(setting))
    }

    /// Writes the success header of the current operation, and returns the buffer for its result.
    fn begin_result(&mut self) -> &mut Pieces {
        if let Some(code) = self.code.take() {
            reply::multi_header(&mut self.reply.writer(), code, 0);
        }
        &mut self.reply
    }

    pub(crate) fn reply_bytes(&self) -> usize {
        self.reply.len()
            + match &self.list {
                None | Some(PendingList::Names(..) | PendingList::Sorted(_)) => 0,
                Some(PendingList::Filtered(filtered)) => filtered.columns.iter().map(Pieces::len).sum(),
                Some(PendingList::Subtree(subtree)) => {
                    subtree.paths.len() + subtree.parents.len() * size_of::<Children>()
                }
            }
    }

    /// The length of the reply so far, as it counts for the limit.
    pub(crate) fn counted_bytes(&self) -> usize {
        self.reply_bytes().max(self.child_count * CHILD_BYTES_MIN)
    }
}

/// One slice of the work.
pub(crate) struct ReplyBuilder<'a> {
    pub progress: &'a mut Progress,
    /// Shows the tree as of the request's start. A `Seen` is a znode in that state.
    pub point: &'a ReadPoint,
    pub view: ClientView<'a>,
    pub virtual_znodes: VirtualZnodes,
    pub conn: ConnId,
    /// Whether the client has read Keeper's feature flags. `InFirstRequest` (in its first request) identifies
    /// ClickHouse.
    pub flags_read: KeeperFlagsRead,
    pub watches: &'a mut WatchTable,
    pub allowance: &'a mut AllowanceShare,
    pub metrics: &'a mut Metrics,
    /// The cache of sorted names. `None` if the shard's tree was replaced after the read started.
    pub listings: Option<&'a mut Listings>,
    pub entries_at_once: usize,
    pub now: Instant,
    /// The estimated work of this slice so far, in nanoseconds. The slice ends at `cost_max`.
    pub cost: Cost,
    pub cost_max: Cost,
}

pub(crate) fn error_of(malformed: Malformed) -> ErrorCode {
    if malformed == UNKNOWN_OPTIONS { ErrorCode::Unimplemented } else { ErrorCode::MarshallingError }
}

impl<'a> ReplyBuilder<'a> {
    /// Works until the slice's budget is used up, and returns whether the reply is complete. `record` is the whole body
    /// of a multiRead. An `Err` fails the whole request.
    pub(crate) fn advance(&mut self, record: &Reader<'_>) -> Result<bool, ErrorCode> {
        let mut prefetched_to = 0;
        while self.cost < self.cost_max {
            let outcome = match (self.progress.list.take(), self.progress.stage) {
                (Some(list), _) => self.continue_list(list).map(|rest| self.progress.list = rest),
                (None, Stage::Single) => return Ok(true),
                (None, Stage::Checking) => self.next_op(record).map(|op| self.validate_op(op)),
                (None, Stage::Answering) => {
                    if self.progress.next_op_offset >= prefetched_to {
                        prefetched_to = self.prefetch(record);
                    }
                    let Some((code, read)) = self.next_op(record)? else {
                        reply::multi_end(&mut self.progress.reply.writer());
                        self.progress.framing_bytes += MULTI_HEADER_BYTES;
                        return Ok(true);
                    };
                    Extension::from_i32(code).into_iter().for_each(|extension| self.metrics.count_extra(extension));
                    self.progress.code = Some(code);
                    // A result starts with the length of its value or list, or with an error code.
                    self.progress.framing_bytes += MULTI_HEADER_BYTES + size_of::<i32>();
                    self.begin(&read)
                }
            };
            outcome.or_else(|error| self.fail(error))?;
        }
        Ok(false)
    }

    /// Loads the znodes of the next standard ZooKeeper reads into the CPU cache. Returns the offset reached in
    /// `record`.
    fn prefetch(&self, record: &Reader<'_>) -> usize {
        let mut rest = Reader::new(&record.rest()[self.progress.next_op_offset..]);
        let paths = std::iter::from_fn(|| {
            let (code, _done, _error) = (rest.i32().ok()?, rest.bool().ok()?, rest.i32().ok()?);
            let path = OpCode::is_path_read(code).then(|| rest.buffer())?.ok()?;
            rest.bool().ok().and(path)
        });
        self.view.tree.prefetch(paths.take(PREFETCHED));
        record.rest().len() - rest.rest().len()
    }

    fn next_op<'r>(&mut self, record: &Reader<'r>) -> Result<Option<(i32, Read<'r>)>, ErrorCode> {
        let mut rest = record.clone();
        let op =
            rest.take(self.progress.next_op_offset).and_then(|_| Read::decode_next(&mut rest)).map_err(error_of)?;
        let end = record.rest().len() - rest.rest().len();
        self.cost += budget::cost_of_bytes(end - std::mem::replace(&mut self.progress.next_op_offset, end));
        Ok(op)
    }

    /// Handles one operation in the first pass. Counts the children to be listed, so that a request for far too many is
    /// refused early. `None` is the end of the request, and starts the second pass.
    fn validate_op(&mut self, op: Option<(i32, Read<'_>)>) {
        let Some((code, read)) = op else {
            (self.progress.stage, self.progress.next_op_offset, self.progress.child_count) = (Stage::Answering, 0, 0);
            return;
        };
        self.progress.op_count += 1;
        self.progress.has_keepers_ops |= !matches!(OpCode::from_i32(code), Some(OpCode::GetData | OpCode::GetChildren));
        if let Read::List(list) = read
            && self.view.would_allow(Action::Read, &list.path)
        {
            self.cost += ENTRY_COST;
            let count = self.readable(&list.path).map_or(0, |parent| parent.stat.num_children as usize);
            self.progress.child_count += count.min(list.limit);
        }
    }

    /// Whether errors are encoded as Keeper encodes them. ZooKeeper clients and ClickHouse cannot decode each other's
    /// form.
    fn answers_as_keeper(&self) -> bool {
        self.flags_read == KeeperFlagsRead::InFirstRequest || self.progress.has_keepers_ops
    }

    /// Writes an error result for the current operation. The other operations of a multiRead continue (parity MU-08,
    /// MU-11). Returns `Err` if the whole request must fail.
    pub(crate) fn fail(&mut self, error: ErrorCode) -> Result<(), ErrorCode> {
        // ClickHouse treats NoAuth as temporary and retries for minutes, so it gets AuthFailed instead.
        let is_denied = error == ErrorCode::NoAuth && self.flags_read == KeeperFlagsRead::InFirstRequest;
        let error = if is_denied { ErrorCode::AuthFailed } else { error };
        // Without `code`, this is not an operation of a multiRead, and the error applies to the whole request.
        let code = self.progress.code.take().ok_or(error)?;
        // ClickHouse looks only at the first error of a multiRead. If that is a harmless NoNode, it would treat a later
        // forbidden znode as empty. So a denial after another error fails the whole request.
        if std::mem::replace(&mut self.progress.has_failure, true) && is_denied {
            return Err(error);
        }
        let as_keeper = self.answers_as_keeper();
        let w = &mut self.progress.reply.writer();
        reply::multi_header(w, if as_keeper { code } else { OpCode::Error.code() }, error.code());
        (!as_keeper).then(|| w.i32(error.code()));
        Ok(())
    }

    fn set_watch(&mut self, is_wanted: bool, path: &str, mode: Mode) -> Result<(), ErrorCode> {
        // ZooKeeper ignores the watch flag in a multiRead (parity MU-05). A client that has seen Keeper's feature flag
        // MULTI_WATCHES relies on the watch.
        let is_zookeeper_client = self.flags_read == KeeperFlagsRead::Never && !self.answers_as_keeper();
        if !is_wanted || is_zookeeper_client && self.progress.stage != Stage::Single {
            return Ok(());
        }
        self.cost += WATCH_COST;
        // If the znode has changed since the read started, the watch fires instead of being set.
        if self.progress.events.fire_if_missed(watch_path(path), mode) {
            return Ok(());
        }
        self.allowance.set_watch(self.watches, self.metrics, self.conn, watch_path(path), mode)
    }

    fn readable(&self, path: &str) -> Result<Seen<'a>, ErrorCode> {
        let seen = self.point.get(self.view.tree, path).ok_or(ErrorCode::NoNode)?;
        if self.view.may_read_seen(&seen) { Ok(seen) } else { Err(ErrorCode::NoAuth) }
    }

    /// Checks a child's ACL and access rule, which may both differ from its parent's.
    #[inline]
    fn may_read_child(&self, child: &Seen<'_>) -> bool {
        self.view.may_read_seen(child) && self.view.allows(Action::Read, child.znode.path_bytes())
    }

    /// Answers one read, or opens its list.
    pub(crate) fn begin(&mut self, read: &Read<'_>) -> Result<(), ErrorCode> {
        self.cost += ENTRY_COST;
        self.view.check_rules_with(|| Action::of_read(read), |path| self.point.get(self.view.tree, path).is_some())?;
        match read {
            Read::Exists { path, watch } => self.answer_znode_read(path, *watch, false),
            Read::GetData { path, watch } => self.answer_znode_read(path, *watch, true),
            Read::List(list) => match (self.readable(&list.path), VirtualZnodes::children(&list.path)) {
                // List the virtual children of `/keeper` only for a client that has read the feature flags. Other
                // clients get NoNode, or a recursive delete would find children that it cannot delete.
                (Err(ErrorCode::NoNode), Some(paths))
                    if paths.is_empty() || self.flags_read != KeeperFlagsRead::Never =>
                {
                    self.list_virtual_children(list, paths)
                }
                (parent, _) => self.open_list(list, &parent?),
            },
            Read::ListRecursive { path, limit } => {
                let parents = [self.readable(path)?.children()].into();
                let subtree = Subtree { parents, limit: *limit as usize, count: 0, paths: Pieces::default() };
                self.progress.list = Some(PendingList::Subtree(Box::new(subtree)));
                Ok(())
            }
            // A page may have to wait for the sorted names, so it is not allowed in a multiRead.
            Read::Page(_) => Err(ErrorCode::BadArguments),
            Read::Refused(error) => Err(*error),
        }
    }

    /// Answers a getData (`with_data`) or an exists.
    fn answer_znode_read(&mut self, path: &str, watch: bool, with_data: bool) -> Result<(), ErrorCode> {
        let seen = self.readable(path);
        let is_missing = matches!(seen, Err(ErrorCode::NoNode));
        let virtual_znode = is_missing.then(|| self.virtual_znodes.get(path)).flatten();
        // An exists also watches a missing znode, for its creation.
        let watches_creation = !with_data && is_missing && path::is_valid(path);
        self.set_watch(watch && (seen.is_ok() || virtual_znode.is_some() || watches_creation), path, Mode::Data)?;
        if let Some((data, stat)) = virtual_znode {
            let mut w = self.progress.begin_result().writer();
            with_data.then(|| w.buffer(Some(&data)));
            w.stat(&stat);
            return Ok(());
        }
        let (seen, result) = (seen?, self.progress.begin_result());
        let copied = if with_data { result.value(seen.znode) } else { 0 };
        result.writer().stat(&seen.stat);
        self.progress.framing_bytes += STAT_BYTES;
        self.cost += budget::cost_of_bytes(copied);
        Ok(())
    }

    fn list_virtual_children(&mut self, list: &List<'_>, paths: &[&str]) -> Result<(), ErrorCode> {
        self.set_watch(list.watch, &list.path, Mode::Child)?;
        self.cost += paths.len() as Cost * ENTRY_COST;
        let listed = paths.iter().filter(|_| list.filter != Filter::Ephemeral);
        let znodes: Vec<_> = listed.filter_map(|path| Some((*path, self.virtual_znodes.get(path)?))).collect();
        let children: Vec<_> = (znodes.iter().take(list.limit))
            .map(|(path, (data, stat))| Child {
                name: &path[list.path.len() + 1..],
                stat_and_data: Some((*stat, Some(data))),
            })
            .collect();
        let parent = Stat { num_children: paths.len() as i32, ..Stat::default() };
        let has_more = children.len() < znodes.len();
        write_list(&mut self.progress.begin_result().writer(), &children, &parent, (list.form, list.details), has_more);
        Ok(())
    }

    fn open_list(&mut self, list: &List<'_>, parent: &Seen<'_>) -> Result<(), ErrorCode> {
        let (znode, children, parent) = (parent.znode, parent.children(), parent.stat);
        self.progress.list = Some(if list.filter == Filter::All && list.form <= ListForm::ParentStat {
            self.set_watch(list.watch, &list.path, Mode::Child)?;
            let with_stat = list.form == ListForm::ParentStat;
            if self.listings.as_ref().is_some_and(|it| it.are_many(parent.num_children as usize)) {
                let names =
                    AwaitedNames { parent: znode.clone(), stat: parent, with_stat, children, claim: Claim::Spare };
                PendingList::Sorted(Box::new(names))
            } else {
                self.begin_walk(children, parent, with_stat)
            }
        } else {
            let list = List { path: list.path.to_string().into(), ..*list };
            PendingList::Filtered(Box::new(FilteredChildren {
                list,
                parent,
                children,
                count: 0,
                columns: Default::default(),
            }))
        });
        Ok(())
    }

    fn begin_walk(&mut self, children: Children, parent: Stat, with_stat: bool) -> PendingList {
        self.progress.begin_result().writer().i32(parent.num_children);
        PendingList::Names(children, with_stat.then_some(parent))
    }

    /// Answers from the cached names, which follow the current tree. Falls back to walking the children if they have
    /// changed since the read started.
    fn continue_sorted(&mut self, list: &AwaitedNames) -> Option<PendingList> {
        let (tree, mut slice) = (self.view.tree, Slice::of(self.entries_at_once));
        let (Some(listings), Some(parent)) = (&mut self.listings, tree.current(&list.parent)) else {
            return Some(self.begin_walk(list.children, list.stat, list.with_stat));
        };
        let listed = listings.get(tree, &parent, list.claim, &mut slice, self.now);
        self.cost += ENTRY_COST + slice.spent as Cost * SORT_COST;
        match listed {
            // The children are unchanged if both pzxid and count are. A delete always raises the pzxid. A create may
            // leave it as it is, but raises the count.
            Listed::Ready(names)
                if (parent.pzxid(), names.count() as i32) == (list.stat.pzxid, list.stat.num_children) =>
            {
                self.progress.child_count += names.count();
                let result = self.progress.begin_result();
                self.cost += budget::cost_of_bytes(result.names(names));
                list.with_stat.then(|| result.writer().stat(&list.stat));
                None
            }
            Listed::Unfinished => {
                let names = AwaitedNames { parent: list.parent.clone(), claim: Claim::Continue, ..*list };
                Some(PendingList::Sorted(Box::new(names)))
            }
            Listed::Ready(_) | Listed::Few | Listed::NoRoom => {
                Some(self.begin_walk(list.children, list.stat, list.with_stat))
            }
        }
    }

    /// Continues a list, and returns it if it is still unfinished at the end of the slice.
    fn continue_list(&mut self, mut list: PendingList) -> Result<Option<PendingList>, ErrorCode> {
        while self.cost < self.cost_max {
            let copied = match &mut list {
                PendingList::Names(children, parent) => self.next_name(children, parent.as_ref()),
                PendingList::Sorted(names) => return Ok(self.continue_sorted(names)),
                PendingList::Filtered(filtered) => self.next_filtered(filtered)?,
                PendingList::Subtree(subtree) => self.next_descendant(subtree),
            };
            let Some(copied) = copied else { return Ok(None) };
            self.cost += ENTRY_COST + budget::cost_of_bytes(copied);
            self.progress.child_count += 1;
        }
        Ok(Some(list))
    }

    // Each `next_` method handles one child, and returns the number of bytes copied, or `None` when the result is
    // complete.

    fn next_name(&mut self, children: &mut Children, parent: Option<&Stat>) -> Option<usize> {
        let (name, mut w) = (self.point.next_name(self.view.tree, children), self.progress.reply.writer());
        match name {
            Some(_) => w.buffer(name),
            None => parent.into_iter().for_each(|stat| w.stat(stat)),
        }
        name.map(<[u8]>::len)
    }

    fn next_filtered(&mut self, filtered: &mut FilteredChildren) -> Result<Option<usize>, ErrorCode> {
        let FilteredChildren { list, children, count, columns: [names, stats, data], .. } = filtered;
        let Some((name, child)) = self.point.next_child(self.view.tree, children) else {
            return self.finish_filtered(filtered, false).map(|()| None);
        };
        // A filter, a stat or data reveals more than the name, so the client needs permission for the child itself.
        if (list.filter != Filter::All || list.details != Details::default()) && !self.may_read_child(&child) {
            return Err(ErrorCode::NoAuth);
        }
        let is_ephemeral = child.stat.ephemeral_owner != SessionId::NONE;
        if list.filter != Filter::All && is_ephemeral != (list.filter == Filter::Ephemeral) {
            return Ok(Some(0));
        }
        if *count == list.limit {
            return self.finish_filtered(filtered, true).map(|()| None);
        }
        *count += 1;
        names.writer().buffer(Some(name));
        list.details.stat.then(|| stats.writer().stat(&child.stat));
        Ok(Some(name.len() + if list.details.data { data.value(child.znode) } else { 0 }))
    }

    fn finish_filtered(&mut self, filtered: &mut FilteredChildren, has_more: bool) -> Result<(), ErrorCode> {
        let ([names, stats, data], list) = (std::mem::take(&mut filtered.columns), &filtered.list);
        self.set_watch(list.watch, &list.path, Mode::Child)?;
        let result = self.progress.begin_result();
        append_vector(result, filtered.count, names);
        result.writer().stat(&filtered.parent);
        if list.form >= ListForm::Details {
            append_vector(result, if list.details.stat { filtered.count } else { 0 }, stats);
            append_vector(result, if list.details.data { filtered.count } else { 0 }, data);
        }
        (list.form == ListForm::More).then(|| result.writer().bool(has_more));
        Ok(())
    }

    /// Lists a subtree breadth first. Skips the branches that the client may not read.
    fn next_descendant(&mut self, subtree: &mut Subtree) -> Option<usize> {
        let Subtree { parents, limit, count, paths } = subtree;
        let Some(children) = parents.front_mut().filter(|_| count < limit) else {
            append_vector(self.progress.begin_result(), *count, std::mem::take(paths));
            return None;
        };
        match self.point.next_child(self.view.tree, children) {
            Some((_, child)) if self.may_read_child(&child) => {
                *count += 1;
                paths.writer().buffer(Some(child.znode.path_bytes()));
                parents.extend((child.stat.num_children > 0).then(|| child.children()));
                return Some(child.znode.path_bytes().len());
            }
            Some(_) => {}
            None => _ = parents.pop_front(),
        }
        Some(0)
    }
}

fn append_vector(result: &mut Pieces, count: usize, items: Pieces) {
    result.writer().i32(count as i32);
    result.append(items);
}
