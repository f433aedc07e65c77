//! Which transactions may enter the log. One rule holds for all of them, however they come about.
//!
//! A transaction may be much longer than the request it comes from: bytes that are no UTF-8 become three each, the ACL
//! scheme `auth` becomes all identities of the client, a session that ends lists its ephemerals. Apache's followers
//! refuse what is longer than `jute.maxbuffer` and its extra size allow, and leave; the next leader would send it to
//! them again. So the limit is checked on the transaction, not on the request, and nothing is logged unchecked
//! (ZOOKEEPER-4306).

use ringkeeper_state::mail::metrics::{Counter, Limit};
use ringkeeper_wire::base::{ErrorCode, Now, SessionId};
use ringkeeper_wire::codec::txn::Txn;

use super::Core;

/// A transaction that every member can log. Only these can be proposed.
#[derive(Debug)]
pub struct Admitted<'a>(Txn<'a>);

impl<'a> Admitted<'a> {
    /// `None` if its log entry would be longer than `bytes_max`.
    fn new(txn: Txn<'a>, bytes_max: usize) -> Option<Admitted<'a>> {
        (txn.entry_bytes() <= bytes_max).then_some(Admitted(txn))
    }

    // Transactions of these kinds are always short.

    pub fn error(code: ErrorCode) -> Admitted<'a> {
        Admitted(Txn::Error { code: code.code() })
    }

    pub fn create_session(timeout_ms: i32) -> Admitted<'a> {
        Admitted(Txn::CreateSession { timeout_ms })
    }

    /// Without a list: every server deletes what the session owns.
    pub fn close_session() -> Admitted<'a> {
        Admitted(Txn::CloseSession { ephemerals: None })
    }

    pub fn txn(&self) -> &Txn<'a> {
        &self.0
    }
}

impl Core {
    pub fn admit<'a>(&self, txn: Txn<'a>) -> Option<Admitted<'a>> {
        Admitted::new(txn, self.settings.record_bytes_max)
    }

    /// A client's request makes a transaction that is too long for the log. Returns the error for the client.
    pub fn on_txn_too_long(&mut self, session: SessionId, now: Now) -> ErrorCode {
        self.telemetry.metrics.count(Counter::LargeRequestsRejected);
        if let Some(left_out) = self.refusal_log.allow(now.mono) {
            tracing::warn!(
                code = "RK4006",
                %session,
                left_out,
                bytes_max = self.settings.record_bytes_max,
                "a client's write is refused: its transaction is too large for the ensemble's members; if it \
                 is wanted, raise jute.maxbuffer on all of them"
            );
        }
        ErrorCode::MarshallingError
    }

    /// A recursive removal does not fit into one transaction.
    pub fn on_removal_too_large(&mut self, session: SessionId, now: Now) {
        self.telemetry.metrics.meet(Limit::Multi);
        if let Some(left_out) = self.refusal_log.allow(now.mono) {
            tracing::warn!(
                code = "RK4007", %session, left_out,
                "a client's recursive removal is refused as too large: see ringkeeper.maxMultiOperations and \
                 jute.maxbuffer"
            );
        }
    }

    /// A client's multi would keep all other clients waiting for too long. Returns the error for the client.
    pub fn on_multi_too_long(&mut self, session: SessionId, operations: usize, now: Now) -> ErrorCode {
        self.telemetry.metrics.meet(Limit::Multi);
        if let Some(left_out) = self.refusal_log.allow(now.mono) {
            tracing::warn!(
                code = "RK4007",
                %session,
                operations,
                left_out,
                "a client's multi has too many operations: see ringkeeper.maxMultiOperations"
            );
        }
        ErrorCode::MarshallingError
    }
}
