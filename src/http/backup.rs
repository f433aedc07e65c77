//! The AdminServer commands `snapshot` and `restore` (parity 8.3).
//! Both use Apache's snapshot format, so ringkeeper and Apache can restore each other's backups.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{Buf, Bytes};
use http_body_util::BodyExt;
use ringkeeper_convert::ConvertError;
use ringkeeper_machines::replica::{EndAt, Replica, RestoreFailure, State, restored_epoch};
use ringkeeper_remote::codes::Code;
use ringkeeper_state::mail::metrics::{Basic, Counter};
use ringkeeper_state::snapshot::{Frozen, Provenance, stream};
use ringkeeper_sys::clock;
use ringkeeper_wire::base::Zxid;
use ringkeeper_wire::base::limits::RECORD_BYTES_MAX;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::pace::Pace;
use super::rate_limit::{Permit, RateLimiter};
use super::{Caller, Control, Failure, Machines, aside, unavailable};

/// How long a purge may take to free disk space for a restore.
const PURGE_TIMEOUT: Duration = Duration::from_secs(60);

impl Control {
    /// Applies the rate limit, and counts a rejection in `refusals`. The super user and the admin key are exempt
    /// from the minimum interval.
    async fn acquire_permit(
        &self,
        request: &Parts,
        limiter: &RateLimiter,
        refusals: Counter,
    ) -> Result<Permit, Failure> {
        let is_exempt = self.unrestricted_access(request).is_some();
        let interval_ms = if is_exempt { 0 } else { self.config.http.rate_interval_ms };
        let permit = limiter.acquire(Duration::from_millis(interval_ms)).await;
        if permit.is_err() {
            self.machines.count(refusals).await;
        }
        permit.map_err(|why| Failure::new(StatusCode::TOO_MANY_REQUESTS, why).with_code(Code::RateLimited))
    }
}

pub(crate) fn disabled_error(key: &str) -> Failure {
    unavailable(format!("The command is switched off by {key}=false")).with_code(Code::SwitchedOff)
}

fn not_restored(status: StatusCode, why: &str) -> Failure {
    Failure::new(status, format!("Nothing was changed: {why}")).with_code(Code::NotRestored)
}

fn internal_error(why: impl Into<String>) -> Failure {
    Failure::new(StatusCode::INTERNAL_SERVER_ERROR, why)
}

