//! Lists, for the console, the sessions whose watches would fire if a znode changed or its subtree were deleted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::Query;
use ringkeeper_machines::shard::{Shard, WatchInfo};
use ringkeeper_remote::console::{Watcher, Watchers};
use ringkeeper_state::watch::Mode;
use ringkeeper_wire::base::{limits, path};
use serde::Deserialize;
use serde_json::json;

use super::user::User;
use super::{Answer, compute};
use ringkeeper_http::Failure;

#[derive(Clone, PartialEq, Deserialize)]
pub(super) struct WatcherQuery {
    path: String,
    #[serde(default)]
    subtree: bool,
}

impl WatcherQuery {
    /// Whether a watch on `watched` would fire. With `subtree`, the question is about deleting the whole subtree.
    fn would_fire(&self, watched: &str, mode: Mode) -> bool {
        let is_deleted = || path::is_below(watched.as_bytes(), self.path.as_bytes());
        let loses_a_child = || mode != Mode::Data && path::parent(&self.path) == Some(watched);
        watched == self.path
            || (mode == Mode::Recursive && path::is_below(self.path.as_bytes(), watched.as_bytes()))
            || (self.subtree && (is_deleted() || loses_a_child()))
    }
}

pub(super) fn kind(mode: Mode) -> &'static str {
    match mode {
        Mode::Data => "data",
        Mode::Child => "children",
        Mode::Persistent => "persistent",
        Mode::Recursive => "recursive",
    }
}

/// The watchers among this member's own clients.
async fn own(user: &User, query: &WatcherQuery) -> Result<Arc<Vec<Watcher>>, Failure> {
    user.read(&query.path).await?;
    let (console, scan_query) = (&user.console, query.clone());
    let scan = async {
        let mut watchers = BTreeMap::new();
        let take = move |shard: &Shard, from| shard.show_watches(from, |path, mode| scan_query.would_fire(path, mode));
        let add_watch = |WatchInfo { session, peer, mode }| {
            let watcher = watchers.entry(session).or_insert_with(|| Watcher {
                session: session.to_string(),
                member: console.member(),
                host: peer.ip().to_canonical().to_string(),
                kinds: BTreeSet::new(),
                watches: 0,
            });
            watcher.watches += 1;
            watcher.kinds.insert(kind(mode).to_owned());
        };
        console.scan_shards(take, add_watch).await?;
        Ok(watchers.into_values().collect())
    };
    console.state.own_watchers.get_current(user.wants_current, query.clone(), scan).await
}

/// Answers the request that `of_all_members` sends from another member.
pub(super) async fn of_this_member(user: User, Query(query): Query<WatcherQuery>) -> Answer {
    let own = own(&user, &query).await?;
    compute(move || user.console.answer_with_member_id(&*own)).await
}

/// Lists the watchers on all members, with sums by client host. `missing` names the members that did not answer.
pub(super) async fn of_all_members(user: User, Query(query): Query<WatcherQuery>) -> Answer {
    // The cached result is shared by all users, so first check that this user may read the znode.
    user.read(&query.path).await?;
    let escaped = percent_encoding::utf8_percent_encode(&query.path, percent_encoding::NON_ALPHANUMERIC).to_string();
    let target = format!("watchers?path={escaped}&subtree={}&current={}", query.subtree, user.wants_current);
    let gather = async { user.gather(&own(&user, &query).await?, &target).await };
    let all = user.console.state.watchers.get_current(user.wants_current, query.clone(), gather).await?;
    let mut hosts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for watcher in &all.rows {
        let (sessions, watches) = hosts.entry(&watcher.host).or_default();
        *sessions += 1;
        *watches += u64::from(watcher.watches);
    }
    let mut hosts = Vec::from_iter(hosts);
    hosts.sort_by_key(|(_, counts)| Reverse(*counts));
    let host = |(host, (sessions, watches))| json!({ "host": host, "sessions": sessions, "watches": watches });
    Ok(Json(json!(Watchers {
        watchers: all.rows.iter().take(limits::CONSOLE_ROWS_MAX).cloned().collect(),
        hosts: hosts.into_iter().take(limits::CONSOLE_ROWS_MAX).map(host).collect(),
        total: all.rows.len(),
        missing: all.missing.clone(),
    })))
}
