//! Checks that sessions read their own writes (invariant 6).
//!
//! A read must show every earlier write of its session that ever commits, even if that write got no reply. The xids of
//! a simulated session increase across connections, so they give the order of its requests.

use std::collections::BTreeMap;

use crate::failure::{Failure, violation};

#[derive(Default)]
pub(crate) struct OwnWrites {
    /// The zxids of the writes that have taken effect, by (session, xid).
    writes: BTreeMap<(i64, i32), i64>,
    /// The highest xid of each session's answered reads.
    last_read: BTreeMap<i64, i32>,
}

impl OwnWrites {
    /// Records a committed write. Fails if a later read of the session has already been answered.
    pub(crate) fn on_committed(&mut self, session: i64, xid: i32, zxid: i64) -> Result<(), Failure> {
        self.writes.insert((session, xid), zxid);
        match self.last_read.get(&session).filter(|read| **read > xid) {
            Some(read) => Err(violation!([6], "its session's later read {read} has missed this write")),
            None => Ok(()),
        }
    }

    /// Records a read that was answered at `zxid`. Fails if the session's previous write has a higher zxid.
    pub(crate) fn on_read(&mut self, session: i64, xid: i32, zxid: i64) -> Result<(), Failure> {
        self.last_read.entry(session).and_modify(|last| *last = xid.max(*last)).or_insert(xid);
        match self.writes.range((session, i32::MIN)..(session, xid)).next_back().filter(|(_, at)| **at > zxid) {
            Some(((_, write), at)) => Err(violation!([6], "the read misses its session's write {write} at {at:#x}")),
            None => Ok(()),
        }
    }
}
