//! Connections whose clients may have gone on elsewhere (`zab/sessions.md`, rule O2).
//!
//! Within an epoch the leader refuses their requests. The next leader cannot, so each move of a session is a
//! transaction, and a member disconnects the sessions whose move it has logged.

use std::collections::BTreeMap;

use ringkeeper_state::mail::AnswerKind;
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Origin, SessionId};
use ringkeeper_wire::marks::mark;

use crate::replica::core::Core;
use crate::replica::member::events::Context;

#[derive(Default)]
pub struct Moves {
    /// The sessions whose connection here may not be their newest.
    doubts: BTreeMap<SessionId, Doubt>,
    /// A planned epoch follows one whose leader logged no moves. So every connection here will be in doubt.
    pub were_missed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// A move may have been missed.
    Unknown,
    /// The connection must not go on in any epoch, not even in a planned one.
    Moved,
}

impl Moves {
    /// The leader has logged that the session has a new connection. Returns the old one, if this member has it.
    pub fn on_moved(&mut self, session: SessionId, core: &mut Core) -> Option<Origin> {
        match core.sessions.table.owner(session) {
            Some(Owner::Conn(origin)) => {
                self.doubts.insert(session, Doubt::Moved);
                return Some(origin);
            }
            Some(Owner::Member(_)) => core.sessions.table.set_owner(session, None),
            _ => {}
        }
        None
    }

    /// Rule O8: a write gets a hang-up for an answer, and may never be ordered. The hang-up waits for a commit, and
    /// the connection's later writes must not be resubmitted meanwhile.
    pub fn on_write_unanswered(&mut self, session: SessionId, connection: Origin, core: &Core) {
        if core.sessions.client_of(session) == Some(connection) && mark("no write is resubmitted behind a refusal") {
            self.doubts.insert(session, Doubt::Moved);
        }
    }

    /// A connection of this member has got the session. `is_newest`: the session's last move is known to be its own.
    pub fn on_granted(&mut self, session: SessionId, is_newest: bool) {
        match is_newest {
            true => self.forget(session),
            false => _ = self.doubts.insert(session, Doubt::Unknown),
        }
    }

    pub fn doubts(&self, session: SessionId) -> bool {
        self.doubts.contains_key(&session)
    }

    /// The session has ended, or this member is certain to have its newest connection.
    pub fn forget(&mut self, session: SessionId) {
        self.doubts.remove(&session);
    }

    /// All clients are disconnected. This member is not remembered as the home of a session in doubt.
    pub fn abandon(&mut self, core: &mut Core) {
        for session in std::mem::take(self).doubts.into_keys() {
            if core.sessions.client_of(session).is_some() {
                core.sessions.table.set_owner(session, None);
            }
        }
    }

    /// A new epoch has begun. Disconnects the sessions with at least this doubt.
    pub fn disconnect_with_doubt_at_least(&mut self, least: Doubt, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        let is_over =
            |session: &SessionId, doubt: &mut Doubt| *doubt >= least || core.sessions.client_of(*session).is_none();
        for (session, _) in self.doubts.extract_if(.., is_over).collect::<Vec<_>>() {
            if let Some(origin) = core.sessions.client_of(session) {
                core.sessions.table.set_owner(session, None);
                core.answer_now(origin, AnswerKind::Hangup, cx.out);
            }
        }
        if std::mem::take(&mut self.were_missed) {
            let here = core.sessions.table.iter().filter(|(session, _)| core.sessions.client_of(*session).is_some());
            self.doubts.extend(here.map(|(session, _)| (session, Doubt::Unknown)));
        }
    }
}
