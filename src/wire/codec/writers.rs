//! The packets that carry notes (`state::writers`) from a leader to its learners.
//!
//! A learner asks for notes only if its leader has answered with ringkeeper's extension of REVALIDATE (`lease.rs`).
//! Apache ZooKeeper lacks that extension, so it never receives these packets.
//!
//! ```text
//!   learner -> leader    ASK                      once for each connection
//!   leader  -> learner   NOTES, data: records     the initial notes, then each new note before its proposal
//! ```

use super::peer::PacketKind;

pub const ASK: PacketKind = PacketKind::Unknown(1003);
pub const NOTES: PacketKind = PacketKind::Unknown(1004);
