//! A server's files, and the threads and tasks that read and write them. The executor's entry point is `effects.rs`.
//!
//! | file | thread or task | job |
//! |---|---|---|
//! | `files.rs` | | names, the lock, reading at the start |
//! | `advice.rs` | | the cause of a failed write, for the operator |
//! | `direct_read.rs` | `journal-load` | reads the large files of a start |
//! | `snapshot_load.rs` | `snapshot-load` | makes the znodes of a snapshot on several cores |
//! | `journal_thread.rs`, `journal_file.rs` | `journal` | one synced write at a time |
//! | `bulk.rs`, `bulk_file.rs`, `idle.rs` | `disk` | the glommio executor of the tasks, their files, and its sleep |
//! | `background.rs`, `new_segment.rs` | task `disk-chores` | new segments, snapshots, deletions |
//! | `room.rs`, `set_aside.rs` | task `disk-chores` | measures free space; keeps replaced and damaged data |
//! | `snapshot_check.rs` | task `snapshot-check` | reads a new snapshot back |
//! | `packer.rs`, `segment_file.rs` | task `journal-packer` | packs closed segments; reads and unpacks them |
//! | `reusable.rs` | | keeps the file that packing frees for the next segment |
//! | `read_throttle.rs`, `write_throttle.rs` | | make background reads and bulk writes give way to the journal |
//! | `ranges.rs` | task `journal-reader` | reads the journal for learners |
//! | `epochs.rs`, `dynamic_config.rs` | `epochs` | a member's epochs, lists of servers and key |
//! | `progress.rs`, `identity.rs` | `progress-files` | the files `has-journal` and `identity` |
//! | `loss_monitor.rs` | `data-watch` | stops the server when its files vanish |
//! | `audit_log.rs` | `audit` | the audit log |
//! | `writer_log.rs` | `writer-notes` | the notes on who made each transaction |
//!
//! The replica decides what batches and snapshots contain, and when they are written.

pub(crate) mod advice;
pub(crate) mod audit_log;
mod background;
pub(crate) mod bulk;
mod bulk_file;
pub(crate) mod direct_read;
pub(crate) mod dynamic_config;
mod earlier;
pub(crate) mod effects;
pub(crate) mod epochs;
pub(crate) mod files;
pub(crate) mod identity;
mod idle;
pub(crate) mod journal_file;
#[allow(unsafe_code)]
pub(crate) mod journal_thread;
pub(crate) mod loss_monitor;
mod new_segment;
pub(crate) mod packer;
pub(crate) mod progress;
pub(crate) mod ranges;
pub(crate) mod read_throttle;
#[allow(unsafe_code)]
mod reusable;
pub(crate) mod room;
pub(crate) mod segment_file;
pub(crate) mod set_aside;
mod snapshot_check;
mod snapshot_load;
mod write_throttle;
pub(crate) mod writer_log;
