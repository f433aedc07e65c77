//! Named profiles: files with the options of a connection.
//!
//! ```text
//!   file.rs   the keys, and the text of a profile     apply.rs     a profile as the defaults of the command line
//!   store.rs  where profiles are, and the default     commands.rs  `ringkeeper profile`
//! ```
//!
//! The commands know nothing of profiles: they see their flags.

mod apply;
mod commands;
mod file;
mod store;

pub use apply::{command, parse};
pub use commands::{ProfileArgs, run};
