//! Checks the contents of replies to simulated clients.
//!
//! A read must match the reference model of the tree at exactly the reply's zxid. The reply to a write must match the
//! write's transaction.

use ringkeeper_wire::base::{Acl, Id, Perms, Stat};
use ringkeeper_wire::codec::txn::Txn;
use ringkeeper_wire::codec::{Malformed, Reader};

use super::access_checker::RuleWindow;
use super::access_model::RuleSet;
use super::client_checker::expect_error;
use super::model::{CommittedTxn, Model, Node, comparable_stat};
use super::protocol::{Op, Reply, Slot, slots};
use super::watches::{Mode, Table, Watches};
use super::write_model::{NO_AUTH, NO_NODE, permits, valid};
use crate::failure::{Failure, violation};

/// The client that reads, and the zxid of its reply.
pub(crate) struct Viewer<'a> {
    pub model: &'a Model,
    pub zxid: i64,
    pub ids: &'a [Id],
    pub session: i64,
    /// Each version of the server's access rules that was in force during the request.
    pub rules: &'a RuleWindow,
}

impl<'a> Viewer<'a> {
    /// The znode at the reply's zxid, or the error code if it is missing or its ACL grants none of `perms`.
    fn readable(&self, path: &str, perms: i32) -> Result<&'a Node, i32> {
        let node = self.model.node_at(path, self.zxid).ok_or(NO_NODE)?;
        if permits(&node.acl, self.ids, perms) { Ok(node) } else { Err(NO_AUTH) }
    }
}

fn check_eq<T: PartialEq + std::fmt::Debug>(actual: &T, expected: &T) -> Result<(), Failure> {
    if actual == expected { Ok(()) } else { Err(violation!([2, 14], "got {actual:?}, expected {expected:?}")) }
}

/// Checks the reply to a read.
pub(crate) fn check(viewer: &Viewer<'_>, op: &Op, reply: &mut Reply<'_>) -> Result<(), Failure> {
    let perms = if matches!(op, Op::GetAcl { .. }) { Perms::READ | Perms::ADMIN } else { Perms::READ };
    // -8 is BadArguments. `refuses_read` applies the server's access rules, and `readable` the znode's ACL.
    let node = match op {
        Op::Page { limit: ..=0, .. } => return expect_error(reply, -8),
        _ if viewer.rules.refuses_read(viewer.ids, op, reply.error)? => {
            return if reply.body.is_empty() { Ok(()) } else { Err(violation!([77], "a refusal has a body")) };
        }
        Op::Exists { path, .. } if path.contains('\0') => return expect_error(reply, -8),
        Op::Exists { path, .. }
        | Op::Page { path, .. }
        | Op::GetData { path, .. }
        | Op::GetAcl { path }
        | Op::GetChildren { path, .. }
        | Op::GetAllChildrenNumber { path } => match viewer.readable(path, perms) {
            Ok(_) | Err(NO_NODE) if reply.error == NO_AUTH => {
                return Err(violation!([78], "NoAuth, although no rule or ACL forbids the read"));
            }
            Ok(node) => Some(node),
            Err(code) => return expect_error(reply, code),
        },
        _ => None,
    };
    expect_error(reply, 0)?;
    check_body(viewer, op, node, reply).map_err(|error| error.to_string())?
}

