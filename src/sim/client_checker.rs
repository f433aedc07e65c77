//! Checks everything that a simulated server sends on one client connection.
//!
//! The bytes are checked when the server produces them, so network delay or loss cannot hide a bug. The rules are:
//!
//! - Replies come in the order of the requests (invariant 5).
//! - Each reply matches the model of the tree at the reply's zxid (invariants 2, 3, 6, 14).
//! - The zxids never decrease (invariants 4, 7), and belong to durable transactions (invariant 33).
//! - Each watch event comes exactly once, and before any reply that could show its cause (invariants 9, 10).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use ringkeeper_wire::base::{ConnId, Id, Perms};
use ringkeeper_wire::codec::txn::Txn;

use super::access_checker::{RefusedWrite, RuleHistory, RuleWindow};
use super::access_model::RuleSet;
use super::model::Model;
use super::own_writes::OwnWrites;
use super::protocol::{ConnectRequest, ConnectResponse, Event, Op, Reply, password};
use super::reads;
use super::watches::{Mode, Watches};
use super::write_model::{BAD_ARGUMENTS, MARSHALLING_ERROR, NO_WATCHER, UNIMPLEMENTED, valid};
use crate::failure::{Failure, violation};

/// How long a member may take to report a session's activity to the leader, and to get the confirmation.
pub(crate) const ACTIVITY_REPORT_US: u64 = 200_000;

/// A request that is not answered yet.
#[derive(Clone, Debug)]
pub(crate) struct PendingRequest {
    pub xid: i32,
    pub op: Op,
    /// The newest zxid that any client had seen when the request was sent. A write must get a later zxid (invariant 1).
    /// The reply to a sync must have at least this zxid (invariant 8).
    pub seen_anywhere_zxid: i64,
    /// Like `seen_anywhere_zxid`, for the clients of this server only. No reply may be older, whichever shard sends it.
    pub seen_here_zxid: i64,
    /// When it was sent, in microseconds.
    pub sent_us: u64,
    /// Each version of the access rules that has been in force since the request was sent.
    pub rules: RuleWindow,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConnPhase {
    Handshake(ConnectRequest),
    Live,
    /// The server has sent its last reply. No byte may follow.
    Closed,
}

/// The state of the whole server, which the checker needs to check an output.
pub(crate) struct ServerContext<'a> {
    pub model: &'a Model,
    /// The zxid of every write in the commit order, by (session, cxid).
    pub write_zxids: &'a BTreeMap<(i64, i32), i64>,
    /// Checks that each session reads its own writes.
    pub own_writes: &'a mut OwnWrites,
    /// The writes that the access rules have refused, by (session, xid). Updated here.
    pub refused: &'a mut BTreeSet<(i64, i32)>,
    /// The newest zxid that clients may see. A quorum has everything up to it on disk.
    pub durable: i64,
    /// The zxids that this shard had applied before and after the call that made the output.
    pub applied: (i64, i64),
    /// The last committed zxid of the ensemble. A handshake may succeed based on any state up to this zxid.
    pub granted_through: i64,
    /// The newest zxid that any client has seen. Updated here.
    pub newest_seen_zxid: &'a mut i64,
    /// The same for this server alone, since its last start.
    pub newest_seen_here_zxid: &'a mut i64,
    pub min_timeout_ms: i32,
    pub max_timeout_ms: i32,
    /// The top byte of this server's session ids, if it has local sessions.
    pub local_session_byte: Option<i64>,
    /// Local sessions whose createSession has been proposed.
    pub upgrading: &'a BTreeSet<i64>,
}

impl ServerContext<'_> {
    /// Whether the session may be a local one of this server: made here, and not opened by a transaction yet
    /// (invariant 44).
    fn is_local(&self, session: i64) -> bool {
        self.local_session_byte == Some(session >> 56) && !self.model.session_lives_within(session, 0, self.applied.0)
    }
}

