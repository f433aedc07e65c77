//! Computes the transaction or error that a write must produce, from the simulator's model of the tree.
//!
//! This is an independent, simple version of the server's `state/prep`. It covers versions, sequential names and the
//! atomicity of multis (invariants 1, 11, 12, 13, 15). It tests for errors in ZooKeeper's order (parity 1.6).

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;

use ringkeeper_wire::base::{Acl, Id, Perms, limits};
use ringkeeper_wire::codec::txn::{CreateKind, Txn, TxnHeader};

use super::model::{Model, Node, next_version};
use super::protocol::Op;
use super::quotas::{QUOTA_EXCEEDED, usage_node};

pub(crate) const NO_NODE: i32 = -101;
pub(crate) const NO_AUTH: i32 = -102;
pub(crate) const NODE_EXISTS: i32 = -110;
pub(crate) const NOT_EMPTY: i32 = -111;
pub(crate) const BAD_ARGUMENTS: i32 = -8;
pub(crate) const MARSHALLING_ERROR: i32 = -5;
pub(crate) const UNIMPLEMENTED: i32 = -6;
pub(crate) const NO_WATCHER: i32 = -121;

/// The transaction that `op` must cause, including errors. `None` if `op` is not a write. `extended` enables TTL
/// znodes.
pub(crate) fn expected(
    model: &mut Model,
    header: &TxnHeader,
    op: &Op,
    ids: &[Id],
    extended: bool,
) -> Option<Txn<'static>> {
    let fail = |code| Txn::Error { code };
    Some(match op {
        Op::Multi(ops) => multi(model, header, ops, ids, extended),
        Op::Keeper(code, op) => {
            Txn::Multi(keeper_write(model, *code, op, ids, extended).unwrap_or_else(|code| vec![fail(code)]))
        }
        Op::CloseSession => {
            let owned = model.ephemerals_at(header.session.0, i64::MAX);
            let owned = owned.into_iter().map(|path| Cow::Owned(path.to_string())).collect();
            Txn::CloseSession { ephemerals: Some(owned) }
        }
        Op::Broken { .. } if op.is_write() => fail(MARSHALLING_ERROR),
        op if op.is_write() => single(model, op, ids, extended).unwrap_or_else(fail),
        _ => return None,
    })
}

/// The no-op that is logged if a ClickHouse Keeper write changes nothing, and at the end of a recursive removal.
pub(crate) const NOTHING: Txn<'static> = Txn::Check { path: Cow::Borrowed("/"), version: 0 };

