//! The sockets of clients.

pub mod accept;
pub mod keyring;
pub mod sockets;
