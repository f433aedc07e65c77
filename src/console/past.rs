//! `/api/history` and `/api/past`: the past of znodes, from this server's disk. A query runs on a thread of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::Query;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use ringkeeper_config::{ConsoleMode, history_bounds};
use ringkeeper_history::answers::{Change, Changes, Past};
use ringkeeper_history::json::parse_hex;
use ringkeeper_history::moment::Moment;
use ringkeeper_history::{self as history, Asker, Error, Present, Source, committed};
use ringkeeper_state::journal::Standing;
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{Acl, SessionId, Zxid, limits};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use super::user::{User, check_path};
use super::{Console, bad_request, compute, forbidden, locked};
use crate::control::Failure;

/// Queries at a time. Each may hold one answer in memory.
static PERMITS: Semaphore = Semaphore::const_new(2);
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// A query ends before its request does, so that it can answer with what it has found.
const QUERY_TIME: Duration = Duration::from_millis(limits::CONSOLE_REQUEST_MS - 5_000);
const LIMIT: usize = 100;

/// How long a follower's disk is given for what the others have committed already.
const CATCH_UP: Duration = Duration::from_secs(2);

/// How long the note on a writer is waited for.
const WRITER_MS: u64 = 500;
const WRITER_TRIES: u64 = 8;

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/api/history", get(show_changes)).route("/api/past", get(show_past))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Asked {
    path: Option<String>,
    subtree: Option<String>,
    session: Option<String>,
    since: Option<String>,
    until: Option<String>,
    before: Option<String>,
    limit: Option<String>,
    at: Option<String>,
    depth: Option<String>,
}

/// A parameter, if it is given.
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

async fn show_changes(user: User, Query(asked): Query<Asked>) -> Result<Response, Failure> {
    let session = parsed("session", &asked.session, "an id like 0x1f", parse_hex)?.map(SessionId);
    let is_subtree = parsed("subtree", &asked.subtree, "true or false", |text| text.parse().ok())?;
    let limit = |text: &str| text.parse().ok().filter(|limit| *limit > 0);
    let query = history::Query {
        is_subtree: is_subtree.unwrap_or(false) || asked.path.is_none(),
        path: asked.path.or(session.map(|_| "/".to_owned())).ok_or_else(|| bad_request("name a path, or a session"))?,
        session,
        since: moment("since", &asked.since)?,
        until: moment("until", &asked.until)?,
        before: parsed("before", &asked.before, "a zxid like 0x1f", parse_hex)?.map(Zxid),
        limit: parsed("limit", &asked.limit, "a number above 0", limit)?.unwrap_or(LIMIT),
    };
    check_path(&query.path)?;
    let (mut changes, doubt) = ask(&user, move |source, asker| list(source, &query, asker)).await?;
    changes.known.caveats.extend(doubt);
    Ok(json(changes).await)
}

fn list(source: &Source<'_>, query: &history::Query, asker: Option<&dyn Asker>) -> Result<Changes, Error> {
    let mut list = source.changes(query, asker)?;
    // Who made the last changes may not be on the disk yet.
    for _ in 0..WRITER_TRIES {
        let is_fresh = |change: &Change| change.time.0.abs_diff(clock::now().wall.0) < WRITER_MS;
        if !list.changes.iter().any(|change| change.writer.is_none() && change.session.0 != 0 && is_fresh(change)) {
            break;
        }
        std::thread::sleep(Duration::from_millis(WRITER_MS / WRITER_TRIES));
        source.name_writers(&mut list.changes);
    }
    Ok(list)
}

async fn show_past(user: User, Query(asked): Query<Asked>) -> Result<Response, Failure> {
    let at = moment("at", &asked.at)?.ok_or_else(|| bad_request("say when, with at=MILLISECONDS or at=0xZXID"))?;
    let depth = parsed("depth", &asked.depth, "a number", |text| text.parse().ok())?;
    let path = asked.path.ok_or_else(|| bad_request("name a path"))?;
    Ok(json(read(&user, &path, at, depth).await?).await)
}

