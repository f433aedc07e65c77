//! Checks that no session expires while its client still considers itself connected (invariants 49, 50).
//!
//! Otherwise a lock, which is an ephemeral znode, could have two holders. Members prevent this by answering clients
//! only while they have a lease.

use std::collections::BTreeMap;

use ringkeeper_wire::marks::mark;

use super::machine::Machine;
use super::member::DRIFT_PER_MILLE;
use super::world::{Cluster, Connection};
use crate::client_checker::ClientChecker;
use crate::commit::Expired;
use crate::failure::{Failure, violation};

/// When the expiry of each session was committed, in microseconds.
#[derive(Default)]
pub(super) struct Expiries(BTreeMap<i64, u64>);

impl Expiries {
    /// Fails if the connection got a reply to a request that was sent after its session expired.
    pub(super) fn check_answer(&self, checker: &ClientChecker, client_view: &ClientView) -> Result<(), Failure> {
        match self.0.get(&checker.session).filter(|ended| **ended < client_view.answered) {
            Some(ended) => Err(violation!(
                [49],
                "session {:#x} got a reply to a request sent {} ms after its expiry",
                checker.session,
                (client_view.answered - ended) / 1000
            )),
            None => Ok(()),
        }
    }
}

/// Tracks whether a client library considers itself connected. It does so until it has received nothing for two thirds
/// of its session timeout. Times are in microseconds.
#[derive(Debug)]
pub(super) struct ClientView {
    /// When the client sent its last answered request, or its handshake.
    answered: u64,
    /// When the server last released a reply or an event for sending.
    released_at: u64,
    /// Earlier output is still waiting for the client to read it. The server is not responsible for that delay.
    has_backlog: bool,
    /// The longest time from one answered request to the answer of the next.
    longest_pause: u64,
}

impl ClientView {
    pub(super) fn new(now: u64) -> ClientView {
        ClientView { answered: now, released_at: now, has_backlog: false, longest_pause: 0 }
    }

    /// Records that the shard has released output. `asked_at` is when the last answered request was sent.
    pub(super) fn on_output(&mut self, asked_at: u64, now: u64) {
        if asked_at > self.answered {
            self.longest_pause = self.longest_pause.max(now - self.answered);
        }
        self.answered = self.answered.max(asked_at);
        // Output normally restarts the client's read timeout now. But output behind a backlog is late because the
        // client reads slowly. The server's guarantee then counts only from when the request was sent.
        self.released_at =
            if std::mem::replace(&mut self.has_backlog, true) { self.released_at.max(asked_at) } else { now };
    }

    pub(super) fn on_drained(&mut self) {
        self.has_backlog = false;
    }

    /// Whether the client still considers itself connected, with a margin for clock drift.
    fn feels_connected(&self, timeout_ms: i32, now: u64) -> bool {
        // A server holds back watch events from a silent client, because each event restarts the client's read timeout.
        // It does not do so for a client that is known to ping very late. For such a client, count from its last
        // answered request instead of from the last output.
        // Milliseconds times 620 gives 62 % of the timeout in microseconds. Likewise, 666 gives two thirds.
        let pings_late = self.longest_pause > timeout_ms as u64 * 620 && mark("a client pings late");
        now - if pings_late { self.answered } else { self.released_at }
            < timeout_ms as u64 * (666 - 2 * DRIFT_PER_MILLE)
    }
}

impl<M: Machine> Cluster<M> {
    /// The expiry of these sessions is committed. None of their clients may still consider itself connected.
    pub(super) fn check_expired(&mut self, expired: Vec<Expired>) -> Result<(), Failure> {
        for Expired { session, may_be_in_use } in expired {
            self.expiry.forget(session);
            if !self.ground_truth.is_ensemble {
                continue; // `standalone_expiry` is stricter.
            }
            if may_be_in_use {
                // Replies may continue for up to the longest session timeout.
                self.expiries.0.insert(session, self.now_us + 20 * self.plan.tick_ms as u64 * 1000);
                continue;
            }
            self.expiries.0.insert(session, self.now_us);
            let is_still_connected = |(id, Connection { link, client_view, .. }): &(&u64, &Connection)| {
                let sees_close = !link.is_black_holed && (link.closing || !link.is_open_at_server);
                let is_used = link.client.is_some_and(|client| self.clients[client].link == Some(**id));
                link.checker.session == session
                    && is_used
                    && !sees_close
                    && client_view.feels_connected(link.checker.timeout_ms, self.now_us)
            };
            if let Some((id, Connection { member, client_view, link, .. })) =
                self.connections.iter().find(is_still_connected)
            {
                return Err(violation!(
                    [49],
                    "session {session:#x} of {} ms has expired, but its client is connected to member {member} by link {id}: \
                     {client_view:?}",
                    link.checker.timeout_ms
                ));
            }
        }
        Ok(())
    }
}
