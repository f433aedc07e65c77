//! `GET /backup/source`: what `ringkeeper backup` needs to choose a member.

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use ringkeeper_state::mail::SurveyKind;
use serde_json::{Value, json};

use super::{Authorised, Control, Failure};
use crate::members::admin_ports;

pub(super) async fn show(
    State(control): State<Control>,
    _: Authorised,
    request: Parts,
) -> Result<Json<Value>, Failure> {
    control.admit_to_data(&request).await?;
    let (config, report) = (&control.config, control.machines.survey(SurveyKind::Host).await?);
    let facts = control.machines.replica(|replica, now, _| {
        // On a learner only the second shows an epoch that has no transaction yet.
        let zxid = replica.last_proposed().max(replica.last_committed());
        (replica.is_serving(), zxid, replica.tree().znode_count(), replica.identity(), now.wall)
    });
    let (is_serving, zxid, znodes, identity, time) = facts.await?;
    let member = report.replica.member.as_ref();
    let ports = admin_ports(config, &report.replica).into_iter();
    let members = ports.map(|(id, admin)| json!({ "id": id.0, "admin": admin.to_string() }));
    let client_ports = config.client.client_addr.iter().chain(&config.client.secure.addr).map(|at| at.port());
    Ok(Json(json!({
        "id": member.map(|it| it.me.0),
        "ensemble": identity.and_then(|it| it.agreed()).map(|id| id.to_string()),
        "role": is_serving.then_some(report.replica.server_state),
        "zxid": zxid.0,
        "znodes": znodes,
        "sessions": report.replica.session_count,
        "time": time.0,
        "client_ports": client_ports.collect::<Vec<_>>(),
        "commands": config.http.command_url,
        "members": members.collect::<Vec<_>>(),
    })))
}