/// Polls the replica with `poll` until the snapshot or restore has succeeded or failed. `what` is the log line meanwhile.
async fn await_outcome<T: Send + 'static>(
    control: &Control,
    what: &str,
    poll: impl FnOnce(&mut Replica) -> Option<T> + Clone + Send + 'static,
) -> T {
    let (started_at, mut last_log_s) = (Instant::now(), 0);
    loop {
        let poll = poll.clone();
        // A call can time out while the replica is busy with a large tree. The operation continues, so keep polling.
        if let Ok(Some(outcome)) = control.machines.replica(move |replica, _, _| poll(replica)).await {
            return outcome;
        }
        let seconds = started_at.elapsed().as_secs();
        if seconds >= last_log_s + 2 {
            last_log_s = seconds;
            tracing::info!(seconds, "{what}");
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// The response body of `snapshot`. `state` is an immutable view of the committed data. It is encoded while it is sent,
/// no faster than `pace` allows and the caller reads.
pub(crate) struct SnapshotBody {
    state: Frozen,
    bytes: u64,
    pace: Pace,
    permit: Permit,
    machines: Machines,
}

/// Captures the current state, and waits until that state is committed. With `writes_to_disk`, also writes it to this
/// server's disk.
pub(crate) async fn snapshot(
    request: &Parts,
    writes_to_disk: bool,
    control: &Control,
) -> Result<SnapshotBody, Failure> {
    if !control.config.http.snapshot_enabled {
        return Err(disabled_error("admin.snapshot.enabled"));
    }
    let permit = control.acquire_permit(request, &control.snapshots, Counter::SnapshotRateLimitedCount).await?;
    let name = control.config.console.name.clone();
    let captured = control.machines.replica(move |replica, _, _| {
        // The state may include uncommitted writes. `ticket` is used below to wait until they are committed.
        let (mut state, ticket) = if writes_to_disk { replica.take_snapshot() } else { replica.freeze() };
        // Record the backup's ensemble in it, so that a restore can recognize a backup of its own ensemble.
        Provenance { identity: replica.ensemble_id().map(|id| id.to_string()), name }
            .add_to(&mut state, replica.tree());
        (ringkeeper_convert::backup_bytes(&state, replica.tree()), state, ticket)
    });
    let (bytes, state, ticket) = captured.await?;
    tracing::info!(caller = %Caller::of(request).address, zxid = %state.zxid, "the snapshot command started");
    await_outcome(control, "the snapshot is being written to disk", move |replica| replica.snapshot_outcome(ticket))
        .await
        .map_err(internal_error)?;
    // Allow a continuous backup to fetch the transactions that follow this snapshot.
    control.remember_backup_position(request, state.zxid);
    Ok(SnapshotBody {
        machines: control.machines.clone(),
        state,
        bytes,
        pace: Pace::new(control.config.http.backup_bytes_per_second),
        permit,
    })
}

/// Encodes a state on a low-priority thread. Blocks until that is done.
fn encode(state: Frozen, mut write: impl FnMut(&[u8]) -> Result<(), ConvertError> + Send) -> Result<(), ConvertError> {
    let mut work = |state| ringkeeper_convert::write_backup(state, &mut write);
    let on_thread = std::thread::scope(|scope| {
        let (work, state) = (&mut work, state.clone());
        let thread = std::thread::Builder::new().name("backup".to_owned()).spawn_scoped(scope, move || {
            ringkeeper_sys::priority::lower();
            work(state)
        });
        thread.map(|thread| thread.join().expect("a panic ends the process"))
    });
    // If no thread can be started, encode on this one.
    on_thread.unwrap_or_else(|_| work(state))
}

impl SnapshotBody {
    pub(crate) fn headers(&self) -> [(&'static str, String); 2] {
        [("last_zxid", self.state.zxid.to_string()), ("snapshot_size", self.bytes.to_string())]
    }

    /// Counts the snapshot as a success without sending it, for a caller that wants it only on the server's disk.
    pub(crate) fn leave_unsent(mut self) {
        self.permit.has_succeeded = true;
    }
}

impl IntoResponse for SnapshotBody {
    fn into_response(self) -> Response {
        let SnapshotBody { state, bytes, mut pace, permit, machines } = self;
        let (chunks, mut next) = mpsc::channel::<io::Result<Bytes>>(2);
        tokio::task::spawn_blocking(move || {
            let (mut permit, taken_at) = (permit, Some(clock::now().wall));
            let disconnected = |_| ConvertError::Refused("the caller has gone".to_owned());
            let sent = encode(state, |chunk| {
                let chunk = Bytes::copy_from_slice(chunk);
                pace.wait(chunk.len(), Instant::now(), |time| {
                    std::thread::sleep(time);
                    Instant::now()
                });
                chunks.blocking_send(Ok(chunk)).map_err(disconnected)
            });
            permit.has_succeeded = sent.is_ok();
            if sent.is_ok() {
                // Update the metric that shows the age of the last backup.
                let _ = Handle::current()
                    .block_on(machines.replica(move |replica, _, _| replica.recovery_points().saved = taken_at));
            }
        });
        let headers = [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::CONTENT_LENGTH, bytes.to_string()),
        ];
        (headers, Body::from_stream(futures_util::stream::poll_fn(move |cx| next.poll_recv(cx)))).into_response()
    }
}

/// Returns the zxid of the new state, once it is on the disks of a quorum.
pub(crate) async fn restore(request: &Parts, body: Body, end_at: EndAt, control: &Control) -> Result<Zxid, Failure> {
    if !control.config.http.restore_enabled {
        return Err(disabled_error("admin.restore.enabled"));
    }
    if body.is_end_stream() {
        return Err(Failure::new(StatusCode::BAD_REQUEST, "The body must be a snapshot: curl --data-binary @FILE"));
    }
    control
        .machines
        .replica(|replica, _, _| replica.may_restore())
        .await?
        .map_err(|why| Failure::new(StatusCode::CONFLICT, why))?;
    let permit = control.acquire_permit(request, &control.restores, Counter::RestoreRateLimitedCount).await?;
    let (caller, started_at) = (Caller::of(request).address, Instant::now());
    tracing::info!(%caller, "the restore command started");
    let restored = replace_all_data(body, permit, end_at, Caller::of(request), control).await;
    match &restored {
        Ok(_) => {
            let took_ms = started_at.elapsed().as_millis() as u64;
            control.machines.note(move |metrics| metrics.add(Basic::RestoreTime, took_ms)).await;
        }
        Err(failure) => {
            tracing::warn!(code = "RK5003", %caller, why = failure.error, "the restore command failed");
            control.machines.count(Counter::RestoreErrorCount).await;
        }
    }
    restored
}

/// Reads the uploaded backup, chooses the zxid to continue from, and replaces all data.
///
/// New zxids must be higher than any that clients have seen. If this ensemble made the backup and is not behind it, it
/// can simply continue above its own last zxid. Otherwise it cannot know which zxids were issued after the backup. It
/// then jumps to an epoch computed from the clock (`restored_epoch`), which rises by one each second.
async fn replace_all_data(
    body: Body,
    permit: Permit,
    end_at: EndAt,
    caller: &Caller,
    control: &Control,
) -> Result<Zxid, Failure> {
    let (rules, limits) =
        control.machines.replica(|replica, _, _| (replica.tree().rules(), replica.restore_limits())).await?;
    let upload = Upload { body, chunk: Bytes::new(), idle_timeout: control.idle_timeout(), runtime: Handle::current() };
    let (state, permit) = aside(move || {
        let read = ringkeeper_convert::read_backup(upload, (rules, RECORD_BYTES_MAX, Some(limits)), &mut |line| {
            tracing::info!("restore: {line}")
        });
        (
            read.map_err(|why| why.to_string())
                .and_then(|(tree, zxid, provenance)| Ok((State::of_backup(tree, zxid)?, provenance))),
            permit,
        )
    })
    .await;
    // Return 400 for an invalid file. Apache returns 500 (parity AD-76), which makes callers retry.
    let (mut state, provenance) = state.map_err(|why| not_restored(StatusCode::BAD_REQUEST, &why))?;
    free_disk_space(control, stream::bytes(&state.tree, 0) + state.tree.stored_acl_bytes()).await?;
    let replica_state =
        control.machines.replica(|replica, _, _| (replica.ensemble_id(), replica.last_proposed(), replica.leads()));
    // In an ensemble only the leader restores, so `leads` distinguishes a member from a standalone server.
    let (identity, last_proposed, is_member) = replica_state.await?;
    // Apache's response contains the backup's zxid (parity AD-75). A standalone server returns that too, if the backup
    // is newer than its own data. In all other cases the response has the zxid of the restored state.
    let newer_backup_zxid = Some(state.zxid).filter(|zxid| *zxid > last_proposed);
    // Use the clock if the backup is newer than this server's data, or is not known to be from this ensemble.
    if newer_backup_zxid.is_some() || identity.is_none_or(|id| Some(id.to_string()) != provenance.identity) {
        // Wait for the next second, because an earlier restore may have used the epoch of this second.
        sleep(Duration::from_secs(1)).await;
        // In an ensemble the restore raises the epoch twice: to write the data, and to start serving. Subtract 2, so
        // that clients are served in the clock's epoch.
        let epoch = restored_epoch(state.zxid, ringkeeper_sys::clock::now().wall).0 - 2 * i64::from(is_member);
        state.zxid = state.zxid.max(Zxid::begin_of(epoch).next());
    }
    let zxid = hand_to_replica(state, permit, end_at, caller, control.clone()).await?;
    Ok(newer_backup_zxid.filter(|_| !is_member).unwrap_or(zxid))
}

/// Starts the restore, and waits for its outcome.
///
/// If the caller disconnects, a restore that still waits for sessions to expire is cancelled. The operator then sees the
/// old data, and must not lose it a session timeout later.
async fn hand_to_replica(
    state: State,
    mut permit: Permit,
    end_at: EndAt,
    caller: &Caller,
    control: Control,
) -> Result<Zxid, Failure> {
    // It is also dropped with this future, when the port evicts the connection.
    let connected = Arc::new(());
    let connection = Arc::downgrade(&connected);
    let poll = move |replica: &mut Replica| {
        if connection.strong_count() == 0 {
            replica.cancel_restore();
        }
        replica.restore_outcome()
    };
    let mut task = tokio::spawn(async move {
        control
            .machines
            .replica(move |replica, _, out| replica.restore(state, end_at, out))
            .await?
            .map_err(|why| Failure::new(StatusCode::CONFLICT, why))?;
        let outcome =
            await_outcome(&control, "the restore is waiting for sessions to expire, or for the disk", poll).await;
        permit.has_succeeded = outcome.is_ok();
        drop(permit); // Makes the task own the whole permit, not a copy of its field.
        outcome.map_err(|failure| {
            let code = if failure == RestoreFailure::OutcomeUnknown { Code::Other } else { Code::NotRestored };
            internal_error(failure.to_string()).with_code(code)
        })
    });
    let outcome = tokio::select! {
        outcome = &mut task => outcome,
        () = caller.closed() => {
            drop(connected);
            task.await
        }
    };
    outcome.expect("a panic ends the process")
}

/// Waits until the disk has space for a backup of this size, purging old files if necessary.
pub(crate) async fn free_disk_space(control: &Control, bytes: u64) -> Result<(), Failure> {
    let started_at = Instant::now();
    let why = loop {
        match control.machines.replica(move |replica, now, _| replica.make_room_for_backup(bytes, now)).await? {
            Ok(true) => return Ok(()),
            Ok(false) if started_at.elapsed() < PURGE_TIMEOUT => sleep(Duration::from_millis(50)).await,
            Ok(false) => {
                break "the purge has not freed enough space in dataDir for the backup: free some space".to_owned();
            }
            Err(why) => break why,
        }
    };
    Err(not_restored(StatusCode::INSUFFICIENT_STORAGE, &why))
}

/// The body of a request, for a thread that may block.
struct Upload {
    body: Body,
    chunk: Bytes,
    idle_timeout: Duration,
    runtime: Handle,
}

impl Read for Upload {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(frame) = self.runtime.block_on(timeout(self.idle_timeout, self.body.frame()))? else {
                return Ok(0);
            };
            self.chunk = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        }
        (&mut self.chunk).reader().read(into)
    }
}
