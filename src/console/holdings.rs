//! The console's page for one session: its connection, its ephemeral znodes and its watches.

use axum::Json;
use axum::extract::Query;
use ringkeeper_history::json::parse_hex;
use ringkeeper_machines::shard::Shard;
use ringkeeper_wire::base::{SessionId, limits};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::user::User;
use super::{Answer, bad_request, clients, watchers};
use ringkeeper_http::Failure;

/// At most this many ephemerals are shown, and as many watches. So one slice is enough to look up their ACLs.
const ROWS_MAX: usize = limits::CONSOLE_SLICE as usize;

#[derive(Deserialize)]
pub(super) struct SessionQuery {
    session: String,
}

impl SessionQuery {
    fn id(&self) -> Result<SessionId, Failure> {
        parse_hex(&self.session)
            .map(SessionId)
            .ok_or_else(|| bad_request("a session's id is 0x and hexadecimal digits"))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Watch {
    path: String,
    kind: String,
}

/// The rows whose paths the user could find by listing children.
/// Every shard has the whole tree, so shard 0 is asked.
async fn discoverable_rows<T: Send + 'static>(
    user: &User,
    rows: Vec<T>,
    path: fn(&T) -> &str,
) -> Result<Vec<T>, Failure> {
    let attach_acls = move |shard: &Shard| {
        let short = rows.into_iter().filter(|row| path(row).len() <= limits::CONSOLE_PATH_BYTES_MAX).take(ROWS_MAX);
        short.filter_map(|row| Some((shard.tree().guards(path(&row))?, row))).collect::<Vec<_>>()
    };
    let with_acls = user.console.read_shard(0, attach_acls).await?;
    Ok(with_acls
        .into_iter()
        .filter(|(ancestor_acls, row)| user.can_discover(path(row), ancestor_acls, "/"))
        .map(|(_, row)| row)
        .collect())
}

/// The session's watches on this member, as far as the user may see their paths.
async fn own_watches(user: &User, session: SessionId) -> Result<Vec<Watch>, Failure> {
    // Scanning all watches is expensive, so skip it unless the session is connected to this member.
    if !clients::local_clients(user).await?.iter().any(|it| it.session == session.to_string()) {
        return Ok(Vec::new());
    }
    let scan = async {
        let mut watches = Vec::new();
        let add_watch = |(path, mode)| {
            watches.extend((watches.len() < ROWS_MAX).then(|| Watch { path, kind: watchers::kind(mode).to_owned() }))
        };
        user.console.scan_shards(move |shard, from| shard.show_watches_of(session, from), add_watch).await?;
        watches.sort_by(|one: &Watch, other| one.path.cmp(&other.path));
        Ok(watches)
    };
    discoverable_rows(user, user.console.state.own_watches.get(session, scan).await?.to_vec(), |it| &it.path).await
}

/// Answers the request that `show` sends from another member.
pub(super) async fn watches_at_this_member(user: User, Query(query): Query<SessionQuery>) -> Answer {
    user.console.answer_with_member_id(own_watches(&user, query.id()?).await?)
}

/// The total number of the session's ephemerals, and the paths to show.
async fn ephemerals(user: &User, session: SessionId) -> Result<(usize, Vec<String>), Failure> {
    let take = move |shard: &Shard| {
        let (tree, mut paths) = (shard.tree(), Vec::new());
        tree.list_ephemerals(session).next(ROWS_MAX, |path| paths.push(path.to_owned()));
        (tree.ephemeral_count_of(session), paths)
    };
    let (total, mut paths) = user.console.read_shard(0, take).await?;
    paths.sort();
    Ok((total, discoverable_rows(user, paths, String::as_str).await?))
}

pub(super) async fn show(user: User, Query(query): Query<SessionQuery>) -> Answer {
    let (session, clients) = (query.id()?, clients::all(&user).await?);
    let (own, target) = (own_watches(&user, session).await?, format!("watches?session={session}"));
    // `gather` asks the other members' consoles. They check ACLs against this server's address and certificate, which
    // may allow more than the user's. So filter their paths again here.
    let others = user.console.state.watches.get((session, user.credentials.clone()), user.gather(&[], &target)).await?;
    let watches = [own, discoverable_rows(&user, others.rows.clone(), |it| &it.path).await?].concat();
    let (ephemeral_total, ephemerals) = ephemerals(&user, session).await?;
    let session = session.to_string();
    Ok(Json(json!({
        "client": clients.rows.iter().find(|it| it.session == session), "session": session,
        "ephemerals": ephemerals, "ephemeral_total": ephemeral_total, "watches": watches, "missing": clients.missing,
    })))
}
