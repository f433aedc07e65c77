//! The files of a server, and the threads that write and read them.

pub mod audit_log;
pub mod background;
pub mod dynamic_config;
pub mod effects;
pub mod epochs;
pub mod files;
pub mod identity;
pub mod journal_file;
pub mod journal_thread;
pub mod loss_monitor;
pub mod notes;
pub mod packer;
pub mod room;
pub mod scribe;
pub mod segment_file;
pub mod set_aside;
pub mod snapshot_check;
pub mod snapshot_file;
pub mod stretches;
pub mod write_throttle;
