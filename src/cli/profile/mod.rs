//! Connection profiles: named files with values for flags such as `--server` and `--user`.
//!
//! ```text
//! file.rs      parses and edits the text of a profile
//! store.rs     finds the files, and records which profile is the default
//! apply.rs     makes a profile's values the defaults of the flags
//! commands.rs  implements `ringkeeper profile`
//! ```
//!
//! Other commands never see a profile. They receive its values as ordinary flags.

mod apply;
mod commands;
mod file;
mod store;

pub(crate) use apply::{command, parse};
pub(crate) use commands::{ProfileArgs, run};
