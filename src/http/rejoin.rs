//! `POST /rejoin?server=ID`: lets this member give up the acknowledged writes that its ensemble lacks, and rejoin.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ringkeeper_state::mail::MissingWrites;
use serde_json::{Value, json};

use super::access::Recording;
use super::{Control, Failure};

#[derive(serde::Deserialize)]
pub(crate) struct RejoinQuery {
    server: i64,
}

pub(crate) fn to_json(missing: Option<MissingWrites>) -> Value {
    missing.map(|it| json!({ "after": it.after.to_string(), "through": it.through.to_string() })).into()
}

/// Another member than `server` changes nothing, and answers with its own id.
pub(crate) async fn run(
    State(control): State<Control>,
    Query(query): Query<RejoinQuery>,
    request: Parts,
) -> Result<Json<Value>, Failure> {
    control.require_operator(&request, &[], Recording::On).await?;
    let Some(ensemble) = &control.config.ensemble else {
        return Err(Failure::new(StatusCode::CONFLICT, "this server is standalone, so it has no ensemble to rejoin"));
    };
    let released = match ensemble.my_id == query.server {
        true => control.machines.replica(|replica, now, out| replica.rejoin(now, out)).await?,
        false => None,
    };
    Ok(Json(json!({ "server": ensemble.my_id, "missing_writes": to_json(released) })))
}
