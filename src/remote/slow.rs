//! One slow request, as an admin port lists it at `/slow`.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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
    /// The processing stage that took longest.
    pub stage: String,
    pub stages_ms: Map<String, Value>,
}
