//! The server's own sources for what threads share, built over loom's atomics, locks and threads.
//!
//! Whatever else threads share is somebody else's (`Arc`, `mpsc`, `bytes`), a plain lock (`Board`), or a number that
//! nothing is concluded from (`JournalActivity`, the acceptor's loads).
#![allow(dead_code, reason = "the models use only a part of these modules")]

#[path = "../../../../src/server/executor/mailbox.rs"]
pub mod mailbox;
#[path = "../../../../src/server/executor/queues.rs"]
pub mod queues;
#[path = "../../../../src/server/executor/stop.rs"]
pub mod stop;
pub mod sync;
#[path = "../../../../src/server/executor/wake.rs"]
pub mod wake;
