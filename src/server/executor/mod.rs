//! One pinned thread with its loop, and what connects it to the other threads.

pub mod backend;
pub mod bell;
pub mod calls;
pub mod driver;
pub mod engine;
pub mod helper;
pub mod kerberos;
pub mod machines;
pub mod mailbox;
pub mod news;
pub mod placement;
pub mod post;
pub mod queue;
pub mod refusal;
pub mod stop;
pub mod sync;
pub mod timer;
pub mod wake;
