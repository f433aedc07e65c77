//! Sends one write of the console through the normal client path. It opens an in-process connection to a shard
//! (`Shard::on_console_user`) and a temporary session, with the user's address and identities.

use std::time::Duration;

use axum::http::StatusCode;
use ringkeeper_wire::base::{ConnId, ErrorCode};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer, reply};
use tokio::time::{sleep, timeout};

use super::user::User;
use super::{bad_request, forbidden};
use ringkeeper_http::{Failure, Machines};

/// How long each reply is waited for, and how often the shard is asked for it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

fn request(op: OpCode, record: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut frame = Vec::new();
    reply::framed(&mut frame, |w| {
        // The xid. A session sends only two requests: the write, and then closeSession.
        w.i32(if op == OpCode::CloseSession { 2 } else { 1 });
        w.i32(op.code());
        record(w);
    });
    frame
}

/// Asks for a new session (parity H-01). The fields are the protocol version, the last seen zxid, the session timeout,
/// the session id, the password and the read-only flag.
fn handshake() -> Vec<u8> {
    let mut frame = Vec::new();
    reply::framed(&mut frame, |w| {
        w.i32(0);
        w.i64(0);
        w.i32(2 * REPLY_TIMEOUT.as_millis() as i32);
        w.i64(0);
        w.buffer(Some(&[0; 16]));
        w.bool(false);
    });
    frame
}

/// Why a write has failed.
pub(super) struct WriteError {
    pub failure: Failure,
    /// The request was never sent, so it is certain that nothing was changed.
    pub is_unsent: bool,
}

impl From<Failure> for WriteError {
    fn from(failure: Failure) -> WriteError {
        WriteError { failure, is_unsent: false }
    }
}

impl From<WriteError> for Failure {
    fn from(WriteError { failure, is_unsent }: WriteError) -> Failure {
        if is_unsent { Failure::new(failure.status, failure.error + "; nothing was changed") } else { failure }
    }
}

/// Sends one request. If this is cancelled, the session expires like that of any client that has vanished.
pub(super) async fn write(user: &User, op: OpCode, record: impl FnOnce(&mut Writer<'_>)) -> Result<(), WriteError> {
    let unsent = |failure| WriteError { failure, is_unsent: true };
    let unavailable = |why| Failure::new(StatusCode::SERVICE_UNAVAILABLE, why);
    let (control, frame) = (&user.console.control, request(op, record));
    if frame.len() > control.config.client.jute_max_buffer_bytes as usize {
        return Err(unsent(bad_request("the change is larger than one request may be (jute.maxbuffer)")));
    }
    let _guard = user.console.state.writing.lock().await;
    let (machines, address, ids) = (&control.machines, user.address, user.ids.clone());
    let conn =
        machines.shard(move |shard, now, _| shard.on_console_user(address, &ids, now)).await.map_err(Failure::from)?;
    let answer = if exchange(machines, conn, handshake()).await.is_some() {
        let answer = exchange(machines, conn, frame).await;
        exchange(machines, conn, request(OpCode::CloseSession, |_| {})).await;
        answer.and_then(|it| error_in(&it, op).ok()).ok_or_else(|| {
            unavailable("the ensemble has not answered; the change may or may not have been made").into()
        })
    } else {
        Err(unsent(unavailable("this member cannot open a session now, most likely because it has no leader")))
    };
    // Close the in-process connection. If this call fails, the shard closes it later because it is idle.
    let _ = machines.shard(move |shard, _, out| shard.on_hangup(conn, out)).await;
    match answer? {
        0 => Ok(()),
        code => Err(refusal(code).into()),
    }
}

/// The reply to a frame. `None` if the connection is closed instead, or nothing comes.
async fn exchange(machines: &Machines, conn: ConnId, frame: Vec<u8>) -> Option<Vec<u8>> {
    let answered = async {
        machines.shard(move |shard, now, out| shard.on_bytes(conn, &frame, now, out)).await.ok()?;
        loop {
            sleep(POLL_INTERVAL).await;
            let output = machines.shard(move |shard, _, _| shard.take_console_output(conn)).await.ok()??;
            if !output.is_empty() {
                return Some(output);
            }
        }
    };
    timeout(REPLY_TIMEOUT, answered).await.ok()?
}

/// The error code of a reply. For a multi, this is the first error among its results.
fn error_in(frame: &[u8], op: OpCode) -> Result<i32, Malformed> {
    let mut r = Reader::new(frame);
    // Skip the length, xid and zxid. The error code is the header's last field.
    r.take(reply::HEAD_BYTES - size_of::<i32>())?;
    let mut code = r.i32()?;
    // Each result of a multi starts with (type, done, error). Type -1 is an error result, followed by its code.
    while op == OpCode::Multi
        && code == 0
        && let (-1, false, _) = (r.i32()?, r.bool()?, r.i32()?)
    {
        code = r.i32()?;
    }
    Ok(code)
}

pub(super) fn conflict() -> Failure {
    Failure::new(StatusCode::CONFLICT, "somebody else has changed this since you read it, so your change was not made")
}

fn refusal(code: i32) -> Failure {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::BadVersion | ErrorCode::NotEmpty | ErrorCode::NoNode) => conflict(),
        Some(ErrorCode::NoAuth) => {
            forbidden("an access rule or an ACL does not allow this change: log in as a user with permission")
        }
        _ => bad_request(ringkeeper_client::Error::of_code(code).to_string()),
    }
}
