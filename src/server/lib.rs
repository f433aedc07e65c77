//! The real driver of the two state machines: cores, sockets, files and clocks. Only this folder knows glommio, and
//! only this one has `unsafe`.
//!
//! ```text
//!   executor = one pinned thread, hosted by glommio where that can start, with one driver (driver.rs)
//!
//!     engine (engine/) <- client sockets, listeners, the mailbox' eventfd, the tick's timerfd
//!        |
//!     turn: mail -> readable sockets -> machines -> dirty sockets -> mail out, one wake for each other executor
//!        |
//!     nothing left: sleep in the engine
//!
//!   disk = threads beside the replica's executor: one writes the journal, one synced write at a time (journal_thread.rs
//!          says why), one does work that is not urgent (chores.rs), one writes the epochs of a member (epochs.rs),
//!          one packs closed segments (packer.rs)
//! ```
//!
//! An executor waits for nothing but its engine: it touches no file and looks up no name. Other threads do that for it,
//! and hold no lock meanwhile that it takes.
//!
//! All these threads but the journal's and the packer are a `Helper` (helper.rs). The types that threads share (wake.rs, mailbox.rs,
//! news.rs, queue.rs, stop.rs) take their locks and atomics from sync.rs, so that `tests/loom` can replace them.
//!
//! directories.rs decides whether a server may start on its directories, and lost.rs notices when they vanish under it.
//!
//! Does not know: what a request, a znode or a session is.

#![allow(unsafe_code)]

mod clients;
mod disk;
mod executor;
mod former;
mod peers;
#[cfg(test)]
mod skip;
mod start;

pub use clients::accept::{Admission, NoLimits, Refusal, TlsMode};
pub use clients::keyring::Keyring;
pub use disk::epochs::{read as read_epochs, write as write_epoch};
pub use disk::files::{DataDirs, Lock, LockError, create_durably, sync_directory};
pub use disk::identity::Label;
pub use disk::journal_thread::ask_for_short_slices;
pub use disk::segment_file::Cached;
pub use disk::set_aside::{REPLACED_KEPT, SetAside};
pub use executor::backend::IoBackend;
pub use executor::engine::Buffers;
pub use executor::machines::{ReplicaMachine, ShardMachine};
pub use executor::mailbox::{Inbox, Outbox, mailbox};
pub use executor::placement::Place;
pub use executor::wake::Wake;
pub use peers::PeerListen;
pub use start::configure::standalone;
pub use start::descriptors::make_room;
pub use start::directories::check_directories;
pub use start::ensemble::{ensemble_settings, peer_setup};
pub use start::host::{Board, Host, VERSION};
pub use start::log::Log;
pub use start::reload::Source;
pub use start::serve::{Booted, PeerSetup, ServeError, Setup, serve};
pub use start::signals::spawn_without_signals;