/// ClickHouse Keeper's checkNotExists (501), createIfNotExists (502), removeRecursive (503) and tryRemove (505).
///
/// `op` is the standard check, create or delete with the same fields. The first `match` handles invalid requests and
/// removeRecursive. The second runs `op`, and translates its outcome. For example, NodeExists is a success for
/// createIfNotExists.
fn keeper_write(model: &Model, code: i32, op: &Op, ids: &[Id], extended: bool) -> Result<Vec<Txn<'static>>, i32> {
    const BAD_VERSION: i32 = -103;
    let op = match (code, op) {
        // Sequential creates are not allowed here.
        (502, Op::Create { flags: 2 | 3, .. }) => return Err(BAD_ARGUMENTS),
        (503 | 505, Op::Delete { path, .. }) if !valid(path) => return Err(BAD_ARGUMENTS),
        (503, Op::Delete { path, .. }) if model.node(path).is_none() => return Ok(vec![NOTHING]),
        (503, Op::Delete { path, version: limit }) => {
            match single(model, &Op::Delete { path: path.clone(), version: -1 }, ids, extended) {
                Ok(_) | Err(NOT_EMPTY) => {}
                Err(code) => return Err(code),
            }
            let is_doomed =
                |at: &str| at.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
            let doomed: Vec<_> = model.tree_at(i64::MAX).filter(|(at, _)| is_doomed(at)).collect();
            // The limit is unsigned, so -1 means no limit.
            if doomed.len() > *limit as u32 as usize {
                return Err(NOT_EMPTY);
            }
            doomed
                .iter()
                .filter(|(_, node)| !node.children.is_empty())
                .try_for_each(|(_, node)| require(node, ids, Perms::DELETE))?;
            let deletions = doomed.iter().map(|(at, _)| Txn::Delete { path: at.to_string().into(), container: false });
            return Ok(deletions.chain([NOTHING]).collect());
        }
        (_, op) => op,
    };
    match (code, single(model, op, ids, extended)) {
        (501, Ok(_)) => Err(NODE_EXISTS),
        // An existing znode gives these two results even if the client lacks permission: checkNotExists for any version
        // fails with NodeExists, and createIfNotExists succeeds without a change.
        (501, Err(NO_AUTH)) if matches!(op, Op::Check { version: -1, .. }) => Err(NODE_EXISTS),
        (502, Err(NO_AUTH)) if matches!(op, Op::Create { path, .. } if model.node(path).is_some()) => Ok(vec![NOTHING]),
        (501, Err(NO_NODE | BAD_VERSION)) | (502, Err(NODE_EXISTS)) | (505, Err(NO_NODE | BAD_VERSION | NOT_EMPTY)) => {
            Ok(vec![NOTHING])
        }
        (_, outcome) => outcome.map(|txn| vec![txn]),
    }
}

/// Tries each operation on the model itself, and rewinds the model afterwards.
fn multi(model: &mut Model, header: &TxnHeader, ops: &[Op], ids: &[Id], extended: bool) -> Txn<'static> {
    let mut done = Vec::new();
    let mut touched = BTreeSet::new();
    let mut failed = None;
    for op in ops {
        let txn = match single(model, op, ids, extended) {
            Ok(txn) => txn,
            Err(code) => {
                failed = Some(code);
                break;
            }
        };
        if let Txn::Create { path, .. } | Txn::Delete { path, .. } | Txn::SetData { path, .. } = &txn {
            touched
                .insert(parent_of(path).map_or("/", |parent| if parent.is_empty() { "/" } else { parent }).to_string());
            touched.insert(path.to_string());
            touched.extend(usage_node(path).map(str::to_string));
        }
        if let Err(why) = model.apply_one(header, &txn) {
            unreachable!("judged legal, but {why:?}");
        }
        done.push(txn);
    }
    model.rewind(header.zxid.0 - 1, &touched);
    match failed {
        None => Txn::Multi(done),
        Some(code) => {
            // As in ZooKeeper, the record keeps the operations before the failed one, but none of them changes the
            // tree.
            done.push(Txn::Error { code });
            // The operations after the failed one get RuntimeInconsistency.
            done.resize(ops.len(), Txn::Error { code: -2 });
            Txn::Multi(done)
        }
    }
}

