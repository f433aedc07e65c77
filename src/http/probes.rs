//! The liveness and readiness probes: `/livez`, `/readyz`, and ClickHouse Keeper's `/ready`.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use ringkeeper_state::mail::{MemberReport, ReplicaReport, Service, SurveyKind};
use serde_json::{Value, json};

use super::{Control, Unanswered};

type Verdict = (StatusCode, Json<Value>);

fn verdict(is_good: bool, body: Value) -> Verdict {
    (if is_good { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, Json(body))
}

/// A server that is loading its data or has no quorum counts as live, because a restart would not help it.
pub(crate) async fn live(State(control): State<Control>) -> Verdict {
    let (is_live, reason) = match control.machines.survey(SurveyKind::Totals).await {
        Ok(_) => (true, "every executor responds".to_owned()),
        Err(why) => (why == Unanswered::Starting, why.to_string()),
    };
    verdict(is_live, json!({ "live": is_live, "reason": reason }))
}

pub(crate) async fn ready(State(control): State<Control>) -> Verdict {
    let report = match control.machines.survey(SurveyKind::Totals).await {
        Ok(report) => report,
        Err(why) => {
            return (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "ready": false, "reason": why.to_string() })));
        }
    };
    let replica = &report.replica;
    let (is_ready, reason) = readiness(replica);
    let zxid = replica.last_zxid.to_string();
    verdict(is_ready, json!({ "ready": is_ready, "reason": reason, "role": replica.server_state, "zxid": zxid }))
}

pub(crate) async fn ready_as_keeper(State(control): State<Control>) -> Verdict {
    let report = control.machines.survey(SurveyKind::Totals).await.ok();
    let role = report.filter(|report| readiness(&report.replica).0).map(|report| report.replica.server_state);
    let details = json!({ "role": role.unwrap_or("unknown"), "hasLeader": role.is_some() });
    verdict(role.is_some(), json!({ "details": details, "status": if role.is_some() { "ok" } else { "fail" } }))
}

/// Whether the current configuration has a `server.N` line for this server.
fn is_listed(member: &MemberReport) -> bool {
    member.view.lines().any(|line| line.starts_with(&format!("server.{}=", member.me)))
}

/// Whether clients should be sent here, and why. `replica.member` is `None` on a standalone server, and
/// `replica.service` says which clients the server accepts.
pub fn readiness(replica: &ReplicaReport) -> (bool, &'static str) {
    // `trouble` describes a problem that makes the member unreliable even while it leads or follows.
    if let Some(trouble) = replica.member.as_ref().and_then(|member| member.trouble) {
        return (false, trouble);
    }
    match (&replica.member, replica.service) {
        (None, _) if replica.host.gauges.contains(&("disk_full", 1)) => (false, "the server's disk is full"),
        (None, Service::Everybody) => (true, "the server is standalone and serves clients"),
        (None, _) => (false, "the server waits until its data is on disk"),
        (Some(member), _) if member.is_leaving => (false, "the server is about to stop"),
        (Some(member), Service::Everybody) if !is_listed(member) => {
            (true, "the server is not a member, but follows the leader")
        }
        (Some(_), Service::Everybody) => (true, "the server is in a quorum and has caught up"),
        (Some(_), Service::ReadOnly) => (false, "the server has no leader and serves only read-only clients"),
        (Some(member), _) if member.is_in_quorum() => (false, "the server is in a quorum but takes no clients"),
        (Some(member), _) if member.leading.is_some() => {
            (false, "the server was elected and waits for a quorum to follow")
        }
        (Some(member), _) if member.leader.is_some() => (false, "the server is catching up with its leader"),
        (Some(_), _) => {
            (false, "the server looks for a leader: too few voters are up, or they cannot reach each other")
        }
    }
}
