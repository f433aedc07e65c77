//! `GET /member`: who this server is, and who the others are. Needs no quorum.

use axum::Json;
use axum::extract::State;
use ringkeeper_state::mail::SurveyKind;
use serde_json::{Map, Value, json};

use super::{Control, Failure, readiness};

pub(super) async fn show(State(control): State<Control>) -> Result<Json<Value>, Failure> {
    let report = control.machines.survey(SurveyKind::Totals).await?;
    let (replica, member) = (&report.replica, report.replica.member.as_ref());
    let port = |key| replica.host.setting(key).parse::<u16>().ok();
    let admin_ports = control.config.console.members.iter().map(|(id, at)| (id.to_string(), at.to_string().into()));
    let (is_ready, reason) = readiness(replica);
    Ok(Json(json!({
        "id": member.map(|it| it.me.to_string()),
        "list": member.map(|it| &*it.view),
        "client_port": port("clientPort"),
        "secure_client_port": port("secureClientPort"),
        "admin_ports": admin_ports.collect::<Map<_, _>>(),
        "version": replica.host.version,
        "zxid": replica.last_zxid.to_string(),
        "ready": is_ready,
        "reason": reason,
    })))
}
