//! The body of the reply to a write.

use super::Core;
use crate::base::ErrorCode;
use crate::codec::opcode::OpCode;
use crate::codec::{Malformed, Reader, Writer};
use crate::mail::{Body, Changes};
use crate::tree::Change;

impl Core {
    /// The reply's body for a successful `op`. The first change is that of the znode itself; the usage of a quota comes behind
    /// it.
    pub fn reply_body(&self, op: OpCode, changes: &Changes) -> Body {
        let node = changes.iter().find_map(|change| match change {
            Change::Insert { node, .. } | Change::SetData { node, .. } | Change::SetAcl { node } => Some(node),
            _ => None,
        });
        let Some(node) = node else { return Body::None };
        let stat = || self.tree.current(node).map(|found| found.stat()).unwrap_or_default();
        match op {
            OpCode::Create => Body::Path(node.clone()),
            OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => Body::PathStat(node.clone(), stat()),
            OpCode::SetData | OpCode::SetAcl => Body::Stat(stat()),
            OpCode::Reconfig => {
                let mut body = Vec::new();
                Writer(&mut body).buffer(node.data());
                Writer(&mut body).stat(&stat());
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
