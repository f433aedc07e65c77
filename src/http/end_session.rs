//! Lets an operator end a client's session. `POST /end-session` serves `ringkeeper end-session`, and works in every
//! console mode.

use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ringkeeper_history::json::parse_hex;
use ringkeeper_machines::replica::{EndAt, Ending, HolderWait};
use ringkeeper_remote::answers::{EndWait, EndedSession};
use ringkeeper_state::mail::{Audited, AuditedWrite, Body};
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::{AuthIds, ErrorCode, Id, SessionId};
use ringkeeper_wire::codec::opcode::OpCode;
use serde::Deserialize;
use serde_json::json;
use tokio::time::sleep;

use crate::{Answer, bad_request, forbidden, unavailable};
use crate::{Control, Failure};

/// How often the replica is asked whether the session has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How often the request is repeated, in case a change of leader has lost it (`zab/sessions.md`, rule X4).
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub struct Target {
    session: String,
    /// End the session at once, without waiting until its client has given up its locks.
    #[serde(default)]
    now: bool,
    /// An earlier request has got no answer. So a session that has ended, or a lack of a leader, is no error.
    #[serde(default)]
    again: bool,
}

/// For the commands, which say what they wait for.
pub(crate) fn end_wait(HolderWait { holders, ephemerals, timeout_ms, ms_max }: HolderWait) -> EndWait {
    EndWait { holders, ephemerals, timeout_ms, ms_max }
}

pub(crate) async fn from_cli(State(control): State<Control>, Query(target): Query<Target>, request: Parts) -> Answer {
    let mut ids = control.identify(&request).unwrap_or_default();
    // Record the caller's address exactly once, whichever scheme it has used.
    ids.retain(|id| id.scheme != "ip");
    ids.extend(control.address_of(&request).map(|address| Id::new("ip", &address.to_string())));
    // The admin key stands for the super user, because a leader accepts the request only with that identity.
    if control.has_admin_key(&request) && !ids.iter().any(|id| id.scheme == SUPER) {
        ids.push(Id::new(SUPER, ""));
    }
    end(control, target, ids).await
}

pub async fn end(control: Control, target: Target, ids: Vec<Id>) -> Answer {
    let session = parse_hex(&target.session);
    let session = session.ok_or_else(|| bad_request("a session is written as 0x and hexadecimal digits"))?;
    let (session, ids) = (SessionId(session), AuthIds::from(ids));
    // A task of its own, so that the audit log gets its line even if the caller hangs up.
    let task = tokio::spawn(async move {
        let answer = close_session(&control, session, &target, &ids).await;
        if control.config.audit.is_on {
            // The audit log shows only success or failure, so any error code will do.
            let error = answer.as_ref().err().map(|_| ErrorCode::BadArguments);
            let op = OpCode::CloseSession;
            let line = AuditedWrite { session, op, request: Default::default(), ids, error, body: Body::None };
            let _ = control.machines.replica(move |_, _, out| out.audit.push(Audited::Deed(line))).await;
        }
        answer
    });
    task.await.expect("a panic ends the process")
}

fn leader_cannot_wait() -> Failure {
    let why = "the leader runs Apache ZooKeeper, and cannot wait until the session's client has \
               given up its locks. Stop that client, and then repeat the command with --now (over HTTP: now=true)";
    Failure::new(StatusCode::CONFLICT, why)
}

async fn ask_replica(control: &Control, session: SessionId, ids: &AuthIds, end_at: EndAt) -> Result<Ending, Failure> {
    let ids = ids.clone();
    Ok(control.machines.replica(move |replica, now, out| replica.end_session(session, &ids, end_at, now, out)).await?)
}

/// Asks the replica to end the session, and waits until the end is committed.
async fn close_session(control: &Control, session: SessionId, target: &Target, ids: &AuthIds) -> Answer {
    check_super_user(control, ids)?;
    let end_at = EndAt::now_if(target.now);
    let ending = ask_replica(control, session, ids, end_at).await?;
    let ephemerals = match ending {
        Ending::Begun { ephemerals } => ephemerals,
        // A local session has ended at once. It has no ephemerals, and needs no transaction.
        Ending::Local => 0,
        Ending::Unknown | Ending::NotNow if target.again => 0,
        Ending::LeaderCannotWait => return Err(leader_cannot_wait()),
        Ending::Unknown => {
            let is_local = control.config.ensemble.is_some() && control.config.quorum.member.local_sessions;
            let hint = if is_local { ", or it is a local session of another member: ask that member" } else { "" };
            let why = format!("there is no session {session}: it has ended already, or the id is wrong{hint}");
            return Err(Failure::new(StatusCode::NOT_FOUND, why));
        }
        Ending::NotNow => {
            return Err(unavailable("this server has no leader now, or a restore is under way; nothing was changed"));
        }
    };
    let from = ids.iter().find(|id| id.scheme == "ip").map(|id| &*id.id);
    tracing::info!(%session, ephemerals, from, "ending a session at the request of an operator");
    if ending != Ending::Local {
        await_end(control, session, ids, end_at).await?;
    }
    Ok(Json(json!(EndedSession { session: session.to_string(), ephemerals, is_local: ending == Ending::Local })))
}

fn check_super_user(control: &Control, ids: &[Id]) -> Result<(), Failure> {
    let rules = &control.auth;
    let why = if ids.iter().any(|id| id.scheme == SUPER) {
        return Ok(());
    } else if rules.super_digest.is_none() && rules.x509_super.is_none() && rules.sasl_supers.is_empty() {
        "only the super user may end a session from here, and this server has none: see `ringkeeper super-user`"
    } else if ids.iter().any(|id| id.scheme == "digest" && id.id.starts_with("super:")) {
        "this is not the super user's password"
    } else {
        "only the super user may end a session from here: log in as that user"
    };
    Err(forbidden(format!(
        "{why}. Or run `ringkeeper end-session` on the server's host, as a user who can read its data directory"
    )))
}

/// Polls until the closeSession transaction is committed.
async fn await_end(control: &Control, session: SessionId, ids: &AuthIds, end_at: EndAt) -> Result<(), Failure> {
    // A session disappears when its closeSession is proposed, which is before the commit. When `has_session_ended`
    // first finds it missing, it stores the last proposed zxid here. It returns true once that zxid is committed.
    let mut closed_by_zxid = None;
    let (started_at, mut asked_at, mut limit) = (Instant::now(), Instant::now(), Duration::ZERO);
    loop {
        let (has_ended, wait);
        (has_ended, closed_by_zxid, wait) = control
            .machines
            .replica(move |replica, _, _| {
                let has_ended = replica.has_session_ended(session, &mut closed_by_zxid);
                (has_ended, closed_by_zxid, replica.holder_wait(Some(session), end_at))
            })
            .await?;
        if has_ended {
            return Ok(());
        }
        // This member may learn of the session's ephemerals later than the leader, so the limit can grow.
        limit = limit.max(Duration::from_millis(wait.ms_max));
        if started_at.elapsed() > limit {
            return Err(unavailable(
                "the ensemble has not confirmed the end of the session; it may have ended or not, so ask again",
            ));
        }
        if asked_at.elapsed() >= REPEAT_INTERVAL {
            asked_at = Instant::now();
            if ask_replica(control, session, ids, end_at).await? == Ending::LeaderCannotWait {
                return Err(leader_cannot_wait());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}
