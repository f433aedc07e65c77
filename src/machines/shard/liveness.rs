//! Signs of life of clients: the touches that a shard reports to the replica, and the lease that depends on them.
//!
//! A member's shard closes each connection before its session can expire anywhere. It goes by its own clock, because
//! the replica may be the one that stands still. [`Lease`] has the rule. The shard also counts the clients that it
//! turns away.
//!
//! When a lease ends for lack of a quorum, the connection's output is withheld at first. To the client that looks like a
//! paused server. A new lease releases the output. Otherwise the connection is closed while a third of the session's
//! timeout is left for finding another member.
//!
//! A library takes any packet for a sign that it is connected. So a *quiet* client, whose ping is overdue, gets no watch
//! event until it is heard again, and a reply to it touches its session. That holds on a standalone server too
//! (`zab/sessions.md`, rule L5).

use ringkeeper_state::mail::{Lease, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, SessionId};
use ringkeeper_wire::marks::mark;

use super::clients::Clients;
use super::conn::{Conn, Phase, Replies};
use super::{Close, Effects, Settings, Shard, mark_dirty};

/// A lease that was not renewed for so long is stale. While it is fresh, a silent client's connection ends with its
/// session, as in ZooKeeper.
const STALE_MS: u64 = 400;

/// Java's client sleeps for up to a second before each attempt, and the first member that it tries may fail it too.
const RECONNECT_MS: i32 = 3_000;

#[derive(Default)]
pub struct Liveness {
    /// How much of this shard's reports the leader is known to have. `None`: no other server can end a session.
    pub lease: Option<Lease>,
    touches: Touches,
    /// How many clients were turned away since the last tick.
    turned_away: u64,
    /// The connections with a lease whose output is withheld. Some may have been closed.
    withheld: Vec<ConnId>,
    /// Without a tick by then, this shard has been paused.
    tick_due: Instant,
}

/// The sessions that were touched since the last report to the replica, and when.
#[derive(Debug, Default)]
pub struct Touches {
    sessions: Vec<(SessionId, Instant)>,
}

/// A connection's last touch.
#[derive(Clone, Copy, Debug)]
pub struct TouchSlot {
    /// Its index in [`Touches`], unless that has been reported since.
    index: u32,
    /// In units of 1,024 microseconds. It wraps after twice the longest timeout.
    at: u32,
}

impl TouchSlot {
    #[inline]
    pub fn new(now: Instant) -> TouchSlot {
        TouchSlot { index: u32::MAX, at: (now.0 >> 10) as u32 }
    }
}

impl Touches {
    /// Records a sign of life of this connection's client (parity SE-11).
    #[inline]
    pub fn touch(&mut self, c: &mut Conn, lease: &Option<Lease>, now: Instant) {
        let before = std::mem::replace(&mut c.touch_slot.at, TouchSlot::new(now).at);
        if let Some((_, at)) = self.sessions.get_mut(c.touch_slot.index as usize).filter(|it| it.0 == c.session) {
            *at = now;
        } else {
            // In units of 1.024 ms this is 0.64 T, just before the usual libraries would have given up.
            c.pings_late |= c.touch_slot.at.wrapping_sub(before).cast_signed() > c.timeout_ms / 8 * 5;
            c.touch_slot.index = self.sessions.len() as u32;
            self.sessions.push((c.session, now));
            if let (Some(conn_lease), Some(lease)) = (&mut c.lease, lease) {
                conn_lease.touch(lease, now);
            }
        }
    }

    /// Returns the report, and begins the next one.
    fn take(&mut self) -> Vec<(SessionId, Instant)> {
        std::mem::take(&mut self.sessions)
    }
}

/// A connection's signs of life, as far as its lease depends on them.
#[derive(Debug)]
pub struct ConnLease {
    /// Until then the connection may be served without another check.
    pub valid_until: Instant,
    /// Three touches, oldest first. The leader knows of the first one.
    touches: [Instant; 3],
    /// The timeout that the session was opened with. A later leader uses it, so it counts if it is shorter than the
    /// connection's.
    opened_ms: i32,
}

