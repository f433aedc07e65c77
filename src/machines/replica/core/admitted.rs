//! Checks the size of every transaction before it is logged (ZOOKEEPER-4306).
//!
//! An Apache follower disconnects if a transaction exceeds `jute.maxbuffer` plus its extra size, and the next leader
//! would send the same transaction again. Checking the request is not enough, because its transaction can be much
//! longer:
//!
//! - each byte of invalid UTF-8 becomes three bytes;
//! - the ACL scheme `auth` expands to all identities of the client;
//! - a closeSession lists the session's ephemerals.

use ringkeeper_state::mail::metrics::{Counter, Limit};
use ringkeeper_wire::base::{ErrorCode, Now, SessionId};
use ringkeeper_wire::codec::txn::Txn;

use super::Core;

/// A transaction that every member can log. Only these can be proposed.
#[derive(Debug)]
pub(crate) struct Admitted<'a>(Txn<'a>);

impl<'a> Admitted<'a> {
    // Transactions of these kinds are always short.

    pub(crate) fn error(code: ErrorCode) -> Admitted<'a> {
        Admitted(Txn::Error { code: code.code() })
    }

    pub(crate) fn create_session(timeout_ms: i32) -> Admitted<'a> {
        Admitted(Txn::CreateSession { timeout_ms })
    }

    /// A closeSession without a list of ephemerals. Each server looks them up itself.
    pub(crate) fn close_session() -> Admitted<'a> {
        Admitted(Txn::CloseSession { ephemerals: None })
    }

    pub(crate) fn txn(&self) -> &Txn<'a> {
        &self.0
    }
}

impl Core {
    /// `None` if the log entry of `txn` would be longer than `record_bytes_max`.
    pub(crate) fn admit<'a>(&self, txn: Txn<'a>) -> Option<Admitted<'a>> {
        (txn.entry_bytes() <= self.settings.record_bytes_max).then_some(Admitted(txn))
    }

    /// A client's request makes a transaction that is too long for the log. Returns the error for the client.
    pub(crate) fn on_txn_too_long(&mut self, session: SessionId, now: Now) -> ErrorCode {
        self.telemetry.metrics.count(Counter::LargeRequestsRejected);
        if let Some(left_out) = self.refusal_log.allow(now.mono) {
            tracing::warn!(
                code = "RK4006",
                %session,
                left_out,
                bytes_max = self.settings.record_bytes_max,
                "a client's write is refused: its transaction is too large for the ensemble's members. To allow it, \
                 raise jute.maxbuffer on every member"
            );
        }
        ErrorCode::MarshallingError
    }

    /// A recursive removal does not fit into one transaction.
    pub(crate) fn on_removal_too_large(&mut self, session: SessionId, now: Now) {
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
    pub(crate) fn on_multi_too_long(&mut self, session: SessionId, operations: usize, now: Now) -> ErrorCode {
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
