//! Checks each committed transaction of a simulation, and applies it to the model of the tree.
//!
//! A client's transaction must come from a request that was really sent. It must be committed only once, in the
//! session's order, and must equal the transaction that `write_model` computes.

use std::collections::{BTreeMap, BTreeSet};

use ringkeeper_wire::base::Id;
use ringkeeper_wire::codec::txn::{self, DIGEST_VERSION, Txn};
use ringkeeper_wire::marks::mark;

use super::access_checker::RuleWindow;
use super::capacity::Capacity;
use super::model::Model;
use super::own_writes::OwnWrites;
use super::protocol::Op;
use super::write_model;
use crate::failure::{Failure, violation};

/// A write that a client sent.
#[derive(Clone, Debug)]
pub(crate) struct SentWrite {
    pub op: Op,
    /// The identities of the client.
    pub ids: Vec<Id>,
    /// The client's connection.
    pub link: u64,
    pub send_phase: SendPhase,
    /// Each version of the access rules that the server may have applied to the write.
    pub rules: RuleWindow,
}

/// When a write was sent, relative to the answer to its connection's handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SendPhase {
    BeforeGrant,
    AfterGrant,
}

/// The committed transactions, and the requests that caused them.
pub(crate) struct Commits {
    pub model: Model,
    /// The zxids of all writes of clients, by (session, cxid).
    pub write_zxids: BTreeMap<(i64, i32), i64>,
    /// Writes clients sent, by (session, xid).
    pub sent: BTreeMap<(i64, i32), SentWrite>,
    /// Checks that each session reads its own writes.
    pub own_writes: OwnWrites,
    /// The writes that were answered with a refusal of the access rules, by (session, xid).
    pub refused: BTreeSet<(i64, i32)>,
    /// The highest xid of each session that was committed.
    last_xid: BTreeMap<i64, i32>,
    /// By session: (connection, xid) of the last committed write.
    writer: BTreeMap<i64, (u64, i32)>,
    /// The connections whose session has since written through another connection. They must not write again.
    superseded_links: BTreeSet<u64>,
    /// Sessions that have had more than one connection. A leader may refuse requests from the earlier ones with
    /// SESSIONMOVED.
    pub reconnected_sessions: BTreeSet<i64>,
    /// Whether TTL znodes are enabled.
    pub extended_types: bool,
    /// The age at which containers that never had a child are deleted, in milliseconds; `None`: never.
    pub never_used_ms: Option<i64>,
    /// A request whose transaction would be longer, in bytes, must be refused.
    pub record_bytes_max: usize,
    /// `None`: the tree has no limit.
    pub capacity: Option<Capacity>,
    /// Local sessions are enabled. They may write without a createSession, but create no ephemerals (invariant 44).
    pub local_sessions: bool,
    /// Local sessions whose createSession a leader has proposed. From then on every member may grant them.
    pub upgrading: BTreeSet<i64>,
    /// The sessions that the operator is ending. They may end before their timeout, unless they own ephemeral znodes.
    pub ended_by_operator: BTreeSet<i64>,
    /// The operator passes `--now` to `end-session` and to a restore, and so does not wait for any client.
    pub operator_ends_at_once: bool,
    /// An ensemble's leader may withhold digests. `check_proposal` checks when.
    pub may_lack_digests: bool,
    /// The sessions that reuse xids. Each of their writes is identified by a unique value instead.
    pub shared_sessions: BTreeSet<i64>,
    /// The values of the committed writes of `shared_sessions`.
    pub shared_values: BTreeSet<Vec<u8>>,
}

const SESSION_EXPIRED: i32 = -112;
const SESSION_MOVED: i32 = -118;

/// A session that has ended without a closeSession request from its client.
pub(crate) struct Expired {
    pub session: i64,
    /// The operator has ended it, and it could hold no lock or the operator has chosen not to wait.
    pub may_be_in_use: bool,
}

impl Commits {
    /// An empty commit order, with TTL znodes and without limits. The caller sets the fields that differ.
    pub(crate) fn new() -> Commits {
        Commits {
            model: Model::new(),
            write_zxids: BTreeMap::new(),
            sent: BTreeMap::new(),
            own_writes: OwnWrites::default(),
            refused: BTreeSet::new(),
            last_xid: BTreeMap::new(),
            writer: BTreeMap::new(),
            superseded_links: BTreeSet::new(),
            reconnected_sessions: BTreeSet::new(),
            extended_types: true,
            never_used_ms: None,
            record_bytes_max: usize::MAX,
            capacity: None,
            local_sessions: false,
            upgrading: BTreeSet::new(),
            ended_by_operator: BTreeSet::new(),
            operator_ends_at_once: false,
            may_lack_digests: false,
            shared_sessions: BTreeSet::new(),
            shared_values: BTreeSet::new(),
        }
    }

