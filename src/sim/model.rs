//! The simulator's reference model of the tree. It keeps every version of every znode, by path and zxid.
//!
//! The model is built from the commit order in the journal, and shares no code with the server but the decoder of
//! transactions. It is slow, and tolerates no fault: a committed transaction that does not fit the state before it is a
//! violation (invariants 2, 12, 13, 14, 16, 21, 42).
//!
//! A zxid of `i64::MAX` selects the latest state.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::{Acl, Perms, SessionId, Stat, WallMs, Xid, Zxid};
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

use crate::failure::{Failure, violation};

/// The special `owner` value that marks a container (parity ZN-12).
pub(crate) const CONTAINER_OWNER: i64 = i64::MIN;
/// High byte of a TTL node's `owner` (parity ZN-13).
const TTL_BYTE: u64 = 0xff;

/// One version of one znode, with its children.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Node {
    pub data: Option<Rc<[u8]>>,
    pub acl: Rc<Vec<Acl>>,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    /// The stored cversion: how many children were ever created.
    pub cversion: i32,
    pub aversion: i32,
    /// The stored owner, which also encodes containers and TTLs.
    pub owner: i64,
    pub children: Rc<BTreeSet<String>>,
}

impl Node {
    /// The cversion in the transaction that creates a child. A counter that has overflowed never returns to 0.
    pub(crate) fn next_cversion(&self) -> i32 {
        if self.cversion < 0 { (self.cversion + 1).min(-2) } else { self.cversion.wrapping_add(1) }
    }

    pub(crate) fn stat(&self) -> Stat {
        Stat {
            czxid: Zxid(self.czxid),
            mzxid: Zxid(self.mzxid),
            ctime: WallMs(self.ctime),
            mtime: WallMs(self.mtime),
            version: self.version,
            // Clients see the number of child creations plus deletions, as in ZooKeeper. For example, 5 creations and 3
            // remaining children mean 2 deletions, so clients see 2 * 5 - 3 = 7.
            cversion: self.cversion.wrapping_mul(2).wrapping_sub(self.children.len() as i32),
            aversion: self.aversion,
            ephemeral_owner: SessionId(self.session().unwrap_or(0)),
            data_length: self.data.as_ref().map_or(0, |data| data.len() as i32),
            num_children: self.children.len() as i32,
            pzxid: Zxid(self.pzxid),
        }
    }

    /// The session that owns this ephemeral.
    pub(crate) fn session(&self) -> Option<i64> {
        let special = self.owner == 0 || self.owner == CONTAINER_OWNER || self.owner as u64 >> 56 == TTL_BYTE;
        (!special).then_some(self.owner)
    }

    pub(crate) fn is_container(&self) -> bool {
        self.owner == CONTAINER_OWNER
    }

    /// The TTL in milliseconds, or `None` if this is not a TTL znode.
    pub(crate) fn ttl(&self) -> Option<i64> {
        // The TTL is in the low 40 bits.
        (self.owner as u64 >> 56 == TTL_BYTE).then_some(self.owner & 0xff_ffff_ffff)
    }
}

/// A change that triggers watches. A znode's own event comes before its parent's (parity WA-20..25).
#[derive(Clone, Debug)]
pub(crate) enum Trigger {
    /// Each variant has the path, and the ACL that decides who may receive the event.
    Created(String, Rc<Vec<Acl>>),
    Deleted(String, Rc<Vec<Acl>>),
    DataChanged(String, Rc<Vec<Acl>>),
    ChildrenChanged(String, Rc<Vec<Acl>>),
}

/// One transaction of the commit order.
#[derive(Clone, Debug)]
pub(crate) struct CommittedTxn {
    pub header: TxnHeader,
    pub txn: Txn<'static>,
    /// The digest of the tree after the transaction.
    pub digest: i64,
    pub triggers: Vec<Trigger>,
}

pub(crate) const CONFIG: &str = "/zookeeper/config";

/// Makes a stat comparable between servers. Clears the mtime of `/zookeeper/config`, which each server sets by itself.
pub(crate) fn comparable_stat(path: &str, stat: Stat) -> Stat {
    Stat { mtime: if path == CONFIG { WallMs(0) } else { stat.mtime }, ..stat }
}

