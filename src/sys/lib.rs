//! What the server and the commands share about files and folders.
//!
//! Does not know: what is in a snapshot or a segment.

pub mod durable;
pub mod layout;