    /// Checks the next transaction of the commit order, and applies it to the model. Returns the session that it
    /// expires, if any.
    pub(crate) fn on_txn(&mut self, entry: txn::Entry<'_>) -> Result<Option<Expired>, Failure> {
        let (header, digest, txn) = (entry.header, entry.digest, entry.txn.clone().into_owned());
        let mut expired = Vec::new();
        let shown = std::fmt::from_fn(|f| write!(f, "{header:?} {:?}", entry.txn));
        self.check_txn(&header, &txn, &mut expired).map_err(|why| why.context(format!("{shown}")))?;
        let may_lack_digest = self.may_lack_digests || matches!(txn, Txn::Error { .. });
        let weighed = self.capacity.map(|capacity| (capacity, txn.clone(), capacity.weight(&self.model)));
        self.model.apply(header, txn).map_err(|why| why.context(format!("{shown}")))?;
        if let Some((capacity, txn, before)) = weighed {
            capacity.check_growth(&self.model, &txn, before).map_err(|why| why.context(format!("{shown}")))?;
        }
        match digest {
            Some(digest) if digest.version == DIGEST_VERSION && digest.tree == self.model.digest() => {}
            None if may_lack_digest => {}
            actual => {
                return Err(violation!([42], "{shown}: digest {actual:?}, expected {}", self.model.digest()));
            }
        }
        Ok(expired.pop())
    }

    fn is_holder(&self, session: i64) -> bool {
        !self.model.ephemerals_at(session, i64::MAX).is_empty()
    }

    /// The sessions whose clients must have given up their locks if a restore is committed now.
    pub(crate) fn ended_by_restore(&self) -> Vec<Expired> {
        let sessions = self.model.sessions_at(i64::MAX).map(|(session, _)| session);
        let holders = sessions.filter(|session| !self.operator_ends_at_once && self.is_holder(*session));
        holders.map(|session| Expired { session, may_be_in_use: false }).collect()
    }

    /// Checks that a transaction is legitimate.
    ///
    /// The first `match` handles transactions that the server makes without a client's write. Xid 0 marks an expiry or
    /// an operator's `end-session`. If the session has already ended, an `end-session` is logged as SessionExpired. Any
    /// other transaction must match a client's request.
    fn check_txn(&mut self, header: &txn::TxnHeader, txn: &Txn<'_>, expired: &mut Vec<Expired>) -> Result<(), Failure> {
        let (session, xid) = (header.session.0, header.cxid.0);
        match txn {
            Txn::CreateSession { .. } => return Ok(()),
            Txn::CloseSession { .. } if xid == 0 => {
                let may_be_in_use = self.ended_by_operator.contains(&session)
                    && (self.operator_ends_at_once || !self.is_holder(session));
                expired.push(Expired { session, may_be_in_use });
                return Ok(());
            }
            Txn::Error { code: SESSION_EXPIRED }
                if xid == 0
                    && self.ended_by_operator.contains(&session)
                    && self.model.session(session).is_none()
                    && mark("the operator comes too late") =>
            {
                return Ok(());
            }
            // The leader logs this transaction when a session moves to another connection.
            Txn::Error { code: SESSION_MOVED } if xid == -1 => return Ok(()),
            // The leader logs this transaction when it evicts a session for the operator.
            Txn::Error { code: SESSION_EXPIRED } if xid == -1 && self.ended_by_operator.contains(&session) => {
                return Ok(());
            }
            Txn::Delete { path, container: true } => return self.check_reaping(path, header.time.0),
            _ if self.shared_sessions.contains(&session) => return self.check_shared(txn),
            _ => {}
        }
        let Some(sent) = self.sent.get(&(session, xid)) else {
            return Err(violation!([20, 48], "no client sent this write"));
        };
        if self.refused.contains(&(session, xid)) {
            return Err(violation!([76], "its client was told that the access rules refuse it"));
        }
        if self.is_refusal_for_lack_of_session(session, txn)? {
            return Ok(());
        }
        if let Some(before) = self.write_zxids.insert((session, xid), header.zxid.0) {
            return Err(violation!([1], "the write was already committed at {before:#x}"));
        }
        // The request is refused because of its connection. It has no effect, and no place in the order of the
        // session's writes.
        if matches!(txn, Txn::Error { code: SESSION_MOVED }) {
            return match self.reconnected_sessions.contains(&session) {
                true => Ok(()),
                false => Err(violation!([15], "SessionMoved for a session that never reconnected")),
            };
        }
        let (op, ids) = (allowed_request(&mut self.model, sent, header, txn)?, sent.ids.clone());
        // A client may send closeSession, reconnect, and write before the close reaches the leader. As in ZooKeeper,
        // the leader still accepts that close. So it is exempt from the check of the order.
        let is_overtaken = self.writer.get(&session).is_some_and(|(link, last)| *link != sent.link && *last > xid);
        let is_late_end =
            matches!(op, Op::CloseSession) && (is_overtaken || self.superseded_links.contains(&sent.link));
        // A write sent before the handshake's reply is exempt from the session's order; see `check_order`.
        if sent.send_phase == SendPhase::AfterGrant && !matches!(txn, Txn::Error { .. } | Txn::CloseSession { .. }) {
            self.own_writes.on_committed(session, xid, header.zxid.0)?;
        }
        if !is_late_end {
            self.check_order(session, xid, sent.link, sent.send_phase)?;
        }
        if let Op::Reconfig { .. } = op {
            return super::reconfig::check(&self.model, header.zxid.0, &op, txn);
        }
        let expected = write_model::expected(&mut self.model, header, &op, &ids, self.extended_types);
        match expected.map(|expected| self.within_limit(header, expected)) {
            Some(expected) if same_txn(&expected, txn) => Ok(()),
            Some(expected) if self.capacity.is_some_and(|it| it.may_refuse(&self.model, &expected, txn)) => Ok(()),
            expected => Err(violation!([1, 11, 12, 13], "{op:?} of {ids:?} should have become {expected:?}")),
        }
    }

