//! `POST /rejoin?server=ID`: lets this member give up the acknowledged writes that its ensemble lacks, and rejoin.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ringkeeper_remote::answers::{Rejoin, ZxidRange};
use ringkeeper_state::mail::MissingWrites;

use super::access::Recording;
use super::{Control, Failure};

#[derive(serde::Deserialize)]
pub(crate) struct RejoinQuery {
    server: i64,
}

pub(crate) fn range(missing: MissingWrites) -> ZxidRange {
    ZxidRange { after: missing.after.to_string(), through: missing.through.to_string() }
}

/// Another member than `server` changes nothing, and answers with its own id.
pub(crate) async fn run(
    State(control): State<Control>,
    Query(query): Query<RejoinQuery>,
    request: Parts,
) -> Result<Json<Rejoin>, Failure> {
    control.require_operator(&request, &[], Recording::On).await?;
    let Some(ensemble) = &control.config.ensemble else {
        return Err(Failure::new(StatusCode::CONFLICT, "this server is standalone, so it has no ensemble to rejoin"));
    };
    let released = match ensemble.my_id == query.server {
        true => control.machines.replica(|replica, now, out| replica.rejoin(now, out)).await?,
        false => None,
    };
    Ok(Json(Rejoin { server: ensemble.my_id, missing_writes: released.map(range) }))
}
