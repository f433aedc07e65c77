//! Keeps a client from believing that it is connected after its session may have expired.
//!
//! The shard reports touches to the replica, which passes them to the leader. The leader confirms them with a
//! [`Lease`], which limits how long the shard may serve each connection. The shard checks the lease against its own
//! clock, because the replica may be stalled.
//!
//! When a lease ends for lack of a quorum, the shard first withholds the connection's output. To the client, the
//! server seems paused. A new lease releases the output. Otherwise the shard closes the connection about when a client
//! library would give up, which leaves a third of the session timeout for finding another member.
//!
//! Client libraries treat any packet as proof that they are connected. So a quiet client gets no watch event until it
//! sends a packet, and a reply to it touches its session. This also applies on a standalone server (`zab/sessions.md`,
//! rule L5).

use ringkeeper_state::mail::{Lease, ToReplica};
use ringkeeper_wire::base::{ConnId, Instant, Now, SessionId};
use ringkeeper_wire::marks::mark;

use super::Clients;
use super::conn::{Conn, Phase, Replies};
use crate::shard::{Close, Effects, Settings, Shard, schedule_send};

/// A lease is stale if it was not renewed for this long. While the lease is fresh, a silent client stays connected
/// until its session expires, as in ZooKeeper.
const STALE_MS: u64 = 400;

/// After a pause of its own thread, the shard waits this long for a new lease before it closes a connection.
const AFTER_PAUSE_MS: u64 = 400;

#[derive(Default)]
pub(crate) struct Liveness {
    /// The latest lease. Its times never decrease while the shard keeps its clients. `None`: connections are served
    /// without a lease, as on a standalone server.
    pub lease: Option<Lease>,
    /// The touches that the next tick reports to the replica.
    touches: Touches,
    /// How many clients were disconnected since the last tick because this member could not serve them.
    unserved_client_count: u64,
    /// The connections with a lease whose output is withheld. Some may have been closed.
    withheld: Vec<ConnId>,
    /// The deadline for the next tick. If it passes, the shard assumes that its thread was paused.
    tick_due: Instant,
    /// When the last such pause ended.
    resumed_at: Instant,
}

/// The sessions that were touched since the last report to the replica, and when.
#[derive(Debug, Default)]
pub(crate) struct Touches {
    sessions: Vec<(SessionId, Instant)>,
}

/// A connection's last touch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastTouch {
    /// The index of the connection's entry in [`Touches`]. Valid only if that entry has the connection's session,
    /// because each report empties the list.
    index: u32,
    /// The time of the touch, in units of 1,024 microseconds. It wraps after twice the longest timeout.
    at: u32,
}

impl LastTouch {
    #[inline]
    pub(crate) fn new(now: Instant) -> LastTouch {
        LastTouch { index: u32::MAX, at: (now.0 >> 10) as u32 }
    }
}