    /// Fails if a session that does not exist makes a write, or a local session makes an ephemeral.
    fn is_refusal_for_lack_of_session(&self, session: i64, txn: &Txn<'_>) -> Result<bool, Failure> {
        let is_refusal = matches!(txn, Txn::Error { code: SESSION_EXPIRED });
        if self.local_sessions && !self.model.session_ever_existed(session) {
            if makes_ephemeral(txn) {
                return Err(violation!([44], "a local session creates an ephemeral"));
            }
            // The client has moved to another member, which does not know this local session.
            return Ok(is_refusal && self.reconnected_sessions.contains(&session));
        }
        match self.model.session(session) {
            Some(_) => Ok(false),
            // A learner may forward a request before it knows that the session has ended. The leader refuses it.
            None if is_refusal => Ok(true),
            None => Err(violation!([18], "its session does not exist")),
        }
    }

    /// Checks a write of a session that reuses xids. Each unique value may be committed only once.
    fn check_shared(&mut self, txn: &Txn<'_>) -> Result<(), Failure> {
        match txn {
            Txn::Multi(ops) => ops.iter().try_for_each(|op| self.check_shared(op)),
            Txn::SetData { data: Some(value), .. } if self.shared_values.insert(value.to_vec()) => Ok(()),
            Txn::Error { .. } => Ok(()),
            _ => Err(violation!([1], "the write is committed twice, or no client sent it")),
        }
    }

