//! The words that every crate uses ([`base`]), and their bytes on the wire and on disk ([`codec`]).

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod base;
pub mod codec;
