//! The server's I/O: threads, sockets, files and clocks. This crate drives the replica and the shards.
//!
//! | directory | job |
//! |---|---|
//! | `start/` | turns a configuration into a running server, and stops it |
//! | `executor/` | the event loop of one core, and the mail between cores |
//! | `clients/` | listeners and sockets of clients |
//! | `housekeeping.rs` | one thread for occasional work, such as reloads and periodic checks |
//! | `listen.rs` | binds every port |
//! | `peers/` | links to the other members |
//! | `disk/` | the data directories, and the threads and tasks that write and read them |
//!
//! ```text
//!   executor = one pinned thread with one driver
//!
//!     engine <- client sockets, links, listeners, the mailboxes' eventfd, the tick's timerfd
//!        |
//!     turn: mail -> readable sockets -> machines -> dirty sockets -> mail out, one wake for each other executor
//!        |
//!     nothing left: sleep in the engine
//! ```
//!
//! Each executor runs its driver as glommio's only task, which never awaits. Where glommio cannot start, as without
//! io_uring, the same driver runs directly on the pinned thread. In both cases the driver uses its own epoll instance
//! or io_uring (`executor/engine/`), and not glommio's reactor.
//!
//! A separate glommio executor runs the bulk disk work, and `disk/bulk.rs` says why. Without glommio, each task of that
//! work gets its own thread.
//!
//! An executor waits for nothing but its engine: it touches no file and looks up no name. Other threads do that for
//! it, and meanwhile hold no lock that the executor takes.
//!
//! The workspace has `unsafe` only here and in `ringkeeper-sys`. Each module that needs it is marked where it is
//! declared.
//!
//! Requests, znodes and sessions are handled in `ringkeeper-machines`.
//!
//! Words that only this crate uses:
//!
//! - *caller*: a peer that has connected to this member.
//! - *window*: the amount of data that a send queue gives to the network driver at a time.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod clients;
mod disk;
mod executor;
mod housekeeping;
mod listen;
mod peers;
#[cfg(test)]
mod skip;
mod start;

pub use disk::epochs::{read as read_epochs, write as write_epoch};
pub use disk::files::{DataDirs, Lock, LockError};
pub use disk::identity::{IdentityError, Label};
pub use disk::journal_file::JournalFile;
pub use disk::journal_thread::ask_for_short_slices;
pub use disk::set_aside::SetAside;
pub use executor::backend::IoBackend;
pub use executor::engine::Buffers;
pub use executor::mailbox::{Inbox, Outbox, mailbox};
pub use executor::placement::Place;
pub use executor::wake::Wake;
pub use peers::PeerListen;
pub use ringkeeper_sys::durable::create_durably;
pub use start::configure::run_server;
pub use start::descriptors::make_room;
pub use start::directories::{DataError, check_directories};
pub use start::ensemble::ensemble_settings;
pub use start::host::{Board, Host, VERSION};
pub use start::log::Log;
pub use start::reload::Source;
pub use start::serve::ServeError;
pub use start::signals::spawn_without_signals;
pub use start::test_server::{TestServer, run_temporary};
