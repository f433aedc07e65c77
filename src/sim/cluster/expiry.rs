//! Checks that the leader of an ensemble never expires a session too early (invariant 19).
//!
//! A session may expire only after its whole timeout has passed since its last touch reached the leader. If the client
//! fell silent under an earlier leader, the timeout counts from its last answered request.

use std::collections::BTreeMap;

use ringkeeper_wire::marks::mark;

use super::member::DRIFT_PER_MILLE;
use crate::failure::{Failure, violation};

/// What the members know about one session's activity and timeout. Times are in microseconds.
#[derive(Clone, Debug, Default)]
pub(super) struct SessionActivity {
    /// The member that last received a request directly from the client, and when.
    pub by_server: Option<(usize, u64)>,
    /// `timeout_ms` at that request.
    requested_with_ms: i32,
    /// When the client sent its last answered request.
    answered: u64,
    /// When each leader last received a touch, directly or from a learner. It is kept per leader, because a deposed
    /// leader may still act on older touches.
    by_leader: BTreeMap<usize, u64>,
    /// By leader: (time, timeout) of the last report from a learner. After a late handshake, the timeout may belong to
    /// a connection that the client has already left.
    reported: BTreeMap<usize, (u64, i32)>,
    /// By member: (time, requested timeout) of the last handshake. An isolated leader knows only its own entry.
    handshakes: BTreeMap<usize, (u64, i32)>,
    /// When each member last granted a handshake.
    grants: BTreeMap<usize, u64>,
    /// The lowest timeout that the client may believe to be negotiated.
    pub timeout_ms: i32,
    /// The timeout that its latest connection has asked for.
    asked_ms: i32,
    /// The timeout in the createSession transaction. A leader uses it until it receives a touch.
    initial_timeout_ms: i32,
}

#[derive(Default)]
pub(super) struct ExpiryChecker {
    pub(super) sessions: BTreeMap<i64, SessionActivity>,
    /// The end of the last fault: a pause, a blocked path, a stopped member. It may be in the future.
    last_fault: u64,
    /// How long a member may take to report a touch to its leader.
    grace_us: u64,
}

impl ExpiryChecker {
    pub(super) fn with_grace(grace_us: u64) -> ExpiryChecker {
        ExpiryChecker { grace_us, ..ExpiryChecker::default() }
    }

    /// A member has read a request from the session's client.
    pub(super) fn on_server(&mut self, session: i64, member: usize, now: u64) {
        let touch = self.sessions.entry(session).or_default();
        (touch.by_server, touch.requested_with_ms) = (Some((member, now)), touch.timeout_ms);
    }

    /// A touch of the session reaches a member, which may be the leader.
    pub(super) fn on_leader(&mut self, session: i64, member: usize, timeout_ms: Option<i32>, now: u64) {
        let touch = self.sessions.entry(session).or_default();
        touch.by_leader.insert(member, now);
        if let Some(timeout_ms) = timeout_ms {
            touch.reported.insert(member, (now, timeout_ms));
        }
    }

    pub(super) fn on_answered(&mut self, session: i64, asked_at: u64) {
        self.sessions.entry(session).and_modify(|touch| touch.answered = touch.answered.max(asked_at));
    }

    /// A leader upgrades a local session to a global session. It has ignored earlier reports of the session's timeout.
    pub(super) fn on_upgrade(&mut self, session: i64, leader: usize) {
        self.sessions.entry(session).and_modify(|touch| _ = touch.reported.remove(&leader));
    }

    /// A member, which may be the leader, receives a handshake for the session.
    pub(super) fn on_hello(&mut self, session: i64, member: usize, timeout_ms: i32, now: u64) {
        self.sessions.entry(session).or_default().handshakes.insert(member, (now, timeout_ms));
    }

    /// A member has granted a handshake.
    pub(super) fn on_connect_response(&mut self, session: i64, member: usize, now: u64) {
        self.sessions.entry(session).or_default().grants.insert(member, now);
    }

    /// A new connection of the client asks for this timeout.
    pub(super) fn on_timeout_asked(&mut self, session: i64, timeout_ms: i32) {
        let touch = self.opened(session, timeout_ms);
        if touch.timeout_ms == 0 {
            touch.timeout_ms = timeout_ms;
        } else {
            (touch.asked_ms, touch.timeout_ms) = (timeout_ms, touch.timeout_ms.min(timeout_ms));
        }
    }

