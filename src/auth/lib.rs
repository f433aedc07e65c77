//! Authentication and encryption: [`tls`] for certificates and records, [`sasl`] for logins. This crate is pure: it
//! takes bytes and returns bytes, and has no socket or file. Only the libraries for TLS read the clock and random bytes.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod sasl;
pub mod tls;
