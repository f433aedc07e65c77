//! `POST /handover[?to=ID]`: moves the leadership from this server to another voter, and waits for the result.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ringkeeper_remote::answers::Handover;
use ringkeeper_remote::codes::Code;
use ringkeeper_wire::base::ServerId;
use tokio::time::{Instant, sleep};

use super::access::Recording;
use super::{Control, Failure};

/// How long to wait for the new leader. The members abandon a failed handover well before this.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(serde::Deserialize)]
pub(crate) struct HandoverQuery {
    to: Option<i64>,
}

pub(crate) async fn run(
    State(control): State<Control>,
    Query(query): Query<HandoverQuery>,
    request: Parts,
) -> Result<Json<Handover>, Failure> {
    control.require_operator(&request, &[], Recording::On).await?;
    let conflict = |why: String| Failure::new(StatusCode::CONFLICT, why);
    // The current leader, and whether that is this server.
    let leadership = || control.machines.replica(|replica, _, _| (replica.leader(), replica.leads()));
    let (wanted, started_at) = (query.to.map(ServerId), Instant::now());
    let Some(ensemble) = &control.config.ensemble else {
        return Err(conflict("this server is standalone, so no other member can take over".to_owned()));
    };
    match leadership().await? {
        (None, _) => return Err(conflict("this server has no leader".to_owned()).with_code(Code::NoLeader)),
        // Nothing to do: the wanted member already leads, or none was named and this server does not lead.
        (Some(leader), leads) if wanted.map_or(!leads, |wanted| wanted == leader) => {
            return Ok(Json(Handover { leader: leader.0, moved: false, server: Some(ensemble.my_id), ms: None }));
        }
        (Some(leader), false) => {
            return Err(conflict(format!("server {leader} leads: ask that one")).with_code(Code::NotLeader));
        }
        (Some(_), true) => {}
    }
    let successor = control.machines.replica(move |replica, now, out| replica.hand_over(wanted, now, out)).await?;
    let successor = successor.map_err(conflict)?;
    while started_at.elapsed() < HANDOVER_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        if leadership().await?.0 == Some(successor) {
            let ms = Some(started_at.elapsed().as_millis() as u64);
            return Ok(Json(Handover { leader: successor.0, moved: true, server: None, ms }));
        }
    }
    Err(conflict(format!("server {successor} has not taken over; its log says why")))
}
