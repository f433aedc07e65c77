//! Creates, reconnects, expires and closes global sessions (parity section 5).

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};

use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_state::mail::{Answer, AnswerKind, Body, Changes, Connect, Entry};
use ringkeeper_state::session::{Ended, Owner, SessionIds, SessionTable};
use ringkeeper_state::tree::EphemeralWalk;
use ringkeeper_wire::base::{AuthIds, ErrorCode, Instant, Now, Origin, SessionId, ShardId, SplitMix64, Xid, Zxid};
use ringkeeper_wire::codec::txn::Txn;
use ringkeeper_wire::marks::mark;

use super::eviction::{EvictedFor, Eviction};
use super::expiry_clock::ExpiryClock;
use super::{Admitted, Core, TICK_MS};
use crate::replica::recovery::State;
use crate::replica::{Effects, Settings};

/// The cxid of the transactions that record a reconnection, a raised timeout or an eviction. See [`Core::log_move`].
pub(crate) const MOVE_XID: Xid = Xid::NOTIFICATION;

impl Core {
    /// A handshake with a standalone server. The shard has checked the password of a session that claims to exist.
    pub(crate) fn on_connect(&mut self, connect: &Connect, now: Now, out: &mut Effects) {
        if self.storage.failed {
            return;
        }
        self.telemetry.on_request();
        if self.restore.is_under_way() || self.sessions.is_evicted(connect.session) {
            return self.answer_now(connect.origin, AnswerKind::Hangup, out);
        }
        if connect.last_zxid_seen > self.zxids.committed {
            // The client has seen a later state than this server has. Proposals do not count, as they may be lost.
            return self.answer_now(connect.origin, AnswerKind::Behind, out);
        }
        self.connect(connect, now);
    }

    /// Opens a session, or renews the one that the client claims.
    pub(crate) fn connect(&mut self, connect: &Connect, now: Now) {
        let Connect { origin, session, timeout_ms, .. } = *connect;
        if session == SessionId::NONE {
            return self.open_session(origin, timeout_ms, now);
        }
        if !self.touch_session(session, timeout_ms) {
            // The session has ended. The client is told that it has expired.
            return self.answer_after_commit(origin, AnswerKind::Refused);
        }
        self.log_raised_timeout(session, timeout_ms, now);
        self.grant(connect);
    }

    /// Rule T1: logs the timeout of a reconnection if it is longer than the stored one. ZooKeeper has no transaction
    /// type for that, but every server replaces the stored timeout when it applies another createSession.
    pub(crate) fn log_raised_timeout(&mut self, session: SessionId, timeout_ms: i32, now: Now) {
        if self.sessions.table.timeout_ms(session).is_some_and(|stored_ms| stored_ms < timeout_ms)
            && mark("a raised timeout is logged")
        {
            self.raise_timeout(self.zxids.proposed.next(), session, timeout_ms);
            self.sessions.last_raise = self.zxids.proposed.next();
            let (zxid, changes) = self.propose(session, MOVE_XID, &Admitted::create_session(timeout_ms), now);
            self.release_queue.push(Entry { zxid, changes, answer: None });
        }
    }

    /// For each session that an uncommitted proposal changes, the timeout from before those proposals.
    pub(crate) fn committed_timeouts_ms(&self) -> BTreeMap<SessionId, i32> {
        let uncommitted = self.sessions.uncommitted.iter().filter(|(zxid, ..)| *zxid > self.zxids.committed);
        // Newest first, so that a session's oldest entry stays in the map.
        let mut timeouts_ms = BTreeMap::new();
        timeouts_ms.extend(uncommitted.rev().filter_map(|(_, session, previous_ms)| Some((*session, (*previous_ms)?))));
        timeouts_ms
    }

    /// Gives a live session to this connection, and answers the handshake.
    pub(crate) fn grant(&mut self, connect: &Connect) {
        let Connect { origin, session, timeout_ms, .. } = *connect;
        self.transfer_session(session, Owner::Conn(origin));
        self.answer_after_commit(origin, AnswerKind::Granted { session, timeout_ms });
    }

    /// Closes the connection of a request because too much waits for the disk: a disk that hangs must not fill the
    /// memory. The client may come back later.
    pub(crate) fn disconnect_for_disk_backlog(&mut self, origin: Origin, now: Now, out: &mut Effects) {
        if let Some(left_out) = self.telemetry.log_throttle.allow(now.mono) {
            tracing::warn!(
                code = "RK4005",
                left_out,
                "a client was disconnected because journal writes lag; check the disk"
            );
        }
        self.answer_now(origin, AnswerKind::Hangup, out);
    }