/// Compares the body of a successful read with the model. The outer error means that the body cannot be decoded.
/// The access rules may have been reloaded during the request, so any of their versions may apply.
fn check_body(
    viewer: &Viewer<'_>,
    op: &Op,
    node: Option<&Node>,
    reply: &mut Reply<'_>,
) -> Result<Result<(), Failure>, Malformed> {
    let r = &mut reply.body;
    let stat = node.map(Node::stat).unwrap_or_default();
    let read_stat = |path: &str, r: &mut Reader<'_>| Ok::<_, Malformed>(comparable_stat(path, r.stat()?));
    let verdict = match (op, node) {
        (Op::Exists { path, .. }, _) => check_eq(&read_stat(path, r)?, &stat),
        (Op::GetData { path, .. }, Some(node)) => {
            let actual = (r.buffer()?, read_stat(path, r)?);
            check_eq(&actual, &(node.data.as_deref(), stat))
        }
        (Op::GetChildren { path, with_stat, .. }, Some(node)) => {
            let mut names: Vec<String> = r.strings()?.into_iter().map(|name| name.into_owned()).collect();
            names.sort_unstable();
            let actual = (names, if *with_stat { read_stat(path, r)? } else { stat });
            check_eq(&actual, &(node.children.iter().cloned().collect(), stat))
        }
        (Op::Page { path, after, limit }, Some(node)) => {
            let names: Vec<String> = r.strings()?.into_iter().map(|name| name.into_owned()).collect();
            // A page has names, the parent's stat, the counts of stats and values (none here), and whether more names
            // follow.
            let actual = (names, read_stat(path, r)?, [r.i32()?, r.i32()?], r.bool()?);
            let mut behind = node.children.iter().filter(|name| *name > after).cloned();
            let expected = behind.by_ref().take(*limit as usize).collect();
            check_eq(&actual, &(expected, stat, [0, 0], behind.next().is_some()))
        }
        (Op::GetAcl { path }, Some(node)) => {
            let list: Option<Vec<Acl>> = r.acl()?.unwrap_or_default().into_iter().collect();
            let actual = (list.unwrap_or_default(), read_stat(path, r)?);
            let expected =
                |rules: &RuleSet| (shown_acl(node, viewer.ids, rules.grants(viewer.ids, Perms::ADMIN, path)), stat);
            if viewer.rules.any(|rules| actual == expected(rules)) {
                Ok(())
            } else {
                check_eq(&actual, &expected(&viewer.rules.0[0]))
            }
        }
        (Op::GetAllChildrenNumber { path }, Some(_)) => {
            let prefix = if path == "/" { "/".to_string() } else { format!("{path}/") };
            let below = |at: &str| at.starts_with(&prefix) && at != "/";
            let count = viewer.model.tree_at(viewer.zxid).filter(|(at, _)| below(at)).count();
            check_eq(&r.i32()?, &(count as i32))
        }
        (Op::GetEphemerals { prefix }, _) => {
            let mut actual: Vec<String> = r.strings()?.into_iter().map(|path| path.into_owned()).collect();
            actual.sort_unstable();
            let prefix = prefix.as_deref().map(str::trim).filter(|prefix| *prefix != "/").unwrap_or("");
            let all = viewer.model.ephemerals_at(viewer.session, viewer.zxid);
            check_eq(&actual, &all.into_iter().filter(|path| path.starts_with(prefix)).map(str::to_string).collect())
        }
        (Op::WhoAmI, _) => {
            let count = r.count()?.unwrap_or(0);
            let mut actual = Vec::new();
            for _ in 0..count {
                actual.push((r.string()?.into_owned(), r.string()?.into_owned()));
            }
            actual.sort_unstable();
            let user = |id: &Id| match &*id.scheme {
                "digest" => id.id.split(':').next().unwrap_or_default().to_string(),
                _ => id.id.to_string(),
            };
            let mut expected: Vec<_> = viewer.ids.iter().map(|id| (id.scheme.to_string(), user(id))).collect();
            expected.sort_unstable();
            check_eq(&actual, &expected)
        }
        (Op::MultiRead(ops), _) => {
            let actual = slots(r)?;
            if actual.len() != ops.len() {
                return Ok(check_eq(&actual.len(), &ops.len()));
            }
            actual.into_iter().zip(ops).try_for_each(|(slot, op)| check_read_slot(viewer, op, slot))
        }
        (op, _) => Err(format!("{op:?} has no check").into()),
    };
    Ok(verdict.and_then(|()| if r.is_empty() { Ok(()) } else { Err("extra bytes after the record".into()) }))
}

/// Checks one result of a multiRead. The access rules may be reloaded between two of its operations.
fn check_read_slot(viewer: &Viewer<'_>, op: &Op, slot: Slot) -> Result<(), Failure> {
    let error = if let Slot::Error(code) = slot { code } else { 0 };
    if viewer.rules.refuses_read(viewer.ids, op, error)? {
        return Ok(());
    }
    check_eq(&comparable(slot, op), &read_slot(viewer, op))
}

/// Makes results comparable: names come in any order, and each server writes the list of members at its own time.
fn comparable(slot: Slot, op: &Op) -> Slot {
    match (slot, op) {
        (Slot::Children(mut names), _) => {
            names.sort_unstable();
            Slot::Children(names)
        }
        (Slot::Data(data, stat), Op::GetData { path, .. }) => Slot::Data(data, comparable_stat(path, stat)),
        (other, _) => other,
    }
}

fn read_slot(viewer: &Viewer<'_>, op: &Op) -> Slot {
    let (Op::GetData { path, .. } | Op::GetChildren { path, .. }) = op else { unreachable!("a multiRead of {op:?}") };
    match (viewer.readable(path, Perms::READ), op) {
        (Err(code), _) => Slot::Error(code),
        (Ok(node), Op::GetData { .. }) => Slot::Data(node.data.as_deref().map(<[u8]>::to_vec), node.stat()),
        (Ok(node), _) => Slot::Children(node.children.iter().cloned().collect()),
    }
}

/// The ACL that the client sees. Without the ADMIN permission, the hashes of digest ids are hidden (parity OPR-02).
fn shown_acl(node: &Node, ids: &[Id], rules_grant_admin: bool) -> Vec<Acl> {
    let mut list = node.acl.to_vec();
    if !(rules_grant_admin && permits(&list, ids, Perms::ADMIN)) {
        for entry in list.iter_mut().filter(|entry| &*entry.id.scheme == "digest") {
            let user = entry.id.id.split(':').next().unwrap_or_default();
            entry.id = Id::new("digest", &format!("{user}:x"));
        }
    }
    list
}

