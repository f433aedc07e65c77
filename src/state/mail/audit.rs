//! What the audit log hears of (parity 15.2).

use bytes::Bytes;
use ringkeeper_wire::base::{AuthIds, ErrorCode, SessionId};
use ringkeeper_wire::codec::opcode::OpCode;

use super::Body;
use crate::tree::Znode;

#[derive(Clone, Debug)]
pub enum Audited {
    Deed(Deed),
    /// A session's end, which deleted these.
    Ended {
        session: SessionId,
        ephemerals: Vec<Znode>,
    },
    /// A caller of the admin port asked for this.
    Command {
        operation: &'static str,
        ids: AuthIds,
        outcome: Outcome,
    },
    /// The server itself did this.
    Server {
        operation: &'static str,
        outcome: Outcome,
    },
}

/// What came of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Success,
    Failure,
    /// The server begins to stop: what comes of that is not known when it is written down.
    Invoked,
}

/// A write that a client of this server asked for, and what came of it.
#[derive(Clone, Debug)]
pub struct Deed {
    pub session: SessionId,
    pub op: OpCode,
    /// The request's record, as the client sent it.
    pub request: Bytes,
    pub ids: AuthIds,
    /// What the client is answered.
    pub error: Option<ErrorCode>,
    pub body: Body,
}

impl Audited {
    /// About the memory that it takes, in bytes.
    pub fn weight(&self) -> usize {
        const EACH: usize = 256;
        match self {
            Audited::Deed(deed) => EACH + deed.request.len(),
            Audited::Ended { ephemerals, .. } => EACH * ephemerals.len(),
            Audited::Command { .. } | Audited::Server { .. } => EACH,
        }
    }
}
