//! The names under which a release had an item. Each module of `lib.rs` takes its own, and hides them from the documentation.

pub mod base {
    pub use crate::base::SplitMix64 as Dice;
}

pub mod control {
    pub use crate::control::{CallSender as Courier, HttpListener as Door, MachineCall as Errand};
}

pub mod runtime {
    pub use crate::runtime::{IoBackend as Ways, TlsMode as Speech};
}

pub mod shard {
    pub use crate::shard::{ChangeInfo as ChangeSight, ClientInfo as ClientSight, WatchInfo as WatchSight};
}

pub mod tree {
    pub use crate::tree::{TreeImage as Picture, ZnodeInfo as Sight};
}