    /// The transaction, or the refusal that takes its place if its record is too long.
    fn within_limit(&self, header: &txn::TxnHeader, expected: Txn<'static>) -> Txn<'static> {
        let mut record = Vec::new();
        txn::encode(&mut record, header, &expected, Some(txn::TxnDigest { version: DIGEST_VERSION, tree: 0 }));
        if record.len() > self.record_bytes_max {
            Txn::Error { code: write_model::MARSHALLING_ERROR }
        } else {
            expected
        }
    }

    /// A session's writes are committed in the order in which its client asked for them (invariant 6).
    ///
    /// There is one exception. A client sends a handshake and a write on connection A, and gives up before any answer.
    /// It then writes through connection B. If the handshake of A arrives last, A takes the session, and its older
    /// write commits after the write of B. No server can know that it is older. This is why real client libraries wait
    /// for the answer to the handshake.
    ///
    /// Even then, each connection keeps its own order, and a connection that has lost the session never writes again.
    fn check_order(&mut self, session: i64, xid: i32, link: u64, send_phase: SendPhase) -> Result<(), Failure> {
        let last = self.last_xid.entry(session).or_default();
        if xid <= *last && send_phase == SendPhase::AfterGrant {
            return Err(violation!([6], "the write commits after xid {last} of its session"));
        }
        *last = xid.max(*last);
        if self.superseded_links.contains(&link) {
            return Err(violation!([6], "link {link} had lost its session"));
        }
        match self.writer.insert(session, (link, xid)) {
            Some((before, last)) if before == link && xid <= last => {
                Err(violation!([6], "the write commits after xid {last} of link {link}"))
            }
            Some((before, _)) if before != link => {
                self.superseded_links.insert(before);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks the server's own deletion of an empty container, or of an expired TTL znode.
    fn check_reaping(&self, path: &str, wall_ms: i64) -> Result<(), Failure> {
        let node = self.model.node(path).ok_or("the server deleted a container or TTL znode that does not exist")?;
        let age = wall_ms - node.mtime;
        let unused = match (node.is_container(), node.ttl()) {
            // The container has had a child.
            (true, _) if node.cversion != 0 => true,
            (true, _) => self.never_used_ms.is_some_and(|limit| age > limit),
            (_, Some(ttl)) => age > ttl,
            _ => false,
        };
        if unused && node.children.is_empty() {
            Ok(())
        } else {
            Err(format!("the server deleted a container or TTL znode that is {node:?}").into())
        }
    }
}

/// The request that should have reached the leader: the client's own request, or the existence check that replaces a
/// forbidden createIfNotExists. Fails if the access rules forbid the request.
fn allowed_request(model: &mut Model, sent: &SentWrite, header: &txn::TxnHeader, txn: &Txn<'_>) -> Result<Op, Failure> {
    if let Some(check) = sent.rules.substitute(&sent.ids, &sent.op)
        && write_model::expected(model, header, &check, &sent.ids, false).is_some_and(|it| same_txn(&it, txn))
        && mark("a check replaces the creation of a parent")
    {
        return Ok(check);
    }
    match sent.rules.any(|rules| rules.allows(&sent.ids, &sent.op)) {
        true => Ok(sent.op.clone()),
        false => Err(violation!([76], "the access rules forbid {sent:?}")),
    }
}

fn makes_ephemeral(txn: &Txn<'_>) -> bool {
    match txn {
        Txn::Multi(ops) => ops.iter().any(makes_ephemeral),
        txn => matches!(txn, Txn::Create { kind: txn::CreateKind::Plain { ephemeral: true, .. }, .. }),
    }
}

/// Whether this multi is a recursive removal: deletes, followed by the no-op that ends them.
fn is_removal(txns: &[Txn<'_>]) -> bool {
    matches!(txns, [deletions @ .., last] if *last == write_model::NOTHING
        && deletions.iter().all(|txn| matches!(txn, Txn::Delete { .. })))
}

/// Whether both are the same transaction. The order of the paths in a closeSession does not matter.
fn same_txn(expected: &Txn<'_>, actual: &Txn<'_>) -> bool {
    match (expected, actual) {
        (Txn::CloseSession { ephemerals: Some(expected) }, Txn::CloseSession { ephemerals: Some(actual) }) => {
            let mut actual: Vec<&str> = actual.iter().map(|path| &**path).collect();
            actual.sort_unstable();
            actual.len() == expected.len() && actual.iter().zip(expected).all(|(actual, expected)| actual == expected)
        }
        // The order of the deletes in a recursive removal does not matter either, if the model can apply them.
        (Txn::Multi(expected), Txn::Multi(actual)) if is_removal(expected) && is_removal(actual) => {
            expected.len() == actual.len() && expected.iter().all(|txn| actual.contains(txn))
        }
        _ => expected == actual,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// There is exactly one exception to the order of a session's writes.
    #[test]
    fn only_writes_behind_an_unanswered_handshake_may_come_late() {
        let mut commits = Commits::new();
        assert!(commits.check_order(1, 5, 10, SendPhase::AfterGrant).is_ok());
        assert!(commits.check_order(1, 6, 10, SendPhase::AfterGrant).is_ok());
        assert!(commits.check_order(1, 6, 10, SendPhase::AfterGrant).is_err(), "twice");
        assert!(
            commits.check_order(1, 3, 9, SendPhase::BeforeGrant).is_ok(),
            "given up before it was answered, heard last"
        );
        assert!(
            commits.check_order(1, 2, 9, SendPhase::BeforeGrant).is_err(),
            "within a connection there is no excuse"
        );
        assert!(commits.check_order(1, 7, 10, SendPhase::AfterGrant).is_err(), "it lost the session to link 9");
        assert!(commits.check_order(1, 8, 11, SendPhase::AfterGrant).is_ok());
        assert!(commits.check_order(1, 4, 12, SendPhase::AfterGrant).is_err(), "its handshake was answered");
        assert!(commits.check_order(2, 1, 13, SendPhase::AfterGrant).is_ok(), "sessions do not wait for each other");
    }
}