pub(crate) struct ClientChecker {
    pub shard: u16,
    pub conn: ConnId,
    pub phase: ConnPhase,
    pub session: i64,
    pub timeout_ms: i32,
    pub pending: VecDeque<PendingRequest>,
    /// The identities of the connection: its address and its logins.
    pub ids: Vec<Id>,
    /// The access rules of the connection's shard, with their reloads.
    pub rules: RuleHistory,
    /// The password that the client was last given. `None` if passwords follow from the session id.
    pub given_password: Option<[u8; 16]>,
    /// The client has asked for linearizable reads.
    is_linearizable: bool,
    /// The connection is hostile: it may send requests whose answer cannot be predicted.
    pub hostile: bool,
    /// Bytes at the front of the shard's output that have been checked.
    pub checked_bytes: usize,
    /// The start of an incomplete frame.
    partial: Vec<u8>,
    /// The shard's zxid when it began the current frame. Sending a long reply can take several turns.
    frame_start_zxid: i64,
    watches: Watches,
    /// The watches have seen all changes up to this zxid.
    watches_zxid: i64,
    /// The events that must come next, each with the zxid of its cause.
    expected: VecDeque<(i64, Event)>,
    /// The events of a setWatches that has not been answered yet.
    set_watches_events: Vec<Event>,
    last_zxid: i64,
    /// The last committed zxid when the client connected.
    pub committed_at_connect: i64,
    /// When the client sent its last answered request.
    pub last_answered_sent_us: u64,
    /// The start and end of the client's last silence of more than [`ACTIVITY_REPORT_US`].
    pub silence: (u64, u64),
    pub replies: u64,
    pub events: u64,
    /// The number of linearizable reads since the caller last reset this counter.
    pub linearizable_reads: u64,
}

/// Whether the answer may take several turns.
fn is_list(op: &Op) -> bool {
    matches!(op, Op::GetChildren { .. } | Op::GetEphemerals { .. } | Op::MultiRead(_))
}

impl ClientChecker {
    pub(crate) fn new(shard: u16, conn: ConnId, hello: ConnectRequest, address: &str, hostile: bool) -> ClientChecker {
        let last_zxid = hello.last_zxid_seen;
        ClientChecker {
            shard,
            conn,
            phase: ConnPhase::Handshake(hello),
            session: 0,
            timeout_ms: 0,
            pending: VecDeque::new(),
            ids: vec![Id::new("ip", address)],
            rules: RuleHistory::default(),
            given_password: None,
            is_linearizable: false,
            hostile,
            checked_bytes: 0,
            partial: Vec::new(),
            frame_start_zxid: 0,
            watches: Watches::default(),
            watches_zxid: 0,
            expected: VecDeque::new(),
            set_watches_events: Vec::new(),
            last_zxid,
            committed_at_connect: 0,
            last_answered_sent_us: 0,
            silence: (0, 0),
            replies: 0,
            events: 0,
            linearizable_reads: 0,
        }
    }

    /// The shard has got new access rules, after it had applied this zxid.
    pub(crate) fn on_reload(&mut self, applied: i64, rules: &Rc<RuleSet>) {
        self.pending.iter_mut().for_each(|pending| pending.rules.0.push(rules.clone()));
        match self.phase {
            // Reloads are recorded by zxid, to check watch events. But before the handshake is answered, the shard's
            // zxid may still go back. No watch exists yet, so simply start again with the new rules.
            ConnPhase::Handshake(_) => self.rules = RuleHistory::new(rules.clone()),
            _ => self.rules.on_reload(applied, rules.clone()),
        }
    }

    /// Checks new output.
    pub(crate) fn on_output(&mut self, bytes: &[u8], context: &mut ServerContext<'_>) -> Result<(), Failure> {
        self.checked_bytes += bytes.len();
        if self.hostile {
            return Ok(());
        }
        if self.partial.is_empty() {
            self.frame_start_zxid = context.applied.0;
        }
        self.partial.extend_from_slice(bytes);
        let mut buffer = std::mem::take(&mut self.partial);
        let mut at = 0;
        while let Some(word) = buffer.get(at..at + 4) {
            let length = i32::from_be_bytes([word[0], word[1], word[2], word[3]]);
            let length = usize::try_from(length).map_err(|_| format!("a frame of {length} bytes"))?;
            let Some(payload) = buffer.get(at + 4..at + 4 + length) else { break };
            self.on_frame(payload, context)?;
            self.frame_start_zxid = context.applied.0;
            at += 4 + length;
        }
        buffer.drain(..at);
        self.partial = buffer;
        Ok(())
    }

