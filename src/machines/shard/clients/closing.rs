//! Closes client connections that time out or break a rule, and frees their watches, requests and buffers.

use ringkeeper_auth::sasl::{Progress, TicketOrder};
use ringkeeper_state::mail::ToReplica;
use ringkeeper_state::mail::metrics::Counter;
use ringkeeper_wire::base::{ConnId, Now, Origin, limits};

use crate::admin::Word;
use crate::shard::clients::Clients;
use crate::shard::clients::conn::{Conn, Phase};
use crate::shard::reports::counters::Counters;
use crate::shard::reports::words::LIST_MS_MAX;
use crate::shard::{Close, Effects, Settings};

impl Clients {
    /// Frees the buffers of idle connections, and closes those that are silent for too long (parity W-10, W-11). Each
    /// tick checks a part of the slots, so each slot is checked about once a second.
    pub(crate) fn check_idle_conns(
        &mut self,
        counters: &mut Counters,
        settings: &Settings,
        now: Now,
        out: &mut Effects,
    ) {
        const TICKS_PER_FULL_SCAN: usize = 20;
        const TRIM_AFTER_IDLE_MS: u64 = 500;
        let end = self.conns.slot_count() as u32;
        let count = (self.conns.slot_count() / TICKS_PER_FULL_SCAN + 1) as u32;
        for _ in 0..count.min(end) {
            if self.next_idle_check_slot >= end {
                self.next_idle_check_slot = 0;
            }
            let slot = self.next_idle_check_slot;
            self.next_idle_check_slot += 1;
            let granularity = settings.sessionless_timeout_ms;
            let Some(c) = self.conns.by_slot_mut(slot) else { continue };
            let conn = c.id;
            match c.phase {
                Phase::Closing if c.output.is_empty() => self.conns.free(conn),
                _ if now.mono.millis() < idle_deadline_ms(c, granularity) => {
                    if now.mono.millis_since(c.last_active) >= TRIM_AFTER_IDLE_MS {
                        c.trim();
                        self.conns.recount_memory(conn);
                    }
                }
                // The client does not read its last replies.
                Phase::Closing => {
                    out.close.push(Close { conn, abort: true });
                    self.conns.free(conn);
                }
                Phase::Live => {
                    self.close_for_fault(conn, "the connection was idle for longer than its session timeout", now, out)
                }
                Phase::Accepted | Phase::Connecting { .. } | Phase::Asking(_) => {
                    counters.metrics.count(Counter::SessionlessConnectionsExpired);
                    self.close_for_fault(conn, "the client has not opened a session in time", now, out);
                }
            }
        }
    }

    /// Closes a connection because the client broke a rule or a limit was reached, and logs the reason. Its output is
    /// sent first, unless it is long.
    pub(crate) fn close_for_fault(&mut self, conn: ConnId, reason: &str, now: Now, out: &mut Effects) {
        self.log_fault(conn, reason, now);
        self.close_after_fault(conn, out);
    }

    /// As [`Clients::close_for_fault`], for a fault that the caller has logged.
    pub(crate) fn close_after_fault(&mut self, conn: ConnId, out: &mut Effects) {
        let has_long_output = self.conns.get(conn).is_some_and(|c| c.output.len() > limits::LAST_OUTPUT_BYTES_MAX);
        self.disconnect(Close { conn, abort: has_long_output }, out);
    }

    /// As [`Clients::close_for_fault`], but resets the connection and never sends its output.
    pub(crate) fn abort_for_fault(&mut self, conn: ConnId, reason: &str, now: Now, out: &mut Effects) {
        self.log_fault(conn, reason, now);
        self.disconnect(Close { conn, abort: true }, out);
    }

    fn log_fault(&mut self, conn: ConnId, reason: &str, now: Now) {
        if let Some(c) = self.conns.get(conn)
            && c.phase != Phase::Closing
            && let Some(left_out) = self.fault_log.allow(now.mono)
        {
            tracing::warn!(code = "RK4003", peer = %c.peer, session = %c.session, reason, left_out, "closing a client's connection");
        }
    }