/// (zxid, value from that zxid on), in ascending order. `None` means deleted.
type Versions<T> = Vec<(i64, Option<T>)>;

/// All states of the tree and the sessions. A *step* is one committed transaction.
pub(crate) struct Model {
    nodes: BTreeMap<String, Versions<Rc<Node>>>,
    /// The timeout of each session, in milliseconds.
    sessions: BTreeMap<i64, Versions<i32>>,
    /// All transactions, by zxid. Within an epoch the zxids are contiguous. The counter of a new epoch begins at 1.
    steps: Vec<CommittedTxn>,
    digest: i64,
    /// The watch triggers of the transaction that is being applied.
    triggers: Vec<Trigger>,
    /// Whether hard quotas are enforced.
    pub quotas: bool,
    /// Whether the first leader assigns a version to the initial list of servers, without a transaction. The model
    /// cannot follow that, so clients do not read `/zookeeper/config` in such a run.
    pub leader_versions_config: bool,
    /// Whether a member acts like release 0.8.0, which drops the TLS ports of a list of servers.
    pub has_older_member: bool,
}

impl Model {
    /// The tree of a new server (parity ZN-31, ZN-32).
    pub(crate) fn new() -> Model {
        let mut model = Model {
            nodes: BTreeMap::new(),
            sessions: BTreeMap::new(),
            steps: Vec::new(),
            digest: 0,
            triggers: Vec::new(),
            quotas: false,
            leader_versions_config: false,
            has_older_member: false,
        };
        let open = Rc::new(vec![Acl { perms: Perms::ALL, id: ringkeeper_wire::base::Id::new("world", "anyone") }]);
        let read_only =
            Rc::new(vec![Acl { perms: Perms::READ, id: ringkeeper_wire::base::Id::new("world", "anyone") }]);
        let plain = |children: &[&str]| Node {
            data: Some(Rc::from(&b""[..])),
            acl: open.clone(),
            czxid: 0,
            mzxid: 0,
            pzxid: 0,
            ctime: 0,
            mtime: 0,
            version: 0,
            cversion: 0,
            aversion: 0,
            owner: 0,
            children: Rc::new(children.iter().map(|name| (*name).to_string()).collect()),
        };
        model.put(0, "/", Some(plain(&["zookeeper"])));
        model.put(0, "/zookeeper", Some(plain(&["config", "quota"])));
        model.put(0, "/zookeeper/quota", Some(plain(&[])));
        model.put(0, CONFIG, Some(Node { acl: read_only, aversion: -1, ..plain(&[]) }));
        model
    }

    /// Sets the list of members in `/zookeeper/config`. Each member writes it there by itself (parity ZN-33).
    pub(crate) fn set_config_znode(&mut self, text: &str, mzxid: i64) {
        let node = Node::clone(self.node(CONFIG).expect("there from the start"));
        self.put(0, CONFIG, Some(Node { data: Some(Rc::from(text.as_bytes())), version: -1, mzxid, ..node }));
    }

    /// The zxid of the last step.
    pub(crate) fn last(&self) -> i64 {
        self.steps.last().map_or(0, |step| step.header.zxid.0)
    }

    pub(crate) fn step_count(&self) -> usize {
        self.steps.len()
    }

    pub(crate) fn digest(&self) -> i64 {
        self.digest
    }

    /// The digest of the tree at `zxid`.
    pub(crate) fn digest_at(&self, zxid: i64) -> i64 {
        match self.steps[..self.end_at(zxid)].last() {
            Some(step) => step.digest,
            None => FRESH_DIGEST,
        }
    }

    pub(crate) fn step(&self, zxid: i64) -> Option<&CommittedTxn> {
        self.steps[..self.end_at(zxid)].last().filter(|step| step.header.zxid.0 == zxid)
    }

    /// The first step after `zxid`.
    pub(crate) fn step_after(&self, zxid: i64) -> Option<&CommittedTxn> {
        self.steps.get(self.end_at(zxid))
    }

    /// How many steps are at or before `zxid`.
    fn end_at(&self, zxid: i64) -> usize {
        self.steps.partition_point(|step| step.header.zxid.0 <= zxid)
    }

