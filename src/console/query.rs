//! Runs a query of the znode history on its own low-priority thread, with limits on memory and concurrency.
//!
//! A request holds a [`QuerySlot`] until the last bytes of its answer are sent. A query works on one page of results at
//! a time, whose size depends on the tree's memory limit.
//!
//! A query's `Asker` is `None` if the user may see everything.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use ringkeeper_config::ConsoleMode;
use ringkeeper_history::answers::Known;
use ringkeeper_history::caveats::{Caveat, CaveatCode};
use ringkeeper_history::records::{self, Record};
use ringkeeper_history::{Asker, Error, Present, Source, committed};
use ringkeeper_remote::codes::Code;
use ringkeeper_state::access::Action;
use ringkeeper_state::journal::Standing;
use ringkeeper_state::tree::acl::{SUPER, permits};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::{Acl, Zxid, limits};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};

use super::forbidden;
use super::purge_throttle::{PurgeThrottle, Purpose};
use super::user::User;
use ringkeeper_http::{Failure, unavailable};

/// Two queries may run at a time.
static SLOTS: Semaphore = Semaphore::const_new(2);
/// An extra slot, so that slow readers cannot lock the super user out.
static SUPER_SLOTS: Semaphore = Semaphore::const_new(1);

/// A page may take one eighth of the tree's memory limit. A query needs up to two pages, so all slots together fit into
/// the memory that is reserved for a second copy of the tree.
const PAGES_PER_TREE_LIMIT: u64 = 8;
const PAGE_BYTES_MIN: u64 = 4 << 20;
const PAGE_BYTES_MAX: u64 = 256 << 20;
/// An answer in JSON is one page.
const JSON_BYTES_MAX: usize = 64 << 20;
const CHUNK_BYTES: usize = 64 << 10;

/// Shorter than the HTTP timeout, so that a query can still return its partial result.
const QUERY_TIMEOUT: Duration = Duration::from_millis(limits::CONSOLE_REQUEST_MS - 5_000);

/// How long to wait for a follower's disk to catch up with the committed transactions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// A query's result. Each result contains a `Known`, which holds its caveats.
pub(super) trait QueryResult: AsMut<Known> + Serialize + Send + 'static {}

impl<T: AsMut<Known> + Serialize + Send + 'static> QueryResult for T {}

/// Checks the caller's access, limits concurrent history queries, and runs a query on its own thread.
#[derive(Clone)]
pub(super) struct QuerySlot {
    user: User,
    is_super: bool,
    deadline: Instant,
    purpose: Purpose,
    pub page_bytes: usize,
    _permit: Arc<SemaphorePermit<'static>>,
}

