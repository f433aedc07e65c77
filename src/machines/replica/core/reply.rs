//! The body of the reply to a write.

use ringkeeper_state::mail::{Body, Changes, written};
use ringkeeper_wire::base::ErrorCode;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Malformed, Reader, Writer};

use super::Core;

impl Core {
    /// The reply's body for a successful `op`.
    pub fn reply_body(&self, op: OpCode, changes: &Changes) -> Body {
        let Some(node) = written(changes) else { return Body::None };
        match op {
            OpCode::Create => Body::Path(node.clone()),
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => Body::PathStat(node.clone()),
            OpCode::SetData | OpCode::SetAcl => Body::Stat,
            OpCode::Reconfig => {
                let mut body = Vec::new();
                Writer(&mut body).buffer(node.data());
                Writer(&mut body).stat(&self.tree.stat_of(node));
                Body::Encoded(body.into())
            }
            _ => Body::None,
        }
    }
}

/// The error that ZooKeeper answers when a request fails in its code after it got a zxid. A null path is a bad argument where
/// paths are validated first.
pub fn code_of(op: OpCode, malformed: Malformed) -> ErrorCode {
    match op {
        OpCode::SetData | OpCode::SetAcl if malformed == Malformed::NULL_STRING => ErrorCode::BadArguments,
        _ => ErrorCode::MarshallingError,
    }
}

/// `sync` answers with the path it was asked for, even a null one.
pub fn sync_echo(body: &[u8]) -> Body {
    let path = Reader::new(body).string_or_null().ok().flatten();
    let mut echo = Vec::new();
    match path {
        Some(path) => Writer(&mut echo).string(&path),
        None => Writer(&mut echo).buffer(None),
    }
    Body::Encoded(echo.into())
}
