//! A blocking ZooKeeper client. It works with any server of the protocol, and the crate `ringkeeper` exports it as
//! `ringkeeper::client`.
//!
//! A request is sent at once and returns a [`Pending`]; the caller waits when it needs the answer. A thread keeps the
//! session: it pings, moves to another server when one fails, logs in again and sets the watches again.
//!
//! ```text
//!   options.rs    servers and credentials           handle.rs    the caller's side of a session
//!   stores.rs     key stores and trust stores       requests.rs  one method for each operation
//!   dial.rs       a connection and its login        change.rs    writes, alone or in a transaction
//!   stream.rs     plain or with TLS                 session.rs   requests and replies, without a socket
//!   words.rs      four-letter words                 watches.rs   the watches to set again
//!   diagnosis.rs  why a server refuses a session    driver.rs    the thread
//!   error.rs      errors                            listener.rs  the thread that delivers events
//!   kerberos.rs   tickets for a login               clock.rs     the clock of a session
//!   extensions.rs operations that Apache lacks
//! ```
//!
//! Recipes such as locks, and terminal output, are in the `tools` crate.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod answer;
mod change;
mod clock;
mod diagnosis;
pub mod dial;
mod driver;
mod error;
mod extensions;
mod handle;
pub mod kerberos;
mod listener;
mod options;
mod requests;
mod session;
mod stores;
mod stream;
mod watches;
mod words;

pub use change::{Change, Done, Lifetime, NewNode, Refusal};
pub use diagnosis::{Protocol, why_no_answer};
pub use dial::Handshake;
pub use error::{Cause, Error, Outage};
pub use extensions::{Abilities, ChildrenPage};
pub use handle::{Client, Pending, pipelined, pipelined_small};
pub use options::{Login, Options, parse_address, refuse_dns_srv};
pub use requests::{ANY_VERSION, Node, Reconfig};
pub use ringkeeper_auth::sasl::{Keytab, User};
pub use ringkeeper_auth::tls::{Client as TlsClient, Store};
pub use ringkeeper_wire::base::{Acl, ErrorCode, Id, PeerAddress, Perms, SessionId, Stat, WallMs, Zxid};
pub use ringkeeper_wire::codec::extension::Details;
pub use ringkeeper_wire::codec::reply::EventKind;
pub use session::{Event, State, Status};
pub use stores::{Stores, open_store, read_password};
pub use stream::Stream;
pub use watches::{Watch, WatchType};
pub use words::{Answer, ask, at_once, field};
