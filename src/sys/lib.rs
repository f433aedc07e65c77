//! What the server and the commands need from the operating system: clocks, random bytes, durable files, Kerberos.
//!
//! Does not know: what is in a snapshot or a segment.

#![allow(unsafe_code)]

pub mod clock;
pub mod durable;
pub mod gssapi;
pub mod layout;
pub mod process;
pub mod random;
