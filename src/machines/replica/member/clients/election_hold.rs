//! A member that loses its leader or its quorum keeps its clients until it is in an epoch again. Their requests wait.
//!
//! By then it has every transaction of its earlier requests that will ever count. So a forwarded write is
//! either in it, and is answered from there, or it is sent again. Shards go on in the same committed stream, so no watch
//! event is lost, and they serve on their lease as at any time.
//!
//! The danger is a connection that its client has left unnoticed: a request from it must not be ordered behind what the
//! client has done elsewhere since. Within an epoch the leader refuses such a request. The next leader cannot, so each
//! move of a session is a transaction, and a member disconnects the sessions whose move it has logged. That is whole
//! only if the lost leader and all leaders in between have logged moves, which Apache's do not.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ringkeeper_state::mail::{AnswerKind, ToReplica};
use ringkeeper_state::session::Owner;
use ringkeeper_wire::base::{Epoch, Instant, Origin, SessionId, limits};

use crate::replica::core::Core;
use crate::replica::core::cut::Cut;
use crate::replica::member::events::Context;

const RESTART_MS: u64 = 2_000;

pub struct ElectionHold {
    /// How long clients wait at most; with 0 they are disconnected at once.
    pub hold_ms: u64,
    wait: Option<Box<Wait>>,
    /// Sessions of this member's connections whose clients may be elsewhere.
    doubts: BTreeMap<SessionId, Doubt>,
    /// The leader of the epoch that a planned one ends has logged no moves.
    has_missed_moves: bool,
    /// The lineage was cut during the wait, and the shards still have the old tree.
    pub cut: Option<Box<Cut>>,
}

struct Wait {
    began: Instant,
    until: Instant,
    /// The epochs in which clients may go on.
    epochs: RangeInclusive<Epoch>,
    /// Bounded, because shards limit what each connection, and all together, may have under way.
    mail: Vec<ToReplica>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// A move may have been missed.
    Unknown,
    Moved,
}

impl Default for ElectionHold {
    fn default() -> ElectionHold {
        let (hold_ms, doubts) = (limits::ELECTION_HOLD_MS, BTreeMap::new());
        ElectionHold { hold_ms, wait: None, doubts, has_missed_moves: false, cut: None }
    }
}

// The wait.
impl ElectionHold {
    pub fn is_on(&self) -> bool {
        self.wait.is_some()
    }

    /// Clients wait for one of `epochs`, and no longer than `latest`.
    pub fn begin(&mut self, epochs: RangeInclusive<Epoch>, latest: Instant, now: Instant) {
        let until = now.plus_ms(self.hold_ms).min(latest);
        self.wait = (until > now).then(|| Box::new(Wait { began: now, until, epochs, mail: Vec::new() }));
    }

    /// # Panics
    /// Unless [`ElectionHold::is_on`]; so does [`ElectionHold::finish`].
    pub fn hold(&mut self, mail: ToReplica) {
        self.wait.as_mut().expect("clients are held").mail.push(mail);
    }

    pub fn is_overdue(&self, now: Instant) -> bool {
        self.wait.as_ref().is_some_and(|wait| now >= wait.until)
    }

    /// Whether the default wait is too long for a quorum whose processes have ended.
    pub fn outlasts_a_restart(&self, now: Instant) -> bool {
        let is_long = self.wait.as_ref().is_some_and(|wait| now.millis_since(wait.began) >= RESTART_MS);
        is_long && self.hold_ms == limits::ELECTION_HOLD_MS
    }

    /// Whether clients wait, and may go on in `epoch`.
    pub fn leads_to(&self, epoch: Epoch) -> bool {
        self.wait.as_ref().is_some_and(|wait| wait.epochs.contains(&epoch))
    }

    /// Clients wait no longer. Returns their mail.
    pub fn finish(&mut self, now: Instant) -> Vec<ToReplica> {
        let wait = self.wait.take().expect("clients are held");
        let waited_ms = now.millis_since(wait.began);
        tracing::info!(waited_ms, held = wait.mail.len(), "clients go on under the new leader");
        wait.mail
    }

    /// The caller disconnects all clients.
    pub fn stop_waiting(&mut self) {
        self.wait = None;
    }

    /// All clients are disconnected. This member is not remembered as the home of a session in doubt.
    pub fn abandon(&mut self, core: &mut Core) {
        (self.wait, self.has_missed_moves) = (None, false);
        for session in std::mem::take(&mut self.doubts).into_keys() {
            if core.sessions.client_of(session).is_some() {
                core.sessions.table.set_owner(session, None);
            }
        }
    }
}

// Moves of sessions.
impl ElectionHold {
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

    /// A connection of this member has got the session. `move_count`: its moves since that was asked for. One is its
    /// own; of several, the last may be another's.
    pub fn on_granted(&mut self, session: SessionId, move_count: u32) {
        match move_count {
            1 => self.forget(session),
            _ => _ = self.doubts.insert(session, Doubt::Unknown),
        }
    }

    pub fn doubts(&self, session: SessionId) -> bool {
        self.doubts.contains_key(&session)
    }

    /// The session has ended, or this member is certain to have its newest connection.
    pub fn forget(&mut self, session: SessionId) {
        self.doubts.remove(&session);
    }

    /// A planned epoch is announced, by a leader that has logged moves or not.
    pub fn on_announced(&mut self, has_logged_moves: bool) {
        self.has_missed_moves |= !has_logged_moves;
    }

    /// A new epoch has begun. Disconnects the sessions with at least this doubt.
    pub fn disconnect_doubtful(&mut self, least: Doubt, cx: &mut Context<'_>) {
        let core = &mut *cx.core;
        let is_over =
            |session: &SessionId, doubt: &mut Doubt| *doubt >= least || core.sessions.client_of(*session).is_none();
        for (session, _) in self.doubts.extract_if(.., is_over).collect::<Vec<_>>() {
            if let Some(origin) = core.sessions.client_of(session) {
                core.sessions.table.set_owner(session, None);
                core.answer_now(origin, AnswerKind::Hangup, cx.out);
            }
        }
        if std::mem::take(&mut self.has_missed_moves) {
            let here = core.sessions.table.iter().filter(|(session, _)| core.sessions.client_of(*session).is_some());
            self.doubts.extend(here.map(|(session, _)| (session, Doubt::Unknown)));
        }
    }
}
