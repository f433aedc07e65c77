//! The committed state that a shard serves reads from.

use ringkeeper_state::listings::Listings;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::Zxid;

use super::reads::announced::OfferedFlags;

pub(crate) struct Committed {
    /// The znodes as of `applied`. Never contains an uncommitted change.
    pub tree: Tree,
    /// The last committed zxid that this shard has applied. Every reply header contains it (parity X-04).
    pub applied: Zxid,
    /// A cache of sorted child names for znodes with many children. It is notified of every create and delete.
    pub listings: Listings,
    /// Trees that have been replaced. They are kept until the long reads that started on them have finished.
    pub retired_trees: Vec<Tree>,
    /// The feature flags for ClickHouse, which the virtual znodes below `/keeper` announce.
    pub flags: OfferedFlags,
}

impl Committed {
    pub(crate) fn new(tree: Tree, applied: Zxid, listing_bytes_max: usize) -> Committed {
        let listings = Listings::new(tree.rules().secret, listing_bytes_max);
        Committed { tree, applied, listings, retired_trees: Vec::new(), flags: OfferedFlags::default() }
    }
}
