//! `ringkeeper history` and `ringkeeper undo`. They print and fail as the shell does.
//!
//! ```text
//!   source.rs    where the past comes from: an admin port, or offline.rs for a data directory
//!   list.rs      `ringkeeper history`
//!   rewind.rs    `ringkeeper undo`
//!   restore.rs   makes a living subtree like a given one; preview.rs shows how, apply.rs writes
//! ```

mod apply;
mod list;
pub(crate) mod offline;
mod preview;
mod restore;
mod rewind;
pub(crate) mod source;

pub use list::{HistoryArgs, history};
pub(crate) use restore::bring_back;
pub use rewind::{UndoArgs, undo};
