//! The commands of the binary that are not the server: [`shell`] for znodes, [`mod@bench`] for load, [`operate`] for disks and members.

pub mod bench;
pub mod operate;
pub mod shell;