impl QuerySlot {
    /// Waits for a free slot. The access rules must allow `action` on `path`, so that no answer reveals whether a
    /// protected znode has existed.
    pub(crate) async fn take(user: &User, action: Action, path: &str) -> Result<QuerySlot, Failure> {
        let (control, deadline) = (&user.console.control, Instant::now() + QUERY_TIMEOUT);
        let is_super = user.ids.iter().any(|id| id.scheme == SUPER);
        // An operator who has turned the console off does not expect znode values on this port.
        if control.config.console.mode == ConsoleMode::Off && !is_super {
            return Err(forbidden("with ringkeeper.console=off only the super user may read the history [RK2130]"));
        }
        control.require_client_login(user.access().await?).await?;
        user.require(action, path).await?;
        let permit = tokio::select! {
            biased;
            Ok(permit) = SUPER_SLOTS.acquire(), if is_super => permit,
            Ok(permit) = SLOTS.acquire() => permit,
            () = tokio::time::sleep_until(deadline.into()) => {
                return Err(unavailable("other callers are reading the history: try again later, or log in as the super user [RK2133]"));
            }
        };
        let tree_bytes = control.machines.replica(|replica, _, _| replica.restore_limits().tree_bytes).await?;
        let page_bytes = (tree_bytes / PAGES_PER_TREE_LIMIT).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX) as usize;
        Ok(QuerySlot {
            user: user.clone(),
            is_super,
            deadline,
            purpose: Purpose::Recovery,
            page_bytes,
            _permit: Arc::new(permit),
        })
    }

    /// Makes this slot's queries yield to a purge on a nearly full disk.
    pub(crate) fn for_listing(self) -> QuerySlot {
        QuerySlot { purpose: Purpose::Listing, ..self }
    }

    /// Runs `query`, and returns its whole result. The result must fit into one page, and the query stops at the
    /// deadline.
    pub(crate) async fn ask<T: QueryResult>(
        &self,
        query: impl FnOnce(&Source<'_>, Option<&dyn Asker>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Failure> {
        let ((answer, answered), deadline) = (oneshot::channel(), self.deadline);
        let throttle = PurgeThrottle::new(&self.user.console.control.machines, self.purpose);
        let work =
            move |source: Result<Source<'_>, Error>, permissions: Option<&dyn Asker>, staleness: Option<Caveat>| {
                let is_over = throttle.wrap(|| answer.is_closed() || Instant::now() > deadline);
                let found = source.and_then(|source| {
                    let mut source = source;
                    (source.is_over, source.answer_bytes_max) = (&is_over, source.answer_bytes_max.min(JSON_BYTES_MAX));
                    query(&source, permissions)
                });
                drop(is_over);
                let _ = answer.send(throttle.finish(with_staleness(found, staleness)));
            };
        self.open(work).await?;
        answered.await.map_err(|why| unavailable(why.to_string()))?
    }

    /// Runs `query`, and streams its output as binary [`records`], without a limit on size or time. The HTTP status is
    /// sent first, so the real status and any error go into the last record.
    pub(crate) async fn stream<T: QueryResult>(
        self,
        query: impl FnOnce(&Source<'_>, Option<&dyn Asker>, &mut Sender) -> Result<T, Error> + Send + 'static,
    ) -> Result<Response, Failure> {
        let (mut sender, response) = self.sender(records::CONTENT_TYPE);
        let throttle = PurgeThrottle::new(&self.user.console.control.machines, self.purpose);
        let work =
            move |source: Result<Source<'_>, Error>, permissions: Option<&dyn Asker>, staleness: Option<Caveat>| {
                let chunks = sender.chunks.clone();
                let is_over = throttle.wrap(|| chunks.is_closed());
                let found = source.and_then(|source| {
                    let mut source = source;
                    source.is_over = &is_over;
                    query(&source, permissions, &mut sender)
                });
                sender.put(&match throttle.finish(with_staleness(found, staleness)) {
                    Ok(rest) => Record::End(200, serde_json::to_string(&rest).expect("its keys are strings"), None),
                    Err(failure) => {
                        Record::End(failure.status.as_u16(), failure.error, Some(failure.code.name().to_owned()))
                    }
                });
                let _ = sender.flush();
            };
        self.open(work).await?;
        Ok(response)
    }

    /// Encodes no faster than the caller reads.
    pub(crate) fn json(self, answer: impl Serialize + Send + 'static) -> Result<Response, Failure> {
        let (mut sender, response) = self.sender("application/json");
        self.spawn(move || _ = serde_json::to_writer(&mut sender, &answer).map(|()| sender.flush()))?;
        Ok(response)
    }

    fn sender(&self, content_type: &'static str) -> (Sender, Response) {
        let (chunks, mut next) = mpsc::channel(1);
        let body = Body::from_stream(futures_util::stream::poll_fn(move |cx| next.poll_recv(cx)));
        (Sender { chunks, buffer: Vec::new() }, ([(header::CONTENT_TYPE, content_type)], body).into_response())
    }

    /// Opens the history files, and runs `work` on a new thread. `work` also gets a caveat if this member may lack the
    /// newest changes.
    async fn open(
        &self,
        work: impl FnOnce(Result<Source<'_>, Error>, Option<&dyn Asker>, Option<Caveat>) + Send + 'static,
    ) -> Result<(), Failure> {
        let (user, control, page_bytes) = (&self.user, &self.user.console.control, self.page_bytes);
        let (standing, bounds) = (standing(user).await?, user.console.control.history_bounds());
        // The records of which client made the newest changes. They may not be on disk yet.
        let newest_writers = control.machines.replica(|replica, _, _| replica.newest_writer_notes()).await?;
        let mut files = control.config.history_files();
        // A query may save files in the history's directory, unless the disk is low on space.
        files.may_write = !standing.is_short;
        let needs_permission_checks = !control.auth.skip_acl || user.access().await?.is_enforced();
        let user_permissions = (!self.is_super && needs_permission_checks)
            .then(|| UserPermissions { user: user.clone(), runtime: Handle::current() });
        self.spawn(move || {
            // Read only the part of the journal that is both on disk and committed.
            let readable_range = committed::part_of(&files, standing.durable, standing.committed);
            let source = readable_range.ok_or(Error::Empty).map(|readable_range| {
                let mut source = Source::new(&files, readable_range, &bounds, clock::now().wall);
                (source.answer_bytes_max, source.newest_writers) = (page_bytes, &newest_writers);
                source
            });
            work(
                source,
                user_permissions.as_ref().map(|it| it as _),
                readable_range.and_then(|it| staleness(standing, it.through)),
            );
        })
    }

    fn spawn(&self, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
        let slot = self.clone();
        let thread = std::thread::Builder::new().name("history-query".to_owned()).spawn(move || {
            ringkeeper_sys::priority::lower();
            work();
            drop(slot);
        });
        thread.map(drop).map_err(|why| unavailable(format!("cannot start a thread for the query: {why}")))
    }
}

