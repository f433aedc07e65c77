//! A blocking ZooKeeper client. It works with any server of the protocol, and the crate `ringkeeper` exports it as
//! `ringkeeper::client`.
//!
//! A request is sent at once and returns a [`Pending`]; the caller waits when it needs the answer. A thread keeps the
//! session: it pings, moves to another server when one fails, logs in again and sets the watches again.
//!
//! ```text
//!   args.rs, stores.rs  the command line              handle.rs    the caller's side of a session
//!   options.rs          servers and credentials       requests.rs  one method for each operation
//!   dial.rs             a connection and its login    change.rs    writes, alone or in a transaction
//!   stream.rs           plain or with TLS             session.rs   requests and replies, without a socket
//!   words.rs            four-letter words             watches.rs   the watches to set again
//!   error.rs            errors                        driver.rs    the thread
//!   http.rs             a request to an AdminServer   slow.rs      its list of slow requests
//!   roll.rs             which members are in sync     listener.rs  the thread that delivers events
//!   codes.rs            an admin port's error codes   diagnosis.rs why a server refuses a session
//! ```
//!
//! Recipes such as locks, and terminal output, are in the `tools` crate.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod args;
mod change;
mod clock;
#[doc(hidden)]
pub mod codes;
mod diagnosis;
mod dial;
mod driver;
mod error;
#[doc(hidden)]
pub mod evidence;
mod extensions;
mod handle;
#[doc(hidden)]
pub mod http;
mod kerberos;
mod listener;
mod options;
#[doc(hidden)]
pub mod refusals;
mod requests;
#[doc(hidden)]
pub mod roll;
mod session;
mod slow;
mod stores;
mod stream;
#[doc(hidden)]
pub mod time_flags;
#[doc(hidden)]
pub mod undialable;
mod watches;
mod words;

pub use args::ConnectArgs;
pub use change::{Change, Done, Lifetime, NewNode, Refusal};
pub use error::Error;
pub use extensions::ChildrenPage;
pub use handle::{Client, Pending, pipelined};
pub use options::{Login, Options, parse_address};
pub use requests::{ANY_VERSION, Node, Reconfig};
pub use ringkeeper_auth::sasl::{Keytab, User};
pub use ringkeeper_auth::tls::{Client as TlsClient, Store};
pub use ringkeeper_wire::base::{Acl, ErrorCode, Id, PeerAddress, Perms, SessionId, Stat, WallMs, Zxid};
pub use ringkeeper_wire::codec::extension::Details;
pub use ringkeeper_wire::codec::reply::EventKind;
pub use session::{Event, State, Status};
pub use stores::{Stores, open_store, read_password};
pub use watches::{Watch, WatchType};

// For the commands of the binary.
#[doc(hidden)]
pub use {
    args::LoginArgs,
    diagnosis::why_no_answer,
    dial::Handshake,
    extensions::Abilities,
    slow::SlowRequest,
    stream::Stream,
    words::{ask, field},
};
