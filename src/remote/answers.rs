//! The answers of the admin port's routes for operators. The order of the fields is that of the JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// `GET /member`. The ids of servers and zxids are text, because JSON numbers cannot hold them exactly.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    /// The unique id and the display name of the server's ensemble.
    pub ensemble: Option<String>,
    pub name: String,
    /// The ages in seconds of the last backups, and of the oldest state in the history.
    pub ages: Map<String, Value>,
    pub id: Option<String>,
    pub list: Option<String>,
    pub client_port: Option<u16>,
    pub secure_client_port: Option<u16>,
    /// The addresses in `ringkeeper.consoleMembers`, by id.
    pub admin_ports: Map<String, Value>,
    pub version: Option<String>,
    pub jute_maxbuffer: Option<u64>,
    pub zxid: Option<String>,
    /// For the session in the query.
    pub end_wait: Option<EndWait>,
    /// `None` only if another program has answered.
    pub ready: Option<bool>,
    pub reason: Option<String>,
    pub no_quorum_reason: Option<String>,
    pub voters_without_data: Option<Vec<String>>,
    /// The members whose data belongs to another ensemble.
    pub foreign_members: Option<Vec<String>>,
    pub missing_writes: Option<ZxidRange>,
    pub certificate_problems: Vec<String>,
    pub login_problems: Vec<String>,
    /// The method that the port takes beside digest: `sasl` or `kerberos`.
    pub login: Option<String>,
    pub principal: Option<String>,
    pub key_file: Option<String>,
    /// Whether the session in the query exists. `None` if the server cannot know.
    pub has_session: Option<bool>,
    pub placement: Option<String>,
    pub tuning: Map<String, Value>,
}

impl MemberReport {
    /// Any program may be at the port. If its answer has another form, the report is empty.
    /// So a field must keep its type in later releases.
    pub fn of(answer: Value) -> MemberReport {
        serde_json::from_value(answer).unwrap_or_default()
    }
}

#[derive(Serialize, Deserialize)]
pub struct ZxidRange {
    pub after: String,
    pub through: String,
}

/// What the end of sessions has to wait for.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct EndWait {
    /// How many of the sessions own ephemeral znodes.
    pub holders: usize,
    pub ephemerals: usize,
    /// The longest timeout of those sessions.
    pub timeout_ms: u64,
    pub ms_max: u64,
}

impl EndWait {
    /// After this time, the member reports a failure.
    pub fn limit(&self) -> Duration {
        Duration::from_millis(self.ms_max)
    }

    pub fn duration_text(&self) -> String {
        format!("about {} s, and at most {} s", self.timeout_ms.div_ceil(1000), self.ms_max.div_ceil(1000))
    }
}

/// `POST /end-session`.
#[derive(Serialize, Deserialize)]
pub struct EndedSession {
    pub session: String,
    pub ephemerals: usize,
    pub is_local: bool,
}

/// `POST /handover`.
#[derive(Serialize, Deserialize)]
pub struct Handover {
    pub leader: i64,
    pub moved: bool,
    /// If leadership has not moved: the server that has answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<i64>,
    /// If it has moved: how long that took.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ms: Option<u64>,
}

/// `POST /rejoin`.
#[derive(Serialize, Deserialize)]
pub struct Rejoin {
    /// The server that has answered.
    pub server: i64,
    /// The writes that it gives up.
    pub missing_writes: Option<ZxidRange>,
}

/// `GET /backup/source`.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct BackupSource {
    /// `None` on a standalone server.
    pub id: Option<i64>,
    /// The unique id of the member's ensemble, if it has one yet.
    pub ensemble: Option<String>,
    /// The ensemble's display name.
    pub name: String,
    /// `None` if a command has built this from the AdminServer's commands.
    pub limits: Option<Limits>,
    /// `None` while it does not serve.
    pub role: Option<String>,
    pub zxid: i64,
    pub znodes: usize,
    pub sessions: Option<u64>,
    /// What a restore has to wait for.
    pub end_wait: EndWait,
    /// The member's clock, in milliseconds since 1970.
    pub time: i64,
    #[serde(skip_deserializing)]
    pub client_ports: Vec<u16>,
    /// The path of the AdminServer's commands.
    pub commands: String,
    pub members: Vec<Listed>,
}

/// How large a backup the member can restore.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Limits {
    /// The memory limit for the tree.
    pub tree_bytes: u64,
    /// How many lookup tables the member keeps for the tree. Each adds to the memory that a znode needs.
    pub indexes: u64,
    /// The size of the largest backup that fits on its disk.
    pub disk_bytes: u64,
}

/// A member's id and admin address, as another member reports them.
#[derive(Clone, Serialize, Deserialize)]
pub struct Listed {
    pub id: i64,
    pub admin: String,
}
