//! TLS with clients and between members: the operator's stores, trust in certificates, and the records of one
//! connection.
//!
//! ```text
//!   settings.rs  the ssl.* keys of zoo.cfg        context.rs  keys and trust, ready for handshakes
//!   store.rs     a file's key and certificates    trust.rs    is this certificate good?
//!   jks.rs, pem.rs, der.rs   formats              names.rs    a certificate's names, as Java writes them
//!   suites.rs    Java's names of ciphers          session.rs  one connection: records in, bytes out, and back
//!   issue.rs     new keys and certificates        client.rs   the client's side, for tools
//!   groups.rs    the choice of the key exchange   chain.rs    builds the chain to a CA
//!   curves.rs    P-521                            diagnosis.rs  failures and weaknesses, in words
//!   legacy.rs    legacy key store encryption      purposes.rs  key usage and policies
//!   expiry.rs    the earliest expiry in a chain   trial.rs    would the next handshake work?
//! ```
//!
//! rustls does the cryptography. This module does no I/O: the caller passes in the bytes from its sockets, and a
//! function that reads files. The module does not depend on ZooKeeper's protocol or on the server's threads.

mod chain;
mod client;
mod context;
mod curves;
mod der;
mod diagnosis;
mod expiry;
mod groups;
mod issue;
mod jks;
mod legacy;
mod names;
mod pem;
mod purposes;
mod session;
mod settings;
mod store;
mod suites;
mod trial;
mod trust;

#[cfg(test)]
mod tests;

pub use client::Client;
pub use context::{Context, Served};
pub use diagnosis::unlike_java;
pub use issue::{Authority, Holder};
pub use names::Facts;
pub use ringkeeper_wire::base::acl_names::is_x509_name as is_name;
pub use session::{HANDSHAKE, Session, Took};
pub use settings::{ClientAuth, PeerKind, Secret, Settings, Side, StoreFile};
pub use store::key_beside;
pub use store::{Kind, Store, open};
pub use suites::{Protocol, Suite};
