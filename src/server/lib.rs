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

mod accept;
mod audit;
mod bell;
mod chance;
mod chores;
mod clock;
mod descriptors;
mod directories;
mod disk;
mod driver;
mod engine;
mod ensemble;
mod epochs;
mod errands;
mod files;
mod former;
mod gssapi;
mod heap;
mod helper;
mod host;
mod http;
mod identity;
mod journal_file;
mod journal_thread;
mod keyring;
mod lists;
mod log;
mod logins;
mod lost;
mod machines;
mod mailbox;
mod net;
mod news;
mod notes;
mod pace;
mod packer;
mod peers;
mod placement;
mod post;
mod queue;
mod refusal;
mod reload;
mod room;
mod scribe;
mod segment_file;
mod serve;
mod session_secret;
mod set_aside;
mod signals;
#[cfg(test)]
mod skip;
mod snapshot_check;
mod snapshot_file;
mod standalone;
mod stop;
mod stretches;
mod sync;
mod timer;
mod tools;
mod wake;
mod ways;

pub use accept::{Admission, NoLimits, Refusal, Speech};
pub use chance::nonces;
pub use clock::now;
pub use descriptors::make_room;
pub use directories::check_directories;
pub use engine::Buffers;
pub use ensemble::{ensemble_settings, peer_setup};
pub use epochs::{read as read_epochs, write as write_epoch};
pub use files::{DataDirs, Lock, LockError, create_durably, sync_directory};
pub use gssapi::{Acceptor as KerberosAcceptor, use_kerberos_config};
pub use host::{Board, Host, VERSION};
pub(crate) use identity::Label;
pub use journal_thread::ask_for_short_slices;
pub use keyring::Keyring;
pub use log::Log;
pub use logins::KerberosCall;
pub use machines::{ReplicaMachine, ShardMachine};
pub use mailbox::{Inbox, Outbox, mailbox};
pub use peers::PeerListen;
pub use placement::Place;
pub use reload::Source;
pub use serve::{Booted, PeerSetup, ServeError, Setup, serve};
pub(crate) use set_aside::{REPLACED_KEPT, SetAside};
pub use signals::spawn_without_signals;
pub use standalone::standalone;
pub use tools::{bind_to_parent, detach, local_time};
pub use wake::Wake;
pub use ways::Ways;
