//! Session expiry on the leader. A session must not expire while another member may still be serving its client.
//!
//! Learners report their touches to the leader. A session is *overdue* when the leader has seen no touch for a whole
//! session timeout. Three rules of `zab/sessions.md` apply:
//!
//! - E1: a learner that is cut off keeps answering its clients until its lease ends, but cannot report their touches.
//!   So an overdue session of that learner is treated as if it was touched when the lease ended.
//! - E2: a new leader does not know who is still answering clients under the old leader. So it treats sessions as
//!   touched 1 s after it took over, unless it knows which member their client is connected to.
//! - E4: with E2 alone, frequent elections would keep a dead client's session alive forever. So the voters also
//!   remember each session's last touch across elections, in a [`TouchRecord`]. If those records prove that a client
//!   has been silent for long enough, its session expires even though E2 would keep it.
//!
//! In a mixed ensemble the waits are longer, because a member without leases takes longer to stop serving.

use std::collections::BTreeMap;

use ringkeeper_state::session::{Owner, SessionTable};
use ringkeeper_wire::base::{Instant, LinkId, ServerId, SessionId, limits};
use ringkeeper_wire::marks::mark;
use ringkeeper_zab::sessions::{KnownTo, TouchRecord, earliest_expiry};
use ringkeeper_zab::{Leader, Learners};

use crate::replica::EnsembleSettings;
use crate::replica::core::Core;
use crate::replica::member::events::Context;
use crate::replica::member::learner::following::Following;

/// How often an observer master scans all sessions while a disconnected observer may still be serving.
const LOST_OBSERVER_SCAN_MS: u64 = 150;

/// A member without leases serves until it notices that the quorum is lost. That can take two timeouts (*hops*) in a
/// row: first the old leader gives up, and then its follower gives up on that leader.
const UNLEASED_HOPS_MAX: u64 = 2;

/// How long one such hop may take: `syncLimit`, which is checked once in a tick.
fn unleased_hop_ms(settings: &EnsembleSettings) -> u64 {
    settings.sync_ms() + settings.tick_ms
}

/// Expiry state, reset for each term as leader.
#[derive(Default)]
pub(crate) struct Expiry {
    /// The latest time at which a member may have served under an earlier leader. Never decreases within a term.
    earlier_leader_until: Instant,
    lost_observers_scanned_at: Instant,
    /// A session whose client stayed connected through the election has no owner on the new leader. This map records
    /// which member reports its touches, so that rule E1 waits only for that member. An entry can change from `Only` to
    /// `Unknown`, but never back.
    reporters: BTreeMap<SessionId, ReportedBy>,
    /// The link whose bytes are being handled, and so the source of the touches in [`Expiry::on_reported`].
    pub reporter: Option<LinkId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReportedBy {
    /// All reports for the session came from this member.
    Only(ServerId),
    /// Several members have reported the session, or the reporter's link had already ended.
    Unknown,
}

impl Expiry {
    /// Ends the sessions whose clients are sure to have been silent for their timeout.
    pub(crate) fn expire(
        &mut self,
        touches: &mut TouchRecord,
        leader: &mut Leader,
        settings: &EnsembleSettings,
        cx: &mut Context<'_>,
    ) {
        let core = &mut *cx.core;
        self.check_earlier_leader(leader, settings, cx.now.mono);
        let learners = leader.learners();
        // The session table has its own clock, which skips pauses of this process. Its times cannot be compared with
        // `cx.now.mono`, so the code below converts both to "milliseconds ago".
        let now = core.expiry_clock().now();
        // All shards, and the learners that still report, have reported their touches up to this time.
        let reported_through = core.expiry_clock().confirmed().min(now.minus_ms(learners.report_age_ms()));
        // The extra time for which a member without leases may serve before it notices that it is cut off.
        let unleased_ms = if learners.were_mixed() { UNLEASED_HOPS_MAX * unleased_hop_ms(settings) } else { 0 };
        // Called for each session whose timeout has passed.
        let may_be_alive = |sessions: &SessionTable, session| {
            let owner = sessions.owner(session);
            if let Some(Owner::Conn(_)) = owner {
                return false; // Its client is connected here, so no touch is unreported.
            }
            let mut silent_ms = sessions.last_touch(session).map_or(0, |at| now.millis_since(at));
            let mut timeout_ms = sessions.longest_timeout_ms(session).unwrap_or(0);
            let is_on_open_link = matches!(owner, Some(Owner::Learner(link)) if learners.has(link));
            if !is_on_open_link {
                // Rule E2: the client's member is unknown or disconnected, and may have served it under an earlier
                // leader. Count the silence only from when that must have ended. An Apache leader may also
                // have granted a longer timeout than it has logged, so use the longest timeout on record.
                silent_ms = silent_ms.min(cx.now.mono.millis_since(self.earlier_leader_until));
                timeout_ms = timeout_ms.max(touches.longest_timeout_ms(session).unwrap_or(0));
            }
            // `earliest_expiry` adds the timeout to the last time at which the client may have been answered. It takes
            // points in time, so let now be 0. Then 300 ms ago is -300.
            const NOW: i64 = 0;
            let ago = |ms: u64| NOW - ms as i64;
            let served_until = self.ms_since_possible_service(session, owner, learners).map(ago);
            earliest_expiry(ago(silent_ms), KnownTo::Leader { unleased_ms }, served_until, timeout_ms) >= NOW
        };
        // Postpone the expiry of each overdue session that may still be alive.
        core.session_table_mut().postpone_each(reported_through, now, may_be_alive);

        // Rule E4: also expire the sessions that the records from earlier epochs prove to be dead. Those records use
        // the monotonic clock, so convert `reported_through` to it.
        let through_mono = cx.now.mono.minus_ms(now.millis_since(reported_through));
        let served_until = learners.stopped_ms(any_learner).map(|ms| cx.now.mono.minus_ms(ms));
        for session in touches.take_expired(through_mono, served_until) {
            core.session_table_mut().expire_next(session);
        }
        // Leases list the expiring sessions, so that learners stop serving them before the commit.
        core.expire_sessions(reported_through, cx.now, |session, zxid| leader.note_expiry_of(session, zxid));
    }

