//! Sets deadlines for replies that have not left this host, because they are in a socket's send buffer or in the output
//! of a closing connection.
//!
//! A client treats each reply as proof that its session is alive. So no reply may leave once the session may have
//! expired (invariant 49). The I/O driver asks the kernel how many bytes are unsent, and resets the connection at the
//! deadline.

use ringkeeper_state::mail::Lease;
use ringkeeper_wire::base::{ConnId, Instant, Now};

use super::Clients;
use super::conn::{Conn, Phase};
use crate::shard::{Effects, Shard};

impl Conn {
    /// The latest time at which replies may leave this host, if the connection is closed now.
    pub(crate) fn delivery_deadline(&self) -> Instant {
        // Without a lease, as on a standalone server, allow about a third of the timeout after the last activity. After
        // a reply, the client believes for the other two thirds that it is connected.
        self.lease.as_ref().map_or(Lease::window(self.last_active, self.timeout_ms), |lease| lease.valid_until)
    }
}

impl Clients {
    /// As [`Clients::close`], with another deadline for the undelivered replies.
    pub(crate) fn close_with_deadline(&mut self, conn: ConnId, deadline: Option<Instant>, out: &mut Effects) {
        self.close(conn, out);
        self.delivery_deadlines.insert(conn.slot, deadline);
    }
}

impl Shard {
    /// Called at a tick if the socket has unsent bytes. `has_client_read` is true if the client has accepted bytes
    /// since the last call. Resets the connection if its lease has expired. Returns whether the connection had a
    /// session.
    pub fn on_backlog(&mut self, conn: ConnId, has_client_read: bool, now: Now, out: &mut Effects) -> bool {
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase == Phase::Live) else { return false };
        if self.liveness.is_expired(c, now.mono) {
            // `true`: reset the connection, which discards the unsent bytes.
            self.liveness.close_for_expired_lease(&mut self.clients, conn, true, now, out);
        } else if has_client_read {
            c.last_active = now.mono;
            self.liveness.touch(c, now.mono);
        }
        true
    }

    /// The time at which the driver must reset a closing connection that still has undelivered replies. `None` if the
    /// client has no session, or has closed it.
    pub fn take_delivery_deadline(&mut self, conn: ConnId, now: Now) -> Option<Instant> {
        // If the shard closed the connection, it stored the deadline then. If it is still open here, compute the
        // deadline now.
        let stored_deadline = self.clients.delivery_deadlines.remove(&conn.slot).flatten();
        let Some(c) = self.clients.conns.get_mut(conn).filter(|c| c.phase == Phase::Live) else {
            return stored_deadline;
        };
        Some(if self.liveness.is_expired(c, now.mono) { now.mono } else { c.delivery_deadline() })
    }
}