    /// Checks after a call into the shard that the events of all applied transactions have been sent. Skipped while a
    /// long listing is pending, because events wait until the listing is complete.
    pub(crate) fn on_turn(&mut self, context: &ServerContext<'_>) -> Result<(), Failure> {
        let awaits_list = self.pending.front().is_some_and(|pending| is_list(&pending.op)) || !self.partial.is_empty();
        if self.phase == ConnPhase::Live && !self.hostile && !awaits_list {
            self.advance(context.model, context.applied.1);
            if let Some((zxid, event)) = self.expected.front() {
                let cause = context.model.step(*zxid).map(|step| (&step.header, &step.txn, &step.triggers));
                return Err(violation!(
                    [10],
                    "the watch event {event:?} of {zxid:#x} was not sent to {:?}; its cause is {cause:?}",
                    self.ids
                ));
            }
        }
        Ok(())
    }

    fn on_frame(&mut self, payload: &[u8], context: &mut ServerContext<'_>) -> Result<(), Failure> {
        match std::mem::replace(&mut self.phase, ConnPhase::Live) {
            ConnPhase::Handshake(hello) => self.on_connect_response(payload, &hello, context),
            ConnPhase::Closed => Err("output after the connection's final reply".into()),
            ConnPhase::Live => {
                let reply = Reply::decode(payload).map_err(|error| error.to_string())?;
                if reply.xid == -1 { self.on_event(&reply, context) } else { self.on_reply(reply, context) }
            }
        }
    }

    /// Checks the reply to the handshake. Session 0 means "expired", which must not be said of a live session.
    fn on_connect_response(
        &mut self,
        payload: &[u8],
        hello: &ConnectRequest,
        context: &mut ServerContext<'_>,
    ) -> Result<(), Failure> {
        let welcome = ConnectResponse::decode(payload, hello.old).map_err(|error| error.to_string())?;
        let is_password_right = hello.password == self.given_password.unwrap_or_else(|| password(hello.session));
        if welcome.session == 0 {
            if welcome.timeout_ms != 0 || welcome.password != [0; 16] || hello.session == 0 {
                return Err(format!("refused {hello:?} with {welcome:?}").into());
            }
            // The refusal is wrong only if the session existed both when the client connected and now. A session that
            // was still local at first was unknown to the other members, so they were right to refuse it.
            let lives_at = |zxid| context.model.session_at(hello.session, zxid).is_some();
            if is_password_right && lives_at(self.committed_at_connect) && lives_at(context.durable) {
                return Err(violation!([50], "session {:#x} exists, but is reported as expired", hello.session));
            }
            self.phase = ConnPhase::Closed;
            return Ok(());
        }
        let clamped = hello.timeout_ms.clamp(context.min_timeout_ms, context.max_timeout_ms);
        if welcome.timeout_ms != clamped
            || self.given_password.is_none() && welcome.password != password(welcome.session)
        {
            return Err(format!("{hello:?} was granted {welcome:?}").into());
        }
        if hello.session != 0 && (welcome.session != hello.session || !is_password_right) {
            return Err(violation!([18], "{hello:?} was granted {welcome:?}"));
        }
        // The session must have existed when the handshake was granted, but the reply has no zxid, so check a range. If
        // a disk hangs for a whole timeout, one batch may contain both the grant and the session's expiry.
        let (before, after) = (context.applied.0, context.granted_through);
        // A local session whose createSession is proposed but not committed.
        let is_upgrading =
            context.upgrading.contains(&welcome.session) && !context.model.session_ever_existed(welcome.session);
        let is_global = context.model.session_lives_within(welcome.session, before, after);
        if !(is_global || is_upgrading || context.is_local(welcome.session)) {
            return Err(violation!([18, 33], "session {:#x} was granted but does not exist", welcome.session));
        }
        if hello.last_zxid_seen > context.applied.1 {
            return Err(violation!(
                [4],
                "a client that saw {:#x} was accepted at {:#x}",
                hello.last_zxid_seen,
                context.applied.1
            ));
        }
        self.session = welcome.session;
        self.timeout_ms = welcome.timeout_ms;
        // Start from the zxid before the call. The handshake may be granted in the middle of a batch, and pipelined
        // requests may then set watches that the rest of the batch triggers.
        self.watches_zxid = context.applied.0;
        Ok(())
    }