    /// Rule E1: if the session's member has stopped reporting, returns how many milliseconds ago it must have stopped
    /// serving too. Returns `None` if the member still reports.
    fn ms_since_possible_service(&self, session: SessionId, owner: Option<Owner>, learners: &Learners) -> Option<u64> {
        // `stopped_ms` selects learners by link and server id. `Owner::Member` names a server whose link has ended.
        match (owner, self.reporters.get(&session)) {
            (Some(Owner::Conn(_)), _) => None,
            (Some(Owner::Learner(link)), _) => learners.stopped_ms(|other, _| other == link),
            (Some(Owner::Member(server)), _) => learners.stopped_ms(|_, other| other == server),
            (None, Some(ReportedBy::Only(server))) if mark("a kept session has been claimed") => {
                learners.stopped_ms(|_, other| other == *server)
            }
            // The session's client may have kept its connection to any member through the election.
            (None, _) => learners.stopped_ms(any_learner),
        }
    }

    /// Handles the touches that a learner has reported.
    pub(crate) fn on_reported(&mut self, sessions: Vec<(SessionId, i32)>, leader: &Leader, core: &mut Core) {
        let learner = leader.learners().servers().find(|(link, _)| Some(*link) == self.reporter);
        let reporter = learner.map_or(ReportedBy::Unknown, |(_, server)| ReportedBy::Only(server));
        for (session, timeout_ms) in sessions {
            // `vouch` restarts the timeout, but never moves the deadline earlier.
            core.vouch_session(session, Some(timeout_ms));
            if core.session_table().owner(session).is_none() && core.has_session(session) {
                let reported_by = self.reporters.entry(session).or_insert(reporter);
                if *reported_by != reporter {
                    *reported_by = ReportedBy::Unknown;
                }
            }
        }
    }

    /// Rule E2: keeps moving `earlier_leader_until` to `now` while a member may still serve under an earlier leader.
    fn check_earlier_leader(&mut self, leader: &mut Leader, settings: &EnsembleSettings, now: Instant) {
        let is_absent = |id: &&_| **id != settings.me && !leader.learners().has_live(**id);
        let absent_count = settings.view.members.keys().filter(is_absent).count() as u64;
        // `is_after_mixed` means that an absent member may be serving the old epoch without a lease. Clear it once the
        // absent members have had time to notice: one hop for one member, two hops for more.
        let unleased_ms = absent_count.min(UNLEASED_HOPS_MAX) * unleased_hop_ms(settings);
        let leading_ms = leader.established_ms(now);
        if leading_ms >= unleased_ms {
            leader.set_after_mixed(false);
        }
        // A member with a lease may serve under the earlier leader for the first second of this epoch
        // (`LEASE_FLOOR_MS`).
        if leader.is_after_mixed() || leading_ms <= limits::LEASE_FLOOR_MS {
            self.earlier_leader_until = now;
        }
    }

    /// Applies rule E1 on an observer master. An observer that has lost its link may still be answering clients, and
    /// the leader does not know about that link. So the master keeps reporting that observer's sessions as touched.
    ///
    /// An observer that is silent but still connected needs no such help. The master's lease requests tell the leader
    /// how old that observer's reports are.
    pub(crate) fn touch_sessions_of_lost_observers(&mut self, following: &mut Following, cx: &mut Context<'_>) {
        // A link *lingers* if it has just ended, or if its disconnected observer may still be serving clients.
        let lost_links = following.observers().map(|observers| observers.lingering_links()).unwrap_or_default();
        if lost_links.is_empty() || cx.now.mono.millis_since(self.lost_observers_scanned_at) < LOST_OBSERVER_SCAN_MS {
            return;
        }
        self.lost_observers_scanned_at = cx.now.mono;
        let sessions = cx.core.session_table_mut();
        for (session, _) in Vec::from_iter(sessions.iter()) {
            let owner = sessions.owner(session);
            let is_owner = |link, server| owner == Some(Owner::Learner(link)) || owner == Some(Owner::Member(server));
            if let Some((link, _)) = lost_links.iter().find(|(link, server)| is_owner(*link, *server)) {
                // Tie the session to the lost link instead of the server id. Otherwise each later lost link of the same
                // observer would extend the session again.
                sessions.set_owner(session, Some(Owner::Learner(*link)));
                following.touch(sessions.live_timeout_ms(session).map(|timeout_ms| (session, timeout_ms)));
            }
        }
    }
}

fn any_learner(_: LinkId, _: ServerId) -> bool {
    true
}
