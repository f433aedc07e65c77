//! Checks the replies to simulated clients against the access rules, which may be reloaded at any time.
//!
//! A forbidden request must be refused with the right error, and an allowed request must not be refused (invariants 76
//! to 79).

use std::iter::successors;
use std::rc::Rc;

use ringkeeper_wire::base::{Id, Perms};
use ringkeeper_wire::marks::mark;

use super::access_model::RuleSet;
use super::model::Model;
use super::protocol::{Op, Reply, Slot, slots};
use super::write_model::{MARSHALLING_ERROR, NO_AUTH, NO_NODE, NODE_EXISTS, NOT_EMPTY, permits};
use crate::failure::{Failure, violation};

const RUNTIME_INCONSISTENCY: i32 = -2;

/// The rule sets that a connection's shard has had. They decide about the connection's watch events.
#[derive(Default)]
pub(crate) struct RuleHistory {
    /// The rules before the first reload.
    first: Rc<RuleSet>,
    /// (last zxid that the shard had applied before the reload, new rules), oldest first.
    reloads: Vec<(i64, Rc<RuleSet>)>,
}

impl RuleHistory {
    pub(crate) fn new(first: Rc<RuleSet>) -> RuleHistory {
        RuleHistory { first, reloads: Vec::new() }
    }

    pub(crate) fn on_reload(&mut self, applied: i64, rules: Rc<RuleSet>) {
        self.reloads.push((applied, rules));
    }

    /// The rules that were in force when the shard applied this transaction.
    pub(crate) fn at(&self, zxid: i64) -> &Rc<RuleSet> {
        self.reloads.iter().rfind(|(applied, _)| *applied < zxid).map_or(&self.first, |(_, rules)| rules)
    }

    pub(crate) fn current(&self) -> &Rc<RuleSet> {
        self.at(i64::MAX)
    }
}

/// The rule sets in force between the sending of a request and its reply. The server may have used any of them.
#[derive(Clone, Debug)]
pub(crate) struct RuleWindow(pub Vec<Rc<RuleSet>>);

impl RuleWindow {
    pub(crate) fn any(&self, condition: impl Fn(&RuleSet) -> bool) -> bool {
        self.0.iter().any(|rules| condition(rules))
    }

    /// Whether the rules explain this error code of a read. Fails if the read had to be refused, and was not.
    pub(crate) fn refuses_read(&self, ids: &[Id], op: &Op, error: i32) -> Result<bool, Failure> {
        // A client may learn that an ancestor of its subtree is missing. The caller checks that it really is.
        let shows_absence =
            |rules: &RuleSet| error == NO_NODE && read_path(op).is_some_and(|it| rules.is_on_the_way(ids, it));
        if error != NO_AUTH && !self.any(|rules| rules.allows(ids, op) || shows_absence(rules)) {
            return Err(violation!([77], "the access rules forbid {op:?} to {ids:?}"));
        }
        Ok(error == NO_AUTH && self.any(|rules| !rules.allows(ids, op)) && mark("the access rules refuse a read"))
    }

    /// Returns the request that the shard may send to the leader in place of `op`, if there is one.
    ///
    /// A client may send a createIfNotExists (opcode 502) for a znode that it may see but not create. That must succeed
    /// if the znode exists. So the shard sends a `check` of the path, which can create nothing.
    pub(crate) fn substitute(&self, ids: &[Id], op: &Op) -> Option<Op> {
        let Op::Keeper(502, create) = op else { return None };
        let path = self.0.iter().find_map(|rules| rules.visible_parent(ids, create))?;
        Some(Op::Multi(vec![Op::Check { path: path.into(), version: -1 }]))
    }
}

fn read_path(op: &Op) -> Option<&str> {
    match op {
        Op::GetData { path, .. }
        | Op::GetChildren { path, .. }
        | Op::Page { path, .. }
        | Op::GetAllChildrenNumber { path } => Some(path),
        Op::Keeper(_, op) => read_path(op),
        _ => None,
    }
}

