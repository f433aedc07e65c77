//! What the server and the commands need from the operating system: clocks, random bytes, memory, durable files, Kerberos.
//! Also their one way to unpack a gzip value.

#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod admin_key;
#[allow(unsafe_code)]
pub mod affinity;
pub mod cached_file;
pub mod clock;
pub mod durable;
#[allow(unsafe_code)]
pub mod file_lease;
#[allow(unsafe_code)]
pub mod gssapi;
pub mod gzip;
pub mod layout;
pub mod mounts;
pub mod output;
pub mod priority;
#[allow(unsafe_code)]
pub mod process;
pub mod random;
#[allow(unsafe_code)]
pub mod recycler;
#[allow(unsafe_code)]
pub mod socket;
pub mod socket_owner;
pub mod text;
