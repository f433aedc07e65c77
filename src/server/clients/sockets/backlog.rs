//! Replies that wait in the kernel. A send buffer takes megabytes, and reports room only when much of it is free again.
//! A slow client needs longer than its session's timeout for that, so the shard is told of its progress at each tick.

use std::collections::VecDeque;

use ringkeeper_machines::shard::Effects;
use ringkeeper_sys::socket::{limit_unsent, unsent_bytes};
use ringkeeper_wire::base::{ConnId, Now};
use socket2::SockRef;

use super::{ClientSockets, SMALL_BYTES, abort, get};
use crate::executor::machines::ShardMachine;

/// Each takes a system call.
const CHECKS_PER_TICK: usize = 1024;

/// The kernel goes on sending while this process is paused, so it gets little in advance for a client that lags.
const UNSENT_BYTES_MAX: u32 = 128 << 10;

#[derive(Default)]
pub struct Backlog {
    /// The unsent bytes at the last check, and all that the socket has taken since.
    bytes: u32,
    /// The connection is in `ClientSockets::backlogs`.
    is_listed: bool,
    /// The last check has found unsent bytes. Otherwise taking bytes is no sign of life: the host of a frozen client
    /// does that, too.
    pub lags: bool,
}

impl Backlog {
    #[inline]
    pub fn on_sent(&mut self, id: ConnId, count: usize, listed: &mut VecDeque<ConnId>) {
        self.bytes = self.bytes.wrapping_add(count as u32);
        if self.bytes as usize >= SMALL_BYTES && !std::mem::replace(&mut self.is_listed, true) {
            listed.push_back(id);
        }
    }
}

impl ClientSockets {
    pub fn check_backlogs(&mut self, machine: &mut impl ShardMachine, now: Now, out: &mut Effects) {
        for _ in 0..self.backlogs.len().min(CHECKS_PER_TICK) {
            let Some(id) = self.backlogs.pop_front() else { return };
            let Some(conn) = get(&mut self.conns, id) else { continue };
            let bytes = unsent_bytes(&conn.stream);
            let has_taken = conn.backlog.lags && bytes < conn.backlog.bytes;
            let has_session = (bytes > 0 || has_taken) && machine.on_backlog(id, has_taken, now, out);
            let lags = has_session && bytes > 0;
            match (conn.backlog.lags, lags) {
                (false, true) => {
                    limit_unsent(&conn.stream, Some(UNSENT_BYTES_MAX));
                    abort(&conn.stream); // In case this process is killed.
                }
                (true, false) => {
                    limit_unsent(&conn.stream, None);
                    let _ = SockRef::from(&conn.stream).set_linger(None);
                }
                _ => {}
            }
            conn.backlog = Backlog { bytes, is_listed: lags, lags };
            self.backlogs.extend(lags.then_some(id));
        }
    }
}
