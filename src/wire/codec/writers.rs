//! The packets that carry the notes on who made each transaction (`state::writers`). Only a learner asks whose leader
//! has answered with the terms of a lease, so Apache's members and those of ringkeeper 0.1 get neither.
//!
//! ```text
//!   learner -> leader    ASK                      once for a link
//!   leader  -> learner   NOTES, data: records     the run so far, and then each note before its proposal
//! ```

use super::peer::PacketKind;

pub const ASK: PacketKind = PacketKind::Unknown(1003);
pub const NOTES: PacketKind = PacketKind::Unknown(1004);
