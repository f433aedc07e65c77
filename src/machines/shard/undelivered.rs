//! Replies that the shard has made, and that have not left this host: in a socket's send buffer, or behind a close.
//!
//! A client takes each reply for a proof that its session lives. So none may leave once the session may have ended
//! (invariant 49). The driver asks the kernel how far they are.

use ringkeeper_state::mail::Lease;
use ringkeeper_wire::base::{ConnId, Instant, Now};

use super::clients::Clients;
use super::conn::{Conn, Phase};
use super::{Effects, Shard};

impl Conn {
    /// Until when its replies may leave, if it is closed now.
    pub(super) fn delivery_deadline(&self) -> Instant {
        self.lease.as_ref().map_or(Lease::window(self.last_active, self.timeout_ms), |lease| lease.valid_until)
    }
}

impl Clients {
    /// As [`Clients::close`], with another deadline for the undelivered replies.
    pub(super) fn close_by(&mut self, conn: ConnId, deadline: Option<Instant>, out: &mut Effects) {
        self.close(conn, out);
        self.delivery_deadlines.insert(conn.slot, deadline);
    }
}

impl Shard {
    /// At a tick, the socket holds bytes that it could not send. `has_taken`: the client has taken some since the last
    /// call. Returns whether the connection has a session.
    pub fn on_backlog(&mut self, conn: ConnId, has_taken: bool, now: Now, out: &mut Effects) -> bool {
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase == Phase::Live) else { return false };
        if self.liveness.is_expired(c, now.mono) {
            self.liveness.end_lease(&mut self.clients, conn, true, now, out);
        } else if has_taken {
            c.last_active = now.mono;
            self.liveness.touch(c, now.mono);
        }
        true
    }

    /// For a connection that the driver is closing: when it must be reset if replies are still undelivered. `None`: its
    /// client believes in no session.
    pub fn take_delivery_deadline(&mut self, conn: ConnId, now: Now) -> Option<Instant> {
        let noted = self.clients.delivery_deadlines.remove(&conn.slot).flatten();
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase == Phase::Live) else { return noted };
        Some(if self.liveness.is_expired(c, now.mono) { now.mono } else { c.delivery_deadline() })
    }
}
