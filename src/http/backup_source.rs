//! Two routes for `ringkeeper backup`. `GET /backup/source` describes this member, so that the command can choose a
//! member to use. `POST /backup/room` frees disk space before a restore.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::request::Parts;
use ringkeeper_machines::replica::EndAt;
use ringkeeper_remote::answers::{BackupSource, Limits, Listed};
use ringkeeper_state::access::Action;
use ringkeeper_state::mail::SurveyKind;
use serde_json::{Value, json};

use super::access::{ALL_ACTIONS, Recording};
use super::{Control, Failure, backup, commands};
use crate::admin_ports;
use crate::end_session::end_wait;

pub(crate) async fn show(State(control): State<Control>, request: Parts) -> Result<Json<BackupSource>, Failure> {
    control.require_operator(&request, &[Action::Read], Recording::On).await?;
    let (config, report) = (&control.config, control.machines.survey(SurveyKind::Host).await?);
    let facts = control.machines.replica(|replica, now, _| {
        // Right after an election, a follower's or observer's last proposal is still from the old epoch. Its
        // `last_committed` already has the new epoch, so take the higher zxid.
        let zxid = replica.last_proposed().max(replica.last_committed());
        (
            replica.is_serving(),
            zxid,
            replica.tree().znode_count(),
            replica.ensemble_id(),
            now.wall,
            replica.restore_limits(),
            replica.holder_wait(None, EndAt::Expiry),
        )
    });
    let (is_serving, zxid, znodes, identity, time, limits, wait) = facts.await?;
    let member = report.replica.member.as_ref();
    let ports = admin_ports(config, &report.replica).into_iter();
    Ok(Json(BackupSource {
        id: member.map(|it| it.me.0),
        ensemble: identity.map(|id| id.to_string()),
        name: config.console.name.clone(),
        limits: Some(Limits { tree_bytes: limits.tree_bytes, indexes: limits.indexes, disk_bytes: limits.disk_bytes }),
        role: is_serving.then(|| report.replica.server_state.to_owned()),
        zxid: zxid.0,
        znodes,
        sessions: Some(report.replica.session_count),
        end_wait: end_wait(wait),
        time: time.0,
        client_ports: report.replica.host.client_ports().into_iter().flatten().collect(),
        commands: config.http.command_url.clone(),
        members: ports.map(|(id, admin)| Listed { id: id.0, admin: admin.to_string() }).collect(),
    }))
}

#[derive(serde::Deserialize)]
pub(crate) struct Room {
    bytes: u64,
}

pub(crate) async fn free_disk_space(
    State(control): State<Control>,
    needed: Result<Query<Room>, QueryRejection>,
    request: Parts,
) -> Result<Json<Value>, Failure> {
    commands::reject_cross_site(&request)?;
    control.require_operator(&request, ALL_ACTIONS, Recording::On).await?;
    let Query(needed) = needed.map_err(|why| Failure::new(why.status(), why.body_text()))?;
    if !control.config.http.restore_enabled {
        return Err(backup::disabled_error("admin.restore.enabled"));
    }
    backup::free_disk_space(&control, needed.bytes).await?;
    Ok(Json(json!({ "bytes": needed.bytes })))
}
