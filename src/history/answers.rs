//! What is known of the past. These are also the JSON of `/api/history` and `/api/past`.

use bytes::Bytes;
use ringkeeper_wire::base::{Acl, SessionId, Stat, WallMs, Zxid};
use serde::{Deserialize, Serialize};

use crate::json;

/// One change of one znode. A multi makes several with the same zxid.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Change {
    #[serde(with = "json::zxid")]
    pub zxid: Zxid,
    #[serde(with = "json::time")]
    pub time: WallMs,
    /// `create`, `setData`, `setACL`, `delete`, or `expire` for a znode that went with its session.
    pub op: String,
    pub path: String,
    #[serde(with = "json::session")]
    pub session: SessionId,
    /// The length of the value that was written.
    pub bytes: Option<u32>,
    /// `None` if no member has noted who had the session.
    pub writer: Option<Writer>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Writer {
    pub address: Option<String>,
    pub users: Vec<User>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    pub scheme: String,
    pub name: String,
    /// A certificate, SASL, or the super user's password. Any other digest login is only a claim.
    pub is_proven: bool,
}

/// How far an answer can be trusted.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Known {
    /// The oldest state that can be told. In JSON: `{"zxid": "0x..", "time": MS}`, or null.
    #[serde(with = "json::point")]
    pub from: Option<(Zxid, WallMs)>,
    /// Whole sentences about what is not known: a damaged segment, a clock that jumped, a forgotten path.
    pub caveats: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Changes {
    /// Newest first.
    pub changes: Vec<Change>,
    /// There are older ones.
    pub has_more: bool,
    /// If so, the `before` that lists them. ACLs may have hidden a whole page, so the last change does not tell.
    #[serde(with = "json::some_zxid")]
    pub next: Option<Zxid>,
    pub known: Known,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Znode {
    pub path: String,
    #[serde(with = "json::value")]
    pub value: Option<Bytes>,
    #[serde(with = "json::acl")]
    pub acl: Vec<Acl>,
    #[serde(with = "json::stat")]
    pub stat: Stat,
    /// The `ephemeralOwner` as it is stored: it also marks containers and TTL znodes.
    #[serde(with = "json::hex")]
    pub stored_owner: i64,
}

/// A znode, or a subtree, as it was.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Past {
    #[serde(with = "json::zxid")]
    pub zxid: Zxid,
    #[serde(with = "json::time")]
    pub time: WallMs,
    /// Parents before their children. Empty if the path did not exist.
    pub znodes: Vec<Znode>,
    /// The paths that ACLs hide from the asker or that are forgotten, each with all below it.
    pub hidden: Vec<String>,
    pub known: Known,
}
