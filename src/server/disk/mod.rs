//! The files of a server, and the threads that write and read them. `effects.rs` is the executor's way in.
//!
//! | file | thread | job |
//! |---|---|---|
//! | `files.rs` | | names, the lock, reading at the start |
//! | `journal_thread.rs`, `journal_file.rs` | `journal` | one synced write at a time |
//! | `background.rs`, `snapshot_file.rs` | `disk-background` | new segments, snapshots, deletions |
//! | `room.rs`, `set_aside.rs` | `disk-background` | free space, and the data that is kept while there is some |
//! | `snapshot_check.rs` | `snapshot-check` | reads a new snapshot back |
//! | `packer.rs`, `segment_file.rs` | `journal-packer` | packs closed segments; reads and unpacks them |
//! | `write_throttle.rs` | | makes bulk writes give way to the journal |
//! | `stretches.rs` | `journal-reader` | reads the journal for learners |
//! | `epochs.rs`, `dynamic_config.rs` | `epochs` | a member's epochs, lists of servers and key |
//! | `notes.rs`, `identity.rs` | `note_writer` | the files `has-journal` and `identity` |
//! | `loss_monitor.rs` | `data-watch` | stops the server when its files vanish |
//! | `audit_log.rs` | `audit` | the audit log |
//!
//! Does not know: what a batch or a snapshot contains, or when one is due.

pub mod audit_log;
mod background;
pub mod dynamic_config;
pub mod effects;
pub mod epochs;
pub mod files;
pub mod identity;
#[allow(unsafe_code)]
mod journal_file;
#[allow(unsafe_code)]
pub mod journal_thread;
pub mod loss_monitor;
pub mod notes;
mod packer;
pub mod room;
pub mod segment_file;
pub mod set_aside;
mod snapshot_check;
mod snapshot_file;
pub mod stretches;
mod write_throttle;