impl Touches {
    /// Records a sign of life of this connection's client (parity SE-11).
    #[inline]
    pub(crate) fn touch(&mut self, c: &mut Conn, lease: &Option<Lease>, now: Instant) {
        let previous = std::mem::replace(&mut c.last_touch.at, LastTouch::new(now).at);
        if let Some((_, at)) = self.sessions.get_mut(c.last_touch.index as usize).filter(|it| it.0 == c.session) {
            *at = now;
        } else {
            // Common libraries disconnect after a silence of 2/3 of the timeout. A client that returns after nearly
            // that long uses a library that pings late. From now on, its watch events do not wait for its next packet.
            // (`at` counts units of 1.024 ms, so 5/8 here is 0.64 of the timeout.)
            c.pings_late |= c.last_touch.at.wrapping_sub(previous).cast_signed() > c.timeout_ms / 8 * 5;
            c.last_touch.index = self.sessions.len() as u32;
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

/// The lease state of one connection.
#[derive(Debug)]
pub(crate) struct ConnLease {
    /// The cached end of the lease. Before this time, the connection may be served without another check.
    pub valid_until: Instant,
    /// Three touches, oldest first: a touch that the leader has confirmed, a touch that awaits confirmation, and the
    /// latest touch. They may be equal.
    touches: [Instant; 3],
}

impl ConnLease {
    /// The handshake is the first touch. It counts as confirmed, because the server that grants the session has seen
    /// it.
    pub(crate) fn new(now: Instant) -> Box<ConnLease> {
        Box::new(ConnLease { valid_until: now, touches: [now; 3] })
    }

    /// Records a touch that is not yet reported to the replica.
    fn touch(&mut self, lease: &Lease, now: Instant) {
        let [_, unconfirmed, last] = self.touches;
        // The leader confirms touches with a delay. If only the latest touch were kept, a busy client's touch would
        // always be too new to be confirmed. So the middle touch stays until it is confirmed.
        self.touches = match self.last_confirmed_touch(lease) {
            confirmed if confirmed == last => [confirmed, now, now],
            confirmed if confirmed == unconfirmed => [confirmed, last, now],
            confirmed => [confirmed, unconfirmed, now],
        };
    }

    /// The latest of the three touches that the leader has confirmed.
    fn last_confirmed_touch(&self, lease: &Lease) -> Instant {
        self.touches.into_iter().rfind(|at| *at <= lease.reported).unwrap_or(self.touches[0])
    }

    /// Recomputes `valid_until`. The lease ends one timeout after the last confirmed touch (rule L1), or about a third
    /// of a timeout after the leader last had a quorum (rule L2), whichever is earlier.
    fn is_expired(&mut self, lease: &Lease, timeout_ms: i32, now: Instant) -> bool {
        let quorum_deadline = Lease::window(lease.led, timeout_ms);
        self.valid_until = Lease::life(self.last_confirmed_touch(lease), timeout_ms).min(quorum_deadline);
        now >= self.valid_until
    }

    /// When to stop withholding output and close the connection (rule L9): two thirds of the timeout after the lease was
    /// last renewed. No connection stays beyond rule L1, because its session may have expired, and must not be touched.
    fn close_deadline(&self, lease: &Lease, resumed_at: Instant, timeout_ms: i32) -> Instant {
        let patience_end = Lease::life(lease.led.min(lease.reported), timeout_ms - timeout_ms / 3);
        let is_lease_coming = resumed_at > lease.led && mark("a lease is awaited after a pause");
        let deadline =
            if is_lease_coming { patience_end.max(resumed_at.plus_ms(AFTER_PAUSE_MS)) } else { patience_end };
        deadline.min(Lease::life(self.last_confirmed_touch(lease), timeout_ms))
    }
}

/// Whether none of the connection's pending output has been passed to its socket.
fn can_withhold(c: &Conn) -> bool {
    !c.has_unsent() || !c.is_partly_sent && mark("queued output is withheld")
}

/// Withholds the connection's output, if that is possible. Returns whether it is withheld.
///
/// If the driver has already scheduled a send, it will find the output empty. The shard notifies the driver again when
/// it releases the output.
fn withhold(c: &mut Conn, withheld: &mut Vec<ConnId>) -> bool {
    if !c.is_withheld && c.phase == Phase::Live && can_withhold(c) && mark("output waits for a new lease") {
        // Setting `is_send_scheduled` keeps `schedule_send` from notifying the driver of new output.
        (c.is_withheld, c.is_send_scheduled) = (true, true);
        withheld.push(c.id);
    }
    c.is_withheld
}

#[inline]
pub(crate) fn is_ping_overdue(c: &Conn, now: Instant) -> bool {
    let silent = LastTouch::new(now).at.wrapping_sub(c.last_touch.at).cast_signed();
    Lease::is_quiet(i64::from(silent) << 10, c.timeout_ms)
}

/// Whether the connection needs [`Liveness::withhold_or_close_if_expired`] before it is served.
#[inline]
pub(crate) fn needs_lease_check(c: &Conn, now: Instant) -> bool {
    c.lease.as_ref().is_some_and(|conn_lease| now >= conn_lease.valid_until)
}

impl Liveness {
    /// Records a sign of life of this connection's client.
    #[inline]
    pub(crate) fn touch(&mut self, c: &mut Conn, now: Instant) {
        self.touches.touch(c, &self.lease, now);
    }

    /// Reports to the replica which sessions were touched since the last tick.
    pub(crate) fn report_touches(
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

    /// Touches the sessions of connections that flow control has paused, because the shard does not read their pings.
    /// If the pause is the client's fault, because it does not read its replies, the client may be dead. Its session is
    /// touched only if bytes were sent or received since the last tick.
    fn touch_paused(&mut self, clients: &mut Clients, now: Instant) {
        for slot in clients.paused.clone() {
            let Some(c) = clients.conns.by_slot_mut(slot) else { continue };
            let is_client_not_reading = c.is_output_full();
            if c.phase != Phase::Live || (is_client_not_reading && c.last_active.plus_ms(Shard::TICK_MS) < now) {
                continue;
            }
            if !is_client_not_reading {
                c.last_active = now;
            }
            self.touches.touch(c, &self.lease, now);
        }
    }

    /// If the lease has expired, withholds the output or closes the connection. Returns whether it has closed it.
    #[cold]
    pub(crate) fn withhold_or_close_if_expired(
        &mut self,
        clients: &mut Clients,
        conn: ConnId,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        self.note_pause(now.mono);
        let Some(c) = clients.conns.get_mut(conn) else { return false };
        let (Some(lease), Some(conn_lease)) = (&self.lease, &mut c.lease) else {
            self.release_output(c, now.mono, out);
            return false;
        };
        if !conn_lease.is_expired(lease, c.timeout_ms, now.mono) {
            self.release_output(c, now.mono, out);
            return false;
        }
        if now.mono < conn_lease.close_deadline(lease, self.resumed_at, c.timeout_ms) && withhold(c, &mut self.withheld)
        {
            return false;
        }
        let has_output = c.has_unsent();
        self.close_for_expired_lease(clients, conn, has_output, now, out);
        true
    }

    /// Releases withheld output while the lease is valid. A quiet client's output stays withheld if it holds only
    /// events.
    fn release_output(&mut self, c: &mut Conn, now: Instant, out: &mut Effects) {
        if !c.is_withheld || is_ping_overdue(c, now) && c.replies == Replies::None {
            return;
        }
        if is_ping_overdue(c, now) {
            self.touch(c, now);
        }
        (c.is_withheld, c.is_send_scheduled) = (false, false);
        schedule_send(c, out);
    }

    /// Withholds a quiet client's output before an event is added. Does nothing if the output has a reply, which must
    /// not wait for the client's next packet.
    #[cold]
    pub(crate) fn withhold_event(&mut self, c: &mut Conn) {
        let has_reply = c.has_unsent() && c.replies != Replies::None;
        if !c.is_withheld && !has_reply && !c.pings_late && can_withhold(c) && mark("a quiet client gets no event") {
            (c.is_withheld, c.is_send_scheduled) = (true, true);
            self.withheld.extend(c.lease.is_some().then_some(c.id));
        }
    }

    /// Touches the session of a quiet client that has sent a packet or is about to get a reply. Returns true if the
    /// connection was closed because its lease has expired.
    #[cold]
    pub(crate) fn touch_or_close(&mut self, clients: &mut Clients, conn: ConnId, now: Now, out: &mut Effects) -> bool {
        // Check the lease first, because a session that may have expired must not be touched. The second check releases
        // the output.
        self.withhold_or_close_if_expired(clients, conn, now, out) || {
            clients.conns.get_mut(conn).into_iter().for_each(|c| self.touch(c, now.mono));
            self.withhold_or_close_if_expired(clients, conn, now, out)
        }
    }

    pub(crate) fn is_expired(&self, c: &mut Conn, now: Instant) -> bool {
        c.lease
            .as_mut()
            .zip(self.lease.as_ref())
            .is_some_and(|(conn_lease, lease)| conn_lease.is_expired(lease, c.timeout_ms, now))
    }

    /// Closes a connection whose lease has expired.
    pub(crate) fn close_for_expired_lease(
        &self,
        clients: &mut Clients,
        conn: ConnId,
        abort: bool,
        now: Now,
        out: &mut Effects,
    ) {
        if let (Some(lease), Some(c @ Conn { lease: Some(conn_lease), .. })) = (&self.lease, clients.conns.get(conn))
            && let Some(left_out) = clients.fault_log.allow(now.mono)
        {
            let (silent_ms, no_quorum_ms) =
                (now.mono.millis_since(conn_lease.touches[2]), now.mono.millis_since(lease.led));
            tracing::warn!(
                code = "RK4021", peer = %c.peer, session = %c.session, silent_ms, no_quorum_ms, left_out,
                "closing a client's connection: the leader has not confirmed its session in time"
            );
        }
        clients.disconnect(Close { conn, abort }, out);
    }

    /// Called when the leader has granted a session with this timeout. If the lease has already expired, closes the
    /// connection and returns true.
    pub(crate) fn close_if_granted_late(
        &mut self,
        clients: &mut Clients,
        conn: ConnId,
        timeout_ms: i32,
        now: Now,
        out: &mut Effects,
    ) -> bool {
        let Some(c) = clients.conns.get_mut(conn).filter(|c| c.lease.is_some()) else { return false };
        c.timeout_ms = timeout_ms;
        self.withhold_or_close_if_expired(clients, conn, now, out)
    }

    pub(crate) fn is_stale(&self, now: Instant) -> bool {
        self.lease.is_some_and(|lease| now.millis_since(lease.led) > STALE_MS)
    }

    /// Stores a new lease, and releases the output that it covers. The times never decrease, because the confirmations
    /// of an earlier leader still hold.
    pub(crate) fn on_lease(&mut self, lease: Lease, clients: &mut Clients, now: Now, out: &mut Effects) {
        let previous = self.lease.unwrap_or_default();
        self.lease = Some(Lease { reported: lease.reported.max(previous.reported), led: lease.led.max(previous.led) });
        for conn in std::mem::take(&mut self.withheld) {
            if clients.is_withheld(conn)
                && !self.withhold_or_close_if_expired(clients, conn, now, out)
                && clients.is_withheld(conn)
            {
                self.withheld.push(conn);
            }
        }
    }

    /// Checks the leases of all connections if the thread was paused. Must run before watch events are created or sent,
    /// because events have no lease check of their own. It only withholds output and closes nothing, because a newer
    /// lease may be in the mailbox.
    #[inline]
    pub(crate) fn withhold_after_pause(&mut self, clients: &mut Clients, now: Instant) {
        if now > self.tick_due {
            self.withhold_overdue(clients, now);
        }
    }

    fn note_pause(&mut self, now: Instant) {
        if now.millis_since(self.tick_due) > AFTER_PAUSE_MS {
            self.resumed_at = now;
        }
    }

    #[cold]
    fn withhold_overdue(&mut self, clients: &mut Clients, now: Instant) {
        self.note_pause(now);
        self.tick_due = now.plus_ms(2 * Shard::TICK_MS);
        for c in clients.conns.iter_mut().filter(|c| c.phase == Phase::Live) {
            if let (Some(lease), Some(conn_lease)) = (&self.lease, &mut c.lease)
                && conn_lease.is_expired(lease, c.timeout_ms, now)
            {
                withhold(c, &mut self.withheld);
            } else if c.has_unsent() && is_ping_overdue(c, now) {
                self.withhold_event(c);
            }
        }
    }

    /// Reports the clients that were turned away. While the lease is stale, also enforces it on the connections of
    /// silent clients, so that these move to another member.
    pub(crate) fn tick_lease(&mut self, clients: &mut Clients, settings: &Settings, now: Now, out: &mut Effects) {
        self.withhold_after_pause(clients, now.mono);
        self.tick_due = now.mono.plus_ms(2 * Shard::TICK_MS);
        if self.unserved_client_count > 0 {
            out.mail.push(ToReplica::TurnedAway(std::mem::take(&mut self.unserved_client_count)));
        }
        let timeout_min_ms = settings.session_timeout_min_ms;
        // With very short session timeouts, `STALE_MS` would be too late to start checking.
        let stale_ms = STALE_MS.min(u64::try_from(timeout_min_ms / 2).unwrap_or(0));
        let Some(lease) = self.lease.filter(|it| now.mono.millis_since(it.led.min(it.reported)) > stale_ms) else {
            return;
        };
        // A handshake cannot finish without a quorum. It may wait for about a third of the shortest session timeout,
        // counted from its arrival (`touches[2]`) or from the last quorum, whichever is later.
        let has_handshake_timed_out =
            |conn_lease: &ConnLease| now.mono >= Lease::window(lease.led.max(conn_lease.touches[2]), timeout_min_ms);
        let is_check_due = |c: &&Conn| match c.phase {
            Phase::Live => needs_lease_check(c, now.mono),
            Phase::Connecting { .. } => c.lease.as_deref().is_some_and(has_handshake_timed_out),
            Phase::Accepted | Phase::Asking(_) | Phase::Closing => false,
        };
        let due: Vec<_> = clients.conns.iter().filter(is_check_due).map(|c| (c.id, c.phase == Phase::Live)).collect();
        for (conn, is_live) in due {
            if is_live {
                self.withhold_or_close_if_expired(clients, conn, now, out);
            } else {
                self.close_as_unavailable(clients, conn, out);
            }
        }
    }

    /// Closes a connection that this member cannot serve, so that the client tries another member. The client is not at
    /// fault, so only the total is logged.
    pub(crate) fn close_as_unavailable(&mut self, clients: &mut Clients, conn: ConnId, out: &mut Effects) {
        self.unserved_client_count += 1;
        clients.close(conn, out);
    }
}

impl Clients {
    fn is_withheld(&self, conn: ConnId) -> bool {
        self.conns.get(conn).is_some_and(|c| c.is_withheld)
    }
}

impl Shard {
    /// For the simulator: the output of a connection that waits for a new lease.
    pub fn withheld_output(&mut self, conn: ConnId) -> Option<&mut Vec<u8>> {
        self.clients.conns.get_mut(conn).filter(|c| c.is_withheld).map(Conn::widened_output)
    }
}