/// Sets the watch of a read. Only a successful read sets one, or an exists on a missing znode (parity WA-11, WA-12).
pub(crate) fn arm(watches: &mut Watches, op: &Op, error: i32) {
    match op {
        Op::GetData { path, watch: true } if error == 0 => watches.arm(path, Table::Data, Mode::Standard),
        Op::GetChildren { path, watch: true, .. } if error == 0 => watches.arm(path, Table::Child, Mode::Standard),
        Op::Exists { path, watch: true } if error == 0 || (error == NO_NODE && valid(path)) => {
            watches.arm(path, Table::Data, Mode::Standard);
        }
        _ => {}
    }
}

/// Checks the reply to a write against its own transaction.
pub(crate) fn check_written(model: &Model, step: &CommittedTxn, op: &Op, reply: &mut Reply<'_>) -> Result<(), Failure> {
    let zxid = step.header.zxid.0;
    let stat_of = |path: &str| model.node_at(path, zxid).map(|node| node.stat()).unwrap_or_default();
    if let Txn::Error { code } = step.txn {
        return expect_error(reply, code);
    }
    // A ClickHouse Keeper write is logged as a multi, but answered as a single operation.
    if let (Op::Keeper(..), Txn::Multi(txns)) = (op, &step.txn)
        && let [Txn::Error { code }] = txns[..]
    {
        return expect_error(reply, code);
    }
    expect_error(reply, 0)?;
    let r = &mut reply.body;
    let verdict = match (op, &step.txn) {
        (Op::Keeper(_, op), Txn::Multi(_)) => match &**op {
            Op::Create { path, .. } => check_eq(&&*r.string().map_err(|error| error.to_string())?, &path.as_str()),
            _ => Ok(()),
        },
        (Op::Create { code, .. }, Txn::Create { path, .. }) => {
            let actual = r.string().map_err(|error| error.to_string())?;
            check_eq(&actual, path)?;
            // Only the original create (opcode 1) returns no stat.
            if *code == 1 { Ok(()) } else { check_eq(&r.stat().map_err(|error| error.to_string())?, &stat_of(path)) }
        }
        (Op::SetData { .. } | Op::SetAcl { .. }, Txn::SetData { path, .. } | Txn::SetAcl { path, .. }) => {
            check_eq(&r.stat().map_err(|error| error.to_string())?, &stat_of(path))
        }
        (Op::Reconfig { .. }, Txn::Reconfig { path, data, .. }) => {
            check_eq(&r.buffer().map_err(|error| error.to_string())?, &data.as_deref())?;
            check_eq(&super::model::comparable_stat(path, r.stat().map_err(|error| error.to_string())?), &stat_of(path))
        }
        (Op::Delete { .. }, Txn::Delete { .. }) | (Op::CloseSession, Txn::CloseSession { .. }) => Ok(()),
        (Op::Multi(ops), Txn::Multi(txns)) => {
            let actual = slots(r).map_err(|error| error.to_string())?;
            check_slots(ops, txns, &actual, &stat_of)
        }
        (_, txn) => Err(violation!([1], "its transaction is {txn:?}")),
    };
    verdict.and_then(|()| if r.is_empty() { Ok(()) } else { Err("extra bytes after the record".into()) })
}

/// Checks each result of a multi. The numbers are opcodes: create (1), delete (2) and check (13).
fn check_slots(ops: &[Op], txns: &[Txn<'_>], actual: &[Slot], stat_of: &dyn Fn(&str) -> Stat) -> Result<(), Failure> {
    if actual.len() != ops.len() || txns.len() != ops.len() {
        return Err(violation!([13], "{} operations, {} transactions, {} slots", ops.len(), txns.len(), actual.len()));
    }
    let failed = txns.iter().any(|txn| matches!(txn, Txn::Error { .. }));
    for (index, ((op, txn), slot)) in ops.iter().zip(txns).zip(actual).enumerate() {
        // A result shows the stat after its own operation, but the model keeps only the one after the whole multi. They
        // differ if a later operation changes the znode or one of its children.
        let later_touches = |path: &str| {
            txns[index + 1..].iter().any(|txn| match txn {
                Txn::Create { path: other, .. }
                | Txn::Delete { path: other, .. }
                | Txn::SetData { path: other, .. } => other.starts_with(path),
                _ => false,
            })
        };
        let stat_fits = |path: &str, stat: &Stat| later_touches(path) || *stat == stat_of(path);
        let fits = match (op, txn, slot) {
            (_, Txn::Error { code }, Slot::Error(actual)) => code == actual,
            (_, _, Slot::Error(0)) if failed => true,
            _ if failed => false,
            (Op::Create { code: 1, .. }, Txn::Create { path, .. }, Slot::Path(actual)) => path == actual,
            (Op::Create { .. }, Txn::Create { path, .. }, Slot::PathStat(actual, stat)) => {
                path == actual && stat_fits(path, stat)
            }
            (Op::SetData { .. }, Txn::SetData { path, .. }, Slot::Stat(stat)) => stat_fits(path, stat),
            (Op::Delete { .. }, Txn::Delete { .. }, Slot::Done(2)) => true,
            (Op::Check { .. }, Txn::Check { .. }, Slot::Done(13)) => true,
            _ => false,
        };
        if !fits {
            return Err(violation!([13], "slot {index} is {slot:?}, which does not match {txn:?}"));
        }
    }
    Ok(())
}