impl ConnLease {
    /// The first touch is the handshake: the server that grants it has seen it.
    pub fn new(now: Instant) -> Box<ConnLease> {
        Box::new(ConnLease { valid_until: now, touches: [now; 3], opened_ms: i32::MAX })
    }

    /// Records a touch that the replica has not been told of yet.
    fn touch(&mut self, lease: &Lease, now: Instant) {
        let [_, unreported, last] = self.touches;
        self.touches = match self.last_reported(lease) {
            reported if reported == last => [reported, now, now],
            reported if reported == unreported => [reported, last, now],
            reported => [reported, unreported, now],
        };
    }

    fn last_reported(&self, lease: &Lease) -> Instant {
        self.touches.into_iter().rfind(|at| *at <= lease.reported).unwrap_or(self.touches[0])
    }

    fn is_expired(&mut self, lease: &Lease, timeout_ms: i32, now: Instant) -> bool {
        let by_quorum = Lease::window(lease.led, timeout_ms.min(self.opened_ms));
        self.valid_until = Lease::life(self.last_reported(lease), timeout_ms).min(by_quorum);
        now >= self.valid_until
    }

    /// Until when the connection may wait for a new lease.
    fn waits_until(&self, lease: &Lease, timeout_ms: i32) -> Instant {
        let timeout_ms = timeout_ms.min(self.opened_ms);
        Lease::life(
            self.last_reported(lease).min(lease.led),
            timeout_ms.saturating_sub(RECONNECT_MS.max(timeout_ms / 3)),
        )
    }
}

/// Whether nothing of the connection's output has been offered to its socket. The driver may have queued the output for
/// a later turn. It then finds the output empty, and hears of it again when it is released.
fn can_withhold(c: &Conn) -> bool {
    !c.has_unsent() || !c.is_partly_sent && mark("queued output is withheld")
}

/// Withholds the connection's output, if that is possible. Returns whether it is withheld.
fn withhold(c: &mut Conn, withheld: &mut Vec<ConnId>) -> bool {
    if !c.is_withheld && c.phase == Phase::Live && can_withhold(c) && mark("output waits for a new lease") {
        (c.is_withheld, c.is_dirty) = (true, true);
        withheld.push(c.id);
    }
    c.is_withheld
}

#[inline]
pub fn is_quiet(c: &Conn, now: Instant) -> bool {
    let silent = TouchSlot::new(now).at.wrapping_sub(c.touch_slot.at).cast_signed();
    Lease::is_quiet(i64::from(silent) << 10, c.timeout_ms)
}

/// Whether the connection needs [`Liveness::enforce_lease`] before it is served.
#[inline]
pub fn needs_lease_check(c: &Conn, now: Instant) -> bool {
    c.lease.as_ref().is_some_and(|conn_lease| now >= conn_lease.valid_until)
}

impl Liveness {
    /// Records a sign of life of this connection's client.
    #[inline]
    pub(super) fn touch(&mut self, c: &mut Conn, now: Instant) {
        self.touches.touch(c, &self.lease, now);
    }

    /// Tells the replica which sessions were touched since the last tick.
    pub(super) fn report_touches(
        &mut self,
        clients: &mut Clients,
        settings: &Settings,
        now: Instant,
        out: &mut Effects,
    ) {
        self.touch_paused(clients, now);
        let sessions = self.touches.take();
        out.mail.push(ToReplica::Heard { shard: settings.shard, sessions, through: now });
    }

    /// Touches the sessions of paused connections, because the shard does not read their pings. The exception is a
    /// client that does not read its replies: its session is touched only when bytes have moved.
    fn touch_paused(&mut self, clients: &mut Clients, now: Instant) {
        for slot in clients.paused.clone() {
            let Some(c) = clients.conns.in_slot(slot) else { continue };
            let is_stuck = c.waits_for_reader();
            if c.phase != Phase::Live || (is_stuck && c.last_active.plus_ms(Shard::TICK_MS) < now) {
                continue;
            }
            if !is_stuck {
                c.last_active = now;
            }
            self.touches.touch(c, &self.lease, now);
        }
    }

