//! Children in pages, in the order of their names' bytes. Each page shows one moment, and begins behind a name. So a
//! child that is there from the first page to the last is listed exactly once, whatever else comes and goes.

use std::borrow::Cow;

use ringkeeper_state::mail::metrics::Limit;
use ringkeeper_state::tree::Node;
use ringkeeper_wire::base::{ConnId, ErrorCode, Now, Stat, limits};
use ringkeeper_wire::codec::extension::{Details, ListForm, Page};
use ringkeeper_wire::codec::jute::STAT_BYTES;
use ringkeeper_wire::codec::{Writer, reply};

use super::budget::{Cost, ENTRY};
use super::name_index::NAME_BYTES;
use super::serve::{RequestMeta, View};
use super::slices::Sliced;
use super::{Effects, Shard};

/// The cost of sorting one name in.
const SORTING: Cost = 4 * ENTRY;

/// A reply's header, the parent's stat, and the counts of the lists, generously.
const FIXED_BYTES: usize = 128;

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

/// A page that waits for the index of its znode.
#[derive(Debug)]
pub(super) struct PendingPage {
    meta: RequestMeta,
    page: Page<'static>,
    /// An index was begun for it. If that is gone, it has found no room.
    has_begun: bool,
}

impl PendingPage {
    pub fn memory(&self) -> usize {
        self.page.path.len() + self.page.after.len()
    }
}

impl Shard {
    pub(super) fn serve_page(&mut self, conn: ConnId, meta: RequestMeta, page: Page<'_>, now: Now, out: &mut Effects) {
        let (path, after) = (Cow::Owned(page.path.into_owned()), Cow::Owned(page.after.into_owned()));
        let page = Page { path, after, limit: page.limit, details: page.details };
        if let Some(pending) = self.page_slice(conn, PendingPage { meta, page, has_begun: false }, now, out)
            && let Some(c) = self.conns.get_mut(conn)
        {
            c.sliced = Some(Box::new(Sliced::Page(pending)));
            self.defer(conn);
        }
    }

    /// Answers, or works on the index and returns the request.
    pub(super) fn page_slice(
        &mut self,
        conn: ConnId,
        pending: PendingPage,
        now: Now,
        out: &mut Effects,
    ) -> Option<PendingPage> {
        let is_ready = self.prepare_page(conn, &pending, now);
        if is_ready == Ok(false) {
            return Some(PendingPage { has_begun: true, ..pending });
        }
        let PendingPage { meta, page, .. } = pending;
        let Shard { conns, tree, settings, budget, name_indexes, applied, .. } = self;
        let c = conns.get_mut(conn)?;
        let (view, start) = (View { tree, rules: &settings.auth, ids: &c.ids }, c.output.len());
        let outcome = reply::reply_or_error(&mut c.output, meta.xid, *applied, |w| {
            let parent = is_ready.and(view.readable(&page.path))?;
            let cost = match name_indexes.get(parent.path()).filter(|index| index.is_whole()) {
                Some(index) => {
                    write_page(w, &view, &parent, &page, index.behind(&page.after), settings.frame_bytes_max)
                }
                None => {
                    let mut names: Vec<&str> =
                        view.tree.children(&parent).filter(|name| **name > *page.after).collect();
                    names.sort_unstable();
                    let sorting = parent.num_children() as Cost * SORTING;
                    sorting + write_page(w, &view, &parent, &page, names.into_iter(), settings.frame_bytes_max)
                }
            };
            budget.charge(cost);
            Ok(())
        });
        let bytes = c.output.len() - start;
        self.finish_request(conn, &meta, bytes, outcome.err(), now, out);
        None
    }

    /// Whether the page can be written now. Errors: the client's.
    fn prepare_page(&mut self, conn: ConnId, pending: &PendingPage, now: Now) -> Result<bool, ErrorCode> {
        let PendingPage { page, has_begun, .. } = pending;
        let Shard { conns, tree, settings, budget, name_indexes, allowance, metrics, .. } = self;
        let c = conns.get(conn).filter(|_| page.limit > 0).ok_or(ErrorCode::BadArguments)?;
        let parent = View { tree, rules: &settings.auth, ids: &c.ids }.readable(&page.path)?;
        let (at_once, bytes_max) = (settings.entries_at_once.div_ceil(4), allowance.memory_bytes / 2);
        if parent.num_children() <= at_once {
            return Ok(true);
        }
        if name_indexes.get(parent.path()).is_none() {
            if *has_begun || parent.num_children() * NAME_BYTES > bytes_max {
                metrics.meet(Limit::ClientMemory);
                return Err(ErrorCode::QuotaExceeded);
            }
            // The cost of sharing the tree's slots with the listing.
            budget.charge(tree.znode_count() as Cost / 8);
        }
        // Names are freed faster than they are added, or indexes that find no room would pile up.
        if name_indexes.has_garbage() {
            name_indexes.tidy(2 * at_once, now.mono);
            budget.charge(2 * at_once as Cost * ENTRY);
        }
        budget.charge(name_indexes.build(tree, &parent, at_once, now.mono) as Cost * SORTING);
        let is_whole = name_indexes.get(parent.path()).is_some_and(|index| index.is_whole());
        while name_indexes.bytes() > bytes_max && name_indexes.drop_oldest(|_| true) {}
        Ok(is_whole && name_indexes.get(parent.path()).is_some())
    }
}

/// Writes the page that begins with `names`. It has at least one child, if there is any. Returns its cost.
fn write_page<'a>(
    w: &mut Writer<'_>,
    view: &View<'a>,
    parent: &Node<'a>,
    page: &Page<'_>,
    names: impl Iterator<Item = &'a str>,
    bytes_max: usize,
) -> Cost {
    let limit = (page.limit as usize).min(limits::PAGE_ENTRIES_MAX);
    let mut path = format!("{}/", parent.path().trim_end_matches('/'));
    let (start, has_details) = (path.len(), page.details.stat || page.details.data);
    let (mut children, mut bytes, mut more) = (Vec::new(), FIXED_BYTES, false);
    for name in names {
        path.replace_range(start.., name);
        let node = has_details.then(|| view.tree.get(&path).expect("the index follows the tree"));
        let child = node.map_or(Child { name, shown: None }, |node| Child::of(name, &node, view));
        bytes += child.bytes(page.details);
        more = children.len() == limit || bytes > bytes_max && !children.is_empty();
        if more {
            break;
        }
        children.push(child);
    }
    write_list(w, &children, &parent.stat(), (ListForm::More, page.details), more);
    children.len() as Cost * ENTRY * (1 + Cost::from(has_details))
}
