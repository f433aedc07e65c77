//! Serves paginated child listings, an extension of ZooKeeper's protocol. Names are sorted by their bytes.
//!
//! Each page is a consistent snapshot, and starts after a name that the client gives. So a child that exists from the
//! first page to the last is listed exactly once, even if other children change.
//!
//! A request's first step may evict other entries from the cache of sorted names (`Claim::Evict`). Later steps only
//! continue the sorting (`Claim::Continue`).

use std::borrow::Cow;

use ringkeeper_state::access::Action;
use ringkeeper_state::listings::{Claim, Listed, Slice};
use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::tree::Node;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Stat, limits};
use ringkeeper_wire::codec::extension::{Details, ListForm, Page};
use ringkeeper_wire::codec::jute::STAT_BYTES;
use ringkeeper_wire::codec::{Writer, reply};

use super::serve::{ClientView, RequestMeta};
use crate::shard::Effects;
use crate::shard::clients::Clients;
use crate::shard::committed::Committed;
use crate::shard::handlers::ReadHandler;
use crate::shard::limits::budget::{Cost, ENTRY_COST, SORT_COST};
use crate::shard::limits::slices::LongRequest;

/// An upper bound for the size of a reply's header, the parent's stat and the list lengths.
const REPLY_OVERHEAD_BYTES: usize = 128;

/// One child in a list.
pub(crate) struct Child<'a> {
    pub name: &'a str,
    /// The child's stat and data. `None` if the client may not read them, or did not ask for them.
    pub stat_and_data: Option<(Stat, Option<&'a [u8]>)>,
}

impl<'a> Child<'a> {
    pub(crate) fn of(name: &'a str, node: &Node<'a>, view: &ClientView<'a>) -> Child<'a> {
        let is_readable = view.may_read(node) && view.allows(Action::Read, node.znode().path_bytes());
        Child { name, stat_and_data: is_readable.then(|| (node.stat(), node.data())) }
    }

    /// The child's encoded size in a reply. The name and the data each have a length prefix of 4 bytes.
    pub(crate) fn bytes(&self, details: Details) -> usize {
        let data_bytes = 4 + self.stat_and_data.and_then(|(_, data)| data).map_or(0, <[u8]>::len);
        4 + self.name.len() + usize::from(details.stat) * STAT_BYTES + usize::from(details.data) * data_bytes
    }
}

/// Encodes a list of children, with the fields that its [`ListForm`] includes. A child that the client may not read has
/// -1 in every field of its stat, and null data.
pub(crate) fn write_list(
    w: &mut Writer<'_>,
    children: &[Child<'_>],
    parent: &Stat,
    shape: (ListForm, Details),
    has_more: bool,
) {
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
            match &child.stat_and_data {
                Some((stat, _)) => w.stat(stat),
                None => w.0.extend_from_slice(&[0xff; STAT_BYTES]),
            }
        }
        w.i32(listed(details.data).len() as i32);
        listed(details.data).iter().for_each(|child| w.buffer(child.stat_and_data.and_then(|(_, data)| data)));
    }
    if form >= ListForm::More {
        w.bool(has_more);
    }
}

/// A page that waits for the sorted names of its parent.
#[derive(Debug)]
pub(crate) struct PendingPage {
    meta: RequestMeta,
    page: Page<'static>,
    claim: Claim,
}

impl PendingPage {
    pub(crate) fn memory(&self) -> usize {
        self.page.path.len() + self.page.after.len()
    }
}

