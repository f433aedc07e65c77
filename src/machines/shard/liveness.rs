//! A member's shard ends each connection before its session can expire anywhere, by its own clock: the replica may be the one
//! that stands still. `mail::Lease` has the rule. And it counts the clients that it cannot take.

use ringkeeper_state::mail::{Lease, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now};

use super::conn::{Conn, Phase};
use super::{Effects, Shard};

/// A lease is renewed more often. While it is, a silent client's connection ends with its session, as in ZooKeeper.
const STALE_MS: u64 = 400;

/// A connection's signs of life, as far as its lease depends on them.
#[derive(Debug)]
pub struct Signs {
    /// It may be served before this without another look.
    until: Instant,
    /// Oldest first. The leader knows of the first one.
    times: [Instant; 3],
    /// A later leader takes this for the session's timeout, if it is shorter than the connection's.
    opened_ms: i32,
}

impl Signs {
    /// The first one is the handshake: whoever grants it has heard it.
    pub fn new(now: Instant) -> Box<Signs> {
        Box::new(Signs { until: now, times: [now; 3], opened_ms: i32::MAX })
    }

    /// A sign that the replica has not been told of yet.
    pub fn note(&mut self, lease: &Lease, now: Instant) {
        let [_, waiting, last] = self.times;
        self.times = match self.known(lease) {
            known if known == last => [known, now, now],
            known if known == waiting => [known, last, now],
            known => [known, waiting, now],
        };
    }

    fn known(&self, lease: &Lease) -> Instant {
        self.times.into_iter().rfind(|at| *at <= lease.reported).unwrap_or(self.times[0])
    }

    fn is_over(&mut self, lease: &Lease, timeout_ms: i32, now: Instant) -> bool {
        let by_quorum = Lease::window(lease.led, timeout_ms.min(self.opened_ms));
        self.until = Lease::life(self.known(lease), timeout_ms).min(by_quorum);
        now >= self.until
    }
}

/// Whether the connection needs [`Shard::judge_lease`] before it is served.
#[inline]
pub fn is_due(c: &Conn, now: Instant) -> bool {
    c.signs.as_ref().is_some_and(|signs| now >= signs.until)
}

impl Shard {
    /// Closes the connection if it may not be served any more. Returns whether it has.
    #[cold]
    pub(super) fn judge_lease(&mut self, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        let (Some(lease), Some(c)) = (&self.heard.lease, self.conns.get_mut(conn)) else { return false };
        let Some(signs) = &mut c.signs else { return false };
        if !signs.is_over(lease, c.timeout_ms, now.mono) {
            return false;
        }
        if let Some(left_out) = self.faults.allow(now.mono) {
            let (silent_ms, no_quorum_ms) = (now.mono.millis_since(signs.times[2]), now.mono.millis_since(lease.led));
            tracing::warn!(
                code = "RK4021", peer = %c.peer, session = %c.session, silent_ms, no_quorum_ms, left_out,
                "closing a client's connection: its session may expire without this server's knowing"
            );
        }
        let has_output = !c.output.is_empty();
        self.close(conn, has_output, out);
        true
    }

    /// The leader has heard the handshake, and the session has this timeout from then on. Returns whether that is too long ago.
    pub(super) fn is_granted_late(&mut self, conn: ConnId, timeout_ms: i32, now: Now, out: &mut Effects) -> bool {
        let Some(c) = self.conns.get_mut(conn).filter(|c| c.signs.is_some()) else { return false };
        c.timeout_ms = timeout_ms;
        self.judge_lease(conn, now, out)
    }

    /// What was known under the last leader still holds.
    pub(super) fn on_lease(&mut self, lease: Lease) {
        let before = self.heard.lease.unwrap_or_default();
        self.heard.lease =
            Some(Lease { reported: lease.reported.max(before.reported), led: lease.led.max(before.led) });
    }

    pub(super) fn on_opened(&mut self, conn: ConnId, timeout_ms: i32) {
        if let Some(signs) = self.conns.get_mut(conn).and_then(|c| c.signs.as_mut()) {
            signs.opened_ms = timeout_ms;
        }
    }

    /// Without news of the leader, clients must not wait here until they speak again.
    pub(super) fn tick_lease(&mut self, now: Now, out: &mut Effects) {
        if self.heard.turned_away > 0 {
            out.mail.push(ToReplica::TurnedAway(std::mem::take(&mut self.heard.turned_away)));
        }
        let shortest_ms = self.settings.session_timeout_min_ms;
        let stale_ms = STALE_MS.min(u64::try_from(shortest_ms / 2).unwrap_or(0));
        let Some(lease) = self.heard.lease.filter(|it| now.mono.millis_since(it.led.min(it.reported)) > stale_ms)
        else {
            return;
        };
        let waits_in_vain = |signs: &Signs| now.mono >= Lease::window(lease.led.max(signs.times[2]), shortest_ms);
        let has_waited = |c: &&Conn| match c.phase {
            Phase::Live => is_due(c, now.mono),
            Phase::Connecting { .. } => c.signs.as_deref().is_some_and(waits_in_vain),
            Phase::Greeting | Phase::Asking(_) | Phase::Closing => false,
        };
        let due: Vec<_> = self.conns.iter().filter(has_waited).map(|c| (c.id, c.phase == Phase::Live)).collect();
        for (conn, is_live) in due {
            if is_live {
                self.judge_lease(conn, now, out);
            } else {
                self.turn_away(conn, out);
            }
        }
    }

    /// This client has to try another member. It is not its fault, so the log has one line for all of them.
    pub(super) fn turn_away(&mut self, conn: ConnId, out: &mut Effects) {
        self.heard.turned_away += 1;
        self.close(conn, false, out);
    }
}
