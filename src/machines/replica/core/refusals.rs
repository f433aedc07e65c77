//! Counts and logs the writes that validation refuses for a cause that the operator must remove. The client's error
//! code does not name that cause.

use ringkeeper_state::access::Action;
use ringkeeper_state::mail::Submit;
use ringkeeper_state::prep::exhausted_parent;
use ringkeeper_wire::base::{ErrorCode, Now, Throttle, path};
use ringkeeper_wire::codec::Reader;
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::request::MultiOp;

use super::Core;

/// One throttle for each line, so that a flood of one does not hide the other.
pub(super) struct RefusedCreatesLog {
    sequential: Throttle,
    ttl: Throttle,
}

impl Default for RefusedCreatesLog {
    fn default() -> RefusedCreatesLog {
        RefusedCreatesLog { sequential: Throttle::new(1, 10_000), ttl: Throttle::new(1, 10_000) }
    }
}

impl Core {
    /// Validation has failed a write with `code`. `index` is the failed operation of a multi. The tree must still be as
    /// validation saw it.
    pub(super) fn on_invalid_write(&mut self, code: ErrorCode, submit: &Submit, index: usize, now: Now) {
        if !matches!(code, ErrorCode::QuotaExceeded | ErrorCode::BadArguments | ErrorCode::Unimplemented) {
            return;
        }
        let mut record = Reader::new(&submit.body);
        let write = match submit.op {
            OpCode::Multi => Write::decode_multi(record).map(|mut ops| ops.swap_remove(index)),
            op => Write::decode(op.code(), &mut record),
        };
        match (code, write) {
            (ErrorCode::QuotaExceeded, Ok(write)) => {
                self.telemetry.metrics.quota_exceeded(path::namespace(Action::of_write(&write).1));
            }
            (ErrorCode::BadArguments, Ok(Write::Plain(MultiOp::Create(create)))) => {
                if let Some(parent) = exhausted_parent(&self.tree, &create)
                    && let Some(left_out) = self.refused_creates_log.sequential.allow(now.mono)
                {
                    tracing::error!(
                        code = "RK4040",
                        parent = parent.path(),
                        left_out,
                        "a sequential create is refused, because the parent's sequence counter has reached its end, and \
                         a child has the last number; move the parent's clients to a new parent"
                    );
                }
            }
            (ErrorCode::Unimplemented, Ok(Write::Plain(MultiOp::Create(_)))) if self.settings.rules.extended_types => {
                if let Some(member) = self.possible_apache
                    && let Some(left_out) = self.refused_creates_log.ttl.allow(now.mono)
                {
                    tracing::warn!(
                        code = "RK4041",
                        %member,
                        left_out,
                        "a TTL znode is refused, because a member may run Apache ZooKeeper, which would delete it; \
                         to allow TTL znodes, add extendedTypesEnabled=true to zoo.cfg on every member"
                    );
                }
            }
            _ => {}
        }
    }
}
