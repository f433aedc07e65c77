//! The executors, and their communication with other threads.
//!
//! | file | job |
//! |---|---|
//! | `driver.rs` | the loop: each turn feeds the machines and carries out their effects |
//! | `calls.rs` | the control thread's calls on an executor's machines |
//! | `engine/` | epoll, io_uring and timers |
//! | `placement.rs`, `backend.rs` | starts the thread on its CPU; says which engine it got, and why |
//! | `mailbox.rs` | mail between executors |
//! | `meter.rs` | how busy an executor is |
//! | `helper.rs`, `queues.rs` | threads and tasks that do slow work for an executor, and their queues |
//! | `kerberos.rs` | the helper thread for Kerberos, for clients and for members |
//! | `wake.rs`, `stop.rs` | waking a sleeping executor; the phases of start and stop |
//! | `sync.rs` | locks, atomics and the eventfd |
//!
//! `tests/components/loom` builds `mailbox.rs`, `queues.rs`, `wake.rs` and `stop.rs` over a `sync` of its own. So these
//! four may import only each other, `sync.rs` and the standard library.
//!
//! This module transports messages and bytes. The state machines in `ringkeeper-machines` interpret them.

pub(crate) mod backend;
pub(crate) mod calls;
pub(crate) mod driver;
#[allow(unsafe_code)]
pub(crate) mod engine;
pub(crate) mod helper;
pub(crate) mod kerberos;
#[allow(unreachable_pub, reason = "tests/components/loom exports it")]
pub(crate) mod mailbox;
pub(crate) mod meter;
pub(crate) mod pinning;
pub(crate) mod placement;
#[allow(unreachable_pub, reason = "tests/components/loom exports it")]
pub(crate) mod queues;
mod stalls;
#[allow(unreachable_pub, reason = "tests/components/loom exports it")]
pub(crate) mod stop;
pub(crate) mod sync;
#[allow(unreachable_pub, reason = "tests/components/loom exports it")]
pub(crate) mod wake;
