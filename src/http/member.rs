//! `GET /member`: this server's identity, state and member list, for the command-line tools. Needs no quorum.

use axum::Json;
use axum::extract::{Query, State};
use ringkeeper_history::json::parse_hex;
use ringkeeper_machines::replica::EndAt;
use ringkeeper_remote::answers::MemberReport;
use ringkeeper_state::mail::SurveyKind;
use ringkeeper_wire::base::{ServerId, SessionId};
use serde::Deserialize;
use serde_json::Map;

use super::{Control, Failure, readiness};
use crate::end_session::end_wait;

/// The settings that `ringkeeper tune` must know beside those for CPUs, so that it does not advise them again. None is
/// secret or reloadable.
const TUNING_KEYS: [&str; 3] = ["observerMasterPort", "ringkeeper.earlyCommit", "ringkeeper.leaderPriority"];

#[derive(Deserialize)]
pub(crate) struct MemberQuery {
    session: Option<String>,
}

/// Whether the session exists. `None` if unknown: this server has no leader, or the session may be local to another
/// member.
async fn session_exists(control: &Control, session: SessionId) -> Result<Option<bool>, Failure> {
    let has_local = control.config.ensemble.is_some() && control.config.quorum.member.local_sessions;
    let found = control.machines.replica(move |replica, _, _| replica.has_session(session)).await?;
    Ok(found.filter(|has| *has || !has_local))
}

pub(crate) async fn show(
    State(control): State<Control>,
    Query(query): Query<MemberQuery>,
) -> Result<Json<MemberReport>, Failure> {
    let (mut has_session, mut wait) = (None, None);
    if let Some(session) = query.session.as_deref().and_then(parse_hex).map(SessionId) {
        has_session = session_exists(&control, session).await?;
        wait = Some(control.machines.replica(move |it, _, _| it.holder_wait(Some(session), EndAt::Expiry)).await?);
    }
    let report = control.machines.survey(SurveyKind::Totals).await?;
    let (replica, member) = (&report.replica, report.replica.member.as_ref());
    let port = |key| replica.host.setting(key).parse::<u16>().ok();
    let admin_ports = control.config.console.members.iter().map(|(id, at)| (id.to_string(), at.to_string().into()));
    let (is_ready, reason) = readiness(replica);
    let facts =
        control.machines.replica(|replica, now, _| (replica.ensemble_id(), replica.recovery_points().gauges(now.wall)));
    let (ensemble, ages) = facts.await?;
    let mechanism = control.config.auth.login.as_ref().map(|login| &login.mechanism);
    let threads = control.machines.threads();
    let for_cpus = threads.as_ref().map(|threads| threads.settings()).unwrap_or_default();
    let tuning = control.config.effective.iter().filter(|it| TUNING_KEYS.contains(&it.key.as_str())).chain(&for_cpus);
    let ids = |ids: &[ServerId]| Vec::from_iter(ids.iter().map(ToString::to_string));
    Ok(Json(MemberReport {
        ensemble: ensemble.map(|id| id.to_string()),
        name: control.config.console.name.clone(),
        ages: Map::from_iter(ages.map(|(name, seconds)| (name.to_owned(), seconds.into()))),
        id: member.map(|it| it.me.to_string()),
        list: member.map(|it| it.view.clone()),
        client_port: port("clientPort"),
        secure_client_port: port("secureClientPort"),
        admin_ports: admin_ports.collect(),
        version: Some(replica.host.version.clone()),
        jute_maxbuffer: Some(control.config.client.jute_max_buffer_bytes.into()),
        zxid: Some(replica.last_zxid.to_string()),
        end_wait: wait.map(end_wait),
        ready: Some(is_ready),
        reason: Some(reason.to_owned()),
        no_quorum_reason: member.and_then(|it| it.no_quorum_reason.clone()),
        voters_without_data: member.map(|it| ids(&it.voters_without_data)),
        foreign_members: member.map(|it| ids(&it.foreign_members)),
        missing_writes: member.and_then(|it| it.missing_writes).map(super::rejoin::range),
        certificate_problems: replica.host.certificate_problems.clone(),
        login_problems: ringkeeper_machines::admin::logins::problems(&replica.host).collect(),
        login: mechanism.map(|it| if it.keytab().is_some() { "kerberos" } else { "sasl" }.to_owned()),
        principal: mechanism.and_then(|it| it.keytab()?.principal.clone()),
        key_file: (*control.admin_key).as_ref().and_then(|key| key.file.to_str()).map(str::to_owned),
        has_session,
        placement: threads.map(|threads| threads.configured().summary()),
        tuning: tuning.map(|it| (it.key.clone(), it.served_value().into())).collect(),
    }))
}
