//! Tests of single parts of the server, through the public library.

mod allocations;
mod config;
mod dummy;
mod recovery;