    /// The znode as it was at `zxid`. "" is an alias of "/".
    pub(crate) fn node_at(&self, path: &str, zxid: i64) -> Option<&Rc<Node>> {
        at(self.nodes.get(if path.is_empty() { "/" } else { path })?, zxid)
    }

    pub(crate) fn node(&self, path: &str) -> Option<&Rc<Node>> {
        self.node_at(path, i64::MAX)
    }

    /// The negotiated timeout, if the session exists at `zxid`.
    pub(crate) fn session_at(&self, session: i64, zxid: i64) -> Option<i32> {
        at(self.sessions.get(&session)?, zxid).copied()
    }

    pub(crate) fn session(&self, session: i64) -> Option<i32> {
        self.session_at(session, i64::MAX)
    }

    /// Whether the session exists at any zxid from `first` to `last`.
    pub(crate) fn session_lives_within(&self, session: i64, first: i64, last: i64) -> bool {
        let begins_within = |versions: &Versions<i32>| {
            versions.iter().any(|(at, timeout)| (first..=last).contains(at) && timeout.is_some())
        };
        self.session_at(session, first).is_some() || self.sessions.get(&session).is_some_and(begins_within)
    }

    /// Whether the session has ever existed.
    pub(crate) fn session_ever_existed(&self, session: i64) -> bool {
        self.sessions.contains_key(&session)
    }