impl ReadHandler<'_> {
    pub(crate) fn serve_page(&mut self, conn: ConnId, meta: RequestMeta, page: Page<'_>, now: Now, out: &mut Effects) {
        let (path, after) = (Cow::Owned(page.path.into_owned()), Cow::Owned(page.after.into_owned()));
        let page = Page { path, after, limit: page.limit, details: page.details };
        let rest = self.continue_page(conn, PendingPage { meta, page, claim: Claim::Evict }, now, out);
        self.clients.continue_later(self.counters, conn, rest.map(LongRequest::Page));
    }

    /// Answers the request, or sorts one more batch of names and returns the request for a later turn.
    pub(crate) fn continue_page(
        &mut self,
        conn: ConnId,
        pending: PendingPage,
        now: Now,
        out: &mut Effects,
    ) -> Option<PendingPage> {
        let PendingPage { meta, page, claim } = pending;
        let Clients { conns, access, budget, .. } = self.clients;
        let Committed { tree, listings, applied, .. } = self.committed;
        let settings = self.settings;
        let metrics = &mut self.counters.metrics;
        let c = conns.get_mut(conn)?;
        let (view, start) = (ClientView::new(tree, &settings.auth, access, &c.ids, &c.peer), c.output.len());
        // Check the access rules only once. Only the first call for a request has `Claim::Evict`.
        let allowed = view.check_rules(|| matches!(claim, Claim::Evict).then_some((Action::Read, &*page.path)));
        let parent = if page.limit > 0 {
            allowed.and_then(|()| view.readable(&page.path))
        } else {
            Err(ErrorCode::BadArguments)
        };
        let mut slice = Slice::of(settings.entries_at_once);
        let listed = parent.ok().map(|parent| listings.get(tree, &parent, claim, &mut slice, now.mono));
        budget.charge(slice.spent as Cost * SORT_COST);
        if let Some(Listed::Unfinished) = listed {
            return Some(PendingPage { meta, page, claim: Claim::Continue });
        }
        let outcome = reply::reply_or_error(&mut c.output, meta.xid, *applied, |w| {
            let (parent, bytes_max) = (parent?, settings.frame_bytes_max);
            if let Some(Listed::Ready(names)) = listed {
                budget.charge(write_page(w, &view, &parent, &page, names.behind(page.after.as_bytes()), bytes_max));
                return Ok(());
            }
            // The names are not cached. Sort them for this page alone, unless they are too many for one turn.
            if matches!(listed, Some(Listed::NoRoom)) && parent.num_children() > settings.entries_at_once {
                metrics.meet(Limit::ClientMemory);
                return Err(ErrorCode::QuotaExceeded);
            }
            let mut names: Vec<&str> = view.tree.children(&parent).filter(|name| **name > *page.after).collect();
            names.sort_unstable();
            budget.charge(parent.num_children() as Cost * SORT_COST);
            budget.charge(write_page(w, &view, &parent, &page, names.into_iter(), bytes_max));
            Ok(())
        });
        let bytes = c.output.len() - start;
        self.replies().charge_and_record(conn, &meta, bytes, outcome.err(), now, out);
        None
    }
}

/// Writes children from `names` until the page's count limit or `bytes_max` is reached. The first child is always
/// written, so that the client makes progress. Returns the estimated CPU time.
fn write_page<'a>(
    w: &mut Writer<'_>,
    view: &ClientView<'a>,
    parent: &Node<'a>,
    page: &Page<'_>,
    names: impl Iterator<Item = &'a str>,
    bytes_max: usize,
) -> Cost {
    let limit = (page.limit as usize).min(limits::PAGE_ENTRIES_MAX);
    let mut path = format!("{}/", parent.path().trim_end_matches('/'));
    let (start, has_details) = (path.len(), page.details.stat || page.details.data);
    let (mut children, mut bytes, mut has_more) = (Vec::new(), REPLY_OVERHEAD_BYTES, false);
    for name in names {
        path.replace_range(start.., name);
        let node = has_details.then(|| view.tree.get(&path).expect("the names follow the tree"));
        let child = node.map_or(Child { name, stat_and_data: None }, |node| Child::of(name, &node, view));
        bytes += child.bytes(page.details);
        has_more = children.len() == limit || bytes > bytes_max && !children.is_empty();
        if has_more {
            break;
        }
        children.push(child);
    }
    write_list(w, &children, &parent.stat(), (ListForm::More, page.details), has_more);
    children.len() as Cost * ENTRY_COST * (1 + Cost::from(has_details))
}
