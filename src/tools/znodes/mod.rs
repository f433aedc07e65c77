//! Reads and changes znodes through a session, for `shell`, `history`, `undo` and `backup restore --path`.
//!
//! ```text
//!   context.rs  the session, and the confirmation of changes   walk.rs       reads a subtree
//!   given.rs    the options for a printed command              batch.rs      makes many changes
//!   paths.rs    relative paths                                 preflight.rs  refusals that can be foreseen
//!   quota.rs    the znodes of a quota                          rights.rs     what a session may do
//! ```

pub(crate) mod batch;
pub(crate) mod context;
pub(crate) mod given;
pub(crate) mod paths;
pub(crate) mod preflight;
pub(crate) mod quota;
pub(crate) mod rights;
pub(crate) mod walk;
