//! Answers queries about the history of znodes, and plans the writes of `ringkeeper undo`.
//!
//! The history is read from the journal and the snapshots that a server writes anyway, so it adds no work to a write.
//! The caller supplies the files and the last committed zxid, in a [`Source`].
//!
//! | module | job |
//! |---|---|
//! | `changes`, `past` | the two main queries: a list of changes, and a subtree at an earlier time |
//! | `replay`, `base` | rebuild a subtree from a snapshot and the journal |
//! | `timeline`, `index` | find transactions by zxid, time, path or session |
//! | `access`, `caveats` | apply ACLs to an answer, and warn if the answer is incomplete |
//! | `accident`, `reversals`, `undo` | list the changes to undo, find the lost values, and plan the writes |
//! | `upkeep`, `earlier` | keep the needed files across purges and synchronizations |
//! | `records` | the streaming format for long answers |

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

mod access;
mod accident;
pub mod answers;
mod base;
mod bounds;
pub mod caveats;
mod changes;
pub mod committed;
pub mod earlier;
mod error;
mod files;
mod index;
pub mod json;
pub mod moment;
mod past;
pub mod records;
mod replay;
mod reversals;
#[cfg(test)]
mod tests;
mod timeline;
pub mod undo;
pub mod upkeep;
mod writes;

pub use access::{Asker, Present};
pub use accident::AccidentQuery;
pub use bounds::Bounds;
pub use changes::Query;
pub use error::{Error, Gap, Start};
pub use files::{Files, Folder};
pub use ringkeeper_state::journal::packed::Stored;
use ringkeeper_state::journal::{Reach, SegmentId};
use ringkeeper_wire::base::{WallMs, Zxid};
use timeline::Timeline;
pub use writes::{UnlistedEnds, writes_any};

/// One server's history. Each query creates its own `Source`.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    files: &'a dyn Files,
    /// The id of the journal. `floor` is its first segment.
    journal: u64,
    floor: SegmentId,
    /// The newest zxid to show. It is known to be durable, so a journal that ends earlier is damaged.
    through: Zxid,
    bounds: &'a Bounds,
    now: WallMs,
    /// Polled during a query. The query stops once this returns true.
    pub is_over: &'a dyn Fn() -> bool,
    /// A larger [`answers::Past`] is refused, or is read in pages of this size.
    pub answer_bytes_max: usize,
    /// The block size for new indexes. Tests use smaller blocks.
    pub block_bytes: usize,
    /// A running server's in-memory records of which client made each transaction. The newest may not be on disk yet.
    pub newest_writers: &'a [u8],
}

impl<'a> Source<'a> {
    /// For a query, the whole journal range `reach` must be committed. See [`committed::part_of`].
    pub fn new(files: &'a dyn Files, reach: Reach, bounds: &'a Bounds, now: WallMs) -> Source<'a> {
        Source {
            files,
            journal: reach.journal,
            floor: reach.floor,
            through: reach.through,
            bounds,
            now,
            is_over: &|| false,
            answer_bytes_max: usize::MAX,
            block_bytes: index::BLOCK_BYTES,
            newest_writers: &[],
        }
    }

    /// Fails if the query must stop.
    fn check_time_limit(&self) -> Result<(), Error> {
        if (self.is_over)() { Err(Error::Stopped) } else { Ok(()) }
    }

    fn timeline_for(&self, path: &str) -> Result<Timeline<'_>, Error> {
        if !self.bounds.is_on() {
            return Err(Error::Off);
        }
        if self.bounds.forgets(path) {
            return Err(Error::Forgotten(path.to_owned()));
        }
        Timeline::load(self)
    }
}
