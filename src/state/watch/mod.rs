//! The watches of one shard: which connection watches which path, and which watches a change triggers (parity section
//! 4).
//!
//! Does not know: sessions, ACLs or bytes. A watcher is a number. The shard knows its connection, checks the READ
//! permission, and encodes an event once for all watchers.

mod table;

pub use table::{Mode, WatchTable, Watcher, WatcherKind};

#[cfg(test)]
mod tests;
