//! The console's tree browser: shows one znode, and a page of its children sorted by name.

use std::ops::Range;
use std::sync::Arc;

use axum::Json;
use axum::extract::Query;
use base64::prelude::{BASE64_STANDARD, Engine};
use percent_encoding::percent_decode_str;
use ringkeeper_state::tree::{ZnodeInfo, ZnodeKind, acl};
use ringkeeper_wire::base::{Perms, Zxid, limits};
use serde::Deserialize;
use serde_json::{Value, json};

use super::user::User;
use super::{Answer, Console, compute};
use ringkeeper_http::Failure;

const PAGE_ROWS: usize = 200;

#[derive(Deserialize)]
pub(super) struct PathQuery {
    pub path: String,
}

fn kind(info: &ZnodeInfo) -> &'static str {
    match info.kind {
        ZnodeKind::Persistent => "persistent",
        ZnodeKind::Ephemeral(_) => "ephemeral",
        ZnodeKind::Container => "container",
        ZnodeKind::Ttl(_) => "TTL",
    }
}

pub(super) fn subtree_bytes(info: &ZnodeInfo) -> u64 {
    info.bytes_below + info.znode.data_len() as u64
}

pub(super) async fn node(user: User, Query(PathQuery { path }): Query<PathQuery>) -> Answer {
    let info = user.read(&path).await?;
    let may = |permission| user.may(&info, permission);
    let list = if may(Perms::ADMIN) { info.acl.to_vec() } else { acl::redact(&info.acl) };
    let list: Value =
        list.iter().map(|it| json!({ "scheme": it.id.scheme, "id": it.id.id, "perms": it.perms })).collect();
    let (stat, is_ephemeral) = (info.stat, matches!(info.kind, ZnodeKind::Ephemeral(_)));
    Ok(Json(json!({
        "path": path,
        "kind": kind(&info),
        "owner": is_ephemeral.then(|| stat.ephemeral_owner.to_string()),
        "ttl_ms": if let ZnodeKind::Ttl(ms) = info.kind { Some(ms) } else { None },
        "czxid": stat.czxid.to_string(), "mzxid": stat.mzxid.to_string(), "pzxid": stat.pzxid.to_string(),
        "ctime": stat.ctime.0, "mtime": stat.mtime.0,
        "version": stat.version, "cversion": stat.cversion, "aversion": stat.aversion,
        "children": stat.num_children, "descendants": info.descendants, "bytes": subtree_bytes(&info),
        "acl": list,
        "may": { "write": may(Perms::WRITE), "create": may(Perms::CREATE) && !is_ephemeral, "admin": may(Perms::ADMIN) },
        "value": info.znode.data().map(|data| BASE64_STANDARD.encode(data)),
    })))
}

/// Whether `name` contains `text`, as it is stored or as the page shows it if it is URL-encoded. Ignores ASCII case.
pub(super) fn name_contains(name: &str, text: &str) -> bool {
    let matches = |name: &str| {
        text.is_empty() || name.as_bytes().windows(text.len()).any(|it| it.eq_ignore_ascii_case(text.as_bytes()))
    };
    matches(name) || (name.contains('%') && percent_decode_str(name).decode_utf8().is_ok_and(|name| matches(&name)))
}

/// The names of a znode's children at one moment, in one piece of memory.
#[derive(Default)]
pub(super) struct Names {
    /// The parent's czxid and pzxid when the names were requested. They show whether the list is still current.
    czxid: Zxid,
    pzxid: Zxid,
    text: String,
    /// The range of each name in `text`, sorted by name.
    ranges: Vec<Range<usize>>,
}

impl Names {
    fn push(&mut self, name: &str) {
        let start = self.text.len();
        self.text.push_str(&name[..name.floor_char_boundary(limits::CONSOLE_PATH_BYTES_MAX)]);
        self.ranges.push(start..self.text.len());
    }

    /// The names that follow `after` in the requested order. An empty `after` selects all names.
    fn following(&self, after: &str, reverse: bool) -> &[Range<usize>] {
        let name = |range: &Range<usize>| &self.text[range.clone()];
        match reverse && !after.is_empty() {
            true => &self.ranges[..self.ranges.partition_point(|range| name(range) < after)],
            false => &self.ranges[self.ranges.partition_point(|range| name(range) <= after)..],
        }
    }

    /// The index of `name` among the names that contain `filter`, or of the next name if it is gone.
    fn index_of(&self, name: &str, filter: &str, reverse: bool) -> usize {
        let before = self.following(name, !reverse);
        if filter.is_empty() {
            before.len()
        } else {
            before.iter().filter(|it| name_contains(&self.text[(*it).clone()], filter)).count()
        }
    }

