//! The committed state that a shard serves reads from.

use ringkeeper_state::listings::Listings;
use ringkeeper_state::tree::Tree;
use ringkeeper_wire::base::Zxid;

use super::announced::OfferedFlags;

pub(super) struct Committed {
    pub tree: Tree,
    /// The last committed zxid that this shard has applied. Every reply header contains it (parity X-04).
    pub applied: Zxid,
    pub listings: Listings,
    /// Earlier trees, on which pending reads finish.
    pub retired_trees: Vec<Tree>,
    /// What the virtual znodes below `/keeper` announce.
    pub flags: OfferedFlags,
}

impl Committed {
    pub fn new(tree: Tree, applied: Zxid, listing_bytes_max: usize) -> Committed {
        let listings = Listings::new(tree.rules().secret, listing_bytes_max);
        Committed { tree, applied, listings, retired_trees: Vec::new(), flags: OfferedFlags::default() }
    }
}
