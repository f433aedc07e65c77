//! The results of history queries. These types are also the JSON of `/api/history` and `/api/past`.

use bytes::Bytes;
use ringkeeper_wire::base::{Acl, SessionId, Stat, WallMs, Zxid};
use serde::{Deserialize, Serialize};

use crate::caveats::{Caveat, CaveatCode, KnownJson};
use crate::undo::Reversal;
use crate::{Gap, json};

/// One change of one znode. A multi makes several with the same zxid.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Change {
    #[serde(with = "json::zxid")]
    pub zxid: Zxid,
    #[serde(with = "json::time")]
    pub time: WallMs,
    /// `create`, `setData`, `setACL`, `delete`, or `expire` for an ephemeral znode whose session ended.
    pub op: String,
    pub path: String,
    #[serde(with = "json::session")]
    pub session: SessionId,
    /// The length of the value that was written.
    pub bytes: Option<u32>,
    /// The client that made the change. `None` if no member recorded it.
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
    /// True for a certificate, SASL, or the super user's password. The server cannot verify any other digest login.
    pub is_proven: bool,
}

/// Describes how complete an answer is.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(from = "KnownJson", into = "KnownJson")]
pub struct Known {
    /// The oldest available state. In JSON: `{"zxid": "0x..", "time": MS}`, or null.
    pub from: Option<(Zxid, WallMs)>,
    /// What is not known: a damaged segment, a clock that jumped, a forgotten path.
    pub caveats: Vec<Caveat>,
    /// Transactions that this member lacks, and that bear on the answer. Another member may have them.
    pub gaps: Vec<ZxidSpan>,
}

/// The transactions after one zxid, up to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ZxidSpan {
    #[serde(with = "json::zxid")]
    pub after: Zxid,
    #[serde(with = "json::zxid")]
    pub through: Zxid,
}

impl ZxidSpan {
    pub fn contains(self, zxid: Zxid) -> bool {
        self.after < zxid && zxid <= self.through
    }

    /// The intersection of two lists of ranges.
    pub fn common(one: &[ZxidSpan], other: &[ZxidSpan]) -> Vec<ZxidSpan> {
        let both =
            |a: &ZxidSpan, b: &ZxidSpan| ZxidSpan { after: a.after.max(b.after), through: a.through.min(b.through) };
        one.iter().flat_map(|a| other.iter().map(|b| both(a, b))).filter(|it| it.after < it.through).collect()
    }
}

impl From<&Gap> for ZxidSpan {
    fn from(gap: &Gap) -> ZxidSpan {
        ZxidSpan { after: gap.after, through: gap.through }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    Create,
    Delete,
    SetData,
    #[serde(rename = "setACL")]
    SetAcl,
}

impl Op {
    pub const NAMES: &str = "delete, setData, setACL or create";

    pub fn name(self) -> &'static str {
        match self {
            Op::Create => "create",
            Op::Delete => "delete",
            Op::SetData => "setData",
            Op::SetAcl => "setACL",
        }
    }

    pub fn parse(name: &str) -> Option<Op> {
        [Op::Create, Op::Delete, Op::SetData, Op::SetAcl].into_iter().find(|op| op.name().eq_ignore_ascii_case(name))
    }
}

/// Selects the changes that one session made after one zxid and up to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Selection {
    #[serde(with = "json::session")]
    pub session: SessionId,
    /// `None`: of every kind.
    pub op: Option<Op>,
    #[serde(with = "json::zxid")]
    pub after: Zxid,
    #[serde(with = "json::zxid")]
    pub through: Zxid,
}

impl Selection {
    pub fn span(self) -> ZxidSpan {
        ZxidSpan { after: self.after, through: self.through }
    }

    pub fn has(self, session: SessionId, zxid: Zxid, op: Op) -> bool {
        session == self.session && self.span().contains(zxid) && self.op.is_none_or(|it| it == op)
    }
}

/// A selection, and the number of changes in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    pub selection: Selection,
    pub changes: usize,
}

