//! `ringkeeper history` and `ringkeeper undo`. They use the output formats and exit codes of `ringkeeper shell`.
//!
//! | module | job |
//! |---|---|
//! | `list` | `ringkeeper history` |
//! | `rewind`, `choice` | `ringkeeper undo`: decide what to undo |
//! | `take_back`, `restore` | revert a set of changes, or reset a subtree to a given state |
//! | `preview`, `preflight`, `apply` | show, check and execute the writes |
//! | `source` | choose where the history comes from |
//! | `members`, `request`, `offline` | read it from the admin ports, or from a data directory |

mod apply;
mod choice;
mod list;
mod members;
pub(crate) mod offline;
mod preview;
mod request;
mod restore;
mod rewind;
pub(crate) mod source;
mod take_back;

pub use list::{HistoryArgs, history};
pub(crate) use restore::{RestoreFlags, restore_subtree};
pub use rewind::{UndoArgs, undo};
