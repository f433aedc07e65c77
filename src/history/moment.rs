//! A point in the past, as a user names it.

use ringkeeper_wire::base::{WallMs, Zxid};

/// The state after the last transaction at or before this point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    Time(WallMs),
    Zxid(Zxid),
}