    /// Checks a watch event. Zxid -1 marks an event from setWatches, which is compared when that request's reply
    /// arrives.
    fn on_event(&mut self, reply: &Reply<'_>, context: &mut ServerContext<'_>) -> Result<(), Failure> {
        let event = reply.event().map_err(|error| error.to_string())?;
        self.events += 1;
        let rules = if reply.zxid == -1 { self.rules.current() } else { self.rules.at(reply.zxid) };
        if !rules.grants(&self.ids, Perms::READ, &event.path) {
            return Err(violation!([77], "{event:?} of {:#x} reached {:?} under {rules:?}", reply.zxid, self.ids));
        }
        if reply.zxid == -1 {
            self.set_watches_events.push(event);
            return Ok(());
        }
        self.see_zxid(reply.zxid, context)?;
        self.advance(context.model, reply.zxid);
        match self.expected.pop_front() {
            Some((zxid, expected)) if zxid == reply.zxid && expected == event => Ok(()),
            expected => Err(violation!(
                [10],
                "the watch event {event:?} of {:#x} came where {expected:?} was expected",
                reply.zxid
            )),
        }
    }

    /// Checks that zxids never go back, and that the disk has all of them.
    fn see_zxid(&mut self, zxid: i64, context: &mut ServerContext<'_>) -> Result<(), Failure> {
        if zxid < self.last_zxid {
            return Err(violation!([4], "zxid {zxid:#x} after {:#x}", self.last_zxid));
        }
        if zxid > context.durable {
            return Err(violation!([33], "{zxid:#x} was shown, but only {:#x} is on disk", context.durable));
        }
        if zxid > context.applied.1 {
            return Err(format!("{zxid:#x} was shown by a shard that has applied {:#x}", context.applied.1).into());
        }
        self.last_zxid = zxid;
        *context.newest_seen_zxid = zxid.max(*context.newest_seen_zxid);
        *context.newest_seen_here_zxid = zxid.max(*context.newest_seen_here_zxid);
        Ok(())
    }

    /// Triggers the watches for all committed changes up to `zxid`.
    fn advance(&mut self, model: &Model, zxid: i64) {
        while let Some(step) = model.step_after(self.watches_zxid).filter(|step| step.header.zxid.0 <= zxid) {
            self.watches_zxid = step.header.zxid.0;
            for trigger in &step.triggers {
                let events = self.watches.fire(trigger, &self.ids, self.rules.at(self.watches_zxid));
                self.expected.extend(events.into_iter().map(|event| (self.watches_zxid, event)));
            }
        }
    }

    fn on_reply(&mut self, mut reply: Reply<'_>, context: &mut ServerContext<'_>) -> Result<(), Failure> {
        self.replies += 1;
        let Some(pending) = self.pending.pop_front() else {
            return Err(format!("a reply without a request: xid {}", reply.xid).into());
        };
        if self.last_answered_sent_us > 0 && pending.sent_us > self.last_answered_sent_us + ACTIVITY_REPORT_US {
            self.silence = (self.last_answered_sent_us, pending.sent_us);
        }
        self.last_answered_sent_us = pending.sent_us;
        let wanted_xid = if pending.op == Op::Ping { -2 } else { pending.xid };
        if reply.xid != wanted_xid {
            return Err(violation!([5], "the reply to xid {} came where {pending:?} was expected", reply.xid));
        }
        self.check_reply(&pending, &mut reply, context)
            .map_err(|why| why.context(format!("{pending:?} answered by {reply:?}")))
    }