    /// Saves the session's state before transaction `zxid` changes it, so that a truncation can restore it.
    pub(super) fn save_session_for_undo(&mut self, zxid: Zxid, session: SessionId) {
        // Only a member of an ensemble keeps proposals, and only its log can be truncated.
        if self.proposals.are_replicated {
            self.sessions.uncommitted.push_back((zxid, session, self.sessions.table.timeout_ms(session)));
        }
    }

    fn open_session(&mut self, origin: Origin, timeout_ms: i32, now: Now) {
        let session = self.sessions.new_id();
        self.add_session(session, timeout_ms);
        self.sessions.table.set_owner(session, Some(Owner::Conn(origin)));
        let (zxid, changes) = self.propose(session, Xid::default(), &Admitted::create_session(timeout_ms), now);
        let answer = Some(Answer { to: origin, kind: AnswerKind::Granted { session, timeout_ms } });
        self.release_queue.push(Entry { zxid, changes, answer });
    }

    /// Moves the session to `owner`, and closes its previous connection on this server (parity SE-23).
    pub(crate) fn transfer_session(&mut self, session: SessionId, owner: Owner) {
        if let Some(Owner::Conn(old_connection)) = self.sessions.table.owner(session)
            && owner != Owner::Conn(old_connection)
        {
            self.answer_after_commit(old_connection, AnswerKind::Hangup);
        }
        self.sessions.table.set_owner(session, Some(owner));
    }

    /// Logs that a session has moved to a new connection.
    ///
    /// A member may keep its clients connected through an election, and needs this record to close the session's old
    /// connection. ZooKeeper has no transaction type for a move. So the record is a failed request (SessionMoved) with
    /// an xid that no client uses, which has no effect on other servers.
    pub(crate) fn log_move(&mut self, session: SessionId, now: Now) {
        let header = self.next_header(session, MOVE_XID, now.wall);
        self.log(&header, &Admitted::error(ErrorCode::SessionMoved), None, now);
        self.release_queue.push(Entry { zxid: header.zxid, changes: Changes::new(), answer: None });
    }

    /// Ends a session at its client's request. The answer leaves once that is durable, and then the connection is
    /// closed.
    pub(crate) fn close_session(&mut self, session: SessionId, xid: Xid, now: Now) {
        self.end_session(session, xid, AnswerKind::Reply { xid, error: None, body: Body::None }, now);
    }

    /// Ends a session and deletes its ephemerals in one transaction. Its connection on this server, if any, gets
    /// `answer`.
    pub(crate) fn end_session(&mut self, session: SessionId, cxid: Xid, answer: AnswerKind, now: Now) {
        let txn = self.list_ephemerals(session).unwrap_or_else(Admitted::close_session);
        let owner = self.remove_session(self.zxids.proposed.next(), session);
        let (zxid, changes) = self.propose(session, cxid, &txn, now);
        self.release_queue.push(Entry { zxid, changes, answer: owner.map(|to| Answer { to, kind: answer }) });
    }

    /// Ends a session at the request of someone other than its local connection, and closes that connection.
    pub(crate) fn end_session_for(&mut self, session: SessionId, cxid: Xid, ids: &AuthIds, now: Now) {
        self.end_session(session, cxid, AnswerKind::Hangup, now);
        // Record `ids` as the author of the closeSession, for `ringkeeper history`.
        self.writers.on_ordered(session, self.zxids.proposed, ids, &self.settings.rules.auth);
    }

