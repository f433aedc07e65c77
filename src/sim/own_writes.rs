//! A session's reads show all its earlier writes that will ever commit, answered or not (invariant 6). The xids of a
//! simulated session give the order in which its client has asked.

use std::collections::BTreeMap;

use crate::failure::{Failure, broken};

#[derive(Default)]
pub struct OwnWrites {
    /// The zxids of the writes that have taken effect, by (session, xid).
    writes: BTreeMap<(i64, i32), i64>,
    /// The highest xid of each session's answered reads.
    last_read: BTreeMap<i64, i32>,
}

impl OwnWrites {
    pub fn on_committed(&mut self, session: i64, xid: i32, zxid: i64) -> Result<(), Failure> {
        self.writes.insert((session, xid), zxid);
        match self.last_read.get(&session).filter(|read| **read > xid) {
            Some(read) => Err(broken!([6], "its session's later read {read} has missed it")),
            None => Ok(()),
        }
    }

    pub fn on_read(&mut self, session: i64, xid: i32, zxid: i64) -> Result<(), Failure> {
        self.last_read.entry(session).and_modify(|last| *last = xid.max(*last)).or_insert(xid);
        match self.writes.range((session, i32::MIN)..(session, xid)).next_back().filter(|(_, at)| **at > zxid) {
            Some(((_, write), at)) => Err(broken!([6], "it misses its session's write {write} at {at:#x}")),
            None => Ok(()),
        }
    }
}