    /// If the lease has expired, withholds the output or closes the connection. Returns whether it has closed it.
    #[cold]
    pub(super) fn enforce_lease(&mut self, clients: &mut Clients, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        let Some(c) = clients.conns.get_mut(conn) else { return false };
        let (Some(lease), Some(conn_lease)) = (&self.lease, &mut c.lease) else {
            self.release(c, now.mono, out);
            return false;
        };
        if !conn_lease.is_expired(lease, c.timeout_ms, now.mono) {
            self.release(c, now.mono, out);
            return false;
        }
        if now.mono < conn_lease.waits_until(lease, c.timeout_ms) && withhold(c, &mut self.withheld) {
            return false;
        }
        let has_output = c.has_unsent();
        self.end_lease(clients, conn, has_output, now, out);
        true
    }

    /// The lease allows withheld output to leave.
    fn release(&mut self, c: &mut Conn, now: Instant, out: &mut Effects) {
        if !c.is_withheld || is_quiet(c, now) && c.replies == Replies::None {
            return;
        }
        if is_quiet(c, now) {
            self.touch(c, now);
        }
        (c.is_withheld, c.is_dirty) = (false, false);
        mark_dirty(c, out);
    }

    /// A quiet client is about to get an event.
    #[cold]
    pub(super) fn withhold_event(&mut self, c: &mut Conn) {
        let has_reply = c.has_unsent() && c.replies != Replies::None;
        if !c.is_withheld && !has_reply && !c.pings_late && can_withhold(c) && mark("a quiet client gets no event") {
            (c.is_withheld, c.is_dirty) = (true, true);
            self.withheld.extend(c.lease.is_some().then_some(c.id));
        }
    }

    /// A quiet client is heard, or is about to get an answer. Returns whether the lease has closed the connection.
    #[cold]
    pub(super) fn end_quiet(&mut self, clients: &mut Clients, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        // A session that may have expired gets no touch.
        self.enforce_lease(clients, conn, now, out) || {
            clients.conns.get_mut(conn).into_iter().for_each(|c| self.touch(c, now.mono));
            self.enforce_lease(clients, conn, now, out)
        }
    }

    pub(super) fn is_expired(&self, c: &mut Conn, now: Instant) -> bool {
        c.lease.as_mut().zip(self.lease.as_ref()).is_some_and(|(own, lease)| own.is_expired(lease, c.timeout_ms, now))
    }

    /// Closes a connection whose lease has expired.
    pub(super) fn end_lease(&self, clients: &mut Clients, conn: ConnId, abort: bool, now: Now, out: &mut Effects) {
        if let (Some(lease), Some(c @ Conn { lease: Some(own), .. })) = (&self.lease, clients.conns.get(conn))
            && let Some(left_out) = clients.fault_log.allow(now.mono)
        {
            let (silent_ms, no_quorum_ms) = (now.mono.millis_since(own.touches[2]), now.mono.millis_since(lease.led));
            tracing::warn!(
                code = "RK4021", peer = %c.peer, session = %c.session, silent_ms, no_quorum_ms, left_out,
                "closing a client's connection: the leader has not confirmed its session in time"
            );
        }
        clients.disconnect(Close { conn, abort }, out);
    }

    /// The leader has seen the handshake, and the session has this timeout from then on. Closes the connection and
    /// returns true if the lease has expired since.
    pub(super) fn is_granted_late(
        &mut self,
        clients: &mut Clients,
        conn: ConnId,
        timeout_ms: i32,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let Some(c) = clients.conns.get_mut(conn).filter(|c| c.lease.is_some()) else { return false };
        c.timeout_ms = timeout_ms;
        self.enforce_lease(clients, conn, now, out)
    }

    pub(super) fn is_stale(&self, now: Instant) -> bool {
        self.lease.is_some_and(|lease| now.millis_since(lease.led) > STALE_MS)
    }

