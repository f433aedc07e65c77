//! A ZooKeeper client for the commands of the binary. It works with any server of the protocol.
//!
//! A request leaves at once and returns a [`Pending`]; the caller waits when it needs the answer. A thread keeps the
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
//!   roll.rs             which members are in step
//! ```
//!
//! Does not know: recipes or terminals.

mod args;
mod change;
mod diagnosis;
mod dial;
mod driver;
mod error;
mod extensions;
mod handle;
pub mod http;
mod options;
mod requests;
pub mod roll;
mod session;
mod slow;
mod stores;
mod stream;
#[doc(hidden)]
pub mod time_flags;
pub mod undialable;
mod watches;
mod words;

pub use args::{ConnectArgs, LoginArgs};
pub use change::{Change, Done, Lifetime, NewNode, Refusal};
pub use diagnosis::why_no_answer;
pub use dial::Handshake;
pub use error::Error;
pub use extensions::{Abilities, ChildrenPage};
pub use handle::{Client, Pending, pipelined};
pub use options::{Login, Options, parse_address};
pub use requests::{ANY_VERSION, Node, Reconfig};
pub use session::{Event, State, Status};
pub use slow::SlowRequest;
pub use stores::{Stores, open_store, read_password};
pub use stream::Stream;
pub use watches::{Watch, WatchType};
pub use words::{ask, field};
