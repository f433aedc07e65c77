//! Who is calling: certificates and records ([`tls`]), and logins ([`sasl`]). Bytes go in and come out; there is no socket.

#![forbid(unsafe_code, clippy::disallowed_methods, clippy::disallowed_types)]

pub mod sasl;
pub mod tls;