    /// The client has got this timeout.
    pub(super) fn on_timeout_granted(&mut self, session: i64, timeout_ms: i32) {
        let touch = self.opened(session, timeout_ms);
        // The answer to an earlier connection may come after the next connection has asked for a lower timeout.
        touch.timeout_ms = if touch.timeout_ms == 0 { timeout_ms } else { timeout_ms.min(touch.asked_ms) };
    }

    /// The session's record. The first timeout that is seen for it is the one that it was opened with.
    fn opened(&mut self, session: i64, timeout_ms: i32) -> &mut SessionActivity {
        let touch = self.sessions.entry(session).or_default();
        if touch.initial_timeout_ms == 0 {
            (touch.initial_timeout_ms, touch.asked_ms) = (timeout_ms, timeout_ms);
        }
        touch
    }

    /// Records a fault that lasts until `at`. Touches before then may never reach the leader.
    pub(super) fn allow_lost_touches_until(&mut self, at: u64) {
        self.last_fault = self.last_fault.max(at);
    }

    pub(super) fn forget(&mut self, session: i64) {
        self.sessions.remove(&session);
    }

    /// Fails if `leader` expires the session too early. `since` is the time at which it became the leader.
    ///
    /// Each handshake may change the session's timeout, and a leader may not have learned of the change. So the check
    /// first finds the shortest timeout that this leader may use. It then finds the earliest time from which the leader
    /// may count. The expiry is too early if it comes before that time plus that timeout.
    pub(super) fn check_expiry(&self, session: i64, leader: usize, since: u64, now: u64) -> Result<(), Failure> {
        let Some(touch) = self.sessions.get(&session) else { return Ok(()) };
        let by_leader = touch.by_leader.get(&leader).copied().unwrap_or(0);
        // Whether the client's last request went directly to this leader, while it was leading.
        let is_connected_to_leader = touch.by_server.is_some_and(|(member, at)| member == leader && at > since);
        let reported = touch.reported.get(&leader).filter(|(at, _)| *at > since);
        // A handshake at the leader itself may have lowered the timeout. Ignore that handshake if the client has since
        // connected elsewhere, and a learner has since reported the session to this leader.
        let latest = touch.handshakes.values().map(|(at, _)| *at).max();
        let is_latest_known = |at: u64| latest == Some(at) || reported.is_none_or(|(reported_at, _)| *reported_at < at);
        let hello = touch.handshakes.get(&leader).filter(|(at, _)| *at > since && is_latest_known(*at));
        // The shortest timeout that this leader may legitimately use.
        let known_ms = match reported {
            Some((_, reported_ms)) => touch.timeout_ms.min(*reported_ms),
            // The client has got a longer timeout since its last request to this leader, but not from this leader. The
            // leader may be partitioned, and then knows only the old timeout.
            None if is_connected_to_leader
                && touch.requested_with_ms < touch.timeout_ms
                && hello.is_none_or(|(at, _)| {
                    touch.grants.get(&leader) < Some(at) && mark("a handshake without a grant sets no timeout")
                })
                && mark("a leader knows only the shorter timeout") =>
            {
                touch.requested_with_ms
            }
            None if is_connected_to_leader => touch.timeout_ms,
            // As in ZooKeeper, a new leader uses the timeout from createSession until it receives a touch.
            None => touch.timeout_ms.min(touch.initial_timeout_ms),
        };
        let timeout_ms = hello.map_or(known_ms, |(_, asked_ms)| known_ms.min(*asked_ms));
        // Converts to microseconds, less a margin for clocks that run at different rates.
        let timeout_us = timeout_ms as u64 * (1000 - 2 * DRIFT_PER_MILLE);
        // If no fault has occurred since a request, its touch must have reached the leader within the grace time.
        let has_reached_leader = |at: u64| at > self.last_fault && at + self.grace_us < now;
        let by_server = touch.by_server.filter(|(_, at)| has_reached_leader(*at)).map_or(0, |(_, at)| at);
        // A new leader may count silence from before its election. It may miss the last touches, but the session must
        // last for three quarters of its timeout after the last answered request (`zab/sessions.md`, rule E4). For
        // example, with a timeout of 8 s, the count may start up to 2 s before that request.
        let inherited_start_us = since.min(touch.answered.saturating_sub(timeout_us / 4));
        // The earliest time from which the leader may count the silence.
        let silence_start_us = by_server.max(if by_leader >= since { by_leader } else { 0 }).max(inherited_start_us);
        if now < silence_start_us + timeout_us {
            return Err(violation!(
                [19],
                "session {session:#x} is ended by leader {leader} after {} of {} ms of silence: {touch:?}, it leads \
                 for {} ms",
                (now - silence_start_us) / 1000,
                timeout_ms,
                (now - since.min(now)) / 1000
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_counted_from_the_last_touch() {
        let mut checker = ExpiryChecker::default();
        checker.on_timeout_granted(7, 1000);
        assert!(checker.check_expiry(7, 0, 0, 1_000_000).is_ok());
        checker.on_answered(7, 400_000);
        assert!(checker.check_expiry(7, 0, 500_000, 1_000_000).is_err(), "an earlier leader has answered");
        checker.on_leader(7, 0, None, 900_000);
        assert!(checker.check_expiry(7, 0, 0, 1_000_000).is_err());
        assert!(checker.check_expiry(7, 1, 0, 1_000_000).is_ok(), "another leader did not hear it");
        checker.on_server(7, 2, 900_000);
        assert!(checker.check_expiry(7, 1, 0, 1_000_000).is_err());
        checker.grace_us = 200_000;
        assert!(checker.check_expiry(7, 1, 0, 1_000_000).is_ok(), "it is not passed on yet");
        assert!(checker.check_expiry(7, 1, 0, 1_200_000).is_err());
        checker.allow_lost_touches_until(950_000);
        checker.allow_lost_touches_until(800_000);
        assert!(checker.check_expiry(7, 1, 0, 1_200_000).is_ok(), "word of it may not have got through");
    }

    #[test]
    fn a_leader_that_is_cut_off_keeps_the_timeout_of_its_own_connection() {
        let mut checker = ExpiryChecker::default();
        checker.on_timeout_granted(7, 400);
        checker.on_server(7, 0, 100_000);
        checker.on_timeout_asked(7, 2000);
        checker.on_timeout_granted(7, 2000);
        assert!(checker.check_expiry(7, 0, 0, 450_000).is_err());
        assert!(checker.check_expiry(7, 0, 0, 500_000).is_ok());
        checker.on_hello(7, 0, 2000, 200_000);
        checker.on_connect_response(7, 0, 200_100);
        assert!(checker.check_expiry(7, 0, 0, 700_000).is_err(), "it has granted the longer one itself");
    }

    #[test]
    fn a_revalidation_before_the_upgrade_tells_the_leader_no_timeout() {
        let mut checker = ExpiryChecker::default();
        checker.on_timeout_granted(7, 1600);
        checker.on_timeout_asked(7, 2400);
        checker.on_timeout_granted(7, 2400);
        checker.on_leader(7, 0, Some(5000), 100_000);
        assert!(checker.check_expiry(7, 0, 0, 1_800_000).is_err());
        checker.on_upgrade(7, 0);
        assert!(checker.check_expiry(7, 0, 0, 1_800_000).is_ok());
        assert!(checker.check_expiry(7, 0, 0, 1_500_000).is_err(), "the timeout of the transaction holds");
    }

    #[test]
    fn a_leader_goes_by_the_connections_it_can_know_of() {
        let mut checker = ExpiryChecker::default();
        checker.on_timeout_granted(7, 1000);
        checker.on_answered(7, 900_000);
        checker.on_hello(7, 1, 50, 910_000);
        checker.on_hello(7, 2, 1000, 920_000);
        assert!(checker.check_expiry(7, 1, 900_000, 990_000).is_ok(), "it knows of no other connection");
        checker.on_leader(7, 1, Some(1000), 930_000);
        assert!(checker.check_expiry(7, 1, 900_000, 990_000).is_err(), "now it does");
        checker.on_leader(7, 2, Some(40), 935_000);
        checker.on_leader(7, 3, Some(1000), 940_000);
        assert!(
            checker.check_expiry(7, 2, 900_000, 980_000).is_ok(),
            "what the next leader hears is nothing to the one it replaced"
        );
    }
}
