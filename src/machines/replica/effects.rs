//! The effects that the replica asks of its driver. The caller owns the buffer and drains it after each event.

use ringkeeper_state::journal::{DiskEffect, Succession};
use ringkeeper_state::mail::{Audited, ToShard};
use ringkeeper_wire::base::{ShardId, Zxid};

use super::room::RoomOrder;
use super::{PeerEffect, RewindOrder, StretchEffect};

/// Why the server must stop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Halt(pub String);

/// The state to read from disk again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reload {
    /// Everything there is.
    All,
    /// The state at exactly this zxid.
    Through(Zxid),
    /// The last state at or below it.
    Below(Zxid),
}

#[derive(Default, Debug)]
pub struct Effects {
    /// In order; a message to all shards appears once for each.
    pub mail: Vec<(ShardId, ToShard)>,
    /// Carried out before `disk`.
    pub succession: Option<Succession>,
    pub disk: Vec<DiskEffect>,
    /// Carried out after `disk`, as is `room`.
    pub rewind: Option<RewindOrder>,
    pub room: Option<RoomOrder>,
    /// For the audit log, in the order in which it was committed.
    pub audit: Vec<Audited>,
    /// Connections to other members, and the epoch files.
    pub peer: Vec<PeerEffect>,
    /// Stretches of the journal to be read for learners, away from this core. Answered by `Replica::on_stretch`.
    pub stretches: Vec<StretchEffect>,
    /// Read the disk as `Replica::reload_order` says, after everything else here is carried out.
    pub reload: Option<Reload>,
    /// The server cannot go on (its disk failed): stop listening, tell the operator, exit non-zero.
    pub halt: Option<Halt>,
}