    /// Checks the reply's zxid, that all earlier events have been sent, and then its content. The valid modes of
    /// addWatch are 0 and 1, and the valid watcher types are 1 to 5.
    fn check_reply(
        &mut self,
        pending: &PendingRequest,
        reply: &mut Reply<'_>,
        context: &mut ServerContext<'_>,
    ) -> Result<(), Failure> {
        match &pending.op {
            Op::Auth { scheme, credential } => return self.on_auth(scheme, credential, reply, context),
            Op::Unknown { .. } => {
                self.phase = ConnPhase::Closed;
                let is_expected = reply.zxid == -1 && reply.error == UNIMPLEMENTED && reply.body.is_empty();
                return if is_expected { Ok(()) } else { Err("expected zxid -1 and -6".into()) };
            }
            _ => {}
        }
        self.see_zxid(reply.zxid, context)?;
        let zxid = reply.zxid;
        if zxid < pending.seen_here_zxid {
            return Err(violation!([61], "this server had shown {:#x} before the request", pending.seen_here_zxid));
        }
        self.advance(context.model, zxid);
        if let Some((at, event)) = self.expected.front() {
            return Err(violation!([9], "the watch event {event:?} of {at:#x} was not sent before the reply"));
        }
        if let Op::SetWatches { relative, lists, .. } = &pending.op {
            let expected = self.watches.set(lists, *relative, context.model, zxid, &self.ids, self.rules.current());
            let actual = std::mem::take(&mut self.set_watches_events);
            if expected != actual || reply.error != 0 {
                return Err(violation!([10], "got {actual:?}, expected {expected:?} at {zxid:#x}"));
            }
        } else if !self.set_watches_events.is_empty() {
            return Err(format!("events without a setWatches precede the reply: {:?}", self.set_watches_events).into());
        }
        match &pending.op {
            op if op.is_write() => self.on_written(pending, reply, context),
            Op::Broken { .. } => expect_error(reply, MARSHALLING_ERROR),
            Op::AddWatch { path, mode } => {
                if !matches!(mode, 0 | 1) {
                    return expect_error(reply, MARSHALLING_ERROR);
                }
                if !valid(path) {
                    return expect_error(reply, BAD_ARGUMENTS);
                }
                self.watches.add(path, if *mode == 1 { Mode::Recursive } else { Mode::Persistent });
                expect_error(reply, 0)
            }
            Op::CheckWatches { kind, .. } | Op::RemoveWatches { kind, .. } if !(1..=5).contains(kind) => {
                expect_error(reply, MARSHALLING_ERROR)
            }
            Op::CheckWatches { path, kind } => {
                expect_error(reply, if self.watches.any_of_kind(path, *kind) { 0 } else { NO_WATCHER })
            }
            Op::RemoveWatches { path, kind } => {
                expect_error(reply, if self.watches.remove(path, *kind) { 0 } else { NO_WATCHER })
            }
            Op::SetWatches { .. } | Op::Ping => expect_error(reply, 0),
            Op::Sync { path } => {
                if zxid < pending.seen_anywhere_zxid {
                    return Err(violation!([8], "sync ended at {zxid:#x}, before {:#x}", pending.seen_anywhere_zxid));
                }
                expect_error(reply, 0)?;
                let echo = reply.body.string().map_err(|error| error.to_string())?;
                if echo == path.as_str() { Ok(()) } else { Err("the reply to sync has a different path".into()) }
            }
            _ => self.check_read(pending, reply, context),
        }
    }

    fn check_read(
        &mut self,
        pending: &PendingRequest,
        reply: &mut Reply<'_>,
        context: &mut ServerContext<'_>,
    ) -> Result<(), Failure> {
        let (op, zxid) = (&pending.op, reply.zxid);
        // A read must not be older than the shard's state when the reply began. A listing is exempt, because it can
        // take several turns and shows the state at its start. `check_reply` has already limited its age.
        if zxid < self.frame_start_zxid && !is_list(op) {
            return Err(violation!([2], "read at {zxid:#x} by a shard at {:#x}", context.applied.0));
        }
        // whoAmI does not read the tree, so its zxid may be old.
        if self.is_linearizable && zxid < pending.seen_anywhere_zxid && *op != Op::WhoAmI {
            return Err(violation!([58], "a linearizable read is older than {:#x}", pending.seen_anywhere_zxid));
        }
        self.linearizable_reads += u64::from(self.is_linearizable && *op != Op::WhoAmI);
        if *op != Op::WhoAmI {
            context.own_writes.on_read(self.session, pending.xid, zxid)?;
        }
        let viewer =
            reads::Viewer { model: context.model, zxid, ids: &self.ids, session: self.session, rules: &pending.rules };
        reads::check(&viewer, op, reply)?;
        // Record the watch that the read may have set.
        reads::arm(&mut self.watches, op, reply.error);
        Ok(())
    }

