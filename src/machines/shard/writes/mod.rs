//! What a shard does before a write goes to the replica, and with the committed changes that come back.

pub(super) mod access_writes;
pub(super) mod changes;
pub(super) mod commit;
pub(super) mod deferred_events;
pub(super) mod keeper_writes;
pub(super) mod rejection;
