//! Tracks the connections whose clients may have moved to another member.
//!
//! Within an epoch, the leader refuses requests from the old connection. The next leader does not know which connection
//! is the newest. So the leader logs each move as a transaction, and a member that logs a move closes its old
//! connection of that session (`zab/sessions.md`, rule O2).

use std::collections::BTreeMap;

use ringkeeper_state::mail::AnswerKind;
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Origin, SessionId};
use ringkeeper_wire::marks::mark;

use crate::replica::core::Core;
use crate::replica::member::events::Context;

#[derive(Default)]
pub(crate) struct Moves {
    /// The sessions whose connection here may not be their newest. No such connection survives an election.
    possibly_moved: BTreeMap<SessionId, MoveStatus>,
    /// Set when a leader that does not log moves (an old release) announces a handover or another planned epoch. When
    /// the new epoch starts, all connected sessions are added to `possibly_moved`, and this flag is cleared.
    pub were_missed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MoveStatus {
    /// A move may have been missed. An election closes the connection. A planned epoch change, such as a handover, does
    /// not, because the new leader is told where each session is.
    Unknown,
    /// The session has moved. Any epoch change closes the connection.
    Moved,
}

impl Moves {
    /// The leader has logged that the session has a new connection. Returns the old one, if this member has it.
    pub(crate) fn on_moved(&mut self, session: SessionId, core: &mut Core) -> Option<Origin> {
        match core.session_table().owner(session) {
            Some(Owner::Conn(origin)) => {
                self.possibly_moved.insert(session, MoveStatus::Moved);
                return Some(origin);
            }
            // `Owner::Member` names the client's member before this move, so it is out of date.
            Some(Owner::Member(_)) => core.set_owner(session, None),
            _ => {}
        }
        None
    }

    /// Call when a write will be answered by closing its connection, as when the session has moved. The connection
    /// closes only when the refusal commits. If an election comes first, the connection's later writes must not be
    /// resubmitted (rule O8). Marking the session as moved ensures that.
    pub(crate) fn on_write_unanswered(&mut self, session: SessionId, connection: Origin, core: &Core) {
        if core.sessions().connection_of(session) == Some(connection)
            && mark("no write is resubmitted behind a refusal")
        {
            self.possibly_moved.insert(session, MoveStatus::Moved);
        }
    }

    /// Records that a connection here now owns the session. `is_newest`: the last logged move is known to be this
    /// connection's.
    pub(crate) fn on_granted(&mut self, session: SessionId, is_newest: bool) {
        if is_newest {
            self.forget(session);
        } else {
            self.possibly_moved.insert(session, MoveStatus::Unknown);
        }
    }

    pub(crate) fn may_have_moved(&self, session: SessionId) -> bool {
        self.possibly_moved.contains_key(&session)
    }

    /// The session has ended, or this member is certain to have its newest connection.
    pub(crate) fn forget(&mut self, session: SessionId) {
        self.possibly_moved.remove(&session);
    }

    /// Call when all clients are disconnected. Clears the owner of each session that may have moved, so that this
    /// member no longer claims it.
    pub(crate) fn abandon(&mut self, core: &mut Core) {
        for session in std::mem::take(self).possibly_moved.into_keys() {
            if core.sessions().connection_of(session).is_some() {
                core.set_owner(session, None);
            }
        }
    }

    /// A new epoch has begun. Disconnects the sessions whose [`MoveStatus`] does not let them continue in it.
    pub(super) fn disconnect_possibly_moved(&mut self, is_epoch_planned: bool, cx: &mut Context<'_>) {
        for (session, status) in std::mem::take(&mut self.possibly_moved) {
            let Some(origin) = cx.core.sessions().connection_of(session) else { continue };
            if is_epoch_planned && status == MoveStatus::Unknown {
                self.possibly_moved.insert(session, status);
            } else {
                cx.core.set_owner(session, None);
                cx.core.answer_now(origin, AnswerKind::Hangup, cx.out);
            }
        }
    }

    /// A new epoch has begun. If the last leader logged no moves, any client here may have moved unnoticed.
    pub(super) fn suspect_all_if_moves_were_missed(&mut self, core: &Core) {
        if self.were_missed {
            self.were_missed = false;
            let connected_here =
                core.session_table().iter().filter(|(session, _)| core.sessions().connection_of(*session).is_some());
            self.possibly_moved.extend(connected_here.map(|(session, _)| (session, MoveStatus::Unknown)));
        }
    }
}