/// A write that was answered without a transaction.
pub(crate) struct RefusedWrite<'a> {
    pub op: &'a Op,
    /// The identities of the client.
    pub ids: &'a [Id],
    pub model: &'a Model,
    /// The shard checked the write at some zxid in this inclusive range.
    pub zxids: (i64, i64),
}

impl RefusedWrite<'_> {
    /// One of the rule sets must refuse the write with exactly this reply.
    pub(crate) fn check(&self, window: &RuleWindow, reply: &Reply<'_>) -> Result<(), Failure> {
        if !window.any(|rules| !rules.allows(self.ids, self.op)) {
            return Err(violation!([1, 78], "the write was answered, but has no transaction"));
        }
        if !window.any(|rules| self.is_refusal(rules, reply)) {
            return Err(violation!([79], "the access rules require a different error for {:?}", self.ids));
        }
        // Checks nothing. It only records, for the tests' coverage, that the rule sets disagreed about this write.
        _ = window.any(|rules| rules.allows(self.ids, self.op)) && mark("a reload decides about a write in flight");
        Ok(())
    }

    /// Whether `rules` would produce exactly this reply. A refused multi has one error code per operation. For example,
    /// if the second of three operations is forbidden, the codes are 0, NoAuth and RuntimeInconsistency.
    fn is_refusal(&self, rules: &RuleSet, reply: &Reply<'_>) -> bool {
        let Op::Multi(ops) = self.op else {
            // The C client needs a result even for a multi that could not be decoded.
            let has_right_body = match self.op {
                Op::Broken { code: 14, .. } => slots(&mut reply.body.clone()) == Ok(vec![Slot::Error(reply.error)]),
                _ => reply.body.is_empty(),
            };
            return !rules.allows(self.ids, self.op)
                && has_right_body
                && self.errors(rules, self.op).any(|error| error == reply.error);
        };
        let Some(failed_at) = ops.iter().position(|op| !rules.allows(self.ids, op)) else { return false };
        let Ok(actual) = slots(&mut reply.body.clone()) else { return false };
        self.errors(rules, &ops[failed_at]).any(|error| {
            let mut expected = vec![Slot::Error(0); failed_at];
            expected.push(Slot::Error(error));
            expected.resize(ops.len(), Slot::Error(RUNTIME_INCONSISTENCY));
            reply.error == 0 && actual == expected
        })
    }

    /// The error of a forbidden operation, for each state of the tree that the shard may have seen.
    fn errors(&self, rules: &RuleSet, op: &Op) -> impl Iterator<Item = i32> {
        let next = |zxid: &i64| self.model.step_after(*zxid).map(|step| step.header.zxid.0);
        successors(Some(self.zxids.0), next).take_while(|zxid| *zxid <= self.zxids.1).filter_map(move |zxid| {
            // Client libraries try to create every parent of their znodes, and ignore NodeExists. So a forbidden create
            // gets NodeExists if the znode exists and the client may see it. `parent` returns that znode.
            let parent = |op: &Op| self.model.node_at(rules.visible_parent(self.ids, op)?, zxid);
            match op {
                Op::Broken { .. } => Some(MARSHALLING_ERROR),
                // The shard must not refuse this createIfNotExists. See `RuleWindow::substitute`.
                Op::Keeper(502, op) if parent(op).is_some_and(|it| permits(&it.acl, self.ids, Perms::READ)) => None,
                _ if parent(op).is_some() => Some(NODE_EXISTS),
                // On an ancestor of its subtree, a client may get NotEmpty or NoNode instead of NoAuth.
                Op::Delete { path, .. } | Op::SetData { path, .. } | Op::SetAcl { path, .. }
                    if rules.is_on_the_way(self.ids, path) =>
                {
                    Some(match self.model.node_at(if path.is_empty() { "/" } else { path }, zxid) {
                        Some(_) if matches!(op, Op::Delete { .. }) => NOT_EMPTY,
                        None if !rules.grants(self.ids, Perms::CREATE, path) => NO_NODE,
                        _ => NO_AUTH,
                    })
                }
                _ => Some(NO_AUTH),
            }
        })
    }
}
