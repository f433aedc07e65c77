//! The sockets of clients.

pub mod accept;
pub mod audit;
pub mod sockets;
