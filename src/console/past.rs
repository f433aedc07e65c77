//! The HTTP routes that read the history of znodes from this server's disk:
//!
//! - `/api/history` lists changes.
//! - `/api/past` returns a subtree as it was at an earlier time.
//! - `/api/accident` describes a selected set of changes, or lists the candidates for an undo.
//! - `/api/reversals` returns the states needed to undo such a set.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use ringkeeper_history::answers::{Change, Changes, Op, Past, Selection};
use ringkeeper_history::json::parse_hex;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::records::Record;
use ringkeeper_history::{self as history, AccidentQuery, Asker, Error, Source};
use ringkeeper_state::access::Action;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{SessionId, Zxid};
use serde::Deserialize;

use super::query::QuerySlot;
use super::user::{User, check_path};
use super::{Console, bad_request};
use ringkeeper_http::Failure;

const DEFAULT_CHANGE_LIMIT: usize = 100;

/// A change's writer record reaches the disk later than the change. A query waits up to this many milliseconds for that
/// record, in `WRITER_TRIES` steps.
const WRITER_WAIT_MS: u64 = 500;
const WRITER_TRIES: u64 = 8;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/api/history", get(show_changes))
        .route("/api/past", get(show_past))
        .route("/api/accident", get(show_accident))
        .route("/api/reversals", get(show_reversals))
}

/// The query parameters of all four routes and of `/api/undo`. Each route reads only those that it needs.
/// Examples of a moment (`history/moment.rs`) are `2h ago`, `2026-03-01T03:00:00Z` and `0x1f`.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct HistoryParams {
    /// The znode, or the root of the subtree. Only `/api/history` with a `session` works without it.
    path: Option<String>,
    /// `/api/history`: `true` includes the changes below `path`.
    subtree: Option<String>,
    /// Only the changes made by this session, such as `0x1f`.
    session: Option<String>,
    /// Only changes after this moment.
    since: Option<String>,
    /// Only changes up to and including this moment.
    until: Option<String>,
    /// `/api/history`: only changes with a lower zxid. Used to fetch the next page.
    before: Option<String>,
    /// `/api/history`: the number of changes to return. It may be exceeded, because a transaction is never split.
    limit: Option<String>,
    /// `/api/past`: the moment whose state is returned.
    at: Option<String>,
    /// `/api/past`: how many levels below `path` to return. 0 is the znode alone, and the default is all levels.
    depth: Option<String>,
    /// `/api/past`: `records` streams binary records instead of JSON, whose size is limited.
    format: Option<String>,
    /// For an undo: only this kind of change, which is `delete`, `setData`, `setACL` or `create`.
    op: Option<String>,
    /// For an undo, with `session`: selects that session's run of changes that contains this zxid.
    around: Option<String>,
}

/// Parses an optional parameter. `form` describes the valid values, for the error message.
fn parsed<T>(
    name: &str,
    text: &Option<String>,
    form: &str,
    parse: impl Fn(&str) -> Option<T>,
) -> Result<Option<T>, Failure> {
    text.as_deref().map(|text| parse(text).ok_or_else(|| bad_request(format!("{name} must be {form}")))).transpose()
}

fn moment(name: &str, text: &Option<String>) -> Result<Option<Moment>, Failure> {
    let parse =
        |text: &str| Moment::parse(text, clock::now().wall).map_err(|why| bad_request(format!("{name}: {why}")));
    text.as_deref().map(parse).transpose()
}

async fn show_changes(user: User, Query(params): Query<HistoryParams>) -> Result<Response, Failure> {
    let session = parsed("session", &params.session, "an id like 0x1f", parse_hex)?.map(SessionId);
    let is_subtree = parsed("subtree", &params.subtree, "true or false", |text| text.parse().ok())?;
    let limit = |text: &str| text.parse().ok().filter(|limit| *limit > 0);
    let query = history::Query {
        is_subtree: is_subtree.unwrap_or(false) || params.path.is_none(),
        path: params
            .path
            .or(session.map(|_| "/".to_owned()))
            .ok_or_else(|| bad_request("name a path, or a session"))?,
        session,
        since: moment("since", &params.since)?,
        until: moment("until", &params.until)?,
        before: parsed("before", &params.before, "a zxid like 0x1f", parse_hex)?.map(Zxid),
        limit: parsed("limit", &params.limit, "a number above 0", limit)?.unwrap_or(DEFAULT_CHANGE_LIMIT),
    };
    check_path(&query.path)?;
    // For a subtree, do not require read permission on its root. A user may ask for `/`, and gets only the changes that
    // this user may read, because the query checks each change.
    let action = if query.is_subtree { Action::Exists } else { Action::Read };
    let slot = QuerySlot::take(&user, action, &query.path).await?.for_listing();
    let changes = slot.ask(move |source, permissions| list(source, &query, permissions)).await?;
    slot.json(changes)
}