/// The transaction or error code of one operation.
fn single(model: &Model, op: &Op, ids: &[Id], extended: bool) -> Result<Txn<'static>, i32> {
    match op {
        Op::Create { code, path, data, acl, flags, ttl } => {
            create(model, *code, path, data.as_deref(), acl.as_deref(), *flags, *ttl, ids, extended)
        }
        Op::Delete { path, version } => {
            let parent = parent_of(path).ok_or(BAD_ARGUMENTS)?;
            if matches!(path.as_str(), "/" | "/zookeeper" | "/zookeeper/quota" | "/zookeeper/config") {
                return Err(BAD_ARGUMENTS);
            }
            require(found(model, parent)?, ids, Perms::DELETE)?;
            let node = found(model, path)?;
            version_after(node.version, *version)?;
            if node.children.is_empty() {
                Ok(Txn::Delete { path: Cow::Owned(path.clone()), container: false })
            } else {
                Err(NOT_EMPTY)
            }
        }
        Op::SetData { path, data, version } => {
            let node = found_valid(model, path)?;
            require(node, ids, Perms::WRITE)?;
            let before = node.data.as_ref().map_or(0, |data| data.len());
            let after = data.as_ref().map_or(0, Vec::len);
            within_quota(model, path, data.as_deref(), 0, after as i64 - before as i64)?;
            let version = version_after(node.version, *version)?;
            Ok(Txn::SetData { path: Cow::Owned(path.clone()), data: data.clone().map(Cow::Owned), version })
        }
        Op::SetAcl { path, acl, version } => {
            if !valid(path) {
                return Err(BAD_ARGUMENTS);
            }
            let acl = normalised(acl.as_deref(), ids)?;
            let node = found(model, path)?;
            require(node, ids, Perms::ADMIN)?;
            let version = version_after(node.aversion, *version)?;
            Ok(Txn::SetAcl { path: Cow::Owned(path.clone()), acl: Cow::Owned(acl), version })
        }
        Op::Check { path, version } => {
            let node = found_valid(model, path)?;
            require(node, ids, Perms::READ)?;
            let version = version_after(node.version, *version)?;
            Ok(Txn::Check { path: Cow::Owned(path.clone()), version })
        }
        other => unreachable!("{other:?} is no write"),
    }
}

/// `code` is the opcode: 1 create, 15 create2, 19 createContainer, 21 createTTL. `flags` is the create mode: 0
/// persistent, 1 ephemeral, 2 and 3 their sequential forms, 4 container, 5 TTL, 6 sequential TTL.
#[expect(clippy::too_many_arguments, reason = "the fields of one request")]
fn create(
    model: &Model,
    code: i32,
    path: &str,
    data: Option<&[u8]>,
    acl: Option<&[Acl]>,
    flags: i32,
    ttl: i64,
    ids: &[Id],
    extended: bool,
) -> Result<Txn<'static>, i32> {
    let wants_ttl = matches!(flags, 5 | 6);
    if !(0..=6).contains(&flags) {
        return Err(BAD_ARGUMENTS);
    }
    if wants_ttl && !extended {
        return Err(UNIMPLEMENTED);
    }
    if wants_ttl != (code == 21) || (wants_ttl && !(1..=0xff_ffff_ffff).contains(&ttl)) {
        return Err(BAD_ARGUMENTS);
    }
    let parent_path = parent_of(path).ok_or(BAD_ARGUMENTS)?;
    let acl = normalised(acl, ids)?;
    let parent = found(model, parent_path)?;
    require(parent, ids, Perms::CREATE)?;
    let sequential = matches!(flags, 2 | 3 | 6);
    // Invariant 12: a sequence number is higher than that of every living sibling.
    let number = if parent.cversion < 0 { i32::MAX } else { parent.cversion };
    if sequential && number == i32::MAX && parent.children.iter().any(|name| name.ends_with(&number.to_string())) {
        return Err(BAD_ARGUMENTS);
    }
    let path = if sequential { format!("{path}{number:010}") } else { path.to_string() };
    if !valid(&path) {
        return Err(BAD_ARGUMENTS);
    }
    if model.node(&path).is_some() {
        // NodeExists.
        return Err(-110);
    }
    if parent.session().is_some() {
        // NoChildrenForEphemerals.
        return Err(-108);
    }
    within_quota(model, &path, data, 1, data.map_or(0, <[u8]>::len) as i64)?;
    let kind = match code {
        19 => CreateKind::Container,
        21 => CreateKind::Ttl { ttl_ms: ttl },
        _ => CreateKind::Plain { two: code == 15, ephemeral: matches!(flags, 1 | 3) },
    };
    Ok(Txn::Create {
        kind,
        path: Cow::Owned(path),
        data: data.map(|bytes| Cow::Owned(bytes.to_vec())),
        acl: Cow::Owned(acl),
        parent_cversion: parent.next_cversion(),
    })
}