    /// Checks the reply to a write against its transaction. Only two writes have none: the close of a local session,
    /// and a write that the access rules refuse.
    fn on_written(
        &mut self,
        pending: &PendingRequest,
        reply: &mut Reply<'_>,
        context: &mut ServerContext<'_>,
    ) -> Result<(), Failure> {
        let Some(&write_zxid) = context.write_zxids.get(&(self.session, pending.xid)) else {
            if pending.op == Op::CloseSession && context.is_local(self.session) {
                self.phase = ConnPhase::Closed;
                return expect_error(reply, 0);
            }
            context.refused.insert((self.session, pending.xid));
            let zxids = (pending.seen_here_zxid, reply.zxid);
            let write = RefusedWrite { op: &pending.op, ids: &self.ids, model: context.model, zxids };
            return write.check(&pending.rules, reply);
        };
        if write_zxid > reply.zxid {
            return Err(violation!([33], "the reply is older than its transaction {write_zxid:#x}"));
        }
        if write_zxid <= pending.seen_anywhere_zxid {
            return Err(violation!(
                [1],
                "its transaction {write_zxid:#x} is not after {:#x}, shown before",
                pending.seen_anywhere_zxid
            ));
        }
        let step = context.model.step(write_zxid).ok_or("the write's transaction is not in the model")?;
        if let Txn::CloseSession { .. } = step.txn {
            self.phase = ConnPhase::Closed;
        }
        reads::check_written(context.model, step, &pending.op, reply)
    }

    /// Checks the reply to an auth. An unknown scheme gets AuthFailed (-115), and ends the connection.
    fn on_auth(
        &mut self,
        scheme: &str,
        credential: &[u8],
        reply: &Reply<'_>,
        context: &ServerContext<'_>,
    ) -> Result<(), Failure> {
        if reply.zxid != 0 || !reply.body.is_empty() {
            return Err("expected zxid 0 and no body".into());
        }
        // A login changes which watch events the client may get. So first compute the events of earlier changes, with
        // the old identities. The reply to an auth has no zxid. The login takes effect at the shard's zxid before this
        // call, or at the connection's last zxid if that is later.
        self.advance(context.model, context.applied.0.max(self.last_zxid));
        let known = KNOWN_DIGESTS.iter().find(|(bytes, _)| bytes.as_bytes() == credential);
        match (scheme, known) {
            ("digest", Some((_, id))) => {
                let id = Id::new("digest", id);
                if !self.ids.contains(&id) {
                    self.ids.push(id);
                }
                expect_error(reply, 0)
            }
            ("ip", _) => expect_error(reply, 0),
            ("linearizable", _) => {
                self.is_linearizable = true;
                expect_error(reply, 0)
            }
            _ => {
                self.phase = ConnPhase::Closed;
                expect_error(reply, -115)
            }
        }
    }
}

/// The credentials that the workload uses, with their ids from the documented examples of the protocol (parity A-26).
pub(crate) const KNOWN_DIGESTS: [(&str, &str); 2] =
    [("user:pass", "user:smGaoVKd/cQkjm7b88GyorAUz20="), ("a:b:c", "a:cLzgnoJ6mP5qz3w+mwvPE2vDgu0=")];

pub(crate) fn expect_error(reply: &Reply<'_>, code: i32) -> Result<(), Failure> {
    if reply.error == code { Ok(()) } else { Err(format!("expected error {code}").into()) }
}
