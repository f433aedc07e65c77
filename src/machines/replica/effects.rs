//! The replica does no I/O itself. It appends effects to this buffer, and its driver carries them out after each event.

use ringkeeper_state::journal::DiskEffect;
use ringkeeper_state::mail::{Audited, ToShard};
use ringkeeper_wire::base::{Instant, ShardId, Zxid};

use super::{PeerEffect, RangeEffect, RangeNews, ReloadOrder, ReloadResult};

/// Why the server must stop.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Halt(pub String);

/// The state to read from disk again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reload {
    /// The latest state on disk.
    All,
    /// The state at exactly this zxid.
    Through(Zxid),
    /// The last state at or below this zxid.
    Below(Zxid),
}

/// A long read of the disk. It runs on another thread, and any other news may come before its [`ReadNews`].
#[derive(Debug)]
pub enum ReadEffect {
    /// A range of the journal, for a learner.
    JournalRange(RangeEffect),
    /// The whole state, to replace the one in memory.
    Reload(Box<ReloadOrder>),
}

pub enum ReadNews {
    JournalRange(RangeNews),
    Reloaded(Box<ReloadResult>),
}

/// The driver keeps the order within each list. The lists are independent of each other.
#[derive(Default, Debug)]
pub struct Effects {
    /// Messages to shards. A broadcast appears once for each shard.
    pub mail: Vec<(ShardId, ToShard)>,
    /// Operations on journal and snapshot files.
    pub disk: Vec<DiskEffect>,
    pub reads: Vec<ReadEffect>,
    /// Connections to other members, and the epoch files.
    pub peer: Vec<PeerEffect>,
    /// Records for the audit log, in commit order.
    pub audit: Vec<Audited>,
    /// The replica needs a turn at this time. Until then, each turn asks again.
    pub wake_at: Option<Instant>,
    /// The server cannot go on (its disk failed): stop listening, tell the operator, exit non-zero.
    pub halt: Option<Halt>,
}
