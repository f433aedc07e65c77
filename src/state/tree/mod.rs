//! The in-memory tree of znodes, and all operations that change it.
//!
//! The replica and each shard have their own [`Tree`]. A znode's content ([`Znode`]) is immutable and shared by all
//! trees of the process, so each tree owns only its index. The replica applies transactions with [`Tree::apply`], which
//! produces [`Change`]s. The shards apply those with [`Tree::absorb`]. A read only borrows, so it changes no reference
//! count and allocates nothing.
//!
//! | file | content |
//! |---|---|
//! | `znode` | one version of one znode, and the encoding of its owner |
//! | `slab` | the array of slots that link znodes to parents and siblings; `crate::names` maps paths to slots |
//! | `store` | [`Tree`] and its reads |
//! | `edit` | the primitive edits and their undo log |
//! | `apply`, `change` | applying transactions in the replica, and changes in a shard |
//! | `quota`, `digest`, `acl_table` | quota usage, the tree digest, and the table of distinct ACLs |
//! | `long_values` | the znodes with the longest values |
//! | `extremes` | a scan for the znodes that are closest to the limits of the protocol |
//! | `weight` | an estimate of the tree's memory |
//! | `ephemerals` | the ephemerals of each session |
//! | `listing` | a snapshot of a znode's children, read in batches |
//! | `read_point` | a view of the tree at one zxid, for a long read |
//! | `info` | scans for the web console |
//! | `snapshot`, `loader` | iterating over the znodes for a snapshot, and building a tree from a snapshot |
//! | `acl`, `auth`, `ip` | permissions and identities |
//! | `acl_input` | the ACLs that people give to the shell and the console |
//!
//! The tree does not track connections, session timeouts or durability.

pub mod acl;
pub mod acl_input;
mod acl_table;
mod apply;
pub mod auth;
mod change;
mod descent;
mod digest;
mod edit;
mod ephemerals;
mod extremes;
mod info;
pub(crate) mod ip;
mod listing;
mod loader;
mod long_values;
#[cfg(test)]
mod model;
mod prefetch;
mod quota;
mod read_point;
mod siblings;
mod slab;
mod snapshot;
mod store;
mod weight;
mod znode;

pub use change::Change;
pub use digest::of as digest_of;
pub use ephemerals::EphemeralWalk;
pub use extremes::{Extreme, ExtremesScan, Quantity, REPLY_OVERHEAD_BYTES};
pub use info::{AncestorAcls, ZnodeInfo};
pub use listing::Listing;
pub(crate) use loader::TreeLoader;
pub use prefetch::PREFETCHED;
pub(crate) use quota::is_malformed_quota;
pub use quota::{Limits, QuotaView, Usage};
pub use read_point::{Children, ReadPoint, Seen};
pub use snapshot::{SnapshotNode, TreeImage};
pub use store::{Node, Tree};
pub use weight::{SLOT_BYTES, ZNODE_BYTES};
pub(crate) use znode::TTL_MAX_MS;
pub use znode::TreeRules as OwnerRules;
pub use znode::{AclId, CONTAINER_OWNER, Meta, PATH_BYTES_MAX, TreeRules, Znode, ZnodeKind, looks_like_ttl, ttl_owner};