    /// Closes a connection when its output has been sent.
    pub(crate) fn close(&mut self, conn: ConnId, out: &mut Effects) {
        self.disconnect(Close { conn, abort: false }, out);
    }

    /// Frees the connection's state, and orders the driver to close the socket. `abort` resets it without sending its
    /// output.
    pub(crate) fn disconnect(&mut self, close: Close, out: &mut Effects) {
        let Close { conn, abort } = close;
        let Some(c) = self.conns.get(conn) else { return };
        if c.phase == Phase::Closing {
            return;
        }
        // Output is withheld when the session may have expired, so that output must not be sent.
        let abort = abort || c.is_withheld && c.has_unsent();
        // A late reply would make the client believe that its session is still alive. So the driver resets the socket
        // if replies are unsent at this deadline.
        self.delivery_deadlines.insert(conn.slot, (c.phase == Phase::Live).then(|| c.delivery_deadline()));
        // Before a normal close, move the waiting watch events and the rest of a long reply into the output.
        if !abort && !c.is_withheld && self.deferred_events.has(conn.slot) {
            self.copy_deferred_events(conn.slot, out);
        }
        if !abort {
            self.copy_last_reply(conn, out);
        }
        self.release_conn_state(conn, out);
        out.close.push(Close { conn, abort });
        if abort || self.conns.get(conn).is_some_and(|c| c.output.is_empty()) {
            self.conns.free(conn);
        }
    }

    /// Drops all state of a connection except its unsent output, and notifies the replica.
    pub(crate) fn release_conn_state(&mut self, conn: ConnId, out: &mut Effects) {
        self.forget_login(conn, out);
        let Some(c) = self.conns.get_mut(conn) else { return };
        if matches!(c.phase, Phase::Connecting { .. } | Phase::Live | Phase::Asking(_)) {
            let origin = Origin { shard: self.shard, conn };
            out.mail.push(ToReplica::Gone { origin, session: c.session });
        }
        c.phase = Phase::Closing;
        c.input = Vec::new();
        c.long_request = None;
        c.extras.drop_input();
        self.pending_reads.remove(&conn);
        while let Some(pending) = self.conns.get_mut(conn).and_then(|c| c.queue.pop()) {
            self.outstanding.remove(pending.bytes());
        }
        self.keeper_requests.remove(&conn);
        self.watches.forget(conn.slot);
        self.deferred_events.take(conn.slot, |_| {});
        self.paused.remove(&conn.slot);
        self.awaiting_flush.remove(&conn);
        self.word_requests.replies.forget(conn);
    }

    /// Tells the driver to drop the Kerberos context of an unfinished login.
    pub(super) fn forget_login(&mut self, conn: ConnId, out: &mut Effects) {
        let is_login_pending = self.conns.get(conn).is_some_and(|c| c.sasl == Progress::Challenged);
        if is_login_pending && self.uses_kerberos {
            self.pending_logins.remove(&conn);
            out.logins.push((conn, TicketOrder::Forget));
        }
    }
}

/// When a silent connection is closed, in milliseconds of the monotonic clock. As in ZK's ExpiryQueue, it is rounded up
/// to a multiple of the granularity (parity W-10, W-11).
pub(crate) fn idle_deadline_ms(c: &Conn, granularity_ms: u64) -> u64 {
    let granularity_ms = granularity_ms.max(1);
    let timeout_ms = match c.phase {
        Phase::Live => c.timeout_ms.max(0) as u64,
        // Listing all watches can take long, so these four-letter words get at least a minute.
        Phase::Asking(Word::Wchs | Word::Wchc | Word::Wchp) => granularity_ms.max(LIST_MS_MAX),
        _ => granularity_ms,
    };
    ((c.last_active.millis() + timeout_ms) / granularity_ms + 1) * granularity_ms
}