    /// A closeSession that lists the session's ephemerals; `None` if that is disabled, or the list is too long.
    fn list_ephemerals(&self, session: SessionId) -> Option<Admitted<'static>> {
        if !self.settings.close_session_lists_ephemerals {
            return None;
        }
        let (mut list, mut bytes) = (Vec::with_capacity(self.tree.ephemeral_count_of(session)), 0);
        EphemeralWalk::new(session).next(&self.tree, usize::MAX, |path| {
            bytes += path.len();
            if bytes <= self.settings.record_bytes_max {
                list.push(Cow::Owned(path.to_owned()));
            }
        });
        if bytes > self.settings.record_bytes_max {
            return None;
        }
        self.admit(Txn::CloseSession { ephemerals: Some(list) })
    }

    /// Ends the sessions whose timeout has passed by `through`, a time of the expiry clock. Every shard must have read
    /// its clients' input up to that time.
    pub(crate) fn expire_sessions(&mut self, through: Instant, now: Now, mut on_expired: impl FnMut(SessionId, Zxid)) {
        if self.storage.failed {
            return;
        }
        // Limit the work per tick: thousands of sessions may expire together, each with thousands of znodes.
        let mut znode_budget = self.settings.znodes_at_once;
        while znode_budget > 0
            && let Some(session) = self.sessions.table.next_expired(through)
        {
            znode_budget = znode_budget.saturating_sub(1 + self.tree.ephemeral_count_of(session));
            match self.sessions.evicted.get(&session).map(|eviction| eviction.cause.clone()) {
                Some(EvictedFor::Operator(Some(by))) => self.end_session_for(session, Xid::default(), &by, now),
                Some(_) => self.end_session(session, Xid::default(), AnswerKind::Hangup, now),
                None => {
                    self.telemetry.metrics.count(Counter::StaleSessionsExpired);
                    if let Some(left_out) = self.telemetry.log_throttle.allow(now.mono) {
                        tracing::info!(
                            %session,
                            left_out,
                            "session expired: its client was silent for the session timeout"
                        );
                    }
                    self.end_session(session, Xid::default(), AnswerKind::Hangup, now);
                }
            }
            on_expired(session, self.zxids.proposed);
        }
    }
}

// Changes to the session table. Those of a proposal save what a truncation needs. Timeouts count on the expiry clock.
impl Core {
    /// Call before an event restarts a timeout. After a stall of this server, the last tick is long ago.
    #[inline]
    pub(crate) fn advance_clock(&mut self, now: Instant) {
        self.sessions.clock.advance(now);
    }

    /// Skips a random number of ids, because an earlier process may have issued ids that are not on this disk. With
    /// `scatters`, the ids come from a random range.
    pub(crate) fn begin_session_ids(&mut self, seed: u64, scatters: bool) {
        self.sessions.ids.leave_gap(&mut SplitMix64(seed));
        if scatters {
            self.sessions.ids.scatter();
        }
    }

    pub(crate) fn new_session_id(&mut self) -> SessionId {
        self.sessions.new_id()
    }

    /// Keeps this server from issuing the id again.
    pub(crate) fn note_session_id(&mut self, session: SessionId) {
        self.sessions.ids.note(session);
    }

    /// The same for an id that was just issued, which also shows whether another server uses this server's range.
    pub(crate) fn note_new_session_id(&mut self, session: SessionId) {
        self.sessions.ids.note_new(session);
    }

    /// Adds the session that this server's next proposal creates.
    pub(crate) fn add_session(&mut self, session: SessionId, timeout_ms: i32) {
        self.save_session_for_undo(self.zxids.proposed.next(), session);
        self.sessions.table.open(session, timeout_ms, self.sessions.clock.now());
    }

    /// Adds the session that the leader's proposal `zxid` creates.
    pub(crate) fn add_leaders_session(&mut self, zxid: Zxid, session: SessionId, timeout_ms: i32, now: Now) {
        self.save_session_for_undo(zxid, session);
        self.sessions.table.open(session, timeout_ms, self.sessions.clock.at(now.mono));
    }

    /// Stores the timeout that the proposal `zxid` logs.
    pub(crate) fn raise_timeout(&mut self, zxid: Zxid, session: SessionId, timeout_ms: i32) {
        self.save_session_for_undo(zxid, session);
        self.sessions.table.store_timeout(session, timeout_ms);
    }

    /// Forgets the session that the proposal `zxid` ends. Returns its connection, if that is on this server.
    pub(crate) fn remove_session(&mut self, zxid: Zxid, session: SessionId) -> Option<Origin> {
        self.save_session_for_undo(zxid, session);
        self.sessions.close(session)
    }

    /// As [`SessionTable::touch`], now.
    pub(crate) fn touch_session(&mut self, session: SessionId, timeout_ms: i32) -> bool {
        self.sessions.table.touch(session, self.sessions.clock.now(), timeout_ms)
    }

    /// As [`SessionTable::renew`], now.
    pub(crate) fn renew_session(&mut self, session: SessionId, timeout_ms: i32) -> bool {
        self.sessions.table.renew(session, self.sessions.clock.now(), timeout_ms)
    }

    /// As [`SessionTable::vouch`], now.
    #[inline]
    pub(crate) fn vouch_session(&mut self, session: SessionId, timeout_ms: Option<i32>) {
        self.sessions.table.vouch(session, self.sessions.clock.now(), timeout_ms);
    }

