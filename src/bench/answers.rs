//! Constant replies for a dummy server that keeps no state.
//!
//! Two servers send them: the built-in server of `--measure generator` (`mirror.rs`), and the baseline server that
//! `benches/versus` compares with the real servers.

use super::{plan, wire};

/// The constant replies, as whole frames with xid 0.
pub struct Answers {
    connect: Vec<u8>,
    header: Vec<u8>,
    path: Vec<u8>,
    data: Vec<u8>,
    stat: Vec<u8>,
    children: Vec<u8>,
    children2: Vec<u8>,
    multi: Vec<u8>,
    failed_multi: Vec<u8>,
}

impl Answers {
    /// The replies of a server whose znodes all have `value_bytes` bytes of data.
    pub fn new(value_bytes: usize) -> Self {
        fn frame(fill: impl for<'a> FnOnce(wire::FrameWriter<'a>) -> wire::FrameWriter<'a>) -> Vec<u8> {
            let mut out = Vec::new();
            // The reply header: xid 0, zxid 1, no error.
            fill(wire::FrameWriter::bare(&mut out).int(0).long(1).int(0)).finish();
            out
        }
        fn stat(writer: wire::FrameWriter<'_>) -> wire::FrameWriter<'_> {
            // A stat is 68 bytes, all zero here.
            (0..17).fold(writer, |writer, _| writer.int(0))
        }
        let value = plan::value(value_bytes);
        let mut connect = Vec::new();
        // Protocol version, timeout in milliseconds, session id, password, read-only flag.
        wire::FrameWriter::bare(&mut connect).int(0).int(30_000).long(1).buffer(&[0; 16]).flag(false).finish();
        Answers {
            connect,
            header: frame(|w| w),
            path: frame(|w| w.buffer(b"/a/path/as/long/as/most")),
            data: frame(|w| stat(w.buffer(&value))),
            stat: frame(stat),
            children: frame(|w| w.int(0)),
            children2: frame(|w| stat(w.int(0))),
            // Results of check and setData, then the end of the list.
            multi: frame(|w| {
                stat(w.int(wire::op::CHECK).flag(false).int(0).int(wire::op::SET_DATA).flag(false).int(0))
                    .int(-1)
                    .flag(true)
                    .int(-1)
            }),
            // Two error results, NoNode (-101) and RuntimeInconsistency (-2), then the end of the list.
            failed_multi: frame(|w| {
                w.int(-1).flag(false).int(-101).int(-101).int(-1).flag(false).int(-2).int(-2).int(-1).flag(true).int(-1)
            }),
        }
    }

    /// The `ConnectResponse`.
    pub fn greeting(&self) -> &[u8] {
        &self.connect
    }

    /// The reply to a request of type `op`. The caller fills in the xid.
    #[inline]
    pub fn to(&self, op: i32) -> &[u8] {
        match op {
            wire::op::GET_DATA => &self.data,
            wire::op::SET_DATA | wire::op::EXISTS => &self.stat,
            wire::op::CREATE => &self.path,
            wire::op::GET_CHILDREN => &self.children,
            wire::op::GET_CHILDREN2 => &self.children2,
            wire::op::MULTI | wire::op::MULTI_READ => &self.multi,
            _ => &self.header,
        }
    }

    /// The reply to a multi whose first operation failed with NoNode.
    pub(crate) fn to_failed_multi(&self) -> &[u8] {
        &self.failed_multi
    }
}
