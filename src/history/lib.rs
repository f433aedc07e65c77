//! The past of every znode.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod answers;
pub mod json;
pub mod moment;
pub mod undo;