    pub(crate) fn sessions_at(&self, zxid: i64) -> impl Iterator<Item = (i64, i32)> + '_ {
        self.sessions.iter().filter_map(move |(id, versions)| Some((*id, *at(versions, zxid)?)))
    }

    /// Every znode of the tree at `zxid`, by path.
    pub(crate) fn tree_at(&self, zxid: i64) -> impl Iterator<Item = (&str, &Rc<Node>)> {
        self.nodes.iter().filter_map(move |(path, versions)| Some((path.as_str(), at(versions, zxid)?)))
    }

    /// Every present znode whose path is `first` or comes after it in the order of paths.
    pub(super) fn nodes_from(&self, first: &str) -> impl Iterator<Item = (&str, &Rc<Node>)> {
        let from = (std::ops::Bound::Included(first), std::ops::Bound::Unbounded);
        self.nodes.range::<str, _>(from).filter_map(|(path, versions)| Some((path.as_str(), at(versions, i64::MAX)?)))
    }

    /// Paths of the session's ephemerals at `zxid`, sorted.
    pub(crate) fn ephemerals_at(&self, session: i64, zxid: i64) -> Vec<&str> {
        self.tree_at(zxid).filter(|(_, node)| node.session() == Some(session)).map(|(path, _)| path).collect()
    }

    /// Applies the next transaction. The error tells why it does not fit.
    pub(crate) fn apply(&mut self, header: TxnHeader, txn: Txn<'static>) -> Result<(), Failure> {
        let zxid = header.zxid.0;
        if !follows(self.last(), zxid) {
            return Err(violation!([21], "zxid {zxid:#x} follows {:#x}", self.last()));
        }
        self.triggers.clear();
        match &txn {
            Txn::Multi(ops) => {
                if !txn.is_failed_multi() {
                    for op in ops {
                        self.apply_one(&header, op)?;
                    }
                }
            }
            single => self.apply_one(&header, single)?,
        }
        let triggers = std::mem::take(&mut self.triggers);
        self.steps.push(CommittedTxn { header, txn, digest: self.digest, triggers });
        Ok(())
    }

    /// Restores the tree of zxid `backup`, without its ephemerals and with the current list of members. All sessions
    /// end. Fails unless the result has `digest`, the digest of the server's tree.
    pub(crate) fn restore(&mut self, zxid: i64, backup: i64, digest: i64) -> Result<(), Failure> {
        let paths: Vec<String> = self.nodes.keys().filter(|path| *path != CONFIG).cloned().collect();
        for path in &paths {
            self.put(zxid, path, self.node_at(path, backup).map(|node| Node::clone(node)));
        }
        // Delete the ephemerals. Their parents get the backup's zxid as pzxid.
        for path in &paths {
            if let Some((parent, _)) = self.node(path).and_then(|node| node.session()).and(split(path)) {
                self.remove(zxid, path)?;
                self.put(zxid, parent, Some(Node { pzxid: backup, ..self.existing_node(parent)? }));
            }
        }
        let living = self.sessions.values_mut().filter(|versions| at(versions, zxid).is_some());
        living.for_each(|versions| versions.push((zxid, None)));
        // A restore has no transaction, so a no-op takes its place in the commit order.
        let header = TxnHeader { session: SessionId::NONE, cxid: Xid(0), zxid: Zxid(zxid), time: WallMs(0) };
        self.steps.push(CommittedTxn { header, txn: Txn::Error { code: 0 }, digest, triggers: Vec::new() });
        match digest == self.digest {
            true => Ok(()),
            false => Err(violation!([54], "{zxid:#x} is not the state of {backup:#x} without its sessions")),
        }
    }

    /// Applies one operation at `header.zxid` without adding a step. For checking a multi.
    pub(crate) fn apply_one(&mut self, header: &TxnHeader, txn: &Txn<'_>) -> Result<(), Failure> {
        let zxid = header.zxid.0;
        match txn {
            Txn::Create { kind, path, data, acl, parent_cversion } => {
                let owner = match kind {
                    CreateKind::Plain { ephemeral: true, .. } => header.session.0,
                    CreateKind::Plain { .. } => 0,
                    CreateKind::Container => CONTAINER_OWNER,
                    CreateKind::Ttl { ttl_ms } => (TTL_BYTE << 56) as i64 | ttl_ms,
                };
                let node = Node {
                    data: data.as_ref().map(|bytes| Rc::from(&bytes[..])),
                    acl: Rc::new(acl.to_vec()),
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: header.time.0,
                    mtime: header.time.0,
                    version: 0,
                    cversion: 0,
                    aversion: 0,
                    owner,
                    children: Rc::new(BTreeSet::new()),
                };
                if let Some(session) = node.session()
                    && self.session(session).is_none()
                {
                    return Err(format!("{path} belongs to session {session:#x}, which does not exist").into());
                }
                self.insert(zxid, path, node, *parent_cversion)
            }
            Txn::Delete { path, .. } => self.remove(zxid, path),
            Txn::SetData { path, data, version } | Txn::Reconfig { path, data, version } => {
                let mut node = self.existing_node(path)?;
                // A reconfig keeps version -1. Its mtime differs between servers, so the model stores 0.
                let is_list = matches!(txn, Txn::Reconfig { .. });
                if *version != if is_list { -1 } else { next_version(node.version) } {
                    return Err(format!("setData {path} to version {version} from {}", node.version).into());
                }
                (node.version, node.mzxid, node.mtime) = (*version, zxid, if is_list { 0 } else { header.time.0 });
                node.data = data.as_ref().map(|bytes| Rc::from(&bytes[..]));
                self.triggers.push(Trigger::DataChanged(path.to_string(), node.acl.clone()));
                self.put(zxid, path, Some(node));
                self.update_usage(zxid, path);
                Ok(())
            }
            Txn::SetAcl { path, acl, version } => {
                let mut node = self.existing_node(path)?;
                if *version != next_version(node.aversion) {
                    return Err(format!("setACL {path} to version {version} from {}", node.aversion).into());
                }
                node.aversion = *version;
                node.acl = Rc::new(acl.to_vec());
                self.put(zxid, path, Some(node));
                Ok(())
            }
            Txn::Check { path, .. } => self.existing_node(path).map(drop),
            Txn::Multi(_) => Err("a multi inside a multi".into()),
            // A reconnection has raised the session's timeout.
            Txn::CreateSession { timeout_ms } if header.cxid.0 == -1 => {
                let id = header.session.0;
                if self.session(id).is_none_or(|stored_ms| stored_ms >= *timeout_ms) {
                    return Err(violation!([18], "session {id:#x} does not exist, or {timeout_ms} ms is no raise"));
                }
                self.sessions.entry(id).or_default().push((zxid, Some(*timeout_ms)));
                Ok(())
            }
            Txn::CreateSession { timeout_ms } => {
                let id = header.session.0;
                if self.session_ever_existed(id) {
                    return Err(violation!([18], "session id {id:#x} was issued before"));
                }
                self.sessions.insert(id, vec![(zxid, Some(*timeout_ms))]);
                Ok(())
            }
            Txn::CloseSession { ephemerals } => self.close_session(zxid, header.session.0, ephemerals.as_deref()),
            Txn::Error { .. } => Ok(()),
        }
    }

    fn close_session(
        &mut self,
        zxid: i64,
        id: i64,
        listed: Option<&[std::borrow::Cow<'_, str>]>,
    ) -> Result<(), Failure> {
        let mut named: Vec<&str> = listed.ok_or("closeSession without a list")?.iter().map(|path| &**path).collect();
        let order: Vec<String> = named.iter().map(|path| (*path).to_string()).collect();
        named.sort_unstable();
        let owned = self.ephemerals_at(id, zxid);
        if named != owned {
            return Err(format!("closeSession of {id:#x} lists {named:?}, but it owns {owned:?}").into());
        }
        for path in order {
            self.remove(zxid, &path)?;
        }
        match self.session(id) {
            Some(_) => self.sessions.entry(id).or_default().push((zxid, None)),
            None => return Err(format!("closeSession of {id:#x}, which does not exist").into()),
        }
        Ok(())
    }

    /// A copy of the current znode. Fails if it does not exist.
    fn existing_node(&self, path: &str) -> Result<Node, Failure> {
        self.node(path).map(|node| Node::clone(node)).ok_or_else(|| format!("{path} does not exist").into())
    }

    fn insert(&mut self, zxid: i64, path: &str, node: Node, parent_cversion: i32) -> Result<(), Failure> {
        let (parent_path, name) = split(path).ok_or_else(|| format!("create {path}"))?;
        let mut parent = self.existing_node(parent_path)?;
        if self.node(path).is_some() {
            return Err(format!("{path} exists already").into());
        }
        if parent_cversion != parent.next_cversion() {
            return Err(format!("create {path} raises cversion {} to {parent_cversion}", parent.cversion).into());
        }
        if parent_cversion.wrapping_sub(parent.cversion) > 0 {
            (parent.cversion, parent.pzxid) = (parent_cversion, zxid);
        }
        Rc::make_mut(&mut parent.children).insert(name.to_string());
        self.triggers.push(Trigger::Created(path.to_string(), node.acl.clone()));
        self.triggers.push(Trigger::ChildrenChanged(parent_path.to_string(), parent.acl.clone()));
        self.put(zxid, parent_path, Some(parent));
        self.put(zxid, path, Some(node));
        self.update_usage(zxid, path);
        Ok(())
    }

    fn remove(&mut self, zxid: i64, path: &str) -> Result<(), Failure> {
        let node = self.existing_node(path)?;
        let (parent_path, name) = split(path).ok_or_else(|| format!("delete {path}"))?;
        let mut parent = self.existing_node(parent_path)?;
        if !node.children.is_empty() {
            return Err(format!("delete {path}, which has children").into());
        }
        parent.pzxid = zxid;
        Rc::make_mut(&mut parent.children).remove(name);
        self.triggers.push(Trigger::Deleted(path.to_string(), node.acl.clone()));
        self.triggers.push(Trigger::ChildrenChanged(parent_path.to_string(), parent.acl.clone()));
        self.put(zxid, parent_path, Some(parent));
        self.put(zxid, path, None);
        self.update_usage(zxid, path);
        Ok(())
    }

    /// Stores a new version of a znode (`None` deletes it), and updates the digest, which is a sum over all znodes.
    pub(super) fn put(&mut self, zxid: i64, path: &str, node: Option<Node>) {
        let before = self.node(path).map_or(0, |node| node_digest(path, node));
        let after = node.as_ref().map_or(0, |node| node_digest(path, node));
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
        let node = node.map(Rc::new);
        let versions = match self.nodes.get_mut(path) {
            Some(versions) => versions,
            None => self.nodes.entry(path.to_string()).or_default(),
        };
        match versions.last_mut() {
            Some((last, slot)) if *last == zxid => *slot = node,
            _ => versions.push((zxid, node)),
        }
    }

    /// Compares a machine's tree with this one at `zxid`, node by node and by digest. An error says how they differ.
    pub(crate) fn check_tree(&self, tree: &Tree, zxid: i64) -> Result<(), Failure> {
        let mut count = 0;
        for (path, expected) in self.tree_at(zxid) {
            count += 1;
            let Some(node) = tree.get(path) else { return Err(format!("{path} is missing").into()) };
            if self.leader_versions_config && path == CONFIG && expected.mzxid == 0 {
                continue;
            }
            let stat = comparable_stat(path, node.stat());
            if node.data() != expected.data.as_deref()
                || stat != expected.stat()
                || node.acl() != expected.acl.as_slice()
            {
                return Err(format!("{path} is {:?} {:?}, expected {expected:?}", node.stat(), node.acl()).into());
            }
            let mut names: Vec<&str> = tree.children(&node).collect();
            names.sort_unstable();
            if names.len() != expected.children.len()
                || names.iter().zip(expected.children.iter()).any(|(name, expected)| name != expected)
            {
                return Err(format!("{path} has children {names:?}, expected {:?}", expected.children).into());
            }
        }
        if tree.digest() != self.digest_at(zxid) {
            return Err(violation!([42], "the digest is {}, expected {}", tree.digest(), self.digest_at(zxid)));
        }
        // As in ZooKeeper, the root counts twice: as "/" and as "" (parity ZN-29).
        if tree.znode_count() == count + 1 {
            Ok(())
        } else {
            Err(format!("{} znodes, expected {}", tree.znode_count(), count + 1).into())
        }
    }

    /// Undoes the trial application of a multi after `zxid`. `paths` must include every znode that it may have changed.
    pub(crate) fn rewind(&mut self, zxid: i64, paths: &BTreeSet<String>) {
        for path in paths {
            if let Some(versions) = self.nodes.get_mut(path) {
                while versions.last().is_some_and(|(at, _)| *at > zxid) {
                    versions.pop();
                }
                if versions.is_empty() {
                    self.nodes.remove(path);
                }
            }
        }
        self.steps.truncate(self.end_at(zxid));
        self.digest = self.digest_at(zxid);
        self.triggers.clear();
    }
}