    pub(crate) fn set_owner(&mut self, session: SessionId, owner: Option<Owner>) {
        self.sessions.table.set_owner(session, owner);
    }

    pub(crate) fn forget_eviction(&mut self, session: SessionId) {
        self.sessions.evicted.remove(&session);
    }

    /// Restarts the timeouts of these sessions, each from when its client was last active. Their shard has read all
    /// input that had arrived by `through`.
    pub(crate) fn on_touches(&mut self, shard: ShardId, sessions: &[(SessionId, Instant)], through: Instant) {
        for (session, last_seen) in sessions {
            self.sessions.table.hear(*session, self.sessions.clock.at(*last_seen));
        }
        self.sessions.clock.confirm(shard, through);
    }

    /// Handles a closed connection. Its session has no owner until the client reconnects or the session expires.
    pub(crate) fn on_gone(&mut self, session: SessionId, origin: Origin) {
        if self.sessions.connection_of(session) == Some(origin) {
            self.sessions.table.set_owner(session, None);
        }
    }
}

/// The global sessions, their ids and their expiry.
pub(crate) struct Sessions {
    /// The global sessions as of the last proposal, committed or not.
    pub table: SessionTable,
    /// The recently ended sessions. `None` if local sessions are disabled.
    pub ended: Option<Ended>,
    /// The sessions that get no new connection, so that they expire. Each of them is in `table`.
    pub evicted: BTreeMap<SessionId, Eviction>,
    /// The last proposal with which this server has raised a timeout.
    pub last_raise: Zxid,
    /// The undo log for truncation, in zxid order. Has each proposal that opens or ends a session or raises its timeout,
    /// with the session's previous timeout (`None` if it did not exist). Always empty on a standalone server.
    pub uncommitted: VecDeque<(Zxid, SessionId, Option<i32>)>,
    /// The generator of session ids. It is kept when the data is replaced, so that no id is reused.
    pub ids: SessionIds,
    /// The clock for the deadlines in `table`. It skips pauses of this server.
    pub clock: ExpiryClock,
}

/// Every session that was alive gets its whole timeout from now (parity SE-15).
fn session_table_of(state: &State, tick_ms: u64, clock: &ExpiryClock) -> SessionTable {
    let mut table = SessionTable::new(tick_ms);
    for (session, timeout_ms) in &state.sessions {
        table.open(*session, *timeout_ms, clock.now());
    }
    table
}

impl Sessions {
    pub(crate) fn new(state: &State, settings: &Settings, now: Now) -> Sessions {
        let clock = ExpiryClock::new(2 * TICK_MS, settings.shard_count, now.mono);
        let ids = SessionIds::new(now.wall.0, settings.server_id, &state.highest_ids);
        Sessions {
            table: session_table_of(state, settings.tick_ms, &clock),
            ended: None,
            evicted: BTreeMap::new(),
            last_raise: Zxid::ZERO,
            uncommitted: VecDeque::new(),
            ids,
            clock,
        }
    }

    /// Replaces the sessions with those of `state`.
    pub(crate) fn adopt(&mut self, state: &State, tick_ms: u64) {
        self.table = session_table_of(state, tick_ms, &self.clock);
        self.uncommitted.clear();
        self.evicted.clear();
        // Keep the generator: clients may still hold ids that were issued before the data was replaced.
        self.ids.note_all(&state.highest_ids);
    }

    /// Forgets a session whose closeSession is being logged. Returns its connection, if that is on this server.
    pub(crate) fn close(&mut self, session: SessionId) -> Option<Origin> {
        self.evicted.remove(&session);
        if let Some(ended) = &mut self.ended {
            ended.note(session);
        }
        self.table.close(session).and_then(Owner::conn)
    }

    #[inline]
    pub(crate) fn is_evicted(&self, session: SessionId) -> bool {
        self.evicted.contains_key(&session) && mark("an evicted client stays out")
    }

    /// An id that no live session has, whichever server issued it.
    pub(crate) fn new_id(&mut self) -> SessionId {
        loop {
            let session = self.ids.next();
            if !self.table.contains(session) {
                return session;
            }
        }
    }

    /// The connection of this server that a session's client is on.
    #[inline]
    pub(crate) fn connection_of(&self, session: SessionId) -> Option<Origin> {
        self.table.owner(session).and_then(Owner::conn)
    }
}