fn list(source: &Source<'_>, query: &history::Query, permissions: Option<&dyn Asker>) -> Result<Changes, Error> {
    let mut list = source.changes(query, permissions)?;
    // The record of who made the newest changes may not be on disk yet.
    for _ in 0..WRITER_TRIES {
        let is_fresh = |change: &Change| change.time.0.abs_diff(clock::now().wall.0) < WRITER_WAIT_MS;
        // A change with session 0 was made by the server, and has no client to wait for.
        if !list.changes.iter().any(|change| change.writer.is_none() && change.session.0 != 0 && is_fresh(change)) {
            break;
        }
        std::thread::sleep(Duration::from_millis(WRITER_WAIT_MS / WRITER_TRIES));
        source.name_writers(&mut list.changes);
    }
    Ok(list)
}

async fn show_past(user: User, Query(params): Query<HistoryParams>) -> Result<Response, Failure> {
    let at =
        moment("at", &params.at)?.ok_or_else(|| bad_request("give the time, with at=MILLISECONDS or at=0xZXID"))?;
    let depth = parsed("depth", &params.depth, "a number", |text| text.parse().ok())?;
    let path = params.path.ok_or_else(|| bad_request("name a path"))?;
    let is_streamed = parsed("format", &params.format, "records", |text| (text == "records").then_some(()))?.is_some();
    check_path(&path)?;
    let slot = QuerySlot::take(&user, Action::Read, &path).await?;
    if !is_streamed {
        let past = read(&slot, &path, at, depth).await?;
        return slot.json(past);
    }
    let answer = slot.stream(move |source, permissions, sender| {
        source.past_in_pages(&path, at, depth, permissions, &mut |znodes, hidden| {
            let records = znodes.into_iter().map(Record::Znode).chain(hidden.into_iter().map(Record::Hidden));
            records.for_each(|record| sender.put(&record));
        })
    });
    answer.await
}

impl HistoryParams {
    /// The parameters that select an accident.
    pub(crate) fn accident(&self) -> Result<AccidentQuery, Failure> {
        let path = self.path.clone().ok_or_else(|| bad_request("name a path"))?;
        check_path(&path)?;
        Ok(AccidentQuery {
            path,
            session: parsed("session", &self.session, "an id like 0x1f", parse_hex)?.map(SessionId),
            op: parsed("op", &self.op, Op::NAMES, Op::parse)?,
            since: moment("since", &self.since)?,
            until: moment("until", &self.until)?,
            around: parsed("around", &self.around, "a zxid like 0x1f", parse_hex)?.map(Zxid),
        })
    }
}

async fn show_accident(user: User, Query(params): Query<HistoryParams>) -> Result<Response, Failure> {
    let query = params.accident()?;
    QuerySlot::take(&user, Action::Read, &query.path)
        .await?
        .stream(move |source, permissions, _| source.last_accident(&query, permissions))
        .await
}

async fn show_reversals(user: User, Query(params): Query<HistoryParams>) -> Result<Response, Failure> {
    let AccidentQuery { path, session, op, since, until, .. } = params.accident()?;
    let (Some(session), Some(Moment::Zxid(after)), Some(Moment::Zxid(through))) = (session, since, until) else {
        return Err(bad_request("name a session, and zxids for since and until"));
    };
    let selection = Selection { session, op, after, through: through.max(after) };
    let answer = QuerySlot::take(&user, Action::Read, &path).await?.stream(move |source, permissions, sender| {
        source.reversals(&path, selection, permissions, &mut |page| {
            page.into_iter().for_each(|it| sender.put(&Record::Reversal(it)));
            Ok(())
        })
    });
    answer.await
}

/// A subtree as it was, as far as the user may see it. `depth`: 0 is the znode alone, `None` all below it.
pub(super) async fn read(slot: &QuerySlot, path: &str, at: Moment, depth: Option<u32>) -> Result<Past, Failure> {
    let path = path.to_owned();
    slot.ask(move |source, permissions| source.past(&path, at, depth, permissions)).await
}