    /// A lease never goes back: what was known under the last leader still holds.
    pub(super) fn on_lease(&mut self, lease: Lease, clients: &mut Clients, now: Now, out: &mut Effects) {
        let before = self.lease.unwrap_or_default();
        self.lease = Some(Lease { reported: lease.reported.max(before.reported), led: lease.led.max(before.led) });
        for conn in std::mem::take(&mut self.withheld) {
            if clients.is_withheld(conn) && !self.enforce_lease(clients, conn, now, out) && clients.is_withheld(conn) {
                self.withheld.push(conn);
            }
        }
    }

    /// Watch events pass no check of the lease. So after a pause, all connections are checked before an event is made,
    /// or one from before the pause is sent. Closes nothing: newer leases may be in the mailbox.
    #[inline]
    pub(super) fn withhold_after_pause(&mut self, clients: &mut Clients, now: Instant) {
        if now > self.tick_due {
            self.withhold_overdue(clients, now);
        }
    }

    #[cold]
    fn withhold_overdue(&mut self, clients: &mut Clients, now: Instant) {
        self.tick_due = now.plus_ms(2 * Shard::TICK_MS);
        for c in clients.conns.iter_mut().filter(|c| c.phase == Phase::Live) {
            if let (Some(lease), Some(conn_lease)) = (&self.lease, &mut c.lease)
                && conn_lease.is_expired(lease, c.timeout_ms, now)
                && (now < conn_lease.waits_until(lease, c.timeout_ms) || c.has_unsent())
            {
                withhold(c, &mut self.withheld);
            } else if c.has_unsent() && is_quiet(c, now) {
                self.withhold_event(c);
            }
        }
    }

    /// Reports the clients that were turned away. While the lease is stale, also enforces it on the connections of
    /// silent clients, so that these move to another member.
    pub(super) fn tick_lease(&mut self, clients: &mut Clients, settings: &Settings, now: Now, out: &mut Effects) {
        self.withhold_after_pause(clients, now.mono);
        self.tick_due = now.mono.plus_ms(2 * Shard::TICK_MS);
        if self.turned_away > 0 {
            out.mail.push(ToReplica::TurnedAway(std::mem::take(&mut self.turned_away)));
        }
        let shortest_ms = settings.session_timeout_min_ms;
        let stale_ms = STALE_MS.min(u64::try_from(shortest_ms / 2).unwrap_or(0));
        let Some(lease) = self.lease.filter(|it| now.mono.millis_since(it.led.min(it.reported)) > stale_ms) else {
            return;
        };
        let waits_in_vain =
            |conn_lease: &ConnLease| now.mono >= Lease::window(lease.led.max(conn_lease.touches[2]), shortest_ms);
        let has_waited = |c: &&Conn| match c.phase {
            Phase::Live => needs_lease_check(c, now.mono),
            Phase::Connecting { .. } => c.lease.as_deref().is_some_and(waits_in_vain),
            Phase::Accepted | Phase::Asking(_) | Phase::Closing => false,
        };
        let due: Vec<_> = clients.conns.iter().filter(has_waited).map(|c| (c.id, c.phase == Phase::Live)).collect();
        for (conn, is_live) in due {
            if is_live {
                self.enforce_lease(clients, conn, now, out);
            } else {
                self.turn_away(clients, conn, out);
            }
        }
    }

    /// This client has to try another member. It is not its fault, so the log has one line for all of them.
    pub(super) fn turn_away(&mut self, clients: &mut Clients, conn: ConnId, out: &mut Effects) {
        self.turned_away += 1;
        clients.close(conn, out);
    }
}

impl Clients {
    fn is_withheld(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|c| c.is_withheld)
    }

    pub(super) fn on_opened(&mut self, conn: ConnId, timeout_ms: i32) {
        if let Some(conn_lease) = self.conns.get_mut(conn).and_then(|c| c.lease.as_mut()) {
            conn_lease.opened_ms = timeout_ms;
        }
    }
}

impl Shard {
    /// For the simulator: the output of a connection that waits for a new lease.
    pub fn withheld_output(&mut self, conn: ConnId) -> Option<&mut Vec<u8>> {
        self.clients.conns.get_mut(conn).filter(|c| c.is_withheld).map(Conn::widened_output)
    }
}