async fn json(answer: impl Serialize + Send + 'static) -> Response {
    let body = compute(move || serde_json::to_vec(&answer).expect("its keys are strings")).await;
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// A subtree as it was, as far as `user` may see it. `depth`: 0 is the znode alone, `None` all below it.
pub(super) async fn read(user: &User, path: &str, at: Moment, depth: Option<u32>) -> Result<Past, Failure> {
    check_path(path)?;
    let path = path.to_owned();
    let (mut past, doubt) = ask(user, move |source, asker| source.past(&path, at, depth, asker)).await?;
    past.known.caveats.extend(doubt);
    Ok(past)
}

/// Ends a query whose request has gone.
struct Waiting(Arc<AtomicBool>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The answer, and a sentence if this member may lack the newest changes.
async fn ask<T: Send + 'static>(
    user: &User,
    query: impl FnOnce(&Source<'_>, Option<&dyn Asker>) -> Result<T, Error> + Send + 'static,
) -> Result<(T, Option<String>), Failure> {
    let (control, deadline) = (&user.console.control, Instant::now() + QUERY_TIME);
    let is_super = user.ids.iter().any(|id| id.scheme == SUPER);
    // Who has switched the console off does not expect values on this port.
    if control.config.console.mode == ConsoleMode::Off && !is_super {
        return Err(forbidden("with ringkeeper.console=off only the super user may read the history [RK2130]"));
    }
    control.admit_as_client(user.ids.clone()).await?;
    let permit = PERMITS.acquire().await;
    let (standing, bounds) = (standing(user).await?, history_bounds(&locked(&user.console.effective)));
    let newest_writers = control.machines.replica(|replica, _, _| replica.newest_writer_notes()).await?;
    let mut files = control.config.history_files();
    files.may_write = !standing.is_short;
    let visitor =
        (!is_super && !control.auth.skip_acl).then(|| Visitor { user: user.clone(), runtime: Handle::current() });
    let (waiting, (answer, answered)) = (Waiting(Arc::default()), oneshot::channel());
    let is_gone = waiting.0.clone();
    let run = move || {
        ringkeeper_sys::priority::lower();
        let is_over = || is_gone.load(Ordering::Relaxed) || Instant::now() > deadline;
        let found =
            committed::part_of(&files, standing.durable, standing.committed).ok_or(Error::Empty).and_then(|reach| {
                let mut source = Source::new(&files, reach, &bounds, clock::now().wall);
                (source.is_over, source.answer_bytes_max) = (&is_over, ANSWER_BYTES_MAX);
                source.newest_writers = &newest_writers;
                Ok((query(&source, visitor.as_ref().map(|it| it as _))?, doubt(standing, reach.through)))
            });
        drop((answer.send(found), permit));
    };
    let no_thread =
        |why: String| Failure::new(StatusCode::SERVICE_UNAVAILABLE, format!("no thread for the query: {why}"));
    std::thread::Builder::new()
        .name("history-query".to_owned())
        .spawn(run)
        .map_err(|why| no_thread(why.to_string()))?;
    answered.await.map_err(|why| no_thread(why.to_string()))?.map_err(failure)
}

/// Once the disk has all that was committed before this call, or after [`CATCH_UP`].
async fn standing(user: &User) -> Result<Standing, Failure> {
    let (began, mut due) = (Instant::now(), None);
    loop {
        let standing = user.console.control.machines.replica(|replica, _, _| replica.standing()).await?;
        let why = "this server's data is being replaced: ask again later, or ask another member [RK2131]";
        let standing = standing.ok_or_else(|| Failure::new(StatusCode::SERVICE_UNAVAILABLE, why))?;
        let due = *due.get_or_insert(standing.committed);
        if !due.is_some_and(|due| lacks(standing.durable.through, due)) || began.elapsed() > CATCH_UP {
            return Ok(Standing { committed: due.min(standing.committed), ..standing });
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// The zxid that begins an epoch is on no disk.
fn lacks(through: Zxid, committed: Zxid) -> bool {
    through < committed && committed.counter() != 0
}

fn doubt(standing: Standing, through: Zxid) -> Option<String> {
    let why = match standing.committed {
        None => "This member has no leader",
        Some(committed) if lacks(through, committed) => "This member's disk is behind",
        Some(_) => return None,
    };
    Some(format!("{why}: changes after zxid {through} are not known."))
}

fn failure(error: Error) -> Failure {
    let status = match error {
        Error::Off | Error::Hidden(_) => StatusCode::FORBIDDEN,
        Error::TooOld { .. } | Error::Forgotten(_) => StatusCode::GONE,
        Error::TooNew { .. } | Error::TooLarge { .. } => StatusCode::BAD_REQUEST,
        Error::Empty | Error::Stopped => StatusCode::SERVICE_UNAVAILABLE,
        Error::Damaged(_) | Error::NoSnapshot(_) | Error::Unreadable(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::new(status, error.to_string())
}

/// A user, for the query's thread.
struct Visitor {
    user: User,
    runtime: Handle,
}

impl Asker for Visitor {
    fn may(&self, acl: &[Acl], permission: i32) -> bool {
        self.user.may(acl, permission)
    }

    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error> {
        let mut found = Vec::with_capacity(paths.len());
        for some in paths.chunks(limits::CONSOLE_SLICE as usize) {
            let some = Vec::from_iter(some.iter().map(|path| path.to_string()));
            let slice = self
                .user
                .console
                .slice(0, move |shard| Vec::from_iter(some.iter().map(|it| Present::of(shard.tree(), it))));
            found.extend(self.runtime.block_on(slice).map_err(|why| Error::Unreadable(why.error))?);
        }
        Ok(found)
    }
}
