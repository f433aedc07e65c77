//! The types that all crates use: ids, time, error codes, paths, ACLs and limits.
//!
//! This module depends on no other. It contains no wire formats, and no tree or session state.

mod acl;
pub mod acl_names;
mod allowance;
pub mod duration;
mod error;
#[cfg(any(test, feature = "testing"))]
mod grid;
mod hash;
mod ids;
pub mod limits;
pub mod path;
mod rng;
// Public only for the binary.
pub mod saved;
mod stat;
mod throttle;
mod time;

pub use acl::{Acl, AclList, AuthIds, Id, OPEN_ACL, Perms, open_acl};
pub use allowance::Allowance;
pub use error::ErrorCode;
#[cfg(any(test, feature = "testing"))]
pub use grid::{assert_grid, assert_stages};
pub use hash::{HashSecret, KeyedHash};
pub use ids::{ConnId, Epoch, LinkId, Origin, PeerAddress, ServerId, SessionId, ShardId, Xid, Zxid};
pub use rng::SplitMix64;
pub use stat::Stat;
pub use throttle::Throttle;
pub use time::{Instant, Now, WallMs};
