//! The answer of `GET /access/evidence`: all that a member knows for `ringkeeper access suggest`. It contains password
//! hashes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::refusals::PathRow;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Evidence {
    pub present: Option<Rules>,
    pub candidate: Option<Rules>,
    /// The refusals by the present rules and by the candidate rules.
    pub rows: Vec<Row>,
    /// The number of refusals that did not fit into the tables.
    pub unlisted: u64,
    /// How long the member has been recording refusals. `unchanged_ms` is the time since its rules last changed.
    pub observed_ms: u64,
    pub unchanged_ms: u64,
    /// The ancestors of the paths in this answer, near the top of the tree. `None` if the znode does not exist now.
    pub znodes: BTreeMap<String, Option<Znode>>,
    pub live: Live,
}

impl Evidence {
    /// The recorded rows, and those of `live`.
    pub fn all_rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().chain(&self.live.ephemerals).chain(&self.live.watches)
    }

    pub fn clients(&self) -> impl Iterator<Item = &Client> {
        self.live.clients.iter()
    }
}

/// What a member's clients hold at the moment. The super user's sessions are left out.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Live {
    pub clients: Vec<Client>,
    /// The refusals that the clients would get if they created their ephemeral znodes again.
    pub ephemerals: Vec<Row>,
    /// The refusals that the events of their watches would get.
    pub watches: Vec<Row>,
    /// Something is left out, because there was too much of it, or because the caller may not see it.
    pub is_incomplete: bool,
}

/// The connected sessions that have the same address and identities.
#[derive(Clone, Serialize, Deserialize)]
pub struct Client {
    pub identities: Vec<Identity>,
    pub address: IpAddr,
    /// Each session was opened while the member recorded, and has not reconnected since.
    pub is_start_seen: bool,
    /// Their ephemeral znodes, also where the rules allow them. Only a few children of one parent are listed.
    pub ephemerals: Vec<String>,
}

/// A scheme and an id.
pub type Identity = (String, String);

#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rules {
    pub users: Option<BTreeMap<String, String>>,
    /// Each entry has an identity and its permission bits.
    pub subtrees: BTreeMap<String, Vec<(Identity, i32)>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Row {
    pub identities: Vec<Identity>,
    pub address: IpAddr,
    pub is_admin_port: bool,
    /// The client's login was refused, and not a request.
    pub is_login: bool,
    /// The requests were really refused, and not only reported.
    pub was_enforced: bool,
    pub paths: Vec<PathRow>,
    pub count_without_path: u64,
    /// In milliseconds since 1970.
    pub first: i64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Znode {
    pub ctime: i64,
    /// A container or TTL znode, which the server deletes when it is empty.
    pub is_transient: bool,
    /// The names of all children. `None` if there are too many, or if the ACL hides them from the caller.
    pub children: Option<Vec<String>>,
}
