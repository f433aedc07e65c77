//! What is known of the past. These are also the JSON of `/api/history` and `/api/past`.

use bytes::Bytes;
use ringkeeper_wire::base::{Acl, SessionId, Stat, WallMs, Zxid};

/// One change of one znode. A multi makes several with the same zxid.
#[derive(Clone, PartialEq, Debug)]
pub struct Change {
    pub zxid: Zxid,
    pub time: WallMs,
    /// `create`, `setData`, `setACL`, `delete`, or `expire` for a znode that went with its session.
    pub op: String,
    pub path: String,
    pub session: SessionId,
    /// The length of the value that was written.
    pub bytes: Option<u32>,
    /// `None` if no member has noted who had the session.
    pub writer: Option<Writer>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Writer {
    pub address: Option<String>,
    pub users: Vec<User>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    pub scheme: String,
    pub name: String,
    /// A certificate, SASL, or the super user's password. Any other digest login is only a claim.
    pub is_proven: bool,
}

/// How far an answer can be trusted.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Known {
    /// The oldest state that can be told.
    pub from: Option<(Zxid, WallMs)>,
    /// Whole sentences about what is not known: a damaged segment, a clock that jumped, a forgotten path.
    pub caveats: Vec<String>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Changes {
    /// Newest first.
    pub changes: Vec<Change>,
    /// There are older ones.
    pub has_more: bool,
    pub known: Known,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Znode {
    pub path: String,
    pub value: Option<Bytes>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
    /// The `ephemeralOwner` as it is stored: it also marks containers and TTL znodes.
    pub stored_owner: i64,
}

/// A znode, or a subtree, as it was.
#[derive(Clone, PartialEq, Debug)]
pub struct Past {
    pub zxid: Zxid,
    pub time: WallMs,
    /// Parents before their children. Empty if the path did not exist.
    pub znodes: Vec<Znode>,
    /// The paths that ACLs hide from the asker, each with all below it.
    pub hidden: Vec<String>,
    pub known: Known,
}