    /// How many names follow `after` and contain `filter`, and a page of them.
    fn page(&self, after: &str, filter: &str, offset: usize, reverse: bool) -> (usize, Vec<String>) {
        let ranges = self.following(after, reverse);
        let count = ranges.len();
        let name = |at: usize| &self.text[ranges[if reverse { count - 1 - at } else { at }].clone()];
        if filter.is_empty() {
            return (count, (offset..count).take(PAGE_ROWS).map(name).map(str::to_owned).collect());
        }
        let matching: Vec<&str> = (0..count).map(name).filter(|name| name_contains(name, filter)).collect();
        (matching.len(), matching.into_iter().skip(offset).take(PAGE_ROWS).map(str::to_owned).collect())
    }
}

/// Reads and sorts the children's names. The shard copies a short list itself. For a long list it returns a handle,
/// which is read on another thread.
async fn list(console: &Console, parent: &ZnodeInfo) -> Result<Names, Failure> {
    let mut names = Names { czxid: parent.stat.czxid, pzxid: parent.stat.pzxid, ..Names::default() };
    let znode = parent.znode.clone();
    let taken = console.read_shard(0, move |shard| {
        let (tree, mut listing) = (shard.tree(), None);
        // The znode may have been deleted and recreated since the user's permission was checked. List nothing then.
        match tree.current(&znode).filter(|node| node.znode().czxid() == names.czxid) {
            Some(node) if node.num_children() > limits::CONSOLE_SLICE as usize => {
                listing = Some(tree.list_children(&node))
            }
            Some(node) => tree.children(&node).for_each(|name| names.push(name)),
            None => {}
        }
        (names, listing)
    });
    let (mut names, listing) = taken.await?;
    let sorted = compute(move || {
        if let Some(mut listing) = listing {
            listing.next(usize::MAX, |name| names.push(name));
        }
        names.ranges.sort_unstable_by_key(|range| &names.text.as_bytes()[range.clone()]);
        names
    });
    Ok(sorted.await)
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Page {
    path: String,
    /// Only the names after this name, in the requested order.
    after: String,
    filter: String,
    /// How many matching names to skip.
    offset: usize,
    reverse: bool,
    /// A name that the browser shows, which had the index `anchor_at` in the previous answer. If three children have
    /// since been created before it, `offset` is raised by three. So the visible rows do not jump.
    anchor: String,
    anchor_at: u32,
}

pub(super) async fn children(user: User, Query(page): Query<Page>) -> Answer {
    let Page { path, after, filter, offset, reverse, anchor, anchor_at } = page;
    let (console, parent) = (&user.console, user.read(&path).await?);
    // A short list is read afresh. A long one is cached for all browsers.
    let names = if parent.stat.num_children as u32 <= limits::CONSOLE_SLICE {
        Arc::new(list(console, &parent).await?)
    } else {
        // Compare the count too: as in Apache, a create no longer raises pzxid once cversion has reached its maximum.
        let is_unchanged =
            |names: &Names| (names.pzxid, names.ranges.len() as i32) == (parent.stat.pzxid, parent.stat.num_children);
        console
            .state
            .names
            .get_or_revalidate((path.clone(), parent.stat.czxid), is_unchanged, list(console, &parent))
            .await?
    };
    let ((total, page), filter, offset, shift) = compute(move || {
        let shift =
            if anchor.is_empty() { 0 } else { names.index_of(&anchor, &filter, reverse) as isize - anchor_at as isize };
        let offset = offset.saturating_add_signed(shift);
        (names.page(&after, &filter, offset, reverse), filter, offset, shift)
    })
    .await;
    let paths: Vec<String> = page.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/'))).collect();
    let infos: Vec<_> =
        console.read_shard(0, move |shard| paths.iter().map(|path| shard.tree().info(path)).collect()).await?;
    let row = |(name, info): (&String, Option<ZnodeInfo>)| match info {
        Some(it) if user.may_read(it.znode.path(), &it.acl) => {
            json!({ "name": name, "kind": kind(&it), "descendants": it.descendants, "bytes": subtree_bytes(&it) })
        }
        Some(_) => json!({ "name": name, "kind": "no access" }),
        None => json!({ "name": name, "kind": "not found" }),
    };
    let rows: Value = page.iter().zip(infos).map(row).collect();
    Ok(Json(
        json!({ "total": total, "offset": offset, "shift": shift, "filter": filter, "reverse": reverse, "rows": rows }),
    ))
}