fn within_quota(model: &Model, path: &str, data: Option<&[u8]>, count_more: i64, bytes_more: i64) -> Result<(), i32> {
    if super::quotas::is_malformed(path, data) {
        return Err(BAD_ARGUMENTS);
    }
    if model.quota_allows(path, count_more, bytes_more) { Ok(()) } else { Err(QUOTA_EXCEEDED) }
}

fn found<'m>(model: &'m Model, path: &str) -> Result<&'m Rc<Node>, i32> {
    model.node(path).ok_or(NO_NODE)
}

fn found_valid<'m>(model: &'m Model, path: &str) -> Result<&'m Rc<Node>, i32> {
    if valid(path) { found(model, path) } else { Err(BAD_ARGUMENTS) }
}

/// The next version, or BadVersion (-103). An expected version of -1 matches any.
fn version_after(current: i32, expected: i32) -> Result<i32, i32> {
    if expected == -1 || expected == current { Ok(next_version(current)) } else { Err(-103) }
}

fn require(node: &Node, ids: &[Id], perms: i32) -> Result<(), i32> {
    if permits(&node.acl, ids, perms) { Ok(()) } else { Err(NO_AUTH) }
}

/// The path of the parent. It is "" for a top-level path, and `None` for a path with a NUL or without a slash.
fn parent_of(path: &str) -> Option<&str> {
    if path.contains('\0') { None } else { path.rfind('/').map(|at| &path[..at]) }
}

/// Whether the path is valid. All paths here are ASCII, so only their form and control characters matter.
pub(crate) fn valid(path: &str) -> bool {
    path == "/"
        || (path.starts_with('/')
            && path[1..].split('/').all(|name| !name.is_empty() && name != "." && name != "..")
            && path.bytes().all(|byte| byte >= 0x20 && byte != 0x7f))
}

/// Whether one of `ids` has one of `perms` (parity A-02). Addresses are compared as a whole, because the workload uses
/// no networks.
pub(crate) fn permits(acl: &[Acl], ids: &[Id], perms: i32) -> bool {
    let anyone = |entry: &Acl| &*entry.id.scheme == "world" && &*entry.id.id == "anyone";
    ids.iter().any(|id| &*id.scheme == "super")
        || acl.iter().any(|entry| entry.perms & perms != 0 && (anyone(entry) || ids.contains(&entry.id)))
}

/// The ACL list that is stored for a list in a request (parity A-10..A-17), for the schemes that the workload uses.
fn normalised(acl: Option<&[Acl]>, ids: &[Id]) -> Result<Vec<Acl>, i32> {
    const INVALID_ACL: i32 = -114;
    if acl.is_some_and(|acl| acl.len() > limits::ACL_ENTRIES_MAX) {
        return Err(INVALID_ACL);
    }
    let mut unique: Vec<&Acl> = Vec::new();
    for entry in acl.unwrap_or_default() {
        if !unique.contains(&entry) {
            unique.push(entry);
        }
    }
    if unique.is_empty() {
        return Err(INVALID_ACL);
    }
    let mut list = Vec::new();
    for entry in unique {
        match (&*entry.id.scheme, &*entry.id.id) {
            ("world", "anyone") => list.push(entry.clone()),
            // `auth` stands for all logins of the client.
            ("auth", _) => {
                let before = list.len();
                let own = ids.iter().filter(|id| &*id.scheme == "digest");
                list.extend(own.map(|id| Acl { perms: entry.perms, id: id.clone() }));
                if list.len() == before {
                    return Err(INVALID_ACL);
                }
            }
            ("digest", id) if id.split(':').count() == 2 => list.push(entry.clone()),
            ("ip", id) if id.parse::<std::net::Ipv4Addr>().is_ok() => list.push(entry.clone()),
            _ => return Err(INVALID_ACL),
        }
    }
    Ok(list)
}