/// Whether `zxid` may follow `last` directly: it is the next number, or the first of a later epoch.
pub(crate) fn follows(last: i64, zxid: i64) -> bool {
    zxid == last + 1 || (zxid >> 32 > last >> 32 && zxid as u32 == 1)
}

/// The digest of a new tree (spec: disk formats 5).
pub(crate) const FRESH_DIGEST: i64 = 1_371_985_504;

/// The last entry at or before `zxid`.
fn at<T>(versions: &Versions<T>, zxid: i64) -> Option<&T> {
    let end = versions.partition_point(|(at, _)| *at <= zxid);
    versions.get(end.checked_sub(1)?)?.1.as_ref()
}

/// Versions skip -1, which means "do not check" (parity ZN-05).
pub(crate) fn next_version(version: i32) -> i32 {
    if version == -2 { 0 } else { version.wrapping_add(1) }
}

/// The parent's path and the name; `None` for "/" and for a path that is not absolute.
pub(crate) fn split(path: &str) -> Option<(&str, &str)> {
    let slash = path.rfind('/')?;
    let (parent, name) = (&path[..slash], &path[slash + 1..]);
    (path != "/").then_some((if parent.is_empty() { "/" } else { parent }, name))
}

/// The share of one znode in the tree's digest (spec: disk formats 5).
fn node_digest(path: &str, node: &Node) -> i64 {
    if path.starts_with("/zookeeper/") {
        return 0;
    }
    let mut crc = crc32fast::Hasher::new();
    crc.update(if path == "/" { b"" } else { path.as_bytes() });
    crc.update(node.data.as_deref().unwrap_or_default());
    for number in [node.czxid, node.mzxid, node.pzxid, node.ctime, node.mtime] {
        crc.update(&number.to_be_bytes());
    }
    for number in [node.version, node.cversion, node.aversion] {
        crc.update(&number.to_be_bytes());
    }
    crc.update(&node.owner.to_be_bytes());
    i64::from(crc.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fresh_tree_has_the_documented_digest() {
        assert_eq!(Model::new().digest(), FRESH_DIGEST);
    }
}
