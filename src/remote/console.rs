//! The answers of the console's API that commands read too. The order of the fields is that of the JSON.
//! Fields that only the pages show are not parsed.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::SlowRequest;

/// A member whose part of an answer is absent or incomplete.
#[derive(Clone, Serialize, Deserialize)]
pub struct Missing {
    pub member: String,
    pub why: String,
}

/// `GET /api/clients`. The list may be shorter than `total`.
#[derive(Serialize, Deserialize)]
pub struct Clients {
    pub clients: Vec<Client>,
    #[serde(skip_deserializing)]
    pub hosts: Vec<Sum>,
    #[serde(skip_deserializing)]
    pub users: Vec<Sum>,
    pub total: usize,
    pub missing: Vec<Missing>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Client {
    pub session: String,
    pub member: Option<String>,
    pub host: String,
    pub port: u16,
    pub users: Vec<String>,
    /// When the connection was established, in milliseconds since 1970.
    pub since: i64,
    pub timeout_ms: i32,
    pub latency_ms: f64,
    pub last_op: String,
    #[serde(flatten)]
    pub load: Load,
}

/// The counters of one client, or their sums for a host or user. `received` and `queued` count requests.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Load {
    pub received: u64,
    pub queued: u64,
    pub watches: u64,
    pub ephemerals: u64,
    /// Requests a second, pings included. `None` until the client was seen twice.
    pub rate: Option<f64>,
    /// Bytes of requests and replies.
    pub bytes: u64,
    pub byte_rate: Option<f64>,
}

impl Load {
    pub fn add(&mut self, other: Load) {
        self.received = self.received.saturating_add(other.received);
        self.queued = self.queued.saturating_add(other.queued);
        self.watches = self.watches.saturating_add(other.watches);
        self.ephemerals = self.ephemerals.saturating_add(other.ephemerals);
        self.rate = self.rate.into_iter().chain(other.rate).reduce(|one, other| one + other);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.byte_rate = self.byte_rate.into_iter().chain(other.byte_rate).reduce(|one, other| one + other);
    }
}

/// The clients of one host or user.
#[derive(Default, Serialize)]
pub struct Sum {
    pub name: String,
    pub sessions: usize,
    #[serde(flatten)]
    pub load: Load,
}

/// `GET /api/watchers`. The list may be shorter than `total`.
#[derive(Serialize, Deserialize)]
pub struct Watchers {
    pub watchers: Vec<Watcher>,
    #[serde(skip_deserializing)]
    pub hosts: Value,
    pub total: usize,
    pub missing: Vec<Missing>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Watcher {
    pub session: String,
    pub member: Option<String>,
    pub host: String,
    pub kinds: BTreeSet<String>,
    pub watches: u32,
}

/// `GET /api/activity`.
#[derive(Serialize, Deserialize)]
pub struct RecentActivity {
    #[serde(skip_deserializing)]
    pub changes: Value,
    #[serde(skip_deserializing)]
    pub changes_per_second: f64,
    #[serde(skip_deserializing)]
    pub sampled_seconds: f64,
    #[serde(skip_deserializing)]
    pub is_sample: bool,
    pub hot: Vec<HotPath>,
    pub missing: Vec<Missing>,
    #[serde(skip_deserializing)]
    pub slow: Vec<SlowRequest>,
}

/// The load on one path, per second.
#[derive(Default, Serialize, Deserialize)]
pub struct HotPath {
    pub path: String,
    /// The load is the sum for many znodes below `path`.
    pub is_family: bool,
    pub reads: f64,
    pub writes: f64,
    pub bytes: f64,
    /// The number of sampled requests behind the estimate.
    pub samples: f64,
}

/// `GET /api/health`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    pub findings: Vec<HealthFinding>,
    /// From the leader to each member, by id.
    pub round_trips_ms: Map<String, Value>,
    pub settings: Vec<Setting>,
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthFinding {
    pub level: HealthLevel,
    pub title: String,
    pub detail: String,
    pub advice: String,
    /// The manual's page about this finding. Callers identify a finding by its topic, which is stable, not by its
    /// title.
    pub topic: String,
    /// `ringkeeper status` skips these, because it takes a roll call of its own.
    pub is_from_roll_call: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthLevel {
    Good,
    Bad,
    /// Also a level that only a later release knows.
    #[default]
    #[serde(other)]
    Warning,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setting {
    pub key: String,
    pub value: String,
    /// `None` for a default.
    pub origin: Option<String>,
    #[serde(skip_deserializing)]
    pub doc: &'static str,
    /// The step that would bring a changed value into force.
    #[serde(skip_deserializing)]
    pub waits_for: Option<&'static str>,
}
