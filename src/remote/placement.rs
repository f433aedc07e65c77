//! The answer to `GET /placement`, for `ringkeeper tune --search`.

use serde::{Deserialize, Serialize};

/// The longest time for which one request can keep a server on a trial placement, in milliseconds.
pub const TRIAL_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Placements {
    /// The configured placement, in words.
    pub present: String,
    pub shards: usize,
    pub candidates: Vec<Candidate>,
}

/// The answer to `POST /placement/trial`.
#[derive(Serialize, Deserialize)]
pub struct Trial {
    /// As in [`Placements`].
    pub present: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Candidate {
    /// The placement, in words.
    pub summary: String,
    /// The part of the query of `POST /placement/trial` that selects it.
    pub query: String,
    /// The changes to zoo.cfg that give it. A key without a value must be removed.
    pub changes: Vec<(String, Option<String>)>,
}
