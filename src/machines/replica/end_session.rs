//! Ends a client's session at the operator's request. All members see a closeSession with cxid 0, as for an expiry.
//! `core/eviction.rs` decides when that transaction is proposed.

use bytes::Bytes;
use ringkeeper_state::mail::Service;
use ringkeeper_state::tree::acl::SUPER;
use ringkeeper_wire::base::{AuthIds, Now, SessionId, Xid, Zxid};
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::peer::Forwarded;

use super::core::{Core, EndAt};
use super::member::Turn;
use super::{Effects, Replica};

/// The time that a wait allows for the last commit, and for an election.
const COMMIT_MS_MAX: u64 = 8_000;

/// The body of a forwarded request for [`EndAt::Once`]. An empty body means [`EndAt::Expiry`].
const AT_ONCE: &[u8] = &[1];

/// The outcome of a request to end a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The leader has the request, or it has been forwarded. A change of leader may lose it, so repeat it until
    /// [`Replica::has_session_ended`].
    Begun { ephemerals: usize },
    /// It was a local session of this member, and has ended.
    Local,
    /// The id belongs neither to a global session nor to a local session of this member.
    Unknown,
    /// There is no leader, or an epoch change or a restore is under way.
    NotNow,
    /// The leader runs Apache, and would end the session at once. Nothing was forwarded.
    LeaderCannotWait,
}

/// What the end of one session, or of all sessions, has to wait for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HolderWait {
    /// How many of the sessions own ephemeral znodes.
    pub holders: usize,
    pub ephemerals: usize,
    /// The longest timeout of those sessions. The wait normally takes about this long.
    pub timeout_ms: u64,
    /// After this time, the wait has failed.
    pub ms_max: u64,
}

/// The request with which a learner passes the operator's wish on to the leader.
pub(super) fn operators_request(session: SessionId, end_at: EndAt) -> Forwarded {
    let body = if end_at == EndAt::Once { Bytes::from_static(AT_ONCE) } else { Bytes::new() };
    Forwarded { session, cxid: Xid::default(), op: OpCode::CloseSession.code(), body }
}

/// `Some` if this forwarded request is an [`operators_request`].
#[inline]
pub(super) fn asked_by_operator(request: &Forwarded, ids: &AuthIds) -> Option<EndAt> {
    let is_operators = request.op == OpCode::CloseSession.code()
        && request.cxid == Xid::default()
        && ids.iter().any(|id| id.scheme == SUPER);
    is_operators.then(|| EndAt::now_if(request.body == AT_ONCE))
}

impl Replica {
    /// Starts to end `session`. `by` holds the identities of the super user who asks.
    pub fn end_session(
        &mut self,
        session: SessionId,
        by: &AuthIds,
        end_at: EndAt,
        now: Now,
        out: &mut Effects,
    ) -> Ending {
        let core = &mut self.core;
        match &mut self.member {
            _ if core.has_disk_failed() || core.restore_stage().is_under_way() => Ending::NotNow,
            Some(member) => member.on_end_session(session, by, end_at, &mut Turn { core, now, out }),
            // A standalone server has no `member`, and handles the request itself.
            None if core.service() == Service::Nobody => Ending::NotNow,
            None => {
                let ending = core.ending_of(session);
                if ending != Ending::Unknown {
                    core.end_for_operator(session, by, end_at, now);
                }
                ending
            }
        }
    }

    /// What `end-session` waits for, or, without a `session`, what a restore waits for.
    pub fn holder_wait(&self, session: Option<SessionId>, end_at: EndAt) -> HolderWait {
        let (core, mut wait) = (&self.core, HolderWait { ms_max: COMMIT_MS_MAX, ..HolderWait::default() });
        let holders = match (end_at, session) {
            (EndAt::Once, _) => Vec::new(),
            (EndAt::Expiry, None) => core.holders().collect(),
            (EndAt::Expiry, Some(_)) => Vec::from_iter(session.filter(|it| core.tree().ephemeral_count_of(*it) > 0)),
        };
        for holder in holders {
            let table = core.session_table();
            let timeout_ms = table.timeout_ms(holder).max(table.longest_timeout_ms(holder)).unwrap_or(0);
            wait.holders += 1;
            wait.ephemerals += core.tree().ephemeral_count_of(holder);
            wait.timeout_ms = wait.timeout_ms.max(timeout_ms.max(0) as u64);
        }
        if wait.holders > 0 {
            // The bounds of expiry in `zab/sessions.md`: promise 5, observer masters, and members without leases.
            let tick_ms = core.settings().tick_ms;
            let sync_ms = self.member.as_ref().map(|member| member.ensemble.settings.sync_ms());
            let expiry_ms =
                sync_ms.map_or(wait.timeout_ms, |sync_ms| wait.timeout_ms * 21 / 10 + 3_000 + 3 * (sync_ms + tick_ms));
            wait.ms_max += expiry_ms + 2 * tick_ms;
        }
        wait
    }

    /// Whether the session exists, counting uncommitted proposals. `None`: this server has no leader.
    pub fn has_session(&self, session: SessionId) -> Option<bool> {
        self.is_serving().then(|| self.core.has_session(session))
    }

    /// Whether the session's end is committed. Poll this with the same `gone_by`, which starts as `None`.
    ///
    /// A session leaves the table when its closeSession is proposed, which is before the commit. The first call that
    /// finds the session missing stores the last proposed zxid in `gone_by`. The closeSession is at or before that
    /// zxid, so it is committed once that zxid is. `gone_by` is reset if the leader is lost or the session reappears,
    /// because a new leader may truncate the closeSession.
    pub fn has_session_ended(&self, session: SessionId, gone_by: &mut Option<Zxid>) -> bool {
        *gone_by = (self.has_session(session) == Some(false)).then(|| gone_by.unwrap_or(self.core.proposed()));
        gone_by.is_some_and(|zxid| zxid <= self.core.committed())
    }
}

impl Core {
    /// The outcome that ending this global session would have. Changes nothing.
    pub(super) fn ending_of(&self, session: SessionId) -> Ending {
        match self.session_table().contains(session) {
            true => Ending::Begun { ephemerals: self.tree().ephemeral_count_of(session) },
            false => Ending::Unknown,
        }
    }
}
