//! `GET /slow`: the last slow requests of this server's clients.

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use ringkeeper_state::mail::{STAGES, Slow};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Authorised, Control, Failure, Machines, Unanswered};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowRequest {
    /// When it was answered, in milliseconds since 1970.
    pub time: i64,
    pub op: String,
    pub path: Option<String>,
    pub error: Option<String>,
    pub session: String,
    pub address: String,
    pub zxid: String,
    pub total_ms: u64,
    /// The one that took longest.
    pub stage: String,
    pub stages_ms: Map<String, Value>,
}

/// The newest is first. They name znodes whatever their ACLs say.
pub async fn slow_requests(machines: &Machines) -> Result<Vec<SlowRequest>, Unanswered> {
    let shown = |slow: &Slow| SlowRequest {
        time: slow.request.wall.0,
        op: slow.request.op.to_string(),
        path: slow.request.path.as_deref().map(str::to_owned),
        error: slow.request.error.map(|error| format!("{error:?}")),
        session: slow.request.session.to_string(),
        address: std::net::SocketAddr::new(slow.request.peer.ip().to_canonical(), slow.request.peer.port()).to_string(),
        zxid: slow.request.zxid.to_string(),
        total_ms: slow.total_ms(),
        stage: slow.stage().to_owned(),
        stages_ms: STAGES.into_iter().zip(slow.stages_ms).map(|(stage, ms)| (stage.to_owned(), ms.into())).collect(),
    };
    Ok(machines.replica(|replica, _, _| replica.slow_requests()).await?.iter().rev().map(shown).collect())
}

pub(super) async fn list(
    State(control): State<Control>,
    _: Authorised,
    request: Parts,
) -> Result<Json<Vec<SlowRequest>>, Failure> {
    let mut requests = slow_requests(&control.machines).await?;
    if control.admit_to_data(&request).await.is_err() {
        requests.iter_mut().for_each(|it| it.path = None);
    }
    Ok(Json(requests))
}