/// The changes that an undo takes back. They are usually one run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Accident {
    pub last: Change,
    #[serde(with = "json::zxid")]
    pub first: Zxid,
    /// The deepest path that contains all changed znodes.
    pub top: String,
    pub changes: usize,
    /// Always 0. The commands of release 0.8.0 reject an answer without this field. Release 0.10.0 deletes it.
    #[serde(skip_deserializing)]
    pub(crate) deleted_before: usize,
    /// The history is missing just before the first change, so the accident may have begun earlier.
    #[serde(rename = "is_cut")]
    pub follows_gap: bool,
    pub selection: Selection,
    /// Only in a list: the newest streak of the run's session, if the run is a part of that streak.
    pub whole_session: Option<Group>,
    /// Only in a list: this run has already been reverted.
    pub is_undone: bool,
}

impl Accident {
    /// The kind of its changes, if they are of one kind.
    pub fn op(&self) -> Option<Op> {
        self.selection.op
    }

    pub fn group(&self) -> Group {
        Group { selection: self.selection, changes: self.changes }
    }
}

/// The values and ACLs that the selected changes have overwritten or deleted.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Reversals {
    /// The zxid of the last state before the selected changes.
    #[serde(with = "json::zxid")]
    pub zxid: Zxid,
    #[serde(with = "json::time")]
    pub time: WallMs,
    /// Sorted by path. These are streamed as binary records, outside the JSON.
    #[serde(skip)]
    pub reversals: Vec<Reversal>,
    /// The roots of the subtrees that are hidden by ACLs or by `ringkeeper.historyForget`.
    pub hidden: Vec<String>,
    /// Deleted znodes that were recreated with another type, such as container. No client can see or change a type.
    pub retyped: Vec<String>,
    pub known: Known,
}

impl Reversals {
    pub fn of(&self, path: &str) -> Option<&Reversal> {
        self.reversals.get(self.reversals.binary_search_by(|it| it.znode.path.as_str().cmp(path)).ok()?)
    }
}

impl AsMut<Known> for Reversals {
    fn as_mut(&mut self) -> &mut Known {
        &mut self.known
    }
}

/// The result of the search for the changes to undo: either one accident, or a list of choices.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct LastAccident {
    /// The changes that the query has selected, or the only candidate.
    pub accident: Option<Accident>,
    /// In place of an accident: the candidates, the newest first.
    pub choices: Vec<Accident>,
    /// The runs of creations that are older than all candidates, the newest first.
    pub creations: Vec<Accident>,
    /// There may be further candidates, because the list is full or ACLs hide them.
    pub is_partial: bool,
    /// A state to reset the subtree to, and the time at which that state ended. The state precedes the newest series of
    /// candidates without an idle time between them.
    #[serde(with = "json::point")]
    pub before: Option<(Zxid, WallMs)>,
    pub known: Known,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Changes {
    /// Newest first.
    pub changes: Vec<Change>,
    /// There are older ones.
    pub has_more: bool,
    /// The `before` value for the next page. The last change cannot serve for this, because ACLs may hide a whole page.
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
    /// The roots of the subtrees that are hidden by ACLs or by `ringkeeper.historyForget`.
    pub hidden: Vec<String>,
    pub known: Known,
}

impl Known {
    /// Gives all `caveats` the code `Other`, so commands print them but do not act on them.
    pub(crate) fn new(from: (Zxid, WallMs), caveats: Vec<String>, gaps: Vec<ZxidSpan>) -> Known {
        Known { from: Some(from), caveats: caveats.into_iter().map(Caveat::other).collect(), gaps }
    }

    /// The warning that the answer may lack the newest changes, if there is one.
    pub fn staleness(&self) -> Option<&String> {
        self.caveats.iter().find(|caveat| caveat.code == CaveatCode::Stale).map(|caveat| &caveat.text)
    }
}

impl AsMut<Known> for Changes {
    fn as_mut(&mut self) -> &mut Known {
        &mut self.known
    }
}

impl AsMut<Known> for Past {
    fn as_mut(&mut self) -> &mut Known {
        &mut self.known
    }
}

impl AsMut<Known> for LastAccident {
    fn as_mut(&mut self) -> &mut Known {
        &mut self.known
    }
}
