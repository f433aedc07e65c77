//! Writes the reply to a request that was refused. Every refusal of a multi passes through here, because it needs a
//! result for each operation: the C client's `zoo_multi` reads results whatever the header says, and aborts its process
//! if there are none.

use ringkeeper_wire::base::{ErrorCode, Xid, Zxid};
use ringkeeper_wire::codec::extension::Write;
use ringkeeper_wire::codec::opcode::OpCode;
use ringkeeper_wire::codec::{Reader, reply};

use crate::shard::clients::conn::Conn;
use crate::shard::reads::announced::KeeperFlagsRead;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rejection {
    pub error: ErrorCode,
    scope: Scope,
}

/// What the error applies to.
#[derive(Clone, Copy, Debug)]
enum Scope {
    /// A request that is no multi.
    Single,
    /// One operation of a multi. `index` is less than `op_count`.
    Operation {
        index: u32,
        op_count: u32,
    },
    Multi {
        op_count: u32,
    },
    /// A multi whose operations cannot be counted.
    UnreadableMulti,
}

impl From<ErrorCode> for Rejection {
    /// For a request that is no multi.
    fn from(error: ErrorCode) -> Rejection {
        Rejection { error, scope: Scope::Single }
    }
}

impl Rejection {
    /// Refuses a whole request of any kind. `op` is the code that the client sent, and `record` follows the header.
    #[cold]
    pub(crate) fn of_request(op: i32, record: &[u8], error: ErrorCode) -> Rejection {
        if op != OpCode::Multi.code() {
            return error.into();
        }
        let ops = Write::decode_multi(Reader::new(record));
        Rejection {
            error,
            scope: ops.map_or(Scope::UnreadableMulti, |ops| Scope::Multi { op_count: ops.len() as u32 }),
        }
    }

    pub(crate) fn of_operation(index: u32, op_count: u32, error: ErrorCode) -> Rejection {
        Rejection { error, scope: Scope::Operation { index, op_count } }
    }

    pub(crate) fn result_count(&self) -> u32 {
        match self.scope {
            Scope::Single => 0,
            Scope::Operation { op_count, .. } | Scope::Multi { op_count } => op_count,
            // The C client accepts too few results, but not too many.
            Scope::UnreadableMulti => 1,
        }
    }

    /// Appends the reply to the connection's output.
    ///
    /// The refusal of a whole multi keeps its error in the header, as in ZooKeeper, so kazoo raises it as an exception.
    /// ClickHouse accepts no body after a header with an error, so it gets either the results or that header.
    #[cold]
    pub(crate) fn write(self, c: &mut Conn, xid: Xid, zxid: Zxid) {
        let is_keeper_client = c.extras.flags_read() == KeeperFlagsRead::InFirstRequest;
        let (is_error_in_header, failed_index) = match self.scope {
            Scope::Single => (true, None),
            Scope::Operation { index, .. } => (false, Some(index)),
            Scope::Multi { op_count: 1.. } if is_keeper_client => (false, Some(0)),
            Scope::Multi { .. } | Scope::UnreadableMulti => (true, (!is_keeper_client).then_some(0)),
        };
        reply::reply_with_body(&mut c.output, xid, zxid, is_error_in_header.then_some(self.error), |w| {
            if let Some(index) = failed_index {
                reply::failed_multi(w.0, index as usize, self.error, self.result_count() as usize);
                reply::multi_end(w);
            }
        });
    }
}
