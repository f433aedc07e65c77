//! The listeners and sockets of clients.
//!
//! | file | job |
//! |---|---|
//! | `accept.rs` | binds the ports, enforces the connection limits, chooses each connection's shard |
//! | `sockets.rs` | reads, sends and closes for one shard; below it `tls.rs`, and `held.rs`, which joins sends |
//! | `waiting_room.rs` | which TLS handshake or Kerberos login begins next |
//! | `keyring.rs` | keys and certificates, reloaded when their files change |
//!
//! The ports for members and for HTTP also use a `Keyring`.
//!
//! This module only moves bytes. The shard parses requests, tracks sessions and decides when to close a connection.

pub(crate) mod accept;
pub(crate) mod keyring;
mod pacing;
pub(crate) mod sockets;
pub(crate) mod waiting_room;
