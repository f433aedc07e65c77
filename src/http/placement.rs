//! The routes of `ringkeeper tune --search`: which placements the server could take, and a trial of one of them.

use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use ringkeeper_config::live_placement::Candidate;
use ringkeeper_config::thread_plan::ThreadPlan;
use ringkeeper_config::{CpuSet, EffectiveSetting};
use ringkeeper_machines::admin::CpuLimits;
use ringkeeper_remote::placement::{self, Placements, TRIAL_MS_MAX, Trial};
use serde_json::json;

use super::access::{ALL_ACTIONS, Recording};
use super::{Answer, Control, Failure, Unanswered, aside, bad_request};

/// The changes to zoo.cfg that give a candidate.
pub type Changes = Vec<(&'static str, Option<String>)>;

/// The server's threads.
pub trait Threads: Send + Sync {
    /// The plan of the settings in force.
    fn configured(&self) -> ThreadPlan;
    /// The plan that the threads have now, which may be a trial.
    fn actual(&self) -> ThreadPlan;
    /// The settings in force for the placement.
    fn settings(&self) -> Vec<EffectiveSetting>;
    fn limits(&self) -> CpuLimits;
    /// Blocks while it watches which CPUs other programs use.
    fn candidates(&self) -> Vec<(Candidate, ThreadPlan, Changes)>;
    /// Moves the threads for `time`. `None` is the configured placement. Fails during a trial of another `search`.
    fn try_placement(&self, search: u64, candidate: Option<&Candidate>, time: Duration) -> Result<(), String>;
}

pub(crate) async fn show(State(control): State<Control>, request: Parts) -> Result<Json<Placements>, Failure> {
    control.require_operator(&request, ALL_ACTIONS, Recording::On).await?;
    let threads = control.machines.threads().ok_or(Unanswered::Starting)?;
    let describe = |(candidate, plan, changes): (Candidate, ThreadPlan, Changes)| placement::Candidate {
        summary: plan.summary(),
        query: match candidate {
            Candidate::Unpinned => "unpinned=true".to_owned(),
            Candidate::Pinned { replication, shards } => format!("replication={replication}&shards={shards}"),
        },
        changes: changes.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
    };
    let present = threads.configured();
    let candidates = aside(move || threads.candidates()).await.into_iter().map(describe).collect();
    Ok(Json(Placements { present: present.summary(), shards: present.executors.shard_count(), candidates }))
}

#[derive(serde::Deserialize)]
pub(crate) struct TrialQuery {
    search: Option<u64>,
    ms: Option<u64>,
    unpinned: Option<bool>,
    replication: Option<usize>,
    shards: Option<String>,
}

pub(crate) async fn trial(State(control): State<Control>, Query(query): Query<TrialQuery>, request: Parts) -> Answer {
    control.require_operator(&request, ALL_ACTIONS, Recording::On).await?;
    let threads = control.machines.threads().ok_or(Unanswered::Starting)?;
    let (Some(search), Some(ms @ ..=TRIAL_MS_MAX)) = (query.search, query.ms) else {
        return Err(bad_request(format!(
            "a trial needs a number in search, and a length of at most {TRIAL_MS_MAX} in ms"
        )));
    };
    let candidate = match (query.unpinned, query.replication, query.shards) {
        (None, None, None) => None,
        (Some(true), None, None) => Some(Candidate::Unpinned),
        (None, Some(replication), Some(shards)) => {
            let shards =
                shards.parse::<CpuSet>().map_err(|why| bad_request(format!("shards is no list of CPUs: {why}")))?;
            Some(Candidate::Pinned { replication, shards })
        }
        _ => return Err(bad_request("give unpinned=true, or both replication and shards")),
    };
    let present = threads.configured().summary();
    let moved = aside(move || threads.try_placement(search, candidate.as_ref(), Duration::from_millis(ms))).await;
    moved.map_err(|why| Failure::new(StatusCode::CONFLICT, why))?;
    Ok(Json(json!(Trial { present })))
}