/// The body of an answer. It blocks while the caller does not read.
pub(super) struct Sender {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    buffer: Vec<u8>,
}

impl Sender {
    /// Ignores send errors. The query detects a closed connection through `is_over`.
    pub(crate) fn put(&mut self, record: &Record) {
        record.put(&mut self.buffer);
        let _ = self.flush_if_full();
    }

    fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() >= CHUNK_BYTES { self.flush() } else { Ok(()) }
    }
}

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(bytes);
        self.flush_if_full().map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let send = |chunk| self.chunks.blocking_send(Ok(Bytes::copy_from_slice(chunk)));
        let sent = self.buffer.chunks(2 * CHUNK_BYTES).try_for_each(send);
        self.buffer.clear();
        sent.or(Err(io::ErrorKind::BrokenPipe.into()))
    }
}

fn with_staleness<T: QueryResult>(found: Result<T, Error>, staleness: Option<Caveat>) -> Result<T, Failure> {
    let mut found = found.map_err(failure)?;
    found.as_mut().caveats.extend(staleness);
    Ok(found)
}

/// The committed and durable zxids. First waits up to [`CATCH_UP_TIMEOUT`] for the disk to have all that is committed
/// now.
async fn standing(user: &User) -> Result<Standing, Failure> {
    let (started_at, mut target_zxid) = (Instant::now(), None);
    loop {
        let standing = user.console.control.machines.replica(|replica, _, _| replica.standing()).await?;
        let why = "this server's data is being replaced: ask again later, or ask another member [RK2131]";
        let standing = standing.ok_or_else(|| unavailable(why))?;
        let target_zxid = *target_zxid.get_or_insert(standing.committed);
        if !target_zxid.is_some_and(|target_zxid| is_behind(standing.durable.through, target_zxid))
            || started_at.elapsed() > CATCH_UP_TIMEOUT
        {
            // Report the commit point from the first reading, because writes after the request began do not make the
            // answer stale. `min` gives `None` (no leader) if the first or the last reading had no leader.
            return Ok(Standing { committed: target_zxid.min(standing.committed), ..standing });
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Whether a disk that reaches `through` lacks committed transactions. A zxid with counter 0 is not a transaction.
fn is_behind(through: Zxid, committed: Zxid) -> bool {
    through < committed && committed.counter() != 0
}

fn staleness(standing: Standing, through: Zxid) -> Option<Caveat> {
    let why = match standing.committed {
        None => " has no leader",
        Some(committed) if is_behind(through, committed) => "'s disk is behind",
        Some(_) => return None,
    };
    Some(Caveat {
        code: CaveatCode::Stale,
        text: format!("This member{why}: changes after zxid {through} are not known."),
    })
}

fn failure(error: Error) -> Failure {
    let status = match error {
        Error::Off | Error::Hidden(_) => StatusCode::FORBIDDEN,
        Error::TooOld { .. } | Error::Forgotten(_) => StatusCode::GONE,
        Error::TooNew { .. } | Error::TooLarge { .. } => StatusCode::BAD_REQUEST,
        Error::Empty | Error::Stopped => StatusCode::SERVICE_UNAVAILABLE,
        Error::Damaged(_) | Error::NoSnapshot(_) | Error::Unreadable(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    Failure::new(status, format!("{error} [{}]", error.code())).with_code(match error {
        Error::Hidden(_) => Code::HiddenByAcl,
        Error::Forgotten(_) => Code::Forgotten,
        _ => Code::Other,
    })
}

/// Checks a user's permissions from the query's thread.
struct UserPermissions {
    user: User,
    runtime: Handle,
}

impl Asker for UserPermissions {
    fn may(&self, acl: &[Acl], permission: i32) -> bool {
        permits(acl, &self.user.ids, permission, &self.user.console.control.auth)
    }

    fn rules_allow(&self, action: Action, path: &str) -> bool {
        self.user.rules_allow(action, path)
    }

    /// The ACL that protects each path in the current tree: its own, or that of its nearest existing ancestor.
    fn present(&self, paths: &[&str]) -> Result<Vec<Present>, Error> {
        let mut found = Vec::with_capacity(paths.len());
        for batch in paths.chunks(limits::CONSOLE_SLICE as usize) {
            let batch = Vec::from_iter(batch.iter().map(|path| path.to_string()));
            let slice = self
                .user
                .console
                .read_shard(0, move |shard| Vec::from_iter(batch.iter().map(|it| Present::of(shard.tree(), it))));
            found.extend(self.runtime.block_on(slice).map_err(|why| Error::Unreadable(why.error))?);
        }
        Ok(found)
    }
}
