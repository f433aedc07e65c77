//! Checks that leases end in time (invariants 49, 50). A lock is an ephemeral, so it has two holders if a session
//! expires while its client still considers itself connected.

use std::collections::BTreeMap;

use ringkeeper_wire::marks::mark;

use super::machine::Machine;
use super::member::DRIFT_PER_MILLE;
use super::world::{Cluster, Connection};
use crate::client_checker::ClientChecker;
use crate::commit::Expired;
use crate::failure::{Failure, broken};

/// When the expiry of each session was committed, in microseconds.
#[derive(Default)]
pub struct Expiries(BTreeMap<i64, u64>);

impl Expiries {
    /// Checks that a connection's latest answer is not to a request from after its session's expiry.
    pub fn check_answer(&self, checker: &ClientChecker, belief: &Belief) -> Result<(), Failure> {
        match self.0.get(&checker.session).filter(|ended| **ended < belief.answered) {
            Some(ended) => Err(broken!(
                [49],
                "session {:#x} is answered what it asked {} ms after its end",
                checker.session,
                (belief.answered - ended) / 1000
            )),
            None => Ok(()),
        }
    }
}

/// A client library considers itself connected until it has had no packet for two thirds of its timeout.
#[derive(Debug)]
pub struct Belief {
    /// When the last request was sent that has been answered, or the handshake.
    answered: u64,
    /// When a reply or an event was last free to leave.
    told: u64,
    /// Output has waited for the client, whose stall is no fault of the server.
    has_backlog: bool,
    /// The longest time from one answered request to the answer of the next.
    longest_pause: u64,
}

impl Belief {
    pub fn new(now: u64) -> Belief {
        Belief { answered: now, told: now, has_backlog: false, longest_pause: 0 }
    }

    /// The shard has output that it does not withhold.
    pub fn on_output(&mut self, asked_at: u64, now: u64) {
        if asked_at > self.answered {
            self.longest_pause = self.longest_pause.max(now - self.answered);
        }
        self.answered = self.answered.max(asked_at);
        self.told = if std::mem::replace(&mut self.has_backlog, true) { self.told.max(asked_at) } else { now };
    }

    pub fn on_drained(&mut self) {
        self.has_backlog = false;
    }

    /// The client's clock may drift as the members' do.
    fn holds(&self, timeout_ms: i32, now: u64) -> bool {
        // No library that is promised more lets so much time pass.
        let pings_late = self.longest_pause > timeout_ms as u64 * 620 && mark("a client pings late");
        now - if pings_late { self.answered } else { self.told } < timeout_ms as u64 * (666 - 2 * DRIFT_PER_MILLE)
    }
}

impl<M: Machine> Cluster<M> {
    /// The expiry of these sessions is committed. None of their clients may still consider itself connected.
    pub(super) fn ended(&mut self, expired: Vec<Expired>) -> Result<(), Failure> {
        for Expired { session, opened_ms } in expired {
            self.expiry.forget(session);
            if !self.ledger.has_leaders {
                continue; // `standalone_expiry` is stricter.
            }
            if self.ledger.commits.operator_ends.contains(&session) {
                // The operator does not wait for the lease, which ends within the longest timeout.
                self.expiries.0.insert(session, self.now + 20 * self.plan.tick_ms as u64 * 1000);
                continue;
            }
            self.expiries.0.insert(session, self.now);
            let believes = |(id, Connection { link, belief, .. }): &(&u64, &Connection)| {
                let is_told = !link.severed && (link.closing || !link.at_server);
                let is_used = link.client.is_some_and(|client| self.clients[client].link == Some(**id));
                // After a restart, a leader knows only the timeout of the transaction.
                let timeout_ms = link.checker.timeout_ms.min(opened_ms);
                link.checker.session == session && is_used && !is_told && belief.holds(timeout_ms, self.now)
            };
            if let Some((id, Connection { member, belief, link, .. })) = self.connections.iter().find(believes) {
                return Err(broken!(
                    [49],
                    "session {session:#x} of {} ms has expired, but its client is connected to member {member} by link {id}: \
                     {belief:?}",
                    link.checker.timeout_ms
                ));
            }
        }
        Ok(())
    }
}
