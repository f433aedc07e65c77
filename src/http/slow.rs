//! `GET /slow`: the last slow requests of this server's clients.

use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
pub use ringkeeper_remote::SlowRequest;
use ringkeeper_state::mail::{STAGES, Slow};

use super::visibility::prefix;
use super::{Control, Failure, Machines, Unanswered};

/// The slow requests, newest first. Their paths are not filtered by ACLs.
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

/// A request is listed without its path if the caller may not see that path.
pub(crate) async fn list(State(control): State<Control>, request: Parts) -> Result<Json<Vec<SlowRequest>>, Failure> {
    let mut requests = slow_requests(&control.machines).await?;
    if control.unrestricted_access(&request).is_some() {
        return Ok(Json(requests));
    }
    control.identify(&request)?;
    let Ok(access) = control.require_data_access(&request).await else {
        return Ok(Json(requests.into_iter().map(|it| SlowRequest { path: None, ..it }).collect()));
    };
    // If the parent has been deleted since, nothing shows whether its ACL has hidden the path.
    let mut requests = control
        .machines
        .shard(move |shard, _, _| {
            requests.iter_mut().for_each(|it| drop(it.path.take_if(|path| shard.tree().guards(path).is_none())));
            requests
        })
        .await?;
    let prefixes = requests.iter().filter_map(|it| Some(prefix(it.path.as_ref()?).to_owned())).collect();
    let visibility = control.visibility(&access, prefixes).await?;
    requests.iter_mut().for_each(|it| drop(it.path.take_if(|path| !visibility.shows(path))));
    Ok(Json(requests))
}
