//! Tracks replies that wait in the kernel's send buffers.
//!
//! A send buffer holds megabytes, and the socket becomes writable only when much of it is free again. A slow client may
//! need longer than its session timeout to read that much. Its progress is therefore reported to the shard at each
//! tick, to keep the session alive.

use std::collections::VecDeque;

use ringkeeper_machines::shard::{Effects, Shard};
use ringkeeper_sys::socket::{limit_unsent, unsent_bytes};
use ringkeeper_wire::base::{ConnId, Now};
use socket2::SockRef;

use super::{ClientSockets, SMALL_BYTES, get, reset_on_close};

/// Limits the checks per tick, because each needs a system call.
const CHECKS_PER_TICK: usize = 1024;

/// The most unsent bytes that the kernel holds for a lagging client. The kernel keeps sending them even while this
/// process is paused.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

#[derive(Default)]
pub(super) struct Backlog {
    /// The unsent bytes at the last check, and all that the socket has taken since.
    bytes: u32,
    /// The connection is in `ClientSockets::backlogs`.
    is_listed: bool,
    /// Whether the last check found unsent bytes. Only then does progress show that the client is alive, because the
    /// kernel of a frozen client also accepts bytes until its buffer is full.
    pub is_lagging: bool,
}

impl Backlog {
    /// Counts sent bytes. A connection is queued for checking only after it has been sent more than a small reply.
    #[inline]
    pub(super) fn on_sent(&mut self, id: ConnId, count: usize, listed: &mut VecDeque<ConnId>) {
        self.bytes = self.bytes.wrapping_add(count as u32);
        if self.bytes as usize >= SMALL_BYTES && !std::mem::replace(&mut self.is_listed, true) {
            listed.push_back(id);
        }
    }
}

impl ClientSockets {
    /// Reports each listed client's progress to the shard. While a client lags, its kernel buffer is
    /// limited, and closing its socket discards that buffer, so that stale replies are not delivered later.
    pub(crate) fn check_backlogs(&mut self, shard: &mut Shard, now: Now, out: &mut Effects) {
        for _ in 0..self.backlogs.len().min(CHECKS_PER_TICK) {
            let Some(id) = self.backlogs.pop_front() else { return };
            let Some(conn) = get(&mut self.conns, id) else { continue };
            let bytes = unsent_bytes(&conn.stream);
            let has_progressed = conn.backlog.is_lagging && bytes < conn.backlog.bytes;
            // The shard returns whether the client has a session. Other connections are not tracked further.
            let has_session = (bytes > 0 || has_progressed) && shard.on_backlog(id, has_progressed, now, out);
            let is_lagging = has_session && bytes > 0;
            match (conn.backlog.is_lagging, is_lagging) {
                (false, true) => {
                    limit_unsent(&conn.stream, Some(UNSENT_BYTES_MAX));
                    reset_on_close(&conn.stream); // In case this process is killed.
                }
                (true, false) => {
                    limit_unsent(&conn.stream, None);
                    let _ = SockRef::from(&conn.stream).set_linger(None);
                }
                _ => {}
            }
            conn.backlog = Backlog { bytes, is_listed: is_lagging, is_lagging };
            self.backlogs.extend(is_lagging.then_some(id));
        }
    }
}
