//! The files of a server, and the threads that write and read them.

pub mod background;
pub mod effects;
pub mod epochs;
pub mod files;
pub mod identity;
pub mod journal_file;
pub mod journal_thread;
pub mod lists;
pub mod lost;
pub mod notes;
pub mod pace;
pub mod packer;
pub mod room;
pub mod scribe;
pub mod segment_file;
pub mod set_aside;
pub mod snapshot_check;
pub mod snapshot_file;
pub mod stretches;
