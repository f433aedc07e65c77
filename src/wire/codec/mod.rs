//! Encoders and decoders: jute primitives, frames, requests, replies, events, transactions, and the messages between
//! members of an ensemble. Most are stateless. Those that work on a stream, such as `peer_stream.rs`, remember an
//! incomplete packet, and `chunks.rs` reuses memory.
//!
//! Bytes from the network never cause a panic: every decoder returns [`Malformed`] for bad input. The decoders do not
//! interpret requests or check permissions.

mod chunks;
pub mod comments;
pub mod epoch_ends;
pub mod extension;
pub mod frame;
pub mod identity;
pub mod jute;
pub mod lease;
pub mod opcode;
pub mod partial;
pub mod peer;
pub mod peer_stream;
pub mod proof;
pub mod reply;
pub mod request;
pub mod succession;
pub mod touches;
pub mod trust;
pub mod txn;
pub mod vote;
pub mod wide;
pub mod writers;

pub use chunks::Chunks;
pub use jute::{Malformed, Reader, Writer};

/// Bytes from their hexadecimal digits. Spaces and line ends are ignored.
#[cfg(any(test, feature = "testing"))]
pub fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.chars().filter_map(|c| c.to_digit(16)).map(|digit| digit as u8).collect();
    digits.chunks_exact(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}
