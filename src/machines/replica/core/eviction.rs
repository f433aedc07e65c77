//! Ends sessions for the operator without giving a lock two holders (`zab/sessions.md`, rules X1 to X6).
//!
//! A server cannot know whether a client has seen its connection close. So a session that owns ephemeral znodes is only
//! *evicted*: its connection is closed, and it gets no new one. The session then expires like any other, which happens
//! only when its client must have noticed.

use ringkeeper_state::mail::{AnswerKind, Changes, Entry};
use ringkeeper_wire::base::{AuthIds, ErrorCode, Instant, Now, SessionId, Xid, Zxid};
use ringkeeper_wire::marks::mark;

use super::{Admitted, Core, MOVE_XID};

/// A touch this long after an eviction shows that the client is still connected somewhere.
const REPEAT_AFTER_MS: u64 = 1_000;

/// When the operator's request ends a session that owns ephemeral znodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndAt {
    /// When it has expired, so that its client has given up its locks.
    Expiry,
    /// At once. The operator knows that its client has stopped.
    Once,
}

impl EndAt {
    pub fn now_if(is_now: bool) -> EndAt {
        if is_now { EndAt::Once } else { EndAt::Expiry }
    }
}

pub(crate) struct Eviction {
    /// The last proposal when the session was evicted. A truncation below it undoes the eviction.
    pub zxid: Zxid,
    /// When the session's connection was last ordered to close, in expiry time.
    at: Instant,
    pub cause: EvictedFor,
}

#[derive(Clone)]
pub(crate) enum EvictedFor {
    /// `end-session`, with the operator's identities if this server has got the request.
    Operator(Option<AuthIds>),
    /// A restore on this server. No other member knows of it, and the client may return if the restore fails.
    Restore,
}

impl Core {
    /// Handles the operator's request to end a global session. Returns whether it has proposed anything, in which case
    /// the session's member must stop serving it.
    pub(crate) fn end_for_operator(&mut self, session: SessionId, by: &AuthIds, end_at: EndAt, now: Now) -> bool {
        let may_hold_locks = self.tree.ephemeral_count_of(session) > 0;
        if end_at == EndAt::Once || !may_hold_locks || !mark("end-session waits for the holder") {
            self.end_session_for(session, Xid::default(), by, now);
            return true;
        }
        if let Some(Eviction { cause: EvictedFor::Operator(known), .. }) = self.sessions.evicted.get_mut(&session) {
            known.get_or_insert_with(|| by.clone());
            return false;
        }
        self.evict(session, EvictedFor::Operator(Some(by.clone())), now);
        true
    }

    /// Closes the session's connection on whichever member has it. The session keeps its owner, because expiry must
    /// wait for that member (rule E1).
    pub(super) fn evict(&mut self, session: SessionId, cause: EvictedFor, now: Now) {
        if let Some(connection) = self.sessions.connection_of(session) {
            self.answer_after_commit(connection, AnswerKind::Hangup);
        }
        if self.proposals.are_replicated {
            // A member closes its connection of a session that has moved (rule O2).
            self.log_move(session, now);
            if matches!(cause, EvictedFor::Operator(_)) && mark("an eviction is logged") {
                // Like a move, this is a failed request that has no effect on other servers.
                let header = self.next_header(session, MOVE_XID, now.wall);
                self.log(&header, &Admitted::error(ErrorCode::SessionExpired), None, now);
                self.release_queue.push(Entry { zxid: header.zxid, changes: Changes::new(), answer: None });
            }
        }
        self.note_eviction(session, self.zxids.proposed, cause);
    }

    pub(crate) fn note_eviction(&mut self, session: SessionId, zxid: Zxid, cause: EvictedFor) {
        if self.sessions.table.contains(session) {
            self.sessions.evicted.insert(session, Eviction { zxid, at: self.sessions.clock.now(), cause });
        }
    }

    /// Evicts again the sessions that are still being touched. A member may have missed their eviction, because it was
    /// about to grant their handshake.
    pub(crate) fn repeat_evictions(&mut self, now: Now, mut on_evicted: impl FnMut(SessionId, Zxid)) {
        let sessions = &self.sessions;
        let is_touched = |(session, eviction): &(&SessionId, &Eviction)| {
            sessions.table.last_touch(**session) > Some(eviction.at.plus_ms(REPEAT_AFTER_MS))
        };
        let touched = sessions.evicted.iter().filter(is_touched).take(self.settings.znodes_at_once);
        for (session, cause) in Vec::from_iter(touched.map(|(session, eviction)| (*session, eviction.cause.clone()))) {
            self.evict(session, cause, now);
            on_evicted(session, self.zxids.proposed);
        }
    }

    /// The global sessions that own ephemeral znodes, and so may hold locks.
    pub(crate) fn holders(&self) -> impl Iterator<Item = SessionId> {
        self.tree.sessions_with_ephemerals().filter(|session| self.sessions.table.contains(*session))
    }
}
